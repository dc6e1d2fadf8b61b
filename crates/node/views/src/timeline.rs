//! The events of jobs in the trace queue: their stored form, and the timeline of one job.

use std::collections::{BTreeMap, BTreeSet};

use queen_api::{CallError, JobEvent, JobEventKind, TraceQuery, TracesOf};
use queen_planner::consume::DeliveryEvent;
use queen_qlog::{SeqRange, StoredRecord};
use queen_record::hash::tx_hash;
use queen_record::ids::{EntryIndex, Micros, Offset, PartitionId, Tenant, TxHash};
use serde::Deserialize;
use serde_json::json;

use crate::stored::{check_missing, is_retained, message_at, record_at};
use crate::trace_queue::{event_id, event_lane, keeper};
use crate::{Views, traces};

/// A timeline has at most this many of the newest events, and as many traces.
const ROWS_MAX: usize = 500;

/// An event as a message of the trace queue.
#[derive(Debug)]
pub struct EncodedEvent {
    /// The tenant of the job.
    pub tenant: Tenant,
    /// The partition of the job.
    pub subject: PartitionId,
    /// The partition of the trace queue.
    pub lane: String,
    /// Its transactionId there.
    pub id: String,
    /// Its payload.
    pub body: String,
}

/// Every release ignores the fields that it does not know.
#[derive(Deserialize)]
struct Body {
    kind: String,
    at: i64,
    group: String,
    offset: Option<u64>,
    attempt: Option<u32>,
    worker: Option<String>,
    error: Option<String>,
    retry_at: Option<i64>,
    failures: Option<u32>,
    copy: Option<u64>,
    after: Option<String>,
}

/// Encodes the events whose partitions exist, and whose messages can still be identified.
pub fn encode(views: &Views, events: &[DeliveryEvent]) -> Result<Vec<EncodedEvent>, CallError> {
    let mut encoded = Vec::with_capacity(events.len());
    let mut record = None;
    for event in events {
        let Some(hash) = hash_of(views, event, &mut record)? else { continue };
        let state = views.state.read();
        let Some(row) = state.partition(event.partition) else { continue };
        let Some(queue) = state.queue_by_number(row.queue) else { continue };
        // An erasure finds it by the two names, like a trace.
        let body = json!({
            "queue_name": &*queue.name,
            "partition_name": state.partition_name(row),
            "kind": event.kind.name(),
            "at": event.at.0,
            "group": &*event.group,
            "offset": event.offset.map(|offset| offset.0),
            "attempt": event.attempt,
            "worker": event.worker.as_deref(),
            // The whole event is encrypted.
            "error": event.error.as_deref().map(|it| views.reader.vault().shown_error(it)),
            "retry_at": event.retry_at.map(|at| at.0),
            "failures": event.failures,
            "copy": event.copy.map(|offset| offset.0),
            "after": event.after,
        });
        let tenant = queue.tenant;
        drop(state);
        encoded.push(EncodedEvent {
            tenant,
            subject: event.partition,
            lane: event_lane(hash),
            id: event_id(event.partition, hash),
            body: body.to_string(),
        });
    }
    Ok(encoded)
}

/// `last` keeps the record that was read last, because the events of a batch follow each other.
fn hash_of(
    views: &Views,
    event: &DeliveryEvent,
    last: &mut Option<(PartitionId, StoredRecord)>,
) -> Result<Option<TxHash>, CallError> {
    let (None, Some(offset)) = (event.hash, event.offset) else { return Ok(event.hash) };
    let id = event.partition;
    let find = |(of, record): &(PartitionId, StoredRecord)| {
        let index = usize::try_from(offset.0.checked_sub(record.base.0)?).ok()?;
        record.hashes.as_chunks::<16>().0.get(index).filter(|_| *of == id).copied().map(TxHash)
    };
    let is_stored =
        || is_retained(views, id, offset.0) || views.state.read().is_cancelled(id, offset);
    if last.as_ref().and_then(find).is_none() && is_stored() {
        let route = {
            let state = views.state.read();
            state.partition(id).and_then(|row| Some(state.queue_by_number(row.queue)?.route))
        };
        let Some(route) = route else { return Ok(None) };
        let log = views.reader.qlog().log_of(route, Some(id));
        *last = record_at(views, log, id, offset)?.map(|read| (id, read.record));
    }
    Ok(last.as_ref().and_then(find))
}

