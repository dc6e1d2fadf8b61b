//! Open transactions, and the uncommitted messages that hold the readers of a partition back.
//!
//! Both have rows in the `cursors` table: a run of uncommitted messages under `partition u64 | 0 u32 | first offset u64 | 3`, and a
//! transaction under `0 u64 | 0 u32 | transaction u64 | 4`. A run stays until its transaction ends, even if retention removes it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};

use queen_model::{
    OpenTransactionId, StagedPosition, TransactionEffect, positions_from_bytes, positions_to_bytes,
};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};

use crate::addressed;
use crate::clock::Step;
use crate::cut::{RowKey, Rows};
use crate::partition::Partition;
use crate::rows::{PutRow, RowError, TakeRow, VERSION};
use crate::tables::State;

pub(crate) const RUN_SUFFIX: u8 = 3;
pub(crate) const TRANSACTION_SUFFIX: u8 = 4;

/// A transaction that has neither committed nor aborted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The tenant.
    pub tenant: Tenant,
    /// The name that its client gave.
    pub owner: String,
    /// When it was opened.
    pub started: Micros,
    /// When the leader aborts it.
    pub deadline: Micros,
    /// By group, queue and partition.
    positions: BTreeMap<(String, String, String), StagedPosition>,
    bytes: usize,
}

impl OpenTransaction {
    fn new(tenant: Tenant, owner: &str, started: Micros, deadline: Micros) -> Self {
        let (owner, positions) = (owner.to_owned(), BTreeMap::new());
        Self { tenant, owner, started, deadline, positions, bytes: 0 }
    }

    /// The positions that its commit sets.
    pub fn positions(&self) -> impl ExactSizeIterator<Item = &StagedPosition> {
        self.positions.values()
    }

    /// Those of one group.
    pub fn positions_of(&self, group: &str) -> impl Iterator<Item = &StagedPosition> {
        let from = self.positions.range((group.to_owned(), String::new(), String::new())..);
        from.map(|(_, position)| position).take_while(move |position| position.group == group)
    }

    /// The sum of [`StagedPosition::bytes`].
    pub fn staged_bytes(&self) -> usize {
        self.bytes
    }

    fn stage(&mut self, position: StagedPosition) {
        let key = (position.group.clone(), position.queue.clone(), position.partition.clone());
        self.bytes += position.bytes();
        self.bytes -= self.positions.insert(key, position).map_or(0, |old| old.bytes());
    }
}

/// The end of a run of uncommitted messages, and its transaction.
type Run = (Offset, OpenTransactionId);

#[derive(Default)]
pub(crate) struct Transactions {
    open: BTreeMap<OpenTransactionId, OpenTransaction>,
    deadlines: BTreeSet<(Micros, OpenTransactionId)>,
    /// By partition and first offset.
    runs: BTreeMap<(PartitionId, Offset), Run>,
    /// The keys of `runs`, by transaction.
    members: BTreeSet<(OpenTransactionId, PartitionId, Offset)>,
    staged_bytes: usize,
}

impl Transactions {
    pub(crate) fn insert(&mut self, id: OpenTransactionId, transaction: OpenTransaction) {
        self.deadlines.insert((transaction.deadline, id));
        self.staged_bytes += transaction.bytes;
        self.open.insert(id, transaction);
    }

    fn remove(&mut self, id: OpenTransactionId) -> Result<OpenTransaction, String> {
        let transaction = self.open.remove(&id).ok_or("the transaction is not open")?;
        self.deadlines.remove(&(transaction.deadline, id));
        self.staged_bytes -= transaction.bytes;
        Ok(transaction)
    }

    pub(crate) fn insert_run(&mut self, key: (PartitionId, Offset), run: Run) {
        self.members.insert((run.1, key.0, key.1));
        self.runs.insert(key, run);
    }

    pub(crate) fn ids_above(
        &self,
        last: Option<OpenTransactionId>,
    ) -> impl Iterator<Item = OpenTransactionId> {
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        self.open.range((from, Bound::Unbounded)).map(|(id, _)| *id)
    }
}

impl Rows for Transactions {
    fn encode(&self, key: &RowKey) -> Option<Vec<u8>> {
        match *key {
            RowKey::Transaction(id) => self.open.get(&id).map(row),
            RowKey::Uncommitted(id, first) => self.runs.get(&(id, first)).copied().map(run_row),
            _ => None,
        }
    }
}

