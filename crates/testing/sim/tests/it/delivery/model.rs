//! The naive model: a status for each message and group, and linear searches. It has no cursor, ready list or timer.

use std::collections::{BTreeMap, BTreeSet};

use queen_model::{OnRetriesExhausted, QueueOptions};
use queen_record::ids::Uuid;
use queen_state::{DeliveryStatus as Status, QUEUE_MODE, SkipReason};

use super::cases::Case;
use super::limits::Limits;

pub(super) const SECOND: i64 = 1_000_000;
pub(super) const PARTITIONS: [&str; 3] = ["a/1", "a/2", "b"];

/// A name, a prefix, and which of [`PARTITIONS`] they cover together. A key has both.
pub(super) const SCOPES: [(Option<&str>, Option<&str>, [bool; 3]); 9] = [
    (None, None, [true, true, true]),
    (Some("a/1"), None, [true, false, false]),
    (Some("a/2"), None, [false, true, false]),
    (Some("b"), None, [false, false, true]),
    (Some("a"), Some("a/"), [true, true, false]),
    (Some("b"), Some("b/"), [false, false, true]),
    (None, Some("a"), [true, true, false]),
    (None, Some("a/2"), [false, true, false]),
    (None, Some("b/"), [false, false, false]),
];

pub(super) struct Kind {
    pub(super) name: &'static str,
    pub(super) conflates: bool,
    pub(super) is_filtered: bool,
    pub(super) pops_by_name: bool,
}

const fn kind(name: &'static str, conflates: bool, is_filtered: bool, pops_by_name: bool) -> Kind {
    Kind { name, conflates, is_filtered, pops_by_name }
}

pub(super) const GROUPS: [Kind; 7] = [
    kind(QUEUE_MODE, false, false, false),
    kind("plain", false, false, false),
    kind("other", false, false, false),
    kind("by name", false, false, true),
    kind("conflating", true, false, false),
    kind("filtered", false, true, false),
    kind("both", true, true, false),
];

/// A group and a partition.
pub(super) type Key = (usize, usize);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Presence {
    Stored,
    Uncommitted,
    /// Aborted, compacted or cancelled.
    Gone,
}

#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) id: String,
    /// The value of the header that filters look at.
    pub(super) color: u64,
    /// The other choices that make its payload.
    pub(super) bits: u64,
    pub(super) created: i64,
    pub(super) presence: Presence,
    pub(super) only_for: Option<usize>,
    /// The message that it is a replay of.
    pub(super) copy_of: Option<usize>,
    /// Whether it is the replay of a message that a newer one had replaced.
    pub(super) is_superseded: bool,
}

#[derive(Default)]
pub(super) struct Partition {
    pub(super) messages: Vec<Message>,
    /// The messages before this one are removed.
    pub(super) start: usize,
    pub(super) cancelled: BTreeSet<usize>,
    /// The end of each append, and the bytes that it counts.
    pub(super) appends: Vec<(usize, u64)>,
    /// Whether a position has created it.
    pub(super) was_created_empty: bool,
    pub(super) may_be_compacted: bool,
}

/// One message for one group.
#[derive(Clone, Debug)]
pub(super) struct Slot {
    pub(super) status: Status,
    pub(super) skipped: Option<SkipReason>,
    pub(super) failures: u32,
    pub(super) deliveries: u32,
    /// The deliveries that ended because its job found no room.
    pub(super) waits: u32,
    /// The result of the group's filter, once it is fixed.
    pub(super) matches: Option<bool>,
    /// Whether it is a replay that the group gets in any case.
    pub(super) is_own_replay: bool,
    /// Whether a committed position has completed it, and no ack.
    pub(super) is_committed: bool,
    /// The value of its last checkpoint.
    pub(super) checkpoint: Option<u64>,
}

impl Slot {
    pub(super) const PENDING: Self = Self {
        status: Status::Pending,
        skipped: None,
        failures: 0,
        deliveries: 0,
        waits: 0,
        matches: None,
        is_own_replay: false,
        is_committed: false,
        checkpoint: None,
    };

    pub(super) fn skip(&mut self, reason: SkipReason) {
        (self.status, self.skipped) = (Status::Skipped, Some(reason));
    }
}

