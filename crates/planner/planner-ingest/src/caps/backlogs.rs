//! The backlogs of capped queues and their keys: for each partition that of its slowest group.
//! A conflating partition counts as one job, because a newer job replaces the waiting one.
//!
//! A push only adds its messages. Any other change of a partition counts that partition again, and a change of the groups all of them.

use std::collections::BTreeMap;

use queen_model::{DeliveryLimits, KeyLimits, PartitionKey, PartitionTraits, Refusal};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, TxHash, Uuid};
use queen_state::internal::{ChunkKey, LimitChunkTable, LimitKey, LimitTable, Prefix};
use queen_state::{Group, Partition, QUEUE_MODE, Queue, QueueNumber, State};
use smallvec::SmallVec;

use super::{Addition, Earlier, Exemption, Table};
use crate::consume::{Claim, ClaimFrom};
use crate::overlay::Overlay;

/// The cursors that one plan looks at while a queue is counted: about two milliseconds.
const COUNTED_MAX: usize = 16_384;
/// That count pauses while so many reads of the log are outstanding.
const PROBES_MAX: usize = 256;

/// The start times of groups without a cursor in a partition, with their offsets once those are known.
type Starts = SmallVec<[(Micros, Option<Offset>); 1]>;

/// The caps of named keys, by the chunk that stores them. No table is empty.
type KeyCaps = BTreeMap<u8, Table<TxHash, u64>>;

fn caps_of(keys: impl IntoIterator<Item = (String, KeyLimits)>) -> KeyCaps {
    let mut caps = KeyCaps::new();
    for (name, own) in keys {
        if let Some(max) = own.limit.max_backlog {
            let key = tx_hash(&name);
            caps.entry(LimitChunkTable::chunk_of(key)).or_default().insert(key, max);
        }
    }
    caps
}

struct Capped {
    number: QueueNumber,
    /// Without the named keys.
    limits: DeliveryLimits,
    key_caps: KeyCaps,
    caps_keys: bool,
    total: u64,
    /// Neither table has zeros.
    keys: Table<TxHash, u64>,
    partitions: Table<PartitionId, (TxHash, u64)>,
    starts: Table<PartitionId, Starts>,
}

#[derive(Default)]
pub(super) struct Backlogs {
    queues: Table<Uuid, Capped>,
    changed: Vec<PartitionId>,
    /// The queues that are being counted, each with its next partition.
    counting: Vec<(Uuid, PartitionId)>,
    /// An earlier message may be before the start of a group.
    latest_start: Micros,
    probes: Vec<Claim>,
    probes_outstanding: usize,
}

/// The last offset that a group has consumed, given what is known of the `starts`.
pub(super) fn done_by(
    (state, queue): (&State, &Queue),
    group: &Group,
    partition: (PartitionId, &Partition),
    starts: &[(Micros, Option<Offset>)],
) -> Option<i64> {
    let time = state.unresolved_start(group, partition);
    let first = starts.iter().find(|(other, _)| Some(*other) == time).and_then(|it| it.1);
    first.map(|it| it.0.cast_signed() - 1).or_else(|| state.done_by(queue, group, partition))
}

/// The `maxBacklog` of a queue or a key, with its backlog.
struct Cap {
    counter: (Uuid, Option<TxHash>),
    backlog: u64,
    max: u64,
}

impl Cap {
    /// Checks that so many more messages fit. `key` is `None` for the cap of the whole queue.
    fn check(
        self,
        messages: u64,
        mut earlier: Option<&mut Earlier>,
        key: Option<&str>,
    ) -> Result<(), Refusal> {
        let Self { counter, backlog, max } = self;
        // All that the transaction adds so far, and what it acknowledges.
        let (adding, freed) = earlier.as_mut().map_or((messages, 0), |earlier| {
            let sum = earlier.messages.entry(counter).or_default();
            *sum += messages;
            (*sum, earlier.freed.get(&counter).copied().unwrap_or(0))
        });
        let backlog = backlog.saturating_sub(freed);
        if adding <= freed || backlog + adding <= max {
            return Ok(());
        }
        if let Some(Earlier { exemption: Exemption::OneBatch { uncommitted }, .. }) = earlier
            && max > 0
        {
            if backlog == 0 {
                return Ok(());
            }
            let own = uncommitted.get(&counter).copied().unwrap_or(0);
            if own > 0 && own + adding > max {
                return Err(Refusal::BadRequest(format!(
                    "the transaction would have {} records in {}, which has a maxBacklog of \
                     {max}: abort it, and use smaller transactions or raise the cap",
                    own + adding,
                    Refusal::capped(key)
                )));
            }
        }
        Err(Refusal::BacklogFull {
            key: key.map(Box::from),
            excess: queen_model::Excess { used: backlog, max, adding }.into(),
        })
    }
}

