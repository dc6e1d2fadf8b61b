//! The judge of a recovered directory.
//!
//! Its rules, as part 5 of the verification page has them:
//! - O1 the start does not refuse;
//! - O2 every entry whose answer had left is applied, and none that was not yet written;
//! - O3 what is applied is a prefix of what was sent: the digest is the one of the uncrashed run at that entry;
//! - O4 offsets have no gap, each message is where its answer said, with its bytes, and no log has more; only what lies
//!   below `txns_start`, or compaction has released, may be missing;
//! - O5 every statement of an answer holds;
//! - O6 a reported checkpoint is not older than it was;
//! - O7 a second start changes no byte;
//! - O8 compaction has changed the value of no key;
//! - O9 the doctor finds no damage, and names the entry and the checkpoint at which the node starts.

use std::sync::Arc;

use queen_broker::cipher::EncryptionKey;
use queen_broker::recover::warm_filter;
use queen_doctor::{Progress, RecoveryOptions, Report, Severity, StoreKind, Verdict, examine};
use queen_io::{Disk, SimDisk};
use queen_qlog::{ReadLimit, SeqRange, StoredRecord};
use queen_record::compress::decompress;
use queen_record::frame::FrameReader;
use queen_record::hash::tx_hash;
use queen_record::ids::{EntryIndex, LogId, Micros, Offset, PartitionId, Uuid};
use queen_record::stripped;
use queen_sim_env::lmdb;

use crate::compaction;
use crate::damage::target;
use crate::history::{History, Stored};
use crate::node::{Bare, EPOCH, Setup, open};

/// Disk calls between which a cut fell.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Answers released by this call count.
    pub answered_by: u64,
    /// Entries begun before this call may be there.
    pub written_by: u64,
}

impl Bounds {
    /// A cut behind this call.
    pub fn at(call: u64) -> Self {
        Self { answered_by: call, written_by: call }
    }
}

/// A message as the log has it.
pub struct Found {
    /// Its id.
    pub id: Uuid,
    /// Its transactionId.
    pub transaction_id: String,
    /// Its payload.
    pub payload: Vec<u8>,
}

impl Found {
    /// Whether it is what was stored.
    pub fn is(&self, stored: &Stored) -> bool {
        self.id == stored.id
            && self.transaction_id == stored.transaction_id
            && self.payload == stored.payload
    }
}

/// The messages of records, with their offsets.
///
/// # Errors
/// When a payload does not decode.
pub fn messages_of(records: &[StoredRecord]) -> Result<Vec<(u64, Found)>, String> {
    let mut found = Vec::new();
    for record in records {
        let raw;
        let frames: &[u8] = if record.compressed {
            raw = decompress(&record.payload).map_err(|error| error.to_string())?;
            &raw
        } else {
            &record.payload
        };
        let mut count = 0;
        for (offset, frame) in (record.base.0..).zip(FrameReader::new(frames)) {
            let frame = frame.map_err(|error| error.to_string())?;
            count += 1;
            found.push((
                offset,
                Found {
                    id: frame.id,
                    transaction_id: frame.transaction_id.to_owned(),
                    payload: frame.data.to_vec(),
                },
            ));
        }
        if count != record.count {
            return Err(format!("a record of {} messages has {count} frames", record.count));
        }
    }
    Ok(found)
}

/// Opens a disk and judges what recovery made of it.
///
/// # Errors
/// What is wrong.
pub fn open_and_check(
    disk: &SimDisk,
    setup: &Setup,
    history: &History,
    bounds: Bounds,
) -> Result<Bare, String> {
    let bare = open(disk, setup).map_err(|refusal| format!("O1 the start refuses: {refusal}"))?;
    check(&bare, history, bounds)?;
    Ok(bare)
}

