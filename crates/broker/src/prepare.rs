//! What can be done where a push arrives: split by partition, hash, mint ids, frame, compress.
//!
//! None of it needs the state, so none of it is done on the planning thread.

mod framed;

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_api::{CallError, NewMessage, Pushes};
use queen_cipher::{QueueSealing, Sealing};
use queen_clock::LeaderClock;
use queen_cycle::note_leaders;
use queen_model::Refusal;
use queen_planner::limits::{check_names, check_transaction_id};
use queen_planner::push::{IdsOf, PushPart, PushPartItem, tick_max};
use queen_record::compress::PayloadCompressor;
use queen_record::frame::Frame;
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Tenant, UUID_TEXT_LEN, Uuid};
use rand::Rng;

#[expect(deprecated, reason = "released paths")]
pub use crate::compat::prepare;

/// Source of message ids.
pub trait MintIds: Send + Sync + 'static {
    /// `count` ids that ascend, above every id minted before on this node.
    fn mint(&self, count: usize) -> Vec<Uuid>;
}

/// Ids by the clock: `UUIDv7` whose ordered part never repeats on this node, and random bits that tell nodes apart.
pub struct ClockIds {
    clock: Arc<LeaderClock>,
    last: AtomicU64,
    tails: Box<dyn Fn() -> u64 + Send + Sync>,
}

impl ClockIds {
    /// Ids from this clock, above those of all messages until `last`.
    pub fn new(clock: Arc<LeaderClock>, last: Micros) -> Self {
        Self::with_tails(clock, last, || rand::rng().next_u64())
    }

    /// The same, with a source of the bits that tell nodes apart.
    pub fn with_tails(
        clock: Arc<LeaderClock>,
        last: Micros,
        tails: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        Self { clock, last: AtomicU64::new(tick_max(last)), tails: Box::new(tails) }
    }
}

impl MintIds for ClockIds {
    fn mint(&self, count: usize) -> Vec<Uuid> {
        let now_us = u64::try_from(self.clock.now().0).unwrap_or(0);
        // Twelve bits below the millisecond: 4096 steps of about a quarter microsecond.
        let now = ((now_us / 1000) << 12) | ((now_us % 1000) * 4096 / 1000);
        let count = count as u64;
        let reserve = |last: u64| Some(last.max(now) + count);
        let before = self.last.fetch_update(Ordering::Relaxed, Ordering::Relaxed, reserve);
        let first = before.unwrap_or_else(|last| last).max(now) + 1;
        // One random tail for the whole push: the ordered part already differs, and equal bytes compress.
        let tail = (self.tails)();
        (first..first + count)
            .map(|tick| Uuid::v7(tick >> 12, u16::try_from(tick & 0xfff).unwrap_or(0), tail))
            .collect()
    }
}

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
    items: Vec<PushPartItem>,
    frames: Vec<u8>,
}

/// Prepares what a push brings.
///
/// # Errors
/// Of the whole push: a refusal, for names or a transactionId over their limits; a fault, when a payload that must be
/// sealed cannot be.
pub fn prepare_pushes(
    tenant: Tenant,
    batch: Pushes<'_>,
    ids: &dyn MintIds,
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
    ids: &dyn MintIds,
    zstd_level: i32,
) -> Result<Prepared, CallError> {
    let minted = ids.mint(items.len());
    let mut places = Vec::with_capacity(items.len());
    let bytes_of = |item: &NewMessage<'_>| item.bytes() + FRAME_HEAD;
    // Most pushes are of one partition.
    let (count, bytes) = match items {
        [first, .., last] if (first.queue, first.partition) == (last.queue, last.partition) => {
            (items.len(), items.iter().map(bytes_of).sum())
        }
        _ => (1, 0),
    };
    for (item, id) in items.iter().zip(minted) {
        let size = if split.building.is_empty() { (count, bytes) } else { (1, 0) };
        let size = (size.0, size.1.max(bytes_of(item)));
        let part = split.part(item.queue, item.partition, size)?;
        if let Some(building) = split.building.get_mut(part as usize) {
            places.push((part, index(building.items.len())));
            add(building, item, id)?;
        }
    }
    let tenant = split.tenant;
    let parts = split.building.into_iter().map(|part| finish(tenant, part, zstd_level)).collect();
    Ok(Prepared { parts, places })
}

