//! Tests of the crate's public interface.

mod golden;
mod property;
