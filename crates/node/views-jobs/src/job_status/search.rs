//! Finds the timer, the message or the dead letter that a read of a job is about.
//!
//! The timers come first and the rows of ended timers last, so a job that changes meanwhile is found
//! in its later form.

use std::ops::{Bound, Range};

use bytes::Bytes;
use queen_api::{CallError, JobRead, JobStamp, JobState, RESULTS_NAMESPACE};
use queen_lookup::Known;
use queen_qlog::{FoundHash, SeqRange};
use queen_record::hash::tx_hash;
use queen_record::ids::{EntryIndex, LogId, Micros, Offset, PartitionId, Tenant, Uuid};
use queen_state::LetterEntry;
use queen_state::internal::{EndedTimerKey, EndedTimerTable};
use queen_views::{Views, load_metadata};
use serde_json::value::RawValue;

use super::state::{self, Message};
use crate::job::stamp;
use crate::open_results;

/// The hashes that one read of the log compares.
const HASHES_PER_READ: u64 = 1 << 16;
/// The dead letters or ended timers that are compared under one hold of the state's lock.
const ROWS_PER_HOLD: usize = 2048;

/// Where a job is that can still change.
#[derive(Clone, Copy, Debug)]
pub(super) enum Place {
    /// With the ID that its message will have.
    Timer(Uuid),
    Message(Message),
}

/// A job without its values.
pub(super) struct Found {
    pub(super) state: JobState,
    pub(super) partition: String,
    pub(super) offset: Option<Offset>,
    pub(super) stamp: JobStamp,
    pub(super) place: Option<Place>,
    pub(super) letter: Option<LetterEntry>,
    is_replayed: bool,
}

/// A partition as it was when the search reached it.
struct Log {
    id: LogId,
    known: Known,
    /// The offsets that have only their hashes, and those that are retained.
    removed: Range<Offset>,
    retained: Range<Offset>,
}

/// What a worker stores for a job.
#[derive(serde::Deserialize)]
struct StoredOutcome<'a> {
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    error: Option<String>,
}

pub(super) struct Search<'a> {
    pub(super) views: &'a Views,
    pub(super) tenant: Tenant,
    pub(super) job: &'a JobRead,
    now: Micros,
}

impl<'a> Search<'a> {
    pub(super) fn new(views: &'a Views, tenant: Tenant, job: &'a JobRead) -> Self {
        Self { views, tenant, job, now: views.now() }
    }

    pub(super) fn run(&self) -> Result<Option<Found>, CallError> {
        let Some(partition) = self.job.scope.only() else { return Ok(self.ended_timer()) };
        if let Some(timer) = self.timer(partition) {
            return Ok(Some(timer));
        }
        let log = self.log(partition);
        let Some(own_id) = self.job.message_id else {
            let stored = self.stored(log.as_ref(), None, |_| true)?;
            // Message IDs begin with the time of their enqueue.
            return Ok(stored
                .into_iter()
                .chain(self.ended_timer())
                .max_by_key(|it| it.stamp.message_id));
        };
        let own = self.stored(log.as_ref(), self.job.offset, |id| id == Some(own_id))?;
        if own.as_ref().is_some_and(|it| !it.is_replayed) {
            return Ok(own);
        }
        let own_stamp = JobStamp {
            message_id: Some(own_id),
            kind: self.job.kind.clone(),
            ..JobStamp::default()
        };
        let removed =
            |state| Found { offset: self.job.offset, ..self.found(state, own_stamp.clone()) };
        let result = self.stored_result(Some(own_id))?;
        if own.is_none() {
            if result.as_ref().is_some_and(Result::is_ok) {
                return Ok(Some(removed(JobState::Completed)));
            }
            // Only the latest of several replaced timers with one ID has a row.
            let is_own = |it: &Found| {
                it.stamp.message_id == Some(own_id)
                    || it.state == JobState::Replaced && it.stamp.message_id > Some(own_id)
            };
            if let Some(ended) = self.ended_timer().filter(is_own) {
                return Ok(Some(Found {
                    stamp: JobStamp { message_id: Some(own_id), ..ended.stamp },
                    ..ended
                }));
            }
        }
        if let Some(found) = self.stored(log.as_ref(), None, |id| id > Some(own_id))?.or(own) {
            return Ok(Some(found));
        }
        let state = if result.is_some() {
            Some(JobState::Failed)
        } else {
            self.removed_state(log.as_ref())?
        };
        // The row of a delayed job can have been overwritten by that of another with its ID.
        Ok(state.map(removed).or_else(|| self.ended_timer().filter(|_| self.job.offset.is_none())))
    }

    fn found(&self, state: JobState, stamp: JobStamp) -> Found {
        let partition = self.job.scope.only().unwrap_or_default().to_owned();
        Found {
            state,
            partition,
            offset: None,
            stamp,
            place: None,
            letter: None,
            is_replayed: false,
        }
    }

