//! Questions to the logs: asked by the cycle, answered from disk on another thread, never while planning.
#![forbid(unsafe_code)]

mod at_once;
mod budget;
mod claims;
mod decrypt;
mod evaluate;
mod filtered;
mod message;
mod originals;
mod overdue;
mod record_cache;

pub use budget::Reservation;
pub use evaluate::{Scan, ScanRange, Scanned, ScannedRange};
pub use filtered::{FilterAnswer, FilterRead};
pub use message::stored_message;
pub use overdue::{Overdue, expired_jobs, overdue};
pub use record_cache::{CacheUsage, Unpacked, decompressed};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_cipher::{CipherError, Vault};
use queen_model::MessageMetadata;
use queen_planner::consume::{AckQuestion, DeadMessage};
use queen_planner_ingest::push::{HashQuestion, PushFacts};
use queen_qlog::{Damage, Qlog, ReadError, ReadLimit, SeqRange, StoredRecord};
use queen_record::compress::decompress;
use queen_record::frame::{Frame, FrameReader};
use queen_record::ids::{EntryIndex, LogId, Offset, PartitionId, QueueId, TxHash};
use queen_state::{Partition, State};

pub use claims::{ClaimAnswer, ClaimLookup, ClaimRead, ClaimRoom, Weight};

/// The offsets that a backward search for hashes covers first.
const FIRST_STEP: u64 = 4096;
/// Bytes of messages that are read at once to be filed as dead letters.
const FILED_AT_ONCE: usize = 8 * 1024 * 1024;

const EVERYWHERE: SeqRange = SeqRange { from: EntryIndex(0), to: EntryIndex(u64::MAX) };

type Table<K, V> = HashMap<K, V, FixedState>;

/// Why the logs cannot answer. Never served as an empty answer.
#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    /// The logs refuse.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The state knows of a message that the log does not have, or whose frame does not decode.
    #[error("partition {partition} has no readable message at offset {offset} in its log")]
    Missing {
        /// The partition.
        partition: PartitionId,
        /// The offset.
        offset: Offset,
    },
    /// A message is there and cannot be shown.
    #[error("the message at offset {offset} of partition {partition} cannot be read: {error}")]
    Sealed {
        /// The partition.
        partition: PartitionId,
        /// The offset.
        offset: Offset,
        /// Why not.
        error: CipherError,
    },
}

impl From<&LookupError> for Damage {
    fn from(error: &LookupError) -> Self {
        match error {
            LookupError::Read(error) => error.into(),
            _ => error.to_string().into(),
        }
    }
}

impl From<LookupError> for Damage {
    fn from(error: LookupError) -> Self {
        Self::from(&error)
    }
}

/// A partition, and what of it was there when a question was asked: below, records may be reclaimed meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Known {
    /// The partition.
    pub partition: PartitionId,
    /// Its `txns_start`, or for a question about originals its `hashes_start`.
    pub from: Offset,
}

impl Known {
    /// As the state has it now.
    pub fn of(state: &State, partition: PartitionId) -> Self {
        let from = state.partition(partition).map_or(Offset(0), Partition::txns_start);
        Self { partition, from }
    }

    /// The same for a question about originals, which needs no payload.
    pub fn of_hashes(state: &State, partition: PartitionId) -> Self {
        Self { partition, from: state.reclaimable(partition).unwrap_or(Offset(0)) }
    }

    /// Like [`Known::unless_overtaken`], for a question about originals.
    ///
    /// # Errors
    /// The error of a read of hashes that deduplication still needs.
    pub fn unless_forgotten(
        &self,
        state: &State,
        answer: Result<PushFacts, LookupError>,
    ) -> Result<PushFacts, LookupError> {
        let is_reclaimed = |error: &LookupError| {
            state.reclaimable(self.partition).is_none_or(|from| from > self.from)
                || matches!(error, LookupError::Missing { partition, offset } if state.is_released(*partition, *offset))
        };
        answer.or_else(
            |error| if is_reclaimed(&error) { Ok(PushFacts::default()) } else { Err(error) },
        )
    }

    /// Whether records that the question was about may have been reclaimed since: that they were not found, or could
    /// not be read, says nothing then.
    pub fn is_overtaken(&self, state: &State) -> bool {
        state.partition(self.partition).is_none_or(|row| row.txns_start() > self.from)
    }

    /// An answer, or an empty one when what failed may be gone: then the question comes up again.
    ///
    /// # Errors
    /// The error of a read that retention has not overtaken.
    pub fn unless_overtaken<T: Default>(
        &self,
        state: &State,
        answer: Result<T, LookupError>,
    ) -> Result<T, LookupError> {
        match answer {
            Err(_) if self.is_overtaken(state) => Ok(T::default()),
            Err(LookupError::Missing { partition, offset })
                if state.is_released(partition, offset) =>
            {
                Ok(T::default())
            }
            answer => answer,
        }
    }
}

