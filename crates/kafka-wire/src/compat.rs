//! Released items that cannot grow with the protocol. Nothing in the workspace uses them.
#![expect(missing_docs, reason = "the Kafka protocol defines the requests and their fields")]

use bytes::Bytes;

use crate::Malformed;
use crate::request::{
    self, AlterConfigs, Api, Commit, CreatePartitions, CreateTopics, DescribeConfigs, Fetch,
    Header, Identity, Incoming, InitProducerId, Join, Member, Metadata, OffsetFetch, Produce,
    Producer, SERVED, Sync, Topic,
};

/// The first and the last version of each of [`APIS`]. A program that advertises them gets only requests that [`decode`] can return.
#[rustfmt::skip]
const RELEASED_VERSIONS: [(i16, i16); 28] = [
    (3, 9), (4, 11), (1, 5), (0, 9), (2, 7), (1, 7), (0, 3), (0, 5), (0, 3), (0, 3), (0, 3), (0, 3), (0, 4), (1, 1),
    (0, 3), (2, 6), (1, 5), (0, 4), (0, 3), (0, 3), (0, 3), (0, 3), (1, 4), (0, 1), (0, 3), (0, 2), (0, 1), (0, 0),
];

/// The request types that [`Request`] covers. Replaced by [`SERVED`].
#[expect(clippy::indexing_slicing, reason = "it is evaluated by the compiler")]
pub static APIS: [Api; 28] = {
    let (mut all, mut at) = ([const { SERVED[0].copy() }; 28], 0);
    while at < all.len() {
        all[at] = SERVED[at].copy();
        all[at].versions = RELEASED_VERSIONS[at].0..=RELEASED_VERSIONS[at].1;
        at += 1;
    }
    all
};

/// The fields of a request that the broker uses. Replaced by [`Incoming`].
#[derive(Debug)]
pub enum Request {
    Produce(Produce),
    Fetch(Fetch),
    /// Each partition with its timestamp.
    ListOffsets(Vec<Topic<(i32, i64)>>),
    Metadata(Metadata),
    OffsetCommit(Commit),
    OffsetFetch(OffsetFetch),
    OffsetDelete {
        group: String,
        topics: Vec<Topic<i32>>,
    },
    FindCoordinator {
        key: String,
        key_type: i8,
    },
    JoinGroup(Join),
    Heartbeat(Member),
    LeaveGroup {
        group: String,
        members: Vec<Identity>,
    },
    SyncGroup(Sync),
    DescribeGroups(Vec<String>),
    ListGroups {
        states: Vec<String>,
    },
    DeleteGroups(Vec<String>),
    SaslHandshake(String),
    SaslAuthenticate(Bytes),
    ApiVersions,
    /// `ApiVersions` in a newer version. The client retries with one from the response.
    NewerApiVersions,
    CreateTopics(CreateTopics),
    DeleteTopics(Vec<String>),
    CreatePartitions(CreatePartitions),
    DescribeConfigs(DescribeConfigs),
    AlterConfigs(AlterConfigs),
    InitProducerId(InitProducerId),
    AddPartitionsToTxn(Producer, Vec<Topic<i32>>),
    AddOffsetsToTxn(Producer, String),
    /// With `true` for a commit.
    EndTxn(Producer, bool),
    TxnOffsetCommit(Producer, Commit),
}

/// Decodes a frame without its length prefix. Replaced by [`request::read`].
///
/// # Errors
/// [`Malformed`], also for a request that [`Request`] cannot hold.
pub fn decode(frame: Bytes) -> Result<(Header, Request), Malformed> {
    let (header, incoming) = request::read(frame)?;
    let request = match incoming {
        Incoming::Produce(it) => Request::Produce(it),
        Incoming::Fetch(it) if it.ids.is_empty() => Request::Fetch(it.fetch),
        Incoming::Metadata(it, ids) if ids.is_empty() => Request::Metadata(it),
        Incoming::OffsetCommit(it) => Request::OffsetCommit(it),
        Incoming::OffsetFetch(it) => Request::OffsetFetch(it),
        Incoming::JoinGroup(it) => Request::JoinGroup(it),
        Incoming::Heartbeat(it) => Request::Heartbeat(it),
        Incoming::SyncGroup(it, _) => Request::SyncGroup(it),
        Incoming::DescribeGroups(it) => Request::DescribeGroups(it),
        Incoming::DeleteGroups(it) => Request::DeleteGroups(it),
        Incoming::SaslHandshake(it) if header.version > 0 => Request::SaslHandshake(it),
        Incoming::SaslAuthenticate(it) => Request::SaslAuthenticate(it),
        Incoming::CreateTopics(it) => Request::CreateTopics(it),
        Incoming::DeleteTopics(it, ids) if ids.is_empty() => Request::DeleteTopics(it),
        Incoming::CreatePartitions(it) => Request::CreatePartitions(it),
        Incoming::DescribeConfigs(it) => Request::DescribeConfigs(it),
        Incoming::AlterConfigs(it) => Request::AlterConfigs(it),
        Incoming::InitProducerId(it) => Request::InitProducerId(it),
        Incoming::AddPartitionsToTxn(producer, it) => Request::AddPartitionsToTxn(producer, it),
        Incoming::AddOffsetsToTxn(producer, it) => Request::AddOffsetsToTxn(producer, it),
        Incoming::EndTxn(producer, it) => Request::EndTxn(producer, it),
        Incoming::TxnOffsetCommit(producer, it) => Request::TxnOffsetCommit(producer, it),
        Incoming::ListOffsets(it) if header.version > 0 => Request::ListOffsets(it.topics),
        Incoming::OffsetDelete { group, topics } => Request::OffsetDelete { group, topics },
        Incoming::FindCoordinator { key, key_type } => Request::FindCoordinator { key, key_type },
        Incoming::LeaveGroup { group, members } => Request::LeaveGroup { group, members },
        Incoming::ListGroups { states, .. } => Request::ListGroups { states },
        Incoming::ApiVersions => Request::ApiVersions,
        Incoming::NewerApiVersions => Request::NewerApiVersions,
        _ => return Err(Malformed::Unsupported { key: header.api.key, version: header.version }),
    };
    Ok((header, request))
}
