//! `GET /api/v1/resources/keys`. The leader serves it, because only it sees pops and refusals.

use std::borrow::Cow;
use std::ops::Not;

use queen_access::Scoped;
use queen_api::{KeyOrder, KeyQuery, KeyRow};
use queen_http_core::blocker::LastError;
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::routes;
use queen_http_core::scope::{self, Purpose, ScopeFields, ScopeParameters};
use queen_http_core::shared::count;
use queen_http_core::warning::{clamp, quoted};
use queen_http_core::wire::{ErrorResponse, TimeMicros};
use queen_record::ids::Tenant;
use serde::Serialize;
use utoipa::ToSchema;

use crate::activity::{Reason, explained, unpolled};
use crate::workers::Busy;

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;

routes! {
    keys().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: Leader, load: HeavyRead,
    }
}

/// List customer keys with their backlogs.
///
/// Lists the [customer keys](keys.md) of the queues whose limits have a separator. `reason`, `explanation` and `until` are those that
/// `partition-lag` gives for the key's most urgent backlog, which `partition` and `consumerGroup` name. A token with grants sees
/// only the partitions and groups that it may read or consume.
#[utoipa::path(
    get, path = "/api/v1/resources/keys", tag = "consumer groups", operation_id = "QueueKeys",
    params(
        ("queue" = Option<String>, Query, description = "Filter by queue"),
        ("consumerGroup" = Option<String>, Query, description = "Count only this group's backlogs"),
        ScopeParameters,
        ("partitions" = Option<bool>, Query, description = "Also list the partitions that need attention in queues without a separator. Their `separator` is empty. Default: false"),
        ("search" = Option<String>, Query, description = "Text that the customer key contains, in any case"),
        ("sort" = Option<String>, Query, description = "`attention` (the default), `backlog`, `wait`, `share` or `key`"),
        ("limit" = Option<i64>, Query, description = "Page size, 1 to 1000. Default: 100"),
        ("offset" = Option<i64>, Query, description = "Number of rows to skip"),
    ),
    responses(
        (status = 200, body = QueueKeys<'static>, description = "One page of customer keys"),
        (status = 400, body = ErrorResponse, description = "Invalid parameter, or the queue has no separator"),
        (status = 404, body = ErrorResponse, description = "The queue does not exist"),
    ),
)]
async fn keys(call: &Call<'_>) -> Handled {
    let owned = |name| call.query.filled(name).map(|text| text.map(Cow::into_owned));
    let (queue, group) = (owned("queue")?, owned("consumerGroup")?);
    let has_partitions = call.query.boolean("partitions")?.unwrap_or(false);
    if let Some(queue) = &queue
        && scope::separator(call, queue)?.is_none()
        && !has_partitions
    {
        return Err(ApiError::bad_request(
            "the queue has no keys, because its limits have no perKey.separator: set one \
             (queen limits set QUEUE --separator /), or list its partitions with partition-lag \
             (queen lag)",
        ));
    }
    let names = (queue.as_deref(), group.as_deref());
    let partitions = ScopeFields::of_query(call)?.resolve(call, names, Purpose::Watch)?;
    let limit = call.query.integer("limit")?.map_or(LIMIT_DEFAULT, count);
    let offset = call.query.integer("offset")?.map_or(0, count);
    let query = KeyQuery {
        tenant: call.tenant,
        queue,
        group,
        partitions,
        search: owned("search")?,
        has_partitions,
        order: order(owned("sort")?.as_deref())?,
        offset,
        limit: clamp("limit", limit, 1, LIMIT_MAX),
        ..KeyQuery::default()
    };
    let api = call.api()?;
    let page = api.keys(query).await?;
    let waiting = page.rows.iter().filter_map(|row| unpolled(row.lag.as_ref()?));
    let busy = Busy::read(call, waiting.collect()).await;
    call.respond(&QueueKeys {
        keys: page.rows.iter().map(|row| QueueKey::of(api, call.tenant, row, &busy)).collect(),
        total: page.total,
        truncated: offset.saturating_add(page.rows.len()) < page.total,
        incomplete: page.is_incomplete,
        stats_age: page.age_seconds,
        keyless_spread_queues: page.keyless_spread_queues.iter().map(|name| &**name).collect(),
    })
    .await
}

