//! What the queues of a node did, minute by minute.
//!
//! - Q1: nobody needs it either: what is damaged, and what stands behind it, is forgotten, and what cannot be written is told.
//! - Q2: it does not grow: a block holds the busiest queues, and the others together under no name; blocks go when the node's own
//!   rows of their step would, and the file is written anew when most of it is of blocks that went.
//!
//! ```text
//! file   blocks; of two for the same minutes the later one counts
//! block  [xxh3 of the rest u64][bytes of the rows u32][step u32][minute u32][rows]
//! row    [tenant 16][bytes of the name u16][name][a row's numbers, LEB128 each]
//! ```
//! All little-endian.

mod row;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use xxhash_rust::xxh3::xxh3_64;

use super::{DAY, open_own};
pub use row::{QueueCount, QueueRow};

/// Queues of a block that have rows of their own.
const QUEUES_MAX: usize = 1000;
/// Minutes of a block, each with those of the next smaller one that it is made of.
const STEPS: [u32; 3] = [1, 15, 60];
/// How long minutes and quarters of an hour are kept, minutes.
const MINUTES_KEPT: u32 = 7 * 60;
const QUARTERS_KEPT: u32 = 26 * 60;
/// What stands before the rows.
const HEAD: usize = 20;
const BLOCK_BYTES_MAX: usize = 1 << 20;
/// Rows that are read at once.
const ROWS_MAX: usize = 100_000;

/// Key of the row that sums the queues beyond [`QUEUES_MAX`].
const OTHERS: QueueKey = ([0; 16], String::new());
/// Bytes of blocks that went before the file is written anew.
const SPARE_BYTES: u64 = 1 << 20;

/// Whose queue, and its name. What is left of the others has no name.
pub type QueueKey = ([u8; 16], String);
/// Queues with what they did.
pub type QueueRows = BTreeMap<QueueKey, QueueRow>;

/// Blocks by step and first minute.
type Places = BTreeMap<(u32, u32), Place>;

#[derive(Clone, Copy, Debug)]
struct Place {
    at: u64,
    /// Bytes, with what stands before the rows.
    len: usize,
}

/// A node's queues.
#[derive(Debug)]
pub struct QueueHistory {
    blocks: Mutex<Blocks>,
    path: PathBuf,
    /// Minutes for which hours are kept.
    kept: u32,
}

#[derive(Debug)]
struct Blocks {
    file: File,
    end: u64,
    places: Places,
}

impl QueueHistory {
    /// Opens the file, and makes it where there is none. From where it is damaged on, it counts as empty.
    ///
    /// # Errors
    /// It cannot be opened or read.
    pub fn open(path: &Path, days: u32) -> io::Result<Self> {
        let file = open_own(path)?;
        let mut blocks = Blocks { file, end: 0, places: Places::new() };
        while let Some((step, minute, len)) = blocks.head(blocks.end)? {
            let place = Place { at: blocks.end, len };
            if blocks.rows(place)?.is_none() {
                break;
            }
            blocks.places.insert((step, minute), place);
            blocks.end += len as u64;
        }
        blocks.file.set_len(blocks.end)?;
        let kept = days.saturating_mul(DAY);
        Ok(Self { blocks: Mutex::new(blocks), path: path.to_path_buf(), kept })
    }

    /// Keeps what queues did in a minute since 1970.
    ///
    /// # Errors
    /// It is not kept.
    pub fn add(&self, minute: u32, rows: QueueRows) -> io::Result<()> {
        let mut blocks = self.blocks.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = blocks.sum(0, minute)?;
        put_all(&mut all, rows);
        if !all.is_empty() {
            blocks.write((1, minute), all)?;
        }
        // What came before this time's own quarter and hour is whole.
        for (at, step) in STEPS.into_iter().enumerate().skip(1) {
            let (start, part) = (minute - minute % step, STEPS.get(at - 1).copied().unwrap_or(1));
            let before = blocks.places.range((part, 0)..(part, start)).next_back();
            let Some(whole) = before.map(|((_, last), _)| last - last % step) else { continue };
            if !blocks.places.contains_key(&(step, whole)) {
                let rows = blocks.sum(at, whole)?;
                blocks.write((step, whole), rows)?;
            }
        }
        let kept = |step| match step {
            1 => MINUTES_KEPT,
            15 => QUARTERS_KEPT,
            _ => self.kept,
        };
        blocks.places.retain(|(step, start), _| start.saturating_add(kept(*step)) > minute);
        let used: u64 = blocks.places.values().map(|place| place.len as u64).sum();
        if blocks.end > 2 * used + SPARE_BYTES {
            blocks.write_anew(&self.path)?;
        }
        Ok(())
    }

