//! A page of messages, newest first, over many partitions.
//!
//! What a page holds is decided by the state and the logs' indexes: which offsets of a partition are wanted follows from
//! its cursors, and the times come with the index. Partitions are merged by their newest wanted message, and one is
//! opened only when nothing that is certain is newer. Payloads are read for the rows that are shown.
//!
//! Of many partitions those are looked at that were written last; all of them only when that does not fill the page.

mod status;
mod stream;
mod unread;

use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use queen_api::{
    CallError, ConsumeMode, DeliveryStatus, Limited, MESSAGES_DEPTH_MAX, MessageEntry, MessageList,
    MessageQuery, QUEUE_MODE, escaped_len,
};
use queen_model::{Partitions, Refusal};
use queen_record::ids::{Micros, Offset, PartitionId};

use super::backlog::{self, Backlogs};
use super::recent::{self, Newest, Placed, Selection, Write};
use super::stored::{self, Shown, detach};
use super::walk::{At, Target};
use crate::Views;

use stream::{Budget, Filter, Stream};
use unread::Unread;

/// Partitions that one merge holds at most: those with the newest messages.
const STREAMS_MAX: usize = 20_000;
/// Partitions looked at under one hold of the state's lock, where they are not walked.
const PARTITIONS_PER_HOLD: usize = 512;
/// Bytes of one page as JSON at most, and one row beyond them.
const BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Bytes of a row in an answer at most, its payload and its texts aside.
const ROW_JSON_MAX: u64 = 1024;
/// Record bytes read for one page; it ends early beyond.
const READ_MAX: usize = 128 * 1024 * 1024;
const MINUTE_US: i64 = 60_000_000;

/// A page of messages.
///
/// # Errors
/// A refusal when the page is too deep, or its filter leaves too many partitions to look into.
pub fn list_messages(
    views: &Views,
    query: &MessageQuery,
    scope: &Partitions,
) -> Result<Limited<MessageList>, CallError> {
    let depth = query.offset.saturating_add(query.limit);
    if depth > MESSAGES_DEPTH_MAX {
        let text = format!(
            "offset and limit reach beyond {MESSAGES_DEPTH_MAX} messages: narrow the time range"
        );
        return Err(Refusal::BadRequest(text).into());
    }
    let now = views.clock.now();
    // Times of messages run on when the clock is put back.
    let newest = now.max(views.state.read().max_created());
    let from = query.from.unwrap_or(now.plus_seconds(-3600));
    let next_minute = newest.0.div_euclid(MINUTE_US).saturating_add(1).saturating_mul(MINUTE_US);
    let to = query.to.unwrap_or(Micros(next_minute));
    let status = query.status;
    let filter = Filter { from, to, status, now };
    let (targets, mode) = targets(views, query);
    let range = (query.offset, depth);
    let newest =
        (*scope == Partitions::All).then(|| recent::newest(views, query, &targets)).flatten();
    let newest = newest.map(|newest| streams_of_newest(views, &targets, &newest, &filter));
    let mut found = None;
    if let Some(streams) = newest.transpose()? {
        found = merge(views, &targets, streams, &filter, range)?;
    }
    if found.is_none() {
        let streams = streams(views, &targets, (query.partition.as_deref(), scope), &filter)?;
        found = merge(views, &targets, streams, &filter, range)?;
    }
    let Some((places, mut unread, has_more)) = found else {
        let named = if query.queue.is_some() { "a partition" } else { "a queue or a partition" };
        let text = format!("the query would scan too many partitions: specify {named}");
        return Err(Refusal::BadRequest(text).into());
    };
    let Limited { mut value, truncated } = rows(views, &targets, &places, status, &mut unread)?;
    (value.damaged, value.mode) = (unread.named(views, &targets), mode);
    Ok(Limited { value, truncated: truncated || has_more })
}