impl Capped {
    fn add(&mut self, id: PartitionId, name: &str, traits: PartitionTraits, count: u64) {
        if count > 0 {
            let hash = || tx_hash(self.limits.partition_key(name, traits).name);
            let key_of = || if self.caps_keys { hash() } else { TxHash([0; 16]) };
            let (key, sum) = self.partitions.entry(id).or_insert_with(|| (key_of(), 0));
            let count = if traits.conflates { u64::from(*sum == 0) } else { count };
            *sum += count;
            self.total += count;
            if self.caps_keys {
                *self.keys.entry(*key).or_default() += count;
            }
        }
    }

    /// By how much a push raises the backlog.
    fn growth(&self, addition: &Addition<'_>, earlier: Option<&Earlier>) -> u64 {
        if !addition.traits.conflates {
            return addition.messages;
        }
        // A job that the same transaction completes has already been taken off the backlog.
        let is_relieved = |id| earlier.is_some_and(|it| it.relieved.contains(&id));
        let replaces =
            addition.id.is_some_and(|id| self.partitions.contains_key(&id) && !is_relieved(id));
        if replaces { 0 } else { addition.messages.min(1) }
    }

    fn remove(&mut self, id: PartitionId) {
        let Some((key, count)) = self.partitions.remove(&id) else { return };
        self.total -= count;
        if let Some(sum) = self.keys.get_mut(&key) {
            *sum -= count;
            if *sum == 0 {
                self.keys.remove(&key);
            }
        }
    }

    /// The applied backlog of a partition. It asks for the starts that only the log knows, and counts too few without them.
    fn backlog(
        &mut self,
        (state, queue): (&State, &Queue),
        partition @ (id, row): (PartitionId, &Partition),
        probes: &mut Vec<Claim>,
    ) -> u64 {
        let known = if self.starts.is_empty() { None } else { self.starts.remove(&id) };
        let mut starts = Starts::new();
        for time in queue.groups().filter_map(|group| state.unresolved_start(group, partition)) {
            if starts.iter().all(|(other, _)| *other != time) {
                let found = known.iter().flatten().find(|(other, _)| *other == time);
                probes.extend(found.is_none().then(|| Claim {
                    partition: id,
                    route: queue.route,
                    from: ClaimFrom::Time(time),
                    start: state.next_stored(id, row.log_start()),
                    messages_max: 1,
                    deliver_until: Some(Micros(0)),
                    is_separate: false,
                }));
                starts.push(found.copied().unwrap_or((time, None)));
            }
        }
        let done_by = |group: &Group| done_by((state, queue), group, partition, &starts);
        // The counts of the state would also visit every span, for its lease.
        let of = |group: &str, done| state.group_backlog(group, partition, done, None).pending;
        let backlogs = queue.groups().filter_map(|group| Some(of(&group.name, done_by(group)?)));
        let pending = backlogs.max().unwrap_or_else(|| of(QUEUE_MODE, -1));
        if !starts.is_empty() {
            self.starts.insert(id, starts);
        }
        pending
    }
}

impl Backlogs {
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub(super) fn has_work(&self) -> bool {
        !self.changed.is_empty()
            || !self.counting.is_empty() && self.probes_outstanding < PROBES_MAX
    }

