//! What a node remembers of itself: a row of figures a minute, and sums of them for longer times.
//!
//! - H1: nobody needs it. What is lost, foreign or damaged in its file is a row that is not there, and what cannot be written is
//!   told and forgotten.
//! - H2: it does not grow: minutes are kept for hours, quarters of an hour for days, hours for as long as was asked.
//!
//! ```text
//! file  a ring of slots for each step: 420 of minutes, 104 of quarters, 87,600 of hours; what was never written takes no space
//! slot  [xxh3 of the rest u64][minute u32][how many numbers u64][a row's numbers, u64 each][disk usage, 6 u64], zeros up to 512 bytes
//! ```
//! All little-endian.
#![forbid(unsafe_code)]

mod disk;
pub mod queues;
mod row;

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use xxhash_rust::xxh3::xxh3_64;

pub use disk::DiskUsage;
pub use row::{Count, Gauge, Level, Row};

/// Rows that cover as many minutes each.
#[derive(Clone, Copy, Debug)]
struct Ring {
    step: u32,
    /// Where it begins in the file, slots.
    first: u32,
    slots: u32,
}

/// The longest step first.
const RINGS: [Ring; 3] = [
    Ring { step: 60, first: 524, slots: 3_650 * 24 },
    Ring { step: 15, first: 420, slots: 104 },
    Ring { step: 1, first: 0, slots: 420 },
];
const DAY: u32 = 24 * 60;
const SLOT: usize = 512;
const SUM: usize = 8;
/// What stands before the numbers.
const HEAD: usize = 20;
const _: () = assert!(HEAD + 8 * (row::VALUES + disk::VALUES) <= SLOT, "a row must fit");
/// Where the file ends at the most.
const BYTES_MAX: u64 = (524 + 3_650 * 24) * SLOT as u64;

impl Ring {
    /// Where the row of a minute is.
    fn place(self, minute: u32) -> u64 {
        u64::from(self.first + minute / self.step % self.slots) * SLOT as u64
    }
}

/// A node's rows.
#[derive(Debug)]
pub struct History {
    /// Locked, so that nobody reads half a row.
    file: Mutex<File>,
    /// Minutes.
    kept: u32,
}

impl History {
    /// Opens the file, and makes it where there is none. What is not a row of ours in it counts as nothing.
    ///
    /// # Errors
    /// It cannot be opened.
    pub fn open(path: &Path, days: u32) -> io::Result<Self> {
        let file = open_own(path)?;
        if file.metadata()?.len() > BYTES_MAX {
            file.set_len(0)?;
        }
        Ok(Self { file: Mutex::new(file), kept: days.saturating_mul(DAY) })
    }

    /// Keeps the row of a minute since 1970.
    ///
    /// # Errors
    /// It is not kept.
    pub fn add(&self, minute: u32, row: &Row) -> io::Result<()> {
        let file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        for ring in RINGS {
            let start = minute - minute % ring.step;
            let mut whole = kept(&file, ring, start)?;
            match &mut whole {
                Some(before) => before.add(row),
                None => whole = Some(row.clone()),
            }
            if let Some(row) = whole {
                file.write_all_at(&encoded(start, &row), ring.place(start))?;
            }
        }
        // The other rings are shorter than a day or little more.
        let [hours, ..] = RINGS;
        if let Some(old) = minute.checked_sub(self.kept + hours.step)
            && kept(&file, hours, old - old % hours.step)?.is_some()
        {
            file.write_all_at(&[0; SLOT], hours.place(old))?;
        }
        Ok(())
    }

    /// The rows from one minute to another, both included, in steps of `width` minutes; oldest first. Where nothing was kept
    /// there is no row.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(&self, (from, to): (u32, u32), width: u32) -> io::Result<Vec<(u32, Row)>> {
        let width = width.max(1);
        let ring = RINGS.into_iter().find(|ring| width.is_multiple_of(ring.step));
        let Some(ring) = ring else { return Ok(Vec::new()) };
        let file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        let whole = ring.slots * ring.step;
        let first = from.max(to.saturating_sub(whole));
        let mut found: Vec<(u32, Row)> = Vec::new();
        for minute in (first - first % ring.step..=to).step_by(ring.step as usize) {
            let Some(row) = kept(&file, ring, minute)? else { continue };
            let start = minute - minute % width;
            match found.last_mut().filter(|(last, _)| *last == start) {
                Some((_, last)) => last.add(&row),
                None => found.push((start, row)),
            }
        }
        Ok(found)
    }
}

