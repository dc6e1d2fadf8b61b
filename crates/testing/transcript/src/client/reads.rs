//! Reads jobs, batches, dead letters and timers, and shows them.

use std::ops::ControlFlow;

use queen_api::{
    BatchStall, CallError, DeadLetterQuery, DuplicateOf, GroupReport, JobMatch, JobQuery, JobRead,
    JobStatus, ListedLetters, TimerQuery, TimerRow,
};
use queen_model::{Batch, BatchCounts, Partitions};
use queen_record::ids::PartitionId;
use queen_views::walk::Target;
use queen_views::{list_dead_letters, list_timers, walk_key};
use queen_views_jobs::{JobReads, find_job, running_jobs, stalled_batches};

use super::labels::{label_in, short};
use super::{Client, LISTED_MAX, Response, TENANT, group_of, queue_of};
use crate::names::{kind, time};
use crate::words::Words;

/// The most timers or dead letters that are read.
const ROWS_MAX: usize = 100;

impl Client {
    pub(super) fn read(&self, words: &mut Words) -> Response {
        let group = group_of(words);
        let is_by_id = words.flag("by-id");
        let wants_result = words.flag("result");
        let kind = words.value("kind");
        let labels = words.labels();
        let read_of = |label: &String| {
            let job = self.labels.borrow().handle(label);
            JobRead {
                queue: job.queue,
                scope: Partitions::One(job.partition),
                id: job.id,
                kind: kind.clone(),
                group: group.clone(),
                message_id: (!is_by_id).then_some(job.message_id),
                offset: job.offset.filter(|_| !is_by_id),
                wants_result,
            }
        };
        let mut reads = JobReads::new(TENANT, labels.iter().map(read_of).collect());
        let statuses = reads.read(self.views())?;
        let show = |(label, status): (&String, Option<JobStatus>)| {
            format!("{label}: {}", status.map_or_else(|| "not found".to_owned(), show_status))
        };
        Ok(labels.iter().zip(statuses).map(show).collect())
    }

    pub(super) fn batch(&self, label: &str) -> Option<Batch> {
        let id = self.labels.borrow().batches[label];
        self.host.data.state.read().batches().find(TENANT, id).cloned()
    }

    pub(super) fn read_batch(&self, words: &mut Words) -> Vec<String> {
        Vec::from_iter(self.batch(&words.next()).map(|batch| {
            let state = match (batch.finished, batch.sealed_by) {
                (Some(finished), _) => format!("finished ({})", finished.reason.name()),
                (None, Some(_)) => "sealed".to_owned(),
                (None, None) => "open".to_owned(),
            };
            format!("{state}: {}", show_counts(batch.counts))
        }))
    }

    pub(super) fn stalls(&self) -> Vec<String> {
        let show = |(batch, stall): (Batch, BatchStall)| {
            let cause = match stall {
                BatchStall::Unsealed => "is not sealed".to_owned(),
                BatchStall::Held(queue) => format!("waits for held parts in {queue}"),
                BatchStall::NoGroup(queue, group) => {
                    format!("waits for the missing group {group} of {queue}")
                }
            };
            format!("{} {cause}", batch.name)
        };
        stalled_batches(self.views(), TENANT).into_iter().map(show).collect()
    }

    /// The group's backlog, and the leases that its workers could hold.
    pub(super) fn demand(&self, words: &mut Words) -> Response {
        let (queue, group) = (queue_of(words), group_of(words));
        let depth = queen_views::depth(self.views(), TENANT, &queue, Some(&group), 0)?.unwrap();
        let demand = queen_views::demand(self.views(), TENANT, &queue, &group)?.unwrap();
        Ok(vec![format!(
            "backlog {}: {} leased, {} ready, {} limited",
            depth.total.pending, demand.leased, demand.ready, demand.limited
        )])
    }

    /// What the worker of a job is told about it.
    pub(super) fn running(&self, words: &mut Words) -> Response {
        let job = self.labels.borrow().delivery(&group_of(words), &words.next());
        let state = running_jobs(self.views(), TENANT, &[job.place], true)?.remove(0);
        let checkpoint = (state.checkpoint).map_or_else(
            || "no checkpoint".to_owned(),
            |it| format!("checkpoint {}", text(&it.json)),
        );
        let cancelled = if state.is_cancelled { "cancelled" } else { "not cancelled" };
        Ok(vec![format!("{cancelled}, {checkpoint}")])
    }

