//! What nodes remember of themselves and of the queues: `GET /api/v1/raft/history` and `…/history/queues` for one, and the same
//! asked of every member.

mod rates;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;
use std::time::{SystemTime, UNIX_EPOCH};

use queen_api::Member;
use queen_history::queues::QueueRow;
use queen_history::{Count, DiskUsage, Row};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::options::NodeHistory;
use queen_http_core::truncation::Gaps;
use queen_http_core::wire::{ErrorResponse, TimeMicros, TimeSeconds};
use queen_http_core::{parameters, routes, time};
use queen_record::ids::Micros;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tracing::debug;
use utoipa::ToSchema;

/// The largest response of a member: some hundred rows, or those of many queues.
const ROWS_BYTES_MAX: usize = 4 << 20;
const QUEUES_BYTES_MAX: usize = 32 << 20;
/// Steps that are shown where nothing needs to have happened in them; of a longer time the last ones.
const STEPS_MAX: usize = 2000;
/// A busy node can take a sample this much too late.
const SAMPLE_JITTER_MS: u64 = 3000;
const MINUTE_US: i64 = 60_000_000;
const HOUR_US: i64 = 60 * MINUTE_US;

/// A time and the steps that it is shown in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Range {
    pub(super) from: Micros,
    pub(super) to: Micros,
    /// Minutes of a step.
    pub(super) width: u32,
}

impl Range {
    /// The last hour, unless the request says more.
    pub(super) fn of(call: &Call<'_>) -> Result<Self, ApiError> {
        let to = call.query.time("to")?.unwrap_or_else(now);
        let from = call.query.time("from")?.unwrap_or(Micros(to.0.saturating_sub(HOUR_US)));
        if from > to {
            return Err(ApiError::bad_request(
                "invalid time range: from must not be later than to",
            ));
        }
        Ok(Self { from, to, width: width(to.0.saturating_sub(from.0)) })
    }

    fn minutes(&self) -> (u32, u32) {
        (minute_of(self.from), minute_of(self.to))
    }

    /// The first minutes of its steps.
    pub(super) fn steps(&self) -> Vec<u32> {
        let (from, to) = self.minutes();
        let first = from - from % self.width;
        let steps = (first..=to).step_by(self.width as usize);
        let left_out = steps.size_hint().0.saturating_sub(STEPS_MAX);
        steps.skip(left_out).collect()
    }

    /// Whether [`Range::steps`] leaves out the oldest steps.
    pub(super) fn has_too_many_steps(&self) -> bool {
        let (from, to) = self.minutes();
        (to / self.width - from / self.width) as usize >= STEPS_MAX
    }

    /// The minutes of the step that has not ended, and the one before them. None if the range has no such step of several minutes.
    fn open_step(self, now: u32) -> Option<Self> {
        let start = now - now % self.width;
        (self.width > 1 && minute_of(self.to) >= start).then(|| Self {
            from: at(start.saturating_sub(1)),
            to: self.to,
            width: 1,
        })
    }

    /// The first minute of each stretch that a node has not recorded in full, given the time that it has sampled in each
    /// step. Its first step may begin with its first start, and the step of `now` has not ended.
    fn partial_steps(self, sampled_ms: &[(u32, u64)], now: u32) -> impl Iterator<Item = u32> {
        sampled_ms.array_windows().filter_map(move |&[(before, _), (minute, ms)]| {
            let ended = if minute.saturating_add(self.width) > now {
                minute.saturating_sub(self.width)
            } else {
                minute
            };
            let due_ms = 60_000 * u64::from(ended.saturating_sub(before));
            (ms + SAMPLE_JITTER_MS < due_ms).then_some(before.saturating_add(self.width))
        })
    }

    /// Seconds of a step.
    pub(super) fn seconds(&self) -> u64 {
        60 * u64::from(self.width)
    }

