//! Logging, process metrics and history samples.
#![forbid(unsafe_code)]

pub mod logging;
pub mod metrics;
pub mod panics;
pub mod sampler;
