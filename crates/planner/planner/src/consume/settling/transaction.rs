//! Decides several calls together or not at all: the acknowledgments of a transaction.
//!
//! A later call on a cursor is decided on a copy that has the earlier ones. Nothing then has to be
//! undone if one of them is refused, or something else in the transaction is.

use std::ops::{ControlFlow, Range};

use queen_model::Refusal;
use queen_planner_ingest::overlay::QueueView;
use queen_record::ids::Offset;

use super::{AckFacts, AckQuestion, AckResult, Acks, ItemResult, PartitionAcks, Undecided};
use crate::consume::{CursorKey, CursorParts, EngineGroup, Table, View};

/// Partitions of one call whose messages are read at once to be filed: megabytes each.
pub const FILED_FROM_AT_ONCE: usize = 8;

/// One call of a transaction.
#[derive(Clone, Debug)]
pub struct GroupAcks {
    /// The group that settles.
    pub group: EngineGroup,
    /// The partition's queue.
    pub queue: QueueView,
    /// What is settled.
    pub call: PartitionAcks,
}

impl GroupAcks {
    /// The arguments are the fields of the same names.
    pub fn new(group: EngineGroup, queue: QueueView, call: PartitionAcks) -> Self {
        Self { group, queue, call }
    }

    pub(crate) fn key(&self) -> CursorKey {
        (self.call.partition, self.group)
    }
}

/// What a transaction's calls come to.
#[derive(Debug)]
pub enum BundleVerdict {
    /// All hold: carried out with [`settle_transaction`](crate::consume::Engine::settle_transaction) in this same plan.
    Holds(Vec<BundleStep>),
    /// The log must be asked first: the question of each call that needs one.
    NeedLog(Vec<(usize, AckQuestion)>),
    /// One does not hold.
    Refused {
        /// Which call.
        at: usize,
        /// The results of its items.
        result: AckResult,
    },
    /// They cannot be stored: together they would file more dead letters than one command may write, or one would settle a
    /// message alone where that is not possible.
    TooLarge(Refusal),
}

/// One decision of a bundle.
#[derive(Debug)]
pub struct BundleStep {
    pub(crate) key: CursorKey,
    pub(crate) acks: Acks,
}

impl BundleStep {
    /// Notes, for the timeline, that its transaction does more than acknowledge.
    pub fn note_writes(&mut self) {
        for piece in &mut self.acks.pieces {
            piece.settlement.late.has_writes = true;
        }
    }

    /// The offsets that are behind a cursor afterwards, because of it.
    pub fn passed(&self) -> impl Iterator<Item = Range<Offset>> {
        self.acks.pieces.iter().map(|piece| piece.offsets.start..piece.settlement.next_offset())
    }

    /// The offset after the last of them.
    pub fn next_offset(&self) -> Offset {
        self.passed().last().map_or(Offset(0), |range| range.end)
    }

    /// Whether it retries a message because the disk has no room to give it up.
    pub fn waits_for_disk(&self) -> bool {
        self.acks.pieces.iter().any(|piece| piece.settlement.waits_for_disk)
    }

    /// Whether it ends the delivery of a message that has been cancelled.
    pub fn ends_cancelled(&self) -> bool {
        self.acks.pieces.iter().any(|piece| piece.settlement.ends_cancelled)
    }

    /// Whether it moves a cursor beyond an offset.
    pub fn passes(&self, offset: Offset) -> bool {
        self.passed().any(|range| range.contains(&offset))
    }
}

/// Whether every message of the call was done before it. Such a call in a transaction is the sign of one that committed
/// and is sent again while the lease still lives: what it pushes would be stored twice.
fn settles_nothing(result: &AckResult) -> bool {
    !result.is_empty()
        && result.iter().all(|item| matches!(item, ItemResult::Done { noop: true, .. }))
}