    /// Its fields, for an answer.
    pub(super) fn show(&self, points: usize) -> Period {
        Period {
            time_range: TimeRange { from: TimeMicros(self.from), to: TimeMicros(self.to) },
            bucket_minutes: self.width,
            point_count: points,
        }
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Period {
    time_range: TimeRange,
    bucket_minutes: u32,
    point_count: usize,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct TimeRange {
    from: TimeMicros,
    to: TimeMicros,
}

fn now() -> Micros {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Micros(i64::try_from(now.as_micros()).unwrap_or(i64::MAX))
}

/// Minutes of a step, by how long the whole is.
fn width(span_us: i64) -> u32 {
    let steps = [(1, 1), (6, 5), (24, 15), (7 * 24, 60)];
    let fitting = steps.into_iter().find(|(hours, _)| span_us <= hours * HOUR_US);
    fitting.map_or(360, |(_, width)| width)
}

fn minute_of(at: Micros) -> u32 {
    u32::try_from(at.0.max(0) / MINUTE_US).unwrap_or(u32::MAX)
}

/// The beginning of a step.
pub(super) fn at(minute: u32) -> Micros {
    Micros(i64::from(minute) * MINUTE_US)
}

/// The rows of one node.
#[derive(Debug)]
pub(super) struct Told {
    pub(super) server: String,
    pub(super) port: u16,
    /// By their first minute, oldest first.
    pub(super) rows: Vec<(u32, Row)>,
}

/// As another member writes it.
#[derive(Deserialize)]
struct Written {
    server: String,
    port: u16,
    rows: Vec<(u32, Vec<u64>)>,
    /// One for each row.
    disk: Vec<Vec<u64>>,
}

/// What queues did in a step, by its first minute.
pub(super) type QueueStep = (u32, BTreeMap<String, QueueRow>);

/// The queues of one node.
#[derive(Debug)]
pub(super) struct QueuesTold {
    pub(super) server: String,
    /// Oldest first.
    pub(super) steps: Vec<QueueStep>,
    /// The time that the node's samples cover in each step. A queue has a row only while it is used.
    sampled_ms: Vec<(u32, u64)>,
    /// The first minute of each stretch that the node has not recorded in full.
    partial: Vec<u32>,
    truncated: bool,
}

/// A queue's name and numbers.
type QueueWritten = (String, Vec<u64>);

/// As another member writes it.
#[derive(Deserialize)]
struct QueuesWritten {
    server: String,
    steps: Vec<(u32, Vec<QueueWritten>)>,
    #[serde(default, rename = "sampledMs")]
    sampled_ms: Vec<(u32, u64)>,
    #[serde(default)]
    partial: Vec<u32>,
    #[serde(default)]
    truncated: bool,
}

async fn own(call: &Call<'_>, range: Range) -> Result<Told, ApiError> {
    let Some(NodeHistory { rows, server, port, .. }) = call.options.history.get().cloned() else {
        return Ok(Told { server: String::new(), port: 0, rows: Vec::new() });
    };
    let read = tokio::task::spawn_blocking(move || rows.read(range.minutes(), range.width)).await;
    let rows = read.map_err(|_| ApiError::panicked())?;
    // Nobody needs a history: what cannot be read is as if it had not been written.
    let rows = rows.inspect_err(|error| debug!("cannot read the metrics history: {error}"));
    Ok(Told { server, port, rows: rows.unwrap_or_default() })
}

parameters!(pub(crate) RangeParameters {
    "from": String = "Start of the time range. Default: one hour before `to`",
    "to": String = "End of the time range. Default: now",
});

routes! {
    rows().await {
        access: ReadOnly, scope: Operator, effect: Reads, retry: Safe, locality: ThisNode, load: Light,
    }
    queue_rows().await {
        access: ReadOnly, scope: Tenant, effect: Reads, retry: Safe, locality: ThisNode, load: Light,
    }
}

/// Get this node's raw metrics history.
///
/// Nodes use this route to collect history from each other.
#[utoipa::path(
    get, path = "/api/v1/raft/history", tag = "analytics", operation_id = "NodeHistory",
    params(RangeParameters),
    responses(
        (status = 200, body = NodeHistoryResponse, description = "Rows in an internal format that only a node of the same build can read"),
        (status = 403, body = ErrorResponse, description = "`forbidden`: the request specifies a tenant, or the token lacks the required role"),
    ),
)]
async fn rows(call: &Call<'_>) -> Handled {
    let range = Range::of(call)?;
    let Told { server, port, rows } = own(call, range).await?;
    let response = NodeHistoryResponse {
        server,
        port,
        period: range.show(rows.len()),
        disk: rows
            .iter()
            .map(|(_, row)| row.disk().into_iter().flat_map(DiskUsage::values).collect())
            .collect(),
        rows: rows.iter().map(|(minute, row)| (*minute, row.values())).collect(),
    };
    call.respond(&response).await
}

#[derive(Serialize, ToSchema)]
pub(crate) struct NodeHistoryResponse {
    server: String,
    port: u16,
    #[serde(flatten)]
    period: Period,
    disk: Vec<Vec<u64>>,
    #[schema(value_type = Vec<Value>)]
    rows: Vec<(u32, Vec<u64>)>,
}

async fn own_queues(call: &Call<'_>, range: Range) -> Result<QueuesTold, ApiError> {
    let Some(NodeHistory { queues, server, .. }) = call.options.history.get().cloned() else {
        return Ok(QueuesTold {
            server: String::new(),
            steps: Vec::new(),
            sampled_ms: Vec::new(),
            partial: Vec::new(),
            truncated: false,
        });
    };
    let tenant = call.tenant.0.0;
    let read = move || {
        let (steps, truncated) = queues
            .map_or(Ok((Vec::new(), false)), |queues| queues.read(range.minutes(), range.width))?;
        let own = |(minute, rows)| {
            let rows = BTreeMap::into_iter(rows).filter(|((of, _), _)| *of == tenant);
            (minute, rows.map(|((_, queue), row)| (queue, row)).collect())
        };
        Ok::<_, std::io::Error>((steps.into_iter().map(own).collect::<Vec<QueueStep>>(), truncated))
    };
    let steps = tokio::task::spawn_blocking(read).await.map_err(|_| ApiError::panicked())?;
    let steps = steps.inspect_err(|error| debug!("cannot read the queue metrics history: {error}"));
    let (steps, truncated) = steps.unwrap_or((Vec::new(), true));
    let (sampled_ms, now) = (own_sampled_ms(call, range).await?, minute_of(now()));
    let mut partial: Vec<u32> = range.partial_steps(&sampled_ms, now).collect();
    if let Some(open) = range.open_step(now) {
        partial.extend(open.partial_steps(&own_sampled_ms(call, open).await?, now));
    }
    Ok(QueuesTold { server, steps, sampled_ms, partial, truncated })
}

async fn own_sampled_ms(call: &Call<'_>, range: Range) -> Result<Vec<(u32, u64)>, ApiError> {
    let rows = own(call, range).await?.rows.into_iter();
    Ok(rows.map(|(minute, row)| (minute, row.count(Count::SampledMs))).collect())
}

/// This node's samples of the backlog in the last hour.
pub(super) async fn backlog(
    call: &Call<'_>,
    queue: Option<String>,
) -> Result<Vec<(u32, u64)>, ApiError> {
    let Some(queues) = call.options.history.get().and_then(|it| it.queues.clone()) else {
        return Ok(Vec::new());
    };
    let (minute, tenant) = (minute_of(now()), call.tenant.0.0);
    let read =
        tokio::task::spawn_blocking(move || queues.backlog(minute, tenant, queue.as_deref()));
    let samples = read.await.map_err(|_| ApiError::panicked())?;
    Ok(samples
        .inspect_err(|error| debug!("cannot read the backlog history: {error}"))
        .unwrap_or_default())
}

/// Get this node's raw queue history.
///
/// Nodes use this route to collect history from each other.
#[utoipa::path(
    get, path = "/api/v1/raft/history/queues", tag = "analytics", operation_id = "QueueHistory",
    params(RangeParameters),
    responses((status = 200, body = QueueHistoryResponse, description = "The first minute and the per-queue counters of each interval. The format differs between versions")),
)]
async fn queue_rows(call: &Call<'_>) -> Handled {
    let range = Range::of(call)?;
    let QueuesTold { server, steps, sampled_ms, partial, truncated } =
        own_queues(call, range).await?;
    let values = |(queue, row): (String, QueueRow)| (queue, row.values());
    let response = QueueHistoryResponse {
        server,
        period: range.show(steps.len()),
        truncated,
        sampled_ms,
        partial,
        steps: steps
            .into_iter()
            .map(|(minute, rows)| (minute, rows.into_iter().map(values).collect()))
            .collect(),
    };
    call.respond(&response).await
}