/// As [`open_and_check`], and the doctor must have predicted the start.
///
/// # Errors
/// The first violation.
pub fn examine_and_open(
    disk: &SimDisk,
    setup: &Setup,
    history: &History,
    bounds: Bounds,
) -> Result<Bare, String> {
    let examined = check_doctor(disk);
    let bare = open_and_check(disk, setup, history, bounds)?;
    let started = (bare.opened.state.applied().0, bare.opened.durable.0);
    match examined?.verdict {
        Verdict::Starts { applied, durable, .. } if (applied, durable) == started => Ok(bare),
        other => Err(format!("O9 the doctor says {other:?}, and the node starts at {started:?}")),
    }
}

/// Judges an opened directory.
///
/// # Errors
/// What is wrong.
pub fn check(bare: &Bare, history: &History, bounds: Bounds) -> Result<(), String> {
    let state = &bare.opened.state;
    let applied = state.applied().0;
    let (least, most) =
        (history.acknowledged(bounds.answered_by), history.written(bounds.written_by));
    if applied < least {
        return Err(format!("O2 entry {applied} is the last, {least} was acknowledged"));
    }
    if applied > most {
        return Err(format!("O2 entry {applied} is the last, {most} is the last that was written"));
    }
    let checkpointed = history.checkpointed(bounds.answered_by);
    if bare.opened.durable.0 < checkpointed {
        let durable = bare.opened.durable;
        return Err(format!("O6 the checkpoint is of {durable}, {checkpointed} was reported"));
    }
    match history.digests.get(&applied) {
        Some(digest) if *digest == state.digest() => {}
        Some(_) => return Err(format!("O3 the state at entry {applied} has another digest")),
        None => return Err(format!("O3 no entry {applied} was sent")),
    }
    for what in history.facts_at(applied) {
        if !what.holds(state) {
            return Err(format!("O5 at entry {applied} it does not hold that {what:?}"));
        }
    }
    check_messages(bare, history, applied)?;
    warm_filter(&bare.opened.qlog, Micros(0)).map_err(|error| format!("O4 {error}"))?;
    Ok(())
}

fn check_messages(bare: &Bare, history: &History, applied: u64) -> Result<(), String> {
    let state = &bare.opened.state;
    for (id, part) in &history.parts {
        let count = part.count_at(applied);
        let live = state.partition(*id).is_some();
        let required = count > 0 && part.until.is_none_or(|until| applied <= until);
        if required && !live {
            return Err(format!(
                "O4 partition {id} of {} with {count} messages is gone",
                part.queue
            ));
        }
    }
    for (id, row) in state.partitions() {
        if state.partition(id).is_none() {
            continue;
        }
        let part = history.parts.get(&id);
        let due = part.map_or(0, |part| part.count_at(applied));
        if row.next_offset().0 != due as u64 {
            let next = row.next_offset();
            return Err(format!("O4 partition {id} goes on at {next}, {due} messages were stored"));
        }
        let Some(part) = part else { continue };
        // Below, reclaim may have taken some files' records and not others'.
        let from = row.txns_start();
        let hashed = (0..)
            .map(Offset)
            .zip(&part.messages)
            .take(due)
            .filter(|(at, _)| (row.hashes_start()..from).contains(at));
        for (at, stored) in hashed.filter(|(at, _)| !state.is_released(id, *at)) {
            check_original(bare, (id, at), stored)?;
        }
        let mut found = read_from(bare, id, from)?.into_iter().peekable();
        let messages = (0..).map(Offset).zip(part.messages.iter().take(due));
        for (at, stored) in messages.clone().filter(|(at, _)| *at >= from) {
            match found.next_if(|(offset, _)| *offset == at.0) {
                Some((_, found)) if found.is(stored) => {}
                Some(_) => {
                    return Err(format!("O4 partition {id} has another message at offset {at}"));
                }
                None if state.is_released(id, at) => {}
                None => return Err(format!("O4 the log of {id} lacks the message at offset {at}")),
            }
        }
        if let Some((offset, _)) = found.next() {
            return Err(format!("O4 the log of {id} has a further message at offset {offset}"));
        }
        let messages =
            messages.map(|(at, stored)| (&*stored.payload, state.removals().is_gap(id, at)));
        if part.queue == compaction::QUEUE && !compaction::keeps_values(messages) {
            return Err(format!("O8 partition {id} gives a key another value"));
        }
    }
    Ok(())
}

