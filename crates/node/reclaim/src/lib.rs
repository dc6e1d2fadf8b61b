//! Giving space back: which log files hold nothing that anybody may still ask for, and at what pace they go.
//!
//! ```text
//! view       what the state says of a partition
//! liveness   what is still needed of a record
//! survey     what a file holds
//! watch      when a file is surveyed again, removed or rewritten
//! merge      which small files become one
//! reclaimer  one pass: carry out what is recorded, look at some files, plan
//! copy       rewrites and merges, in space from the volume's account
//! sweep      rewrites every file that has a dead byte, for an erasure
//! retention  finds expired messages and unused partitions
//! cleanup    finds superseded messages, finished jobs behind open ones, and partitions above their size limit
//! ```
//!
//! Node-local and not replicated: nodes that hold the same entries may hold different files. `qlog` keeps the order of
//! plan, record and removal; this crate only chooses.
//!
//! - L1: a file is judged by a state that has applied all its entries, so "gone" is never "not yet made".
//! - L2: dead stays dead: partition numbers are never reused and marks only rise.
//! - L3: a pass has a ceiling in files, look-ups, time and bytes copied, and goes on where the last one stopped.
#![forbid(unsafe_code)]

pub mod cleanup;
mod copy;
mod liveness;
mod merge;
pub mod policy;
mod reclaimer;
pub mod retention;
mod seal;
mod survey;
mod sweep;
mod view;
mod watch;

pub use liveness::{Lifetime, Partitions};
pub use policy::{Fate, Options};
pub use reclaimer::{IdBytes, Pass, Reclaimer};
pub use sweep::{Sweep, Unswept};
pub use view::StateView;

#[cfg(test)]
mod tests;