#[derive(Serialize, ToSchema)]
pub(crate) struct QueueHistoryResponse {
    server: String,
    #[serde(flatten)]
    period: Period,
    #[serde(skip_serializing_if = "Not::not")]
    truncated: bool,
    #[serde(rename = "sampledMs")]
    #[schema(value_type = Vec<Value>)]
    sampled_ms: Vec<(u32, u64)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    partial: Vec<u32>,
    #[schema(value_type = Vec<Value>)]
    steps: Vec<(u32, Vec<QueueWritten>)>,
}

/// The rows of all members that answer soon, this one first.
pub(super) async fn gather(call: &Call<'_>, range: Range) -> Result<(Vec<Told>, Gaps), ApiError> {
    let mut told = vec![own(call, range).await?];
    let (others, gaps) =
        ask_others(call, range, ("/api/v1/raft/history", ROWS_BYTES_MAX), read).await?;
    told.extend(others);
    Ok((told, gaps))
}

/// The same of the rows of queues.
pub(super) async fn gather_queues(
    call: &Call<'_>,
    range: Range,
) -> Result<(Vec<QueuesTold>, Gaps), ApiError> {
    let mut told = vec![own_queues(call, range).await?];
    let path = ("/api/v1/raft/history/queues", QUEUES_BYTES_MAX);
    let (others, mut gaps) = ask_others(call, range, path, read_queues).await?;
    told.extend(others);
    gaps.truncated = told.iter().any(|told| told.truncated);
    let partial: BTreeSet<_> = told.iter().flat_map(|node| &node.partial).collect();
    gaps.partial_from = partial.into_iter().map(|minute| TimeSeconds(at(*minute))).collect();
    Ok((told, gaps))
}

