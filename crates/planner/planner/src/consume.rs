//! Consumption on the leader: which partitions are ready for which group, and who holds them.
//!
//! The [`Engine`] is the only writer of cursors and leases. It works on copies of cursor rows
//! (*parts*), which exist only while a partition is in use. All changes of a plan become one row
//! for each cursor, in that plan's entry.
//!
//! | module | owns | reads | calls |
//! | --- | --- | --- | --- |
//! | `groups` | the number of each group | | |
//! | `view` | what plans in flight do to messages | groups | |
//! | `pace`, `polls` | a plan's budget of work; recent polls | | |
//! | `cursors` | the loaded parts, their spans and leases | groups | |
//! | `readiness` | ready lists, waits, and waiting groups | groups, cursors | `pace` |
//! | `limiter` | nothing: [`queen_scheduler::Throttles`] has the limits | groups, cursors | the limits, `readiness`, `pace` |
//! | `outcomes` | dead letters, disk space, events and counts | groups, parts | |
//! | `claiming`, `settling`, `holds` | nothing: they only decide | groups, cursors, `polls` | |
//! | `engine` | the order of the calls | all | all |
//!
//! They also pass each other values, such as a view, a part or a settlement.
//! `engine/check.rs` has these invariants as code:
//!
//! - E1: a partition with a deliverable message is in its group's ready list or scheduler, or is
//!   on its way there. Others may be listed too, because the rule
//!   ([`queen_state::GroupLog::next`]) decides at the claim.
//! - E2: a part that is leased or reserved has one holder. It returns to the list when that ends.
//! - E3: a part stays loaded until all of its rows are applied. Until then the state is behind it.
//! - E4: in an unordered partition, a cursor has a part for each span besides its *head*. They are
//!   loaded and written together, and the partition is listed if any of them may be ready.
//!   A cursor with many spans stays loaded until it has been unused for a while.

mod claiming;
mod cursors;
mod engine;
mod groups;
mod holds;
mod limiter;
mod outcomes;
mod pace;
mod polls;
mod readiness;
mod settling;
mod view;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_record::ids::PartitionId;
use queen_scheduler::{PartKey, PerGroup};
use queen_state::{NO_END, Queue, State};

pub use claiming::{ClaimRequest, Claimant, Delivered, Grant, LeaseTerms, Taken};
use cursors::{CursorParts, Cursors, Ends, Free, Isolation, Part, Reservation};
pub use cursors::{LeaseSet, Place, add_passed};
pub use engine::{Engine, EngineStats, GroupLoad};
pub use engine::{Hold, Release};
use groups::{GroupName, GroupSet, Groups};
pub use holds::Passes;
pub use limiter::SchedulerBytes;
pub use outcomes::{
    DeadMessage, DeliveryEvent, DiskLedger, DiskRoom, Exhausted, Expired, FailedJob, JobResult,
};
pub use queen_scheduler::{
    EngineGroup, KeyChanges, KeyDelay, KeyUsage, LimitScan, NextPop, ReachedLimits, WorkerUsage,
};
pub use settling::{
    AckFacts, AckOutcome, AckQuestion, AckResult, BatchDecision, BundleStep, BundleVerdict,
    CursorMove, FILED_FROM_AT_ONCE, GroupAcks, ItemResult, MessageAck, PartitionAcks, Unsettled,
};
use view::{LogChanges, View};

type Table<K, V> = HashMap<K, V, FixedState>;
type CursorKey = (PartitionId, EngineGroup);

#[inline]
fn head((partition, group): CursorKey) -> PartKey {
    (partition, group, NO_END)
}

#[inline]
fn cursor_key((partition, group, _): PartKey) -> CursorKey {
    (partition, group)
}

fn queue_of(state: &State, id: PartitionId) -> Option<&Queue> {
    state.queue_by_number(state.partition(id)?.queue)
}
