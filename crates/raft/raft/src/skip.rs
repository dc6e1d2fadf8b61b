//! Entries that cannot be applied, and an operator's word to leave them out.
//!
//! ```text
//! raft/apply_skip.journal   what the logs are to hold from the first of them on
//! raft/apply_skipped.json   what was left out here, and when
//! ```
//!
//! - K1: an entry is left out whole: its messages go from the logs, its place stays and holds a mark.
//! - K2: nothing that was applied is left out. Entries planned while a skipped entry was in flight depend on it, were never
//!   acknowledged, and are skipped with it. An entry planned after it was applied prevents the skip.
//! - K3: whatever interrupts it, the next start finishes it, also without the setting.
//! - K4: logs with an entry of a newer release are refused before anything is skipped (`examine`).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use queen_cluster_types::{Skip, Skipped, entry_digest as digest};
use queen_io::Disk;
use queen_model::Entry;
use queen_qlog::{EntryReader, EntryWrite, Fault, Qlog, ReadError, StoredEntry};
use queen_record::ids::{EntryIndex, Micros};
use queen_record::layout::SYSTEM_LOG;
use serde::{Deserialize, Serialize};

use crate::cluster::{DIR, Files, FilesError, SKIPPED_BYTES, is_membership, is_own, read_json};

const JOURNAL: &str = "apply_skip.journal";
const SKIPPED: &str = "apply_skipped.json";
/// Bytes of entries that are looked at together.
const PIECE: usize = 4 << 20;
/// Bytes of entries that are written again behind one that is left out: they are a cluster's own, and small.
const BEHIND_MAX: usize = 128 << 10;

/// What was left out of a directory's logs.
///
/// # Errors
/// The record cannot be read.
pub fn skipped(disk: &dyn Disk, data: &Path) -> Result<Vec<Skipped>, FilesError> {
    Ok(read_json(disk, &data.join(DIR).join(SKIPPED))?.unwrap_or_default())
}

