//! Batches of jobs: their counts, the offsets of their pending parts, and the identities of all parts.
//!
//! All rows are in the `cursors` table, and need cluster version 15.
//!
//! | key | value |
//! | --- | --- |
//! | `number u64 \| 0 u32 \| 0 u64 \| 14` | the batch |
//! | `number u64 \| 0 u32 \| chunk u64 \| 15` | up to 256 identities, until the batch finishes |
//! | `partition u64 \| 0 u32 \| first offset u64 \| 16` | the number, the lane and the length of a run |
//!
//! A *run* has adjacent pending parts of one batch. A *lane* is the digest of a group's name.

mod endings;
mod identities;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use queen_model::{Batch, BatchCounts, BatchEffect, BatchNumber};
use queen_record::hash::checksum;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, TxHash, Uuid};

use crate::addressed::{has_suffix, key_with, split_key};
use crate::cut::{Changes, RowKey, Rows};
use crate::rows::{PutRow, RowError, TakeRow, VERSION};
use crate::{NO_END, State};
use identities::Identities;

const BATCH_SUFFIX: u8 = 14;
const CHUNK_SUFFIX: u8 = 15;
const RUN_SUFFIX: u8 = 16;

/// A partition, a lane and a first offset.
pub(crate) type RunKey = (PartitionId, u64, Offset);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    batch: BatchNumber,
    end: Offset,
}

/// The field of [`BatchCounts`] that an ending adds to.
type Ending = fn(&mut BatchCounts) -> &mut u64;

fn lane_of(group: &str) -> u64 {
    checksum(group.as_bytes())
}

/// The batches of all tenants.
#[derive(Default)]
pub struct Batches {
    all: BTreeMap<BatchNumber, Batch>,
    identities: BTreeMap<BatchNumber, Identities>,
    runs: BTreeMap<RunKey, Run>,
    /// The partitions that have had a run of each batch since this process loaded the state.
    partitions: BTreeSet<(BatchNumber, PartitionId)>,
    /// When the leader must next act on each batch.
    due: BTreeSet<(Micros, BatchNumber)>,
}

/// When a batch is to be finished, cancelled or forgotten.
fn due_time(batch: &Batch) -> Micros {
    let pending = batch.counts.pending();
    match batch.finished {
        _ if batch.is_cancelled && pending > 0 => Micros(0),
        Some(finished) => finished.kept_until,
        None if batch.sealed_by.is_some() && pending == 0 => Micros(0),
        None => batch.deadline,
    }
}

impl Batches {
    /// The batch with this number. It can be a stub.
    pub fn get(&self, number: BatchNumber) -> Option<&Batch> {
        self.all.get(&number)
    }

    /// A tenant's batch with this ID, unless it is a stub.
    pub fn find(&self, tenant: Tenant, id: Uuid) -> Option<&Batch> {
        let batch = self.get(BatchNumber::of(tenant, id))?;
        ((batch.tenant, batch.id) == (tenant, id) && !batch.is_stub()).then_some(batch)
    }

    /// The batches from a number on, in the order of their numbers.
    pub fn from(&self, first: BatchNumber) -> impl Iterator<Item = (BatchNumber, &Batch)> {
        self.all.range(first..).map(|(number, batch)| (*number, batch))
    }

    /// When the leader must next act on each batch, earliest first.
    pub fn due(&self) -> impl Iterator<Item = (Micros, BatchNumber)> {
        self.due.iter().copied()
    }

    /// Whether an unfinished batch has a part with this identity.
    pub fn has_identity(&self, number: BatchNumber, identity: TxHash) -> bool {
        self.identities.get(&number).is_some_and(|all| all.contains(identity))
    }

    /// Whether any of these messages is a pending part of the batch, for this group.
    pub fn has_part_in(
        &self,
        number: BatchNumber,
        (id, group): (PartitionId, &str),
        offsets: Range<Offset>,
    ) -> bool {
        self.runs_in(id, lane_of(group), offsets).any(|(_, run)| run.batch == number)
    }

    /// The pending parts of a batch, as runs with their partitions and groups.
    pub fn pending(
        &self,
        number: BatchNumber,
    ) -> impl Iterator<Item = (PartitionId, &str, Range<Offset>)> {
        self.runs_of(number)
            .filter_map(|(key, run)| Some((key.0, self.group_of(key, run)?, key.2..run.end)))
    }