fn order(name: Option<&str>) -> Result<KeyOrder, ApiError> {
    match name {
        None | Some("attention") => Ok(KeyOrder::Attention),
        Some("backlog") => Ok(KeyOrder::Backlog),
        Some("wait") => Ok(KeyOrder::Wait),
        Some("share") => Ok(KeyOrder::Share),
        Some("key") => Ok(KeyOrder::Name),
        Some(other) => Err(ApiError::bad_request(format!(
            "sort must be attention, backlog, wait, share or key, got {}",
            quoted(other)
        ))),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueKeys<'a> {
    keys: Vec<QueueKey<'a>>,
    total: usize,
    /// Whether more pages follow.
    truncated: bool,
    /// Whether a queue has more than 200,000 keys. Of the others, only those that are held or failing are listed.
    incomplete: bool,
    /// The age of the figures, in seconds. Those of a large queue come from a count in the background.
    stats_age: u64,
    /// The queues that have recent `spread` jobs without a key, beside other keys. Each partition
    /// of such jobs counts as a key, so give them one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keyless_spread_queues: Vec<&'a str>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueKey<'a> {
    queue: &'a str,
    key: &'a str,
    separator: &'a str,
    partitions: u64,
    held_partitions: u64,
    /// In the order `attention`, keys with dead letters follow those that need attention.
    dead_letters: u64,
    /// The sum of each partition's largest backlog, including `inFlight`.
    backlog: u64,
    in_flight: u64,
    oldest_wait_seconds: u64,
    /// Whether the key is held, failing, delayed by a consumer, at its cap, filling its queue,
    /// or had a push refused in the last minute. A retry does not count if most of its recent attempts have succeeded.
    needs_attention: bool,
    /// Whether one pause covers the whole key, for `consumerGroup`.
    paused: bool,
    /// Null without a backlog.
    #[schema(required, inline)]
    reason: Option<Reason>,
    #[schema(required)]
    explanation: Option<String>,
    #[schema(required)]
    until: Option<TimeMicros>,
    #[schema(required)]
    consumer_group: Option<&'a str>,
    #[schema(required)]
    partition: Option<&'a str>,
    /// The latest failure among its pending messages.
    #[schema(required)]
    last_error: Option<LastError>,
    /// The key's own rate for `consumerGroup`, like `maxInFlight`.
    #[schema(required)]
    rate_per_second: Option<f64>,
    #[schema(required)]
    max_in_flight: Option<u32>,
    #[schema(required)]
    max_backlog: Option<u64>,
    /// When a cap or quota last refused a push. The leader remembers the last 1,000 partitions.
    #[schema(required)]
    last_refused_at: Option<TimeMicros>,
    /// While the cap of the whole queue refuses pushes: the key that fills it, in its own row and
    /// in the rows of refused keys. Null for a token that sees only a part of the queue.
    #[schema(required)]
    queue_filled_by: Option<&'a str>,
    /// Its part of the time for which workers held leases of the queue, from 0 to 1, as a moving
    /// average over a minute. Null without leases, or for a token that sees only a part of the queue.
    #[schema(required)]
    worker_share: Option<f64>,
    /// How long one of its messages is usually leased. Null unless this leader has measured it recently.
    #[schema(required)]
    job_seconds: Option<f64>,
    /// The share of `recentAttempts` that has failed, from 0 to 1, in the group where that is highest. Null without any.
    #[schema(required)]
    failure_rate: Option<f64>,
    /// The attempts that this leader remembers, at most 32. A batch of one partition is one attempt.
    recent_attempts: u32,
    /// Present if `reason` is `no_consumer` because the workers are running other jobs.
    #[serde(skip_serializing_if = "Not::not")]
    workers_busy: bool,
}

impl<'a> QueueKey<'a> {
    fn of(api: Scoped<'_>, tenant: Tenant, row: &'a KeyRow, busy: &Busy) -> Self {
        let mut workers_busy = false;
        let (reason, until, explanation) = match &row.lag {
            Some(lag) => {
                let lag = explained(api, tenant, lag, busy);
                workers_busy = lag.workers_busy;
                (Some(lag.reason), lag.until, Some(lag.explanation))
            }
            None if row.backlog > 0 => {
                (Some(Reason::NoConsumer), None, Some("No consumer group reads it.".to_owned()))
            }
            None => (None, None, None),
        };
        let is_full = row.limits.limit.max_backlog.is_some_and(|cap| row.backlog >= cap);
        let notes = [
            (row.has_other_groups, " Other groups have a backlog too, and the largest is shown."),
            (is_full, " The backlog is at its cap, so pushes are refused."),
        ];
        let notes = notes.into_iter().filter_map(|(applies, note)| applies.then_some(note));
        let explanation = explanation.map(|text| notes.fold(text, |text, note| text + note));
        let cause = row.queue_filled_by.as_ref().map(|key| {
            if *key == row.key {
                "Its backlog fills the queue's cap, so pushes of other customers are refused."
                    .to_owned()
            } else {
                format!("The backlog of customer key {} fills the queue's cap.", quoted(key))
            }
        });
        let (failed, attempts) = (row.attempts.failed(), row.attempts.count());
        let failing = (row.attempts.is_failing() && row.needs_attention)
            .then(|| format!("{failed} of its last {attempts} attempts have failed."));
        let explanation =
            explanation.into_iter().chain(failing).chain(cause).reduce(|a, b| format!("{a} {b}"));
        Self {
            queue: &row.queue,
            key: &row.key,
            separator: &row.separator,
            partitions: row.partitions,
            held_partitions: row.held,
            dead_letters: row.dead_letters,
            backlog: row.backlog,
            in_flight: row.in_flight,
            oldest_wait_seconds: row.wait_seconds,
            needs_attention: row.needs_attention,
            paused: row.is_paused,
            reason,
            explanation,
            until,
            consumer_group: row.lag.as_ref().map(|lag| &*lag.group),
            partition: row.lag.as_ref().map(|lag| &*lag.partition),
            last_error: row.failure.as_ref().map(LastError::of),
            rate_per_second: row.limits.limit.rate_per_second,
            max_in_flight: row.limits.limit.max_in_flight,
            max_backlog: row.limits.limit.max_backlog,
            last_refused_at: row.refused_at.map(TimeMicros),
            queue_filled_by: row.queue_filled_by.as_deref(),
            worker_share: row.worker_share.map(|share| (share * 1e4).round() / 1e4),
            job_seconds: row.job_time.map(|time| (time.as_secs_f64() * 1e6).round() / 1e6),
            failure_rate: (failed * 10_000).checked_div(attempts).map(|it| f64::from(it) / 1e4),
            recent_attempts: attempts,
            workers_busy,
        }
    }
}