#[derive(Clone, Debug)]
pub(super) struct Lease {
    pub(super) id: Uuid,
    pub(super) messages: Vec<usize>,
    pub(super) expires: i64,
    /// Those of the messages that were cancelled while they were open, and are not acknowledged.
    pub(super) cancelled: BTreeSet<usize>,
    /// Whether the leader has changed since it was granted.
    pub(super) is_inherited: bool,
}

/// What a group has going on in a partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    pub(super) lease: Option<Lease>,
    /// The message that failed last, and whether it holds the partition.
    pub(super) blocker: Option<(usize, bool)>,
    pub(super) not_before: i64,
    /// Whether the blocker's job waits for room.
    pub(super) waits_for_room: bool,
    /// Whether its handler has only asked for a wait.
    pub(super) is_requested: bool,
    /// The last message of any batch that was not completed.
    pub(super) unfinished: Option<usize>,
    pub(super) has_expired: bool,
    /// The first message of the last delivery, and its attempt.
    pub(super) attempt: Option<(usize, u32)>,
    /// A message, and how many of its deliveries a key delay or a wait for room has ended.
    pub(super) delays: Option<(usize, u32)>,
    /// A message that was delivered alone at `maxDeliveries`, and its attempt.
    pub(super) last_chance: Option<(usize, u32)>,
    /// The messages before this one have waited for their window.
    pub(super) window_end: usize,
}

#[derive(Clone, Default)]
pub(super) struct Reader {
    pub(super) slots: Vec<Slot>,
    /// Whether the group's start no longer applies here.
    pub(super) has_cursor: bool,
    pub(super) was_positioned: bool,
    /// The newest message that a pop has returned.
    pub(super) newest_delivered: Option<usize>,
    /// The cancelled messages that were not open for the group, and their status then.
    pub(super) closed_at_cancel: BTreeMap<usize, Status>,
    pub(super) progress: Progress,
}

#[derive(Default)]
pub(super) struct Group {
    /// The time of its subscription, if it has one.
    pub(super) start: Option<i64>,
    /// The color that matches, from each time on.
    pub(super) filters: Vec<(i64, u64)>,
    pub(super) readers: [Reader; 3],
    /// Counts its deletions.
    pub(super) life: u32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Letter {
    pub(super) key: Key,
    pub(super) offset: usize,
    pub(super) life: u32,
    /// The last checkpoint of its job, from which a replay continues.
    pub(super) checkpoint: Option<u64>,
}

/// What a group gets next from a partition, limits aside.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Next {
    Nothing,
    Leased(i64),
    Held,
    Paused,
    Uncommitted,
    Backoff(i64),
    WaitingForRoom(i64),
    Delayed(i64),
    /// The longest batch.
    Ready(Vec<usize>),
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) now: i64,
    pub(super) is_expiry_suspended: bool,
    pub(super) is_disk_full: bool,
    /// The cases that have occurred while the disk was full.
    pub(super) disk_cases: Vec<Case>,
    pub(super) options: QueueOptions,
    pub(super) partitions: [Partition; 3],
    pub(super) groups: [Group; GROUPS.len()],
    pub(super) letters: Vec<Letter>,
    /// A group, and one of [`SCOPES`].
    pub(super) pauses: BTreeSet<(Option<usize>, usize)>,
    pub(super) limits: Limits,
    /// The `maxBacklog` of the queue and of each key.
    pub(super) caps: (Option<u64>, Option<u64>),
    pub(super) key_delays: BTreeMap<(usize, &'static str), i64>,
    /// No pause or key delay ends after this time, and no operator has ended a wait after it.
    pub(super) released_at: i64,
}

pub(super) fn keys() -> impl Iterator<Item = Key> {
    (0..GROUPS.len()).flat_map(|group| (0..PARTITIONS.len()).map(move |it| (group, it)))
}

impl Model {
    pub(super) fn reader(&self, (group, partition): Key) -> &Reader {
        &self.groups[group].readers[partition]
    }

    pub(super) fn reader_mut(&mut self, (group, partition): Key) -> &mut Reader {
        &mut self.groups[group].readers[partition]
    }

    pub(super) fn progress(&mut self, key: Key) -> &mut Progress {
        &mut self.reader_mut(key).progress
    }

