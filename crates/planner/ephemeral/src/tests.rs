//! Tests of the crate's public interface.

mod model;
mod rules;
