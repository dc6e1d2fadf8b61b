//! The pages of an export. It goes through the partitions that existed at its start, each up to where it ended when its turn came.

mod batches;
mod groups;
mod letters;
mod timers;

use std::collections::{BTreeMap, VecDeque};

use queen_api::{CallError, ExportPage, Selection};
use queen_model::{MessageMetadata, Refusal};
use queen_record::ids::{LogId, Micros, Offset, PartitionId, Uuid};
use queen_record::job::JobHeaders;
use queen_state::{Queue, State};
use queen_transfer::{End, Group, Header, Item, Kind};
use serde::{Deserialize, Serialize};

use self::groups::FilterExceptions;
use self::letters::ReadAhead;
use crate::Views;
use crate::stored::{self, Shown};
use crate::stored_letters::{LoadedLetter, WithMetadata};

/// A page ends after the line that reaches so many bytes, or after so many partitions and reads.
const PAGE_BYTES: usize = 4 << 20;
const PAGE_STEPS: usize = 20_000;
/// The partitions that are looked at, and the dead letters that are loaded, under one hold of the state's lock.
const PER_HOLD: usize = 256;

/// A dead letter's place in its partition: offset, time and ID.
type LetterKey = (i64, i64, [u8; 16]);

/// What an export reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExportSource {
    /// A running node. A partition ends at an open transaction, which may still commit.
    Node,
    /// A backup. An open transaction counts as aborted, as it does after a restore.
    Backup,
}

/// Where the next page starts.
#[derive(Serialize, Deserialize)]
struct Cursor {
    queue: [u8; 16],
    /// The current or next partition, and the first that is too new.
    partitions: (u64, u64),
    within: Option<Within>,
    counts: (u64, u64),
    /// The key of the last timer that was written.
    #[serde(default)]
    timer: Option<String>,
}

/// The progress in a partition.
#[derive(Serialize, Deserialize)]
struct Within {
    next: u64,
    end: u64,
    /// The last offset that each group had consumed when the partition's turn came.
    done: BTreeMap<String, i64>,
    /// The frontier of each group that had spans then.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    frontiers: BTreeMap<String, u64>,
    /// The groups without a subscription whose position no line has shown by `consumedBy`.
    #[serde(default)]
    pinned: Vec<String>,
    /// The last dead letter that was written.
    letter: Option<LetterKey>,
}

struct Page<'a> {
    views: &'a Views,
    source: ExportSource,
    letters: ReadAhead<'a>,
    lines: Vec<u8>,
    incomplete: Vec<String>,
    counts: (u64, u64),
    steps: usize,
}

/// The partition that is being written.
struct Source {
    id: PartitionId,
    log: LogId,
    name: String,
    at: Within,
    letters: VecDeque<WithMetadata>,
    /// The last dead letter that was loaded; `None` once there are no more.
    loaded: Option<LetterKey>,
}