    pub(super) fn check(
        &self,
        addition: &Addition<'_>,
        mut earlier: Option<&mut Earlier>,
    ) -> Result<(), Refusal> {
        let Some((id, capped)) = addition.queue.and_then(|id| Some((id, self.queues.get(&id)?)))
        else {
            return Ok(());
        };
        let limits = &capped.limits;
        let growth = capped.growth(addition, earlier.as_deref());
        // A cap of 0 closes a queue or a key, also for a job that replaces another.
        let adding = |max: u64| if max == 0 { addition.messages } else { growth };
        if capped.caps_keys {
            let PartitionKey { name, is_keyless } =
                limits.partition_key(addition.partition, addition.traits);
            let key = tx_hash(name);
            let own = capped
                .key_caps
                .get(&LimitChunkTable::chunk_of(key))
                .and_then(|caps| caps.get(&key));
            if let Some(max) = own.copied().or(limits.per_key.max_backlog.filter(|_| !is_keyless)) {
                let backlog = capped.keys.get(&key).copied().unwrap_or(0);
                let cap = Cap { counter: (id, Some(key)), backlog, max };
                cap.check(adding(max), earlier.as_deref_mut(), Some(name))?;
            }
        }
        let Some(max) = limits.total.max_backlog else { return Ok(()) };
        let cap = Cap { counter: (id, None), backlog: capped.total, max };
        cap.check(adding(max), earlier, None)
    }

    pub(super) fn limits_of(&self, queue: &Queue) -> Option<&DeliveryLimits> {
        self.queues.get(&queue.id).map(|capped| &capped.limits)
    }

    pub(super) fn starts_in(&self, queue: &Queue, id: PartitionId) -> &[(Micros, Option<Offset>)] {
        self.queues.get(&queue.id).and_then(|it| it.starts.get(&id)).map_or(&[], |starts| starts)
    }

    /// The queue and the key that a partition counts for, if its queue is capped.
    pub(super) fn counters_of(
        &self,
        state: &State,
        id: PartitionId,
    ) -> Option<[(Uuid, Option<TxHash>); 2]> {
        let row = state.partition(id)?;
        let queue = state.queue_by_number(row.queue)?.id;
        let limits = &self.queues.get(&queue)?.limits;
        let key = tx_hash(limits.partition_key(state.partition_name(row), row.traits()).name);
        Some([(queue, None), (queue, Some(key))])
    }

    pub(super) fn add(&mut self, id: PartitionId, addition: &Addition<'_>) {
        if let Some(capped) = addition.queue.and_then(|queue| self.queues.get_mut(&queue)) {
            capped.add(id, addition.partition, addition.traits, addition.messages);
        }
    }

    pub(super) fn load_all(&mut self, state: &State) {
        if state.has_rows(Prefix::<LimitTable>::all()) {
            state.catalog().all_queues().for_each(|queue| self.load(state, queue));
        }
    }

    /// Limits of the queue with this ID have changed, or the queue is deleted.
    pub(super) fn reload(&mut self, state: &State, id: Uuid) {
        match state.catalog().all_queues().find(|queue| queue.id == id) {
            Some(queue) => self.load(state, queue),
            None => drop(self.queues.remove(&id)),
        }
    }

    /// A chunk of named keys has changed.
    pub(super) fn reload_chunk(&mut self, state: &State, key: ChunkKey) {
        let id = key.limits.queue;
        // The limits of a group have no caps.
        if key.limits != LimitKey::new(id, "") {
            return;
        }
        // An entry that deletes a chunk also changes the row of the limits, which reloads all.
        let Some(stored) = state.value::<LimitChunkTable>(key) else { return };
        let caps = caps_of(LimitChunkTable::keys_in(stored));
        let counts_differently = match self.queues.get_mut(&id) {
            None => !caps.is_empty(),
            Some(capped) => {
                capped.key_caps.remove(&key.chunk);
                capped.key_caps.extend(caps);
                let caps_keys = capped.limits.caps_keys() || !capped.key_caps.is_empty();
                caps_keys != capped.caps_keys
            }
        };
        if counts_differently {
            self.reload(state, id);
        }
    }

