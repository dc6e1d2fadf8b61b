//! Sets the timer of a delayed or recurring job, and removes the timers that a job replaces.

use bytes::Bytes;
use queen_cycle_core::Round;
use queen_model::TimerOptions;
use queen_ops::enqueue::{Home, JobStart, JobTerms, JobTimer, TimerVerdict};
use queen_ops::timer::{TimerAction, TimerChange, TimerOp, TimerResult};
use queen_planner_ingest::push::{PushPart, PushVerdict};
use queen_planner_ingest::timer::Pending;
use queen_record::hash::KindHash;

use crate::timers::Timers;

/// Who has a timer key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holder {
    Nobody,
    /// A timer of the job's kind, which is recurring if the job is.
    Own,
    Other,
}

fn holder(
    round: &Round<'_>,
    timers: &Timers,
    (part, job): (&PushPart, &JobTerms),
    key: &str,
) -> Holder {
    let Some(timer) = timers.pending(round.state, part.tenant, &part.queue, key) else {
        return Holder::Nobody;
    };
    let is_recurring =
        job.timer.as_ref().is_some_and(|it| matches!(it.start, JobStart::Recurring(_)));
    let has_kind = timer.job.is_some_and(|it| KindHash::of(&it.kind) == job.kind);
    if has_kind && timer.schedule.is_some() == is_recurring { Holder::Own } else { Holder::Other }
}

/// The pending timer whose place the job's timer takes.
pub(super) fn replaced_by(
    round: &Round<'_>,
    timers: &Timers,
    (part, job): (&PushPart, &JobTerms),
    timer: &JobTimer,
) -> Option<Pending> {
    let mut keys = timer.second_key.iter().chain([&timer.key]).chain(&job.replaced_keys);
    let key = keys.find(|key| holder(round, timers, (part, job), key) == Holder::Own)?;
    timers.pending(round.state, part.tenant, &part.queue, key)
}

/// The key that the job's timer gets, and whether that is its second key.
fn choose_key(
    round: &mut Round<'_>,
    timers: &Timers,
    job: (&PushPart, &JobTerms),
    timer: &JobTimer,
) -> (String, bool) {
    let first = holder(round, timers, job, &timer.key);
    match &timer.second_key {
        // A key stays with its schedule, also when the first has become free.
        Some(second)
            if first == Holder::Other || holder(round, timers, job, second) == Holder::Own =>
        {
            (second.clone(), true)
        }
        // A plain timer has the key, and must not be replaced.
        None if first != Holder::Nobody => {
            (format!("{}/{}", job.0.partition, round.draft.mint()), false)
        }
        _ => (timer.key.clone(), false),
    }
}

/// The partition of the timer that a schedule replaces, if that is one of its others. It stays
/// there, because a run in another partition would not wait for the one before.
fn kept_partition(
    round: &Round<'_>,
    timers: &Timers,
    (part, job): (&PushPart, &JobTerms),
    timer: &JobTimer,
) -> Option<(Home, String)> {
    let homes = job.homes.as_ref().filter(|_| job.traits.sets_level)?;
    let stored = replaced_by(round, timers, (part, job), timer)?.job?.partition;
    let (home, _) = homes.others(true).find(|(_, name)| *name == stored)?;
    Some((home, stored))
}

/// Stores an item of a part as a timer.
pub(super) fn set(
    round: &mut Round<'_>,
    timers: &mut Timers,
    part: &PushPart,
    at: usize,
) -> PushVerdict {
    let (Some(job @ JobTerms { timer: Some(timer), .. }), Some(frame)) =
        (part.job(at), part.frame(at))
    else {
        unreachable!("the item is a job with a timer, and has a frame")
    };
    let (key, has_second_key) = choose_key(round, timers, (part, job), timer);
    let (home, partition) = kept_partition(round, timers, (part, job), timer)
        .unwrap_or_else(|| (job.home(), part.partition.clone()));
    let (mut delay_us, mut due, mut schedule) = (0, None, None);
    match &timer.start {
        JobStart::Now => {}
        JobStart::After(us) => delay_us = *us,
        JobStart::At(time) => due = Some(*time),
        JobStart::Recurring(own) => schedule = Some(own.clone()),
    }
    let action = TimerAction::Set {
        delay_us,
        partition,
        payload: Bytes::copy_from_slice(frame.data),
        encrypted: frame.encrypted,
        is_raw: false,
        // The IDs of a schedule's occurrences begin with its key.
        transaction_id: if schedule.is_some() {
            key.clone()
        } else {
            frame.transaction_id.to_owned()
        },
        producer_sub: frame.producer_sub.map(str::to_owned),
    };
    // An old producer may have set the first key again, although the job has the second.
    let displaced = job.replaced_keys.iter().chain(has_second_key.then_some(&timer.key));
    let is_own = |key: &&String| holder(round, timers, (part, job), key) == Holder::Own;
    let replaced: Vec<String> =
        displaced.filter(|it| **it != key).filter(is_own).cloned().collect();
    // A schedule that moves to another key keeps its next occurrence.
    let previous = replaced.first().filter(|_| !is_own(&&key)).unwrap_or(&key).clone();
    // Headers that fill their block leave no room for the time, which is then that of the append.
    let with_time = schedule.is_none().then(|| frame.headers.job().with_enqueued(round.now).ok());
    let headers = with_time.flatten().unwrap_or_else(|| frame.headers.into());
    let mut changes = vec![TimerChange {
        at: due,
        options: TimerOptions { schedule, headers, job: Some(job.traits) },
        max_wait_us: timer.max_wait_us,
        ..TimerOp { queue: part.queue.clone(), key: previous, action }.into()
    }];
    if let Err(error) = timers.resolve(round, part.tenant, &mut changes) {
        unreachable!("the schedule was checked with its part: {error}");
    }
    for change in &mut changes {
        change.op.key.clone_from(&key);
    }
    changes.extend(replaced.into_iter().map(|key| removal(part, job, key)));
    let Some(&TimerResult::Set { id, due, .. }) =
        timers.carry_out(round, part.tenant, changes).first()
    else {
        unreachable!("setting a timer is never refused")
    };
    let verdict = TimerVerdict { id, due, is_duplicate: false, has_second_key };
    PushVerdict::Timer(verdict).moved(home, job.home())
}

/// Removes the timers that an appended job replaces.
pub(super) fn remove_replaced(
    round: &mut Round<'_>,
    timers: &mut Timers,
    part: &PushPart,
    job: &JobTerms,
) {
    let own = job
        .replaced_keys
        .iter()
        .filter(|key| holder(round, timers, (part, job), key) == Holder::Own);
    let removals: Vec<_> = own.map(|key| removal(part, job, key.clone())).collect();
    if !removals.is_empty() {
        timers.carry_out(round, part.tenant, removals);
    }
}

fn removal(part: &PushPart, job: &JobTerms, key: String) -> TimerChange {
    let mut change =
        TimerChange::from(TimerOp { queue: part.queue.clone(), key, action: TimerAction::Cancel });
    change.options.job = Some(job.traits);
    change
}