/// The queues to look into, and how they are consumed.
fn targets(views: &Views, query: &MessageQuery) -> (Vec<Target>, ConsumeMode) {
    let state = views.state.read();
    let is =
        |wanted: &Option<String>, text: &str| wanted.as_ref().is_none_or(|wanted| wanted == text);
    let named = query.queue.as_deref().map(|name| state.queue(query.tenant, name));
    let all = named.is_none().then(|| state.catalog().queues(query.tenant));
    let mut mode = ConsumeMode::default();
    let mut groups = std::collections::BTreeSet::new();
    let mut targets = Vec::new();
    for queue in named.flatten().into_iter().chain(all.into_iter().flatten()) {
        if !is(&query.namespace, &queue.options.namespace) || !is(&query.task, &queue.options.task)
        {
            continue;
        }
        for group in queue.groups() {
            if &*group.name == QUEUE_MODE {
                mode.queue_mode |= group.cursor_count > 0;
            } else {
                groups.insert(group.name.clone());
            }
        }
        targets.push(Target::of(queue));
    }
    mode.groups = groups.len();
    (targets, mode)
}

/// Partitions to merge.
struct Streams {
    of: Vec<Stream>,
    /// The newest message of any other that may be wanted.
    left_out: Option<Write>,
}

/// A stream for each partition that may hold wanted messages; those with the newest ones when there are too many.
fn streams(
    views: &Views,
    targets: &[Target],
    selected: (Option<&str>, &Partitions),
    filter: &Filter,
) -> Result<Streams, CallError> {
    let mut kept = Selection::new(STREAMS_MAX);
    for (queue, target) in targets.iter().enumerate() {
        let visit = |backlogs: Backlogs<'_>| {
            if let Some(stream) = Stream::of(backlogs, queue, filter) {
                kept.add(stream);
            }
        };
        backlog::selected(views, target, selected, visit)?;
    }
    let (of, left_out) = kept.end();
    Ok(Streams { of, left_out })
}

/// The same of the partitions that were written last.
fn streams_of_newest(
    views: &Views,
    targets: &[Target],
    newest: &Newest,
    filter: &Filter,
) -> Result<Streams, CallError> {
    let numbers: BTreeMap<_, _> =
        targets.iter().enumerate().map(|(at, target)| (target.number(), at)).collect();
    let mut of = Vec::new();
    // A few rows at a time, as every walk does it.
    for some in newest.partitions.chunks(PARTITIONS_PER_HOLD) {
        let state = views.state.read();
        let mut by_queue: BTreeMap<usize, Vec<PartitionId>> = BTreeMap::new();
        for id in some {
            if let Some(queue) = state.partition(*id).and_then(|row| numbers.get(&row.queue)) {
                by_queue.entry(*queue).or_default().push(*id);
            }
        }
        drop(state);
        for (queue, ids) in by_queue {
            let Some(target) = targets.get(queue) else { continue };
            backlog::some(views, target, &ids, |backlogs| {
                of.extend(Stream::of(backlogs, queue, filter));
            })?;
        }
    }
    Ok(Streams { of, left_out: newest.left_out.filter(|(last, _)| *last >= filter.from) })
}

/// Where one wanted message lies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    queue: usize,
    id: PartitionId,
    offset: u64,
}

/// The places from `skip` to `end` in the order of the merge, and whether more may follow; `None` when other partitions may have
/// newer ones.
fn merge(
    views: &Views,
    targets: &[Target],
    streams: Streams,
    filter: &Filter,
    (skip, end): (usize, usize),
) -> Result<Option<(Vec<Place>, Unread, bool)>, CallError> {
    let Streams { of, left_out } = streams;
    let mut streams = BinaryHeap::from(of);
    let (mut unread, mut budget) = (Unread::default(), Budget::default());
    let (mut places, mut seen) = (Vec::new(), 0);
    while seen < end {
        let Some(mut stream) = streams.pop() else {
            return Ok(left_out.is_none().then_some((places, unread, false)));
        };
        let Some(target) = targets.get(stream.queue()) else { continue };
        if left_out > Some(stream.place()) || budget.is_spent() {
            return Ok(None);
        }
        match stream.take() {
            Some(offset) => {
                if seen >= skip {
                    places.push(Place { queue: stream.queue(), id: stream.id(), offset });
                }
                seen += 1;
            }
            None => {
                if let Err(error) = stream.fill(views, target, filter, &mut budget) {
                    unread.add((stream.queue(), stream.id()), stream.left(), error)?;
                    continue;
                }
            }
        }
        if !stream.is_done() {
            streams.push(stream);
        }
    }
    Ok(Some((places, unread, !streams.is_empty() || left_out.is_some())))
}

