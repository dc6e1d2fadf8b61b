//! Who does the work: traffic and backlog by namespace, task or queue.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use queen_api::{Api, QueueSummary};
use queen_history::queues::{QueueCount, QueueRow};

use super::queues::{counts, lag, parked, steps};
use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::routes::history::{self, QueueStep, Range};
use crate::routes::wide;

/// What queues are put together by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GroupBy {
    Namespace,
    Task,
    Queue,
}

impl GroupBy {
    /// What the request says, if it does.
    pub(super) fn asked<A>(call: &Call<'_, A>) -> Result<Option<Self>, ApiError> {
        let text = call.query.filled("groupBy")?;
        let Some(text) = text else { return Ok(None) };
        match &*text {
            "namespace" => Ok(Some(Self::Namespace)),
            "task" => Ok(Some(Self::Task)),
            "queue" => Ok(Some(Self::Queue)),
            _ => Err(ApiError::bare_bad_request("bad groupBy")),
        }
    }

    fn word(self) -> &'static str {
        match self {
            Self::Namespace => "namespace",
            Self::Task => "task",
            Self::Queue => "queue",
        }
    }
}

/// The queues that are asked for, by name, and whether their labels were.
pub(super) struct Labels(BTreeMap<String, QueueSummary>, bool);

impl Labels {
    pub(super) async fn of<A: Api>(call: &Call<'_, A>, counts: bool) -> Result<Self, ApiError> {
        // Without a value they mean the queues that have none.
        let [namespace, task] = ["namespace", "task"].map(|name| call.query.text(name));
        let (namespace, task, queue) = (namespace?, task?, call.query.filled("queue")?);
        let fits = |wanted: &Option<Cow<'_, str>>, label: &str| {
            wanted.as_ref().is_none_or(|wanted| *wanted == label)
        };
        let mut queues = call.api()?.queues(call.tenant, counts).await?;
        queues.retain(|found| {
            fits(&namespace, &found.options.namespace)
                && fits(&task, &found.options.task)
                && fits(&queue, &found.name)
        });
        let queues = queues.into_iter().map(|queue| (queue.name.clone(), queue));
        Ok(Self(queues.collect(), namespace.is_some() || task.is_some()))
    }

    /// Whether a queue is asked for; one that is gone has no labels any more.
    pub(super) fn keeps(&self, queue: &str) -> bool {
        !self.1 || self.0.contains_key(queue)
    }

    /// What a queue is put together by; one that is gone has no labels any more.
    pub(super) fn key<'k>(&'k self, group_by: GroupBy, queue: &'k str) -> &'k str {
        let of = |label: fn(&QueueSummary) -> &str| self.0.get(queue).map_or("", label);
        match group_by {
            GroupBy::Namespace => of(|queue| &queue.options.namespace),
            GroupBy::Task => of(|queue| &queue.options.task),
            GroupBy::Queue => queue,
        }
    }
}

/// Traffic in a time and what there is now, of each group and of all.
pub(crate) async fn workload<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let range = Range::of(call)?;
    let group_by = GroupBy::asked(call)?.unwrap_or(GroupBy::Namespace);
    let labels = Labels::of(call, true).await?;
    let mut groups_of: BTreeMap<String, u64> = BTreeMap::new();
    for group in call.api()?.groups(call.tenant).await? {
        *groups_of.entry(group.queue.to_string()).or_default() += 1;
    }
    let (mut steps, mut gaps) = steps(call, range).await?;
    for (_, rows) in &mut steps {
        rows.retain(|queue, _| labels.0.contains_key(queue));
    }
    let buckets = range.steps();
    gaps.truncated |= range.has_too_many_steps();
    let view = View { buckets: &buckets, steps: &steps, labels: &labels, groups_of: &groups_of };
    let mut keys: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for queue in labels.0.keys() {
        keys.entry(labels.key(group_by, queue)).or_default().insert(queue);
    }
    let mut json = Json::new();
    json.raw("{");
    range.show(&mut json, steps.len());
    gaps.show(&mut json);
    json.field("groupBy").string(group_by.word()).field("buckets").raw("[");
    for minute in &buckets {
        json.next().iso0(history::at(*minute));
    }
    json.raw("]").field("rows").raw("[");
    for (key, queues) in &keys {
        json.next().raw("{").field("key").string(key);
        if let Some(found) = labels.0.get(*key).filter(|_| group_by == GroupBy::Queue) {
            json.field("namespace").string(&found.options.namespace);
            json.field("task").string(&found.options.task);
        }
        view.show(&mut json, queues);
        json.raw("}");
    }
    json.raw("]").field("tenant").raw("{");
    view.show(&mut json, &labels.0.keys().map(String::as_str).collect());
    json.raw("}}");
    let room = call.room(wide(json.as_slice().len())).await?;
    Ok(error::ok_in(room, json))
}

