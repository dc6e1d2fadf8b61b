//! Turns the body of a transaction, in either form, into its request, and its result into its
//! response.
//!
//! The results stand in the order: operations of the JSON, framed messages, keys, timers, positions.

use bytes::Bytes;
use queen_api::FramedGroup;
use queen_api::offload::offload;
use queen_api::{
    GroupAck, Link, NewMessage, Pushes, RefusalKind, Rollback, TimerAction, TimerChange,
    Transaction, TransactionAnswer, escaped_len,
};
use queen_history::queues::QueueCount;
use queen_http_core::ack_status;
use queen_http_core::budget::Room;
use queen_http_core::call::Call;
use queen_http_core::error::{self, Answer, ApiError};
use queen_http_core::json::Json;
use queen_http_core::kafka::HiddenPartition;
use queen_http_core::link::{self, LinkSource};
use queen_http_core::shared::wide;
use queen_http_state::kv::{self};
use queen_http_state::timers;
use queen_http_state::timers::read::TimerOps;
use queen_record::frame::FrameReader;
use queen_record::ids::Uuid;

use super::body::{Bundle, Shape};
use super::{ELEMENT_BYTES, Results, Riders, Slot, framed, key, key_refused, rolled_back};
use crate::binary::{BinaryTransaction, GroupReader};
use crate::routes::enqueue::{self, Origin, Placed};
use crate::routes::next;
use crate::routes::step::Prepared;

/// Bytes of an answer's element at most, names aside.
const ELEMENT_JSON_MAX: u64 = 320;

/// Holds what a transaction's request and response borrow, besides the body. Each field borrows
/// from those before it, and [`prepare`] fills them.
#[derive(Default)]
pub(crate) struct Buffers<'a> {
    binary: Option<BinaryTransaction>,
    bundle: Option<Bundle<'a>>,
    links: Vec<(usize, Link)>,
    jobs: Vec<Placed<'a>>,
    items: Vec<NewMessage<'a>>,
}

/// What the response to a transaction needs of its request.
pub(crate) struct Asked<'a> {
    id: Uuid,
    /// What each result of `operations` belongs to.
    order: Vec<Slot>,
    ack_ids: Vec<&'a str>,
    /// The pushes and links of the JSON.
    items: &'a [NewMessage<'a>],
    /// The framed messages; `None` for a JSON body.
    groups: Option<&'a [FramedGroup]>,
    wants_counts: bool,
    keys: Riders,
    timers: Vec<timers::Name>,
    positions: usize,
    hidden: HiddenPartition,
    /// The room for the response, and its bytes.
    room: (Option<Room>, u64),
}

