//! The core's side of a cluster: proposes a window of entries and learns, in order, what was committed.
//!
//! - P1: an entry is planned on the applied state plus all entries in flight, and enters the log only behind them. So an
//!   entry never commits without the entries it was planned on (`proposer.rs`).
//! - P2: it leads only after an entry of its own term is applied: the state is complete then, and the next index is known.
//!   And only under a membership that names the directories of a majority (I3 of `identity`).
//! - P3: when the outcome of one entry in flight becomes unknown, all of them are abandoned. Those that commit after all
//!   arrive like entries of another leader. This member does not plan again until the outcome of each is known.
//! - P4: the entries in flight are bounded in count and bytes (`window.rs`).
//! - P5: a membership change waits for the entries in flight, and no entry is planned while one waits or runs.

mod proposer;
mod window;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use parking_lot::Mutex;
use queen_model::Entry;
use queen_qlog::Fault;
use queen_record::ids::{EntryIndex, Micros};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedRwLockReadGuard, RwLock};
use tokio::time::Instant;

use super::cache::planned_size;
use super::machine::{Core, Event};
use super::runtime::spawn;
use super::store::Shared;
use super::types::Raft;
use crate::{Committed, Proposal, Replicator, Step, basis};
use proposer::{Proposer, Submission};
pub(crate) use window::PIPELINE_ROUND_TRIP_MIN;
pub use window::WINDOW_ENTRIES_MAX;
use window::Window;

/// How long a stopping node waits for what it proposed.
const STOP_MAX: Duration = Duration::from_secs(3);

/// How often the core checks whether a membership change has ended.
const CHANGE_POLL: Duration = Duration::from_millis(2);

/// The replicator of a member of a cluster.
pub struct ClusterReplicator {
    submissions: UnboundedSender<Submission>,
    core: Core,
    /// The mutex only keeps this type `Sync`.
    events: Mutex<Receiver<Event>>,
    store: Arc<Shared>,
    /// The term in which the library leads.
    role: Option<u64>,
    /// The term of the last entry that was handed on.
    seen_term: u64,
    /// The term in which the core plans.
    leading: Option<u64>,
    /// Oldest first.
    in_flight: VecDeque<Proposed>,
    /// Abandoned proposals whose outcome is unknown (P3).
    abandoned: Vec<Proposed>,
    proposals: u64,
    /// When a stopping node waits no longer for a majority.
    stop_by: Option<Instant>,
    turn: Arc<RwLock<()>>,
    /// The turn, during a round that may propose and while entries are in flight.
    held: Option<OwnedRwLockReadGuard<()>>,
    node: u64,
    pipeline: Option<usize>,
}

struct Proposed {
    number: u64,
    /// Term and time. Times rise from entry to entry, so these identify it.
    id: (u64, Micros),
    /// The index that it was planned for.
    index: EntryIndex,
    bytes: usize,
    at: Instant,
}

impl Replicator for ClusterReplicator {
    fn others_read(&self) -> u32 {
        self.store.others_read(self.node)
    }

    fn set_pipeline(&mut self, entries: Option<usize>) {
        self.pipeline = entries;
    }

    fn leads_at_start(&self) -> bool {
        false
    }

    fn propose(&mut self, proposal: Proposal) -> Result<(), Fault> {
        let Some(term) = self.leading else { return Ok(()) };
        assert!(self.in_flight.len() < WINDOW_ENTRIES_MAX, "P4: the window is full");
        let (mut entry, applied) = (proposal.entry, *self.store.applied.borrow());
        let has_predecessor = !self.in_flight.is_empty();
        if has_predecessor {
            basis::record(&mut entry, applied);
        }
        self.proposals += 1;
        let number = self.proposals;
        self.in_flight.push_back(Proposed {
            number,
            id: (term, entry.now),
            index: self.in_flight.back().map_or(applied, |last| last.index).next(),
            bytes: planned_size(&entry),
            at: Instant::now(),
        });
        let submission = Submission { number, has_predecessor, term, entry: Arc::new(entry) };
        if self.submissions.send(submission).is_err() {
            self.core.tell(Event::Lost(number));
        }
        Ok(())
    }

    fn proposal_delay(&self) -> Duration {
        if self.leading.is_some() && self.turn.try_read().is_err() {
            return CHANGE_POLL;
        }
        let Some(newest) = self.in_flight.back() else { return Duration::ZERO };
        if self.stop_by.is_some() {
            return Duration::MAX;
        }
        let flushed = *self.store.flushed.borrow();
        let window = Window {
            entries: self.in_flight.len(),
            bytes: self.in_flight.iter().map(|proposed| proposed.bytes).sum(),
            unsynced: self.in_flight.iter().filter(|proposed| proposed.index > flushed).count(),
            newest_age: newest.at.elapsed(),
            round_trip: self.store.status.lock().quorum_round_trip,
        };
        self.pipeline.map_or_else(|| window.delay(), |entries| window.delay_of_pipeline(entries))
    }

