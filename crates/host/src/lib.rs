//! Fits a node to the memory and file limits of its host.
#![forbid(unsafe_code)]

#[deprecated(since = "0.2.0", note = "use the functions that take `NodeSettings`")]
pub mod compat;
pub mod descriptors;
pub mod memory;
pub mod usage;