    /// Whether the partition counts for the group's backlog.
    pub(super) fn reads(&self, key: Key) -> bool {
        self.groups[key.0].start.is_some() || self.reader(key).has_cursor
    }

    pub(super) fn is_consumer(&self, group: usize) -> bool {
        (0..PARTITIONS.len()).any(|partition| self.reads((group, partition)))
    }

    pub(super) fn holds(&self) -> bool {
        self.options.on_retries_exhausted == OnRetriesExhausted::Hold
    }

    pub(super) fn retry_limit(&self) -> u32 {
        self.options.retry_limit.cast_unsigned()
    }

    pub(super) fn append(&mut self, partition: usize, message: Message) {
        let offset = self.partitions[partition].messages.len();
        self.partitions[partition].messages.push(message);
        for group in 0..GROUPS.len() {
            self.reader_mut((group, partition)).slots.push(Slot::PENDING);
            self.fix_match((group, partition), offset);
        }
    }

    /// Applies a start to a partition in which the group has no cursor.
    pub(super) fn place(&mut self, key: Key, start: i64) {
        let reader = &mut self.groups[key.0].readers[key.1];
        for (slot, message) in reader.slots.iter_mut().zip(&self.partitions[key.1].messages) {
            if !reader.has_cursor {
                *slot = Slot {
                    matches: slot.matches,
                    is_own_replay: slot.is_own_replay,
                    ..Slot::PENDING
                };
                if message.created < start {
                    slot.skip(SkipReason::BeforeStart);
                }
            }
        }
    }

    fn fix_match(&mut self, key: Key, offset: usize) {
        self.reader_mut(key).slots[offset].matches = self.matches(key, offset);
    }

    fn matches(&self, key: Key, offset: usize) -> Option<bool> {
        let (message, filters) =
            (&self.partitions[key.1].messages[offset], &self.groups[key.0].filters);
        let of_its_time = filters.iter().rfind(|(since, _)| *since <= message.created);
        let color = of_its_time.or(filters.first()).map(|(_, color)| *color == message.color);
        self.reader(key).slots[offset].matches.or(color)
    }

    /// Whether a message is meant for a group, whatever has become of it.
    pub(super) fn receives(&self, key: Key, offset: usize) -> bool {
        let message = &self.partitions[key.1].messages[offset];
        message.presence != Presence::Gone
            && match message.only_for {
                Some(group) => group == key.0,
                None if self.reader(key).slots[offset].is_own_replay => true,
                None if message.is_superseded && GROUPS[key.0].conflates => false,
                None => self.matches(key, offset) != Some(false),
            }
    }

    pub(super) fn is_open(&self, key: Key, offset: usize) -> bool {
        self.reader(key).slots[offset].status == Status::Pending && self.receives(key, offset)
    }

    /// The backlog.
    pub(super) fn pending(&self, key: Key) -> Vec<usize> {
        let Partition { messages, start, .. } = &self.partitions[key.1];
        (*start..messages.len()).filter(|offset| self.is_open(key, *offset)).collect()
    }

    /// The first message that no group may receive yet.
    pub(super) fn stable_end(&self, partition: usize) -> usize {
        let Partition { messages, start, .. } = &self.partitions[partition];
        let is_uncommitted = |offset: &usize| messages[*offset].presence == Presence::Uncommitted;
        (*start..messages.len()).find(is_uncommitted).unwrap_or(messages.len())
    }

    pub(super) fn is_paused(&self, (group, partition): Key) -> bool {
        self.pauses
            .iter()
            .any(|(g, scope)| g.is_none_or(|g| g == group) && SCOPES[*scope].2[partition])
    }

