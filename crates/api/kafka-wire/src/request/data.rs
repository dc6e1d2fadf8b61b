//! Requests that write and read records, and find topics.

use bytes::Bytes;

use super::{Request, Topic, topics};
use crate::reader::{Read, Reader};

#[derive(Debug)]
pub struct Produce {
    pub transactional_id: Option<String>,
    pub acks: i16,
    /// Each partition with its record batch.
    pub topics: Vec<Topic<(i32, Bytes)>>,
}

pub(super) fn produce(from: &mut Reader) -> Read<Request> {
    let (transactional_id, acks, _timeout) = (from.nullable_string()?, from.i16()?, from.i32()?);
    let topics = topics(from, |from| Ok((from.i32()?, from.slice()?)))?;
    Ok(Request::Produce(Produce { transactional_id, acks, topics }))
}

#[derive(Debug)]
pub struct Fetch {
    pub max_wait_ms: i32,
    pub min_bytes: i32,
    pub max_bytes: i32,
    pub session_id: i32,
    pub topics: Vec<Topic<FetchPartition>>,
}

#[derive(Clone, Copy, Debug)]
pub struct FetchPartition {
    pub index: i32,
    pub offset: i64,
    pub max_bytes: i32,
}

pub type TopicId = [u8; 16];

/// A fetch, with what tells a topic from an earlier one of the same name.
#[derive(Debug)]
pub struct FetchTopics {
    pub fetch: Fetch,
    /// One for each topic from version 13 on, where the names are empty.
    pub ids: Vec<TopicId>,
    /// One for each partition of all topics; -1 if the client knows none.
    pub leader_epochs: Vec<i32>,
    /// Whether it lists only what has changed in its session. Any other fetch is complete, whatever its session ID is.
    pub is_incremental: bool,
}

pub(super) fn fetch(from: &mut Reader) -> Read<Request> {
    if from.version < 15 {
        let _replica = from.i32()?;
    }
    let (max_wait_ms, min_bytes) = (from.i32()?, from.i32()?);
    let (max_bytes, _isolation) = (from.i32()?, from.i8()?);
    let session_id = from.since(7, Reader::i32)?.unwrap_or(0);
    let is_incremental = from.since(7, Reader::i32)?.is_some_and(|epoch| epoch != 0 && epoch != -1);
    let (mut ids, mut leader_epochs) = (Vec::new(), Vec::new());
    let topics = from.structs(|from| {
        ids.extend(from.since(13, Reader::uuid)?);
        let name = if from.version < 13 { from.string()? } else { String::new() };
        let partitions = from.structs(|from| {
            let index = from.i32()?;
            leader_epochs.push(from.since(9, Reader::i32)?.unwrap_or(-1));
            let (offset, _last_epoch) = (from.i64()?, from.since(12, Reader::i32)?);
            let _log_start = from.since(5, Reader::i64)?;
            Ok(FetchPartition { index, offset, max_bytes: from.i32()? })
        })?;
        Ok(Topic { name, partitions })
    })?;
    let fetch = Fetch { max_wait_ms, min_bytes, max_bytes, session_id, topics };
    Ok(Request::Fetch(FetchTopics { fetch, ids, leader_epochs, is_incremental }))
}

#[derive(Clone, Copy, Debug)]
pub struct EpochQuery {
    pub index: i32,
    /// From the client's metadata.
    pub current_epoch: i32,
    /// The epoch of the last record that the client has read.
    pub epoch: i32,
}

pub(super) fn offset_for_leader_epoch(from: &mut Reader) -> Read<Request> {
    let _replica = from.since(3, Reader::i32)?;
    let partition = |from: &mut Reader| {
        Ok(EpochQuery { index: from.i32()?, current_epoch: from.i32()?, epoch: from.i32()? })
    };
    topics(from, partition).map(Request::OffsetForLeaderEpoch)
}

#[derive(Debug)]
pub struct ListOffsets {
    /// Whether the latest offset is the last stable one.
    pub reads_committed: bool,
    /// Each partition with its timestamp.
    pub topics: Vec<Topic<(i32, i64)>>,
}

pub(super) fn list_offsets(from: &mut Reader) -> Read<Request> {
    let (_replica, reads_committed) = (from.i32()?, from.since(2, Reader::i8)? == Some(1));
    let partition = |from: &mut Reader| {
        let (index, _leader_epoch) = (from.i32()?, from.since(4, Reader::i32)?);
        let time = from.i64()?;
        if from.version == 0 {
            let _max_offsets = from.i32()?;
        }
        Ok((index, time))
    };
    Ok(Request::ListOffsets(ListOffsets { reads_committed, topics: topics(from, partition)? }))
}

#[derive(Debug)]
pub struct Metadata {
    /// `None` asks for all topics.
    pub topics: Option<Vec<String>>,
    pub allow_creation: bool,
}

/// Clients leave the name null or empty when they mean the ID.
pub(super) fn names_and_ids(topics: Vec<(Option<String>, TopicId)>) -> (Vec<String>, Vec<TopicId>) {
    let (mut names, mut ids) = (Vec::new(), Vec::new());
    for (name, id) in topics {
        match name {
            Some(name) if !name.is_empty() || id == TopicId::default() => names.push(name),
            _ => ids.push(id),
        }
    }
    (names, ids)
}

pub(super) fn metadata(from: &mut Reader) -> Read<Request> {
    let topics = from.nullable_structs(|from| match from.since(10, Reader::uuid)? {
        Some(id) => Ok((from.nullable_string()?, id)),
        None => Ok((Some(from.string()?), TopicId::default())),
    })?;
    // Version 0 has no null.
    let topics = topics.filter(|names| from.version > 0 || !names.is_empty());
    let (topics, ids) = topics.map(names_and_ids).unzip();
    let allow_creation = from.since(4, Reader::bool)?.unwrap_or(true);
    Ok(Request::Metadata(Metadata { topics, allow_creation }, ids.unwrap_or_default()))
}
