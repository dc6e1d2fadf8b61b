//! Who does the work: traffic and backlog by namespace, task or queue.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use queen_api::QueueSummary;
use queen_history::queues::{QueueCount, QueueRow};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::routes;
use queen_http_core::truncation::Gaps;
use queen_http_core::wire::{ErrorResponse, TimeSeconds};
use serde::Serialize;
use utoipa::ToSchema;

use super::queues::{counts, lag, parked, steps};
use crate::analytics::queues::{DeliveryLag, GroupingParameters, OperationCounts};
use crate::history::{self, Period, QueueStep, Range, RangeParameters};

/// What queues are put together by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GroupBy {
    Namespace,
    Task,
    Queue,
}

impl GroupBy {
    /// What the request says, if it does.
    pub(super) fn asked(call: &Call<'_>) -> Result<Option<Self>, ApiError> {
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
    pub(super) async fn of(call: &Call<'_>, counts: bool) -> Result<Self, ApiError> {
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

routes! {
    workload().await {
        access: ReadOnly, scope: Tenant, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
}

/// Get traffic, backlog and storage by namespace, task or queue.
#[utoipa::path(
    get, path = "/api/v1/analytics/workload", tag = "analytics", operation_id = "Workload",
    params(RangeParameters, GroupingParameters),
    responses(
        (status = 200, body = WorkloadResponse<'static>, description = "`window` has totals for the time range, `series` has one value per entry of `buckets`, and `now` has current values"),
        (status = 400, body = ErrorResponse, description = "A parameter is missing or invalid"),
    ),
)]
async fn workload(call: &Call<'_>) -> Handled {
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
    let response = WorkloadResponse {
        period: range.show(steps.len()),
        gaps,
        group_by: group_by.word(),
        buckets: buckets.iter().map(|minute| TimeSeconds(history::at(*minute))).collect(),
        rows: keys
            .iter()
            .map(|(key, queues)| {
                let queue = labels.0.get(*key).filter(|_| group_by == GroupBy::Queue);
                WorkloadRow {
                    key,
                    namespace: queue.map(|queue| &*queue.options.namespace),
                    task: queue.map(|queue| &*queue.options.task),
                    workload: view.show(queues),
                }
            })
            .collect(),
        tenant: view.show(&labels.0.keys().map(String::as_str).collect()),
    };
    call.respond(&response).await
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WorkloadResponse<'a> {
    #[serde(flatten)]
    period: Period,
    #[serde(flatten)]
    gaps: Gaps,
    group_by: &'static str,
    buckets: Vec<TimeSeconds>,
    rows: Vec<WorkloadRow<'a>>,
    tenant: Workload,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct WorkloadRow<'a> {
    key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    task: Option<&'a str>,
    #[serde(flatten)]
    workload: Workload,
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
    fn show(&self, queues: &BTreeSet<&str>) -> Workload {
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
        let counted = |count| self.series(&steps, |row| Some(row.count(count)));
        let mean = |row: &QueueRow| {
            row.count(QueueCount::PopLagMs).checked_div(row.count(QueueCount::PopMessages))
        };
        Workload {
            queues: queues.len(),
            window: WorkloadWindow {
                operation_counts: counts(&all),
                parked_avg: parked(&all),
                delivery_lag: lag(&all),
            },
            series: WorkloadSeries {
                push: counted(QueueCount::PushMessages),
                pop: counted(QueueCount::PopMessages),
                pop_empty: counted(QueueCount::PopEmpty),
                ack_failed: counted(QueueCount::AckFailed),
                parked: self.series(&steps, |row| Some(parked(row))),
                avg_lag_ms: self.series(&steps, mean),
                max_lag_ms: self.series(&steps, |row| mean(row).map(|_| row.lag_most_ms)),
            },
            now: self.now(queues, touched.len(), active.len()),
        }
    }

    fn series(
        &self,
        steps: &BTreeMap<u32, QueueRow>,
        value: impl Fn(&QueueRow) -> Option<u64>,
    ) -> Vec<Option<u64>> {
        self.buckets.iter().map(|minute| steps.get(minute).and_then(&value)).collect()
    }

    /// What there is at this moment.
    fn now(&self, queues: &BTreeSet<&str>, touched: usize, active: usize) -> CurrentWorkload {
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
        CurrentWorkload {
            pending,
            processing,
            dead_letter: letters,
            retained_bytes: bytes,
            partitions,
            groups,
            queues_without_group: alone,
            pending_without_group: pending_alone,
            queues_touched: touched,
            queues_active: active,
        }
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CurrentWorkload {
    pending: u64,
    processing: u64,
    dead_letter: u64,
    retained_bytes: i64,
    partitions: u64,
    groups: u64,
    queues_without_group: u64,
    pending_without_group: u64,
    queues_touched: usize,
    queues_active: usize,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct Workload {
    queues: usize,
    window: WorkloadWindow,
    series: WorkloadSeries,
    now: CurrentWorkload,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WorkloadWindow {
    #[serde(flatten)]
    operation_counts: OperationCounts,
    parked_avg: u64,
    #[serde(flatten)]
    delivery_lag: DeliveryLag,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WorkloadSeries {
    push: Vec<Option<u64>>,
    pop: Vec<Option<u64>>,
    pop_empty: Vec<Option<u64>>,
    ack_failed: Vec<Option<u64>>,
    parked: Vec<Option<u64>>,
    avg_lag_ms: Vec<Option<u64>>,
    max_lag_ms: Vec<Option<u64>>,
}
