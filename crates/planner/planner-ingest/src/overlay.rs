//! What entries in flight changed, on top of the applied state.
//!
//! An item is tagged with its plan's number and forgotten once that plan is applied; hashes stay longer, until no
//! question to the log is under way that could have missed them.

use std::collections::VecDeque;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use queen_model::{GroupUpsert, Preset, QueueOptions, SubscriptionMode};
use queen_ops::kafka;
use queen_record::hash::KindHash;
use queen_record::ids::{Micros, Offset, PartitionId, QueueId, Tenant, TxHash, Uuid};
use queen_state::{GroupFilter, State};

use crate::names::{Name, Names};

/// A map without iteration order.
type Table<K, V> = HashMap<K, V, FixedState>;

/// A queue as planning sees it: applied or in flight. Only what the hot paths read; small and `Copy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct QueueView {
    /// Routes its effects.
    pub route: QueueId,
    /// Its id.
    pub id: Uuid,
    /// When it was made.
    pub created: Micros,
    /// Whether it was made by an entry in flight, so that the applied state knows nothing of it.
    pub in_flight: bool,
    /// Option of the same name, in microseconds.
    pub dedup_window_us: i64,
    /// Option of the same name.
    pub lease_time_s: i32,
    /// Option of the same name.
    pub retry_limit: i32,
    /// Whether the option `maxDeliveries` is 1.
    pub delivers_once: bool,
    /// Whether an exhausted message is filed.
    pub files_dead_letters: bool,
    /// Option of the same name.
    pub encryption_enabled: bool,
    /// Option `delayedProcessing`, in microseconds.
    pub delay_us: i64,
    /// Option `windowBuffer`, in microseconds.
    pub window_us: i64,
}

impl QueueView {
    /// The view of a queue with these options.
    pub fn new(
        route: QueueId,
        id: Uuid,
        created: Micros,
        options: &QueueOptions,
        in_flight: bool,
    ) -> Self {
        let micros = |seconds: i32| i64::from(seconds.max(0)) * 1_000_000;
        Self {
            route,
            id,
            created,
            in_flight,
            dedup_window_us: micros(options.dedup_window_seconds),
            lease_time_s: options.lease_time,
            retry_limit: options.retry_limit,
            delivers_once: options.max_deliveries == 1,
            files_dead_letters: options.files_dead_letters(),
            encryption_enabled: options.encryption_enabled,
            delay_us: micros(options.delayed_processing),
            window_us: micros(options.window_buffer),
        }
    }
}

/// A partition's end as planning sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tip {
    /// Offset of the newest message, -1 for none.
    pub last_offset: i64,
    /// When it was appended.
    pub last_created: Micros,
}

struct Tagged<T> {
    plan: u64,
    value: T,
}

/// A stored message that a push repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Original {
    /// Where it stands.
    pub offset: Offset,
    /// When it was appended.
    pub created: Micros,
    /// Its message id.
    pub id: Uuid,
}

/// A stored message with a given ID. It is the original only of a job that has the same kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Namesake {
    /// The message.
    pub original: Original,
    /// Its kind.
    pub kind: KindHash,
}

/// Whether the leader can encrypt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyStatus {
    /// It has the key.
    #[default]
    Present,
    /// It lacks the key that another member has, or may have.
    Missing,
    /// No member has ever had a key.
    Never,
}

/// Changes in flight.
#[derive(Default)]
pub struct Overlay {
    /// The preset of queues that are created from now on.
    default_preset: Preset,
    default_retention_s: i32,
    default_timeline: bool,
    key: KeyStatus,
    /// For each queue that is deleted in flight, whether a new one of its name is encrypted.
    deleted_queues: Table<(Tenant, Arc<str>), Tagged<bool>>,
    /// `None` marks a queue deleted in flight.
    queues: Table<(Tenant, Arc<str>), Tagged<PlannedQueue>>,
    /// `None` marks a partition removed in flight.
    partitions: Table<(QueueKey, Arc<str>), Tagged<Option<PartitionId>>>,
    /// Applied partitions that are removed in flight.
    partitions_gone: Table<PartitionId, u64>,
    /// Partitions that become lines in flight.
    new_lines: Table<PartitionId, u64>,
    /// Partitions that an effect of retention is in flight for.
    retained: Table<PartitionId, u64>,
    tips: Table<PartitionId, Tagged<Tip>>,
    groups: Table<GroupKey, Tagged<Option<Registration>>>,
    /// Groups whose rows are deleted in flight; they may have been registered again since.
    deleted_groups: Table<GroupKey, u64>,
    /// Filters that are set or removed in flight, and those of groups whose cursors are deleted in flight.
    filters: Table<GroupKey, Tagged<Option<Arc<GroupFilter>>>>,
    /// Dead letters removed in flight.
    letters_gone: Table<Uuid, u64>,
    /// Copies for all groups that are appended in flight, by their original.
    copies: Table<(PartitionId, Offset), Tagged<Original>>,
    hashes: Table<(PartitionId, TxHash), Namesake>,
    /// The messages that a later one has displaced from `hashes`, oldest first.
    shadowed: Table<(PartitionId, TxHash), VecDeque<Namesake>>,
    /// In the order of their plans, with the time of each: one hash may have been appended by several plans.
    appended: VecDeque<Appended>,
    pub(crate) caps: crate::caps::Caps,
}

