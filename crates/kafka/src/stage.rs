//! Transactions below cluster version 8, whose log cannot hold uncommitted records. Records and offsets wait in the leader's memory,
//! and the commit stores them in one entry.
//!
//! The row says `open` before anything is staged, so a leader that finds `open` without a stage knows that the transaction was lost.
//! A stage belongs to one version of the row, so after a commit with an unknown outcome the row tells whether it is still due, and a
//! second attempt cannot store it twice.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use queen_api::{Api, PositionSet, Pushes, Reads, Transaction, TransactionAnswer};
use queen_kafka_coordinator::Order;
use queen_kafka_wire::batch::Sequence;
use queen_kafka_wire::request::{Member, Producer, Topic};

use crate::budget::Share;
use crate::call::Call;
use crate::error::{Code, Failure};
use crate::lead::{Lead, StreamKey};
use crate::records::Records;
use crate::rows::{self, Rows};
use crate::transactional_ids::{Row, Slot, State, Unstable};

/// The limits of one transaction. The bytes are those of its envelopes and offsets.
const BYTES_MAX: usize = 8 << 20;
const RECORDS_MAX: usize = 50_000;
const PARTITIONS_MAX: usize = 1000;
/// What a staged offset or partition takes in memory beside its names.
const OVERHEAD_BYTES: usize = 256;

/// An open transaction.
pub(crate) struct Stage {
    pub(crate) version: u64,
    pub(crate) deadline: Instant,
    /// Set by the first attempt to commit, after which nothing may be added.
    is_ending: bool,
    partitions: BTreeSet<(String, i32)>,
    batches: Vec<Records>,
    /// By group, topic and partition.
    offsets: BTreeMap<(String, String, i32), PositionSet>,
    bytes: usize,
    records: usize,
    shares: Vec<Share>,
    unstable: Unstable,
}

impl Stage {
    fn positions(&self) -> impl ExactSizeIterator<Item = &PositionSet> {
        self.offsets.values()
    }
}

impl Slot {
    /// The open transaction, which is begun if there is none.
    pub(crate) async fn open(
        &mut self,
        rows: &Rows<'_>,
        (row, mut version): (Row, u64),
    ) -> Result<&mut Stage, Failure> {
        if row.state != State::Open {
            self.is_opening = true;
            version = self
                .write(rows, Row { state: State::Open, previous: None, ..row }, version)
                .await?;
        } else if !std::mem::take(&mut self.is_opening) {
            return self.staging();
        }
        Ok(self.stage.insert(Stage {
            version,
            deadline: Instant::now() + Duration::from_millis(row.timeout_ms.into()),
            is_ending: false,
            partitions: BTreeSet::new(),
            batches: Vec::new(),
            offsets: BTreeMap::new(),
            bytes: 0,
            records: 0,
            shares: Vec::new(),
            unstable: self.unstable(),
        }))
    }

    /// The open transaction, if it still accepts additions.
    fn staging(&mut self) -> Result<&mut Stage, Failure> {
        let lost = || {
            Failure::new(
                Code::InvalidTxnState,
                "the transaction is not open, or was lost with its leader",
            )
        };
        self.stage.as_mut().filter(|stage| !stage.is_ending).ok_or_else(lost)
    }
}

/// Counts an addition against the limits of the transaction and of the node.
fn reserve(call: &Call<'_>, stage: &Stage, bytes: usize, memory: usize) -> Result<Share, Failure> {
    if stage.bytes + bytes > BYTES_MAX {
        return Err(Failure::new(Code::MessageTooLarge, "a transaction holds at most 8 MiB"));
    }
    let full = || Failure::new(Code::RequestTimedOut, "the memory for open transactions is full");
    call.server.budgets.staged.try_take(memory).ok_or_else(full)
}

pub(crate) fn add_partitions(
    call: &Call<'_>,
    stage: &mut Stage,
    topics: &[Topic<i32>],
) -> Result<(), Failure> {
    let named = topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| (topic.name.clone(), *index)));
    let mut new = named.filter(|partition| !stage.partitions.contains(partition));
    let (some, has_more): (BTreeSet<_>, _) =
        (new.by_ref().take(PARTITIONS_MAX).collect(), new.next().is_some());
    if has_more || stage.partitions.len() + some.len() > PARTITIONS_MAX {
        tracing::warn!(peer = %call.peer, "a Kafka transaction writes to more than {PARTITIONS_MAX} partitions");
        return Err(Code::PolicyViolation.into());
    }
    if !some.is_empty() {
        let memory = some.iter().map(|(name, _)| name.len() + OVERHEAD_BYTES).sum();
        stage.shares.push(reserve(call, stage, 0, memory)?);
        stage.partitions.extend(some);
    }
    Ok(())
}

