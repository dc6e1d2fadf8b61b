//! Tests of the state through its public interface.

mod cut;
mod marks;
mod streams;