/// A page of JSON Lines; `None` if the queue does not exist, or was deleted since the first page. `id` names a new export.
pub fn export(
    views: &Views,
    source: ExportSource,
    selection: &Selection,
    id: Uuid,
    cursor: Option<&str>,
) -> Result<Option<ExportPage>, CallError> {
    let mut page = Page {
        views,
        source,
        letters: ReadAhead::new(views, &selection.partitions),
        lines: Vec::new(),
        incomplete: Vec::new(),
        counts: (0, 0),
        steps: 0,
    };
    let mut cursor: Cursor = if let Some(text) = cursor {
        serde_json::from_str(text)
            .map_err(|_| Refusal::BadRequest("the cursor is invalid".to_owned()))?
    } else {
        let Some(cursor) = page.write_header(selection, id)? else { return Ok(None) };
        cursor
    };
    page.counts = cursor.counts;
    while cursor.partitions.0 < cursor.partitions.1 && !page.is_full() {
        let (from, end) = (PartitionId(cursor.partitions.0), cursor.partitions.1);
        let (route, (ids, next)) = {
            let state = views.state.read();
            let queue = state
                .queue(selection.tenant, &selection.queue)
                .filter(|it| it.id.0 == cursor.queue);
            let Some(queue) = queue else { return Ok(None) };
            (queue.route, state.partitions_in((queue, &selection.partitions), from, PER_HOLD))
        };
        let within = cursor.within.take();
        let mut within = within.filter(|_| ids.first() == Some(&from));
        cursor.partitions.0 = next.map_or(end, |next| next.0);
        for id in ids.into_iter().filter(|id| id.0 < end) {
            let log = views.reader.qlog().log_of(route, Some(id));
            let Some(mut source) = Source::open(&mut page, (log, id), within.take())? else {
                continue;
            };
            if !page.write_partition(&mut source)? {
                (cursor.partitions.0, cursor.within) = (id.0, Some(source.at));
                break;
            }
        }
        page.steps += 1;
    }
    let is_complete = cursor.partitions.0 >= cursor.partitions.1
        && page.write_timers(selection, &mut cursor.timer)?;
    // Its partitions would look empty.
    if views
        .state
        .read()
        .queue(selection.tenant, &selection.queue)
        .is_none_or(|it| it.id.0 != cursor.queue)
    {
        return Ok(None);
    }
    let mut end = End::default();
    (end.kind, end.messages, end.dead_letters, cursor.counts) =
        (Kind::End, page.counts.0, page.counts.1, page.counts);
    if !is_complete {
        (end.kind, end.cursor) =
            (Kind::More, Some(serde_json::to_string(&cursor).map_err(|error| not_json(&error))?));
    }
    page.write(&end)?;
    Ok(Some(ExportPage { lines: page.lines, incomplete: page.incomplete }))
}

fn not_json(error: &serde_json::Error) -> CallError {
    CallError::Internal(format!("cannot write a line of an export: {error}"))
}

fn header(queue: &Queue, selection: &Selection, stamp: (Uuid, Micros)) -> Header {
    let options = queue.options.clone();
    let mut header = Header::new(stamp, (&queue.name, &selection.partitions), &options);
    header.groups.extend(queue.groups().filter(|group| group.subscription.is_some()).map(
        |group| {
            let filter = group.filter().map(|filter| filter.current().to_stored());
            Group {
                name: group.name.to_string(),
                conflation: group.conflates(),
                filter,
                ..Group::default()
            }
        },
    ));
    header
}

fn queue_of(state: &State, id: PartitionId) -> Option<&Queue> {
    state.queue_by_number(state.partition(id)?.queue)
}

impl Source {
    /// `None` if the partition is gone.
    fn open(
        page: &mut Page<'_>,
        (log, id): (LogId, PartitionId),
        within: Option<Within>,
    ) -> Result<Option<Self>, CallError> {
        let _fatal = queen_api::panic::fatal();
        let views = page.views;
        let mut starts = Vec::new();
        let (name, mut at) = {
            let state = views.state.read();
            let Some((queue, row)) = queue_of(&state, id).zip(state.partition(id)) else {
                return Ok(None);
            };
            let at = within.unwrap_or_else(|| {
                let done = queue.groups().filter_map(|group| {
                    starts.extend(
                        state
                            .unresolved_start(group, (id, row))
                            .map(|time| (group.name.to_string(), time)),
                    );
                    Some((group.name.to_string(), state.done_by(queue, group, (id, row))?))
                });
                // Uncommitted messages are left out when their records are read.
                let end = match page.source {
                    ExportSource::Node => state.stable_end(id, row),
                    ExportSource::Backup => row.next_offset(),
                };
                if end < row.next_offset() {
                    page.incomplete.push(state.partition_name(row).to_owned());
                }
                Within {
                    next: 0,
                    end: end.0,
                    done: done.collect(),
                    frontiers: groups::frontiers(&state, queue, id),
                    pinned: groups::pinned_in(&state, queue, id).map(str::to_owned).collect(),
                    letter: None,
                }
            });
            (state.partition_name(row).to_owned(), at)
        };
        for (group, time) in starts {
            let first = views
                .reader
                .qlog()
                .first_at_or_after(log, id, time)
                .map_err(|error| views.damaged_read(error))?;
            at.done.insert(group, first.map_or(-1, |(offset, _)| offset.0.cast_signed() - 1));
        }
        let loaded = Some(at.letter.unwrap_or((i64::MIN, 0, [0; 16])));
        Ok(Some(Self { id, log, name, at, letters: VecDeque::new(), loaded }))
    }

