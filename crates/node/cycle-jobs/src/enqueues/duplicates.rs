//! Finds the stored job that a new one repeats (J1 to J3).

use queen_cycle_core::Round;
use queen_model::{PartitionName, Priority};
use queen_ops::enqueue::{JobTerms, TimerVerdict, key_of_delayed};
use queen_planner::consume::Passes;
use queen_planner_ingest::overlay::{Namesake, Original};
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

/// Judges the jobs of one part.
pub(super) struct Judge<'a, 'r> {
    pub(super) round: &'a Round<'r>,
    pub(super) timers: &'a Timers,
    pub(super) part: &'a PushPart,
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
            if let Some(own) =
                self.namesakes.newest(hash, None, is_own).map_err(asking(&self.namesakes))?
            {
                let Original { offset, id, .. } = own.original;
                return Ok(Some(Fate::Repeated(PushVerdict::Queued { offset, id })));
            }
        }
        if !job.is_deduplicated {
            return Ok(None);
        }
        if let Some(timer) = self.pending_timer(at, job) {
            return Ok(Some(Fate::Duplicate(timer)));
        }
        let mut original = self.message(&self.namesakes, (at, hash), job)?;
        if original.is_none()
            && job.is_spread
            && (job.traits.priority != Priority::Normal || self.round.state.catalog().has_levels())
        {
            original = self.message_at_other_level((at, hash), job)?;
        }
        Ok(original.map(Fate::Duplicate))
    }

    /// The message of one partition that makes a job a duplicate.
    fn message(
        &self,
        namesakes: &Namesakes<'_>,
        (at, hash): (usize, TxHash),
        job: &JobTerms,
    ) -> Result<Option<PushVerdict>, Question> {
        let Some((id, since)) = namesakes.partition.zip(namesakes.since) else { return Ok(None) };
        let has_kind = |it: &Namesake| it.kind == job.kind || it.kind == KindHash::UNKNOWN;
        let newest = namesakes.newest(hash, Some(job.kind), has_kind).map_err(asking(namesakes))?;
        let original = newest
            .map(|it| it.original)
            .filter(|it| it.created >= since && self.counts(at, id, it));
        Ok(original.map(PushVerdict::Duplicate))
    }

    #[cold]
    fn message_at_other_level(
        &self,
        item: (usize, TxHash),
        job: &JobTerms,
    ) -> Result<Option<PushVerdict>, Question> {
        let (Round { state, overlay, .. }, PushPart { tenant, queue, partition, .. }) =
            (self.round, self.part);
        let has_levels = job.traits.priority != Priority::Normal
            || state.queue(*tenant, queue).is_some_and(queen_state::Queue::has_levels);
        let Some(view) = overlay.queue(state, *tenant, queue).filter(|_| has_levels) else {
            return Ok(None);
        };
        for (level, name) in PartitionName::new(partition).other_levels() {
            if let Some(id) = overlay.partition(state, *tenant, queue, &view, &name)
                && let Some(original) = self.message(&self.namesakes.of_partition(id), item, job)?
            {
                return Ok(Some(PushVerdict::OtherLevel(level, Box::new(original))));
            }
        }
        Ok(None)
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
        let find = |partition: &str| {
            let own_key = may_be_in_flight.then(|| key_of_delayed(partition, kind, id));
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
            Some(PushVerdict::Timer(TimerVerdict {
                id: timer.id,
                due: timer.due,
                is_duplicate: true,
                has_second_key: false,
            }))
        };
        let at_level = |(level, name): (Priority, String)| {
            Some(PushVerdict::OtherLevel(level, Box::new(find(&name)?)))
        };
        find(partition).or_else(|| {
            state.timers_named(*tenant, queue, id, None).next().filter(|_| job.is_spread)?;
            PartitionName::new(partition).other_levels().find_map(at_level)
        })
    }

    /// Whether the newest message of a job makes a new one a duplicate (J2).
    fn counts(&self, at: usize, id: PartitionId, original: &Original) -> bool {
        let mut own = self.own.iter().filter(|((partition, _), _)| *partition == id);
        let is_own = own.any(|(_, ranges)| ranges.iter().any(|it| it.contains(&original.offset)));
        !(is_own || self.is_cancelled(id, original) || self.was_next_run_cancelled(at, original))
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
    fn was_next_run_cancelled(&self, at: usize, original: &Original) -> bool {
        let Some((id, kind)) = self.names(at) else { return false };
        let key =
            EndedTimerKey::new(self.part.tenant, &self.part.queue, id, &self.part.partition, kind);
        let Some(row) = self.round.state.row::<EndedTimerTable>(key) else { return false };
        row.updated() > original.created && row.value().is_some_and(|it| !it.is_replaced)
    }
}