/// A question.
#[derive(Debug)]
pub enum Lookup {
    /// Which stored messages a push may repeat.
    Originals {
        /// The push, and which of its parts.
        push: (u64, usize),
        /// The partition.
        of: Known,
        /// Routes to its log.
        route: QueueId,
        /// The hashes.
        questions: Vec<HashQuestion>,
    },
    /// The messages of a pop's claims, read one after the other.
    Claims {
        /// The pop.
        pop: u64,
        /// What to read.
        claims: Vec<ClaimLookup>,
        /// Room for all of them.
        room: ClaimRoom,
    },
    /// What an ack names.
    Ack {
        /// The ack, and which of its calls.
        ack: (u64, usize),
        /// The partition.
        of: Known,
        /// What to find.
        question: AckQuestion,
    },
}

/// An answer.
#[derive(Debug)]
pub enum Found {
    /// To `Lookup::Originals`.
    Originals {
        /// As asked.
        push: (u64, usize),
        /// As asked.
        of: Known,
        /// What was found under each hash.
        facts: Result<PushFacts, LookupError>,
    },
    /// To `Lookup::Claims`.
    Claims {
        /// As asked.
        pop: u64,
        /// What was read, under the place of its claim.
        reads: Vec<(usize, ClaimAnswer)>,
    },
    /// To `Lookup::Ack`, offsets.
    Offsets {
        /// As asked.
        ack: (u64, usize),
        /// As asked.
        of: Known,
        /// Offsets of each hash, ascending.
        offsets: Result<Vec<(TxHash, Vec<Offset>)>, LookupError>,
    },
    /// To `Lookup::Ack`, messages.
    Messages {
        /// As asked.
        ack: (u64, usize),
        /// As asked.
        of: Known,
        /// The messages.
        messages: Result<Vec<(Offset, DeadMessage)>, LookupError>,
    },
}

/// The result of a lookup, with the metadata that dead letters need.
#[derive(Debug)]
pub struct Answer {
    /// The result of the lookup.
    pub found: Found,
    /// The metadata of those in [`Found::Messages`] that have any.
    pub metadata: Vec<(Offset, MessageMetadata)>,
}

/// Where the cycle's messages are.
#[derive(Clone)]
pub struct Reader {
    qlog: Qlog,
    vault: Arc<Vault>,
    /// What pops took a part of.
    unpacked: Arc<Unpacked>,
    budget: Arc<budget::Budget>,
}

impl Reader {
    /// A reader of these logs that opens their payloads with this vault.
    pub fn new(qlog: Qlog, vault: Arc<Vault>) -> Self {
        Self {
            qlog,
            vault,
            unpacked: Arc::new(Unpacked::new()),
            budget: Arc::new(budget::Budget::new()),
        }
    }

    /// Records that are delivered piece by piece.
    pub fn unpacked(&self) -> &Unpacked {
        &self.unpacked
    }

    /// What payloads are sealed and opened with.
    pub fn vault(&self) -> &Vault {
        &self.vault
    }

    /// The logs.
    pub fn qlog(&self) -> &Qlog {
        &self.qlog
    }

    fn log(&self, route: QueueId, partition: PartitionId) -> LogId {
        self.qlog.log_of(route, Some(partition))
    }

    /// Answers a question; may wait for the disk.
    pub fn look_up(&self, lookup: Lookup) -> Answer {
        let mut metadata = Vec::new();
        let found = match lookup {
            Lookup::Originals { push, of, route, questions } => {
                let facts = self.originals(self.log(route, of.partition), of, &questions);
                Found::Originals { push, of, facts }
            }
            Lookup::Claims { pop, claims, room } => {
                Found::Claims { pop, reads: self.claims(&claims, room) }
            }
            Lookup::Ack {
                ack,
                of,
                question: AckQuestion::Offsets { route, hashes, from, to, is_newest_enough },
            } => {
                let log = self.log(route, of.partition);
                let range = from..Offset(to.0.saturating_add(1));
                let offsets = self.offsets((log, of.partition), hashes, range, is_newest_enough);
                Found::Offsets { ack, of, offsets }
            }
            Lookup::Ack { ack, of, question: AckQuestion::Messages { route, offsets } } => {
                let log = self.log(route, of.partition);
                let messages = self.dead_messages(log, of.partition, &offsets, &mut metadata);
                Found::Messages { ack, of, messages }
            }
        };
        Answer { found, metadata }
    }

