//! Tests of the planner through its public interface.

mod arrivals;
mod ephemeral;
mod kv;
mod push;
mod retention;
mod transcripts;
