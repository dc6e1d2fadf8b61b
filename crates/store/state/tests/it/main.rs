//! Tests of the state through its public interface.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test may fail loudly")]

mod cut;
mod lines;
mod marks;
mod streams;
mod support;
