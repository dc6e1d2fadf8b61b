//! Requests that write and read records, and find topics.

use bytes::Bytes;

use super::{Incoming, Topic, topics};
use crate::reader::{Read, Reader};

#[derive(Debug)]
pub struct Produce {
    pub transactional_id: Option<String>,
    pub acks: i16,
    /// Each partition with its record batch.
    pub topics: Vec<Topic<(i32, Bytes)>>,
}

pub(super) fn produce(from: &mut Reader) -> Read<Incoming> {
    let (transactional_id, acks, _timeout) = (from.nullable_string()?, from.i16()?, from.i32()?);
    let topics = topics(from, |from| Ok((from.i32()?, from.slice()?)))?;
    Ok(Incoming::Produce(Produce { transactional_id, acks, topics }))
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

pub(super) fn fetch(from: &mut Reader) -> Read<Incoming> {
    let (_replica, max_wait_ms, min_bytes) = (from.i32()?, from.i32()?, from.i32()?);
    let (max_bytes, _isolation) = (from.i32()?, from.i8()?);
    let session_id = from.since(7, Reader::i32)?.unwrap_or(0);
    let _session_epoch = from.since(7, Reader::i32)?;
    let topics = topics(from, |from| {
        let (index, _leader_epoch) = (from.i32()?, from.since(9, Reader::i32)?);
        let (offset, _log_start) = (from.i64()?, from.since(5, Reader::i64)?);
        Ok(FetchPartition { index, offset, max_bytes: from.i32()? })
    })?;
    Ok(Incoming::Fetch(Fetch { max_wait_ms, min_bytes, max_bytes, session_id, topics }))
}

#[derive(Debug)]
#[non_exhaustive]
pub struct ListOffsets {
    /// Whether the latest offset is the last stable one.
    pub reads_committed: bool,
    /// Each partition with its timestamp.
    pub topics: Vec<Topic<(i32, i64)>>,
}

pub(super) fn list_offsets(from: &mut Reader) -> Read<Incoming> {
    let (_replica, reads_committed) = (from.i32()?, from.since(2, Reader::i8)? == Some(1));
    let partition = |from: &mut Reader| {
        let (index, _leader_epoch) = (from.i32()?, from.since(4, Reader::i32)?);
        Ok((index, from.i64()?))
    };
    Ok(Incoming::ListOffsets(ListOffsets { reads_committed, topics: topics(from, partition)? }))
}

#[derive(Debug)]
pub struct Metadata {
    /// `None` asks for all topics.
    pub topics: Option<Vec<String>>,
    pub allow_creation: bool,
}

pub(super) fn metadata(from: &mut Reader) -> Read<Incoming> {
    let topics = from.nullable_structs(Reader::string)?;
    // Version 0 has no null.
    let topics = topics.filter(|names| from.version > 0 || !names.is_empty());
    let allow_creation = from.since(4, Reader::bool)?.unwrap_or(true);
    Ok(Incoming::Metadata(Metadata { topics, allow_creation }))
}