/// What the other members say about a time, in the order of their numbers; those that do not say it soon are left out.
async fn ask_others<T: Send + 'static>(
    call: &Call<'_>,
    range: Range,
    (path, bytes_max): (&str, usize),
    read: fn(&[u8]) -> Result<T, String>,
) -> Result<(Vec<T>, Gaps), ApiError> {
    let mut gaps = Gaps::default();
    let Some(members) = call.node()?.cluster.members() else { return Ok((Vec::new(), gaps)) };
    let mut path = format!("{path}?from=").into_bytes();
    time::iso6(&mut path, range.from);
    path.extend_from_slice(b"&to=");
    time::iso6(&mut path, range.to);
    let path = String::from_utf8_lossy(&path).into_owned();
    let mut asked = JoinSet::new();
    for member in members.members.into_iter().filter(|member| member.node != members.node) {
        let (peers, headers, path) = (call.peers.clone(), call.headers.clone(), path.clone());
        asked.spawn(async move {
            let Member { node, http, .. } = member;
            let told = peers.ask(&headers, &http, &path, bytes_max).await;
            let told = told.and_then(|told| read(&told));
            (
                node,
                told.inspect_err(|error| {
                    debug!("cannot get the metrics history of node {node}: {error}");
                })
                .ok(),
            )
        });
    }
    let mut others = Vec::new();
    while let Some(answer) = asked.join_next().await {
        let (node, answer) = answer.map_err(|_| ApiError::panicked())?;
        gaps.nodes.extend(answer.is_none().then_some(node));
        others.extend(answer.map(|answer| (node, answer)));
    }
    others.sort_by_key(|(node, _)| *node);
    Ok((others.into_iter().map(|(_, told)| told).collect(), gaps))
}

