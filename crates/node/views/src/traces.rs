//! Traces as they are found again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};

use queen_api::{CallError, PartitionRef, TraceName, TraceNames, TracePage, TraceQuery, TracesOf};
use queen_qlog::SeqRange;
use queen_record::hash::{queue_id, tx_hash};
use queen_record::ids::{EntryIndex, LogId, Micros, Offset, PartitionId, Tenant, TxHash};

use super::partition_ids::numbered;
use super::stored::{self, check_missing, message_at};
use crate::Views;
use crate::trace_queue::{QUEUE, keeper, place};

/// Bytes of the traces of one page.
const PAGE_BYTES_MAX: usize = 8 << 20;
/// Traces that are read for one page of names, to tell the messages apart.
const COUNTED_MAX: usize = 10_000;
/// Names looked at under one hold of the state.
const HELD_ROWS: usize = 2000;

/// Where the traces of something are, oldest first.
pub(crate) struct Found {
    pub(crate) log: LogId,
    pub(crate) partition: PartitionId,
    pub(crate) offsets: Vec<Offset>,
}

/// What is kept in a partition of the traces.
pub(crate) fn kept(
    views: &Views,
    keeper: Tenant,
    partition: &str,
) -> Option<(LogId, PartitionId, Range<Offset>)> {
    let _fatal = queen_api::panic::fatal();
    let state = views.state.read();
    let queue = state.queue(keeper, QUEUE)?;
    let id = state.partition_named(queue, partition)?;
    let row = state.partition(id)?;
    let log = views.reader.qlog().log_of(queue_id(keeper, QUEUE), Some(id));
    Some((log, id, row.log_start()..row.next_offset()))
}

pub(crate) fn find(
    views: &Views,
    tenant: Tenant,
    lane: &str,
    id: &str,
) -> Result<Option<Found>, CallError> {
    let _fatal = queen_api::panic::fatal();
    let Some((log, partition, kept)) = kept(views, keeper(tenant), lane) else { return Ok(None) };
    let offsets = views.reader.find(log, partition, tx_hash(id), kept);
    let mut offsets = offsets.map_err(|error| views.damaged_read(error))?;
    // An erasure leaves gaps.
    offsets.retain(|offset| stored::is_retained(views, partition, offset.0));
    Ok(Some(Found { log, partition, offsets }))
}

/// The same for many names, with one pass over each partition that has some of them.
fn find_names(
    views: &Views,
    tenant: Tenant,
    names: &[(String, Micros)],
) -> Result<BTreeMap<TxHash, Found>, CallError> {
    let _fatal = queen_api::panic::fatal();
    let mut partitions: BTreeMap<String, BTreeSet<TxHash>> = BTreeMap::new();
    for (name, _) in names {
        let (partition, id) = place(&TracesOf::Name(name.clone()));
        partitions.entry(partition).or_default().insert(tx_hash(&id));
    }
    let mut all: BTreeMap<TxHash, Found> = BTreeMap::new();
    for (name, wanted) in partitions {
        let Some((log, partition, kept)) = kept(views, keeper(tenant), &name) else { continue };
        let found = views.reader.qlog().find_hashes(
            log,
            partition,
            |hash| wanted.contains(hash),
            &[SeqRange { from: EntryIndex(0), to: EntryIndex(u64::MAX) }],
            kept,
        );
        let found = found.map_err(|error| views.damaged_read(&error))?;
        for hit in
            found.into_iter().filter(|hit| stored::is_retained(views, partition, hit.offset.0))
        {
            let new = || Found { log, partition, offsets: Vec::new() };
            all.entry(hit.hash).or_insert_with(new).offsets.push(hit.offset);
        }
    }
    Ok(all)
}

/// The partition of a message that is traced, with the names of its queue and its own.
pub fn traced(
    views: &Views,
    tenant: Tenant,
    partition: PartitionRef,
) -> Option<(PartitionId, String, String)> {
    let PartitionRef::Number(id) = numbered(views, partition) else { return None };
    let state = views.state.read();
    let row = state.partition(id)?;
    let queue = state.queue_by_number(row.queue).filter(|queue| queue.tenant == tenant)?;
    Some((id, queue.name.to_string(), state.partition_name(row).to_owned()))
}

/// A page of traces. It is shorter than it may be when they are large.
pub fn traces(views: &Views, query: &TraceQuery) -> Result<TracePage, CallError> {
    let (lane, id) = place(&query.of);
    let Some(found) = find(views, query.tenant, &lane, &id)? else {
        return Ok(TracePage::default());
    };
    let mut page = TracePage { rows: Vec::new(), total: found.offsets.len() };
    let mut bytes = 0;
    for offset in found.offsets.iter().rev().skip(query.offset).take(query.limit) {
        let Some(mut shown) = message_at(views, found.log, found.partition, *offset)? else {
            check_missing(views, found.partition, offset.0)?;
            continue;
        };
        bytes += shown.message.data.len();
        if bytes > PAGE_BYTES_MAX && !page.rows.is_empty() {
            break;
        }
        stored::detach(&mut shown.message);
        page.rows.push((shown.message.data, shown.message.created));
    }
    Ok(page)
}

/// A page of the names that traces have.
pub fn trace_names(
    views: &Views,
    tenant: Tenant,
    (offset, limit): (usize, usize),
) -> Result<TraceNames, CallError> {
    let (total, names) = names(views, keeper(tenant), (offset, limit));
    let all = find_names(views, tenant, &names)?;
    let mut left = COUNTED_MAX;
    let mut rows = Vec::with_capacity(names.len());
    for (name, last) in names {
        let found = all.get(&tx_hash(&name));
        let traces = found.map_or(0, |found| found.offsets.len());
        let messages = match found {
            Some(found) if found.offsets.len() <= left => {
                left -= found.offsets.len();
                Some(messages_of(views, found)?)
            }
            Some(_) => None,
            None => Some(0),
        };
        rows.push(TraceName { name, traces, messages, last });
    }
    Ok(TraceNames { rows, total })
}

/// How many names there are, and those of a page with the time of their last trace.
fn names(
    views: &Views,
    keeper: Tenant,
    (offset, limit): (usize, usize),
) -> (usize, Vec<(String, Micros)>) {
    let now = views.clock.now();
    let (mut total, mut page, mut last) = (0, Vec::new(), None::<String>);
    loop {
        let state = views.state.read();
        let from = last.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let (mut looked, mut next) = (0, None);
        for row in state.kv_from(keeper, QUEUE, from).take(HELD_ROWS) {
            looked += 1;
            next = Some(row.key());
            if row.expires().is_some_and(|at| at <= now) {
                continue;
            }
            if total >= offset && page.len() < limit {
                page.push((row.key().to_owned(), row.updated()));
            }
            total += 1;
        }
        if looked < HELD_ROWS {
            return (total, page);
        }
        last = next.map(str::to_owned);
    }
}

/// How many messages these traces are about: their writer stamped each with its message.
fn messages_of(views: &Views, found: &Found) -> Result<usize, CallError> {
    let mut messages = BTreeSet::new();
    for offset in &found.offsets {
        match message_at(views, found.log, found.partition, *offset)? {
            Some(shown) => drop(messages.insert(shown.message.trace_id)),
            None => check_missing(views, found.partition, offset.0)?,
        }
    }
    Ok(messages.len())
}
