//! The test kit that `xtask`, the benchmarks and the integration tests share to run real broker processes.
//!
//! It depends on no crate of the broker. Any number of threads and processes may use it at the same time: each gets its own
//! [ports](ports::Ports) and [directories](scratch::Scratch).
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "an error fails the test and describes itself")]
#![expect(missing_docs, reason = "fields are documented where their name is not enough")]

pub mod cluster;
pub mod files;
pub mod history;
pub mod http;
pub mod json;
pub mod network;
pub mod node;
pub mod ports;
pub mod process;
pub mod proxy;
pub mod relay;
pub mod rng;
pub mod scratch;
pub mod sequence;
pub mod server;
pub mod tally;
pub mod tls;
pub mod wait;
pub mod workload;
