//! Tests of the planner through its public interface.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test may fail loudly")]

mod arrivals;
mod ephemeral;
mod kv;
mod push;
mod retention;
mod support;
mod transcripts;