/// Stages one batch. A repeated one is dropped.
pub(crate) fn produce(
    call: &Call<'_>,
    lead: &Lead,
    slot: &mut Slot,
    (key, sequence): (StreamKey, Sequence),
    records: Records,
) -> Result<(), Failure> {
    let stage = slot.staging()?;
    if !stage.partitions.contains(&(records.topic.clone(), records.index)) {
        return Err(Failure::new(
            Code::InvalidTxnState,
            "the partition was not added to the transaction",
        ));
    }
    let mut sequences = lead.sequences.lock();
    // A repeat must succeed even if the transaction is full by now.
    if let Order::Repeated(_) = sequences.check(&key, sequence, records.count)? {
        return Ok(());
    }
    if stage.records + records.count as usize > RECORDS_MAX {
        return Err(Failure::new(
            Code::MessageTooLarge,
            "a transaction holds at most 50,000 records",
        ));
    }
    stage.shares.push(reserve(call, stage, records.size(), records.memory())?);
    sequences.accept(&key, sequence, records.count)?;
    stage.bytes += records.size();
    stage.records += records.count as usize;
    stage.batches.push(records);
    Ok(())
}

pub(crate) fn commit_offsets(
    call: &Call<'_>,
    lead: &Lead,
    (slot, member): (&mut Slot, &Member),
    offsets: Vec<(i32, PositionSet)>,
) -> Result<(), Failure> {
    let id_bytes = slot.id.1.len();
    let stage = slot.staging()?;
    let size = |it: &PositionSet| {
        it.queue.len() + it.group.len() + it.note.as_ref().map_or(0, String::len) + 64
    };
    let bytes: usize = offsets.iter().map(|(_, position)| size(position)).sum();
    let share =
        reserve(call, stage, bytes, 3 * bytes + offsets.len() * (OVERHEAD_BYTES + id_bytes))?;
    stage.unstable.add(lead, member, &offsets)?;
    stage.bytes += bytes;
    stage.shares.extend((bytes > 0).then_some(share));
    for (index, position) in offsets {
        stage.offsets.insert((position.group.clone(), position.queue.clone(), index), position);
    }
    Ok(())
}

/// Commits the transaction of a row that is open.
pub(crate) async fn commit(
    call: &Call<'_>,
    lead: &Lead,
    slot: &mut Slot,
    (producer, row, version): (&Producer, Row, u64),
) -> Result<(), Failure> {
    let reason = match &mut slot.stage {
        None => "it was lost with its leader".to_owned(),
        Some(stage) => {
            let Some(reason) = store(call, lead, (producer, row, version), stage).await? else {
                slot.stage = None;
                return Ok(());
            };
            // If an earlier attempt to commit has succeeded meanwhile, this write fails and the retry finds that out.
            slot.write(&call.rows(), Row { state: State::Aborted, ..row }, version).await?;
            reason
        }
    };
    tracing::warn!(
        transactional_id = producer.transactional_id,
        "cannot commit a Kafka transaction: {reason}"
    );
    Err(Code::InvalidTxnState.into())
}

/// Returns the reason if the transaction was rolled back.
async fn store(
    call: &Call<'_>,
    lead: &Lead,
    (producer, row, version): (&Producer, Row, u64),
    stage: &mut Stage,
) -> Result<Option<String>, Failure> {
    stage.is_ending = true;
    // A push would create the queue again.
    let topics: BTreeSet<_> = stage.batches.iter().map(|batch| &batch.topic).collect();
    if let Some(name) =
        topics.into_iter().find(|name| call.api.queue_options(call.tenant, name).is_none())
    {
        return Ok(Some(format!("the topic {name} was deleted")));
    }
    let mut items = Vec::with_capacity(stage.records);
    for batch in &stage.batches {
        items.extend(batch.items(call.caller.subject.as_deref()));
    }
    let mut transaction = Transaction::new(call.tenant, Pushes::Items(&items), rows::request_id());
    transaction.positions = stage.positions().cloned().collect();
    // The offsets were checked when they were staged.
    transaction.positions_may_pass_end = true;
    transaction.kv =
        vec![Row { state: State::Committed, ..row }.put(&producer.transactional_id, version)?];
    let _admitted = call.api.admit(call.tenant, transaction.pushes.bytes()).await?;
    Ok(match call.api.transaction(transaction, call.server.options.write_timeout).await? {
        TransactionAnswer::Committed { .. } => {
            call.server.metrics.produced.increment(stage.records as u64);
            let groups: BTreeSet<_> = stage.positions().map(|position| &position.group).collect();
            for group in groups {
                lead.note_commit(call.key(group));
            }
            None
        }
        TransactionAnswer::KeyRefused(_) => Some("its row was changed".to_owned()),
        TransactionAnswer::RolledBack(rollback) => Some(rollback.error),
    })
}
