//! The history of the node itself.
//!
//! A row is stored as `[count u64][count numbers, u64 each][disk usage, 6 u64, optional]`, little-endian.

use std::io;
use std::path::Path;

use redb::ReadableTable;

use crate::steps::{DAY, STEPS, expire, step_for};
use crate::store::Store;
use crate::{DiskUsage, Row, legacy};

/// A node's rows.
#[derive(Debug)]
pub struct History {
    store: Store,
    /// Minutes.
    kept: u32,
}

impl History {
    /// Opens, creates or migrates the file. A damaged one starts empty.
    ///
    /// # Errors
    /// It cannot be opened.
    pub fn open(path: &Path, days: u32) -> io::Result<Self> {
        Ok(Self { store: Store::open(path, legacy::import_node)?, kept: days.saturating_mul(DAY) })
    }

    /// Keeps the row of a minute since 1970.
    ///
    /// # Errors
    /// It is not kept.
    pub fn add(&self, minute: u32, row: &Row) -> io::Result<()> {
        self.store.write(|table| {
            for step in STEPS {
                let key = (step, minute - minute % step);
                let mut sum = table.get(key)?.and_then(|stored| decode(stored.value()));
                if let Some(sum) = &mut sum {
                    sum.add(row);
                }
                table.insert(key, &*encode(sum.as_ref().unwrap_or(row)))?;
            }
            // An hour stays until its last minute is too old.
            expire(table, minute, self.kept.saturating_add(60))
        })
    }

    /// The rows from one minute to another, both included, in steps of `width` minutes; oldest first. Where nothing was kept
    /// there is no row.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(&self, (from, to): (u32, u32), width: u32) -> io::Result<Vec<(u32, Row)>> {
        let width = width.max(1);
        let step = step_for(width);
        self.store.read(|table| {
            let mut found: Vec<(u32, Row)> = Vec::new();
            for stored in table.range((step, from - from % step)..=(step, to))? {
                let (key, value) = stored?;
                let Some(row) = decode(value.value()) else { continue };
                let start = key.value().1 / width * width;
                match found.last_mut().filter(|(last, _)| *last == start) {
                    Some((_, last)) => last.add(&row),
                    None => found.push((start, row)),
                }
            }
            Ok(found)
        })
    }
}

fn encode(row: &Row) -> Vec<u8> {
    let (values, disk) = (row.values(), row.disk().into_iter().flat_map(DiskUsage::values));
    [values.len() as u64].into_iter().chain(values).chain(disk).flat_map(u64::to_le_bytes).collect()
}

fn decode(bytes: &[u8]) -> Option<Row> {
    let values: Vec<u64> = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
    let (count, values) = values.split_first()?;
    let (values, disk) = values.split_at_checked(usize::try_from(*count).ok()?)?;
    Some(Row::from_values(values)?.with_disk(DiskUsage::from_values(disk)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Count, Gauge};

    fn row(count: u64) -> Row {
        Row::of(&[(Count::PushMessages, count)], &[(Gauge::Parked, count)])
    }

    fn counts(history: &History, range: (u32, u32), width: u32) -> Vec<(u32, u64)> {
        let rows = history.read(range, width).unwrap();
        rows.into_iter().map(|(minute, row)| (minute, row.count(Count::PushMessages))).collect()
    }

    #[test]
    fn a_slot_of_the_first_release_is_read_and_extended() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("local.db");
        let mut file = vec![0; 526 * 512];
        // Minute 60 in the ring of minutes, of quarter hours and of hours, and a damaged minute 61.
        for (place, minute, pushed) in [(60, 60, 9), (424, 60, 10), (525, 60, 11), (61, 61, 1)] {
            let slot = &mut file[place * 512..][..512];
            // 54 numbers, 1 sample.
            (slot[8], slot[12], slot[20], slot[36]) = (minute, 54, 1, pushed);
            let sum = xxhash_rust::xxh3::xxh3_64(&slot[8..]);
            slot[..8].copy_from_slice(&sum.to_le_bytes());
        }
        file[61 * 512 + 36] = 2;
        std::fs::write(&path, file).unwrap();
        for used in [30, 10] {
            History::open(&path, 1)
                .unwrap()
                .add(60, &row(1).with_disk(Some(DiskUsage::new(used, 100))))
                .unwrap();
        }
        let history = History::open(&path, 1).unwrap();
        assert_eq!(
            STEPS.map(|step| counts(&history, (0, 99), step)),
            [[(60, 11)], [(60, 12)], [(60, 13)]]
        );
        let (_, new) = history.read((0, 99), 1).unwrap().remove(0);
        assert_eq!(new.disk().unwrap().values(), [2, 10, 30, 10, 40, 100]);
        assert_eq!(new.values().len(), 54, "older nodes accept no other length");
    }

    #[test]
    fn minutes_add_up_to_longer_times_and_go_when_they_are_old() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("local.db");
        let history = History::open(&path, 2).unwrap();
        assert_eq!(counts(&history, (0, u32::MAX), 1), []);
        let start = 60_000;
        for minute in 0..90 {
            history.add(start + minute, &row(1)).unwrap();
        }
        drop(history);
        let history = History::open(&path, 2).unwrap();
        assert_eq!(
            counts(&history, (start + 88, start + 200), 1),
            [(start + 88, 1), (start + 89, 1)]
        );
        assert_eq!(counts(&history, (start, start + 9), 5), [(start, 5), (start + 5, 5)]);
        assert_eq!(
            counts(&history, (start + 60, start + 89), 15),
            [(start + 60, 15), (start + 75, 15)]
        );
        assert_eq!(counts(&history, (start, start + 89), 360), [(start - start % 360, 90)]);
        let later = start + 9 * 60;
        history.add(later, &row(7)).unwrap();
        assert_eq!(counts(&history, (0, later), 1), [(later, 7)]);
        assert_eq!(counts(&history, (0, later), 60), [(start, 60), (start + 60, 30), (later, 7)]);
        history.add(later + 3 * DAY, &row(1)).unwrap();
        assert_eq!(counts(&history, (0, later + 3 * DAY), 1), [(later + 3 * DAY, 1)]);
    }

    #[test]
    fn hours_go_when_they_are_older_than_was_asked() {
        let directory = tempfile::tempdir().unwrap();
        let history = History::open(&directory.path().join("local.db"), 2).unwrap();
        for hour in 0..100 {
            history.add(60 * hour + 7, &row(1)).unwrap();
        }
        let hours = counts(&history, (0, 6000), 60);
        assert_eq!((hours.len(), hours.first()), (49, Some(&(60 * 51, 1))));
    }

    #[test]
    fn what_is_none_of_ours_counts_as_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("local.db");
        std::fs::write(&path, "garbage ".repeat(10_000)).unwrap();
        let history = History::open(&path, 1).unwrap();
        assert_eq!(counts(&history, (0, 419), 1), []);
        for minute in 0..420 {
            history.add(minute, &row(1)).unwrap();
        }
        assert_eq!(counts(&history, (0, 419), 1).len(), 420);
    }
}