    /// Runs all steps of a lookup.
    pub(super) fn find(&self, words: &mut Words) -> Response {
        let key = words.value("key").map(|key| Partitions::of_key(&key, Some("/")).unwrap());
        let mut query = JobQuery {
            tenant: TENANT,
            scope: key.unwrap_or_default(),
            kind: words.value("kind"),
            group: words.value("group"),
            transaction_id: words.next(),
            ..JobQuery::default()
        };
        let mut lines = Vec::new();
        loop {
            let page = find_job(self.views(), &query)?;
            lines.extend(page.jobs.iter().flat_map(show_match));
            query.cursor = page.next;
            if query.cursor.is_none() {
                return Ok(lines);
            }
        }
    }

    /// The number of partitions that a walk over those of one key reads.
    pub(super) fn visit(&self, words: &mut Words) -> Vec<String> {
        let target = Target::find(self.views(), TENANT, &queue_of(words)).unwrap();
        let (key, mut own) = (words.next(), 0);
        let read = walk_key::visit(self.views(), &target, (&key, "/"), PartitionId(0), &mut |at| {
            own += usize::from(at.name().split('/').next() == Some(&key));
            ControlFlow::Continue(())
        });
        vec![format!("{own} of its own, {read} read")]
    }

    pub(super) fn partitions(&self, words: &mut Words) -> Vec<String> {
        let state = self.views().read_state();
        let queue = state.queue(TENANT, &queue_of(words)).unwrap();
        let show = |id| {
            let row = state.partition(id).unwrap();
            let kind = row.kind().and_then(|number| queue.kinds().name_of(number));
            let mut facts = vec![word(&row.traits().priority)];
            facts.extend(row.traits().line.map(|line| format!("line ({})", word(&line))));
            facts.extend(kind.map(|kind| format!("kind {kind}")));
            format!("{}: {}", short(state.partition_name(row)), facts.join(", "))
        };
        queue.partitions().map(show).collect()
    }

    pub(super) fn limits(&self, words: &mut Words) -> Vec<String> {
        let state = self.views().read_state();
        let queue = state.queue(TENANT, &queue_of(words)).unwrap();
        Vec::from_iter(state.own_limits(queue, "").map(|limits| {
            let separator = limits.separator.as_deref().unwrap_or("none");
            let mut facts = vec![format!("separator {separator}, shares {}", word(&limits.share))];
            facts.extend(limits.total.max_in_flight.map(|most| format!("{most} in flight")));
            facts.extend(limits.per_key.max_in_flight.map(|most| format!("{most} for each key")));
            facts.join(", ")
        }))
    }

    /// Newest first.
    pub(super) fn dead_letters(&self, queue: String) -> Result<ListedLetters, CallError> {
        let query = DeadLetterQuery {
            tenant: TENANT,
            queue: Some(queue),
            limit: ROWS_MAX,
            ..DeadLetterQuery::default()
        };
        list_dead_letters(self.views(), &query, &Partitions::All)
    }

    pub(super) fn letters(&self, words: &mut Words) -> Response {
        let ListedLetters { rows, total } = self.dead_letters(queue_of(words))?;
        if total > LISTED_MAX {
            return Ok(vec![format!("{total} dead letters")]);
        }
        let lines = rows.into_iter().rev().map(|letter| {
            let label = label_in(&letter.payload).unwrap_or(letter.transaction_id);
            format!("{label}: dead letter of {}, {:?}", letter.group, letter.error)
        });
        Ok(lines.collect())
    }

    pub(super) fn timer_rows(&self, queue: String) -> Vec<TimerRow> {
        let query = TimerQuery { tenant: TENANT, queue, after: None, limit: ROWS_MAX };
        list_timers(self.views(), &query).rows
    }

