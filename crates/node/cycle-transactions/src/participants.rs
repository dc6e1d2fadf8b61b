//! The planners that a transaction or an import uses, besides those of the round.

use queen_cycle_jobs::batches::Batches;
use queen_cycle_jobs::notes::JobNotes;
use queen_cycle_jobs::timers::Timers;
use queen_cycle_pops::Scans;

use crate::open_transactions::OpenTransactions;
use crate::replay::{CopiesInFlight, MarkedCopies};
use crate::requests::Requests;
use crate::streams::Streams;

/// A write that changes several kinds of state in one entry borrows the planner of each.
pub(super) struct Participants<'a> {
    pub(super) requests: &'a mut Requests,
    pub(super) timers: &'a mut Timers,
    pub(super) batches: &'a mut Batches,
    pub(super) open_transactions: &'a mut OpenTransactions,
    pub(super) job_notes: &'a mut JobNotes,
    pub(super) streams: &'a mut Streams,
    pub(super) marked_copies: &'a mut MarkedCopies,
    pub(super) scans: &'a mut Scans,
}

impl Participants<'_> {
    pub(super) fn copies_in_flight(&self) -> CopiesInFlight<'_> {
        CopiesInFlight { marked: self.marked_copies, open_transactions: self.open_transactions }
    }
}