/// Why an entry is not left out.
#[derive(Debug, thiserror::Error)]
pub enum SkipError {
    /// It is not what was meant, or must stay.
    #[error("QUEEN_RAFT_APPLY_SKIP={skip}: {reason}")]
    Stays {
        /// The entry.
        skip: Skip,
        /// Why.
        reason: String,
    },
    /// The small files.
    #[error(transparent)]
    Files(#[from] FilesError),
    /// The logs cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The logs cannot be written.
    #[error(transparent)]
    Logs(#[from] Fault),
}

/// What the logs are to hold from its first entry on.
#[derive(Serialize, Deserialize)]
struct Journal {
    /// A summary of each skipped entry, by index, for the log.
    #[serde(default)]
    held: BTreeMap<u64, String>,
    entries: Vec<Kept>,
    skipped: Vec<Skipped>,
}

#[derive(Serialize, Deserialize)]
struct Kept {
    index: u64,
    term: u64,
    bytes: Vec<u8>,
}

/// What an operator wants left out.
#[derive(Clone, Debug, Default)]
pub struct Skips {
    /// The entries.
    pub named: Vec<Skip>,
    /// The time, milliseconds.
    pub now_ms: i64,
}

impl Skips {
    /// Whether [`Skips::carry_out`] is to be called before the logs are used: something is named, or was begun.
    ///
    /// # Errors
    /// The directory cannot be looked at.
    pub fn is_due(&self, disk: &dyn Disk, data: &Path) -> Result<bool, FilesError> {
        let journal = data.join(DIR).join(JOURNAL);
        let is_begun = disk.exists(&journal).map_err(FilesError::io(&journal, "check for"))?;
        Ok(is_begun || !self.named.is_empty())
    }

    /// Leaves the named entries out of logs that are recovered and that nobody else uses; the store has applied those up to
    /// `applied`.
    ///
    /// # Errors
    /// [`SkipError`]: with [`SkipError::Stays`] nothing was changed; else the next start goes on.
    pub fn carry_out(
        &self,
        disk: &Arc<dyn Disk>,
        data: &Path,
        qlog: &Qlog,
        applied: EntryIndex,
    ) -> Result<(), SkipError> {
        let files = Files::open(disk.clone(), data)?;
        if let Some(journal) = files.read::<Journal>(JOURNAL)? {
            write(&files, qlog, journal)?;
        }
        let (last, _) = qlog.last_entry();
        let mut due = Vec::new();
        for skip in &self.named {
            if skip.index > last {
                tracing::info!(
                    "QUEEN_RAFT_APPLY_SKIP={skip}: the logs end before this entry: nothing to do"
                );
            } else if let Some(entry) = planned(skip, qlog)? {
                if skip.index <= applied {
                    return Err(stays(skip, "this node has already applied it".to_owned()));
                }
                due.push((skip, entry));
            }
        }
        if let Some(journal) = self.journal(qlog, &due, last)? {
            files.replace(JOURNAL, &journal)?;
            write(&files, qlog, journal)?;
        }
        Ok(())
    }

    /// The logs from the first entry that is due, with marks in the places of those that are.
    fn journal(
        &self,
        qlog: &Qlog,
        due: &[(&Skip, StoredEntry)],
        last: EntryIndex,
    ) -> Result<Option<Journal>, SkipError> {
        let Some((first, _)) = due.iter().min_by_key(|(skip, _)| skip.index) else {
            return Ok(None);
        };
        let mut journal =
            Journal { entries: Vec::new(), skipped: Vec::new(), held: BTreeMap::new() };
        let (mut reader, mut next, mut bytes) = (EntryReader::default(), first.index, 0);
        while next <= last {
            for entry in qlog.entries(&mut reader, next, last.next(), PIECE)? {
                next = entry.index.next();
                let (index, term) = (entry.index.0, entry.term);
                let is_dependent =
                    |entry: Entry| crate::basis::was_planned_before_applying(&entry, first.index);
                let is_due = due.iter().any(|(skip, _)| skip.index == entry.index)
                    || Entry::decode(&entry.bytes).is_ok_and(is_dependent);
                if is_due {
                    let digest = digest(&entry.bytes);
                    let at_ms = self.now_ms;
                    journal.skipped.push(Skipped { index, term, digest, at_ms });
                    journal.held.insert(index, summary(&entry.bytes));
                } else if !is_own(&entry.bytes) {
                    return Err(stays(
                        first,
                        format!(
                            "the later entry {index} was planned by a node that had applied it: replace this node instead"
                        ),
                    ));
                }
                let kept = if is_due { SKIPPED_BYTES.to_vec() } else { entry.bytes };
                bytes += kept.len();
                if bytes > BEHIND_MAX {
                    return Err(stays(first, "too much data follows it".to_owned()));
                }
                journal.entries.push(Kept { index, term, bytes: kept });
            }
        }
        Ok(Some(journal))
    }
}

/// Counts an entry's effects by kind, for example `2 append, 1 queue delete`.
fn summary(bytes: &[u8]) -> String {
    let Ok(entry) = Entry::decode(bytes) else {
        return format!("{} undecodable bytes", bytes.len());
    };
    let mut counts = BTreeMap::<_, usize>::new();
    for effect in &entry.effects {
        *counts.entry(effect.name()).or_default() += 1;
    }
    counts.iter().map(|(name, count)| format!("{count} {name}")).collect::<Vec<_>>().join(", ")
}

fn stays(skip: &Skip, reason: String) -> SkipError {
    SkipError::Stays { skip: skip.clone(), reason }
}

/// The entry, unless it was left out already or its place was reclaimed.
fn planned(skip: &Skip, qlog: &Qlog) -> Result<Option<StoredEntry>, SkipError> {
    let mut reader = EntryReader::default();
    let found = match qlog.entries(&mut reader, skip.index, skip.index.next(), 1) {
        Ok(found) => found.into_iter().next(),
        Err(ReadError::NotThere { .. }) => None,
        Err(error) => return Err(error.into()),
    };
    let Some(entry) = found else { return Ok(None) };
    if is_membership(&entry.bytes) {
        return Err(stays(skip, "it is a membership change".to_owned()));
    }
    if is_own(&entry.bytes) {
        return Ok(None);
    }
    let found = digest(&entry.bytes);
    if skip.digest.as_ref().is_some_and(|digest| *digest != found) {
        return Err(stays(skip, format!("the entry at that index has the digest {found}")));
    }
    Ok(Some(entry))
}

/// Puts the journal's entries in the place of all from its first one on, and forgets the journal.
fn write(files: &Files, qlog: &Qlog, journal: Journal) -> Result<(), SkipError> {
    let Journal { entries, skipped, held } = journal;
    let Some(first) = entries.first() else { return Ok(files.remove(JOURNAL)?) };
    qlog.truncate_after(EntryIndex(first.index.saturating_sub(1)))?;
    let writes: Vec<EntryWrite<'_>> = entries
        .iter()
        .map(|entry| EntryWrite {
            index: EntryIndex(entry.index),
            term: entry.term,
            now: Micros(0),
            bytes: &entry.bytes,
            logs: &[SYSTEM_LOG],
            messages: &[],
        })
        .collect();
    let touched = qlog.append(&writes)?;
    qlog.sync(&touched)?;
    let mut all: Vec<Skipped> = files.read(SKIPPED)?.unwrap_or_default();
    for skipped in skipped {
        tracing::error!(
            index = skipped.index,
            digest = skipped.digest,
            held = held.get(&skipped.index).map_or("unknown", String::as_str),
            "an entry is listed in QUEEN_RAFT_APPLY_SKIP and is REPLACED by a skip marker: none of its effects is applied"
        );
        all.retain(|known| known.index != skipped.index);
        all.push(skipped);
    }
    files.replace(SKIPPED, &all)?;
    Ok(files.remove(JOURNAL)?)
}

#[cfg(test)]
mod tests;