/// About what a frame has beside its payload.
const FRAME_HEAD: usize = 96;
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

    /// The part of a (queue, partition); neighbours mostly share theirs. A new one has room for so many items and bytes.
    fn part(
        &mut self,
        queue: &'a str,
        partition: &'a str,
        (count, bytes): (usize, usize),
    ) -> Result<u32, Refusal> {
        if let Some((.., part)) = self.last.filter(|(q, p, _)| (*q, *p) == (queue, partition)) {
            return Ok(part);
        }
        let part = if let Some(part) = self.known((queue, partition)) {
            part
        } else {
            check_names(queue, partition)?;
            let part = index(self.building.len());
            if self.building.len() == SCANNED_MAX {
                let all = (0..).zip(&self.building);
                self.by_name.extend(all.map(|(at, part)| ((part.queue, part.partition), at)));
            }
            if self.building.len() >= SCANNED_MAX {
                self.by_name.insert((queue, partition), part);
            }
            let (items, frames) = (Vec::with_capacity(count), Vec::with_capacity(bytes));
            let same = self.building.last().filter(|part| part.queue == queue);
            let sealing =
                same.map_or_else(|| self.sealing.of(self.tenant, queue), |part| part.sealing);
            self.building.push(Building { queue, partition, sealing, items, frames });
            part
        };
        self.last = Some((queue, partition, part));
        Ok(part)
    }
}

fn add(building: &mut Building<'_>, item: &NewMessage<'_>, id: Uuid) -> Result<(), CallError> {
    let own: [u8; UUID_TEXT_LEN];
    let transaction_id = if let Some(text) = item.transaction_id {
        text
    } else {
        own = id.text();
        std::str::from_utf8(&own).unwrap_or_default()
    };
    check_transaction_id(transaction_id)?;
    let stored = building.sealing.stored(item.payload).map_err(|error| {
        tracing::error!(queue = building.queue, "cannot store a payload: {error}");
        CallError::Internal(format!("nothing was stored: {error}"))
    })?;
    let mut frame = Frame::new(id, transaction_id, &stored.data);
    (frame.trace, frame.producer_sub) = (item.trace_id, item.producer_sub);
    (frame.headers, frame.encrypted) = (item.headers, stored.encrypted);
    frame
        .encode(&mut building.frames)
        .map_err(|_| Refusal::BadRequest("a message is too large for a frame".to_owned()))?;
    building.items.push(PushPartItem {
        hash: tx_hash(transaction_id),
        id,
        end: index(building.frames.len()),
        own_text: item.transaction_id.is_none(),
        leader: None,
    });
    Ok(())
}

fn finish(tenant: Tenant, mut building: Building<'_>, zstd_level: i32) -> PushPart {
    if building.items.len() > 1 {
        note_leaders(&mut building.items);
    }
    let packed = compress(&building.frames, zstd_level);
    PushPart {
        tenant,
        queue: building.queue.to_owned(),
        partition: building.partition.to_owned(),
        items: building.items,
        frames: building.frames.into(),
        packed,
        ids: IdsOf::Node,
    }
}

fn compress(frames: &[u8], level: i32) -> Option<Bytes> {
    if level == 0 || frames.len() < queen_record::compress::COMPRESS_MIN {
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
    use queen_io::ManualClock;
    use queen_planner::push::tick_of;

    use super::*;

    fn item<'a>(queue: &'a str, partition: &'a str, id: Option<&'a str>) -> NewMessage<'a> {
        queen_api::build!(NewMessage {
            queue,
            partition,
            transaction_id: id,
            payload: b"{}",
            producer_sub: None,
            trace_id: None,
        })
    }

    fn ids_at(now_us: i64) -> ClockIds {
        let clock = LeaderClock::new(Arc::new(ManualClock::new(now_us)));
        ClockIds::new(Arc::new(clock), Micros(0))
    }

    fn split() -> Split<'static> {
        Split::new(Tenant::DEFAULT, Sealing::PLAIN)
    }

    #[test]
    fn items_are_split_by_partition_and_repeats_follow_their_leader() {
        let ids = ids_at(5_000_000);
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
    fn ids_ascend_although_the_clock_stands() {
        let ids = ids_at(5_000_000);
        let minted: Vec<Uuid> = (1..50).flat_map(|count| ids.mint(count)).collect();
        assert!(minted.windows(2).all(|pair| tick_of(pair[0]) < tick_of(pair[1])));
        assert!(minted.windows(2).all(|pair| pair[0] < pair[1]));
    }

    #[test]
    fn limits_refuse_the_whole_push() {
        let ids = ids_at(0);
        let long = "n".repeat(412);
        let refused = prepare_items(split(), &[item("", &long, None)], &ids, 1).unwrap_err();
        assert!(matches!(refused, CallError::Refused(Refusal::NameTooLong { .. })), "{refused}");
        assert!(prepare_items(split(), &[item("", &long[1..], None)], &ids, 1).is_ok());
        let long = "t".repeat(65_536);
        assert!(prepare_items(split(), &[item("q", "p", Some(&long))], &ids, 1).is_err());
        assert!(prepare_items(split(), &[item("q", "p", Some(&long[1..]))], &ids, 1).is_ok());
    }
}
