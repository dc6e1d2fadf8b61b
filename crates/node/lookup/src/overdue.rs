//! What expiry by age would delete at once, although no consumer has finished it. After a restore, that is the backlog that
//! was saved.

use queen_model::Expiry;
use queen_planner::retention::{Cutoffs, RetentionTerms, holds};
use queen_planner_ingest::overlay::Overlay;
use queen_qlog::{Qlog, ReadError, ReadLimit};
use queen_record::frame::FrameReader;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::internal::{JobNoteTable, NoteKey, NoteKind};
use queen_state::{Queue, State};

/// The overdue data of one queue.
pub struct Overdue<'s> {
    /// The queue.
    pub queue: &'s Queue,
    /// Messages that a group has not consumed, or all of them if there is no group.
    pub messages: u64,
    /// Dead letters beyond the node's age limit.
    pub dead_letters: u64,
}

/// The queues that have overdue data. `letter_age_s` is the age limit of dead letters, 0 for none. Visits every partition.
///
/// # Errors
/// A log cannot be read.
pub fn overdue<'s>(
    state: &'s State,
    qlog: &Qlog,
    now: Micros,
    letter_age_s: u64,
) -> Result<Vec<Overdue<'s>>, ReadError> {
    let terms = RetentionTerms { hash_window_min_s: 0, cleanup_s: None };
    let is_overdue = |failed: Micros| {
        letter_age_s > 0
            && u64::try_from((now.0 - state.real_time(failed).0) / 1_000_000)
                .is_ok_and(|age_s| age_s >= letter_age_s)
    };
    let mut found = Vec::new();
    for queue in state.catalog().all_queues() {
        let cutoff = Cutoffs::of(&queue.options, now, &terms).to_timestamps(state).any;
        let messages =
            cutoff.map_or(Ok(0), |cutoff| unconsumed_before(state, qlog, queue, cutoff))?;
        let letters = queue
            .letters()
            .entries_before(None)
            .rev()
            .take_while(|entry| is_overdue(entry.header().failed));
        let dead_letters = letters.count() as u64;
        if messages + dead_letters > 0 {
            found.push(Overdue { queue, messages, dead_letters });
        }
    }
    Ok(found)
}

fn unconsumed_before(
    state: &State,
    qlog: &Qlog,
    queue: &Queue,
    cutoff: Micros,
) -> Result<u64, ReadError> {
    let (mut count, overlay) = (0, Overlay::default());
    for id in queue.partitions() {
        let Some(row) =
            state.partition(id).filter(|row| row.retained_count() > 0 && row.created < cutoff)
        else {
            continue;
        };
        let end = row.next_offset();
        let first_from = |time: Micros| -> Result<Offset, ReadError> {
            if row.last_created < time {
                return Ok(end);
            }
            let found = qlog.first_at_or_after(qlog.log_of(queue.route, Some(id)), id, time)?;
            Ok(found.map_or(end, |(offset, _)| offset))
        };
        let holds = holds(state, &overlay, None, (queue, id));
        let wanted = holds.wanted.into_iter().chain(holds.since.map(first_from).transpose()?).min();
        let first = wanted.unwrap_or_default().max(row.log_start());
        if first < end {
            let overdue = first..first_from(cutoff)?.max(first);
            count += overdue.end.0 - overdue.start.0 - state.removals().gap_count(id, overdue);
        }
    }
    Ok(count)
}

/// The jobs of a queue that are past their expiry, and that their groups have not finished.
///
/// # Errors
/// A log cannot be read.
pub fn expired_jobs(
    state: &State,
    qlog: &Qlog,
    queue: &Queue,
    now: Micros,
) -> Result<u64, ReadError> {
    let mut count = 0;
    for id in queue.partitions() {
        let Some(row) = state.partition(id).filter(|row| row.traits().expires) else { continue };
        let done = queue.groups().filter_map(|group| state.done_by(queue, group, (id, row))).min();
        let mut next = Offset((done.unwrap_or(-1) + 1).cast_unsigned());
        while let from = state.next_stored(id, next)
            && from < row.next_offset()
        {
            let limit = ReadLimit { messages: 4096, bytes: 4 << 20 };
            let records = qlog.read(qlog.log_of(queue.route, Some(id)), id, from, limit)?;
            let Some(last) = records.last() else { break };
            next = crate::end_of(last);
            for record in &records {
                let (frames, age_us) = (
                    crate::frames_of(record).unwrap_or_default(),
                    now.0 - state.real_time(record.created).0,
                );
                let all = (record.base.0..)
                    .map(Offset)
                    .zip(FrameReader::new(&frames).map_while(Result::ok));
                let expired = all.filter(|(offset, frame)| {
                    let group = frame.headers.job().group().unwrap_or_default();
                    *offset >= from
                        && Expiry::of(frame.headers, group).is_some_and(|it| it.left_us(age_us) < 0)
                        && would_expire(state, queue, (id, *offset), group)
                });
                count += expired.count() as u64;
            }
        }
    }
    Ok(count)
}

/// Whether a group has yet to finish a job, and has no checkpoint of it.
fn would_expire(
    state: &State,
    queue: &Queue,
    (partition, offset): (PartitionId, Offset),
    group: &str,
) -> bool {
    let Some(group) = queue.group(group) else { return !state.is_cancelled(partition, offset) };
    let key = NoteKey { partition, group: group.number, offset, kind: NoteKind::Checkpoint };
    state.is_note_needed(key) && state.row::<JobNoteTable>(key).is_none()
}
