//! What the queues of a node did, minute by minute.
//!
//! One value holds the busiest queues of a step, and the sum of the others under an empty name. A quarter hour or an hour is
//! summed when it has ended. Each row is `[tenant 16][name length u16, little-endian][name][numbers, LEB128 each]`.

mod backlog;
mod row;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use redb::{Error, ReadableTable};

use crate::legacy;
use crate::steps::{DAY, STEPS, expire, step_for};
use crate::store::{Key, Store, Value};
pub use row::{QueueCount, QueueRow};

/// Queues of a block that have rows of their own.
const QUEUES_MAX: usize = 1000;
/// Rows that are read at once.
const ROWS_MAX: usize = 100_000;

/// Key of the row that sums the queues beyond [`QUEUES_MAX`].
const OTHERS: QueueKey = ([0; 16], String::new());

/// Whose queue, and its name. What is left of the others has no name.
pub type QueueKey = ([u8; 16], String);
/// Queues with what they did.
pub type QueueRows = BTreeMap<QueueKey, QueueRow>;

/// A node's queues.
#[derive(Debug)]
pub struct QueueHistory {
    store: Store,
    /// Minutes for which hours are kept.
    kept: u32,
}

impl QueueHistory {
    /// Opens, creates or migrates the file. A damaged one starts empty.
    ///
    /// # Errors
    /// It cannot be opened or read.
    pub fn open(path: &Path, days: u32) -> io::Result<Self> {
        Ok(Self {
            store: Store::open(path, legacy::import_queues)?,
            kept: days.saturating_mul(DAY),
        })
    }

    /// Keeps what queues did in a minute since 1970.
    ///
    /// # Errors
    /// It is not kept.
    pub fn add(&self, minute: u32, rows: QueueRows) -> io::Result<()> {
        self.store.write(|table| {
            let mut all = sum(table, (1, minute))?;
            put_all(&mut all, rows);
            if !all.is_empty() {
                table.insert((1, minute), &*row::encode(&busiest(all)))?;
            }
            // What came before this time's own quarter and hour is whole.
            for &[part, step] in STEPS.array_windows() {
                let before = table
                    .range((part, 0)..(part, minute - minute % step))?
                    .next_back()
                    .transpose()?;
                let Some(key) = before.map(|(last, _)| (step, last.value().1 / step * step)) else {
                    continue;
                };
                if table.get(key)?.is_none() {
                    let rows = sum(table, key)?;
                    table.insert(key, &*row::encode(&busiest(rows)))?;
                }
            }
            expire(table, minute, self.kept)
        })
    }

    /// What queues did from one minute to another, both included, in steps of `width` minutes; oldest first. Where nothing was
    /// kept there is no step, and of very much the oldest steps are left out.
    /// Also returns whether steps were left out or the least busy queues were merged into one row.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(
        &self,
        (from, to): (u32, u32),
        width: u32,
    ) -> io::Result<(Vec<(u32, QueueRows)>, bool)> {
        let mut truncated = false;
        let width = width.max(1);
        let step = step_for(width);
        self.store.read(|table| {
            let mut starts = BTreeSet::new();
            for part in STEPS.into_iter().filter(|part| *part <= step) {
                let last = (to - to % step).saturating_add(step - 1);
                for stored in table.range((part, from - from % step)..=(part, last))? {
                    starts.insert(stored?.0.value().1 / step * step);
                }
            }
            let (mut found, mut count): (Vec<(u32, QueueRows)>, usize) = (Vec::new(), 0);
            for minute in starts.into_iter().rev() {
                let rows = sum(table, (step, minute))?;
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
        })
    }
}

/// The rows of one step: the stored sum, or else the sum of its parts.
fn sum(table: &impl ReadableTable<Key, Value>, (step, start): Key) -> Result<QueueRows, Error> {
    if let Some(stored) = table.get((step, start))? {
        return Ok(row::decode(stored.value()).unwrap_or_default());
    }
    let mut all = QueueRows::new();
    if let Some(part) = STEPS.into_iter().rfind(|part| *part < step) {
        for start in (start..start.saturating_add(step)).step_by(part as usize) {
            put_all(&mut all, sum(table, (part, start))?);
        }
    }
    Ok(all)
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
