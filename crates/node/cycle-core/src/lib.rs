//! What all planners of the cycle share: the [`Round`], and the plans in flight.
//!
//! A *plan* is the work of one round, and becomes at most one entry. A planner takes a [`Round`],
//! reads the applied state and the plans in flight through it, and adds effects and responses.
//! `queen-cycle` calls the planners in order, and its documentation has the rules C1 to C3.
#![forbid(unsafe_code)]

pub mod codec;
mod context;
mod duplicates;
mod hashes;
mod last;
mod limits;
mod lookups;
mod pipeline;
mod responses;
mod round;
mod rows;

use foldhash::fast::FixedState;
use hashbrown::HashMap;

pub use context::Context;
pub use duplicates::note_leaders;
pub use hashes::{Hashes, hash_window_s};
pub use last::LastOf;
pub use limits::CycleLimits;
pub use lookups::Lookups;
pub use pipeline::{Plans, is_rise_to_floor};
pub use responses::{ClaimData, LEASE_LOST, PopGranted, Ready, Reply};
pub use round::Round;
pub use rows::{PlannedRow, bytes_of_outcomes};

/// A hash map with a fixed seed. No decision may depend on its order of iteration.
pub type Table<K, V> = HashMap<K, V, FixedState>;
