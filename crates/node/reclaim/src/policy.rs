//! What is dead, and what is done about it. Pure: no clock, disk or thread.

use queen_record::ids::{LogId, Micros, Offset};
use queen_record::qidx::QidxRecord;

/// Settings of reclaim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Percent of a file's message bytes that must be dead before it is rewritten; 0 is the first dead message. A file is
    /// also rewritten when dead messages and entry records together are this share of its size, or half for 0. With `None`,
    /// a file is rewritten when that frees at least as much as it copies.
    pub dead_pct_min: Option<u32>,
    /// Age of an active file's oldest record from which it may be sealed early, µs.
    pub seal_age_us: i64,
    /// The least time between two reads of a large index while its file is dying, µs.
    pub look_again_us: i64,
    /// Size at which files are sealed anyway.
    pub segment_bytes: u64,
}

impl Options {
    /// The settings a node has when its operator chose none.
    pub fn new(segment_bytes: u64) -> Self {
        Self {
            dead_pct_min: None,
            seal_age_us: 600_000_000,
            look_again_us: 60_000_000,
            segment_bytes,
        }
    }
}

/// Compaction makes gaps all the time, so a file is rewritten for them only once this share of it can be freed.
pub(crate) const GAP_PCT: u32 = 20;
/// Records of a sample.
pub const SAMPLE: usize = 32;

/// What became of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It, or its queue, was deleted.
    Gone,
    /// It is there.
    Lives {
        /// The log that it writes to.
        log: LogId,
        /// Below, the bytes may be reclaimed.
        from: Offset,
    },
}

impl Fate {
    /// Whether a record in `log` whose messages end before `end` holds nothing that may be asked for.
    pub fn is_dead(self, log: LogId, end: Offset) -> bool {
        match self {
            Self::Gone => true,
            Self::Lives { log: other, from } => other != log || end <= from,
        }
    }
}

/// Bytes of a file's messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Of all.
    pub bytes: u64,
    /// Of the dead ones.
    pub dead_bytes: u64,
}

impl Tally {
    /// Adds a record.
    pub fn add(&mut self, record: &QidxRecord, is_dead: bool) {
        self.bytes += u64::from(record.len);
        if is_dead {
            self.dead_bytes += u64::from(record.len);
        }
    }

    /// What is done with the file.
    pub fn verdict(&self, dead_pct: u32) -> Verdict {
        if self.dead_bytes == self.bytes {
            return Verdict::Unlink;
        }
        let wanted = u128::from(self.bytes) * u128::from(dead_pct);
        let enough = self.dead_bytes > 0 && u128::from(self.dead_bytes) * 100 >= wanted;
        if enough { Verdict::Rewrite } else { Verdict::Keep }
    }
}

/// What is done with a sealed file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing.
    Keep,
    /// Its live messages go to a new file.
    Rewrite,
    /// It goes. Entry records keep no file.
    Unlink,
}

/// An active file that is old enough to be sealed early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OldFile {
    /// Its bytes.
    pub len: u64,
    /// Whether it holds messages.
    pub has_messages: bool,
    /// Whether one of those that were looked at is dead.
    pub has_dead: bool,
}

impl OldFile {
    /// Whether it is sealed. Age alone would make a tiny file per slow queue every ten minutes.
    pub fn is_sealed_early(&self, options: &Options) -> bool {
        self.has_dead || !self.has_messages || self.len >= options.segment_bytes / 8
    }
}

/// Whether a file whose first record was written at `oldest` may be sealed early.
pub fn is_old(oldest: Option<Micros>, now: Micros, options: &Options) -> bool {
    // Entries of the consensus library carry no time.
    oldest.is_some_and(|time| time.0 > 0 && now.0.saturating_sub(time.0) >= options.seal_age_us)
}

/// The index of an active file, which is in memory and takes about 75 bytes for each message
/// record.
#[derive(Clone, Copy)]
pub(crate) struct ActiveIndex {
    pub(crate) records: u64,
    /// The age of the file's first record.
    pub(crate) age_us: i64,
}