/// Those of the partitions in which a job with this ID has events.
pub fn with_events(
    views: &Views,
    tenant: Tenant,
    transaction_id: &str,
    partitions: impl IntoIterator<Item = PartitionId>,
) -> Result<BTreeSet<PartitionId>, CallError> {
    let job = tx_hash(transaction_id);
    let Some((log, lane, kept)) = traces::kept(views, keeper(tenant), &event_lane(job)) else {
        return Ok(BTreeSet::new());
    };
    let wanted: BTreeMap<TxHash, PartitionId> =
        partitions.into_iter().map(|id| (tx_hash(&event_id(id, job)), id)).collect();
    let all = [SeqRange { from: EntryIndex(0), to: EntryIndex(u64::MAX) }];
    let _fatal = queen_api::panic::fatal();
    let hits = views.reader.qlog().find_hashes(log, lane, |it| wanted.contains_key(it), &all, kept);
    let hits = hits.map_err(|error| views.damaged_read(&error))?.into_iter();
    let retained = hits.filter(|hit| is_retained(views, lane, hit.offset.0));
    Ok(retained.filter_map(|hit| wanted.get(&hit.hash).copied()).collect())
}

/// The events of a job for all groups, with the application's traces and the gaps, oldest first.
pub fn timeline(
    views: &Views,
    tenant: Tenant,
    partition: PartitionId,
    transaction_id: &str,
) -> Result<Vec<JobEvent>, CallError> {
    let of = TracesOf::Message(partition, transaction_id.to_owned());
    let page = traces(views, &TraceQuery { tenant, of, offset: 0, limit: ROWS_MAX })?;
    let mut all = Vec::new();
    for (body, at) in page.rows.into_iter().rev() {
        let mut trace = JobEvent::new(JobEventKind::Trace, at);
        trace.trace = Some(body);
        all.push(trace);
    }
    let job = tx_hash(transaction_id);
    if let Some(found) = traces::find(views, tenant, &event_lane(job), &event_id(partition, job))? {
        for offset in found.offsets.iter().rev().take(ROWS_MAX).rev() {
            match message_at(views, found.log, found.partition, *offset)? {
                Some(shown) => all.extend(decode(&shown.message.data)?),
                None => check_missing(views, found.partition, offset.0)?,
            }
        }
    }
    Ok(arrange(all))
}

/// `None` for a kind of a later release.
fn decode(body: &[u8]) -> Result<Option<JobEvent>, CallError> {
    let body: Body = serde_json::from_slice(body)
        .map_err(|error| CallError::Internal(format!("cannot read a job event: {error}")))?;
    let Some(kind) = JobEventKind::named(&body.kind) else { return Ok(None) };
    let mut event = JobEvent::new(kind, Micros(body.at));
    event.group = Some(body.group);
    event.offset = body.offset.map(Offset);
    event.attempt = body.attempt;
    event.worker = body.worker;
    event.error = body.error;
    event.retry_at = body.retry_at.map(Micros);
    event.failures = body.failures;
    event.copy = body.copy.map(Offset);
    event.after = body.after;
    Ok(Some(event))
}

/// Sorts by time, and adds a gap wherever the attempts of a group at a message skip a number.
fn arrange(mut events: Vec<JobEvent>) -> Vec<JobEvent> {
    events.sort_by_key(|event| event.at);
    let mut arranged = Vec::with_capacity(events.len());
    let mut attempts = BTreeMap::new();
    let mut expiries = BTreeSet::new();
    for event in events {
        let message = (event.group.clone(), event.offset);
        // Each leader that finds an expired lease records it.
        if event.kind == JobEventKind::LeaseExpired && !expiries.insert((message.clone(), event.at))
        {
            continue;
        }
        if let Some(attempt) = event.attempt {
            let expected = attempts.insert(message, attempt).unwrap_or(0).saturating_add(1);
            if attempt > expected {
                let mut gap = JobEvent::new(JobEventKind::Gap, event.at);
                gap.group.clone_from(&event.group);
                gap.offset = event.offset;
                gap.attempt = Some(expected);
                gap.missing = Some(attempt - expected);
                arranged.push(gap);
            }
        }
        arranged.push(event);
    }
    arranged
}
