//! Refuses pushes beyond a `maxBacklog` or a tenant's quota. The counts are the leader's own, and follow from the state.
//!
//! A push adds to them when it is planned, so racing pushes cannot pass a cap together. A cap applies once its entry is applied.
//!
//! These are all the ways in which a tenant's bytes or partitions grow. Each passes `Caps::check`.
//! `clippy.toml` forbids new callers of the two functions that store without it.
//!
//! | way | checked in | exemption |
//! |---|---|---|
//! | a push, also forwarded or from a timer | `PushContext::plan` | none |
//! | a failure job | `PushContext::plan_after` | `FailureJobs` |
//! | a Kafka batch | `PushContext::plan_after` | `OneBatch` |
//! | a push or link of a transaction or stream cycle | `cycle::transactions::pushes` | `BalancedJob` |
//! | a position in a new partition | the same | `KafkaOffsets` |
//! | a replay | the same | `RestoredBacklog` |
//! | an imported message, dead letter or position | `cycle::import` | `RestoredBacklog` |
//!
//! Filing a dead letter is counted but never refused, because it ends a delivery. It adds at most
//! one copy of each message for each group, and its failure job one more. Keys, timers, traces, stream state and ephemeral
//! queues are outside the quota.

mod backlogs;
mod quotas;

use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_model::{
    DeliveryEffect, Effect, Entry, ExtensionEffect, INTERNAL_TENANT, KvPut, OpenTransactionId,
    PartitionTraits, Refusal, TransactionEffect,
};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, TxHash, Uuid};
use queen_state::internal::{LimitChunkTable, LimitTable, ListedTable, QuotaTable};
use queen_state::{Group, Partition, Queue, State};

use crate::consume::Claim;
use crate::overlay::Overlay;
use backlogs::Backlogs;
use quotas::Quotas;

type Table<K, V> = HashMap<K, V, FixedState>;

/// What a push would add to one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Addition<'a> {
    pub(crate) tenant: Tenant,
    /// `None` if the queue does not exist.
    pub(crate) queue: Option<Uuid>,
    pub(crate) partition: &'a str,
    /// `None` if the partition does not exist.
    pub(crate) id: Option<PartitionId>,
    /// Those that the partition has with these messages.
    pub(crate) traits: PartitionTraits,
    pub(crate) is_new_partition: bool,
    pub(crate) messages: u64,
    /// What the messages count as retained.
    pub(crate) bytes: u64,
}

/// Messages by queue and key; without a key, for the whole queue.
type Counts = Table<(Uuid, Option<TxHash>), u64>;

/// The limit that a write may exceed, and by how much.
#[derive(Clone, Debug, Default)]
enum Exemption {
    /// Every limit applies.
    #[default]
    None,
    /// A replay or an import restores a backlog. It may exceed a `maxBacklog` by all that it
    /// stores, which only the quota bounds.
    RestoredBacklog,
    /// A transaction pushes no more messages than it completes. It may exceed a quota by one part
    /// in [`quotas::MARGIN`].
    BalancedJob,
    /// A Kafka consumer commits its offsets, which must work while it writes nothing. That may
    /// exceed `maxPartitions` by the partitions of its topics that have no message.
    KafkaOffsets,
    /// A failure job takes the place of its failed job, so it adds nothing to that group's backlog.
    /// Like its dead letter, it may exceed a quota: it would otherwise wait in memory.
    FailureJobs,
    /// The write is one Kafka batch, which its producer cannot split. It may exceed a nonzero
    /// `maxBacklog` while that backlog is empty, so the backlog is at most the larger of the cap
    /// and one batch.
    OneBatch {
        /// What its open transaction has stored. No consumer can make room by reading that.
        uncommitted: Arc<Counts>,
    },
}

/// What the earlier parts of a transaction would add.
#[derive(Clone, Debug, Default)]
pub struct Earlier {
    messages: Counts,
    bytes: u64,
    partitions: u64,
    /// What the transaction's acks take off the backlogs.
    freed: Counts,
    /// The partitions whose backlogs they lower.
    relieved: Vec<PartitionId>,
    exemption: Exemption,
}

impl Earlier {
    /// For messages that no `maxBacklog` refuses.
    pub fn ignoring_backlogs() -> Self {
        Self { exemption: Exemption::RestoredBacklog, ..Self::default() }
    }

