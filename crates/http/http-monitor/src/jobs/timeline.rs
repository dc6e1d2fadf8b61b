//! The entries of a job's timeline: the broker's events, gaps, and the application's traces.

use queen_api::{JobEvent, JobEventKind};
use queen_http_core::error::ApiError;
use queen_http_core::wire::{Payload, TimeMicros};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct JobEventRow<'a> {
    /// See [the timeline](timeline.md).
    #[serde(rename = "type")]
    kind: &'static str,
    at: TimeMicros,
    /// A sentence to show, for any `type`.
    text: String,
    #[schema(required)]
    consumer_group: Option<&'a str>,
    #[schema(required)]
    worker: Option<String>,
    #[schema(required)]
    offset: Option<u64>,
    /// The delivery, counting those that were no failures, such as key delays.
    #[schema(required)]
    attempt: Option<u32>,
    /// `cancellation` or `removal`, if the delivery ended after that.
    #[schema(required)]
    after: Option<&'a str>,
    #[schema(required)]
    error: Option<&'a str>,
    #[schema(required)]
    retry_at: Option<TimeMicros>,
    /// In a gap, the number of attempts from `attempt` on that have no event.
    #[schema(required)]
    missing: Option<u32>,
    /// That of a trace.
    #[schema(required)]
    event_type: Option<String>,
    data: Payload<'a>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredTrace<'a> {
    event_type: Option<String>,
    worker: Option<String>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
}

pub(super) fn row(event: &JobEvent) -> Result<JobEventRow<'_>, ApiError> {
    let trace = event.trace.as_deref().map(serde_json::from_slice::<StoredTrace<'_>>);
    let trace = trace.transpose().map_err(|_| ApiError::panicked())?.unwrap_or_default();
    Ok(JobEventRow {
        kind: event.kind.name(),
        at: TimeMicros(event.at),
        text: trace.event_type.as_ref().map_or_else(|| text(event), |it| format!("Trace: {it}")),
        consumer_group: event.group.as_deref(),
        worker: event.worker.clone().or(trace.worker),
        offset: event.offset.map(|offset| offset.0),
        attempt: event.attempt,
        after: event.after.as_deref(),
        error: event.error.as_deref(),
        retry_at: event.retry_at.map(TimeMicros),
        missing: event.missing,
        event_type: trace.event_type,
        data: Payload(trace.data.map_or("null", RawValue::get).as_bytes()),
    })
}

fn text(event: &JobEvent) -> String {
    let delivery = event.attempt.map_or("A delivery".to_owned(), |it| format!("Delivery {it}"));
    let what = match event.kind {
        JobEventKind::Failed if event.after.is_some() => {
            format!("{delivery} failed after its cancellation")
        }
        JobEventKind::Retried if event.after.is_some() => {
            format!("{delivery} was returned after its cancellation")
        }
        JobEventKind::Failed => match event.failures.filter(|it| Some(*it) != event.attempt) {
            Some(failures) => format!("{delivery} failed (failure {failures})"),
            None => format!("{delivery} failed"),
        },
        JobEventKind::Retried => format!("{delivery} asked for a retry (not a failure)"),
        JobEventKind::LeaseExpired => format!("{delivery} ended with an expired lease"),
        JobEventKind::Completed => match &event.after {
            Some(end) => {
                format!("{delivery} completed after its {end}, and its writes were committed")
            }
            None => format!("{delivery} completed"),
        },
        JobEventKind::DeadLettered => "Became a dead letter".to_owned(),
        JobEventKind::Dropped => "Dropped without a dead letter".to_owned(),
        JobEventKind::Replayed => match event.offset.zip(event.copy) {
            Some((from, to)) => format!("Its dead letter was replayed, from offset {from} to {to}"),
            None => "Its dead letter was replayed".to_owned(),
        },
        JobEventKind::Gap => match event.attempt.zip(event.missing) {
            Some((first, missing @ 2..)) => {
                let last = first.saturating_add(missing - 1);
                format!("Deliveries {first} to {last} are not recorded")
            }
            _ => format!("{delivery} is not recorded"),
        },
        kind @ JobEventKind::Trace => kind.name().to_owned(),
    };
    match event.error.as_deref() {
        None | Some("") => format!("{what}."),
        Some(error) => format!("{what}: {error}"),
    }
}
