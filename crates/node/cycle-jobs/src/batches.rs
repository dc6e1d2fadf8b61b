//! Opens, fills, seals, cancels and finishes batches of jobs. The state counts their parts.
//!
//! - B1: a part is counted in the entry that appends it, and only while its batch has not finished.
//! - B2: a batch finishes in the entry that releases its timer, so its finishing job runs once.
//! - B3: it finishes as done only if it is sealed, has no pending part, and no entry in flight
//!   changes it.
//! - B4: a sealed batch gets parts only from the commit or the checkpoint of a pending part.
//! - B5: a call reaches a batch only if it names the place of that batch's finishing job. The ID of
//!   a batch does not cover its partition, but the caller's grants do.

mod calls;
mod import;
mod upkeep;

use queen_cycle_core::{Reply, Round, Table};
use queen_model::{Batch, BatchEffect, BatchNumber, ExtensionEffect, Sealer};
use queen_ops::enqueue::PartIdentity;
use queen_planner_ingest::draft::Route;
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Tenant, TxHash, Uuid};
use queen_state::State;

use crate::timers::Timers;
pub use calls::BatchCalls;
pub use import::{ImportedBatches, ImportedPart};

/// A request about batches that adds no job.
#[derive(Debug)]
pub enum BatchCommand {
    /// Cancels the batch of a tenant whose finishing job has this ID of a batch and this message ID.
    Cancel(Tenant, Uuid, Uuid),
    /// Forgets batches without running their finishing jobs.
    Remove(Vec<BatchNumber>),
}

/// What the planner needs to know about a batch.
#[derive(Clone, Copy, Debug)]
struct Standing {
    name: (Tenant, Uuid),
    /// The hash of the name of its finishing job's partition.
    partition: TxHash,
    message_id: Uuid,
    deadline: Micros,
    is_stub: bool,
    sealed_by: Option<Sealer>,
    /// Set once it has finished: when its ID starts a new batch.
    reopens: Option<Micros>,
    total: u64,
    awaited: u64,
}

impl Standing {
    fn of(batch: &Batch) -> Self {
        Self {
            name: (batch.tenant, batch.id),
            partition: tx_hash(&batch.partition),
            message_id: batch.message_id,
            deadline: batch.deadline,
            is_stub: batch.is_stub(),
            sealed_by: batch.sealed_by,
            reopens: batch.finished.map(|it| it.reopens),
            total: batch.counts.total,
            awaited: batch.awaited,
        }
    }

    /// While its opening is in flight, the state can have an earlier batch with the same ID.
    fn is_applied(&self, state: &State) -> bool {
        state
            .batches()
            .find(self.name.0, self.name.1)
            .is_some_and(|it| it.message_id == self.message_id)
    }
}

/// The batches as planned.
#[derive(Default)]
pub struct Batches {
    /// Those that plans in flight change, each with the last such plan. `None` if it is removed.
    changed: Table<BatchNumber, (u64, Option<Standing>)>,
    /// The identities of the parts in flight, each with its plan.
    identities: Table<(BatchNumber, TxHash), u64>,
    /// When an applied batch is next due. `None` while the due ones wait for a plan in flight.
    due: Option<Micros>,
}

impl Batches {
    /// The batches of a node that starts on this state.
    pub fn new(state: &State) -> Self {
        let mut batches = Self::default();
        batches.applied(state, 0);
        batches
    }

    /// The entry of a plan is applied to `state`.
    pub fn applied(&mut self, state: &State, plan: u64) {
        if !self.changed.is_empty() {
            self.changed.retain(|_, (of, _)| *of > plan);
            self.identities.retain(|_, of| *of > plan);
        }
        self.due = state.batches().due().next().map(|(at, _)| at);
    }

    /// When a plan is due for [`Batches::step`].
    pub fn next_due(&self) -> Option<Micros> {
        self.due
    }

    fn standing(&self, state: &State, number: BatchNumber) -> Option<Standing> {
        match self.changed.get(&number) {
            Some((_, planned)) => *planned,
            None => state.batches().get(number).map(Standing::of),
        }
    }