    /// For failure jobs, which no limit refuses.
    pub fn for_failure_jobs() -> Self {
        Self { exemption: Exemption::FailureJobs, ..Self::default() }
    }

    /// For the offsets that a Kafka consumer commits, which no limit refuses.
    pub fn for_kafka_offsets() -> Self {
        Self { exemption: Exemption::KafkaOffsets, ..Self::default() }
    }
}

/// The caps and quotas, and what counts against them.
#[derive(Default)]
pub struct Caps {
    is_loaded: bool,
    backlogs: Backlogs,
    quotas: Quotas,
}

impl Caps {
    /// For a transaction whose acks lower the backlogs of these partitions by so much. With
    /// `is_balanced`, it pushes no more messages than it completes. It may then exceed a quota by a
    /// tenth, because acks free none of it.
    pub fn after_acks(
        &self,
        state: &State,
        freed: impl IntoIterator<Item = (PartitionId, u64)>,
        is_balanced: bool,
    ) -> Earlier {
        let exemption = if is_balanced { Exemption::BalancedJob } else { Exemption::None };
        let mut relieved = Vec::new();
        let freed =
            freed.into_iter().inspect(|(id, count)| relieved.extend((*count > 0).then_some(*id)));
        let freed = self.sum_by_cap(state, freed);
        Earlier { freed, relieved, exemption, ..Earlier::default() }
    }

    /// For one Kafka batch, which may exceed a nonzero `maxBacklog` on an empty backlog. If it
    /// cannot fit before its open `transaction` ends, the refusal is not of a cap's kind.
    pub fn for_batch(&self, state: &State, transaction: Option<OpenTransactionId>) -> Earlier {
        let runs = transaction.into_iter().flat_map(|id| state.transaction_runs(id));
        let lengths = runs.filter_map(|(id, first)| {
            let (run, _) = state.uncommitted_in(id, first..Offset(first.0 + 1)).next()?;
            // Retention does not wait for a transaction.
            let start = run.start.max(state.partition(id)?.log_start());
            Some((id, run.end.0.saturating_sub(start.0)))
        });
        let uncommitted = Arc::new(self.sum_by_cap(state, lengths));
        Earlier { exemption: Exemption::OneBatch { uncommitted }, ..Earlier::default() }
    }

    /// Adds up the counts of partitions for the capped queues and their keys.
    fn sum_by_cap(
        &self,
        state: &State,
        counts: impl IntoIterator<Item = (PartitionId, u64)>,
    ) -> Counts {
        let mut sums = Counts::default();
        for (id, count) in counts {
            for key in self.backlogs.counters_of(state, id).into_iter().flatten() {
                *sums.entry(key).or_default() += count;
            }
        }
        sums
    }

    /// Like [`State::done_by`], with the start of the group if the log has been asked for it.
    pub fn done_by(
        &self,
        (state, queue): (&State, &Queue),
        group: &Group,
        partition: (PartitionId, &Partition),
    ) -> Option<i64> {
        let starts = self.backlogs.starts_in(queue, partition.0);
        backlogs::done_by((state, queue), group, partition, starts)
    }

