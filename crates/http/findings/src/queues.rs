//! One row for each queue: its state, its rates and its workers.

use std::collections::{BTreeMap, BTreeSet};

use queen_api::{QueueWork, ResultCounts, WorkReport};
use serde::Serialize;
use utoipa::ToSchema;

use super::finding::{Finding, Severity};

/// The rates are those of about the last minute, over all groups.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct QueueState {
    queue: String,
    /// The code of its first finding, or else `working`, `waiting` or `idle`.
    state: String,
    /// That of its first finding.
    #[schema(required, inline)]
    severity: Option<Severity>,
    /// The live ones. Null if a new leader has not seen any yet, or if only Kafka clients consume the queue.
    #[schema(required)]
    pub(crate) workers: Option<usize>,
    pushed_per_second: f64,
    completed_per_second: f64,
    /// The share of the attempts that has failed, from 0 to 1. Null without any.
    #[schema(required)]
    failure_rate: Option<f64>,
    /// The mean time of a job. Null without any.
    #[schema(required)]
    job_seconds: Option<f64>,
}

/// `findings` are ranked. `has_kafka_members` tells whether a group has live Kafka clients, which
/// do not poll and so are not among its workers.
pub fn states(
    report: &WorkReport,
    findings: &[Finding],
    has_kafka_members: impl Fn(&str) -> bool,
) -> Vec<QueueState> {
    let of_queues = findings.iter().rev().filter_map(|it| Some((it.queue.as_deref()?, it)));
    let first: BTreeMap<_, _> = of_queues.collect();
    let state = |queue: &QueueWork| {
        let are_workers_known = report.are_workers_known
            && !queue.groups.iter().any(|it| has_kafka_members(&it.workers.group));
        state(queue, first.get(&*queue.name).copied(), are_workers_known)
    };
    report.queues.iter().filter_map(state).collect()
}

#[expect(clippy::cast_precision_loss, reason = "rates")]
fn state(
    queue: &QueueWork,
    first: Option<&Finding>,
    are_workers_known: bool,
) -> Option<QueueState> {
    let whole = queue.whole?;
    let (mut recent, mut completed_per_second) = (ResultCounts::default(), 0.0);
    let mut workers = BTreeSet::new();
    for group in &queue.groups {
        let results = &group.results;
        recent += results.recent;
        completed_per_second +=
            results.recent.completed as f64 / results.recent_seconds.max(1) as f64;
        workers.extend(group.workers.workers.iter().filter(|it| it.is_live).map(|it| &it.name));
    }
    let attempts = recent.completed + recent.failed;
    let is_working = attempts > 0 || queue.groups.iter().any(|it| it.workers.is_busy());
    let state = match first {
        Some(finding) => finding.code.to_string(),
        None if is_working => "working".to_owned(),
        None if whole.pending > 0 => "waiting".to_owned(),
        None => "idle".to_owned(),
    };
    let rounded = |value: f64| (value * 1e4).round() / 1e4;
    let ratio = |part: f64, all: u64| (all > 0).then(|| rounded(part / all as f64));
    Some(QueueState {
        queue: queue.name.to_string(),
        state,
        severity: first.map(|finding| finding.severity),
        workers: Some(workers.len()).filter(|count| are_workers_known || *count > 0),
        pushed_per_second: rounded(whole.pushed_per_second),
        completed_per_second: rounded(completed_per_second),
        failure_rate: ratio(recent.failed as f64, attempts),
        job_seconds: ratio(recent.time_us as f64 / 1e6, recent.timed),
    })
}
