//! Reads by offset: what several partitions hold from given offsets on.
//!
//! A read goes on where it stopped when it is asked again, so one that waits reads every message once.

use queen_api::{
    Bounds, CallError, FetchEntry, FetchError, FetchRequest, FetchedMessages, OffsetFound,
    OffsetQuery, Readable, StoredMessage, escaped_len,
};
use queen_lookup::decompressed;
use queen_qlog::ReadLimit;
use queen_record::hash::queue_id;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::State;

use super::stored::{check_missing, detach, is_retained, messages_of};
use crate::Views;
use crate::arrivals::Watched;

/// Messages of one entry at most.
const MESSAGES_MAX: usize = 10_000;
/// Bytes that the messages of one call take up in its answer, whatever it asks for: what is left over is asked for again.
const HELD_MAX: u64 = 32 * 1024 * 1024;
/// Bytes of a message beside its payload and its texts.
const MESSAGE_OVERHEAD: u64 = 160;
/// Record bytes that one call reads: few wanted messages may lie in large records.
const READ_MAX: u64 = 256 * 1024 * 1024;
/// Record bytes of one read of the log.
const WINDOW_BYTES: u64 = 1024 * 1024;
/// Entries looked up under one hold of the state's lock.
const ENTRIES_PER_HOLD: usize = 256;

/// A fetch under way.
pub struct Fetch {
    tenant: Tenant,
    readings: Vec<Reading>,
    room: Room,
    bytes_min: u64,
    keeps_offsets: bool,
}

/// What the call as a whole may still take.
struct Room {
    /// Payload bytes, as its caller wants it.
    bytes: u64,
    /// Bytes that its messages take up here.
    held: u64,
    /// Record bytes read.
    read: u64,
    /// Payload bytes taken so far; a message counts at least 1.
    taken: u64,
}

impl Room {
    fn is_spent(&self) -> bool {
        self.bytes == 0 || self.held == 0 || self.read == 0
    }
}

struct Reading {
    entry: FetchEntry,
    id: Option<PartitionId>,
    next: u64,
    bytes_left: u64,
    full: bool,
    /// Whether damage lies ahead: what stands before it is read by single records.
    damage_ahead: bool,
    answer: FetchedMessages,
}

impl Fetch {
    /// A fetch that has read nothing yet.
    pub fn new(request: FetchRequest) -> Self {
        let reading = |entry: FetchEntry| Reading {
            id: None,
            next: entry.offset,
            bytes_left: entry.bytes_max,
            full: false,
            damage_ahead: false,
            answer: FetchedMessages::default(),
            entry,
        };
        Self {
            tenant: request.tenant,
            room: Room {
                bytes: request.bytes_max.max(1),
                held: HELD_MAX,
                read: READ_MAX,
                taken: 0,
            },
            bytes_min: request.bytes_min,
            keeps_offsets: request.keeps_offsets,
            readings: request.entries.into_iter().map(reading).collect(),
        }
    }

    /// Reads what is there. Damage ends the entry that meets it, behind what stands before it.
    ///
    /// # Errors
    /// A message that is there cannot be shown.
    pub fn pass(&mut self, views: &Views) -> Result<(), CallError> {
        for readings in self.readings.chunks_mut(ENTRIES_PER_HOLD) {
            let state = views.state.read();
            for reading in readings {
                reading.locate(&state, self.tenant);
                // The partition has been removed, and a new one of its name would begin at 0.
                if self.keeps_offsets && reading.is_beyond_absent_partition() {
                    reading.fail(FetchError::OffsetOutOfRange, Bounds::default());
                }
            }
        }
        for at in 0..self.readings.len() {
            self.read(views, at)?;
        }
        Ok(())
    }

    /// Whether there is nothing to wait for.
    pub fn is_enough(&self) -> bool {
        self.room.taken >= self.bytes_min
            || self.room.is_spent()
            || self.readings.iter().any(|reading| reading.answer.error.is_some())
            || self.readings.iter().all(|reading| reading.full)
    }

    /// Whether no message has been read.
    pub fn is_empty(&self) -> bool {
        self.room.taken == 0
    }

