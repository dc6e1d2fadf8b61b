//! Fits a node to the memory and file limits of its host.
#![forbid(unsafe_code)]

pub mod descriptors;
pub mod memory;
pub mod usage;