/// A push that repeats an expired message still finds its offset and ID.
fn check_original(
    bare: &Bare,
    (id, at): (PartitionId, Offset),
    stored: &Stored,
) -> Result<(), String> {
    let qlog = &bare.opened.qlog;
    let log = log_of(bare, id)?;
    let failed = |error| format!("O4 partition {id}: {error}");
    let everywhere = SeqRange { from: EntryIndex(0), to: EntryIndex(u64::MAX) };
    let hits = qlog
        .find_hash(log, id, tx_hash(&stored.transaction_id), everywhere, at..Offset(at.0 + 1))
        .map_err(failed)?;
    let has_id = qlog.record_at(log, id, at).map_err(failed)?.is_some_and(|record| {
        match stripped::ids(&record.payload) {
            Some(ids) => (record.base.0..).zip(ids).any(|found| found == (at.0, stored.id)),
            None => true,
        }
    });
    if hits.is_empty() || !has_id {
        return Err(format!("O4 the log of {id} lacks the hash or the ID of offset {at}"));
    }
    Ok(())
}

fn log_of(bare: &Bare, id: PartitionId) -> Result<LogId, String> {
    let state = &bare.opened.state;
    let queue = state.partition(id).and_then(|row| state.queue_by_number(row.queue));
    let queue = queue.ok_or_else(|| format!("O4 partition {id} has no queue"))?;
    Ok(bare.opened.qlog.log_of(queue.route, Some(id)))
}

/// The messages at `from` and above.
fn read_from(bare: &Bare, id: PartitionId, from: Offset) -> Result<Vec<(u64, Found)>, String> {
    let qlog = &bare.opened.qlog;
    let log = log_of(bare, id)?;
    let all = ReadLimit { messages: u32::MAX, bytes: u64::MAX };
    let records = qlog.read_sparse(log, id, from, all);
    let records = records.map_err(|error| format!("O4 partition {id}: {error}"))?;
    let mut messages =
        messages_of(&records).map_err(|error| format!("O4 partition {id}: {error}"))?;
    // The first record may begin below.
    messages.retain(|(offset, _)| *offset >= from.0);
    Ok(messages)
}

/// O9: examines a disk as a crash left it.
///
/// # Errors
/// The first violation.
pub fn check_doctor(disk: &SimDisk) -> Result<Report, String> {
    check_doctor_with(disk, None)
}

/// The same with an encryption key.
///
/// # Errors
/// The first violation.
pub fn check_doctor_with(disk: &SimDisk, key: Option<EncryptionKey>) -> Result<Report, String> {
    let store = if lmdb::is_on(disk) { StoreKind::Lmdb } else { StoreKind::Plain };
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let target = target(store, key, EPOCH);
    let report = examine(&disk, &target, RecoveryOptions::default(), &Progress::new())
        .map_err(|error| format!("O9 the doctor cannot read: {error}"))?;
    match report.findings.iter().find(|found| found.severity <= Severity::Damage) {
        Some(found) => Err(format!("O9 the doctor reports {found:?}")),
        None => Ok(report),
    }
}

/// O7: starts once more and compares every byte.
///
/// # Errors
/// What changed.
pub fn check_reopen(disk: &SimDisk, setup: &Setup, applied: u64) -> Result<(), String> {
    let before = disk.fingerprint();
    let again = open(disk, setup).map_err(|refusal| format!("O7 a second start: {refusal}"))?;
    if again.opened.state.applied().0 != applied {
        let found = again.opened.state.applied();
        return Err(format!("O7 a second start ends at {found}, the first at {applied}"));
    }
    if disk.fingerprint() != before {
        return Err("O7 a second start changed bytes".to_owned());
    }
    Ok(())
}