    /// With `is_newest_enough`, it searches backwards in steps, until it has found every hash.
    fn offsets(
        &self,
        (log, partition): (LogId, PartitionId),
        hashes: Vec<TxHash>,
        mut range: Range<Offset>,
        is_newest_enough: bool,
    ) -> Result<Vec<(TxHash, Vec<Offset>)>, LookupError> {
        let mut found: Table<TxHash, Vec<Offset>> =
            hashes.into_iter().map(|hash| (hash, Vec::new())).collect();
        let mut step = if is_newest_enough { FIRST_STEP } else { u64::MAX };
        while !range.is_empty() && found.values().any(Vec::is_empty) {
            let from = Offset(range.end.0.saturating_sub(step)).max(range.start);
            let is_asked = |hash: &TxHash| found.contains_key(hash);
            for hit in
                self.qlog.find_hashes(log, partition, is_asked, &[EVERYWHERE], from..range.end)?
            {
                found.entry(hit.hash).or_default().push(hit.offset);
            }
            (range.end, step) = (from, step.saturating_mul(4));
        }
        found.values_mut().for_each(|offsets| offsets.sort_unstable());
        Ok(found.into_iter().collect())
    }

    /// Offsets of the messages with this hash in a range, ascending.
    ///
    /// # Errors
    /// Damage or I/O.
    pub fn find(
        &self,
        log: LogId,
        partition: PartitionId,
        hash: TxHash,
        range: Range<Offset>,
    ) -> Result<Vec<Offset>, LookupError> {
        let found = self.qlog.find_hash(log, partition, hash, EVERYWHERE, range)?;
        Ok(found.into_iter().map(|found| found.offset).collect())
    }

    /// The messages at these offsets, which ascend, as far as [`FILED_AT_ONCE`] goes: the others are asked for again.
    fn dead_messages(
        &self,
        log: LogId,
        partition: PartitionId,
        offsets: &[Offset],
        metadata: &mut Vec<(Offset, MessageMetadata)>,
    ) -> Result<Vec<(Offset, DeadMessage)>, LookupError> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        self.read_frames(log, partition, offsets, |offset, frame| {
            bytes += frame.data.len() + frame.headers.as_bytes().len();
            let message = DeadMessage {
                id: frame.id,
                transaction_id: frame.transaction_id.to_owned(),
                payload: Bytes::copy_from_slice(frame.data),
                encrypted: frame.encrypted,
            };
            found.push((offset, message));
            metadata.extend(MessageMetadata::of(frame).map(|it| (offset, it)));
            bytes < FILED_AT_ONCE
        })?;
        Ok(found)
    }

    /// Many messages, by offsets that ascend, until `take` says that it has enough. Each record is read once.
    ///
    /// # Errors
    /// Damage, also when a message is not where the log says it is.
    pub fn read_frames(
        &self,
        log: LogId,
        partition: PartitionId,
        offsets: &[Offset],
        mut take: impl FnMut(Offset, &Frame<'_>) -> bool,
    ) -> Result<(), LookupError> {
        let mut wanted = offsets.iter().copied().peekable();
        while let Some(first) = wanted.peek().copied() {
            let limit = ReadLimit { messages: 1, bytes: 1 };
            let (records, _reservation) = match self.unpacked.peek(partition, first, limit, 0) {
                Some(cached) => (vec![cached], self.empty_reservation()),
                None => self.read((log, partition), first, limit)?,
            };
            let record = records.first().filter(|record| record.base <= first);
            let (Some(record), Some(frames)) = (record, record.and_then(frames_of)) else {
                return Err(missing(partition, first));
            };
            for (at, frame) in (record.base.0..).zip(FrameReader::new(&frames)) {
                if let Some(offset) = wanted.next_if_eq(&Offset(at)) {
                    let frame = frame.map_err(|_| missing(partition, offset))?;
                    if !take(offset, &frame) || wanted.peek().is_none() {
                        return Ok(());
                    }
                }
            }
            if wanted.peek() == Some(&first) {
                return Err(missing(partition, first));
            }
        }
        Ok(())
    }
}

fn end_of(record: &StoredRecord) -> Offset {
    Offset(record.base.0.saturating_add(record.count.into()))
}

fn missing(partition: PartitionId, offset: Offset) -> LookupError {
    LookupError::Missing { partition, offset }
}

/// A record's frames, decompressed; `None` when they do not decompress although the checksum held.
pub fn frames_of(record: &StoredRecord) -> Option<Bytes> {
    if !record.compressed {
        return Some(record.payload.clone());
    }
    decompress(&record.payload).ok().map(Bytes::from)
}
