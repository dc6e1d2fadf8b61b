//! The timers that will push a job, and whether deduplication will drop their messages.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use queen_api::JobQuery;
use queen_api::{CallError, DuplicateOf, JobMatch, JobTimer};
use queen_model::{OWN_TIMER_PREFIX, QueueOptions, RefusalKind};
use queen_planner_ingest::origin::Origin;
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Offset, TxHash, Uuid};
use queen_state::State;
use queen_state::StoredTimer;
use queen_views::walk::Target;

use super::{MATCH_COST, Partition, ROWS_PER_HOLD, STEP, Step};

/// The hashes that the timers of one step are compared with.
const COMPARED_MAX: u64 = 4 * STEP;

/// With more timers of one name, a lookup pages through all timers of the queue instead.
const INDEXED_MAX: usize = 1024;

fn timer_match(queue: &str, stored: &StoredTimer<'_>, shows_key: bool) -> (JobMatch, JobTimer) {
    let view = &stored.view;
    let timer = JobTimer {
        key: (shows_key && !view.key.starts_with(OWN_TIMER_PREFIX)).then(|| view.key.to_owned()),
        transaction_id: view.transaction_id.to_owned(),
        due: view.due,
        is_recurring: stored.options.schedule.is_some(),

        ..JobTimer::default()
    };
    let job = JobMatch {
        queue: queue.to_owned(),
        partition: view.partition.to_owned(),
        is_in_line: stored.options.job.is_some_and(queen_model::PartitionTraits::is_line),
        created: Some(view.created),
        stamp: super::stamp(Some(view.id), stored.options.headers.block(), view.producer_sub),
        ..JobMatch::default()
    };
    (job, timer)
}

impl<'a> Step<'a> {
    /// The selected timers that have the ID as their key.
    pub(super) fn timers_with_key(&self, queues: &BTreeSet<String>) -> Vec<(JobMatch, JobTimer)> {
        let key = &self.query.transaction_id;
        let find = |queue: &String| {
            let state = self.views.read_state();
            let timer = state.stored_timer(self.query.tenant, queue, key)?;
            let shows_key =
                self.query.filter.as_ref().is_none_or(|it| it.may_read_timer_key(queue, key));
            (shows_key && self.selects(queue, timer.view.partition))
                .then(|| timer_match(queue, &timer, true))
        };
        queues.iter().filter_map(find).collect()
    }

