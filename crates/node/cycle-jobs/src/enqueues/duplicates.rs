//! Finds the stored job that a new one repeats (J1 to J3).

use std::borrow::Cow;

use queen_cycle_core::Round;
use queen_model::Priority;
use queen_ops::enqueue::{Home, JobTerms, TimerVerdict, key_of_delayed};
use queen_planner::consume::Passes;
use queen_planner_ingest::overlay::{Namesake, Original, QueueView};
use queen_planner_ingest::push::{HashQuestion, Namesakes, PushPart, PushVerdict};
use queen_record::hash::KindHash;
use queen_record::ids::{PartitionId, TxHash};
use queen_state::internal::{EndedTimerKey, EndedTimerTable};

use super::Fate;
use crate::timers::Timers;

/// What the log must answer first, about one partition.
type Question = (PartitionId, HashQuestion);

fn asking(namesakes: &Namesakes<'_>) -> impl FnOnce(HashQuestion) -> Question {
    // Only a partition that exists leads to a question.
    let id = namesakes.partition.unwrap_or_default();
    move |question| (id, question)
}

fn others(job: &JobTerms, at_all_levels: bool) -> impl Iterator<Item = (Home, Cow<'_, str>)> {
    job.homes.iter().flat_map(move |homes| homes.others(at_all_levels))
}

/// Judges the jobs of one part.
pub(super) struct Judge<'a, 'r> {
    pub(super) round: &'a Round<'r>,
    pub(super) timers: &'a Timers,
    pub(super) part: &'a PushPart,
    /// `None` if the part's queue does not exist.
    pub(super) queue: Option<QueueView>,
    pub(super) namesakes: Namesakes<'a>,
    /// The messages that the same transaction finishes.
    pub(super) own: &'a Passes,
}

impl Judge<'_, '_> {
    pub(super) fn deduplicates(&self, job: &JobTerms) -> bool {
        job.is_deduplicated && (self.namesakes.since.is_some() || job.timer.is_some())
    }

    /// `None` for a new job. With `has_row`, a repeated call has already been ruled out.
    pub(super) fn known(
        &self,
        at: usize,
        job: &JobTerms,
        has_row: bool,
    ) -> Result<Option<Fate>, Question> {
        let Some(hash) = self.part.items.get(at).map(|it| it.hash) else { return Ok(None) };
        if let Some(call) = job.call.filter(|_| !has_row && self.namesakes.since.is_some()) {
            let is_own = |it: &Namesake| call.mark(it.original.id) == it.original.id;
            // The first attempt had the same level, but perhaps another cluster version.
            for (home, namesakes) in self.partitions(job, false) {
                if let Some(own) =
                    namesakes.newest(hash, None, is_own).map_err(asking(&namesakes))?
                {
                    let Original { offset, id, .. } = own.original;
                    let verdict = PushVerdict::Queued { offset, id }.moved(home, job.home());
                    return Ok(Some(Fate::Repeated(verdict)));
                }
            }
        }
        if !job.is_deduplicated {
            return Ok(None);
        }
        if let Some(timer) = self.pending_timer(at, job) {
            return Ok(Some(Fate::Duplicate(timer)));
        }
        Ok(self.message((at, hash), job)?.map(Fate::Duplicate))
    }

