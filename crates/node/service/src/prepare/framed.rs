//! Messages that the caller framed: taken over as they are where nothing has to be added or encrypted.

use queen_api::{CallError, FramedGroup, NewMessage};
use queen_model::Refusal;
use queen_planner_ingest::push::{IdsOf, PushPart, PushPartItem};
use queen_record::compress::mark_headers;
use queen_record::frame::{FLAG_HEADERS, Frame, FrameReader, any_has_headers};
use queen_record::hash::tx_hash;

use super::{Building, Prepared, Split, add, finish, index, note_leaders};

/// Prepares framed groups; `sub` is stamped on every message.
pub(super) fn prepare<'a>(
    mut split: Split<'a>,
    groups: &'a [FramedGroup],
    sub: Option<&str>,
    zstd_level: i32,
) -> Result<Prepared, CallError> {
    let mut part_of = Vec::with_capacity(groups.len());
    for group in groups {
        let at = split.part(&group.queue, &group.partition, groups.len() - part_of.len() - 1)?;
        if let Some(building) = split.building.get_mut(at as usize) {
            building.count += 1;
        }
        part_of.push(at);
    }
    let (mut parts, mut places) = (split.empty_parts(), Vec::new());
    for (group, at) in groups.iter().zip(part_of) {
        let found = split.building.get_mut(at as usize).zip(parts.get_mut(at as usize));
        let Some((building, part)) = found else { continue };
        part.ids = IdsOf::Caller;
        let as_it_came = building.count == 1 && sub.is_none() && !building.sealing.is_due();
        let mut frames = FrameReader::new(&group.frames);
        while let Some(frame) = frames.next() {
            let frame = frame.map_err(|error| Refusal::BadRequest(error.to_string()))?;
            if frame.flags() & !FLAG_HEADERS != 0 {
                // Above all no payload that only calls itself encrypted.
                let text = "a frame of a request must have no flag but that of headers".to_owned();
                return Err(Refusal::BadRequest(text).into());
            }
            places.push((at, index(part.items.len())));
            if as_it_came {
                let (hash, id, end) = (tx_hash(frame.transaction_id), frame.id, index(frames.at()));
                part.items.push(PushPartItem { hash, id, end, own_text: false, leader: None });
            } else {
                restamp(building, part, group, &frame, sub)?;
            }
        }
        if as_it_came {
            take_over(part, group);
        }
    }
    for (building, part) in split.building.into_iter().zip(&mut parts) {
        if !building.frames.is_empty() {
            finish(part, building.frames, zstd_level);
        }
    }
    Ok(Prepared { parts, places })
}

/// Frames a message anew, with its own id and texts.
fn restamp(
    building: &mut Building<'_>,
    part: &mut PushPart,
    group: &FramedGroup,
    frame: &Frame<'_>,
    sub: Option<&str>,
) -> Result<(), CallError> {
    let item = NewMessage {
        queue: &group.queue,
        partition: &group.partition,
        transaction_id: Some(frame.transaction_id),
        payload: frame.data,
        producer_sub: sub,
        headers: frame.headers,
        ..NewMessage::default()
    };
    add(part, &mut building.frames, building.sealing, &item, frame.id)
}

/// The caller's own bytes.
fn take_over(part: &mut PushPart, group: &FramedGroup) {
    if part.items.len() > 1 {
        note_leaders(&mut part.items);
    }
    part.frames = group.frames.clone();
    part.packed = match group.packed.len() < group.frames.len() {
        true if any_has_headers(&group.frames) => mark_headers(&group.packed).map(Into::into),
        saves => saves.then(|| group.packed.clone()),
    };
}