    /// Whether any batch has a pending part.
    pub(crate) fn has_parts(&self) -> bool {
        !self.runs.is_empty()
    }

    fn group_of(&self, (_, lane, _): RunKey, run: Run) -> Option<&str> {
        self.get(run.batch)?.groups.iter().map(|(_, group)| &**group).find(|it| lane_of(it) == lane)
    }

    fn partitions_of(&self, number: BatchNumber) -> impl Iterator<Item = PartitionId> {
        self.partitions
            .range((number, PartitionId(0))..=(number, PartitionId(u64::MAX)))
            .map(|it| it.1)
    }

    fn runs_of(&self, number: BatchNumber) -> impl Iterator<Item = (RunKey, Run)> {
        let all = self.partitions_of(number).flat_map(|id| self.runs_from(id, 0));
        all.filter(move |(_, run)| run.batch == number)
    }

    /// The runs of a partition from a lane on.
    fn runs_from(&self, id: PartitionId, lane: u64) -> impl Iterator<Item = (RunKey, Run)> {
        self.runs
            .range((id, lane, Offset(0))..=(id, u64::MAX, NO_END))
            .map(|(key, run)| (*key, *run))
    }

    /// The runs that overlap a range, from the last to the first.
    fn runs_in(
        &self,
        id: PartitionId,
        lane: u64,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = (RunKey, Run)> {
        let below = self.runs.range(..(id, lane, offsets.end)).rev().map(|(key, run)| (*key, *run));
        below.take_while(move |(key, run)| {
            (key.0, key.1) == (id, lane) && run.end > offsets.start && !offsets.is_empty()
        })
    }

    fn set_run(&mut self, changes: &mut Changes, key: RunKey, run: Option<Run>) {
        changes.touch(&RowKey::BatchRun(key), self);
        match run {
            Some(run) => self.runs.insert(key, run),
            None => self.runs.remove(&key),
        };
    }

    fn change(
        &mut self,
        changes: &mut Changes,
        number: BatchNumber,
        change: impl FnOnce(&mut Batch),
    ) -> Option<()> {
        changes.touch(&RowKey::Batch(number), self);
        let batch = self.all.get_mut(&number)?;
        let before = due_time(batch);
        change(batch);
        if due_time(batch) != before {
            self.due.remove(&(before, number));
            self.due.insert((due_time(batch), number));
        }
        Some(())
    }

    /// Counts the pending parts among some messages.
    fn end(
        &mut self,
        changes: &mut Changes,
        (id, lane): (PartitionId, u64),
        offsets: Range<Offset>,
        ending: Ending,
    ) {
        loop {
            let Some((key @ (.., first), run)) = self.runs_in(id, lane, offsets.clone()).next()
            else {
                return;
            };
            let ended = first.max(offsets.start)..run.end.min(offsets.end);
            self.set_run(
                changes,
                key,
                (first < ended.start).then_some(Run { end: ended.start, ..run }),
            );
            if ended.end < run.end {
                self.set_run(changes, (id, lane, ended.end), Some(run));
            }
            self.change(changes, run.batch, |batch| {
                *ending(&mut batch.counts) += ended.end.0 - ended.start.0;
            });
            if first <= offsets.start {
                return;
            }
        }
    }

    fn insert(&mut self, batch: Batch) {
        self.due.insert((due_time(&batch), batch.number()));
        self.all.insert(batch.number(), batch);
    }

    fn open(&mut self, changes: &mut Changes, new: &Batch) {
        let number = new.number();
        if self.get(number).is_some_and(Batch::is_stub) {
            self.change(changes, number, |batch| {
                let Batch { counts: early, groups, .. } = std::mem::replace(batch, new.clone());
                add_imported(batch, early.total);
                batch.counts.completed += early.completed;
                batch.counts.failed += early.failed;
                batch.counts.cancelled += early.cancelled;
                batch.groups.retain(|it| !groups.contains(it));
                batch.groups.extend(groups);
            });
        } else {
            self.remove(changes, number);
            changes.touch(&RowKey::Batch(number), self);
            self.insert(new.clone());
        }
    }

    fn add_run(
        &mut self,
        changes: &mut Changes,
        number: BatchNumber,
        (id, lane): (PartitionId, u64),
        offsets: Range<Offset>,
    ) {
        let before = self.runs_in(id, lane, Offset(0)..offsets.start).next();
        let joined = before.filter(|(_, run)| *run == Run { batch: number, end: offsets.start });
        let key = joined.map_or((id, lane, offsets.start), |(key, _)| key);
        self.set_run(changes, key, Some(Run { batch: number, end: offsets.end }));
        self.partitions.insert((number, id));
    }

    fn add_identities(&mut self, changes: &mut Changes, number: BatchNumber, added: &[TxHash]) {
        let count = self.identities.get(&number).map_or(0, Identities::len);
        for chunk in Identities::chunks_of(count..count + added.len()) {
            changes.touch(&RowKey::BatchChunk(number, chunk), self);
        }
        self.identities.entry(number).or_default().extend(added);
    }

    fn drop_identities(&mut self, changes: &mut Changes, number: BatchNumber) {
        for key in self.chunks(number).collect::<Vec<_>>() {
            changes.touch(&key, self);
        }
        self.identities.remove(&number);
    }

    fn remove(&mut self, changes: &mut Changes, number: BatchNumber) {
        let Some(batch) = self.get(number) else { return };
        let due = due_time(batch);
        if batch.counts.pending() > 0 {
            for (key, _) in self.runs_of(number).collect::<Vec<_>>() {
                self.set_run(changes, key, None);
            }
        }
        for id in self.partitions_of(number).collect::<Vec<_>>() {
            self.partitions.remove(&(number, id));
        }
        self.drop_identities(changes, number);
        changes.touch(&RowKey::Batch(number), self);
        self.due.remove(&(due, number));
        self.all.remove(&number);
    }
}

fn add_imported(batch: &mut Batch, count: u64) {
    batch.counts.total += count.saturating_sub(batch.awaited);
    batch.awaited = batch.awaited.saturating_sub(count);
}

impl State {
    /// The batches of jobs.
    pub fn batches(&self) -> &Batches {
        &self.batches
    }