    fn has_kind(&self, kind: Option<&str>) -> bool {
        self.job.kind.as_deref().is_none_or(|wanted| kind == Some(wanted))
    }

    fn timer(&self, partition: &str) -> Option<Found> {
        let state = self.views.read_state();
        let timers =
            state.timers_named(self.tenant, &self.job.queue, &self.job.id, Some(partition));
        let own = timers
            .filter(|it| it.options.schedule.is_none() && it.view.transaction_id == self.job.id);
        let own = own.filter(|it| self.job.message_id.is_none_or(|id| id == it.view.id));
        let stamps = own.map(|it| {
            (it.view.id, stamp(Some(it.view.id), it.options.headers.block(), it.view.producer_sub))
        });
        let (id, stamp) =
            stamps.filter(|(_, it)| self.has_kind(it.kind.as_deref())).max_by_key(|(id, _)| *id)?;
        Some(Found { place: Some(Place::Timer(id)), ..self.found(JobState::Scheduled, stamp) })
    }

    /// The latest timer that was cancelled or replaced.
    fn ended_timer(&self) -> Option<Found> {
        let (JobRead { queue, id, kind, scope, .. }, state) = (self.job, self.views.read_state());
        let rows: Vec<_> = if let Some((partition, kind)) = scope.only().zip(kind.as_deref()) {
            Vec::from_iter(state.row::<EndedTimerTable>(EndedTimerKey::new(
                self.tenant,
                queue,
                id,
                partition,
                kind,
            )))
        } else {
            state
                .rows(EndedTimerTable::with_id(self.tenant, queue, id))
                .take(ROWS_PER_HOLD)
                .map(|(_, row)| row)
                .collect()
        };
        let timers = rows.iter().filter_map(queen_state::internal::Row::value);
        let timer = timers
            .filter(|it| scope.covers(it.partition) && self.has_kind(Some(it.kind)))
            .max_by_key(|it| it.message_id)?;
        let producer = Some(timer.producer).filter(|it| !it.is_empty()).map(str::to_owned);
        let stamp = JobStamp {
            message_id: Some(timer.message_id),
            kind: Some(timer.kind.to_owned()),
            producer,
            ..JobStamp::default()
        };
        let state = if timer.is_replaced { JobState::Replaced } else { JobState::Cancelled };
        Some(Found { partition: timer.partition.to_owned(), ..self.found(state, stamp) })
    }

    fn log(&self, partition: &str) -> Option<Log> {
        let state = self.views.read_state();
        let queue = state.queue(self.tenant, &self.job.queue)?;
        let id = state.partition_named(queue, partition)?;
        let row = state.partition(id)?;
        Some(Log {
            id: self.views.reader().qlog().log_of(queue.route, Some(id)),
            known: Known::of(&state, id),
            // A line also loses finished jobs above its log start.
            removed: row.hashes_start()..if row.is_line() {
                state.removals().compaction(id).counted.max(row.log_start())
            } else {
                row.log_start()
            },
            retained: row.log_start()..row.next_offset(),
        })
    }

    /// The newest message with a wanted message ID, or else such a dead letter. `only` is its offset,
    /// if that is known.
    fn stored(
        &self,
        log: Option<&Log>,
        only: Option<Offset>,
        is_wanted: impl Fn(Option<Uuid>) -> bool,
    ) -> Result<Option<Found>, CallError> {
        let Some(log) = log else { return Ok(None) };
        let mut offsets = narrowed(&log.retained, only);
        while !offsets.is_empty() {
            let start = Offset(offsets.end.0.saturating_sub(HASHES_PER_READ)).max(offsets.start);
            for hit in self.hashes(log, start..offsets.end)?.iter().rev() {
                if let Some(found) =
                    self.message(log, hit)?.filter(|it| is_wanted(it.stamp.message_id))
                {
                    return Ok(Some(found));
                }
            }
            offsets.end = start;
        }
        for letter in self.letters(log.known.partition, only).into_iter().rev() {
            let header = letter.header();
            if !is_wanted(header.message_id) {
                continue;
            }
            let metadata = load_metadata(self.views, &letter)?.unwrap_or_default();
            let stamp = stamp(
                header.message_id,
                metadata.headers.block(),
                metadata.producer_sub.as_deref(),
            );
            if self.has_kind(stamp.kind.as_deref()) {
                let offset = u64::try_from(header.offset).ok().map(Offset);
                return Ok(Some(Found {
                    offset,
                    letter: Some(letter),
                    ..self.found(JobState::Failed, stamp)
                }));
            }
        }
        Ok(None)
    }

    fn hashes(&self, log: &Log, offsets: Range<Offset>) -> Result<Vec<FoundHash>, CallError> {
        let (hash, entries) =
            (tx_hash(&self.job.id), SeqRange { from: EntryIndex(0), to: EntryIndex(u64::MAX) });
        let found = self.views.reader().qlog().find_hash(
            log.id,
            log.known.partition,
            hash,
            entries,
            offsets,
        );
        found.map_err(|error| self.views.damaged_read(error))
    }