    /// The key of a partition, if its queue has caps.
    pub fn key_of<'a>(&self, queue: &Queue, partition: &'a str) -> Option<&'a str> {
        Some(self.backlogs.limits_of(queue)?.key_of(partition))
    }

    /// Whether nothing is capped.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.backlogs.is_empty() && self.quotas.is_empty()
    }

    pub(crate) fn check(
        &mut self,
        state: &State,
        addition: &Addition<'_>,
        mut earlier: Option<&mut Earlier>,
    ) -> Result<(), Refusal> {
        match earlier.as_ref().map(|it| &it.exemption) {
            Some(Exemption::KafkaOffsets) => {
                assert_eq!(addition.bytes, 0, "an offset stores no message");
                return Ok(());
            }
            Some(Exemption::FailureJobs) => return Ok(()),
            Some(Exemption::RestoredBacklog) => {}
            _ => self.backlogs.check(addition, earlier.as_deref_mut())?,
        }
        self.quotas.check(state, addition, earlier)
    }

    /// A plan appends messages.
    pub(crate) fn add_messages(&mut self, plan: u64, id: PartitionId, addition: &Addition<'_>) {
        self.backlogs.add(id, addition);
        self.quotas.add(plan, addition.tenant, (addition.bytes, 0));
    }

    /// A plan stores bytes that count for no backlog.
    pub fn add_bytes(&mut self, plan: u64, tenant: Tenant, bytes: u64) {
        self.quotas.add(plan, tenant, (bytes, 0));
    }

    /// A plan creates a partition.
    pub(crate) fn add_partition(&mut self, plan: u64, tenant: Tenant) {
        self.quotas.add(plan, tenant, (0, 1));
    }

    /// The entry of a plan is applied to `state`.
    pub fn applied(&mut self, state: &State, plan: u64, entry: &Entry) {
        self.quotas.applied(plan, entry);
        let counts = !self.backlogs.is_empty();
        for effect in &entry.effects {
            match effect {
                Effect::KvPut(KvPut { tenant: INTERNAL_TENANT, .. })
                | Effect::KvDelete { tenant: INTERNAL_TENANT, .. } => {
                    if let Some(limits) = LimitTable::key_changed_by(effect) {
                        self.backlogs.reload(state, limits.queue);
                    } else if let Some(chunk) = LimitChunkTable::key_changed_by(effect) {
                        self.backlogs.reload_chunk(state, chunk);
                    } else if let Some(tenant) = QuotaTable::key_changed_by(effect) {
                        self.quotas.load(state, tenant);
                    }
                }
                _ if counts => self.note_change(state, effect),
                _ => {}
            }
        }
    }

    /// Notes the backlogs that an effect may have changed.
    fn note_change(&mut self, state: &State, effect: &Effect) {
        let backlogs = &mut self.backlogs;
        match effect {
            Effect::Append(append) => backlogs.appended(append.id, append.created),
            Effect::CursorSet(set) => backlogs.changed(set.id),
            Effect::Watermark(marks) => backlogs.changed(marks.id),
            Effect::CursorDelete { id, .. }
            | Effect::Delivery(DeliveryEffect::Address { id, .. }) => {
                backlogs.changed(*id);
            }
            Effect::PartitionDelete { id } => backlogs.deleted(*id),
            Effect::GroupUpsert(it) => backlogs.groups_changed(state, it.tenant, &it.queue),
            Effect::GroupDelete { tenant, queue, .. } => {
                backlogs.groups_changed(state, *tenant, queue);
            }
            Effect::Delivery(DeliveryEffect::Extension(effect)) => match effect {
                ExtensionEffect::FilterSet(it) => {
                    backlogs.groups_changed(state, it.tenant, &it.queue);
                }
                ExtensionEffect::Transaction(_, TransactionEffect::End { partitions, .. }) => {
                    for id in partitions {
                        backlogs.changed(*id);
                    }
                }
                other if other.owner().partition() != PartitionId(0) => {
                    backlogs.changed(other.owner().partition());
                }
                _ => {}
            },
            _ => {}
        }
    }

    /// Whether [`Overlay::count_backlogs`] has more partitions to count.
    pub fn has_work(&self) -> bool {
        self.backlogs.has_work()
    }

    /// Reads that find where a group without a cursor starts. Each result must come back through [`Caps::start_found`].
    pub fn take_probes(&mut self) -> Vec<Claim> {
        self.backlogs.take_probes()
    }

    /// `first` is the first offset from `time` on.
    pub fn start_found(&mut self, id: PartitionId, time: Micros, first: Offset) {
        self.backlogs.start_found(id, time, first);
    }
}

impl Overlay {
    /// Brings the counts of the caps up to date. A large queue is counted over several plans, and has too low a count meanwhile.
    pub fn count_backlogs(&mut self, state: &State) {
        if !std::mem::replace(&mut self.caps.is_loaded, true) {
            self.caps.backlogs.load_all(state);
            state.tenants_with_quota().for_each(|tenant| self.caps.quotas.load(state, tenant));
        }
        if self.caps.backlogs.has_work() {
            let mut backlogs = std::mem::take(&mut self.caps.backlogs);
            backlogs.count(state, self);
            self.caps.backlogs = backlogs;
        }
    }

    /// The caps.
    pub fn caps(&self) -> &Caps {
        &self.caps
    }

    /// The same, to be told what has happened.
    pub fn caps_mut(&mut self) -> &mut Caps {
        &mut self.caps
    }
}
