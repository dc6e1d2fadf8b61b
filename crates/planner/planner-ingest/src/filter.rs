//! The duplicate filter: says "never seen" for certain, or where in the log to look.
//!
//! Queues with similar windows share a chain of generations, each a table of 32-bit slots in buckets of
//! sixteen: a 20-bit fingerprint and the number of a *band*, a run of entries in whose records the hash stands. A hit
//! names the band, so the log is asked about a few thousand records at most. A hash costs 4 bytes in a table filled
//! to at most three quarters and sized by what came before: 5 to 11 bytes, plus up to 6 MiB in all, and nothing
//! per partition or push. A generation leaves whole once its newest hash has left the window of every queue that wrote to it.
//!
//! A false hit needs an equal fingerprint in one of sixteen slots: 1 in 65,536 a generation, and costs one look at the
//! log. There is no false miss: a full bucket spills into the next one, and a search ends only at a free slot.

use std::collections::BTreeMap;

use queen_model::QueueOptions;
use queen_record::ids::{EntryIndex, Micros, PartitionId, TxHash};
use queen_state::{QueueNumber, State};
use smallvec::SmallVec;

/// Entries between two indexes, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Band {
    /// First entry.
    pub from: EntryIndex,
    /// Last entry.
    pub to: EntryIndex,
}

const BUCKET: usize = 16;
const BAND_BITS: u32 = 12;
const BANDS_MAX: usize = 1 << BAND_BITS;
const BAND_MASK: u32 = (1 << BAND_BITS) - 1;
/// 128 KiB: a quiet node's whole filter, and few small tables to look into on a busy one.
const SLOTS_MIN: usize = 1 << 15;
const SLOTS_MAX: usize = 1 << 24;
/// 8 MiB. Tables grow fourfold up to this size and twofold beyond it, because each one costs a search a cache miss.
const SLOTS_SMALL: usize = 1 << 21;
/// The most buckets to prefetch at once, so that they fit the L2 cache.
const WARMED_MAX: usize = 2048;

struct Generation {
    slots: Vec<u32>,
    held: usize,
    bands: Vec<Band>,
    in_band: usize,
    newest: Micros,
    opened: Micros,
    /// It takes no more hashes, although it has room.
    is_closed: bool,
}

impl Generation {
    fn new(slots: usize, opened: Micros) -> Self {
        Self {
            slots: vec![0; slots],
            held: 0,
            bands: Vec::new(),
            in_band: 0,
            newest: opened,
            opened,
            is_closed: false,
        }
    }

    fn is_full(&self) -> bool {
        self.is_closed || self.held >= self.slots.len() / 4 * 3
    }

    /// Hashes that share a band: a table's bands must be enough for all of it.
    fn band_len(&self) -> usize {
        self.slots.len().div_ceil(BANDS_MAX).max(8)
    }

    fn buckets(&self) -> usize {
        self.slots.len() / BUCKET
    }

    fn insert(&mut self, key: u64, index: Band, created: Micros) {
        let extends = self.bands.last().is_some_and(|band| band.from <= index.from);
        if !extends || self.in_band >= self.band_len() {
            // The last band number stays open when a table fed out of order used them up.
            if self.bands.len() < BANDS_MAX {
                self.bands.push(index);
                self.in_band = 0;
            }
        }
        self.in_band += 1;
        if let Some(band) = self.bands.last_mut() {
            band.from = band.from.min(index.from);
            band.to = band.to.max(index.to);
        }
        (self.opened, self.newest) = (self.opened.min(created), self.newest.max(created));
        let band = u32::try_from(self.bands.len() - 1).unwrap_or(0);
        let slot = fingerprint(key) << BAND_BITS | band;
        let mut bucket = self.home(key);
        loop {
            let range = bucket * BUCKET..(bucket + 1) * BUCKET;
            if let Some(free) = self
                .slots
                .get_mut(range)
                .and_then(|slots| slots.iter_mut().find(|known| **known == 0 || **known == slot))
            {
                // The same hash in the same band, which says it already: an id that comes all the time would fill the table.
                *free = slot;
                self.held += 1;
                return;
            }
            bucket = (bucket + 1) % self.buckets();
        }
    }

