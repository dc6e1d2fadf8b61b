//! Finds records by their own timestamps, which can be in any order.
//!
//! The log is indexed only by the time of the append. A lookup therefore reads the partition, and remembers the highest timestamp
//! of each block of offsets, so that the next one reads a single block. Only committed records are read. They never change, but
//! retention and compaction remove some, so a remembered timestamp is an upper bound.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use queen_api::offload::offload;
use queen_api::{FetchEntry, FetchError, FetchRequest};
use queen_kafka_wire::envelope::Record;
use queen_kafka_wire::request::TopicId;
use queen_record::ids::Tenant;
use tokio::time::Instant;

use crate::call::Call;
use crate::error::{Code, Failure};
use crate::fetch::RECORD_BYTES_MAX;

/// The payloads of one read, and the size from which a block is not extended.
const BLOCK_BYTES: u64 = 2 << 20;
/// What a message counts beside its payload.
const MESSAGE_BYTES: u64 = 128;
/// The blocks of all partitions, which take 32 MiB.
const BLOCKS_MAX: usize = 1 << 20;
/// The memory of a partition's entry, in blocks.
const ENTRY_BLOCKS: usize = 8;
/// An index that was unused for this long is not trusted: partition cleanup lets the offsets of a plain queue start again.
const UNUSED_MAX: Duration = Duration::from_hours(1);

/// The offsets from `first` to before `end`.
#[derive(Clone, Copy)]
struct Block {
    first: u64,
    end: u64,
    highest: i64,
    bytes: u64,
}

type Key = (Tenant, TopicId, i32);
/// An offset and its timestamp.
type Found = Option<(u64, i64)>;

#[derive(Default)]
struct Indexes {
    partitions: BTreeMap<Key, (Instant, Vec<Block>)>,
    blocks: usize,
}

/// The blocks that have been read on this node.
#[derive(Default)]
pub(crate) struct TimeIndexes(Mutex<Indexes>);

impl TimeIndexes {
    fn get(&self, key: &Key) -> Vec<Block> {
        let indexes = self.0.lock();
        let known = indexes.partitions.get(key).filter(|(used, _)| used.elapsed() < UNUSED_MAX);
        known.map(|(_, blocks)| blocks.clone()).unwrap_or_default()
    }

    /// When the memory is full, the other partitions are forgotten.
    fn put(&self, key: Key, blocks: Vec<Block>) {
        let (mut indexes, size) = (self.0.lock(), blocks.len() + ENTRY_BLOCKS);
        if let Some((_, old)) = indexes.partitions.remove(&key) {
            indexes.blocks -= old.len() + ENTRY_BLOCKS;
        }
        if indexes.blocks + size > BLOCKS_MAX {
            *indexes = Indexes::default();
        }
        indexes.blocks += size;
        indexes.partitions.insert(key, (Instant::now(), blocks));
    }
}

/// A lookup among the offsets from `start` to before `end`, all of which are stable.
pub(crate) struct Lookup<'a> {
    pub(crate) call: &'a Call<'a>,
    pub(crate) topic: (&'a str, TopicId),
    pub(crate) index: i32,
    pub(crate) start: u64,
    pub(crate) end: u64,
    /// After it the lookup fails with a retriable error. The retry continues where it stopped.
    pub(crate) deadline: Instant,
}