    pub(crate) fn apply_batch(&mut self, effect: &BatchEffect) -> Result<(), String> {
        let (batches, changes) = (&mut self.batches, &mut self.changes);
        let missing = || "the batch does not exist".to_owned();
        match effect {
            BatchEffect::Open(batch) => batches.open(changes, batch),
            BatchEffect::Parts { number, id, group, offsets, is_imported, identities } => {
                let row = self.partitions.require(*id)?;
                let queue = self.catalog.by_number(row.queue).ok_or("the queue does not exist")?;
                let count = offsets.end.0.saturating_sub(offsets.start.0);
                let add = |batch: &mut Batch| {
                    if *is_imported {
                        add_imported(batch, count);
                    } else {
                        batch.counts.total += count;
                    }
                    if !batch.groups.iter().any(|it| *it.0 == *queue.name && it.1 == *group) {
                        batch.groups.push((queue.name.to_string(), group.clone()));
                    }
                };
                batches.change(changes, *number, add).ok_or_else(missing)?;
                batches.add_identities(changes, *number, identities);
                if count > 0 {
                    batches.add_run(changes, *number, (*id, lane_of(group)), offsets.clone());
                }
            }
            BatchEffect::Seal { number, by, cancels } => {
                let seal = |batch: &mut Batch| {
                    batch.sealed_by.get_or_insert(*by);
                    if *cancels {
                        batch.is_cancelled = true;
                        batch.counts.cancelled += std::mem::take(&mut batch.awaited);
                    }
                };
                batches.change(changes, *number, seal).ok_or_else(missing)?;
            }
            BatchEffect::Finish(number, finished) => {
                batches
                    .change(changes, *number, |it| it.finished = Some(*finished))
                    .ok_or_else(missing)?;
                batches.drop_identities(changes, *number);
            }
            BatchEffect::Remove(number) => batches.remove(changes, *number),
        }
        Ok(())
    }
}

/// The stored key of a row of this module.
pub(crate) fn stored_key(key: &RowKey) -> Vec<u8> {
    match *key {
        RowKey::Batch(number) => key_with(PartitionId(number.0), Offset(0), BATCH_SUFFIX),
        RowKey::BatchChunk(number, chunk) => {
            key_with(PartitionId(number.0), Offset(chunk), CHUNK_SUFFIX)
        }
        RowKey::BatchRun((id, _, first)) => key_with(id, first, RUN_SUFFIX),
        _ => unreachable!("the row belongs to no batch"),
    }
}

/// Whether a key of the `cursors` table belongs to a row of this module.
pub(crate) fn is_key(key: &[u8]) -> bool {
    [BATCH_SUFFIX, CHUNK_SUFFIX, RUN_SUFFIX].into_iter().any(|suffix| has_suffix(key, suffix))
}

/// A stored row of this module.
#[derive(Debug)]
pub(crate) enum Stored {
    Batch(Box<Batch>),
    Chunk(BatchNumber, Vec<TxHash>),
    Run(RunKey, BatchNumber, Offset),
}

impl Stored {
    pub(crate) fn read(key: &[u8], value: &[u8]) -> Result<Self, RowError> {
        let ((id, first), mut take) = (split_key(key)?, TakeRow::versioned(value)?);
        if has_suffix(key, BATCH_SUFFIX) {
            let batch = Batch::decode(take.0).map_err(|error| RowError(error.to_string()))?;
            return Ok(Self::Batch(Box::new(batch)));
        }
        if has_suffix(key, CHUNK_SUFFIX) {
            let (hashes, rest) = take.0.as_chunks();
            TakeRow(rest).end()?;
            return Ok(Self::Chunk(
                BatchNumber(id.0),
                hashes.iter().copied().map(TxHash).collect(),
            ));
        }
        let (batch, lane, count) = (BatchNumber(take.number()?), take.number()?, take.number()?);
        take.end()?;
        Ok(Self::Run((id, lane, first), batch, Offset(first.0.saturating_add(count))))
    }

