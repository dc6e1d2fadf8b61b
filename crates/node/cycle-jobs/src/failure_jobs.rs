//! Enqueues the failure job of a dead letter, as a timer in the entry that files the letter.

use queen_cycle_core::Round;
use queen_model::{DlqInsert, PartitionName, PartitionTraits, TimerOptions};
use queen_ops::enqueue::{NewJob, place_beside};
use queen_ops::timer::TimerAction;
use queen_planner::consume::FailedJob;
use queen_record::headers::{HeaderError, Headers};
use queen_record::job::NewFailure;

use crate::timers::Timers;

/// Enqueues the failure jobs of this plan. Call it after the last step that can file a dead letter.
pub fn enqueue(round: &mut Round<'_>, timers: &mut Timers) {
    for job in round.engine.take_failed_jobs() {
        let letter = &job.letter;
        let headers = match headers(&job) {
            Ok(headers) => headers,
            Err(error) => {
                tracing::error!(queue = letter.queue, letter = %letter.id, "cannot enqueue a failure job: {error}");
                continue;
            }
        };
        let kind = headers.block().job().kind().unwrap_or_default();
        let Some((partition, traits)) = place(round, letter, kind) else { continue };
        let FailedJob { letter, metadata, .. } = job;
        let action = TimerAction::Set {
            delay_us: 0,
            partition,
            payload: letter.payload,
            encrypted: letter.encrypted,
            is_raw: false,
            transaction_id: letter.transaction_id,
            producer_sub: metadata.producer_sub,
        };
        let options = TimerOptions { schedule: None, headers, job: Some(traits) };
        timers.set_own(round, (letter.tenant, &letter.queue), (action, options), round.now);
    }
}

/// The partition of a failure job of this kind. `None` if the job's own is being deleted, because the timer
/// would create it again.
fn place(round: &Round<'_>, letter: &DlqInsert, kind: &str) -> Option<(String, PartitionTraits)> {
    let state = round.state;
    round.queue_of_partition(letter.tenant, letter.partition)?;
    let row = state.partition(letter.partition)?;
    let (queue, name) = (state.queue_by_number(row.queue)?, state.partition_name(row));
    let is_erased = state.erasures().any(|it| {
        (it.erasure.tenant, &it.erasure.queue) == (letter.tenant, &letter.queue)
            && it.erasure.partitions.is_some_and(|scope| scope.covers(name))
    });
    if is_erased {
        return None;
    }
    if !queue.group(&letter.group).map_or(row.traits().conflates, |it| it.conflates_in(row)) {
        let (id, priority) = (&letter.transaction_id, row.traits().priority);
        let job = NewJob { queue: &letter.queue, kind, id, priority, ..NewJob::default() };
        let line = row.is_line().then(|| place_beside(name, &job)).flatten();
        return Some(line.unwrap_or_else(|| (name.to_owned(), row.traits())));
    }
    // There, it would replace a newer job, or be replaced by one.
    let separator = state.key_rule(queue).separator;
    let prefix = separator.as_deref().map(|it| PartitionName::new(name).key_prefix(it));
    let own = PartitionName::of_one(prefix.unwrap_or_default(), u128::from_le_bytes(letter.id.0));
    Some((
        own,
        PartitionTraits {
            conflates: true,
            priority: row.traits().priority,
            ..PartitionTraits::default()
        },
    ))
}

/// The failed job's own headers, and what the broker says about its failure.
fn headers(FailedJob { letter, metadata, is_expired }: &FailedJob) -> Result<Headers, HeaderError> {
    metadata.headers.job().for_failure_job(&NewFailure {
        letter: letter.id,
        group: &letter.group,
        error: &letter.error,
        is_expired: *is_expired,
    })
}