    /// What more messages would arrive in; with `whole_queues`, also the queues of those partitions.
    pub fn watched(&self, whole_queues: bool) -> Vec<Watched> {
        let open = self.readings.iter().filter(|reading| !reading.full);
        let mut watched: Vec<Watched> = open
            .map(|reading| {
                let FetchEntry { queue, partition, .. } = &reading.entry;
                let by_name = || Watched::Name(queue_id(self.tenant, queue), (&**partition).into());
                reading.id.map_or_else(by_name, Watched::Partition)
            })
            .collect();
        if whole_queues {
            let queues = self.readings.iter().map(|reading| &reading.entry.queue);
            watched.extend(queues.map(|queue| Watched::Queue(queue_id(self.tenant, queue))));
        }
        watched.sort_unstable();
        watched.dedup();
        watched
    }

    /// The partitions in which the caller now holds an offset, and that could still be removed as idle.
    pub fn unmarked(&self, views: &Views) -> Vec<PartitionId> {
        if !self.keeps_offsets {
            return Vec::new();
        }
        let state = views.state.read();
        let read = self.readings.iter().filter(|it| it.next > 0 && it.answer.error.is_none());
        read.filter_map(|reading| reading.id).filter(|id| !state.is_read_by_offset(*id)).collect()
    }

    /// The result of each entry, in the order of the request.
    pub fn into_messages(self) -> Vec<FetchedMessages> {
        self.readings.into_iter().map(|reading| reading.answer).collect()
    }

    /// Reads one entry on as far as it may go.
    fn read(&mut self, views: &Views, at: usize) -> Result<(), CallError> {
        let _fatal = queen_api::panic::fatal();
        let Some(reading) = self.readings.get_mut(at) else { return Ok(()) };
        let Some(id) = reading.id.filter(|_| reading.answer.error.is_none()) else { return Ok(()) };
        let (qlog, cache) = (views.reader.qlog(), views.reader.unpacked());
        let log = qlog.log_of(queue_id(self.tenant, &reading.entry.queue), Some(id));
        let end = reading.answer.bounds.high_watermark;
        while reading.next < end && !reading.full && !self.room.is_spent() {
            reading.next = views.state.read().removals().skip_gap(id, Offset(reading.next)).0;
            if reading.next >= end {
                break;
            }
            let room = MESSAGES_MAX.saturating_sub(reading.answer.messages.len()) as u64;
            let limit = if reading.damage_ahead {
                ReadLimit { messages: 1, bytes: 1 }
            } else {
                ReadLimit {
                    messages: u32::try_from(room.min(end - reading.next)).unwrap_or(u32::MAX),
                    bytes: reading.bytes_left.min(self.room.bytes).min(WINDOW_BYTES),
                }
            };
            let from = Offset(reading.next);
            let records = match cache.get(id, from, limit) {
                Some(cached) => Ok((vec![cached], views.reader.empty_reservation())),
                None => views.reader.read_sparse((log, id), from, limit),
            };
            let (records, _reservation) = match records {
                Ok(records) => records,
                // What retention removed while this read may look like a gap.
                Err(_) if !is_retained(views, id, reading.next) => {
                    reading.full = true;
                    return Ok(());
                }
                Err(error) => {
                    drop(views.damaged_read(error));
                    if std::mem::replace(&mut reading.damage_ahead, true) {
                        reading.end_at_damage();
                        return Ok(());
                    }
                    continue;
                }
            };
            if records.first().is_none_or(|record| record.base.0 > reading.next) {
                reading.full = true;
                if check_missing(views, id, reading.next).is_err() {
                    reading.end_at_damage();
                }
                return Ok(());
            }
            let mut last = None;
            for record in records {
                // The next read reports offsets that are missing without being gaps.
                if record.base.0 > reading.next
                    && record.base
                        > views.state.read().removals().skip_gap(id, Offset(reading.next))
                {
                    break;
                }
                self.room.read = self.room.read.saturating_sub(record.payload.len() as u64);
                // `messages_of` reports a record that does not decompress.
                let plain = record.compressed.then(|| decompressed(&record)).flatten();
                let record = last.insert(plain.unwrap_or(record));
                let first = reading.answer.messages.len();
                let raw_len = messages_of(views, id, record, reading.next..end, |shown| {
                    reading.take(shown.message, &mut self.room)
                })?;
                let taken = reading.answer.messages.get_mut(first..).unwrap_or_default();
                let used: usize = taken.iter().map(|message| message.data.len()).sum();
                if used < raw_len / 2 {
                    taken.iter_mut().for_each(detach);
                }
                // Retention drops the gaps below the log start, so what was read there may have been aborted.
                if !reading.is_within_log(views, id, first) || reading.full || self.room.is_spent()
                {
                    break;
                }
                reading.next = reading.next.max(end.min(record.base.0 + u64::from(record.count)));
            }
            if let Some(last) = last {
                cache.advance(id, from..Offset(reading.next), last);
            }
        }
        Ok(())
    }
}