    pub(super) fn next(&self, key: Key) -> Next {
        let (messages, progress) = (&self.partitions[key.1].messages, &self.reader(key).progress);
        if let Some(lease) = &progress.lease {
            return Next::Leased(lease.expires);
        }
        let mut pending = self.pending(key);
        let Some(&first) = pending.first() else { return Next::Nothing };
        let options = &self.options;
        let delay = i64::from(options.delayed_processing) * SECOND;
        let window =
            i64::from(options.window_buffer) * SECOND * i64::from(first >= progress.window_end);
        let (due, end) = (messages[first].created + delay.max(window), self.stable_end(key.1));
        if progress.blocker.is_some_and(|(_, is_held)| is_held) {
            Next::Held
        } else if self.is_paused(key) {
            Next::Paused
        } else if first >= end {
            Next::Uncommitted
        } else if progress.not_before > self.now
            && progress.waits_for_room
            && progress.blocker.is_some()
        {
            Next::WaitingForRoom(progress.not_before)
        } else if progress.not_before > self.now {
            Next::Backoff(progress.not_before)
        } else if due > self.now {
            Next::Delayed(due)
        } else {
            pending.retain(|offset| *offset < end && messages[*offset].created + delay <= self.now);
            Next::Ready(self.batch(key, pending))
        }
    }

    /// The part of the deliverable messages that one lease can cover.
    fn batch(&self, key: Key, mut due: Vec<usize>) -> Vec<usize> {
        if GROUPS[key.0].conflates {
            return due.split_off(due.len() - 1);
        }
        let slots = &self.reader(key).slots;
        let continues = |pair: &[usize]| {
            let is_passed_over = |offset: usize| {
                GROUPS[key.0].is_filtered && slots[offset].status == Status::Pending
            };
            let is_exhausted = !self.holds() && slots[pair[1]].failures > self.retry_limit();
            (pair[0] + 1..pair[1]).all(is_passed_over) && !is_exhausted
        };
        let count = 1 + due.windows(2).take_while(|pair| continues(pair)).count();
        due.truncate(if self.must_split(key) { 1 } else { count });
        due
    }

    /// Whether the next message was in a batch that was not completed, under `maxDeliveries`.
    pub(super) fn is_redelivery(&self, key: Key) -> bool {
        let first = self.pending(key).first().copied();
        self.options.max_deliveries > 0 && first <= self.reader(key).progress.unfinished
    }

    /// The next message's failures, and its counted deliveries as the first of a batch.
    fn history(&self, key: Key) -> (u32, u32) {
        let Some(&first) = self.pending(key).first() else { return (0, 0) };
        let Reader { slots, progress, .. } = self.reader(key);
        (slots[first].failures, progress.attempt.filter(|it| it.0 == first).map_or(0, |it| it.1))
    }

    /// Whether the next message must be the only one of its pop.
    pub(super) fn must_be_alone(&self, key: Key) -> bool {
        let is_last = self.history(key).1 + 1 >= self.options.max_deliveries;
        self.is_redelivery(key)
            && (self.reader(key).progress.has_expired || is_last && !GROUPS[key.0].conflates)
    }

    fn must_split(&self, key: Key) -> bool {
        let (failures, deliveries) = self.history(key);
        self.must_be_alone(key)
            || self.is_redelivery(key) && (deliveries >= 4 || failures >= self.retry_limit())
    }

    /// The node also splits the rest of a batch whose first message has ended, and counts a
    /// message's failures as deliveries.
    pub(super) fn may_split(&self, key: Key) -> bool {
        let (failures, deliveries) = self.history(key);
        self.is_redelivery(key)
            && (deliveries == 0 || failures + 2 >= self.options.max_deliveries.min(5))
    }

    /// Settles the open messages before `end`.
    pub(super) fn settle_before(&mut self, key: Key, end: usize, skipped: Option<SkipReason>) {
        for offset in 0..end {
            if self.is_open(key, offset) {
                let slot = &mut self.reader_mut(key).slots[offset];
                slot.status = Status::Completed;
                skipped.inspect(|reason| slot.skip(*reason));
                self.progress(key).has_expired = false;
            }
        }
    }

    /// Makes a message a dead letter, or drops it. It settles no other, except those that it stands for.
    pub(super) fn give_up(&mut self, key: Key, offset: usize, keeps_letter: bool) {
        if GROUPS[key.0].conflates {
            self.settle_before(key, offset, Some(SkipReason::Conflated));
        }
        if self.is_first(key, offset) {
            self.settle_before(key, offset, None);
            self.progress(key).has_expired = false;
        }
        let status = if keeps_letter { Status::DeadLetter } else { Status::Dropped };
        self.reader_mut(key).slots[offset].status = status;
        let (life, checkpoint) =
            (self.groups[key.0].life, self.reader(key).slots[offset].checkpoint);
        self.letters.extend(keeps_letter.then_some(Letter { key, offset, life, checkpoint }));
    }

