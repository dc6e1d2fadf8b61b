//! Requests of idempotent and transactional producers.

use super::groups::{identity, offsets};
use super::{Commit, Member, Request, numbered_topic};
use crate::reader::{Read, Reader};

#[derive(Clone, Debug)]
pub struct Producer {
    pub transactional_id: String,
    pub id: i64,
    pub epoch: i16,
}

fn producer(from: &mut Reader) -> Read<Producer> {
    Ok(Producer { transactional_id: from.string()?, id: from.i64()?, epoch: from.i16()? })
}

#[derive(Debug)]
pub struct InitProducerId {
    pub transactional_id: Option<String>,
    pub timeout_ms: i32,
    /// The ID and epoch of a producer that asks for its next epoch.
    pub current: Option<(i64, i16)>,
}

pub(super) fn init(from: &mut Reader) -> Read<Request> {
    let (transactional_id, timeout_ms) = (from.nullable_string()?, from.i32()?);
    let current = from.since(3, |from| Ok((from.i64()?, from.i16()?)))?.filter(|(id, _)| *id >= 0);
    Ok(Request::InitProducerId(InitProducerId { transactional_id, timeout_ms, current }))
}

pub(super) fn add_partitions(from: &mut Reader) -> Read<Request> {
    Ok(Request::AddPartitionsToTxn(producer(from)?, from.structs(numbered_topic)?))
}

pub(super) fn add_offsets(from: &mut Reader) -> Read<Request> {
    Ok(Request::AddOffsetsToTxn(producer(from)?, from.string()?))
}

pub(super) fn end(from: &mut Reader) -> Read<Request> {
    Ok(Request::EndTxn(producer(from)?, from.bool()?))
}

pub(super) fn commit(from: &mut Reader) -> Read<Request> {
    let (transactional_id, group) = (from.string()?, from.string()?);
    let producer = Producer { transactional_id, id: from.i64()?, epoch: from.i16()? };
    let generation = from.since(3, Reader::i32)?.unwrap_or(-1);
    let identity = from.since(3, |from| identity(from, 3))?.unwrap_or_default();
    let member = Member { group, generation, identity };
    Ok(Request::TxnOffsetCommit(producer, Commit { member, topics: offsets(from, 2)? }))
}

/// Each filter that is empty selects everything.
#[derive(Debug)]
pub struct ListTransactions {
    pub states: Vec<String>,
    pub producers: Vec<i64>,
    /// Only transactions that have been open for longer.
    pub duration_ms: Option<i64>,
}

pub(super) fn list(from: &mut Reader) -> Read<Request> {
    let (states, producers) = (from.array(Reader::string)?, from.array(Reader::i64)?);
    let duration_ms = from.since(1, Reader::i64)?.filter(|millis| *millis >= 0);
    Ok(Request::ListTransactions(ListTransactions { states, producers, duration_ms }))
}
