//! The half of the planner that stores data: pushes, queue settings, keys, timers and stream state.
//!
//! It also has the [`draft`] of an entry and the [`overlay`] of the entries in flight.
//! `queen-planner` adds delivery and removal. Its rules P1 to P3 apply.
#![forbid(unsafe_code)]

pub mod caps;
pub mod catalog;
pub mod consume;
pub mod draft;
pub mod ephemeral;
pub mod filter;
pub mod kv;
pub mod limits;
pub mod names;
pub mod origin;
pub mod overlay;
pub mod push;
pub mod stream;
pub mod timer;