/// A plan, the hash that it appended, and when.
type Appended = (u64, PartitionId, TxHash, Micros);

/// A queue as this plan leaves it; `None` when it is deleted.
type PlannedQueue = Option<(QueueView, QueueOptions)>;

/// Tenant, queue and group name.
type GroupKey = (Tenant, Arc<str>, Arc<str>);

/// Tells a queue from one of the same name made later.
type QueueKey = Uuid;

/// A group's start as planning sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subscription {
    /// Before the oldest retained message.
    All,
    /// Before the first message at or after this time.
    From(Micros),
}

impl Subscription {
    /// As it is stored.
    pub fn of(stored: &GroupUpsert) -> Self {
        match stored.mode {
            SubscriptionMode::All => Self::All,
            _ => Self::From(stored.subscribe_at),
        }
    }
}

/// A registered group as planning sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Registration {
    /// Where it starts.
    pub start: Subscription,
    /// Whether it delivers only the newest message.
    pub conflation: bool,
}

impl Overlay {
    /// The queue of this name.
    pub fn queue(&self, state: &State, tenant: Tenant, name: &str) -> Option<QueueView> {
        if !self.queues.is_empty()
            && let Some(tagged) = self.queues.get(&Name(tenant, name))
        {
            let (view, _) = tagged.value.as_ref()?;
            // The entry that created the queue may be applied while a later change is still in flight.
            let in_flight = state.queue(tenant, name).is_none_or(|applied| applied.id != view.id);
            return Some(QueueView { in_flight, ..*view });
        }
        let queue = state.queue(tenant, name)?;
        Some(QueueView::new(queue.route, queue.id, queue.created, &queue.options, false))
    }