    fn probe(&self, key: u64, found: &mut Vec<Band>) {
        let wanted = fingerprint(key);
        let (buckets, _) = self.slots.as_chunks::<BUCKET>();
        let mut at = self.home(key);
        while let Some(slots) = buckets.get(at) {
            // Slots fill from the front. The pass has no branch, so it compiles to a few vector instructions.
            let has_free = slots.last() == Some(&0);
            let has_hit =
                slots.iter().fold(0, |any, slot| any | u32::from(slot >> BAND_BITS == wanted)) > 0;
            if has_hit {
                let hits = slots.iter().filter(|slot| **slot >> BAND_BITS == wanted);
                found.extend(hits.filter_map(|slot| self.bands.get((slot & BAND_MASK) as usize)));
            }
            if has_free {
                return;
            }
            at = (at + 1) & (buckets.len() - 1);
        }
    }

    /// Reads the home bucket of each key. The loop is short, so that the CPU overlaps many cache misses.
    fn warm(&self, keys: &[u64]) {
        let (buckets, _) = self.slots.as_chunks::<BUCKET>();
        let homes = keys.iter().filter_map(|key| buckets.get(self.home(*key)));
        std::hint::black_box(homes.fold(0, |seen, [first, .., last]| seen | first | last));
    }

    fn home(&self, key: u64) -> usize {
        usize::try_from(key & (self.buckets() as u64 - 1)).unwrap_or(0)
    }
}

/// The upper bits of a key, never 0: a free slot is 0.
fn fingerprint(key: u64) -> u32 {
    u32::try_from(key >> 44).unwrap_or(0).max(1)
}

/// The seconds for which a queue's hashes are kept; `least` is the node's minimum.
pub fn window_s(options: &QueueOptions, least: i64) -> i64 {
    i64::from(options.dedup_window_seconds).max(least)
}

/// The longest [`window_s`] of any queue.
pub fn longest_window_s(state: &State, least: i64) -> i64 {
    state.catalog().all_queues().map(|queue| window_s(&queue.options, least)).max().unwrap_or(least)
}

/// The queue that a hash is kept for.
#[derive(Clone, Copy, Debug)]
pub struct Owner {
    /// `None` if it is not known, which counts as the queue with the longest window.
    queue: Option<QueueNumber>,
    window_s: i64,
}

impl Owner {
    const UNKNOWN: Self = Self { queue: None, window_s: i64::MAX };

    /// The owner of a partition's hashes; `None` if the partition is deleted. `least` is as for [`window_s`].
    pub fn of(state: &State, id: PartitionId, least: i64) -> Option<Self> {
        let Some(row) = state.partition(id) else {
            return (id >= state.next_partition()).then_some(Self::UNKNOWN);
        };
        let queue = state.queue_by_number(row.queue)?;
        Some(Self { queue: Some(row.queue), window_s: window_s(&queue.options, least) })
    }

    /// Whether a push may still repeat a message of that time.
    pub fn keeps(self, created: Micros, now: Micros) -> bool {
        self.queue.is_none() || created >= now.plus_seconds(-self.window_s)
    }
}

/// The generations of queues whose windows differ by less than a factor of two.
#[derive(Default)]
struct Chain {
    generations: Vec<Generation>,
    /// The newest hash of each owner.
    owners: BTreeMap<Option<QueueNumber>, Micros>,
}

impl Chain {
    fn open_generation(&mut self, slots_max: usize, now: Micros) {
        let slots = match self.generations.last() {
            // As large as what came in meanwhile: a quiet time makes the next one small again.
            Some(last) if last.is_closed => (last.held * 2).next_power_of_two(),
            Some(last) => (last.slots.len() * 4).min(SLOTS_SMALL).max(last.slots.len() * 2),
            None => 0,
        };
        self.generations.push(Generation::new(slots.clamp(SLOTS_MIN, slots_max), now));
    }