/// The decisions on a transaction's calls so far.
#[derive(Default)]
pub(crate) struct Bundle {
    /// The index of the last call on each cursor.
    last: Table<CursorKey, usize>,
    /// The cursors on which two calls may name the same part, because they have no different leases.
    overlapping: Table<CursorKey, ()>,
    /// The cursors that have a later call, as the earlier ones leave them.
    copies: Table<CursorKey, CursorParts>,
    /// The cursors whose next call waits for the log.
    open: Table<CursorKey, ()>,
    steps: Vec<BundleStep>,
    questions: Vec<(usize, AckQuestion)>,
    /// How many of those read messages.
    reads: usize,
    letter_bytes: u64,
}

impl Bundle {
    pub(crate) fn new(acks: &[(GroupAcks, AckFacts)]) -> Self {
        let last: Table<_, _> =
            acks.iter().enumerate().map(|(at, (ack, _))| (ack.key(), at)).collect();
        let (mut overlapping, mut leases) = (Table::default(), Table::default());
        for (ack, _) in acks.iter().take_while(|_| last.len() < acks.len()) {
            if ack.call.lease.is_none() || leases.insert((ack.key(), ack.call.lease), ()).is_some()
            {
                overlapping.insert(ack.key(), ());
            }
        }
        Self { last, overlapping, steps: Vec::with_capacity(acks.len()), ..Self::default() }
    }

    pub(crate) fn is_open(&self, key: CursorKey) -> bool {
        self.open.contains_key(&key)
    }

    pub(crate) fn copy_of(&self, key: CursorKey) -> Option<&CursorParts> {
        self.copies.get(&key)
    }

    /// The disk space of the dead letters so far.
    pub(crate) fn letter_bytes(&self) -> u64 {
        self.letter_bytes
    }

    /// Takes the decision on the call with the index `at`. `loaded` gives its cursor.
    pub(crate) fn add<'a>(
        &mut self,
        at: usize,
        key: CursorKey,
        decided: Result<Acks, Undecided>,
        loaded: impl FnOnce() -> Option<(View<'a>, &'a CursorParts)>,
    ) -> ControlFlow<BundleVerdict> {
        let mut acks = match decided {
            Ok(acks) => acks,
            Err(Undecided::NeedLog(question)) => {
                self.open.insert(key, ());
                // Messages are read for a few partitions at a time, so that an excess shows early.
                let is_read = matches!(question, AckQuestion::Messages { .. });
                if !is_read || self.reads < FILED_FROM_AT_ONCE {
                    self.reads += usize::from(is_read);
                    self.questions.push((at, question));
                }
                return ControlFlow::Continue(());
            }
            Err(Undecided::Refused(it)) => return ControlFlow::Break(BundleVerdict::TooLarge(it)),
            Err(Undecided::Unchanged(result)) => {
                return ControlFlow::Break(BundleVerdict::Refused { at, result });
            }
        };
        acks.set_head_leased(false);
        if settles_nothing(&acks.results) && !self.copies.contains_key(&key) {
            acks.results.fill(ItemResult::Unresolved);
        }
        if acks.results.iter().any(|result| !matches!(result, ItemResult::Done { .. })) {
            return ControlFlow::Break(BundleVerdict::Refused { at, result: acks.results });
        }
        if self.last.get(&key).is_some_and(|last| *last > at)
            && let Some((view, parts)) = loaded()
            // A copy of a line is large, and different leases have different spans of it.
            && (!parts.is_line() || self.overlapping.contains_key(&key))
        {
            self.copies.entry(key).or_insert_with(|| parts.clone()).preview(&view, &acks);
        }
        self.letter_bytes += acks.letter_bytes;
        self.steps.push(BundleStep { key, acks });
        ControlFlow::Continue(())
    }

    /// The verdict if no call has been refused.
    pub(crate) fn verdict(self) -> BundleVerdict {
        if self.questions.is_empty() {
            BundleVerdict::Holds(self.steps)
        } else {
            BundleVerdict::NeedLog(self.questions)
        }
    }
}