    /// All options of the queue of this name.
    pub fn options<'a>(
        &'a self,
        state: &'a State,
        tenant: Tenant,
        name: &str,
    ) -> Option<&'a QueueOptions> {
        if !self.queues.is_empty()
            && let Some(tagged) = self.queues.get(&Name(tenant, name))
        {
            return tagged.value.as_ref().map(|(_, options)| options);
        }
        state.queue(tenant, name).map(|queue| &queue.options)
    }

    /// Notes a queue made or changed by this plan; `None` for one deleted by it, with all of its groups.
    pub fn put_queue(
        &mut self,
        plan: u64,
        tenant: Tenant,
        name: &str,
        queue: Option<(QueueView, QueueOptions)>,
    ) {
        if queue.is_none() {
            self.groups.retain(|(owner, of, _), _| (*owner, &**of) != (tenant, name));
            self.filters.retain(|(owner, of, _), _| (*owner, &**of) != (tenant, name));
            self.deleted_groups.retain(|(owner, of, _), _| (*owner, &**of) != (tenant, name));
        }
        self.queues.insert((tenant, name.into()), Tagged { plan, value: queue });
    }

    /// Says whether the leader can encrypt.
    pub fn set_key(&mut self, key: KeyStatus) {
        self.key = key;
    }

    pub(crate) fn key(&self) -> KeyStatus {
        self.key
    }

    /// Whether the queue of this name must stay encrypted, or be created so. A queue that has never
    /// had a key is not held to that.
    pub fn stays_encrypted(&self, state: &State, tenant: Tenant, name: &str) -> bool {
        let deleted = || self.deleted_queues.get(&Name(tenant, name)).map(|tagged| tagged.value);
        let planned = self.queue(state, tenant, name).map(|view| view.encryption_enabled);
        self.key != KeyStatus::Never
            && planned.or_else(deleted).unwrap_or_else(|| state.was_encrypted(tenant, name))
    }

    /// Notes that this plan deletes a queue.
    pub(crate) fn delete_queue(&mut self, state: &State, plan: u64, tenant: Tenant, name: &str) {
        let value = self.stays_encrypted(state, tenant, name);
        self.deleted_queues.insert((tenant, name.into()), Tagged { plan, value });
        self.put_queue(plan, tenant, name, None);
    }

    /// Sets the preset of queues that are created from now on.
    pub fn set_default_preset(&mut self, preset: Preset) {
        self.default_preset = preset;
    }

    pub(crate) fn default_preset(&self) -> Preset {
        self.default_preset
    }

    /// Sets `timeline` for queues that are created from now on.
    pub fn set_default_timeline(&mut self, is_on: bool) {
        self.default_timeline = is_on;
    }

    pub(crate) fn default_timeline(&self) -> bool {
        self.default_timeline
    }

    /// Sets `consumedRetentionSeconds` for queues that are created from now on.
    pub fn set_default_retention(&mut self, seconds: i32) {
        self.default_retention_s = seconds;
    }

    /// That option for a new queue of this name. A Kafka topic has its row before its queue.
    pub(crate) fn default_retention_s(&self, state: &State, tenant: Tenant, name: &str) -> i32 {
        let is_topic = || state.kv(tenant, kafka::NAMESPACE, &kafka::topic_key(name)).is_some();
        if self.default_retention_s <= 0 || is_topic() { 0 } else { self.default_retention_s }
    }

    /// The preset of the queue of this name, or the one that it would be created with.
    pub fn preset(&self, state: &State, tenant: Tenant, name: &str) -> Preset {
        self.options(state, tenant, name).map_or(self.default_preset, |options| options.preset)
    }

    /// The partition of this name in a queue.
    pub fn partition(
        &self,
        state: &State,
        tenant: Tenant,
        name: &str,
        queue: &QueueView,
        partition: &str,
    ) -> Option<PartitionId> {
        if !self.partitions.is_empty()
            && let Some(tagged) = self.partitions.get(&Name(queue.id, partition))
        {
            return tagged.value;
        }
        if queue.in_flight {
            return None;
        }
        state.partition_named(state.queue(tenant, name)?, partition)
    }

    /// Notes a partition made by this plan.
    pub fn put_partition(&mut self, plan: u64, queue: &QueueView, name: &str, id: PartitionId) {
        self.partitions.insert((queue.id, name.into()), Tagged { plan, value: Some(id) });
    }

    /// Notes that this plan removes an applied partition of a queue.
    pub fn remove_partition(&mut self, plan: u64, queue: Uuid, name: &str, id: PartitionId) {
        self.partitions.insert((queue, name.into()), Tagged { plan, value: None });
        self.partitions_gone.insert(id, plan);
    }

    /// Whether an applied partition is removed in flight.
    pub fn is_partition_gone(&self, id: PartitionId) -> bool {
        !self.partitions_gone.is_empty() && self.partitions_gone.contains_key(&id)
    }

    /// Notes that this plan makes a partition a line.
    pub(crate) fn put_line(&mut self, plan: u64, id: PartitionId) {
        self.new_lines.insert(id, plan);
    }

    /// Whether a partition is a line.
    #[inline]
    pub fn is_line(&self, state: &State, id: PartitionId) -> bool {
        state.partition(id).is_some_and(queen_state::Partition::is_line)
            || !self.new_lines.is_empty() && self.new_lines.contains_key(&id)
    }

    /// Whether the partition of this name exists and is a line.
    pub fn names_line(&self, state: &State, tenant: Tenant, queue: &str, partition: &str) -> bool {
        let view = self.queue(state, tenant, queue);
        let id = view.and_then(|view| self.partition(state, tenant, queue, &view, partition));
        id.is_some_and(|id| self.is_line(state, id))
    }

    /// Whether messages are appended to a partition in flight.
    pub fn is_appended(&self, id: PartitionId) -> bool {
        self.tips.contains_key(&id)
    }

    /// Notes that this plan has an effect of retention for a partition.
    pub fn note_retention(&mut self, plan: u64, id: PartitionId) {
        self.retained.insert(id, plan);
    }

    /// Whether an effect of retention is in flight for a partition.
    pub fn has_retention(&self, id: PartitionId) -> bool {
        self.retained.contains_key(&id)
    }

    /// A partition's end.
    pub fn tip(&self, state: &State, id: PartitionId) -> Option<Tip> {
        if let Some(tagged) = self.tips.get(&id) {
            return Some(tagged.value);
        }
        let row = state.partition(id)?;
        Some(Tip { last_offset: row.last_offset, last_created: row.last_created })
    }

    /// Notes a partition's end after this plan.
    pub fn put_tip(&mut self, plan: u64, id: PartitionId, tip: Tip) {
        self.tips.insert(id, Tagged { plan, value: tip });
    }

    /// Where a registered group starts.
    pub fn subscription(
        &self,
        state: &State,
        tenant: Tenant,
        queue: &str,
        group: &str,
    ) -> Option<Subscription> {
        self.registration(state, tenant, queue, group).map(|registration| registration.start)
    }

    /// Whether a group is registered, and how.
    pub fn registration(
        &self,
        state: &State,
        tenant: Tenant,
        queue: &str,
        group: &str,
    ) -> Option<Registration> {
        if !self.groups.is_empty()
            && let Some(tagged) = self.groups.get(&Names(tenant, queue, group))
        {
            return tagged.value;
        }
        if !self.queues.is_empty()
            && self.queue(state, tenant, queue).is_none_or(|view| view.in_flight)
        {
            return None;
        }
        let found = state.queue(tenant, queue)?.group(group)?.subscription.as_ref()?;
        Some(Registration { start: Subscription::of(found), conflation: found.conflation })
    }

    /// Notes a group's registration after this plan; `None` for a deleted one.
    pub fn put_registration(
        &mut self,
        plan: u64,
        tenant: Tenant,
        queue: &str,
        group: &str,
        registration: Option<Registration>,
    ) {
        let key = (tenant, queue.into(), group.into());
        self.groups.insert(key, Tagged { plan, value: registration });
    }

    /// The filter of a group.
    pub fn filter(
        &self,
        state: &State,
        (tenant, queue): (Tenant, &str),
        group: &str,
    ) -> Option<Arc<GroupFilter>> {
        if !self.filters.is_empty()
            && let Some(tagged) = self.filters.get(&Names(tenant, queue, group))
        {
            return tagged.value.clone();
        }
        if !state.catalog().has_filters() || self.queue(state, tenant, queue)?.in_flight {
            return None;
        }
        state.queue(tenant, queue)?.group(group)?.filter().cloned()
    }

    /// The number of a queue's groups that have a filter.
    pub fn filter_count(&self, state: &State, (tenant, queue): (Tenant, &str)) -> usize {
        let is_applied = self.queue(state, tenant, queue).is_some_and(|view| !view.in_flight);
        let row = state.queue(tenant, queue).filter(|_| is_applied);
        let applied = row.into_iter().flat_map(|row| state.catalog().filtered_groups(row));
        let planned = self.filters.iter().filter(|((owner, of, _), tagged)| {
            (*owner, &**of) == (tenant, queue) && tagged.value.is_some()
        });
        applied.filter(|group| !self.is_filter_changing((tenant, queue), &group.name)).count()
            + planned.count()
    }

    /// Whether the applied state has an outdated filter or outdated matches for a group. Nothing may be claimed for it meanwhile.
    pub fn is_filter_changing(&self, (tenant, queue): (Tenant, &str), group: &str) -> bool {
        !self.filters.is_empty() && self.filters.contains_key(&Names(tenant, queue, group))
    }

    pub(crate) fn put_filter(
        &mut self,
        plan: u64,
        (tenant, queue): (Tenant, &str),
        group: &str,
        value: Option<Arc<GroupFilter>>,
    ) {
        self.filters.insert((tenant, queue.into(), group.into()), Tagged { plan, value });
    }

    /// Notes that this plan deletes a group's rows.
    pub fn delete_group(&mut self, plan: u64, tenant: Tenant, queue: &str, group: &str) {
        self.deleted_groups.insert((tenant, queue.into(), group.into()), plan);
    }

    /// Whether a group's applied rows are deleted in flight.
    pub fn is_group_deleted(&self, tenant: Tenant, queue: &str, group: &str) -> bool {
        !self.deleted_groups.is_empty()
            && self.deleted_groups.contains_key(&Names(tenant, queue, group))
    }

    /// Notes that this plan removes a dead letter.
    pub fn remove_letter(&mut self, plan: u64, id: Uuid) {
        self.letters_gone.insert(id, plan);
    }

    /// Notes that this plan replays a message to all groups.
    pub fn put_shared_copy(&mut self, plan: u64, original: (PartitionId, Offset), copy: Original) {
        self.copies.insert(original, Tagged { plan, value: copy });
    }

    /// The copy in flight of a message that is replayed to all groups.
    pub fn shared_copy(&self, original: (PartitionId, Offset)) -> Option<Original> {
        self.copies.get(&original).map(|tagged| tagged.value)
    }

    /// Whether a dead letter of the applied state is removed in flight.
    pub fn is_letter_gone(&self, id: Uuid) -> bool {
        self.letters_gone.contains_key(&id)
    }

    /// The message in flight, or just applied, that has this hash.
    pub fn original(&self, id: PartitionId, hash: TxHash) -> Option<Original> {
        self.hashes.get(&(id, hash)).map(|it| it.original)
    }

    /// All such messages, newest first.
    pub(crate) fn namesakes(
        &self,
        id: PartitionId,
        hash: TxHash,
    ) -> impl Iterator<Item = Namesake> {
        let newest = self.hashes.get(&(id, hash));
        let older = newest.and_then(|_| self.shadowed.get(&(id, hash)));
        newest.into_iter().chain(older.into_iter().flatten().rev()).copied()
    }

    /// Notes the hashes of an append of this plan. For a plain push, the latest message with a hash
    /// is the original.
    pub fn put_hashes(
        &mut self,
        plan: u64,
        id: PartitionId,
        hashes: impl Iterator<Item = (TxHash, Namesake)>,
    ) {
        for (hash, message) in hashes {
            if let Some(earlier) = self.hashes.insert((id, hash), message) {
                self.shadowed.entry((id, hash)).or_default().push_back(earlier);
            }
            self.appended.push_back((plan, id, hash, message.original.created));
        }
    }

    /// The hashes that [`Overlay::retire_hashes`] would hand over.
    pub fn hashes_up_to(&self, plan: u64) -> impl Iterator<Item = (PartitionId, TxHash)> {
        let due = self.appended.iter().take_while(move |(planned, ..)| *planned <= plan);
        due.map(|(_, id, hash, _)| (*id, *hash))
    }

    /// Forgets what plans up to `plan` noted: they are applied.
    pub fn retire(&mut self, plan: u64) {
        self.queues.retain(|_, tagged| tagged.plan > plan);
        self.deleted_queues.retain(|_, tagged| tagged.plan > plan);
        self.partitions.retain(|_, tagged| tagged.plan > plan);
        self.tips.retain(|_, tagged| tagged.plan > plan);
        self.groups.retain(|_, tagged| tagged.plan > plan);
        self.deleted_groups.retain(|_, deleted| *deleted > plan);
        self.filters.retain(|_, tagged| tagged.plan > plan);
        self.letters_gone.retain(|_, removed| *removed > plan);
        self.copies.retain(|_, tagged| tagged.plan > plan);
        self.partitions_gone.retain(|_, removed| *removed > plan);
        self.new_lines.retain(|_, made| *made > plan);
        self.retained.retain(|_, moved| *moved > plan);
        if self.partitions.capacity() > 16_384 {
            self.partitions.shrink_to_fit();
        }
        if self.tips.capacity() > 16_384 {
            self.tips.shrink_to_fit();
        }
    }

    /// Forgets the hashes of plans up to `plan`: every question to the log under way was asked after they could be
    /// read there. Each is handed to `stored`, once, for the filter.
    pub fn retire_hashes(
        &mut self,
        plan: u64,
        mut stored: impl FnMut(u64, PartitionId, TxHash, Micros),
    ) {
        while let Some((first, ..)) = self.appended.front()
            && *first <= plan
            && let Some((plan, id, hash, created)) = self.appended.pop_front()
        {
            stored(plan, id, hash, created);
            // The messages of one hash retire in their order, so the latest is the last.
            if !self.shadowed.is_empty()
                && let Entry::Occupied(mut earlier) = self.shadowed.entry((id, hash))
            {
                earlier.get_mut().pop_front();
                if earlier.get().is_empty() {
                    earlier.remove();
                }
            } else {
                self.hashes.remove(&(id, hash));
            }
        }
        if self.hashes.capacity() > 16_384 && self.hashes.len() < self.hashes.capacity() / 8 {
            self.hashes.shrink_to_fit();
        }
    }
}