/// Parses and checks a body. `pop_group` is the group of the pop that follows in the same request.
pub(crate) async fn prepare<'a>(
    call: &Call<'a>,
    body: &'a Bytes,
    buffers: &'a mut Buffers<'a>,
    pop_group: Option<&str>,
) -> Result<Prepared<Transaction<'a>, Asked<'a>>, ApiError> {
    call.count(|stats| &stats.transaction_requests, 1);
    let limits = call.options.kv;
    if BinaryTransaction::is(body) {
        let mut reader = GroupReader::new(call.options.body_bytes_max, call.bodies)
            .with_header_limits(call.header_limits);
        let binary = buffers.binary.insert(BinaryTransaction::read(body, &mut reader)?);
        // Its JSON can have jobs, which the check of the whole body has not counted.
        call.bodies.check_body(&binary.head, false)?;
    }
    let binary = buffers.binary.as_ref();
    let bundle = buffers.bundle.insert(match binary {
        Some(binary) => framed::read_head(&binary.head, limits)?,
        None => offload(body.len(), || Bundle::read(body, limits))?,
    });
    let idempotency_key = bundle.key().map(|key| key::of_request(call, key, body));
    let id = key::transaction_id(idempotency_key);
    let invalid = |error| {
        let rollback = Rollback { reason: RefusalKind::BadRequest, error };
        Ok(Prepared::Answered(rolled_back(&id, &rollback)))
    };
    let (keys, timers) = bundle.take_riders();
    let bundle = &*bundle;
    let has_riders = !keys.ops.is_empty() || !timers.ops.is_empty();
    let groups = binary.map(|binary| &*binary.groups);
    let shape = match groups {
        Some(groups) => framed::shape(bundle, groups, has_riders)?,
        None => bundle.shape(has_riders),
    };
    let Shape { acks, ack_ids, mut items, links, jobs, positions, order } = match shape {
        Ok(shape) => shape,
        Err(error) => return invalid(error),
    };
    next::check_group(pop_group, acks.iter().map(|ack| &*ack.group))?;
    if let Err(error) = ack_status::check(call.api()?, call.tenant, acks.iter().map(|it| &it.item))
    {
        return invalid(error);
    }
    buffers.links = resolve(call, &links)?;
    queen_http_core::headers::check_items(call.header_limits, &items)?;
    link::attach(&mut items, &buffers.links);
    if !jobs.is_empty() {
        let origin = Origin::Transaction(idempotency_key.map_or(call.request.id, |_| id));
        let given: Vec<_> = jobs.iter().map(|(_, job)| *job).collect();
        buffers.jobs = Box::pin(enqueue::place(call, &given, origin)).await?;
        for ((at, _), job) in jobs.iter().zip(&buffers.jobs) {
            if let Some(item) = items.get_mut(*at) {
                *item = job.message(None);
            }
        }
        // The parts of batches have no results.
        items.extend(buffers.jobs.iter().skip(jobs.len()).map(|part| part.message(None)));
    }
    for item in &mut items {
        item.producer_sub = call.sub;
    }

    let wants_counts = binary.is_some_and(|binary| binary.wants_counts);
    let mut bytes = kv::ops_json_max(&keys.ops, limits.value_bytes_max.min(USUAL_VALUE))
        + timers_json_max(&timers)
        + items.iter().filter(|it| it.job.is_some()).map(enqueue::result_json_max).sum::<u64>();
    bytes += if wants_counts {
        json_len(&[], std::iter::empty(), positions.len())
    } else {
        let pushed = items.iter().map(|item| (item.queue, item.transaction_id));
        let framed = framed_ids(groups).map(|(queue, id)| (queue, Some(id)));
        json_len(&acks, pushed.chain(framed), positions.len())
    };
    let room = (call.mirror_room(bytes).await?, bytes);
    let (kv, keys) = Riders::of(keys);
    let (timer_changes, timers) = timers::named(timers, call.sub);
    queen_http_core::headers::check_timers(call.header_limits, &timer_changes)?;

    // Links must precede the framed messages, and only a list of items can have both.
    let own_items = items.len();
    let unframed = groups.filter(|_| !links.is_empty()).into_iter().flatten();
    items.extend(unframed.flat_map(|group| framed::unframed(group, call.sub)));
    buffers.items = items;
    let items = buffers.items.as_slice();
    let pushes = match groups {
        Some(groups) if links.is_empty() => Pushes::Framed(groups, call.sub),
        _ => Pushes::Items(items),
    };
    let asked = Asked {
        id,
        order,
        ack_ids,
        items: items.split_at(own_items).0,
        groups,
        wants_counts,
        keys,
        timers,
        positions: positions.len(),
        hidden: HiddenPartition::of(call, pushes, &timer_changes),
        room,
    };
    let mut request = Transaction::new(call.tenant, pushes, call.request);
    (request.acks, request.positions) = (acks, positions);
    (request.kv, request.timers) = (kv, timer_changes);
    (request.idempotency_key, request.job) = (idempotency_key, bundle.job());
    Ok(Prepared::Ready(request, asked))
}