impl ActiveIndex {
    /// A sealed file takes about as much memory as a smaller index.
    const RECORDS_MIN: u64 = 64;
    /// An index of this size is sealed at the seal age, and one of half the size at twice that age.
    const RECORDS_AT_SEAL_AGE: u64 = 16_384;

    /// Whether the file is sealed to free this memory. A seal costs a few syncs and later a merge,
    /// whatever it frees, so a small index waits longer. Unless small files are merged, only a
    /// large index is worth a file.
    pub(crate) fn is_worth_sealing(self, are_files_merged: bool, options: &Options) -> bool {
        let least = if are_files_merged { Self::RECORDS_MIN } else { Self::RECORDS_AT_SEAL_AGE };
        self.records >= least
            && i128::from(self.records) * i128::from(self.age_us)
                >= i128::from(Self::RECORDS_AT_SEAL_AGE) * i128::from(options.seal_age_us)
    }
}

#[cfg(test)]
mod tests {
    use queen_record::ids::PartitionId;

    use super::*;

    const LOG: LogId = LogId(7);

    fn record(end: u64, len: u32) -> QidxRecord {
        QidxRecord {
            partition: PartitionId(1),
            base: Offset(end - 1),
            end: Offset(end),
            created: Micros(1),
            at: 32,
            count: 1,
            len,
        }
    }

    #[test]
    fn dead_is_gone_elsewhere_or_below_the_mark() {
        let here = |from| Fate::Lives { log: LOG, from: Offset(from) };
        assert!(Fate::Gone.is_dead(LOG, Offset(0)));
        assert!(Fate::Lives { log: LogId(8), from: Offset(0) }.is_dead(LOG, Offset(9)));
        assert!(here(9).is_dead(LOG, Offset(9)), "the end is exclusive");
        assert!(!here(8).is_dead(LOG, Offset(9)));
    }

    #[test]
    fn thresholds() {
        let check = |dead: u32, live: u32, pct, expected| {
            let mut tally = Tally::default();
            tally.add(&record(1, dead), true);
            tally.add(&record(2, live), false);
            assert_eq!(tally.verdict(pct), expected, "{dead} of {}", dead + live);
        };
        check(0, 100, 0, Verdict::Keep);
        check(1, 1_000_000, 0, Verdict::Rewrite);
        check(49, 51, 50, Verdict::Keep);
        check(50, 50, 50, Verdict::Rewrite);
        check(100, 0, 50, Verdict::Unlink);
        check(1, 0, 100, Verdict::Unlink);
        assert_eq!(Tally::default().verdict(50), Verdict::Unlink, "nothing but entry records");
    }

    #[test]
    fn a_smaller_index_stays_in_memory_for_longer() {
        let options = Options::new(64 << 20);
        let is_sealed = |records, minutes: i64, are_files_merged| {
            ActiveIndex { records, age_us: minutes * 60_000_000 }
                .is_worth_sealing(are_files_merged, &options)
        };
        for (records, minutes) in [(16_384, 10), (1024, 160), (64, 2560)] {
            assert!(is_sealed(records, minutes, true) && !is_sealed(records, minutes - 1, true));
        }
        assert!(!is_sealed(63, 1 << 30, true));
        assert!(is_sealed(16_384, 10, false) && !is_sealed(16_383, 1 << 30, false));
    }

    #[test]
    fn early_seals() {
        let options = Options::new(800);
        let old = |len, has_messages, has_dead| {
            OldFile { len, has_messages, has_dead }.is_sealed_early(&options)
        };
        assert!(old(99, true, true) && old(40, false, false) && old(100, true, false));
        assert!(!old(99, true, false));
        let age = |oldest, now| is_old(oldest, Micros(now), &options);
        assert!(age(Some(Micros(5)), 600_000_005) && !age(Some(Micros(6)), 600_000_005));
        assert!(!age(None, i64::MAX) && !age(Some(Micros(0)), i64::MAX));
    }
}
