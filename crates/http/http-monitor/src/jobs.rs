//! `GET /api/v1/jobs`. The leader serves it, because only it sees pops and reached limits.

mod groups;
mod timeline;

use std::borrow::Cow;

use queen_access::Scoped;
use queen_api::{DuplicateOf, JobCursor, JobMatch, JobQuery, QUEUE_MODE};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::job_fields::JobBatch;
use queen_http_core::scope::{Purpose, ScopeFields, ScopeParameters};
use queen_http_core::shared::{MessageStatus, shown_status};
use queen_http_core::wire::{ErrorResponse, Id, TimeMicros};
use queen_http_core::{routes, warning};
use queen_model::RefusalKind;
use queen_record::ids::{Micros, PartitionId};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::activity::time;
use crate::workers::Busy;
use groups::JobGroupRow;
use timeline::JobEventRow;

routes! {
    find().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: Leader, load: HeavyRead,
    }
}

/// Look up a job.
///
/// Lists every timer, message and dead letter with an ID, with its [state](jobs.md) for each
/// consumer group and its timeline. If there is none, the job was never pushed or is no longer
/// stored. A token with grants gets the queues, partitions and groups that it may read.
///
/// One request scans at most 262,144 messages or 4,096 partitions, so it can return no matches
/// although more follow. Repeat it with `cursor` until `nextCursor` is null. The sum of `scanned`
/// divided by `total`, which only the first response has, is the progress.
#[utoipa::path(
    get, path = "/api/v1/jobs", tag = "messages", operation_id = "Job",
    params(
        ("transactionId" = String, Query, description = "Exact transaction ID, the `txn` of a timer, the name of a schedule, or the ID of a Celery task. If none matches, the timer key of a pending timer"),
        ("queue" = Option<String>, Query, description = "Filter by queue"),
        ScopeParameters,
        ("consumerGroup" = Option<String>, Query, description = "Filter by consumer group"),
        ("cursor" = Option<String>, Query, description = "`nextCursor` of the previous response"),
    ),
    responses(
        (status = 200, body = JobsResponse<'static>, description = "The matches of one step"),
        (status = 400, body = ErrorResponse, description = "`transactionId` is missing, or a parameter is invalid"),
        (status = 404, body = ErrorResponse, description = "`key` is given, and the queue does not exist"),
    ),
)]
async fn find(call: &Call<'_>) -> Handled {
    let owned = |name| call.query.filled(name).map(|text| text.map(Cow::into_owned));
    let mut query = JobQuery {
        tenant: call.tenant,
        transaction_id: owned("transactionId")?
            .ok_or_else(|| ApiError::bad_request("transactionId is required"))?,
        queue: owned("queue")?,
        group: owned("consumerGroup")?,
        cursor: owned("cursor")?.as_deref().map(parse_cursor).transpose()?,
        ..JobQuery::default()
    };
    let names = (query.queue.as_deref(), query.group.as_deref());
    query.scope = ScopeFields::of_query(call)?.resolve(call, names, Purpose::Read)?;
    let api = call.api()?;
    let page = api.find_job(query.clone()).await?;
    let busy = Busy::read(call, page.jobs.iter().flat_map(groups::unpolled).collect()).await;
    let jobs =
        page.jobs.iter().map(|job| row(api, &query, job, &busy)).collect::<Result<_, _>>()?;
    call.respond(&JobsResponse {
        jobs,
        scanned: page.scanned,
        total: page.total,
        next_cursor: page.next.as_ref().map(cursor_text),
    })
    .await
}

/// The fields of [`JobCursor`]. The last two are left out if possible, because 0.5 refuses them.
#[derive(Serialize, Deserialize)]
struct CursorFields(
    String,
    Option<String>,
    u64,
    Option<u64>,
    bool,
    #[serde(default, skip_serializing_if = "Option::is_none")] Option<(Option<i64>, bool)>,
);

/// JSON, because a queue's name and a timer's key can contain any separator.
fn cursor_text(cursor: &JobCursor) -> String {
    let JobCursor { queue, timer, partition, below, has_matched, .. } = cursor.clone();
    let more = (cursor.traces_until.map(|at| at.0), cursor.skips_timer_key);
    let more = (more != (None, false)).then_some(more);
    serde_json::json!(CursorFields(queue, timer, partition.0, below, has_matched, more)).to_string()
}

fn parse_cursor(text: &str) -> Result<JobCursor, ApiError> {
    let CursorFields(queue, timer, partition, below, has_matched, more) =
        serde_json::from_str(text).map_err(|_| {
            let text = warning::quoted(text);
            ApiError::bad_request(format!("invalid cursor {text}: use the previous nextCursor"))
        })?;
    let (traces_until, skips_timer_key) = more.unwrap_or_default();
    Ok(JobCursor {
        queue,
        timer,
        partition: PartitionId(partition),
        below,
        has_matched,
        traces_until: traces_until.map(Micros),
        skips_timer_key,
    })
}