    pub(super) fn timers(&self, words: &mut Words) -> Vec<String> {
        let show = |timer: TimerRow| {
            let message = self.labels.borrow_mut().message(timer.id);
            let (partition, due) = (short(&timer.partition), time(timer.due));
            let schedule = (timer.options.schedule)
                .map(|it| format!(", schedule {} {}", timer.key, it.cron))
                .unwrap_or_default();
            format!("{message} in {partition}, due at {due}{schedule}")
        };
        self.timer_rows(queue_of(words)).into_iter().map(show).collect()
    }
}

fn text(json: &[u8]) -> &str {
    str::from_utf8(json).unwrap()
}

/// The name of a variant, such as `dead letter`.
fn word(value: &dyn std::fmt::Debug) -> String {
    let mut word = String::new();
    for letter in kind(value).chars() {
        word.extend((letter.is_ascii_uppercase() && !word.is_empty()).then_some(' '));
        word.push(letter.to_ascii_lowercase());
    }
    word
}

pub(super) fn show_counts(counts: BatchCounts) -> String {
    let BatchCounts { total, completed, failed, cancelled } = counts;
    let named = [
        (counts.pending(), "pending"),
        (completed, "completed"),
        (failed, "failed"),
        (cancelled, "cancelled"),
    ];
    let mut facts = vec![format!("{total} in all")];
    facts.extend(named.iter().filter(|it| it.0 > 0).map(|(count, name)| format!("{count} {name}")));
    facts.join(", ")
}

fn show_status(status: JobStatus) -> String {
    let mut facts = vec![word(&status.state)];
    facts.extend(status.progress.map(|json| format!("progress {}", text(&json))));
    facts.extend(status.result.map(|json| format!("result {}", text(&json))));
    facts.extend(status.error.map(|error| format!("error {error:?}")));
    facts.join(", ")
}

/// A line for the match, and one for each of its groups and dead letters.
fn show_match(job: &JobMatch) -> Vec<String> {
    let source = match (&job.timer, job.status) {
        (Some(timer), _) => format!("timer due at {}", time(timer.due)),
        (None, Some(status)) => format!("{} message", word(&status)),
        (None, None) => "removed message".to_owned(),
    };
    let mut facts = vec![format!("{source} in {}", short(&job.partition))];
    facts.extend(job.offset.map(|offset| format!("offset {offset}")));
    facts.extend(job.stamp.kind.as_ref().map(|kind| format!("kind {kind}")));
    facts.extend(job.stamp.is_failure_job.then(|| "a failure job".to_owned()));
    facts.extend(job.replay_for.as_ref().map(|group| format!("only for {group}")));
    if let Some(timer) = &job.timer {
        facts.extend(timer.duplicate_of.map(|original| match original {
            DuplicateOf::Message(at) => format!("repeats the message of {}", time(at)),
            DuplicateOf::Timer(due) => format!("repeats the timer due at {}", time(due)),
            DuplicateOf::Unchecked => "may be a duplicate".to_owned(),
        }));
    }
    let mut lines = vec![facts.join(", ")];
    lines.extend(job.groups.iter().map(show_report));
    let letters = job.dead_letters.iter();
    lines.extend(letters.map(|it| format!("- dead letter of {}, {:?}", it.group, it.error)));
    lines
}

fn show_report(report: &GroupReport) -> String {
    let mut facts = vec![format!("- {}: {}", report.group.name, word(&report.status))];
    facts.extend(report.skip_reason.map(|reason| word(&reason)));
    if let Some(wait) = &report.wait {
        facts.push(word(&wait.reason));
        facts.extend((wait.ahead > 0).then(|| format!("{} ahead", wait.ahead)));
        facts.extend(wait.blocked_by.as_ref().map(|blocker| {
            let error = blocker.last_failure.as_ref().map(|it| format!(" ({:?})", it.error));
            format!("blocked by {}{}", blocker.transaction_id, error.unwrap_or_default())
        }));
    }
    if let Some(attempts) = &report.attempts {
        facts.extend((attempts.failures > 0).then(|| format!("failures {}", attempts.failures)));
        facts.extend(attempts.last_failure.as_ref().map(|it| format!("last error {:?}", it.error)));
        facts.extend(attempts.progress.as_ref().map(|it| format!("progress {}", text(&it.json))));
    }
    facts.join(", ")
}
