//! What can be done where a push arrives: split by partition, hash, mint ids, frame, compress.
//!
//! None of it needs the state, so none of it is done on the planning thread.

mod framed;

use std::cell::RefCell;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_api::{CallError, NewMessage, Pushes};
use queen_cipher::{CipherError, QueueSealing, Sealing, Stored};
use queen_cycle::{note_leaders, take_spare_parts};
use queen_model::PartitionTraits;
use queen_model::Refusal;
use queen_planner_ingest::limits::{check_names, check_transaction_id};
use queen_planner_ingest::push::{IdsOf, PushPart, PushPartItem};
use queen_record::compress::{COMPRESS_MIN, PayloadCompressor};
use queen_record::frame::Frame;
use queen_record::hash::tx_hash;
use queen_record::ids::{Tenant, UUID_TEXT_LEN, Uuid};

/// Returns so many message IDs.
pub(crate) type MintIds<'a> = dyn Fn(usize) -> Vec<Uuid> + Sync + 'a;

/// A push, ready to be planned.
#[derive(Debug)]
pub struct Prepared {
    /// One per (queue, partition), in order of first use.
    pub parts: Vec<PushPart>,
    /// For each input item its part and its place in it.
    pub places: Vec<(u32, u32)>,
}

thread_local! {
    /// A compression context is half a megabyte: one per thread, made for the level that was asked last.
    static COMPRESSOR: RefCell<Option<(i32, PayloadCompressor)>> = const { RefCell::new(None) };
}

struct Building<'a> {
    queue: &'a str,
    partition: &'a str,
    sealing: QueueSealing<'a>,
    /// The number of items or framed groups in the part, and the estimated size of the items' frames.
    count: usize,
    bytes: usize,
    frames: Vec<u8>,
}

impl Building<'_> {
    /// The small parts of a push share one buffer for their frames.
    fn is_small(&self) -> bool {
        self.count == 1 && self.bytes < COMPRESS_MIN && !self.sealing.is_due()
    }
}

/// Prepares what a push brings.
///
/// # Errors
/// Of the whole push: a refusal, for names or a transactionId over their limits; a fault, when a payload that must be
/// sealed cannot be.
pub fn prepare(
    tenant: Tenant,
    batch: Pushes<'_>,
    ids: &MintIds<'_>,
    zstd_level: i32,
    sealing: Sealing<'_>,
) -> Result<Prepared, CallError> {
    let split = Split::new(tenant, sealing);
    match batch {
        Pushes::Items(items) => prepare_items(split, items, ids, zstd_level),
        Pushes::Framed(groups, sub) => framed::prepare(split, groups, sub, zstd_level),
    }
}

fn prepare_items<'a>(
    mut split: Split<'a>,
    items: &[NewMessage<'a>],
    ids: &MintIds<'_>,
    zstd_level: i32,
) -> Result<Prepared, CallError> {
    let mut places = Vec::with_capacity(items.len());
    for item in items {
        let part = split.part(item.queue, item.partition, items.len() - places.len() - 1)?;
        if let Some(building) = split.building.get_mut(part as usize) {
            places.push((part, index(building.count)));
            building.count += 1;
            building.bytes += frame_len_max(item);
        }
    }
    let mut parts = split.empty_parts();
    for (building, part) in split.building.iter_mut().zip(&mut parts) {
        part.items.reserve_exact(building.count);
        if !building.is_small() {
            building.frames.reserve_exact(building.bytes);
        }
    }
    let small = split.building.iter().filter(|building| building.is_small());
    let mut shared = Vec::with_capacity(small.map(|building| building.bytes).sum());
    for ((item, id), (at, _)) in items.iter().zip(ids(items.len())).zip(&places) {
        let found = split.building.get_mut(*at as usize).zip(parts.get_mut(*at as usize));
        let Some((building, part)) = found else { continue };
        let frames = if building.is_small() { &mut shared } else { &mut building.frames };
        if item.message_id.is_some() {
            part.ids = IdsOf::Caller;
        }
        let mut id = item.message_id.unwrap_or(id);
        if let Some(job) = item.job {
            id = job.call.map_or(id, |call| call.mark(id));
            part.traits = part.traits.with(job.traits);
            part.jobs.resize(part.items.len(), None);
            part.jobs.push(Some(job.clone()));
        }
        add(part, frames, building.sealing, item, id)?;
    }
    // A small part has one item, so the frames are in the order of the parts.
    let mut shared = Bytes::from(shared);
    for (building, part) in split.building.into_iter().zip(&mut parts) {
        if building.is_small() {
            part.frames = shared.split_to(frames_len(part));
        } else {
            finish(part, building.frames, zstd_level);
        }
    }
    Ok(Prepared { parts, places })
}

