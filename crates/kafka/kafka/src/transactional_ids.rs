//! The state of a transactional ID: its row, which decides (K5), and a lock that orders its requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use queen_api::kafka::transaction_key;
use queen_api::{Expiry, KvOp, PositionSet, Pushes, TransactionStep};
use queen_kafka_wire::record_id;
use queen_kafka_wire::request::Member;
use queen_model::OpenTransactionId;
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedMutexGuard;

use crate::error::{Code, Failure};
use crate::lead::{Key, Lead};
use crate::rows::{self, Rows};

const ROW_SECONDS: i64 = 7 * 86_400;
const IDS_MAX: usize = 10_000;
/// An ID is forgotten after this time. Its row stays.
const IDLE_MAX: Duration = Duration::from_mins(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    Empty,
    Open,
    Committed,
    Aborted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Row {
    pub(crate) producer_id: i64,
    pub(crate) epoch: i16,
    /// The producer that may still ask for this epoch: it lost the response to `InitProducerId` or `EndTxn`, or its transaction timed out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) previous: Option<(i64, i16)>,
    pub(crate) timeout_ms: u32,
    pub(crate) state: State,
    /// The open transaction in the replicated state. An open row without one was written below
    /// cluster version 8: its records were in the memory of its leader, and are lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) transaction: Option<u64>,
    /// The last truncation before the producer ID was issued. A later one fences the producer, even if the row shows no transaction:
    /// all of its entries may be lost (K8).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) truncation: Option<i64>,
}

/// A random producer ID. Any node can issue one, and no other client can guess it to suppress its records as duplicates.
pub(crate) fn new_producer_id() -> i64 {
    record_id::producer_id(rand::random())
}

impl Row {
    /// Fences the current producer.
    pub(crate) fn next_epoch(self, previous: Option<(i64, i16)>) -> Self {
        let next = self.epoch.checked_add(1).filter(|epoch| *epoch < i16::MAX);
        let (producer_id, epoch) =
            next.map_or_else(|| (new_producer_id(), 0), |epoch| (self.producer_id, epoch));
        Self { producer_id, epoch, previous, state: State::Empty, transaction: None, ..self }
    }

    pub(crate) fn open_id(&self) -> Option<OpenTransactionId> {
        self.transaction.map(OpenTransactionId)
    }

    /// The transaction to which the producer may add records and offsets.
    pub(crate) fn require_open(&self) -> Result<OpenTransactionId, Failure> {
        let reason = "the transaction is not open, or was lost with its leader";
        self.open_id().ok_or_else(|| Failure::new(Code::InvalidTxnState, reason))
    }

    /// Whether the leader has aborted the transaction at its deadline. The row learns of that with the next request.
    pub(crate) fn has_timed_out(&self, rows: &Rows<'_>) -> bool {
        self.open_id().is_some_and(|id| !rows.api.topics.is_transaction_open(rows.tenant, id))
    }

    /// Replaces the row at `version`.
    pub(crate) fn put(&self, id: &str, version: u64) -> Result<KvOp, Failure> {
        rows::put(transaction_key(id), self, Expiry::After(ROW_SECONDS), Some(version))
    }
}

/// The group, the topic, the partition, and the transactional ID.
type UnstableOffset = (Key, String, i32, String);
/// The offsets that transactions have accepted, and that are not in the replicated state.
type UnstableOffsets = Arc<Mutex<BTreeSet<UnstableOffset>>>;

/// Those of one transactional ID. They are unstable until it is dropped.
pub(crate) struct Unstable {
    id: Key,
    own: BTreeSet<UnstableOffset>,
    all: UnstableOffsets,
}

impl Unstable {
    /// Adds offsets if the member may commit them. Both happen under one lock, so that the next generation finds them unstable.
    pub(crate) fn add(
        &mut self,
        lead: &Lead,
        member: &Member,
        offsets: &[(i32, PositionSet)],
    ) -> Result<(), Code> {
        let group = (self.id.0, member.group.clone());
        let mut groups = lead.groups.lock();
        if let Err(code) = groups.check_commit(&group, member, true, Instant::now()) {
            drop(groups);
            return Err(lead.refusal(&group, &member.identity.member_id, code));
        }
        let added = offsets
            .iter()
            .map(|(index, it)| (group.clone(), it.queue.clone(), *index, self.id.1.clone()));
        self.all.lock().extend(added.clone());
        self.own.extend(added);
        Ok(())
    }
}

impl Drop for Unstable {
    fn drop(&mut self) {
        let mut all = self.all.lock();
        for offset in &self.own {
            all.remove(offset);
        }
    }
}

/// One transactional ID in memory.
pub(crate) struct Slot {
    pub(crate) id: Key,
    used: Instant,
    unstable: UnstableOffsets,
}

impl Slot {
    /// Replaces the row, and returns its new version.
    async fn write(&self, rows: &Rows<'_>, row: Row, version: u64) -> Result<u64, Failure> {
        rows.write(vec![row.put(&self.id.1, version)?]).await
    }

    /// Replaces the row, and takes a step of its transaction in the same entry.
    pub(crate) async fn step(
        &self,
        rows: &Rows<'_>,
        step: Option<(OpenTransactionId, TransactionStep)>,
        (row, version): (Row, u64),
    ) -> Result<(), Failure> {
        let Some(step) = step else { return self.write(rows, row, version).await.map(drop) };
        let row = row.put(&self.id.1, version)?;
        rows.step(step, Pushes::Items(&[]), Vec::new(), Some(row)).await.map(drop)
    }

    pub(crate) fn unstable(&self) -> Unstable {
        Unstable { id: self.id.clone(), own: BTreeSet::new(), all: self.unstable.clone() }
    }

    /// The row and its version. If its transaction has timed out, it fences the producer first.
    pub(crate) async fn current_row(&self, rows: &Rows<'_>) -> Result<Option<(Row, u64)>, Failure> {
        let Some((row, version)) = rows.get::<Row>(&transaction_key(&self.id.1))? else {
            return Ok(None);
        };
        if !row.has_timed_out(rows) {
            return Ok(Some((row, version)));
        }
        let row = row.next_epoch(Some((row.producer_id, row.epoch)));
        Ok(Some((row, self.write(rows, row, version).await?)))
    }
}

/// The transactional IDs of one term.
#[derive(Default)]
pub(crate) struct Transactions {
    slots: Mutex<BTreeMap<Key, Arc<tokio::sync::Mutex<Slot>>>>,
    unstable: UnstableOffsets,
}

/// Whether nothing is lost by forgetting a slot. Call it with the map locked.
fn is_idle(slot: &Arc<tokio::sync::Mutex<Slot>>, time: Duration) -> bool {
    Arc::strong_count(slot) == 1 && slot.try_lock().is_ok_and(|slot| slot.used.elapsed() >= time)
}

impl Transactions {
    /// Waits until no other request uses the ID.
    pub(crate) async fn lock(&self, id: Key) -> Result<OwnedMutexGuard<Slot>, Failure> {
        let slot = {
            let mut slots = self.slots.lock();
            if slots.len() >= IDS_MAX && !slots.contains_key(&id) {
                slots.retain(|_, slot| !is_idle(slot, Duration::ZERO));
            }
            if slots.len() >= IDS_MAX && !slots.contains_key(&id) {
                return Err(Failure::new(Code::RequestTimedOut, "too many transactions are open"));
            }
            let new =
                Slot { id: id.clone(), used: Instant::now(), unstable: self.unstable.clone() };
            slots.entry(id).or_insert_with(|| Arc::new(new.into())).clone()
        };
        let mut slot = slot.lock_owned().await;
        slot.used = Instant::now();
        Ok(slot)
    }

    /// The topics and partitions for which a transaction holds an offset of the group in memory.
    pub(crate) fn staged_offsets(&self, group: &Key) -> Vec<(String, i32)> {
        let unstable = self.unstable.lock();
        let from = unstable.range((group.clone(), String::new(), i32::MIN, String::new())..);
        from.take_while(|(key, ..)| key == group)
            .map(|(_, topic, index, _)| (topic.clone(), *index))
            .collect()
    }

    /// Forgets the IDs that have not been used for [`IDLE_MAX`].
    pub(crate) fn forget_idle(&self) {
        self.slots.lock().retain(|_, slot| !is_idle(slot, IDLE_MAX));
    }
}
