//! What the commands print: lines, tables, questions and failures, as text that is safe for a terminal.
//! It also has the arguments that several commands share.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "a `Failure` is a message for the user")]

pub mod confirm;
pub mod escape;
pub mod failure;
pub mod headers;
pub mod output;
pub mod payload;
pub mod table;