    /// `times` gives the two arguments of [`DuplicateFilter::expire`] for an owner; `None` if it is deleted.
    fn expire(&mut self, times: &dyn Fn(Option<QueueNumber>) -> Option<(Micros, Micros)>) {
        let mut kept = Vec::with_capacity(self.owners.len());
        self.owners.retain(|owner, newest| {
            let times = times(*owner).filter(|(keep_since, _)| *newest >= *keep_since);
            kept.extend(times.map(|times| (*newest, times)));
            times.is_some()
        });
        self.generations.retain(|generation| {
            kept.iter().any(|(newest, (keep_since, _))| {
                *newest >= generation.opened && generation.newest >= *keep_since
            })
        });
        if let Some(last) = self.generations.last_mut() {
            last.is_closed |= kept.iter().any(|(_, (_, close_before))| last.opened < *close_before);
        }
    }
}

/// Which hashes may have been stored lately, over all partitions.
pub struct DuplicateFilter {
    /// Each with the binary logarithm of its windows.
    chains: Vec<(u32, Chain)>,
    slots_max: usize,
}

impl Default for DuplicateFilter {
    fn default() -> Self {
        Self::with_table_limit(usize::MAX)
    }
}

impl DuplicateFilter {
    /// An empty filter that grows by at most `bytes` at a time.
    pub fn with_table_limit(bytes: usize) -> Self {
        let slots = (bytes / size_of::<u32>()).clamp(SLOTS_MIN, SLOTS_MAX);
        Self { chains: Vec::new(), slots_max: 1 << slots.ilog2() }
    }

    /// Notes a stored hash; `band` is the entry that stored it, or the run of entries it stands in.
    pub fn insert(&mut self, partition: PartitionId, hash: TxHash, band: Band, created: Micros) {
        self.insert_for(Owner::UNKNOWN, (partition, hash), band, created);
    }

    /// Like [`DuplicateFilter::insert`], but the hash stays only for its owner's window.
    pub fn insert_for(
        &mut self,
        owner: Owner,
        (partition, hash): (PartitionId, TxHash),
        band: Band,
        created: Micros,
    ) {
        let class = owner.window_s.max(1).ilog2();
        let place = self.chains.iter().position(|(of, _)| *of == class).unwrap_or_else(|| {
            self.chains.push((class, Chain::default()));
            self.chains.len() - 1
        });
        let Some((_, chain)) = self.chains.get_mut(place) else { return };
        let newest = chain.owners.entry(owner.queue).or_insert(created);
        *newest = created.max(*newest);
        if chain.generations.last().is_none_or(Generation::is_full) {
            chain.open_generation(self.slots_max, created);
        }
        if let Some(generation) = chain.generations.last_mut() {
            generation.insert(key(partition, hash), band, created);
        }
    }

    fn generations(&self) -> impl Iterator<Item = &Generation> {
        self.chains.iter().flat_map(|(_, chain)| &chain.generations)
    }

    /// Fetches the buckets that [`DuplicateFilter::probe`] will look into. A large filter's are in memory, not in the
    /// processor's caches: asked for together they come together, one after the other each would be waited for.
    pub fn warm(&self, partition: PartitionId, hashes: impl Iterator<Item = TxHash>) {
        self.warm_for_probe(hashes.map(|hash| (partition, hash)));
    }

    /// As [`DuplicateFilter::warm`], for the hashes of several partitions.
    pub(crate) fn warm_for_probe(&self, hashes: impl Iterator<Item = (PartitionId, TxHash)>) {
        warm(self.generations(), hashes);
    }