    pub(crate) fn row(&self) -> Vec<u8> {
        let mut row = vec![VERSION];
        match self {
            Self::Batch(batch) => batch.encode(&mut row),
            Self::Chunk(_, hashes) => row.extend(hashes.iter().flat_map(|hash| hash.0)),
            Self::Run((_, lane, first), batch, end) => {
                for number in [batch.0, *lane, end.0 - first.0] {
                    row.put_number(number);
                }
            }
        }
        row
    }
}

/// The stored rows.
impl Batches {
    /// The chunks of one batch must come in their order.
    pub(crate) fn load(&mut self, stored: Stored) {
        match stored {
            Stored::Batch(batch) => self.insert(*batch),
            Stored::Chunk(number, hashes) => {
                self.identities.entry(number).or_default().extend(&hashes);
            }
            Stored::Run(key, batch, end) => {
                self.runs.insert(key, Run { batch, end });
                self.partitions.insert((batch, key.0));
            }
        }
    }

    /// The rows of a batch's identities.
    pub(crate) fn chunks(&self, number: BatchNumber) -> impl Iterator<Item = RowKey> {
        let count = self.identities.get(&number).map_or(0, Identities::len);
        Identities::chunks_of(0..count).map(move |chunk| RowKey::BatchChunk(number, chunk))
    }

    /// The rows of a partition's runs.
    pub(crate) fn rows_of(&self, id: PartitionId) -> impl Iterator<Item = RowKey> {
        self.runs_from(id, 0).map(|(key, _)| RowKey::BatchRun(key))
    }

    #[cfg(any(test, feature = "invariants"))]
    pub(crate) fn check(
        &self,
        partitions: &crate::partitions::Partitions,
    ) -> crate::check::Checked {
        use crate::check::{require, same};
        partitions.require_all("a run of parts", self.runs.keys().map(|key| key.0))?;
        let mut pending: BTreeMap<_, _> =
            self.all.iter().map(|(number, it)| (*number, it.awaited)).collect();
        for (key, run) in &self.runs {
            require(
                key.2 < run.end && self.group_of(*key, *run).is_some(),
                "a run is empty or has no batch",
            )?;
            *pending.entry(run.batch).or_default() += run.end.0 - key.2.0;
        }
        let counted = self.all.iter().map(|(number, it)| (*number, it.counts.pending())).collect();
        same("the pending parts of each batch", &counted, &pending)?;
        let due = self.all.iter().map(|(number, batch)| (due_time(batch), *number)).collect();
        same("the times of the batches", &self.due, &due)
    }
}

impl Rows for Batches {
    fn encode(&self, key: &RowKey) -> Option<Vec<u8>> {
        let stored = match *key {
            RowKey::Batch(number) => Stored::Batch(Box::new(self.get(number)?.clone())),
            RowKey::BatchChunk(number, chunk) => {
                Stored::Chunk(number, self.identities.get(&number)?.chunk(chunk)?.to_vec())
            }
            RowKey::BatchRun(key) => {
                self.runs.get(&key).map(|run| Stored::Run(key, run.batch, run.end))?
            }
            _ => return None,
        };
        Some(stored.row())
    }
}