pub(crate) fn key(id: OpenTransactionId) -> Vec<u8> {
    addressed::key_with(PartitionId(0), Offset(id.0), TRANSACTION_SUFFIX)
}

pub(crate) fn row(transaction: &OpenTransaction) -> Vec<u8> {
    let mut row = vec![VERSION];
    row.extend_from_slice(&transaction.tenant.0.0);
    row.put_text(&transaction.owner);
    row.put_signed(transaction.started.0);
    row.put_signed(transaction.deadline.0);
    positions_to_bytes(transaction.positions(), &mut row);
    row
}

pub(crate) fn from_row(
    key: &[u8],
    row: &[u8],
) -> Result<(OpenTransactionId, OpenTransaction), RowError> {
    let mut take = TakeRow::versioned(row)?;
    let (tenant, owner) = (Tenant(take.uuid()?), take.text()?);
    let (started, deadline) = (Micros(take.signed()?), Micros(take.signed()?));
    let mut transaction = OpenTransaction::new(tenant, owner, started, deadline);
    for position in positions_from_bytes(take.rest())? {
        transaction.stage(position);
    }
    Ok((OpenTransactionId(addressed::split_key(key)?.1.0), transaction))
}

pub(crate) fn run_row((end, transaction): Run) -> Vec<u8> {
    let mut row = vec![VERSION];
    row.put_number(end.0);
    row.put_number(transaction.0);
    row
}

pub(crate) fn run_from_row(
    key: &[u8],
    row: &[u8],
) -> Result<((PartitionId, Offset), Run), RowError> {
    let mut take = TakeRow::versioned(row)?;
    let run = (Offset(take.number()?), OpenTransactionId(take.number()?));
    take.end()?;
    Ok((addressed::split_key(key)?, run))
}

impl State {
    pub(crate) fn move_transaction_deadlines(&mut self, step: Step) -> Result<(), String> {
        let all = self.transactions.open.iter();
        let moved = all.filter_map(|(id, it)| Some((*id, step.moved(it.started, it.deadline)?)));
        for (id, deadline) in moved.collect::<Vec<_>>() {
            self.changes.touch(&RowKey::Transaction(id), &self.transactions);
            let open = self.transactions.remove(id)?;
            self.transactions.insert(id, OpenTransaction { deadline, ..open });
        }
        Ok(())
    }

    /// A transaction, if it is open.
    pub fn open_transaction(&self, id: OpenTransactionId) -> Option<&OpenTransaction> {
        self.transactions.open.get(&id)
    }

    /// The open transactions of all tenants.
    pub fn open_transactions(&self) -> impl ExactSizeIterator<Item = &OpenTransaction> {
        self.transactions.open.values()
    }

    /// Their deadlines, the earliest first.
    pub fn transaction_deadlines(&self) -> impl Iterator<Item = (Micros, OpenTransactionId)> {
        self.transactions.deadlines.iter().copied()
    }

    /// The sum of their [`OpenTransaction::staged_bytes`].
    pub fn staged_bytes(&self) -> usize {
        self.transactions.staged_bytes
    }

    /// Where each run of a transaction's messages begins, by partition.
    pub fn transaction_runs(
        &self,
        transaction: OpenTransactionId,
    ) -> impl Iterator<Item = (PartitionId, Offset)> {
        let from = self.transactions.members.range((transaction, PartitionId(0), Offset(0))..);
        from.take_while(move |(of, ..)| *of == transaction).map(|(_, id, first)| (*id, *first))
    }