    /// As [`DuplicateFilter::warm`], for the buckets that inserting these hashes will change.
    pub fn warm_for_insert(&self, hashes: impl Iterator<Item = (PartitionId, TxHash)>) {
        warm(self.chains.iter().filter_map(|(_, chain)| chain.generations.last()), hashes);
    }

    /// Appends every band in which the hash may stand to `found`; none means it was never stored.
    pub fn probe(&self, partition: PartitionId, hash: TxHash, found: &mut Vec<Band>) {
        let key = key(partition, hash);
        self.generations().for_each(|generation| generation.probe(key, found));
    }

    /// Drops generations whose hashes are all older than the current window of their queues, and
    /// closes one that has been open for a quarter of it, so that an idle filter shrinks too.
    pub fn expire(&mut self, state: &State, least: i64, now: Micros) {
        self.expire_with(&|owner| {
            let window_s = match owner {
                Some(number) => window_s(&state.queue_by_number(number)?.options, least),
                None => longest_window_s(state, least),
            };
            Some((state.timestamp_at(now.plus_seconds(-window_s)), now.plus_seconds(-window_s / 4)))
        });
    }

    fn expire_with(&mut self, times: &dyn Fn(Option<QueueNumber>) -> Option<(Micros, Micros)>) {
        self.chains.retain_mut(|(_, chain)| {
            chain.expire(times);
            !chain.generations.is_empty()
        });
    }

    /// Bytes of the tables.
    pub fn bytes(&self) -> usize {
        self.generations().map(|g| g.slots.len() * 4 + g.bands.len() * size_of::<Band>()).sum()
    }
}

fn warm<'a>(
    tables: impl IntoIterator<Item = &'a Generation>,
    hashes: impl Iterator<Item = (PartitionId, TxHash)>,
) {
    let mut keys: SmallVec<[u64; 64]> = SmallVec::new();
    keys.extend(hashes.take(WARMED_MAX).map(|(partition, hash)| key(partition, hash)));
    if keys.len() > 1 {
        for table in tables {
            table.warm(&keys);
        }
    }
}

/// Mixes the partition into a hash that is already uniform.
fn key(partition: PartitionId, hash: TxHash) -> u64 {
    let low = u64::from_le_bytes(hash.0.first_chunk().copied().unwrap_or_default());
    (low ^ partition.0.wrapping_mul(0x9e37_79b9_7f4a_7c15)).wrapping_mul(0xd6e8_feb8_6659_fd93)
}

#[cfg(test)]
mod tests {
    use queen_record::hash::tx_hash;

    use super::*;

    fn at(index: u64) -> Band {
        Band { from: EntryIndex(index), to: EntryIndex(index) }
    }

    fn probe(filter: &DuplicateFilter, partition: u64, hash: TxHash) -> Vec<Band> {
        let mut found = Vec::new();
        filter.probe(PartitionId(partition), hash, &mut found);
        found
    }

    #[test]
    fn each_queue_pays_for_its_own_window_and_a_quiet_filter_does_not_grow() {
        let owner = |number: u32, window_s| Owner {
            queue: number.try_into().ok().map(QueueNumber),
            window_s,
        };
        let (busy, slow) = (owner(1, 900), owner(2, 30 * 86_400));
        let mut filter = DuplicateFilter::default();
        let expire = |filter: &mut DuplicateFilter, now: Micros| {
            filter.expire_with(&|queue| {
                let window_s = if queue == busy.queue { busy.window_s } else { slow.window_s };
                Some((now.plus_seconds(-window_s), now.plus_seconds(-window_s / 4)))
            });
        };
        filter.insert_for(slow, (PartitionId(2), tx_hash("kept")), at(1), Micros(0));
        let mut most = 0;
        for second in 0..20_000_u64 {
            let now = Micros(0).plus_seconds(second.cast_signed());
            for n in (0..20).filter(|_| second < 10_000) {
                filter.insert_for(
                    busy,
                    (PartitionId(1), tx_hash(&format!("{second} {n}"))),
                    at(second),
                    now,
                );
            }
            expire(&mut filter, now);
            most = most.max(filter.bytes());
            assert!(
                !(900..10_000).contains(&second)
                    || !probe(&filter, 1, tx_hash(&format!("{} 0", second - 900))).is_empty()
            );
        }
        assert!(most < 1 << 20 && filter.generations().count() == 1, "{most}");
        assert_eq!(probe(&filter, 2, tx_hash("kept")), [at(1)]);
    }