fn row<'a>(
    api: Scoped<'_>,
    query: &'a JobQuery,
    job: &'a JobMatch,
    busy: &Busy,
) -> Result<JobRow<'a>, ApiError> {
    let timer = job.timer.as_ref();
    let own_id = timer.map(|timer| &timer.transaction_id).or(job.transaction_id.as_ref());
    // An earlier batch can have had the same ID.
    let batch = job.stamp.batch.and_then(|id| api.batch(query.tenant, id));
    let batch = batch.filter(|it| {
        job.stamp.message_id == Some(it.message_id) || job.created.is_none_or(|at| at >= it.opened)
    });
    let awaits_batch = batch.as_ref().is_some_and(|it| it.finished.is_none()) && timer.is_some();
    let (source, status) = match job.status {
        Some(status) => (Source::Message, Status::Message(shown_status(status))),
        None if timer.is_some() => (Source::Timer, Status::Absent(Absent::Scheduled)),
        None if job.dead_letters.is_empty() => (Source::History, Status::Absent(Absent::NotStored)),
        None => (Source::DeadLetter, Status::Message(MessageStatus::DeadLetter)),
    };
    Ok(JobRow {
        queue: &job.queue,
        partition: &job.partition,
        partition_id: job.partition_uuid.map(Id),
        transaction_id: own_id.unwrap_or(&query.transaction_id),
        message_id: job.stamp.message_id.map(Id),
        kind: job.stamp.kind.as_deref(),
        batch: batch.map(JobBatch::from),
        source,
        status,
        explanation: explanation(job, awaits_batch),
        offset: job.offset.map(|offset| offset.0),
        created_at: job.created.map(TimeMicros),
        scheduled_for: timer.map(|timer| TimeMicros(timer.due)),
        timer_key: timer.and_then(|timer| timer.key.as_deref()),
        warning: timer.and_then(|timer| {
            timer.held_by.map(cap_warning).or(timer.duplicate_of.map(duplicate_warning))
        }),
        groups: groups::rows(api, query.tenant, job, busy),
        timeline: job.timeline.iter().map(timeline::row).collect::<Result<_, _>>()?,
        timeline_enabled: job.records_events,
    })
}

fn explanation(job: &JobMatch, awaits_batch: bool) -> String {
    match (&job.timer, job.replay_for.as_deref()) {
        (Some(timer), _) if awaits_batch => {
            format!("It runs when its batch has finished, at the latest at {}.", time(timer.due))
        }
        (Some(timer), _) => format!("Scheduled for {}.", time(timer.due)),
        _ if job.status.is_none() && job.dead_letters.is_empty() => {
            "The message is no longer stored. A job that is removed while running may have taken \
             effect."
                .to_owned()
        }
        _ if job.status.is_none() => "The message is no longer stored.".to_owned(),
        _ if job.stamp.is_failure_job => {
            "The failure job of a dead letter with this ID.".to_owned()
        }
        (_, Some(QUEUE_MODE)) => "A replay for the consumers without a group.".to_owned(),
        (_, Some(group)) => format!("A replay for the group {group}."),
        _ if job.groups.is_empty() => {
            "No consumer group in this lookup reads its partition.".to_owned()
        }
        _ => String::new(),
    }
}

fn cap_warning(cap: RefusalKind) -> String {
    let cap = match cap {
        RefusalKind::BacklogFull { is_whole_queue: true, .. } => {
            "its queue is at its cap (maxBacklog)"
        }
        RefusalKind::BacklogFull { .. } => "its customer key is at its cap (maxBacklog)",
        _ => "its tenant is at its quota",
    };
    format!("This timer is due, but {cap}. It fires when there is room.")
}

fn duplicate_warning(original: DuplicateOf) -> String {
    let cause = match original {
        DuplicateOf::Message(at) => format!("a message with its ID was pushed at {}", time(at)),
        DuplicateOf::Timer(at) => format!("another timer pushes its ID at {}", time(at)),
        DuplicateOf::Unchecked => {
            return "The partition has too many recent messages to tell whether deduplication \
                    drops this timer's message."
                .to_owned();
        }
    };
    format!(
        "Deduplication will drop this timer's message: {cause}. If it is another job, schedule it \
         with another ID."
    )
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct JobsResponse<'a> {
    jobs: Vec<JobRow<'a>>,
    scanned: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    total: Option<u64>,
    #[schema(required)]
    next_cursor: Option<String>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct JobRow<'a> {
    queue: &'a str,
    partition: &'a str,
    #[schema(required)]
    partition_id: Option<Id>,
    transaction_id: &'a str,
    #[schema(required)]
    message_id: Option<Id>,
    /// The header `kind`.
    #[schema(required)]
    kind: Option<&'a str>,
    /// For the finishing job of a batch, and for a part.
    #[serde(skip_serializing_if = "Option::is_none")]
    batch: Option<JobBatch>,
    #[schema(inline)]
    source: Source,
    /// A message status, `scheduled` or `not_stored`.
    #[schema(value_type = String)]
    status: Status,
    explanation: String,
    #[schema(required)]
    offset: Option<u64>,
    #[schema(required)]
    created_at: Option<TimeMicros>,
    #[schema(required)]
    scheduled_for: Option<TimeMicros>,
    #[schema(required)]
    timer_key: Option<&'a str>,
    /// Set if a cap keeps a due timer back, or if deduplication will drop a timer's message.
    #[schema(required)]
    warning: Option<String>,
    groups: Vec<JobGroupRow<'a>>,
    /// Oldest first. The copy of a replay takes over the entries of the group that failed.
    timeline: Vec<JobEventRow<'a>>,
    /// The queue option `timeline`.
    timeline_enabled: bool,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Source {
    Message,
    Timer,
    DeadLetter,
    History,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Status {
    Message(MessageStatus),
    Absent(Absent),
}

/// Why there is no message.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Absent {
    Scheduled,
    NotStored,
}
