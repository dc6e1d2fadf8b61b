//! A transaction in its binary form: the results stand in the order head, framed messages, positions.

use bytes::Bytes;
use queen_api::{
    FramedGroup, NewMessage, Pushes, RefusalKind, Rollback, Transaction, TransactionAnswer,
};
use queen_history::queues::QueueCount;
use queen_http_core::ack_status;
use queen_http_core::call::Call;
use queen_http_core::error::{self, ApiError, Handled};
use queen_http_core::kafka::HiddenPartition;
use queen_http_core::options::KvLimits;
use queen_http_state::{kv, timers};
use queen_record::frame::FrameReader;

use super::body::{Bundle, Shape};
use super::{
    Results, Riders, Slot, USUAL_VALUE, checked, json_len, key, key_refused, outgrown, resolve,
    rolled_back, timers_json_max,
};
use crate::binary::BinaryTransaction;
use crate::routes::next;

/// Carries a binary transaction out.
pub(super) async fn transaction(call: &Call<'_>, body: &Bytes, pop_group: Option<&str>) -> Handled {
    let mut limits = crate::binary::GroupReader::new(call.options.body_bytes_max, call.bodies)
        .with_header_limits(call.header_limits);
    let BinaryTransaction { head, groups, wants_counts } =
        BinaryTransaction::read(body, &mut limits)?;
    let value_bytes_max = call.options.kv.value_bytes_max;
    let mut bundle = read_head(&head, call.options.kv)?;
    let idempotency_key = bundle.key().map(|key| key::of_request(call, key, body));
    let id = key::transaction_id(idempotency_key);
    let (keys, timers) = bundle.take_riders();
    let has_riders = !keys.ops.is_empty() || !timers.ops.is_empty();
    let Shape { acks, ack_ids, items, links, positions, order } =
        match shape(&bundle, &groups, has_riders)? {
            Ok(shape) => shape,
            Err(error) => {
                let rollback = Rollback { reason: RefusalKind::BadRequest, error };
                return Ok(rolled_back(&id, &rollback));
            }
        };
    next::check_group(pop_group, acks.iter().map(|ack| &*ack.group))?;
    if let Err(error) = ack_status::check(call.api()?, call.tenant, acks.iter().map(|it| &it.item))
    {
        return Ok(rolled_back(&id, &Rollback { reason: RefusalKind::BadRequest, error }));
    }
    let links = resolve(call, &links)?;
    let mut items = checked(call, items, &links)?;
    let position_count = positions.len();
    let named = || {
        groups.iter().flat_map(|group| {
            let frames = FrameReader::new(&group.frames).filter_map(Result::ok);
            frames.map(|frame| (&*group.queue, frame.transaction_id))
        })
    };
    let bytes = if wants_counts {
        json_len(&[], std::iter::empty(), position_count)
    } else {
        let linked = items.iter().map(|item| (item.queue, item.transaction_id));
        json_len(&acks, linked.chain(named().map(|(queue, id)| (queue, Some(id)))), position_count)
    };
    let bytes = bytes
        + kv::ops_json_max(&keys.ops, value_bytes_max.min(USUAL_VALUE))
        + timers_json_max(&timers);
    let room = call.mirror_room(bytes).await?;
    let (kv, riders) = Riders::of(keys);
    let (timers, timer_names) = timers::named(timers, call.sub);
    queen_http_core::headers::check_timers(call.header_limits, &timers)?;
    let before = order.len();
    let pushes = if links.is_empty() {
        Pushes::Framed(&groups, call.sub)
    } else {
        items.extend(groups.iter().flat_map(|group| unframed(group, call.sub)));
        Pushes::Items(&items)
    };
    let hidden = HiddenPartition::of(call, pushes, &timers);
    let mut request = Transaction::new(call.tenant, pushes, call.request);
    (request.acks, request.positions, request.kv, request.timers) = (acks, positions, kv, timers);
    (request.idempotency_key, request.job) = (idempotency_key, bundle.job());
    let answer = call.api()?.transaction(request, call.deadline()).await;
    let (acks, pushes, kv, timers) = match answer.map_err(key::error)? {
        TransactionAnswer::RolledBack(rollback) => return Ok(rolled_back(&id, &rollback)),
        TransactionAnswer::KeyRefused(refused) => {
            let pushed = named().count();
            return Ok(key_refused(&id, &refused, before + pushed));
        }
        TransactionAnswer::Committed { acks, pushes, kv, timers } => (acks, pushes, kv, timers),
    };
    hidden.warn();
    call.count(|stats| &stats.push_messages, pushes.len());
    call.count(|stats| &stats.ack_messages, acks.len());
    let queues = groups.iter().map(|group| &*group.queue);
    call.options.stats.queues.pushed(call.tenant, queues, QueueCount::Transactions);
    let mut results = Results::new(&id, acks.len() + pushes.len() + position_count);
    if wants_counts {
        results.index = acks.len() + pushes.len();
    } else {
        for slot in order {
            match slot {
                Slot::Ack(at) => results.ack(ack_ids.get(at).copied(), acks.get(at)),
                Slot::Push(at) => results.push(items.get(at), pushes.get(at)),
            }
        }
        for ((queue, transaction_id), answer) in named().zip(pushes.iter().skip(links.len())) {
            results.pushed("push", queue, Some(transaction_id), answer);
        }
    }
    results.keys(call, &riders, &kv);
    results.timers(&timer_names, &timers);
    for at in 0..position_count {
        results.position(at);
    }
    let json =
        if wants_counts { results.finish_counted(&pushes, acks.len()) } else { results.finish() };
    Ok(error::ok_in(outgrown(call, (room, bytes), &json).await, json))
}

/// The messages of a group as items, which links can precede.
fn unframed<'a>(
    group: &'a FramedGroup,
    producer_sub: Option<&'a str>,
) -> impl Iterator<Item = NewMessage<'a>> {
    FrameReader::new(&group.frames).filter_map(Result::ok).map(move |frame| NewMessage {
        queue: &group.queue,
        partition: &group.partition,
        transaction_id: Some(frame.transaction_id),
        payload: frame.data,
        producer_sub,
        headers: frame.headers,
        message_id: Some(frame.id),
        ..NewMessage::default()
    })
}

/// The head of a body; it may be empty.
pub(crate) fn read_head(head: &[u8], limits: KvLimits) -> Result<Bundle<'_>, ApiError> {
    if head.is_empty() { Ok(Bundle::default()) } else { Bundle::read(head, limits) }
}

/// The checked parts of a head, which has no pushes; the inner error rolls the transaction back.
pub(crate) fn shape<'b>(
    head: &'b Bundle<'_>,
    groups: &[FramedGroup],
    others: bool,
) -> Result<Result<Shape<'b>, String>, ApiError> {
    match head.shape(others || !groups.is_empty()) {
        Ok(Shape { items, links, .. }) if items.len() > links.len() => Err(ApiError::bad_request(
            "the JSON header of a binary transaction must not contain pushes: send them as framed groups",
        )),
        shape => Ok(shape),
    }
}