impl Reading {
    /// Looks up the partition as it is now.
    fn locate(&mut self, state: &State, tenant: Tenant) {
        let Some(queue) = state.queue(tenant, &self.entry.queue) else {
            self.fail(FetchError::UnknownQueue, Bounds::default());
            return;
        };
        let id = state.partition_named(queue, &self.entry.partition);
        // Another partition of that name begins anew: what was read is of the one before.
        self.full |= !self.answer.messages.is_empty() && self.id != id;
        self.id = id;
        let Some((id, row)) = id.and_then(|id| Some((id, state.partition(id)?))) else { return };
        let bounds = readable_bounds(state, id, row);
        self.answer.bounds = bounds;
        let is_new = self.answer.messages.is_empty();
        if is_new && !(bounds.log_start..=row.next_offset().0).contains(&self.next) {
            self.fail(FetchError::OffsetOutOfRange, bounds);
        }
        self.full |= self.next < bounds.log_start;
    }

    fn is_beyond_absent_partition(&self) -> bool {
        let is_open = self.answer.error.is_none() && self.answer.messages.is_empty();
        is_open && self.id.is_none() && self.next > 0
    }

    /// Ends the entry without the messages from the place `first` on, if retention has removed one of them meanwhile.
    fn is_within_log(&mut self, views: &Views, id: PartitionId, first: usize) -> bool {
        let Some(message) = self.answer.messages.get(first) else { return true };
        let is_within =
            views.state.read().partition(id).is_some_and(|row| row.log_start() <= message.offset);
        if !is_within {
            self.answer.messages.truncate(first);
            self.full = true;
        }
        is_within
    }

    /// What was read stands; whoever goes on from there is told.
    fn end_at_damage(&mut self) {
        self.full = true;
        if self.answer.messages.is_empty() {
            self.fail(FetchError::Damaged, self.answer.bounds);
        }
    }

    fn fail(&mut self, error: FetchError, bounds: Bounds) {
        self.answer = FetchedMessages { messages: Vec::new(), bounds, error: Some(error) };
    }

    /// Takes the next message if there is room for it; whether there may be room for another.
    fn take(&mut self, message: StoredMessage, room: &mut Room) -> bool {
        let bytes = (message.data.len() as u64).max(1);
        let texts = escaped_len(&message.transaction_id)
            + queen_api::headers_json_len(message.headers.block());
        let held = bytes + texts + MESSAGE_OVERHEAD;
        let fits = bytes <= self.bytes_left && bytes <= room.bytes && held <= room.held;
        if !fits && !self.answer.messages.is_empty() {
            self.full = true;
            return false;
        }
        self.next = message.offset.0 + 1;
        self.answer.messages.push(message);
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        room.bytes = room.bytes.saturating_sub(bytes);
        room.held = room.held.saturating_sub(held);
        room.taken = room.taken.saturating_add(bytes);
        self.full = self.bytes_left == 0 || self.answer.messages.len() >= MESSAGES_MAX;
        !self.full && !room.is_spent()
    }
}

fn bounds(row: &queen_state::Partition) -> Bounds {
    Bounds { log_start: row.log_start().0, high_watermark: row.next_offset().0 }
}

/// The bounds with the end behind the last message that can be read, so that a reader reaches it.
pub(crate) fn readable_bounds(
    state: &State,
    id: PartitionId,
    row: &queen_state::Partition,
) -> Bounds {
    Bounds {
        high_watermark: state.removals().skip_gap_back(id, state.stable_end(id, row)).0,
        ..bounds(row)
    }
}

