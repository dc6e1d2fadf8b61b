//! What expiry by age would delete at once, although no consumer has finished it. After a restore, that is the backlog that
//! was saved.

use queen_planner::retention::{Cutoffs, RetentionTerms, holds};
use queen_planner_ingest::overlay::Overlay;
use queen_qlog::{Qlog, ReadError};
use queen_record::ids::{Micros, Offset};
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
