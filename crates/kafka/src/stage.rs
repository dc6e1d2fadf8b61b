//! The state of a transactional ID: its row, and the open transaction's records and offsets in the leader's memory.
//!
//! The row decides (K5). It says `open` before anything is staged, so a leader that finds `open` without a stage knows that the
//! transaction was lost. A stage belongs to one version of the row, so after a commit with an unknown outcome the row tells
//! whether it is still due, and a second attempt cannot store it twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use queen_api::kafka::transaction_key;
use queen_api::{Api, Expiry, KvOp, PositionSet};
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedMutexGuard;

use crate::budget::Share;
use crate::error::{Code, Failure};
use crate::lead::{Key, Lead};
use crate::records::Records;
use crate::rows::{self, Rows};

const ROW_SECONDS: i64 = 7 * 86_400;
const IDS_MAX: usize = 10_000;
/// An ID without an open transaction is forgotten after this time. Its row stays.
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
    /// The producer that may still ask for this epoch: it lost the response, or its transaction timed out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) previous: Option<(i64, i16)>,
    pub(crate) timeout_ms: u32,
    pub(crate) state: State,
}

/// A random producer ID. Any node can issue one, and no other client can guess it to suppress its records as duplicates.
pub(crate) fn new_producer_id() -> i64 {
    rand::random::<i64>() & i64::MAX
}

impl Row {
    /// Fences the current producer.
    pub(crate) fn next_epoch(self, previous: Option<(i64, i16)>) -> Self {
        let next = self.epoch.checked_add(1).filter(|epoch| *epoch < i16::MAX);
        let (producer_id, epoch) =
            next.map_or_else(|| (new_producer_id(), 0), |epoch| (self.producer_id, epoch));
        Self { producer_id, epoch, previous, state: State::Empty, ..self }
    }

    /// Replaces the row at `version`.
    pub(crate) fn put(&self, id: &str, version: u64) -> Result<KvOp, Failure> {
        rows::put(transaction_key(id), self, Expiry::After(ROW_SECONDS), Some(version))
    }
}

/// The partitions with staged offsets: the group, the topic, the partition, and the transactional ID.
type Unstable = Arc<Mutex<BTreeSet<(Key, String, i32, String)>>>;

/// An open transaction.
pub(crate) struct Stage {
    id: Key,
    version: u64,
    deadline: Instant,
    /// Set by the first attempt to commit, after which nothing may be added.
    pub(crate) is_ending: bool,
    pub(crate) partitions: BTreeSet<(String, i32)>,
    pub(crate) batches: Vec<Records>,
    /// By group, topic and partition.
    offsets: BTreeMap<(String, String, i32), PositionSet>,
    pub(crate) bytes: usize,
    pub(crate) records: usize,
    pub(crate) shares: Vec<Share>,
    unstable: Unstable,
}

impl Stage {
    pub(crate) fn positions(&self) -> impl ExactSizeIterator<Item = &PositionSet> {
        self.offsets.values()
    }

    pub(crate) fn add_offset(&mut self, index: i32, position: PositionSet) {
        let (group, topic) = (position.group.clone(), position.queue.clone());
        self.unstable.lock().insert((
            (self.id.0, group.clone()),
            topic.clone(),
            index,
            self.id.1.clone(),
        ));
        self.offsets.insert((group, topic, index), position);
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        let mut unstable = self.unstable.lock();
        for (group, topic, index) in std::mem::take(&mut self.offsets).into_keys() {
            unstable.remove(&((self.id.0, group), topic, index, self.id.1.clone()));
        }
    }
}

/// One transactional ID in memory.
pub(crate) struct Slot {
    id: Key,
    pub(crate) stage: Option<Stage>,
    /// Set while a write of `open` by this leader has an unknown outcome.
    is_opening: bool,
    used: Instant,
    unstable: Unstable,
}

impl Slot {
    /// Reads the row and its version, and drops a stage that no longer belongs to it.
    pub(crate) fn row<A: Api>(
        &mut self,
        rows: &Rows<'_, A>,
    ) -> Result<Option<(Row, u64)>, Failure> {
        let row = rows.get(&transaction_key(&self.id.1))?;
        self.stage.take_if(|stage| row.is_none_or(|(_, version)| version != stage.version));
        Ok(row)
    }

