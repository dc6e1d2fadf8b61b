//! Transactions that stay open over several entries: their steps, and their timeouts.
//!
//! - O1: a step applies only to a transaction that is applied, has no end in flight, and is before its deadline.
//! - O2: a message is uncommitted from the entry that appends it, so no reader sees it earlier than its commit.
//! - O3: the deadline is in the log. Whichever node leads at that time aborts the transaction.

use std::collections::{BTreeMap, BTreeSet};

use queen_api::{PositionSet, Subscribe, TransactionStep};
use queen_cycle_core::Round;
use queen_model::{ExtensionEffect, OpenTransactionId, Refusal, StagedPosition, TransactionEffect};
use queen_planner_ingest::draft::{Draft, Route};
use queen_planner_ingest::push::{PushPart, PushVerdict};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::{OpenTransaction, State};

pub(super) type Step = (OpenTransactionId, TransactionStep);

const OPEN_MAX: usize = 10_000;
/// The staged positions of one transaction, which its commit writes in one entry; and those of all.
const STAGED_BYTES_MAX: usize = 8 << 20;
const ALL_STAGED_BYTES_MAX: usize = 64 << 20;
/// Timeouts in one plan.
const ABORTS_MAX: usize = 256;

/// The steps in flight, each with its plan.
#[derive(Default)]
pub(super) struct OpenTransactions {
    begun: BTreeMap<OpenTransactionId, u64>,
    ended: BTreeMap<OpenTransactionId, u64>,
    appended: BTreeMap<(OpenTransactionId, PartitionId), u64>,
    /// The first deadline of a transaction that has no end in flight.
    due: Option<Micros>,
}

impl OpenTransactions {
    /// Whether an entry in flight appends uncommitted messages to a partition.
    pub(super) fn appends_to(&self, partition: PartitionId) -> bool {
        self.appended.keys().any(|(_, id)| *id == partition)
    }

    pub(super) fn new(state: &State) -> Self {
        Self { due: state.transaction_deadlines().next().map(|(at, _)| at), ..Self::default() }
    }

    pub(super) fn applied(&mut self, state: &State, plan: u64) {
        self.begun.retain(|_, at| *at > plan);
        self.ended.retain(|_, at| *at > plan);
        self.appended.retain(|_, at| *at > plan);
        self.due = self.next(state).map(|(at, _)| at);
    }

    pub(super) fn due(&self) -> Option<Micros> {
        self.due
    }

    fn next(&self, state: &State) -> Option<(Micros, OpenTransactionId)> {
        state.transaction_deadlines().find(|(_, id)| !self.ended.contains_key(id))
    }