    /// The runs of uncommitted messages that overlap a range, ascending.
    pub fn uncommitted_in(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = (Range<Offset>, OpenTransactionId)> {
        let (runs, start) = (&self.transactions.runs, offsets.start);
        let before = runs.range((id, Offset(0))..(id, start)).next_back();
        let rest = runs.range((id, start)..(id, offsets.end.max(start)));
        let all = before.filter(|(_, (end, _))| *end > start).into_iter().chain(rest);
        all.map(|((_, first), (end, transaction))| (*first..*end, *transaction))
    }

    /// The last stable offset: no message from here on may be delivered yet.
    pub fn stable_end(&self, id: PartitionId, row: &Partition) -> Offset {
        let (start, end) = (row.log_start(), row.next_offset());
        self.uncommitted_in(id, start..end).next().map_or(end, |(run, _)| run.start.max(start))
    }

    /// The parts of a range that no reader may see, in no particular order: gaps and uncommitted messages.
    pub fn hidden_in(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = Range<Offset>> {
        let uncommitted = self.uncommitted_in(id, offsets.clone()).map(|(run, _)| run);
        uncommitted.chain(self.removals.gaps_in(id, offsets))
    }

    pub(crate) fn apply_transaction(
        &mut self,
        transaction: OpenTransactionId,
        effect: &TransactionEffect,
    ) -> Result<(), String> {
        match effect {
            TransactionEffect::Begin { tenant, owner, started, deadline } => {
                if self.open_transaction(transaction).is_some() {
                    return Err("the transaction is open already".to_owned());
                }
                self.changes.touch(&RowKey::Transaction(transaction), &self.transactions);
                let new = OpenTransaction::new(*tenant, owner, *started, *deadline);
                self.transactions.insert(transaction, new);
                Ok(())
            }
            TransactionEffect::Append { id, offsets } => self.add_run(transaction, *id, offsets),
            TransactionEffect::Stage(positions) => self.change_transaction(transaction, |open| {
                positions.iter().cloned().for_each(|position| open.stage(position));
            }),
            TransactionEffect::End { commits, .. } => {
                self.changes.touch(&RowKey::Transaction(transaction), &self.transactions);
                self.transactions.remove(transaction)?;
                for (id, first) in self.transaction_runs(transaction).collect::<Vec<_>>() {
                    if let Some(end) = self.remove_run(id, first).filter(|_| !commits) {
                        self.add_gap(id, first..end);
                    }
                }
                Ok(())
            }
        }
    }

    fn change_transaction(
        &mut self,
        id: OpenTransactionId,
        change: impl FnOnce(&mut OpenTransaction),
    ) -> Result<(), String> {
        self.changes.touch(&RowKey::Transaction(id), &self.transactions);
        let mut transaction = self.transactions.remove(id)?;
        change(&mut transaction);
        self.transactions.insert(id, transaction);
        Ok(())
    }

    fn add_run(
        &mut self,
        transaction: OpenTransactionId,
        id: PartitionId,
        offsets: &Range<Offset>,
    ) -> Result<(), String> {
        self.open_transaction(transaction).ok_or("the transaction is not open")?;
        if self.partitions.get(id).is_none_or(|row| row.next_offset() != offsets.end) {
            return Err(format!("partition {id} does not end at {}", offsets.end));
        }
        let last = self.transactions.runs.range((id, Offset(0))..(id, offsets.start)).next_back();
        let continued = last.filter(|(_, run)| **run == (offsets.start, transaction));
        let first = continued.map_or(offsets.start, |((_, first), _)| *first);
        self.changes.touch(&RowKey::Uncommitted(id, first), &self.transactions);
        self.transactions.insert_run((id, first), (offsets.end, transaction));
        Ok(())
    }

    /// Returns its end.
    fn remove_run(&mut self, id: PartitionId, first: Offset) -> Option<Offset> {
        self.changes.touch(&RowKey::Uncommitted(id, first), &self.transactions);
        let (end, transaction) = self.transactions.runs.remove(&(id, first))?;
        self.transactions.members.remove(&(transaction, id, first));
        Some(end)
    }

    /// A partition is removed.
    pub(crate) fn drop_uncommitted(&mut self, id: PartitionId) {
        let runs = self.uncommitted_in(id, Offset(0)..Offset(u64::MAX));
        for first in runs.map(|(run, _)| run.start).collect::<Vec<_>>() {
            self.remove_run(id, first);
        }
    }

    /// A queue is deleted. Its staged positions must not apply to a new queue of the same name.
    pub(crate) fn drop_staged(&mut self, tenant: Tenant, queue: &str) -> Result<(), String> {
        let affected = self.transactions.open.iter().filter(|(_, open)| {
            open.tenant == tenant && open.positions().any(|position| position.queue == queue)
        });
        for id in affected.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.change_transaction(id, |open| {
                open.positions.retain(|_, position| position.queue != queue);
                open.bytes = open.positions().map(StagedPosition::bytes).sum();
            })?;
        }
        Ok(())
    }
}