    /// What queues did from one minute to another, both included, in steps of `width` minutes; oldest first. Where nothing was
    /// kept there is no step, and of very much the oldest steps are left out.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(&self, minutes: (u32, u32), width: u32) -> io::Result<Vec<(u32, QueueRows)>> {
        Ok(self.read_limited(minutes, width)?.0)
    }

    /// Like [`QueueHistory::read`], and tells whether steps were left out or the least busy queues were merged into one row.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read_limited(
        &self,
        (from, to): (u32, u32),
        width: u32,
    ) -> io::Result<(Vec<(u32, QueueRows)>, bool)> {
        let mut truncated = false;
        let width = width.max(1);
        let blocks = self.blocks.lock().unwrap_or_else(PoisonError::into_inner);
        let fits = |(_, step): &(usize, u32)| width.is_multiple_of(*step);
        let Some((at, step)) = STEPS.into_iter().enumerate().rfind(fits) else {
            return Ok((Vec::new(), truncated));
        };
        let first = blocks.places.keys().map(|(_, start)| *start).min().unwrap_or(u32::MAX);
        let last = blocks.places.keys().map(|(_, start)| *start).max().unwrap_or(0);
        let first = from.max(first);
        let (mut found, mut count): (Vec<(u32, QueueRows)>, usize) = (Vec::new(), 0);
        let steps: Vec<u32> =
            (first - first % step..=to.min(last)).step_by(step as usize).collect();
        for minute in steps.into_iter().rev() {
            let rows = blocks.sum(at, minute)?;
            if rows.is_empty() {
                continue;
            }
            truncated |= rows.contains_key(&OTHERS);
            let start = minute - minute % width;
            match found.last_mut().filter(|(last, _)| *last == start) {
                Some((_, all)) => put_all(all, rows),
                None if count >= ROWS_MAX => {
                    truncated = true;
                    break;
                }
                None => {
                    count += rows.len();
                    found.push((start, rows));
                }
            }
        }
        found.reverse();
        Ok((found, truncated))
    }
}

impl Blocks {
    /// What queues did in the time of a step, by its number in [`STEPS`]: as it was summed up, or else summed up now.
    fn sum(&self, at: usize, start: u32) -> io::Result<QueueRows> {
        let step = STEPS.get(at).copied().unwrap_or(1);
        if let Some(place) = self.places.get(&(step, start)) {
            return Ok(self.rows(*place)?.unwrap_or_default());
        }
        let mut all = QueueRows::new();
        if let Some((part, part_step)) = at.checked_sub(1).zip(STEPS.get(at.wrapping_sub(1))) {
            for start in (start..start.saturating_add(step)).step_by(*part_step as usize) {
                put_all(&mut all, self.sum(part, start)?);
            }
        }
        Ok(all)
    }

    /// Step, minute and length of the block that begins here.
    fn head(&self, at: u64) -> io::Result<Option<(u32, u32, usize)>> {
        let mut head = [0; HEAD];
        if !read_whole(&self.file, &mut head, at)? {
            return Ok(None);
        }
        let number = |from: usize| {
            let bytes = head.get(from..from + 4).and_then(|bytes| bytes.try_into().ok());
            bytes.map_or(0, u32::from_le_bytes)
        };
        let len = HEAD + number(8) as usize;
        Ok((len <= BLOCK_BYTES_MAX).then(|| (number(12), number(16), len)))
    }

    /// The rows of a block; `None` when it is damaged.
    fn rows(&self, Place { at, len }: Place) -> io::Result<Option<QueueRows>> {
        let mut block = vec![0; len];
        if !read_whole(&self.file, &mut block, at)? {
            return Ok(None);
        }
        let sound = block.split_at_checked(8).filter(|(sum, rest)| **sum == sum_of(rest));
        Ok(sound.and_then(|_| row::decode(block.get(HEAD..)?)))
    }

    fn write(&mut self, (step, minute): (u32, u32), rows: QueueRows) -> io::Result<()> {
        let rows = row::encode(&busiest(rows));
        let mut block = vec![0; 8];
        block.extend(u32::try_from(rows.len()).unwrap_or(u32::MAX).to_le_bytes());
        block.extend(step.to_le_bytes());
        block.extend(minute.to_le_bytes());
        block.extend(rows);
        if block.len() > BLOCK_BYTES_MAX {
            return Err(io::Error::other("the names of its queues are too long"));
        }
        let sum = sum_of(block.get(8..).unwrap_or_default());
        block.splice(..8, sum);
        self.file.write_all_at(&block, self.end)?;
        self.places.insert((step, minute), Place { at: self.end, len: block.len() });
        self.end += block.len() as u64;
        Ok(())
    }

    /// Leaves out what counts no more.
    fn write_anew(&mut self, path: &Path) -> io::Result<()> {
        let beside = path.with_extension("new");
        match std::fs::remove_file(&beside) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut anew = Self { file: open_own(&beside)?, end: 0, places: Places::new() };
        for (key, place) in &self.places {
            let mut block = vec![0; place.len];
            if read_whole(&self.file, &mut block, place.at)? {
                anew.file.write_all_at(&block, anew.end)?;
                anew.places.insert(*key, Place { at: anew.end, ..*place });
                anew.end += block.len() as u64;
            }
        }
        std::fs::rename(&beside, path)?;
        *self = anew;
        Ok(())
    }
}

/// Whether all of the bytes are there.
fn read_whole(file: &File, slot: &mut [u8], at: u64) -> io::Result<bool> {
    match file.read_exact_at(slot, at) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

fn sum_of(bytes: &[u8]) -> [u8; 8] {
    xxh3_64(bytes).to_le_bytes()
}

fn put_all(all: &mut QueueRows, rows: QueueRows) {
    for (key, row) in rows {
        all.entry(key).or_default().add(&row);
    }
}

/// The rows that a block may have: those of the busiest queues, and one of all others together.
fn busiest(rows: QueueRows) -> QueueRows {
    if rows.len() <= QUEUES_MAX {
        return rows;
    }
    let mut rows: Vec<(QueueKey, QueueRow)> = rows.into_iter().collect();
    rows.sort_by_key(|(key, row)| (key.1.is_empty(), std::cmp::Reverse(row.traffic())));
    let others = rows.split_off(QUEUES_MAX - 1);
    let mut kept: QueueRows = rows.into_iter().collect();
    let rest = kept.entry(OTHERS).or_default();
    for (_, row) in &others {
        rest.add(row);
    }
    kept
}

#[cfg(test)]
mod tests;