/// Opens a file that only this node writes.
fn open_own(path: &Path) -> io::Result<File> {
    // As everywhere in the data directory, nothing is written through a link.
    if path.is_symlink() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is a symbolic link"));
    }
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false).mode(0o600);
    options.open(path)
}

/// What the slot of a minute holds, when it is of that minute.
fn kept(file: &File, ring: Ring, minute: u32) -> io::Result<Option<Row>> {
    let mut slot = [0; SLOT];
    match file.read_exact_at(&mut slot, ring.place(minute)) {
        Ok(()) => Ok(decoded(minute, &slot)),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        Err(error) => Err(error),
    }
}

fn encoded(minute: u32, row: &Row) -> Vec<u8> {
    let values = row.values();
    let mut slot = vec![0; SUM];
    slot.extend(minute.to_le_bytes());
    slot.extend((values.len() as u64).to_le_bytes());
    slot.extend(values.into_iter().flat_map(u64::to_le_bytes));
    slot.extend(row.disk().into_iter().flat_map(DiskUsage::values).flat_map(u64::to_le_bytes));
    slot.resize(SLOT, 0);
    let sum = sum_of(&slot);
    slot.splice(..SUM, sum);
    slot
}

fn decoded(minute: u32, slot: &[u8; SLOT]) -> Option<Row> {
    let (head, rest) = slot.split_at(HEAD);
    if head.get(..SUM)? != sum_of(slot) || head.get(SUM..SUM + 4)? != minute.to_le_bytes() {
        return None;
    }
    let count = u64::from_le_bytes(head.get(SUM + 4..)?.try_into().ok()?);
    let (values, _) = rest.as_chunks();
    let values: Vec<u64> = values.iter().copied().map(u64::from_le_bytes).collect();
    let (values, disk) = values.split_at_checked(usize::try_from(count).ok()?)?;
    Some(Row::from_values(values)?.with_disk(DiskUsage::from_values(disk)))
}

fn sum_of(slot: &[u8]) -> [u8; SUM] {
    xxh3_64(slot.get(SUM..).unwrap_or_default()).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(count: u64) -> Row {
        Row::of(&[(Count::PushMessages, count)], &[(Gauge::Parked, count)])
    }

    fn counts(history: &History, range: (u32, u32), width: u32) -> Vec<(u32, u64)> {
        let rows = history.read(range, width).unwrap();
        rows.into_iter().map(|(minute, row)| (minute, row.count(Count::PushMessages))).collect()
    }

    #[test]
    fn a_slot_of_the_first_release_is_read_and_extended() {
        let mut slot = [0; SLOT];
        // Minute 7, 54 numbers, 1 sample, 9 pushed messages.
        (slot[8], slot[12], slot[20], slot[36]) = (7, 54, 1, 9);
        let sum = sum_of(&slot);
        slot[..SUM].copy_from_slice(&sum);
        let mut old = decoded(7, &slot).unwrap();
        assert_eq!((old.count(Count::PushMessages), old.disk()), (9, None));
        for used in [30, 10] {
            old.add(&row(1).with_disk(Some(DiskUsage::new(used, 100))));
        }
        let new = decoded(7, &encoded(7, &old).try_into().unwrap()).unwrap();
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
        drop(history);
        // Every row in turn.
        let good = std::fs::read(&path).unwrap();
        for minute in 0..420 {
            let at = minute as usize * SLOT + minute as usize % (HEAD + 8 * row::VALUES);
            let mut bad = good.clone();
            *bad.get_mut(at).unwrap() ^= 0x55;
            std::fs::write(&path, bad).unwrap();
            let history = History::open(&path, 1).unwrap();
            let found = counts(&history, (0, 419), 1);
            assert!(found.len() == 419 && !found.contains(&(minute, 1)), "{minute}");
        }
        File::options().write(true).open(&path).unwrap().set_len(BYTES_MAX + 1).unwrap();
        drop(History::open(&path, 1).unwrap());
        assert_eq!(std::fs::metadata(&path).unwrap().len(), 0);
    }
}