impl Lookup<'_> {
    /// The first record at or after `time`; without a time, the first one with the highest timestamp.
    pub(crate) async fn find(&self, time: Option<i64>) -> Result<Found, Code> {
        let (indexes, key) =
            (&self.call.server.time_indexes, (self.call.tenant, self.topic.1, self.index));
        let mut blocks = indexes.get(&key);
        if blocks.last().is_some_and(|last| last.end > self.end) {
            blocks.clear();
        }
        blocks.retain(|block| block.end > self.start);
        let found = match time {
            Some(time) => self.first_from(&mut blocks, time).await,
            None => self.highest(&mut blocks).await,
        };
        indexes.put(key, blocks);
        found
    }

    async fn first_from(&self, blocks: &mut Vec<Block>, time: i64) -> Result<Found, Code> {
        for block in blocks.iter_mut().filter(|block| block.highest >= time) {
            if let Some(found) = self.search(block, time).await? {
                return Ok(Some(found));
            }
        }
        while let Some(records) = self.extend(blocks).await? {
            if let Some(found) = records.into_iter().find(|(_, at)| *at >= time) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    async fn highest(&self, blocks: &mut Vec<Block>) -> Result<Found, Code> {
        while self.extend(blocks).await?.is_some() {}
        // Of equal blocks, `max_by_key` returns the last.
        while let Some(block) =
            blocks.iter_mut().rev().max_by_key(|block| block.highest).filter(|it| it.highest >= 0)
        {
            let time = block.highest;
            if let Some(found) = self.search(block, time).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The first record of a block at or after `time`. If it has been removed, the block's bound is corrected.
    async fn search(&self, block: &mut Block, time: i64) -> Result<Found, Code> {
        let (mut next, mut highest) = (block.first.max(self.start), i64::MIN);
        while next < block.end {
            let (read, records) = self.read(next, block.end).await?;
            if let Some(found) = records.into_iter().find(|(_, at)| *at >= time) {
                return Ok(Some(found));
            }
            (next, highest) = (read.end, highest.max(read.highest));
        }
        block.highest = highest;
        Ok(None)
    }

    /// Reads on behind the last block; `None` at the end.
    async fn extend(&self, blocks: &mut Vec<Block>) -> Result<Option<Vec<(u64, i64)>>, Code> {
        let next = blocks.last().map_or(self.start, |last| last.end);
        if next >= self.end {
            return Ok(None);
        }
        let (read, records) = self.read(next, self.end).await?;
        if let Some(last) = blocks.last_mut().filter(|last| last.bytes < BLOCK_BYTES) {
            (last.end, last.highest) = (read.end, last.highest.max(read.highest));
            last.bytes += read.bytes;
        } else {
            blocks.push(read);
        }
        Ok(Some(records))
    }

    /// Reads at least the offset `first`, and none from `end` on.
    async fn read(&self, first: u64, end: u64) -> Result<(Block, Vec<(u64, i64)>), Code> {
        const RETRY: Code = Code::LeaderNotAvailable;
        let call = self.call;
        if Instant::now() >= self.deadline {
            return Err(RETRY);
        }
        let _reading = call.server.budgets.reads.take(RECORD_BYTES_MAX).await;
        let (queue, partition) = (self.topic.0.to_owned(), self.index.to_string());
        let request = FetchRequest {
            keeps_offsets: false,
            tenant: call.tenant,
            entries: vec![FetchEntry { queue, partition, offset: first, bytes_max: BLOCK_BYTES }],
            bytes_max: BLOCK_BYTES,
            wait: Duration::ZERO,
            bytes_min: 0,
        };
        let fetched =
            call.api.browse.fetch(request).await.map_err(|error| Failure::from(error).code)?;
        let fetched = fetched.first().ok_or(RETRY)?;
        let next = match (fetched.error, fetched.messages.last()) {
            (Some(FetchError::Damaged), _) => return Err(Code::KafkaStorageError),
            (None, Some(last)) => last.offset.0 + 1,
            // Retention has passed the lookup.
            _ if fetched.bounds.log_start > first => fetched.bounds.log_start,
            // Only gaps follow.
            (None, None) if fetched.bounds.high_watermark <= first => end,
            _ => return Err(RETRY),
        };
        let messages = fetched.messages.iter().take_while(|message| message.offset.0 < end);
        let bytes = messages.clone().map(|message| message.data.len() as u64 + MESSAGE_BYTES).sum();
        let records: Vec<_> = offload(usize::try_from(bytes).unwrap_or(usize::MAX), || {
            let time = |message: &queen_api::StoredMessage| {
                Record::from_payload(&message.data).timestamp.unwrap_or(message.created.0 / 1000)
            };
            messages.map(|message| (message.offset.0, time(message))).collect()
        });
        let highest = records.iter().map(|(_, time)| *time).max().unwrap_or(i64::MIN);
        Ok((Block { first, end: next.min(end), highest, bytes }, records))
    }
}
