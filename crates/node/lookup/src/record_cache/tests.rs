//! The cache's contents and its misses, for several patterns of access.

use queen_planner_ingest::consume::{Claim, ClaimFrom};
use queen_record::frame::{Frame, FrameReader};
use queen_record::ids::{EntryIndex, Micros, QueueId, Uuid};

use super::*;
use crate::Weight;
use crate::claims::select;

/// The messages of a record, which is then about 100 kB.
const COUNT: u64 = 400;
const BUDGET: u64 = 1 << 20;

/// A cache in front of a log whose records all have the same frames.
struct Rig {
    cache: Unpacked,
    record: StoredRecord,
    misses: u64,
}

fn id(offset: u64) -> [u8; 16] {
    u128::from(offset % COUNT).to_le_bytes()
}

impl Rig {
    fn new() -> Self {
        let mut payload = Vec::new();
        for (offset, len) in (0..COUNT).zip((200..260).cycle()) {
            Frame::new(Uuid(id(offset)), "t", &vec![b'1'; len]).encode(&mut payload).unwrap();
        }
        let record = StoredRecord {
            base: Offset(0),
            count: COUNT.try_into().unwrap(),
            created: Micros(0),
            index: EntryIndex(7),
            compressed: false,
            hashes: (0..COUNT).flat_map(id).collect(),
            payload: payload.into(),
        };
        let cache = Unpacked::new();
        cache.resize(BUDGET);
        Self { cache, record, misses: 0 }
    }

    /// Reads and checks up to `messages`, and returns the offset after them.
    fn read(&mut self, partition: u64, from: u64, messages: u32, access: Access) -> u64 {
        let (partition, limit) = (PartitionId(partition), ReadLimit { messages, bytes: u64::MAX });
        let mut record = self.cache.get(partition, Offset(from), limit).unwrap_or_else(|| {
            self.misses += 1;
            StoredRecord { base: Offset(from - from % COUNT), ..self.record.clone() }
        });
        let end = end_of(&record).0.min(from + u64::from(messages));
        self.cache.keep(partition, Offset(from)..Offset(end), &mut record, access);
        assert!(record.base.0 <= from && from < end && end <= end_of(&record).0);
        let expected: Vec<_> = (record.base.0..end_of(&record).0).map(id).collect();
        let ids: Vec<_> = FrameReader::new(&record.payload).map(|it| it.unwrap().id.0).collect();
        assert_eq!((&ids, &*record.hashes), (&expected, expected.as_flattened()));
        assert!(self.cache.usage().bytes <= BUDGET);
        end
    }

    /// The misses of reading these offsets of 30 partitions, which take turns.
    fn in_turns(&mut self, offsets: impl Iterator<Item = u64>, access: Access) -> u64 {
        self.misses = 0;
        for offset in offsets {
            for partition in 0..30 {
                self.read(partition, offset, 1, access);
            }
        }
        self.misses / 30
    }
}

#[test]
fn a_record_that_fits_is_loaded_once_even_if_each_message_is_retried() {
    let mut rig = Rig::new();
    for offset in (0..2 * COUNT - 1).map(|read| read / 2) {
        rig.read(1, offset, 1, Access::Sequential);
    }
    assert_eq!((rig.misses, rig.cache.usage().bytes), (1, 0));
}

#[test]
fn readers_of_three_times_the_budget_share_it() {
    let mut rig = Rig::new();
    let misses = rig.in_turns(0..COUNT, Access::Sequential);
    assert!(misses <= 4, "{misses}");
    assert_eq!(rig.cache.usage().bytes, 0);
}

#[test]
fn groups_at_different_offsets_do_not_displace_each_other() {
    for (distance, access) in [0, 1, 7, 130, 400]
        .into_iter()
        .flat_map(|distance| [(distance, Access::Sequential), (distance, Access::Filtered)])
    {
        let offsets = (0..COUNT).flat_map(|at| [at, at + distance, at + 2 * distance]);
        let misses = Rig::new().in_turns(offsets, access) / 3;
        assert!(misses <= 14, "{misses} at a distance of {distance}, {access:?}");
    }
}

#[test]
fn abandoned_windows_give_way() {
    let mut rig = Rig::new();
    for partition in 100..600 {
        rig.read(partition, 0, 1, Access::Sequential);
    }
    rig.in_turns(0..2 * COUNT, Access::Sequential);
    let misses = rig.in_turns(2 * COUNT..3 * COUNT, Access::Sequential);
    assert!(misses <= 4, "{misses}");
}

#[test]
fn a_filtered_reader_leaves_no_trail_of_windows() {
    let mut rig = Rig::new();
    let misses = rig.in_turns((0..20 * COUNT).step_by(13), Access::Filtered) / 20;
    assert!(misses <= 5, "{misses}");
}

#[test]
fn random_reads_return_the_right_messages() {
    let (mut rig, mut seed) = (Rig::new(), 1_u64);
    let mut below = |bound: u32| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        u32::try_from(seed >> 33).unwrap() % bound
    };
    let mut positions = [0; 40];
    for step in 0..20_000 {
        if step % 1000 == 0 {
            let budget = BUDGET >> below(10);
            rig.cache.resize(budget);
            assert!(rig.cache.usage().bytes <= budget);
        }
        let reader = below(40);
        let at = &mut positions[reader as usize];
        let from = if below(20) == 0 { below(1000).into() } else { *at + u64::from(below(2)) };
        let access = [Access::Sequential, Access::Filtered][below(2) as usize];
        *at = rig.read((reader % 8).into(), from, 1 + below(12), access);
    }
    rig.cache.resize(0);
    assert_eq!(rig.cache.usage().bytes, 0);
}

#[test]
fn a_record_that_does_not_decode_is_not_kept() {
    let Rig { cache, record, .. } = Rig::new();
    let truncated = StoredRecord { payload: record.payload.slice(..5000), ..record.clone() };
    for damaged in [truncated, StoredRecord { compressed: true, ..record }] {
        let mut last = damaged.clone();
        cache.keep(PartitionId(1), Offset(0)..Offset(1), &mut last, Access::Sequential);
        assert_eq!((last, cache.usage().bytes), (damaged, 0));
    }
}

#[test]
fn a_claim_that_may_reach_unapplied_records_keeps_nothing() {
    for from in [ClaimFrom::Time(Micros(0)), ClaimFrom::Offset(Offset(0))] {
        let Rig { cache, record, .. } = Rig::new();
        let (partition, route, start) = (PartitionId(1), QueueId(1), Offset(0));
        let claim = Claim {
            partition,
            route,
            from,
            start,
            messages_max: 1,
            deliver_until: None,
            is_separate: false,
        };
        let room = (u64::MAX, Weight::Json { fields: 0 });
        select(Some(&cache), &claim, start, vec![record], room).unwrap();
        assert_eq!(cache.usage().bytes > 0, matches!(from, ClaimFrom::Offset(_)));
    }
}