    /// `None` unless the message is stored, has the kind, and is one for the group.
    fn message(&self, log: &Log, hit: &FoundHash) -> Result<Option<Found>, CallError> {
        let (partition, offset) = (log.known.partition, hit.offset);
        let message = Message { partition, offset, created: hit.created };
        let (standing, letter) = {
            let state = self.views.read_state();
            let Some(standing) = state::of_message(&state, message, &self.job.group, self.now)
            else {
                return Ok(None);
            };
            let position = offset.0.cast_signed();
            let letter = || {
                let queue = state.queue(self.tenant, &self.job.queue)?;
                let group = queue.group(&self.job.group)?.number;
                let row = queue
                    .letters()
                    .at(partition, position..=position)
                    .rfind(|it| it.group == group)?;
                queue.letters().entry(row.letter.id).cloned()
            };
            (standing, (standing.state == JobState::Failed).then(letter).flatten())
        };
        let mut own = None;
        let read = self.views.reader().read_frames(log.id, partition, &[offset], |_, frame| {
            own = Some(stamp(Some(frame.id), frame.headers, frame.producer_sub));
            false
        });
        let read = log.known.unless_overtaken(&self.views.read_state(), read);
        read.map_err(|error| self.views.damaged_read(&error))?;
        Ok(own.filter(|it| self.has_kind(it.kind.as_deref())).map(|stamp| Found {
            offset: Some(offset),
            place: Some(Place::Message(message)),
            letter,
            is_replayed: standing.is_replayed,
            ..self.found(standing.state, stamp)
        }))
    }

    /// The group's dead letters with the job's ID, in the order of their offsets.
    fn letters(&self, id: PartitionId, only: Option<Offset>) -> Vec<LetterEntry> {
        let (first, last) =
            only.map_or((i64::MIN, i64::MAX), |it| (it.0.cast_signed(), it.0.cast_signed()));
        let (hash, mut found) = (tx_hash(&self.job.id), Vec::new());
        let mut next = Some((id, first, Micros(i64::MIN), Uuid([0; 16])));
        while let Some(from) = next {
            let state = self.views.read_state();
            let Some(queue) = state.queue(self.tenant, &self.job.queue) else { break };
            let entries = queue.letters().entries_from(Bound::Included(from));
            let mut entries =
                entries.take_while(|it| it.header().partition == id && it.header().offset <= last);
            let step = entries.by_ref().take(ROWS_PER_HOLD);
            found.extend(
                step.filter(|it| it.transaction() == hash && it.group() == self.job.group).cloned(),
            );
            next =
                entries.next().map(LetterEntry::header).map(|it| (id, it.offset, it.failed, it.id));
        }
        found
    }

    /// The state of a job of which only the hash is left.
    fn removed_state(&self, log: Option<&Log>) -> Result<Option<JobState>, CallError> {
        let Some(log) = log else { return Ok(None) };
        let offsets = narrowed(&log.removed, self.job.offset);
        let hits = if offsets.is_empty() { Vec::new() } else { self.hashes(log, offsets)? };
        let state = self.views.read_state();
        let hit = hits.into_iter().rfind(|hit| state.is_removed(log.known.partition, hit.offset));
        let was_cancelled = |hit: FoundHash| {
            state
                .removals()
                .settled_by(log.known.partition, hit.offset)
                .is_some_and(<[_]>::is_empty)
        };
        Ok(hit.map(|hit| if was_cancelled(hit) { JobState::Cancelled } else { JobState::Gone }))
    }

    /// What the group's worker has stored for a message: the JSON of its result, or its error.
    pub(super) fn stored_result(
        &self,
        message_id: Option<Uuid>,
    ) -> Result<Option<Result<Bytes, String>>, CallError> {
        let stored = || {
            let (key, state) =
                (format!("{}/{}", self.job.group, message_id?), self.views.read_state());
            let row = state.kv(self.tenant, RESULTS_NAMESPACE, &key)?;
            row.expires()
                .is_none_or(|at| at > self.now)
                .then(|| Bytes::copy_from_slice(row.value()))
        };
        let Some(mut json) = stored() else { return Ok(None) };
        open_results(self.views, [&mut json])?;
        // An application can store anything under such a key, and that is no result.
        let Ok(outcome) = serde_json::from_slice::<StoredOutcome<'_>>(&json) else {
            return Ok(None);
        };
        let value = outcome
            .value
            .map_or_else(|| Bytes::from_static(b"null"), |it| json.slice_ref(it.get().as_bytes()));
        Ok(Some(outcome.error.map_or(Ok(value), Err)))
    }
}

/// A range, or its part with one offset.
fn narrowed(range: &Range<Offset>, only: Option<Offset>) -> Range<Offset> {
    only.map_or_else(
        || range.clone(),
        |it| it.max(range.start)..Offset(it.0.saturating_add(1)).min(range.end),
    )
}