/// An upper bound for the frame of an item that is not encrypted.
fn frame_len_max(item: &NewMessage<'_>) -> usize {
    /// Lengths, flags, the message ID and a trace ID.
    const FIXED: usize = 43;
    FIXED
        + item.transaction_id.map_or(UUID_TEXT_LEN, str::len)
        + item.producer_sub.map_or(0, str::len)
        + item.headers.as_bytes().len()
        + item.payload.len()
}

/// The most parts that memory is reserved for in advance.
const RESERVED_MAX: usize = 256;
/// As many parts are looked through; more have a map.
const SCANNED_MAX: usize = 8;

/// The parts of a push while it is split.
struct Split<'a> {
    tenant: Tenant,
    sealing: Sealing<'a>,
    building: Vec<Building<'a>>,
    by_name: HashMap<(&'a str, &'a str), u32, FixedState>,
    last: Option<(&'a str, &'a str, u32)>,
}

impl<'a> Split<'a> {
    fn new(tenant: Tenant, sealing: Sealing<'a>) -> Self {
        Self { tenant, sealing, building: Vec::new(), by_name: HashMap::default(), last: None }
    }

    fn known(&self, place: (&'a str, &'a str)) -> Option<u32> {
        if self.building.len() > SCANNED_MAX {
            return self.by_name.get(&place).copied();
        }
        self.building.iter().position(|part| (part.queue, part.partition) == place).map(index)
    }

    /// The part of a (queue, partition); neighbours mostly share theirs. `left` counts the items that follow.
    fn part(&mut self, queue: &'a str, partition: &'a str, left: usize) -> Result<u32, Refusal> {
        if let Some((.., part)) = self.last.filter(|(q, p, _)| (*q, *p) == (queue, partition)) {
            return Ok(part);
        }
        let part = if let Some(part) = self.known((queue, partition)) {
            part
        } else {
            check_names(queue, partition)?;
            let part = index(self.building.len());
            if self.building.len() == SCANNED_MAX {
                let expected = 1 + left.min(RESERVED_MAX);
                self.building.reserve(expected);
                self.by_name.reserve(SCANNED_MAX + expected);
                let all = (0..).zip(&self.building);
                self.by_name.extend(all.map(|(at, part)| ((part.queue, part.partition), at)));
            }
            if self.building.len() >= SCANNED_MAX {
                self.by_name.insert((queue, partition), part);
            }
            let same = self.building.last().filter(|part| part.queue == queue);
            let sealing =
                same.map_or_else(|| self.sealing.of(self.tenant, queue), |part| part.sealing);
            self.building.push(Building {
                queue,
                partition,
                sealing,
                count: 0,
                bytes: 0,
                frames: Vec::new(),
            });
            part
        };
        self.last = Some((queue, partition, part));
        Ok(part)
    }

    /// The parts with their names, and without messages.
    fn empty_parts(&self) -> Vec<PushPart> {
        self.empty_parts_from(take_spare_parts(self.building.len()))
    }