    /// The next dead letter, if its offset is below `end`.
    fn take_letter(
        &mut self,
        page: &mut Page<'_>,
        end: u64,
    ) -> Result<Option<WithMetadata>, CallError> {
        while let Some(after) = self.loaded.filter(|_| self.letters.is_empty()) {
            let entries: Vec<_> = {
                let (state, mut bytes) = (page.views.state.read(), 0);
                let entries = letters::after(&state, self.id, after)
                    .take_while(|entry| entry.header().partition == self.id)
                    .take(PER_HOLD);
                let fits = |entry: &&queen_state::LetterEntry| {
                    let before = bytes;
                    bytes += entry.payload_bytes();
                    before < PAGE_BYTES
                };
                entries.take_while(fits).cloned().collect()
            };
            self.loaded = entries.last().map(|entry| key_of(entry.header()));
            self.letters = page.letters.load(&entries)?.into();
        }
        Ok(self.letters.pop_front_if(|(found, _)| i128::from(found.letter.offset) < end.into()))
    }
}

fn key_of(letter: &queen_model::DlqInsert) -> LetterKey {
    (letter.offset, letter.failed.0, letter.id.0)
}

impl Page<'_> {
    fn is_full(&self) -> bool {
        self.lines.len() >= PAGE_BYTES || self.steps >= PAGE_STEPS
    }

    fn write(&mut self, line: &impl Serialize) -> Result<(), CallError> {
        serde_json::to_writer(&mut self.lines, line).map_err(|error| not_json(&error))?;
        self.lines.push(b'\n');
        Ok(())
    }

    /// Returns the cursor of the first partition; `None` if the queue does not exist.
    fn write_header(
        &mut self,
        selection: &Selection,
        id: Uuid,
    ) -> Result<Option<Cursor>, CallError> {
        let (mut header, cursor) = {
            let state = self.views.state.read();
            let Some(queue) = state.queue(selection.tenant, &selection.queue) else {
                return Ok(None);
            };
            let partitions = (0, state.next_partition().0);
            let cursor =
                Cursor { queue: queue.id.0, partitions, within: None, counts: (0, 0), timer: None };
            (header(queue, selection, (id, state.last_time())), cursor)
        };
        let end = PartitionId(cursor.partitions.1);
        header.groups.extend(groups::pinned_in_empty_partitions(self.views, selection, end));
        self.write(&header)?;
        Ok(Some(cursor))
    }

    /// Returns whether it has reached the end.
    fn write_partition(&mut self, source: &mut Source) -> Result<bool, CallError> {
        let (views, id) = (self.views, source.id);
        while !self.is_full() {
            self.steps += 1;
            let first = {
                let state = views.state.read();
                let Some(row) = state.partition(id) else { return Ok(true) };
                source.at.end = source.at.end.min(row.next_offset().0);
                state.removals().skip_gap(id, Offset(source.at.next).max(row.log_start()))
            };
            if first.0 >= source.at.end {
                return self.write_letters(source, u64::MAX);
            }
            let record = stored::record_at(views, source.log, id, first)?;
            let Some(record) =
                record.filter(|it| it.base <= first && stored::is_retained(views, id, first.0))
            else {
                stored::check_missing(views, id, first.0)?;
                continue;
            };
            let (mut messages, end) =
                (Vec::new(), source.at.end.min(record.base.0 + u64::from(record.count)));
            stored::messages_of(views, id, &record, first.0..end, |shown| {
                messages.push(shown);
                true
            })?;
            let exceptions = FilterExceptions::of(views, source, &record)?;
            for shown in messages {
                if !self.write_letters(source, shown.message.offset.0)? {
                    return Ok(false);
                }
                self.write_message(source, shown, &exceptions)?;
            }
            source.at.next = end;
        }
        Ok(false)
    }

    /// Writes the dead letters below an offset. Returns false if the page is full.
    fn write_letters(&mut self, source: &mut Source, end: u64) -> Result<bool, CallError> {
        while !self.is_full() {
            let Some((LoadedLetter { letter, partition }, metadata)) =
                source.take_letter(self, end)?
            else {
                return Ok(true);
            };
            (source.at.letter, self.counts.1) =
                (Some(key_of(&letter)), self.counts.1.saturating_add(1));
            // A line whose messages have been removed must still be imported as one.
            let traits =
                self.views.state.read().partition(source.id).map(queen_state::Partition::traits);
            let item = Item {
                kind: Kind::DeadLetter,
                partition,
                offset: u64::try_from(letter.offset).ok(),
                transaction_id: letter.transaction_id,
                message_id: letter.message_id.map(|id| id.to_string()),
                created_at: Some(queen_transfer::time(letter.failed)),
                consumer_group: Some(letter.group),
                error: Some(letter.error),
                retries: Some(letter.retries),
                ..Item::with_traits(traits.filter(|it| it.is_line()).unwrap_or_default())
            };
            self.write_item(
                item,
                &letter.payload,
                &metadata.unwrap_or_else(|| MessageMetadata::new(None, None)),
            )?;
        }
        Ok(false)
    }

    fn write_message(
        &mut self,
        source: &mut Source,
        Shown { message, .. }: Shown,
        exceptions: &FilterExceptions,
    ) -> Result<(), CallError> {
        let (offset, text) =
            (message.offset, |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned());
        let (only_for, superseded, (traits, batch_part), mut settled_by) = {
            let state = self.views.state.read();
            let addressed = state
                .progress()
                .addressed_from(source.id, offset)
                .next()
                .filter(|(at, _)| *at == offset);
            (
                addressed.map(|(_, group)| group.to_string()),
                state.progress().is_superseded_copy(source.id, offset),
                (
                    state
                        .partition(source.id)
                        .map(queen_state::Partition::traits)
                        .unwrap_or_default(),
                    batches::standing(&state, (source.id, offset), message.headers.block()),
                ),
                groups::settled_by(&state, source, offset),
            )
        };
        let past = source.at.done.iter().filter(|(_, done)| **done >= offset.0.cast_signed());
        let consumed_by: Vec<_> = past.map(|(group, _)| group.clone()).collect();
        // Both lists are sorted by name.
        let lacks = |groups: &[String], group: &String| groups.binary_search(group).is_err();
        settled_by.retain(|group| lacks(&consumed_by, group));
        source.at.pinned.retain(|it| lacks(&consumed_by, it) && lacks(&settled_by, it));
        let item = Item {
            partition: source.name.clone(),
            offset: Some(offset.0),
            transaction_id: text(&message.transaction_id),
            message_id: Some(message.id.to_string()),
            created_at: Some(queen_transfer::time(message.created)),
            consumed_by,
            settled_by,
            pending_for: source.at.pinned.clone(),
            matched_by: exceptions.groups_at(offset),
            only_for,
            superseded,
            batch_part,
            ..Item::with_traits(traits)
        };
        (source.at.next, self.counts.0) = (offset.0 + 1, self.counts.0.saturating_add(1));
        let metadata =
            MessageMetadata::new(message.trace_id, message.producer_sub.as_deref().map(text));
        self.write_item(item, &message.data, &metadata.with_headers(message.headers))
    }

    fn write_item(
        &mut self,
        mut item: Item,
        payload: &[u8],
        metadata: &MessageMetadata,
    ) -> Result<(), CallError> {
        item.set_metadata(metadata);
        if let Some(error) = JobHeaders::error_mut(&mut item.headers) {
            *error = self.views.reader.vault().shown_error(error).into_owned();
        }
        item.set_payload(payload).map_err(|error| not_json(&error))?;
        self.write(&item)
    }
}