    fn load(&mut self, state: &State, queue: &Queue) {
        let before = self.queues.remove(&queue.id);
        let Some(mut limits) = state.own_limits(queue, "").filter(DeliveryLimits::has_caps) else {
            return;
        };
        let caps_keys = limits.caps_keys();
        let key_caps = caps_of(std::mem::take(&mut limits.keys));
        let same = before
            .filter(|it| it.limits.separator == limits.separator && it.caps_keys == caps_keys);
        if let Some(same) = same {
            self.queues.insert(queue.id, Capped { limits, key_caps, ..same });
            return;
        }
        let (total, keys, partitions, starts) = Default::default();
        let capped = Capped {
            number: queue.number,
            limits,
            key_caps,
            caps_keys,
            total,
            keys,
            partitions,
            starts,
        };
        self.queues.insert(queue.id, capped);
        self.count_again(queue);
    }

    pub(super) fn groups_changed(&mut self, state: &State, tenant: Tenant, name: &str) {
        if let Some(queue) = state.queue(tenant, name).filter(|it| self.queues.contains_key(&it.id))
        {
            self.count_again(queue);
        }
    }

    fn count_again(&mut self, queue: &Queue) {
        self.latest_start =
            queue.groups().filter_map(Group::start_time).fold(self.latest_start, Micros::max);
        self.counting.retain(|(id, _)| *id != queue.id);
        self.counting.push((queue.id, PartitionId(0)));
    }

    pub(super) fn appended(&mut self, id: PartitionId, created: Micros) {
        if created < self.latest_start {
            self.changed(id);
        }
    }

    pub(super) fn changed(&mut self, id: PartitionId) {
        if self.changed.last() != Some(&id) {
            self.changed.push(id);
        }
    }

    pub(super) fn deleted(&mut self, id: PartitionId) {
        for capped in self.queues.values_mut() {
            capped.remove(id);
            capped.starts.remove(&id);
        }
    }

    pub(super) fn take_probes(&mut self) -> Vec<Claim> {
        self.probes_outstanding += self.probes.len();
        std::mem::take(&mut self.probes)
    }

    pub(super) fn start_found(&mut self, id: PartitionId, time: Micros, first: Offset) {
        self.probes_outstanding = self.probes_outstanding.saturating_sub(1);
        let starts = self.queues.values_mut().filter_map(|capped| capped.starts.get_mut(&id));
        for (_, offset) in starts.flatten().filter(|(other, _)| *other == time) {
            *offset = Some(first);
        }
        self.changed(id);
    }

    pub(super) fn count(&mut self, state: &State, overlay: &Overlay) {
        while let Some(id) = self.changed.pop() {
            self.count_partition(state, overlay, id);
        }
        let mut left = COUNTED_MAX;
        while left > 0
            && self.probes_outstanding + self.probes.len() < PROBES_MAX
            && let Some((id, from)) = self.counting.pop()
        {
            let queue = self.queues.get(&id).and_then(|it| state.queue_by_number(it.number));
            let Some(queue) = queue else { continue };
            let (cost, mut partitions) = (1 + queue.groups().count(), queue.partitions_from(from));
            while left > 0
                && self.probes.len() < PROBES_MAX
                && let Some(partition) = partitions.next()
            {
                self.count_partition(state, overlay, partition);
                left = left.saturating_sub(cost);
            }
            self.counting.extend(partitions.next().map(|next| (id, next)));
        }
    }

    fn count_partition(&mut self, state: &State, overlay: &Overlay, id: PartitionId) -> Option<()> {
        let row = state.partition(id)?;
        let queue = state.queue_by_number(row.queue)?;
        let capped = self.queues.get_mut(&queue.id)?;
        let in_flight =
            u64::try_from(overlay.tip(state, id)?.last_offset - row.last_offset).unwrap_or(0);
        let mut count = capped.backlog((state, queue), (id, row), &mut self.probes) + in_flight;
        // Until the log has answered, the last count is nearer to the truth.
        if capped.starts.get(&id).is_some_and(|starts| starts.iter().any(|it| it.1.is_none())) {
            count = count.max(capped.partitions.get(&id).map_or(0, |it| it.1));
        }
        capped.remove(id);
        capped.add(id, state.partition_name(row), row.traits(), count);
        if capped.partitions.capacity() > 4096
            && capped.partitions.len() < capped.partitions.capacity() / 8
        {
            capped.partitions.shrink_to_fit();
            capped.keys.shrink_to_fit();
        }
        Some(())
    }
}