    /// Replaces the row, which ends any open transaction.
    pub(crate) async fn write<A: Api>(
        &mut self,
        rows: &Rows<'_, A>,
        row: Row,
        version: u64,
    ) -> Result<u64, Failure> {
        let version = rows.write(vec![row.put(&self.id.1, version)?]).await?;
        (self.stage, self.is_opening) = (None, false);
        Ok(version)
    }

    /// The open transaction, which is begun if there is none.
    pub(crate) async fn open<A: Api>(
        &mut self,
        rows: &Rows<'_, A>,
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
            id: self.id.clone(),
            version,
            deadline: Instant::now() + Duration::from_millis(row.timeout_ms.into()),
            is_ending: false,
            partitions: BTreeSet::new(),
            batches: Vec::new(),
            offsets: BTreeMap::new(),
            bytes: 0,
            records: 0,
            shares: Vec::new(),
            unstable: self.unstable.clone(),
        }))
    }

    /// The open transaction, if it still accepts additions.
    pub(crate) fn staging(&mut self) -> Result<&mut Stage, Failure> {
        let lost = || {
            Failure::new(
                Code::InvalidTxnState,
                "the transaction is not open, or was lost with its leader",
            )
        };
        self.stage.as_mut().filter(|stage| !stage.is_ending).ok_or_else(lost)
    }

    /// Aborts a transaction that has timed out, and fences its producer.
    pub(crate) async fn expire<A: Api>(&mut self, rows: &Rows<'_, A>) -> Result<(), Failure> {
        if self.stage.as_ref().is_none_or(|stage| Instant::now() < stage.deadline) {
            return Ok(());
        }
        if let Some((row, version)) = self.row(rows)?.filter(|_| self.stage.is_some()) {
            self.write(rows, row.next_epoch(Some((row.producer_id, row.epoch))), version).await?;
            tracing::warn!(
                transactional_id = self.id.1,
                "aborted a Kafka transaction after its transaction.timeout.ms"
            );
        }
        Ok(())
    }
}

/// The transactional IDs of one term.
#[derive(Default)]
pub(crate) struct Transactions {
    slots: Mutex<BTreeMap<Key, Arc<tokio::sync::Mutex<Slot>>>>,
    unstable: Unstable,
}

/// Whether nothing is lost by forgetting a slot. Call it with the map locked.
fn is_idle(slot: &Arc<tokio::sync::Mutex<Slot>>, time: Duration) -> bool {
    Arc::strong_count(slot) == 1
        && slot.try_lock().is_ok_and(|slot| slot.stage.is_none() && slot.used.elapsed() >= time)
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
            let new = Slot {
                id: id.clone(),
                stage: None,
                is_opening: false,
                used: Instant::now(),
                unstable: self.unstable.clone(),
            };
            slots.entry(id).or_insert_with(|| Arc::new(new.into())).clone()
        };
        let mut slot = slot.lock_owned().await;
        slot.used = Instant::now();
        Ok(slot)
    }

    /// The topics and partitions for which a transaction has staged an offset of the group.
    pub(crate) fn staged_offsets(&self, group: &Key) -> Vec<(String, i32)> {
        let unstable = self.unstable.lock();
        let from = unstable.range((group.clone(), String::new(), i32::MIN, String::new())..);
        from.take_while(|(key, ..)| key == group)
            .map(|(_, topic, index, _)| (topic.clone(), *index))
            .collect()
    }

    /// Applies the timeouts.
    pub(crate) async fn expire<A: Api>(&self, lead: &Lead<A>) {
        self.slots.lock().retain(|_, slot| !is_idle(slot, IDLE_MAX));
        let slots: Vec<_> = self.slots.lock().values().cloned().collect();
        for slot in slots {
            let Ok(mut slot) = slot.try_lock_owned() else { continue };
            let rows = lead.rows(slot.id.0);
            if let Err(failure) = slot.expire(&rows).await {
                tracing::debug!(
                    ?failure,
                    "cannot abort a Kafka transaction that timed out: retrying"
                );
            }
        }
    }
}