/// The bounds of the partitions whose names are these numbers, gaps and uncommitted messages included.
pub fn numbered_bounds(views: &Views, tenant: Tenant, queue: &str, numbers: &[i32]) -> Vec<Bounds> {
    let readers: Vec<_> = numbers.iter().map(|number| (*number, 0)).collect();
    numbered_readable(views, tenant, queue, &readers).into_iter().map(|it| it.bounds).collect()
}

/// What readers find in such partitions. Each item is a number and the reader's offset.
pub fn numbered_readable(
    views: &Views,
    tenant: Tenant,
    queue: &str,
    readers: &[(i32, u64)],
) -> Vec<Readable> {
    let mut all = Vec::with_capacity(readers.len());
    for readers in readers.chunks(ENTRIES_PER_HOLD) {
        let state = views.state.read();
        let queue = state.queue(tenant, queue);
        let readable = |name: &str, offset: u64| {
            let id = state.partition_named(queue?, name)?;
            let row = state.partition(id)?;
            let is_start_purged = state.removals().is_start_purged(id);
            let from = if is_start_purged { offset.max(row.log_start().0) } else { offset };
            // No group has an empty name.
            let next = state.next_for_group("", (id, row), Offset(from));
            let mut found = Readable::new(bounds(row), state.stable_end(id, row).0, next.0);
            found.is_start_purged = is_start_purged;
            if let Some((replay, _)) = state.progress().addressed_from(id, next).next() {
                found.run_end = found.run_end.min(replay.0);
            }
            Some(found)
        };
        all.extend(readers.iter().map(|(number, offset)| {
            let name = number.to_string();
            let mut found = readable(&name, *offset).unwrap_or_default();
            found.is_paused = queue.is_some_and(|queue| queue.pauses.covers("", Some(&name)));
            found
        }));
    }
    all
}

/// The first offset at or after a time, one answer per question.
pub fn offsets(
    views: &Views,
    tenant: Tenant,
    queries: &[OffsetQuery],
) -> Result<Vec<OffsetFound>, CallError> {
    queries.iter().map(|query| offset(views, tenant, query)).collect()
}

fn offset(views: &Views, tenant: Tenant, query: &OffsetQuery) -> Result<OffsetFound, CallError> {
    let _fatal = queen_api::panic::fatal();
    let (id, bounds, newest) = {
        let state = views.state.read();
        let Some(queue) = state.queue(tenant, &query.queue) else {
            return Ok(OffsetFound { unknown: true, ..OffsetFound::default() });
        };
        let id = state.partition_named(queue, &query.partition);
        match id.and_then(|id| Some((id, state.partition(id)?))) {
            Some((id, row)) => (id, readable_bounds(&state, id, row), row.last_created),
            None => return Ok(OffsetFound::default()),
        }
    };
    let none = OffsetFound { bounds, ..OffsetFound::default() };
    if query.at > newest || bounds.log_start >= bounds.high_watermark {
        return Ok(none);
    }
    let qlog = views.reader.qlog();
    let log = qlog.log_of(queue_id(tenant, &query.queue), Some(id));
    let found = qlog.first_at_or_after(log, id, query.at);
    let mut found = found.map_err(|error| views.damaged_read(error))?;
    if found.is_some_and(|(base, _)| base.0 < bounds.log_start) {
        // Its record may hold the oldest retained message, or lie below it and not be removed yet.
        let place = qlog.place_of(log, id, Offset(bounds.log_start));
        let place = place.map_err(|error| views.damaged_read(error))?;
        let start =
            |place: queen_qlog::Place| (place.base.max(Offset(bounds.log_start)), place.created);
        found = place.map(start);
    }
    let present = found.map(|(offset, _)| views.state.read().removals().skip_gap(id, offset));
    if let Some(next) = present.filter(|next| found.is_some_and(|(offset, _)| offset < *next)) {
        let place = qlog.place_of(log, id, next).map_err(|error| views.damaged_read(error))?;
        found = place.map(|place| (next, place.created));
    }
    let found = found.filter(|(offset, _)| offset.0 < bounds.high_watermark);
    let found: Option<(u64, Micros)> = found.map(|(offset, created)| (offset.0, created));
    Ok(OffsetFound { found, ..none })
}
