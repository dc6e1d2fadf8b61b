//! A leader's view of its members' disks and clocks, and the decisions that follow from it.
//!
//! `raft` collects a [`Report`] from each member, and combines them into [`Members`]. This crate
//! has no clock, disk or network: every decision is a function of that view.
#![forbid(unsafe_code)]

mod admission;
mod clock;
mod hand_over;
mod hold;
mod promotion;
mod report;
mod snapshot;
mod view;

pub use admission::{LogGrowth, MeasuredAllowance};
pub use clock::MajorityTime;
pub use hand_over::HandOver;
pub use hold::{Hold, HoldConditions, Release, Replica};
pub use promotion::PromotionRules;
pub use report::{Allowance, DiskSpace, Report};
pub use snapshot::{SnapshotPhase, SnapshotProgress};
pub use view::{Member, Members};