    /// The job's own partition, and those of its others that exist.
    fn partitions<'s>(
        &'s self,
        job: &'s JobTerms,
        at_all_levels: bool,
    ) -> impl Iterator<Item = (Home, Namesakes<'s>)> {
        let (Round { state, overlay, .. }, PushPart { tenant, queue, .. }) =
            (self.round, self.part);
        let existing = move |(home, name): (Home, Cow<'_, str>)| {
            let id = overlay.partition(state, *tenant, queue, self.queue.as_ref()?, &name)?;
            Some((home, id))
        };
        let own = self.namesakes.partition.map(|id| (job.home(), id));
        let all = own.into_iter().chain(others(job, at_all_levels).filter_map(existing));
        all.map(|(home, id)| (home, self.namesakes.of_partition(id)))
    }

    /// The message that makes a job a duplicate. Only the newest in all its partitions can.
    fn message(
        &self,
        (at, hash): (usize, TxHash),
        job: &JobTerms,
    ) -> Result<Option<PushVerdict>, Question> {
        let Some(since) = self.namesakes.since else { return Ok(None) };
        let (state, PushPart { tenant, queue, .. }) = (self.round.state, self.part);
        let has_levels = job.traits.priority != Priority::Normal
            || state.catalog().has_levels()
                && state.queue(*tenant, queue).is_some_and(queen_state::Queue::has_levels);
        let has_kind = |it: &Namesake| it.kind == job.kind || it.kind == KindHash::UNKNOWN;
        let mut newest: Option<(Original, Home, PartitionId)> = None;
        for (home, namesakes) in self.partitions(job, has_levels) {
            let found =
                namesakes.newest(hash, Some(job.kind), has_kind).map_err(asking(&namesakes))?;
            if let Some((Namesake { original, .. }, id)) = found.zip(namesakes.partition)
                && newest.is_none_or(|(other, ..)| other.created < original.created)
            {
                newest = Some((original, home, id));
            }
        }
        let newest =
            newest.filter(|(it, _, id)| it.created >= since && self.counts((at, job), *id, it));
        Ok(newest.map(|(it, home, _)| PushVerdict::Duplicate(it).moved(home, job.home())))
    }

    /// The ID and the kind of an item.
    fn names(&self, at: usize) -> Option<(&str, &str)> {
        let frame = self.part.frame(at)?;
        Some((frame.transaction_id, frame.headers.job().kind()?))
    }

    fn pending_timer(&self, at: usize, job: &JobTerms) -> Option<PushVerdict> {
        let (state, PushPart { tenant, queue, partition, .. }) = (self.round.state, self.part);
        let may_be_in_flight = self.timers.are_changing();
        if !may_be_in_flight && state.first_timer().is_none() {
            return None;
        }
        let (id, kind) = self.names(at)?;
        let has_applied = state.timers_named(*tenant, queue, id, None).next().is_some();
        if !may_be_in_flight && !has_applied {
            return None;
        }
        // The index has no timer that is in flight. At the job's own level, its key finds it.
        let own_key =
            may_be_in_flight.then(|| key_of_delayed(job.former_partition(partition), kind, id));
        let find = |(home, partition): (Home, Cow<'_, str>)| {
            let partition = &*partition;
            let applied =
                state.timers_named(*tenant, queue, id, Some(partition)).map(|it| it.view.key);
            let mut timers = applied
                .chain(own_key.as_deref())
                .filter_map(|key| self.timers.pending(state, *tenant, queue, key));
            let timer = timers.find(|timer| {
                let is_same = timer
                    .job
                    .as_ref()
                    .is_some_and(|it| it.kind == kind && it.partition == partition);
                is_same && timer.schedule.is_none() && timer.transaction_id == id
            })?;
            let verdict = TimerVerdict {
                id: timer.id,
                due: timer.due,
                is_duplicate: true,
                has_second_key: false,
            };
            Some(PushVerdict::Timer(verdict).moved(home, job.home()))
        };
        [(job.home(), partition.into())].into_iter().chain(others(job, has_applied)).find_map(find)
    }

    /// Whether the newest message of a job makes a new one a duplicate (J2).
    fn counts(&self, item: (usize, &JobTerms), id: PartitionId, original: &Original) -> bool {
        let mut own = self.own.iter().filter(|((partition, _), _)| *partition == id);
        let is_own = own.any(|(_, ranges)| ranges.iter().any(|it| it.contains(&original.offset)));
        !(is_own || self.is_cancelled(id, original) || self.was_next_run_cancelled(item, original))
    }

    /// A cancel has no effect on a job that all groups had finished.
    fn is_cancelled(&self, id: PartitionId, original: &Original) -> bool {
        let state = self.round.state;
        let Some(finished_by) = state.removals().settled_by(id, original.offset) else {
            return false;
        };
        let queue = state.queue(self.part.tenant, &self.part.queue);
        let mut groups =
            queue.into_iter().flat_map(queen_state::Queue::groups).filter(|it| it.is_consumer());
        finished_by.is_empty() || groups.any(|group| !finished_by.contains(&group.number))
    }

    /// Whether the job was enqueued again after this message, and cancelled while it was a timer.
    fn was_next_run_cancelled(&self, (at, job): (usize, &JobTerms), original: &Original) -> bool {
        let Some((id, kind)) = self.names(at) else { return false };
        let PushPart { tenant, queue, partition, .. } = self.part;
        let mut names = [partition.into()].into_iter().chain(others(job, false).map(|it| it.1));
        names.any(|name: Cow<'_, str>| {
            let key = EndedTimerKey::new(*tenant, queue, id, &name, kind);
            self.round.state.row::<EndedTimerTable>(key).is_some_and(|row| {
                row.updated() > original.created && row.value().is_some_and(|it| !it.is_replaced)
            })
        })
    }
}