impl Asked<'_> {
    pub(crate) async fn respond(self, call: &Call<'_>, answer: TransactionAnswer) -> Answer {
        let (acks, pushes, kv, timers) = match answer {
            TransactionAnswer::RolledBack(rollback) => return rolled_back(&self.id, &rollback),
            TransactionAnswer::KeyRefused(refused) => {
                let before = self.order.len() + framed_ids(self.groups).count();
                return key_refused(&self.id, &refused, before);
            }
            TransactionAnswer::Committed { acks, pushes, kv, timers } => (acks, pushes, kv, timers),
        };
        self.hidden.warn();
        call.count(|stats| &stats.push_messages, pushes.len());
        call.count(|stats| &stats.ack_messages, acks.len());
        let stats = &call.options.stats.queues;
        if let Some(groups) = self.groups {
            stats.pushed(call.tenant, groups.iter().map(|it| &*it.queue), QueueCount::Transactions);
        } else {
            stats.pushed(
                call.tenant,
                self.items.iter().map(|it| it.queue),
                QueueCount::Transactions,
            );
        }
        let listed = if self.wants_counts { 0 } else { acks.len() + pushes.len() };
        let count = listed + kv.len() + timers.len() + self.positions;
        let json = offload(count * ELEMENT_BYTES, || {
            let mut results = Results::new(&self.id, count);
            if self.wants_counts {
                results.index = acks.len() + pushes.len();
            } else {
                for slot in &self.order {
                    match *slot {
                        Slot::Ack(at) => results.ack(self.ack_ids.get(at).copied(), acks.get(at)),
                        Slot::Push(at) => results.push(call, self.items.get(at), pushes.get(at)),
                    }
                }
                let answers = pushes.iter().skip(self.items.len());
                for ((queue, transaction_id), answer) in framed_ids(self.groups).zip(answers) {
                    results.pushed("push", queue, Some(transaction_id), answer);
                }
            }
            results.keys(call, &self.keys, &kv);
            results.timers(&self.timers, &timers);
            for at in 0..self.positions {
                results.position(at);
            }
            if self.wants_counts {
                results.finish_counted(&pushes, acks.len())
            } else {
                results.finish()
            }
        });
        error::ok_in(outgrown(call, self.room, &json).await, json)
    }
}

/// The queue and the `transactionId` of each framed message.
fn framed_ids(groups: Option<&[FramedGroup]>) -> impl Iterator<Item = (&str, &str)> {
    groups.into_iter().flatten().flat_map(|group| {
        let frames = FrameReader::new(&group.frames).filter_map(Result::ok);
        frames.map(|frame| (&*group.queue, frame.transaction_id))
    })
}

fn resolve(
    call: &Call<'_>,
    links: &[(usize, &LinkSource<'_>)],
) -> Result<Vec<(usize, Link)>, ApiError> {
    links.iter().map(|(at, source)| Ok((*at, source.resolve(call, None)?))).collect()
}

/// Bytes of the answer at most, when it has an element for each part.
fn json_len<'a>(
    acks: &[GroupAck],
    pushes: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    positions: usize,
) -> u64 {
    let acks = acks.iter().map(|ack| ELEMENT_JSON_MAX + escaped_len(&ack.item.transaction_id));
    let pushes =
        pushes.map(|(queue, id)| ELEMENT_JSON_MAX + escaped_len(queue) + id.map_or(0, escaped_len));
    acks.sum::<u64>() + pushes.sum::<u64>() + ELEMENT_JSON_MAX * wide(positions)
}

/// Bytes of a value that is not known yet, at most as many as most are.
const USUAL_VALUE: usize = 65_536;
/// Bytes of a transactionId that is not known yet, as most are.
const USUAL_ID: u64 = 64;

/// Bytes of the elements of these operations, but for the ids of what is cancelled.
fn timers_json_max(timers: &TimerOps) -> u64 {
    let of = |TimerChange { op, .. }: &TimerChange| {
        let id = match &op.action {
            TimerAction::Set { transaction_id, .. } => {
                escaped_len(transaction_id) + wide(queen_time::OCCURRENCE_SUFFIX_BYTES)
            }
            // Of the timer that it removes: mostly short, and never a reason to refuse a cancel.
            TimerAction::Cancel | TimerAction::Run { .. } => USUAL_ID,
        };
        ELEMENT_JSON_MAX + escaped_len(&op.queue) + escaped_len(&op.key) + id
    };
    timers.ops.iter().map(of).sum()
}

/// Room for an answer that has become longer than was expected when nothing was done yet.
async fn outgrown(
    call: &Call<'_>,
    (room, bytes): (Option<Room>, u64),
    json: &Json,
) -> Option<Room> {
    let len = wide(json.as_slice().len());
    if len <= bytes { room } else { call.room_for_done(len).await }
}