    fn empty_parts_from(&self, mut parts: Vec<PushPart>) -> Vec<PushPart> {
        let (tenant, ids, count) = (self.tenant, IdsOf::Node, self.building.len());
        parts.reserve_exact(count - parts.len());
        parts.resize_with(count, || PushPart {
            tenant,
            queue: String::new(),
            partition: String::new(),
            items: Vec::new(),
            frames: Bytes::new(),
            packed: None,
            packed_runs: Vec::new(),
            ids,
            jobs: Vec::new(),
            traits: PartitionTraits::default(),
        });
        for (building, part) in self.building.iter().zip(&mut parts) {
            (part.tenant, part.ids, part.traits) = (tenant, ids, PartitionTraits::default());
            // Memory that is not written stays in the core thread's cache.
            if part.queue != building.queue {
                building.queue.clone_into(&mut part.queue);
            }
            building.partition.clone_into(&mut part.partition);
        }
        parts
    }
}

fn frames_len(part: &PushPart) -> usize {
    part.items.last().map_or(0, |item| item.end as usize)
}

/// Adds an item to `part`, and its frame to `frames`.
fn add(
    part: &mut PushPart,
    frames: &mut Vec<u8>,
    sealing: QueueSealing<'_>,
    item: &NewMessage<'_>,
    id: Uuid,
) -> Result<(), CallError> {
    let own: [u8; UUID_TEXT_LEN];
    let transaction_id = if let Some(text) = item.transaction_id {
        text
    } else {
        own = id.text();
        std::str::from_utf8(&own).unwrap_or_default()
    };
    check_transaction_id(transaction_id)?;
    let stored = sealed(sealing, &part.queue, item.payload)?;
    let mut frame = Frame::new(id, transaction_id, &stored.data);
    (frame.trace, frame.producer_sub) = (item.trace_id, item.producer_sub);
    (frame.headers, frame.encrypted) = (item.headers, stored.encrypted);
    let start = frames.len();
    frame
        .encode(frames)
        .map_err(|_| Refusal::BadRequest("a message is too large for a frame".to_owned()))?;
    part.items.push(PushPartItem {
        hash: tx_hash(transaction_id),
        id,
        end: index(frames_len(part) + frames.len() - start),
        own_text: item.transaction_id.is_none(),
        leader: None,
    });
    Ok(())
}

/// A payload as it is to be stored in a queue.
pub(crate) fn sealed<'p>(
    sealing: QueueSealing<'_>,
    queue: &str,
    payload: &'p [u8],
) -> Result<Stored<'p>, CallError> {
    sealing.stored(payload).map_err(|error| {
        if error == CipherError::NoKey {
            return CallError::from(queen_api::Unserved::NoKey);
        }
        tracing::error!(queue, "cannot store a payload: {error}");
        CallError::Internal(format!("nothing was stored: {error}"))
    })
}

fn finish(part: &mut PushPart, frames: Vec<u8>, zstd_level: i32) {
    if part.items.len() > 1 {
        if part.jobs.is_empty() {
            note_leaders(&mut part.items);
        } else {
            note_leaders_beside_jobs(part);
        }
    }
    part.frames = frames.into();
    if part.has_runs() {
        let pack =
            |(_, bytes): (_, std::ops::Range<usize>)| compress(part.frames.get(bytes)?, zstd_level);
        part.packed_runs = part.runs().map(pack).collect();
    } else {
        part.packed = compress(&part.frames, zstd_level);
    }
}

/// The planner finds the duplicates among jobs, because those depend on their kinds.
fn note_leaders_beside_jobs(part: &mut PushPart) {
    let PushPart { items, jobs, .. } = part;
    let mut first_pushes: HashMap<_, u32, FixedState> = HashMap::default();
    for (at, item) in (0..).zip(items) {
        let is_job = jobs.get(at as usize).is_some_and(Option::is_some);
        item.leader = (!is_job)
            .then(|| *first_pushes.entry(item.hash).or_insert(at))
            .filter(|first| *first != at);
    }
}

fn compress(frames: &[u8], level: i32) -> Option<Bytes> {
    if level == 0 || frames.len() < COMPRESS_MIN {
        return None;
    }
    COMPRESSOR.with_borrow_mut(|held| {
        if held.as_ref().is_none_or(|(made_for, _)| *made_for != level) {
            *held = PayloadCompressor::new(level).ok().map(|made| (level, made));
        }
        held.as_mut()
            .and_then(|(_, compressor)| compressor.compress_frames(frames))
            .map(Bytes::from)
    })
}