    #[test]
    fn every_hash_is_found_in_its_band_and_few_others_are() {
        let mut filter = DuplicateFilter::default();
        let count = 60_000u64;
        for n in 0..count {
            let time = Micros(i64::try_from(n).unwrap());
            filter.insert(PartitionId(n % 7), tx_hash(&format!("t{n}")), at(n), time);
        }
        for n in 0..count {
            let bands = probe(&filter, n % 7, tx_hash(&format!("t{n}")));
            assert!(bands.iter().any(|b| b.from.0 <= n && n <= b.to.0), "hash {n} in {bands:?}");
            assert!(bands.iter().all(|b| b.to.0 - b.from.0 < 64), "bands stay narrow: {bands:?}");
        }
        let false_hits = (0..count)
            .filter(|n| !probe(&filter, n % 7, tx_hash(&format!("other{n}"))).is_empty())
            .count();
        assert!(false_hits < 60, "{false_hits} false hits in {count}");
        let other_partition =
            (0..count).filter(|n| !probe(&filter, 9, tx_hash(&format!("t{n}"))).is_empty()).count();
        assert!(other_partition < 60, "{other_partition} hits in a foreign partition");
        let per_hash = filter.bytes() / usize::try_from(count).unwrap();
        assert!(per_hash <= 16, "{per_hash} bytes a hash");
    }

    #[test]
    fn old_generations_leave() {
        let mut filter = DuplicateFilter::default();
        for n in 0..60_000u64 {
            let time = Micros(i64::try_from(n).unwrap());
            filter.insert(PartitionId(1), tx_hash(&format!("t{n}")), at(n), time);
        }
        let before = filter.bytes();
        filter.expire_with(&|_| Some((Micros(59_999), Micros(0))));
        assert!(filter.bytes() < before);
        assert!(!probe(&filter, 1, tx_hash("t59999")).is_empty());
        filter.expire_with(&|_| Some((Micros(59_999), Micros(60_000))));
        filter.expire_with(&|_| Some((Micros(70_000), Micros(0))));
        assert!(probe(&filter, 1, tx_hash("t59999")).is_empty());
    }

    /// With deduplication off a queue may store one id for ever; each bucket that it filled was searched by the next one.
    #[test]
    fn one_id_again_and_again_takes_a_slot_a_band() {
        let mut filter = DuplicateFilter::default();
        for n in 0..200_000u64 {
            filter.insert(PartitionId(1), tx_hash("same"), at(n), Micros(5));
        }
        for table in filter.generations() {
            let used = table.slots.iter().filter(|slot| **slot != 0).count();
            assert!(used <= table.bands.len(), "{used} slots of {} bands", table.bands.len());
        }
        for n in [0, 100_000, 199_999] {
            let bands = probe(&filter, 1, tx_hash("same"));
            assert!(bands.iter().any(|band| band.from.0 <= n && n <= band.to.0));
        }
    }

    #[test]
    fn a_table_fed_out_of_order_keeps_its_hashes() {
        let mut filter = DuplicateFilter::default();
        for n in (0..30_000u64).rev() {
            filter.insert(PartitionId(1), tx_hash(&format!("t{n}")), at(n), Micros(5));
        }
        for n in 0..30_000u64 {
            let bands = probe(&filter, 1, tx_hash(&format!("t{n}")));
            assert!(bands.iter().any(|b| b.from.0 <= n && n <= b.to.0));
        }
    }
}
