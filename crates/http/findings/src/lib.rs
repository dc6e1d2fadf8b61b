//! The rules that turn what a node knows into findings: what needs a person, and what to do.
//!
//! The rules are pure. `queen-http-monitor` collects their evidence.
#![forbid(unsafe_code)]

pub mod batches;
mod finding;
pub mod node;
pub mod queues;
pub mod words;
pub mod work;

pub use finding::{Code, Finding, Severity};
