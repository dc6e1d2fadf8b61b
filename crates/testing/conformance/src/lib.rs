//! The conformance suite for client libraries. `docs/internals/library-suite.md` describes it, and `cargo xtask libraries` runs it.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "an error fails the test and describes itself")]
#![expect(missing_docs, reason = "items are documented where their name is not enough")]

pub mod broker;
pub mod cases;
pub mod driver;
pub mod upgrade;

#[cfg(not(doc))]
pub use queen_testkit::relay;

// `cargo xtask api` cannot follow a re-export into another crate, so rustdoc gets the source.
#[cfg(doc)]
#[path = "../../testkit/src/relay.rs"]
pub mod relay;
#[cfg(doc)]
use queen_testkit::{http, server, wait};
