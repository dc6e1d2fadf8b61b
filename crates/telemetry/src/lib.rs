//! Logging, process metrics and history samples.
#![forbid(unsafe_code)]

#[deprecated(since = "0.2.0", note = "use the functions that take `NodeSettings`")]
pub mod compat;
pub mod logging;
pub mod metrics;
pub mod panics;
pub mod sampler;