fn read_queues(text: &[u8]) -> Result<QueuesTold, String> {
    let QueuesWritten { server, steps, sampled_ms, partial, truncated } =
        serde_json::from_slice(text).map_err(|error| error.to_string())?;
    let row = |(queue, values): QueueWritten| Some((queue, QueueRow::from_values(&values)?));
    let step = |(minute, rows): (u32, Vec<_>)| (minute, rows.into_iter().filter_map(row).collect());
    let steps = steps.into_iter().map(step).collect();
    Ok(QueuesTold { server, steps, sampled_ms, partial, truncated })
}

fn read(text: &[u8]) -> Result<Told, String> {
    let Written { server, port, rows, disk } =
        serde_json::from_slice(text).map_err(|error| error.to_string())?;
    let mut disk = disk.iter();
    let row = |(minute, values): (u32, Vec<u64>)| {
        let usage = disk.next().and_then(|values| DiskUsage::from_values(values));
        Some((minute, Row::from_values(&values)?.with_disk(usage)))
    };
    Ok(Told { server, port, rows: rows.into_iter().filter_map(row).collect() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longer_the_time_the_wider_the_steps() {
        let hours = |hours: i64| width(hours * HOUR_US);
        assert_eq!([1, 2, 6, 7, 24, 25, 168, 169].map(hours), [1, 5, 5, 15, 15, 60, 60, 360]);
    }

    #[test]
    fn a_step_is_partial_if_a_node_has_missed_some_of_it() {
        let range = Range { from: at(0), to: at(20), width: 1 };
        let partial = |rows: &[(u32, u64)]| range.partial_steps(rows, 20).collect::<Vec<_>>();
        assert_eq!(partial(&[(17, 9_000), (18, 61_000), (19, 59_000), (20, 1_000)]), [0; 0]);
        assert_eq!(partial(&[(5, 60_000), (6, 8_000), (7, 60_000), (10, 60_000)]), [6, 8]);
        assert_eq!(partial(&[(18, 60_000), (20, 1_000)]), [19]);
        // A long interval between samples leaves nothing out.
        assert_eq!(partial(&[(4, 300_000), (9, 300_000)]), [0; 0]);
    }

    #[test]
    fn the_step_that_has_not_ended_is_examined_by_the_minute() {
        let range = Range { from: at(0), to: at(63), width: 5 };
        let open = range.open_step(63).unwrap();
        assert_eq!((open.minutes(), open.width), ((59, 63), 1));
        let minutes = [(59, 60_000), (60, 60_000), (61, 20_000), (62, 60_000)];
        assert_eq!(open.partial_steps(&minutes, 63).collect::<Vec<_>>(), [61]);
        assert!(range.open_step(65).is_none() && open.open_step(63).is_none());
    }

    #[test]
    fn rows_of_another_build_are_left_out() {
        let values: Vec<String> = Row::of(&[], &[]).values().iter().map(u64::to_string).collect();
        let text = format!(
            r#"{{"server":"a","port":1,"more":0,"disk":[],"rows":[[5,[{}]],[6,[1,2]]]}}"#,
            values.join(",")
        );
        let told = read(text.as_bytes()).unwrap();
        assert_eq!((told.rows.len(), told.rows[0].0, &*told.server), (1, 5, "a"));
        assert!(read(b"[]").is_err());
    }
}