    /// Returns the key to continue with if the step ends within the queue's timers.
    pub(super) fn scan_timers(
        &mut self,
        queue: &str,
        mut from: String,
    ) -> Result<Option<String>, CallError> {
        let mut found = Vec::new();
        let rest = 'scan: loop {
            let state = self.views.read_state();
            let mut timers = self.timers_from(&state, queue, &from);
            for timer in timers.by_ref().take(ROWS_PER_HOLD) {
                let view = &timer.view;
                if !self.may_read(queue, view.partition, None) {
                    continue;
                }
                let filter = self.query.filter.as_ref();
                let shows_key = filter.is_none_or(|it| it.may_read_timer_key(queue, view.key));
                if self.is_full() && shows_key {
                    break 'scan Some(view.key.to_owned());
                }
                self.work += 1;
                if timer
                    .names()
                    .chain(timer.schedule_name())
                    .any(|name| name == self.query.transaction_id)
                    && self.query.scope.covers(view.partition)
                {
                    self.work += MATCH_COST;
                    found.push(timer_match(queue, &timer, shows_key));
                }
            }
            let Some(next) = timers.next().map(|it| it.view.key.to_owned()) else { break None };
            drop(timers);
            from = next;
        };
        if !found.is_empty() {
            self.add_timers(queue, found)?;
        }
        Ok(rest)
    }

    /// The timers from a key on that can match, in the order of their keys.
    fn timers_from<'s>(
        &self,
        state: &'s State,
        queue: &str,
        from: &str,
    ) -> Box<dyn Iterator<Item = StoredTimer<'s>> + 's>
    where
        'a: 's,
    {
        let JobQuery { tenant, transaction_id, scope, .. } = self.query;
        let named = state.timers_named(*tenant, queue, transaction_id, scope.only());
        let named =
            named.chain(state.schedules_named(*tenant, queue, transaction_id, scope.only()));
        let mut named: Vec<_> = named.take(INDEXED_MAX + 1).collect();
        if named.len() > INDEXED_MAX {
            return Box::new(state.stored_timers_from(*tenant, queue, Bound::Included(from)));
        }
        named.retain(|timer| timer.view.key >= from);
        named.sort_by_key(|timer| timer.view.key);
        named.dedup_by_key(|timer| timer.view.key);
        Box::new(named.into_iter())
    }

    pub(super) fn add_timers(
        &mut self,
        queue: &str,
        mut found: Vec<(JobMatch, JobTimer)>,
    ) -> Result<(), CallError> {
        found.sort_by_key(|(_, timer)| timer.due);
        let mut allowance = COMPARED_MAX;
        let now = self.views.now();
        let held = self.views.results().map(|it| it.held_timers(self.query.tenant, queue, now));
        let held = held.unwrap_or_default();
        // The time and the message ID of each timer that is not dropped, by partition and ID.
        let mut pushes = BTreeMap::<_, Vec<(Micros, Uuid)>>::new();
        for (mut job, mut timer) in found {
            let cap = held.iter().find(|(partition, cap)| {
                *partition == job.partition
                    || matches!(cap, RefusalKind::BacklogFull { is_whole_queue: true, .. })
            });
            timer.held_by = cap.map(|(_, cap)| *cap).filter(|_| timer.due <= now);
            let state = self.views.read_state();
            let stored = state.queue(self.query.tenant, queue);
            let window_s = stored.map_or_else(
                || QueueOptions::implicit(queue).dedup_window_seconds,
                |stored| stored.options.dedup_window_seconds,
            );
            job.records_events = stored.is_some_and(|stored| stored.options.timeline);
            let id = stored.and_then(|stored| state.partition_named(stored, &job.partition));
            drop(state);
            let partition = id.and_then(|id| {
                self.with(id, |at| (self.partition(&Target::of(at.queue), at), at.row.last_created))
            });
            job.partition_uuid = partition.as_ref().and_then(|(it, _)| it.blank.partition_uuid);
            let (id, hash) =
                (job.stamp.message_id.unwrap_or_default(), tx_hash(&timer.transaction_id));
            let origin = Origin::of(id, hash);
            if window_s > 0 && origin != Origin::Accepted {
                let fires = timer.due.max(now);
                let since = Micros(fires.0.saturating_sub(i64::from(window_s) * 1_000_000));
                let since = self.views.read_state().timestamp_at(since);
                let place = (job.partition.clone(), timer.transaction_id.clone());
                let others = pushes.entry(place).or_default();
                let earlier =
                    others.iter().rfind(|(at, other)| *at >= since && origin.repeats(*other, hash));
                timer.duplicate_of = match (earlier, partition) {
                    (Some(&(earlier, _)), _) => Some(DuplicateOf::Timer(earlier)),
                    (_, Some((partition, newest))) if newest >= since => {
                        self.original(&partition, (origin, hash), since, &mut allowance)?
                    }
                    _ => None,
                };
                if timer.duplicate_of.is_none() {
                    others.push((fires, id));
                }
            }
            job.timer = Some(timer);
            self.page.jobs.push(job);
        }
        self.work += COMPARED_MAX - allowance;
        Ok(())
    }

    /// Looks for a message that the timer's would repeat, and that was pushed at or after `since`.
    fn original(
        &self,
        partition: &Partition,
        (origin, hash): (Origin, TxHash),
        since: Micros,
        allowance: &mut u64,
    ) -> Result<Option<DuplicateOf>, CallError> {
        let end = partition.hashed.end;
        let start = end.saturating_sub(*allowance).max(partition.hashed.start);
        *allowance -= end.saturating_sub(start);
        for hit in
            self.hashes(partition, hash, start..end)?.iter().filter(|hit| hit.created >= since)
        {
            let id = self.ids_at(partition, hit.offset)?.and_then(|(stamp, _)| stamp.message_id);
            if origin.repeats(id.unwrap_or_default(), hash) {
                return Ok(Some(DuplicateOf::Message(hit.created)));
            }
        }
        let has_more = start > partition.hashed.start
            && self.appended(partition, Offset(start - 1))?.is_none_or(|time| time >= since);
        Ok(has_more.then_some(DuplicateOf::Unchecked))
    }
}