fn index(at: usize) -> u32 {
    u32::try_from(at).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use queen_record::frame::FrameReader;

    use super::*;
    use crate::tests::ids;

    fn item<'a>(queue: &'a str, partition: &'a str, id: Option<&'a str>) -> NewMessage<'a> {
        NewMessage {
            queue,
            partition,
            transaction_id: id,
            payload: b"{}",
            producer_sub: None,
            trace_id: None,
            ..NewMessage::default()
        }
    }

    fn split() -> Split<'static> {
        Split::new(Tenant::DEFAULT, Sealing::PLAIN)
    }

    #[test]
    fn items_are_split_by_partition_and_repeats_follow_their_leader() {
        let items = [
            item("q", "a", Some("1")),
            item("q", "b", Some("1")),
            item("q", "a", Some("2")),
            item("q", "a", Some("1")),
            item("r", "a", None),
        ];
        let prepared = prepare_items(split(), &items, &ids, 1).unwrap();
        assert_eq!(prepared.places, [(0, 0), (1, 0), (0, 1), (0, 2), (2, 0)]);
        let leaders: Vec<_> = prepared.parts[0].items.iter().map(|item| item.leader).collect();
        assert_eq!(leaders, [None, None, Some(0)]);
        assert!(prepared.parts[2].items[0].own_text);
    }

    #[test]
    fn each_part_of_a_wide_push_has_exactly_its_own_frames() {
        let names: Vec<String> = (0..30).map(|n| (n % 23).to_string()).collect();
        let payloads: Vec<_> = (0..30).map(|n| vec![n; usize::from(n % 4) * 200]).collect();
        let mut items: Vec<_> = names.iter().map(|name| item("q", name, None)).collect();
        for (item, payload) in items.iter_mut().zip(&payloads) {
            (item.payload, item.producer_sub) = (payload, Some("sub"));
            item.trace_id = Some(Uuid([1; 16]));
        }
        let Prepared { parts, places } = prepare_items(split(), &items, &ids, 1).unwrap();
        assert_eq!(parts.len(), 23);
        for (item, (part, at)) in items.iter().zip(places) {
            let (part, at) = (&parts[part as usize], at as usize);
            let start = at.checked_sub(1).map_or(0, |before| part.items[before].end);
            let bytes = &part.frames[start as usize..part.items[at].end as usize];
            let frame = FrameReader::new(bytes).next().unwrap().unwrap();
            assert_eq!((frame.id, frame.data), (part.items[at].id, item.payload));
            assert_eq!((&*part.partition, part.frames.len()), (item.partition, frames_len(part)));
            assert_eq!(part.packed.is_some(), part.frames.len() >= COMPRESS_MIN);
            assert!(bytes.len() <= frame_len_max(item));
        }
    }

    #[test]
    fn a_reused_part_keeps_nothing_of_its_last_push() {
        let mut other = Split::new(Tenant(Uuid([9; 16])), Sealing::PLAIN);
        other.part("other queue", "other partition", 0).unwrap();
        let mut used = other.empty_parts();
        used[0].ids = IdsOf::Caller;
        let mut split = split();
        for partition in ["a", "b"] {
            split.part("q", partition, 0).unwrap();
        }
        let [reused, new] = [used, Vec::new()].map(|spare| split.empty_parts_from(spare));
        assert_eq!(format!("{reused:?}"), format!("{new:?}"));
    }

    #[test]
    fn limits_refuse_the_whole_push() {
        let long = "n".repeat(412);
        let refused = prepare_items(split(), &[item("", &long, None)], &ids, 1).unwrap_err();
        assert!(matches!(refused, CallError::Refused(Refusal::NameTooLong { .. })), "{refused}");
        assert!(prepare_items(split(), &[item("", &long[1..], None)], &ids, 1).is_ok());
        let long = "t".repeat(65_536);
        assert!(prepare_items(split(), &[item("q", "p", Some(&long))], &ids, 1).is_err());
        assert!(prepare_items(split(), &[item("q", "p", Some(&long[1..]))], &ids, 1).is_ok());
    }
}