    fn has_identity(&self, state: &State, batch: Standing, identity: PartIdentity) -> bool {
        let number = BatchNumber::of(batch.name.0, batch.name.1);
        let has = |digest| {
            self.identities.contains_key(&(number, digest))
                || state.batches().has_identity(number, digest) && batch.is_applied(state)
        };
        has(identity.digest) || identity.before_version_16.is_some_and(has)
    }

    /// Adds an effect to the draft, and notes what it leaves of its batch.
    fn plan(&mut self, round: &mut Round<'_>, effect: BatchEffect) {
        let (BatchEffect::Parts { number, .. }
        | BatchEffect::Seal { number, .. }
        | BatchEffect::Finish(number, _)
        | BatchEffect::Remove(number)) = effect
        else {
            let BatchEffect::Open(batch) = &effect else {
                unreachable!("only an opening has no number")
            };
            self.changed.insert(batch.number(), (round.plan, Some(Standing::of(batch))));
            let bytes = 256 + batch.queue.len() + batch.partition.len() + batch.name.len();
            return round.draft.add(
                ExtensionEffect::Batch(Box::new(effect)).into(),
                Route::Anywhere,
                bytes,
            );
        };
        let (mut standing, mut bytes) = (self.standing(round.state, number), 64);
        match (&effect, &mut standing) {
            (BatchEffect::Parts { identities, offsets, is_imported, .. }, Some(batch)) => {
                let count = offsets.end.0 - offsets.start.0;
                let awaited = if *is_imported { count.min(batch.awaited) } else { 0 };
                (batch.total, batch.awaited) =
                    (batch.total + count - awaited, batch.awaited - awaited);
                self.identities.extend(identities.iter().map(|it| ((number, *it), round.plan)));
                bytes += size_of_val(&**identities);
            }
            (BatchEffect::Seal { by, .. }, Some(batch)) => {
                batch.sealed_by = batch.sealed_by.or(Some(*by));
            }
            (BatchEffect::Finish(_, finished), Some(batch)) => {
                batch.reopens = Some(finished.reopens);
            }
            (BatchEffect::Remove(_), Some(_)) => {
                standing = None;
                self.identities.retain(|(of, _), _| *of != number);
            }
            _ => return,
        }
        self.changed.insert(number, (round.plan, standing));
        round.draft.add(ExtensionEffect::Batch(Box::new(effect)).into(), Route::Anywhere, bytes);
    }

    /// Cancels or forgets batches.
    pub fn command(
        &mut self,
        round: &mut Round<'_>,
        timers: &mut Timers,
        command: BatchCommand,
        reply: Reply<()>,
    ) {
        match command {
            BatchCommand::Cancel(tenant, id, message_id) => {
                let number = BatchNumber::of(tenant, id);
                if self.standing(round.state, number).is_some_and(|it| it.message_id == message_id)
                {
                    self.plan(
                        round,
                        BatchEffect::Seal { number, by: Sealer::Unnamed, cancels: true },
                    );
                }
            }
            BatchCommand::Remove(numbers) => {
                for number in numbers {
                    self.remove(round, timers, number);
                }
            }
        }
        round.respond(reply, Ok(()));
    }

    /// Forgets an applied batch, with its finishing job if that is still a timer.
    fn remove(&mut self, round: &mut Round<'_>, timers: &mut Timers, number: BatchNumber) {
        let Some(batch) = round.state.batches().get(number) else { return };
        timers.remove_own(round, (batch.tenant, &batch.queue, &batch.timer_key));
        if self.standing(round.state, number).is_some_and(|it| it.message_id == batch.message_id) {
            self.plan(round, BatchEffect::Remove(number));
        }
    }

    /// Forgets the batches of a queue that this plan deletes.
    pub fn remove_in(
        &mut self,
        round: &mut Round<'_>,
        timers: &mut Timers,
        tenant: Tenant,
        queue: &str,
    ) {
        for (number, batch) in round.state.batches().from(BatchNumber(0)) {
            if (batch.tenant, &*batch.queue) == (tenant, queue) {
                self.remove(round, timers, number);
            }
        }
    }
}