/// The rows of these places; fewer when their payloads are large.
fn rows(
    views: &Views,
    targets: &[Target],
    places: &[Place],
    status: Option<DeliveryStatus>,
    unread: &mut Unread,
) -> Result<Limited<MessageList>, CallError> {
    let mut wanted: BTreeMap<PartitionId, Vec<u64>> = BTreeMap::new();
    for place in places {
        wanted.entry(place.id).or_default().push(place.offset);
    }
    for offsets in wanted.values_mut() {
        offsets.sort_unstable();
    }
    let mut read: BTreeMap<(PartitionId, u64), Shown> = BTreeMap::new();
    let (mut bytes, mut read_bytes) = (0_u64, 0);
    let mut rows = MessageList::default();
    for place in places {
        let Some(target) = targets.get(place.queue) else { continue };
        let key = (place.id, place.offset);
        if !read.contains_key(&key) && !unread.leave_out(place.id, place.offset) {
            let offsets = wanted.get(&place.id).map(Vec::as_slice).unwrap_or_default();
            let found = read_record(views, target, place, offsets, &mut read);
            let at = (place.queue, place.id);
            read_bytes +=
                found.or_else(|error| unread.add_record(views, target, at, place.offset, error))?;
        }
        // It was removed since it was found.
        let Some(shown) = read.remove(&key) else { continue };
        if let Some(row) = row(views, target, place.id, shown, status) {
            bytes += json_len(&row);
            rows.rows.push(row);
        }
        if bytes >= BYTES_MAX || read_bytes >= READ_MAX {
            return Ok(Limited { value: rows, truncated: places.last() != Some(place) });
        }
    }
    Ok(Limited::whole(rows))
}

/// Bytes of a row in an answer at most.
fn json_len(row: &MessageEntry) -> u64 {
    let message = &row.message;
    let names = escaped_len(&*row.queue) + escaped_len(&row.partition);
    let labels = escaped_len(&row.labels.0) + escaped_len(&row.labels.1);
    let producer = message.producer_sub.as_ref().map_or(0, escaped_len);
    let texts = escaped_len(&message.transaction_id)
        + producer
        + queen_api::headers_json_len(message.headers.block());
    // The names are shown twice, and so is the payload.
    ROW_JSON_MAX + 2 * (names + message.data.len() as u64) + labels + texts
}

/// Reads the record of a place and keeps the wanted messages in it; returns how much was read.
fn read_record(
    views: &Views,
    target: &Target,
    place: &Place,
    offsets: &[u64],
    read: &mut BTreeMap<(PartitionId, u64), Shown>,
) -> Result<usize, CallError> {
    let _fatal = queen_api::panic::fatal();
    let log = views.reader.qlog().log_of(target.route(), Some(place.id));
    let record = stored::record_at(views, log, place.id, Offset(place.offset))?;
    let Some(record) = record.filter(|record| record.base.0 <= place.offset) else {
        return stored::check_missing(views, place.id, place.offset).map(|()| 0);
    };
    let end = record.base.0.saturating_add(u64::from(record.count));
    stored::messages_with_cancelled(views, place.id, &record, record.base.0..end, |mut shown| {
        let offset = shown.message.offset.0;
        if offsets.binary_search(&offset).is_ok() {
            detach(&mut shown.message);
            read.insert((place.id, offset), shown);
        }
        true
    })
}

fn row(
    views: &Views,
    target: &Target,
    id: PartitionId,
    shown: Shown,
    wanted: Option<DeliveryStatus>,
) -> Option<MessageEntry> {
    let now = views.clock.now();
    let state = views.state.read();
    let at = At { state: &state, queue: target.queue(&state)?, id, row: state.partition(id)? };
    let offset = shown.message.offset;
    let (status, tally) = status::of_message(at, (offset, shown.message.created), now);
    // What it does may have changed since it was found.
    if wanted.is_some_and(|wanted| wanted != status) {
        return None;
    }
    let options = &at.queue.options;
    let row = MessageEntry {
        message: shown.message,
        encrypted: shown.encrypted,
        hash: shown.hash,
        entry: shown.entry,
        frame: shown.frame,
        queue: Arc::clone(&target.name),
        labels: (options.namespace.clone(), options.task.clone()),
        priority: options.priority,
        partition: at.name().to_owned(),
        partition_uuid: at.row.uuid,
        status,
        queue_status: tally.queue_mode,
        consumed_by: tally.completed,
        groups: tally.named_groups,
        lease_expires: status::lease_expires(at, offset, now)
            .filter(|_| status == DeliveryStatus::Processing),
    };
    Some(row)
}