    fn wait(&mut self, steps: &mut Vec<Step>, limit: Duration) -> Result<(), Fault> {
        let stop_by = self.stop_by.filter(|_| !self.in_flight.is_empty());
        let limit = stop_by.map_or(limit, |by| limit.min(by - Instant::now()));
        if !limit.is_zero()
            && let Ok(event) = self.events.get_mut().recv_timeout(limit)
        {
            self.take(event, steps);
        }
        self.drain(steps);
        Ok(())
    }

    fn begin_round(&mut self, steps: &mut Vec<Step>) -> Result<bool, Fault> {
        self.drain(steps);
        if self.leading.is_some() && self.held.is_none() {
            let Ok(turn) = self.turn.clone().try_read_owned() else { return Ok(false) };
            self.held = Some(turn);
            // A change of the membership that ran has told all of its entries when it let go.
            self.drain(steps);
        }
        Ok(self.proposal_delay().is_zero())
    }

    fn end_round(&mut self) {
        if self.in_flight.is_empty() {
            self.held = None;
        }
    }

    fn applied(&mut self, index: EntryIndex) {
        self.store.applied.send_replace(index);
    }
}

impl ClusterReplicator {
    /// A member that does not lead yet; `seen_term` is the term of the last entry that the state covers.
    pub(crate) fn new(
        node: u64,
        raft: Raft,
        (core, events): (Core, Receiver<Event>),
        store: Arc<Shared>,
        seen_term: u64,
        turn: Arc<RwLock<()>>,
    ) -> Self {
        let (submissions, submitted) = unbounded_channel();
        spawn(Proposer { raft, store: store.clone(), core: core.clone() }.run(submitted));
        Self {
            submissions,
            core,
            events: Mutex::new(events),
            store,
            role: None,
            seen_term,
            leading: None,
            in_flight: VecDeque::new(),
            abandoned: Vec::new(),
            proposals: 0,
            stop_by: None,
            turn,
            held: None,
            pipeline: None,
            node,
        }
    }

    fn drain(&mut self, steps: &mut Vec<Step>) {
        while let Ok(event) = self.events.get_mut().try_recv() {
            self.take(event, steps);
        }
        if !self.in_flight.is_empty() && self.stop_by.is_some_and(|by| by <= Instant::now()) {
            // No majority will answer in time.
            self.lose(steps);
        }
    }

    fn take(&mut self, event: Event, steps: &mut Vec<Step>) {
        match event {
            Event::Entry { index, term, entry } => self.entry(index, term, &entry, steps),
            Event::Own { index, term } => {
                // It has the place that the plan was made for, as when a change was given up on and came after all.
                if !self.in_flight.is_empty() {
                    self.lose(steps);
                }
                steps.push(Step::Passed { index, term });
                self.seen_term = term;
                self.abandoned.retain(|proposed| proposed.id.0 >= term);
            }
            Event::Role(term) => self.role = term,
            Event::Lost(number) => {
                if self.in_flight.iter().any(|proposed| proposed.number == number) {
                    self.lose(steps);
                }
                self.abandoned.retain(|proposed| proposed.number != number);
            }
            Event::Stop => self.stop_by = Some(Instant::now() + STOP_MAX),
        }
        self.settle(steps);
    }

    fn entry(&mut self, index: EntryIndex, term: u64, entry: &Arc<Entry>, steps: &mut Vec<Step>) {
        self.seen_term = term;
        let id = (term, entry.now);
        let is_own = self.in_flight.pop_front_if(|oldest| oldest.id == id).is_some();
        if !is_own {
            // Of another leader, or given up: the plan that is being made does not know it.
            self.lose(steps);
            let is_overtaken = |proposed: &Proposed| proposed.id.0 == term && proposed.id < id;
            assert!(
                !self.abandoned.iter().any(is_overtaken),
                "P1: entry {index} committed without its predecessor"
            );
            self.abandoned.retain(|proposed| proposed.id > id);
        }
        let entry = entry.clone();
        steps.push(Step::Committed { committed: Committed { index, term, entry }, is_own });
    }

    /// The plan ends here: what it proposed may be committed, or never.
    fn lose(&mut self, steps: &mut Vec<Step>) {
        self.abandoned.extend(self.in_flight.drain(..));
        if self.leading.take().is_some() {
            steps.push(Step::Follow);
        }
    }

    /// Whether the core may plan, by what is known now.
    fn settle(&mut self, steps: &mut Vec<Step>) {
        let may =
            self.role.filter(|term| self.seen_term == *term && self.store.is_named(self.node));
        let may = may.filter(|_| self.abandoned.is_empty());
        if self.leading.is_some() && may != self.leading {
            self.lose(steps);
        }
        if may.is_some() && self.leading.is_none() {
            self.leading = may;
            steps.push(Step::Lead);
        }
    }
}