    /// Whether no retained message before this one is open.
    pub(super) fn is_first(&self, key: Key, offset: usize) -> bool {
        self.pending(key).first().is_none_or(|first| *first >= offset)
    }

    /// Ends a lease whose delivery counts.
    pub(super) fn end_lease(&mut self, key: Key) -> Option<Lease> {
        let progress = self.progress(key);
        let lease = progress.lease.take()?;
        progress.unfinished = progress.unfinished.max(lease.messages.last().copied());
        Some(lease)
    }

    /// Ends a lease as if its open messages had not been delivered.
    pub(super) fn give_back(&mut self, key: Key) {
        let reader = self.reader_mut(key);
        for offset in reader.progress.lease.take().map(|it| it.messages).unwrap_or_default() {
            reader.slots[offset].deliveries = reader.slots[offset].deliveries.saturating_sub(1);
        }
        reader.progress.last_chance = None;
        reader.progress.attempt =
            reader.progress.attempt.map(|(at, it)| (at, it.saturating_sub(1)));
    }

    /// The message that has the key delays of a delivery, and their number.
    pub(super) fn delays(&self, key: Key, delivered: usize) -> (usize, u32) {
        let counts_newest = GROUPS[key.0].conflates && self.options.max_deliveries > 0;
        let first = self.pending(key).first().copied().filter(|_| !counts_newest);
        let (at, known) = (first.unwrap_or(delivered), self.reader(key).progress.delays);
        (at, known.filter(|it| it.0 == at).map_or(0, |it| it.1))
    }

    /// A new leader knows only what is in the log.
    pub(super) fn change_leader(&mut self) {
        self.limits.forget();
        for key in keys() {
            self.progress(key).lease.iter_mut().for_each(|lease| lease.is_inherited = true);
        }
    }

    /// Removes the messages before `start`.
    pub(super) fn trim(&mut self, partition: usize, start: usize) {
        self.partitions[partition].start = start;
    }

    /// Draws the consequences of the last step and of the time.
    pub(super) fn tidy(&mut self) {
        for key in keys() {
            if let Some(start) = self.groups[key.0].start {
                self.place(key, start);
                for offset in self.partitions[key.1].start..self.reader(key).slots.len() {
                    if self.reader(key).slots[offset].status == Status::Pending {
                        self.fix_match(key, offset);
                    }
                }
            }
            if self.reader(key).has_cursor {
                self.expire(key);
            }
        }
    }

    fn expire(&mut self, key: Key) {
        let now = self.now;
        if self.progress(key).lease.as_ref().is_some_and(|lease| lease.expires < now) {
            let has_messages = self.end_lease(key).is_some_and(|lease| !lease.messages.is_empty());
            self.progress(key).has_expired |= has_messages;
        }
        let (max, is_free) = (self.options.max_deliveries, self.progress(key).lease.is_none());
        if let Some((offset, attempt)) = self.progress(key).last_chance.take_if(|_| is_free)
            && (1..=attempt).contains(&max)
            && self.pending(key).contains(&offset)
        {
            if self.holds() {
                self.progress(key).blocker = Some((offset, true));
            } else if self.is_disk_full {
                self.disk_cases.push(Case::ExhaustedOnFullDisk);
                let policy = queen_model::RetryPolicy::new(&self.options, 0);
                let delay = policy.delay_us(attempt, || 0).max(i64::from(attempt.min(30)) * SECOND);
                let progress = self.progress(key);
                progress.blocker = Some((offset, false));
                (progress.waits_for_room, progress.is_requested) = (false, false);
                progress.not_before = progress.not_before.max(now + delay);
            } else {
                self.give_up(key, offset, self.options.files_dead_letters());
            }
        }
        let pending = self.pending(key);
        let progress = self.progress(key);
        if progress.blocker.take_if(|(offset, _)| !pending.contains(offset)).is_some() {
            progress.not_before = 0;
        }
        if is_free && pending.first().is_none_or(|first| Some(*first) > progress.unfinished) {
            progress.has_expired = false;
        }
    }
}
