//! Changes queues, and cancels, replays and removes jobs.

use queen_api::{
    CancelRequest, LetterOrigin, LetterRef, LimitScope, PurgeRequest, QueueChange, ReplayEnd,
    ReplayRequest, ReplayTo, Seek, SeekTo, Selection, TimerChange, TimerResult,
};
use queen_cycle::{Command, DeleteGroupCommand, FlagsCommand};
use queen_model::{
    Flag, LimitField, LimitsPatch, OptionChanges, OptionValue, Partitions, Patch, QueueOption,
    Share,
};
use queen_ops::timer::{TimerAction, TimerOp};
use queen_record::ids::Micros;

use super::labels::label_in;
use super::{Client, DEADLINE, Response, TENANT, done, group_of, queue_of};
use crate::names::{START, kind};
use crate::words::{Words, micros};

impl Client {
    pub(super) async fn configure(&self, words: &mut Words) -> Response {
        let queue = queue_of(words);
        let mut changes = OptionChanges::default();
        for word in words.rest() {
            let (name, text) = word.split_once('=').unwrap();
            let value = (text.parse().map(OptionValue::Boolean).ok())
                .or_else(|| text.parse().map(OptionValue::Number).ok())
                .unwrap_or_else(|| OptionValue::Text(text.to_owned()));
            changes.set(QueueOption::named(name).unwrap(), Patch::Set(value))?;
        }
        self.service.configure_queue(QueueChange::new(TENANT, queue, changes), DEADLINE).await?;
        Ok(done())
    }

    pub(super) async fn limit(&self, words: &mut Words) -> Response {
        let scope = LimitScope::new(TENANT, queue_of(words), None);
        if words.flag("none") {
            self.service.call(DEADLINE, |reply| Command::SetLimits(scope, None, reply)).await?;
            return Ok(done());
        }
        let fields = [
            words.number("rate").map(|it| LimitField::Rate(Some(it))),
            words.number("burst").map(|it| LimitField::Burst(Some(it))),
            words.number("in-flight").map(|it| LimitField::MaxInFlight(Some(it))),
            words.number("backlog").map(|it| LimitField::MaxBacklog(Some(it))),
        ];
        let share = words.flag("share-messages").then_some(Share::Messages);
        let separator = words.value("separator").map(Some);
        let mut patch = Box::new(LimitsPatch { separator, share, ..LimitsPatch::default() });
        let limit = if words.flag("per-key") { &mut patch.per_key } else { &mut patch.total };
        limit.extend(fields.into_iter().flatten());
        self.service.call(DEADLINE, |reply| Command::PatchLimits(scope, patch, reply)).await?;
        Ok(done())
    }

    /// Cancels a job where its enqueue has put it, or a plain message in `QUEUE/PARTITION`.
    pub(super) async fn cancel(&self, words: &mut Words) -> Response {
        let label = words.next();
        let request = if let Some((queue, partition)) = label.split_once('/') {
            CancelRequest::new(TENANT, queue.to_owned(), partition.to_owned(), words.next())
        } else {
            let job = self.labels.borrow().handle(&label);
            if let Some(key) = job.timer_key {
                let cancel = TimerChange::cancel_job(job.queue.clone(), key, job.id.clone());
                if self.change_timers(vec![cancel]).await? != [TimerResult::Absent] {
                    return Ok(vec!["cancelled its timer".to_owned()]);
                }
            }
            let request = CancelRequest::new(TENANT, job.queue, job.partition, job.id);
            CancelRequest { kind: Some(job.kind), ..request }
        };
        let cancelled = self.service.cancel(request, DEADLINE).await?;
        Ok(Vec::from_iter(cancelled.map(|cancelled| {
            let offsets: Vec<_> = cancelled.offsets.iter().map(ToString::to_string).collect();
            let mut facts = vec![format!("cancelled offset {}", offsets.join(" and "))];
            facts.extend(cancelled.held_by.iter().map(|group| format!("{group} runs it")));
            facts.extend(cancelled.completed_by.iter().map(|it| format!("{it} has completed it")));
            facts.join(", ")
        })))
    }

    pub(super) async fn cancel_batch(&self, words: &mut Words) -> Response {
        let batch = self.batch(&words.next()).unwrap();
        self.service.cancel_batch(&batch, DEADLINE).await?;
        Ok(done())
    }

    /// Replays the newest dead letter of a job, for the group that has failed it or to another place.
    pub(super) async fn replay(&self, words: &mut Words) -> Response {
        let (queue, label) = (queue_of(words), words.next());
        let letters = self.dead_letters(queue)?.rows;
        let letter = letters.iter().find(|it| label_in(&it.payload).as_ref() == Some(&label));
        let letter = LetterRef::Id(letter.unwrap().id);
        let to = ReplayTo { queue: words.value("to-queue"), partition: words.value("to") };
        let is_moved = to.queue.is_some() || to.partition.is_some();
        let mut request = ReplayRequest::new(TENANT, letter, to);
        request.is_group_only = !is_moved;
        request.is_fresh = words.flag("fresh");
        let keep = |_: &mut ReplayRequest, _: &LetterOrigin| {};
        Ok(match self.service.replay_one(request, keep, DEADLINE).await?.unwrap().end {
            ReplayEnd::Moved(_) => done(),
            other => vec![kind(&other)],
        })
    }

    /// Makes every timer of a queue due.
    pub(super) async fn run_timers(&self, words: &mut Words) -> Response {
        let queue = queue_of(words);
        for timer in self.timer_rows(queue.clone()) {
            let action = TimerAction::Run { transaction_id: None };
            let run = TimerOp { queue: queue.clone(), key: timer.key, action };
            self.change_timers(vec![run.into()]).await?;
        }
        Ok(done())
    }

    pub(super) async fn switch_timers(&self, words: &mut Words) -> Response {
        let set = vec![(Flag::TimersFire, words.next().parse().unwrap())];
        self.service.call(DEADLINE, |reply| Command::Flags(FlagsCommand { set, reply })).await?;
        Ok(done())
    }

    pub(super) async fn purge(&self, words: &mut Words) -> Response {
        let selection = Selection::new(TENANT, queue_of(words), Partitions::All);
        let mut request = PurgeRequest::new(selection, false);
        request.cancels_timers = words.flag("timers");
        self.service.purge(request, DEADLINE).await?;
        Ok(done())
    }

    pub(super) async fn seek(&self, words: &mut Words) -> Response {
        let (queue, group) = (queue_of(words), group_of(words));
        let to = match &*words.next() {
            "end" => SeekTo::End,
            time => SeekTo::Time(Micros(START.0 + micros(time))),
        };
        let seek = Seek { tenant: TENANT, group, queue, partition: None, to };
        self.service.seek(seek, DEADLINE).await?;
        Ok(done())
    }

    /// Deletes a group, or a queue with its timers.
    pub(super) async fn remove(&self, words: &mut Words) -> Response {
        let queue = queue_of(words);
        if let Some(group) = words.value("group") {
            let command = |reply| {
                let queue = Some(queue);
                let delete =
                    DeleteGroupCommand { tenant: TENANT, group, queue, metadata: true, reply };
                Command::DeleteGroup(delete)
            };
            self.service.call(DEADLINE, command).await?;
        } else {
            self.service.delete_queue(TENANT, queue, DEADLINE).await?;
        }
        Ok(done())
    }

    async fn change_timers(
        &self,
        changes: Vec<TimerChange>,
    ) -> Result<Vec<TimerResult>, queen_api::CallError> {
        self.service.change_timers(TENANT, changes, self.request_id(), DEADLINE).await
    }
}
