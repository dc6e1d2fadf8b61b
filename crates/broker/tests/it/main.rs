//! The node as its edges see it: real threads over a simulated disk.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test may fail loudly")]

mod asked_again;
mod backlog_model;
mod backup;
mod basics;
mod bytes;
mod choices;
mod clock;
mod consume;
mod dedup;
mod encrypted;
mod failing_store;
mod framed;
mod full;
mod given_up;
mod lead_again;
mod letters;
mod member;
mod model;
mod overlap;
mod pipeline;
mod read_limits;
mod read_waits;
mod reads;
mod recurring;
mod refuse;
mod released;
mod remembered;
mod retention;
mod retries;
mod space;
mod support;
mod timers;
mod together;
mod transactions;
mod wide;