struct View<'a> {
    /// First minutes of all steps, also of those in which nothing happened.
    buckets: &'a [u32],
    steps: &'a [QueueStep],
    labels: &'a Labels,
    /// How many groups each queue has.
    groups_of: &'a BTreeMap<String, u64>,
}

impl View<'_> {
    /// Some queues together.
    fn show(&self, json: &mut Json, queues: &BTreeSet<&str>) {
        let mut steps: BTreeMap<u32, QueueRow> = BTreeMap::new();
        let (mut all, mut touched, mut active) =
            (QueueRow::default(), BTreeSet::new(), BTreeSet::new());
        for (minute, rows) in self.steps {
            for (queue, row) in rows.iter().filter(|(queue, _)| queues.contains(queue.as_str())) {
                steps.entry(*minute).or_default().add(row);
                all.add(row);
                touched.insert(queue);
                let moved = [QueueCount::PushMessages, QueueCount::PopMessages];
                if moved.iter().any(|count| row.count(*count) > 0) {
                    active.insert(queue);
                }
            }
        }
        json.field("queues").u64(wide(queues.len())).field("window").raw("{");
        counts(json, &all);
        json.field("parkedAvg").u64(parked(&all));
        lag(json, &all);
        json.raw("}").field("series").raw("{");
        let counted = |count| move |row: &QueueRow| Some(row.count(count));
        self.series(json, "push", &steps, counted(QueueCount::PushMessages));
        self.series(json, "pop", &steps, counted(QueueCount::PopMessages));
        self.series(json, "popEmpty", &steps, counted(QueueCount::PopEmpty));
        self.series(json, "ackFailed", &steps, counted(QueueCount::AckFailed));
        self.series(json, "parked", &steps, |row| Some(parked(row)));
        let mean = |row: &QueueRow| {
            row.count(QueueCount::PopLagMs).checked_div(row.count(QueueCount::PopMessages))
        };
        self.series(json, "avgLagMs", &steps, mean);
        self.series(json, "maxLagMs", &steps, |row| mean(row).map(|_| row.lag_most_ms));
        json.raw("}");
        self.now(json, queues, touched.len(), active.len());
    }

    fn series(
        &self,
        json: &mut Json,
        name: &str,
        steps: &BTreeMap<u32, QueueRow>,
        value: impl Fn(&QueueRow) -> Option<u64>,
    ) {
        json.field(name).raw("[");
        for minute in self.buckets {
            let value = steps.get(minute).and_then(&value);
            json.next().option(value, |json, value| json.u64(value));
        }
        json.raw("]");
    }

    /// What there is at this moment.
    fn now(&self, json: &mut Json, queues: &BTreeSet<&str>, touched: usize, active: usize) {
        let (mut pending, mut processing, mut letters, mut bytes) = (0, 0, 0, 0);
        let (mut partitions, mut groups, mut alone, mut pending_alone) = (0, 0, 0, 0);
        for queue in queues {
            let Some(found) = self.labels.0.get(*queue) else { continue };
            let counts = found.counts.unwrap_or_default();
            let waits = counts.pending.saturating_sub(counts.processing);
            pending += waits;
            processing += counts.processing;
            letters += counts.dead_letter;
            bytes += found.retained_bytes;
            partitions += found.partitions;
            let own = self.groups_of.get(*queue).copied().unwrap_or(0);
            groups += own;
            if own == 0 {
                alone += 1;
                pending_alone += waits;
            }
        }
        json.field("now").raw("{").field("pending").u64(pending);
        json.field("processing").u64(processing).field("deadLetter").u64(letters);
        json.field("retainedBytes").i64(bytes).field("partitions").u64(partitions);
        json.field("groups").u64(groups).field("queuesWithoutGroup").u64(alone);
        json.field("pendingWithoutGroup").u64(pending_alone);
        json.field("queuesTouched").u64(wide(touched));
        json.field("queuesActive").u64(wide(active)).raw("}");
    }
}