    fn find<'s>(
        &self,
        state: &'s State,
        tenant: Tenant,
        id: OpenTransactionId,
    ) -> Option<&'s OpenTransaction> {
        state
            .open_transaction(id)
            .filter(|open| open.tenant == tenant && !self.ended.contains_key(&id))
    }

    /// Checks a step that comes with `positions`. Changes nothing.
    pub(super) fn judge_step(
        &self,
        round: &Round<'_>,
        tenant: Tenant,
        step: &Step,
        positions: &[PositionSet],
    ) -> Result<(), Refusal> {
        let (id, step) = step;
        let state = round.state;
        let refuse = |text: &str| Err(Refusal::BadRequest(text.to_owned()));

        let open = self.find(state, tenant, *id).filter(|open| round.now < open.deadline);
        match (step, open) {
            (TransactionStep::Begin(..), _)
                if state.open_transaction(*id).is_some() || self.begun.contains_key(id) =>
            {
                refuse("the transaction is open already")
            }
            (TransactionStep::Begin(..), _)
                if state.open_transactions().len() + self.begun.len() >= OPEN_MAX =>
            {
                refuse("too many transactions are open")
            }
            (TransactionStep::Abort, _) if self.begun.contains_key(id) => {
                refuse("the transaction is still being opened")
            }
            (TransactionStep::Begin(..) | TransactionStep::Abort, _)
            | (TransactionStep::Commit, Some(_)) => Ok(()),
            (TransactionStep::Add, Some(open)) => {
                let added: usize = positions.iter().map(|it| staged(it).bytes()).sum();
                let (bytes, max) = (open.staged_bytes() + added, STAGED_BYTES_MAX);
                if added > 0 && bytes > max {
                    Err(Refusal::TooLarge { bytes, max })
                } else if added > 0 && state.staged_bytes() + added > ALL_STAGED_BYTES_MAX {
                    refuse("the memory for the offsets of open transactions is full")
                } else {
                    Ok(())
                }
            }
            _ => refuse("the transaction is not open"),
        }
    }

    /// Makes the messages that this plan has just appended for `part` uncommitted (O2).
    pub(super) fn add_uncommitted(
        &mut self,
        round: &mut Round<'_>,
        transaction: OpenTransactionId,
        part: &PushPart,
        verdicts: &[PushVerdict],
    ) {
        let mut queued = verdicts.iter().filter_map(|verdict| match verdict {
            PushVerdict::Queued { offset, .. } => Some(*offset),
            PushVerdict::Duplicate(_)
            | PushVerdict::Timer(_)
            | PushVerdict::Elsewhere(..)
            | PushVerdict::LeftOut => None,
        });
        let Some(first) = queued.next() else { return };
        let offsets = first..Offset(queued.next_back().unwrap_or(first).0 + 1);
        let place = round.overlay.queue(round.state, part.tenant, &part.queue).and_then(|view| {
            let id = round.overlay.partition(
                round.state,
                part.tenant,
                &part.queue,
                &view,
                &part.partition,
            );
            Some((view.route, id?))
        });
        let Some((route, id)) = place else { unreachable!("the push has made its partition") };
        let effect =
            ExtensionEffect::Transaction(transaction, TransactionEffect::Append { id, offsets });
        round.draft.add(effect.into(), Route::Partition(route, id), 48);
        round.engine.withhold(round.plan, id);
        self.appended.insert((transaction, id), round.plan);
    }

    /// Carries out a step that [`Self::judge_step`] has accepted. Returns the positions that take effect now.
    pub(super) fn carry_out_step(
        &mut self,
        round: &mut Round<'_>,
        tenant: Tenant,
        step: Step,
        mut positions: Vec<PositionSet>,
    ) -> Vec<PositionSet> {
        let (id, step) = step;
        match (step, self.find(round.state, tenant, id)) {
            (TransactionStep::Begin(owner, timeout), _) => {
                let (started, bytes) = (round.now, owner.len());
                let timeout_us = i64::try_from(timeout.as_micros()).unwrap_or(i64::MAX);
                let deadline = Micros(started.0.saturating_add(timeout_us));
                add(
                    &mut round.draft,
                    id,
                    TransactionEffect::Begin { tenant, owner, started, deadline },
                    bytes,
                );
                self.begun.insert(id, round.plan);
            }
            (TransactionStep::Add, _) if !positions.is_empty() => {
                let all: Vec<_> = std::mem::take(&mut positions).iter().map(staged).collect();
                let bytes = all.iter().map(StagedPosition::bytes).sum();
                add(&mut round.draft, id, TransactionEffect::Stage(all), bytes);
            }
            (TransactionStep::Commit, Some(open)) => {
                // A queue whose deletion is in flight still has its staged positions.
                let is_live = |staged: &&StagedPosition| {
                    round
                        .overlay
                        .queue(round.state, tenant, &staged.queue)
                        .is_some_and(|view| !view.in_flight)
                };
                positions.splice(..0, open.positions().filter(is_live).map(position));
                self.end(round, id, true);
            }
            (TransactionStep::Abort, Some(_)) => self.end(round, id, false),
            _ => {}
        }
        positions
    }

    fn end(&mut self, round: &mut Round<'_>, id: OpenTransactionId, commits: bool) {
        let planned = self.appended.range((id, PartitionId(0))..=(id, PartitionId(u64::MAX)));
        let applied = round.state.transaction_runs(id).map(|(partition, _)| partition);
        let partitions: BTreeSet<_> = applied.chain(planned.map(|(key, _)| key.1)).collect();
        let bytes = size_of::<PartitionId>() * partitions.len();
        add(
            &mut round.draft,
            id,
            TransactionEffect::End { commits, partitions: Vec::from_iter(partitions) },
            bytes,
        );
        self.ended.insert(id, round.plan);
        self.due = self.next(round.state).map(|(at, _)| at);
    }

    /// Aborts every transaction, because a restore may have lost some of its records.
    pub(super) fn abort_all(&mut self, round: &mut Round<'_>) {
        for (_, id) in round.state.transaction_deadlines() {
            if !self.ended.contains_key(&id) {
                self.end(round, id, false);
            }
        }
    }

    /// Aborts the transactions whose deadline has passed (O3).
    pub(super) fn time_out(&mut self, round: &mut Round<'_>) {
        for _ in 0..ABORTS_MAX {
            let due = self.next(round.state).filter(|(at, _)| *at <= round.now);
            let Some((_, id)) = due else { return };
            if let Some(open) = round.state.open_transaction(id) {
                tracing::warn!(
                    transactional_id = open.owner,
                    "aborted a transaction after its timeout"
                );
            }
            self.end(round, id, false);
        }
    }
}

fn add(draft: &mut Draft<'_>, id: OpenTransactionId, effect: TransactionEffect, bytes: usize) {
    draft.add(ExtensionEffect::Transaction(id, effect).into(), Route::System, 64 + bytes);
}

fn staged(position: &PositionSet) -> StagedPosition {
    let PositionSet { queue, partition, group, offset, note, subscribe } = position.clone();
    let mut staged = StagedPosition::default();
    (staged.group, staged.queue, staged.partition) = (group, queue, partition);
    (staged.offset, staged.note, staged.subscribes) = (offset, note, subscribe.is_some());
    staged
}

fn position(staged: &StagedPosition) -> PositionSet {
    let StagedPosition { group, queue, partition, offset, note, subscribes, .. } = staged.clone();
    let subscribe = subscribes.then_some(Subscribe::All);
    PositionSet { queue, partition, group, offset, note, subscribe }
}
