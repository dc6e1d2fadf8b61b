//! The request types that are served, their versions, and the request header.
#![expect(missing_docs, reason = "the Kafka protocol defines the requests and their fields")]

mod admin;
mod data;
mod groups;
mod transactions;

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::reader::{Malformed, Read, Reader};
pub use admin::{
    AlterConfigs, ConfigChange, CreatePartitions, CreateTopics, DescribeConfigs, NewTopic, Resource,
};
pub use data::{
    EpochQuery, Fetch, FetchPartition, FetchTopics, ListOffsets, Metadata, Produce, TopicId,
};
pub use groups::{
    Commit, CommittedOffset, Identity, Join, Member, OffsetFetch, Sync, subscribed_topics,
};
pub use transactions::{InitProducerId, ListTransactions, Producer};

/// A request type.
#[derive(Debug)]
pub struct Api {
    pub key: i16,
    pub name: &'static str,
    /// The versions that are served.
    pub versions: RangeInclusive<i16>,
    /// The first version with the flexible encoding.
    flexible: i16,
    decode: fn(&mut Reader) -> Read<Request>,
}

pub const PRODUCE: i16 = 0;
pub const SASL_HANDSHAKE: i16 = 17;
pub const API_VERSIONS: i16 = 18;

impl Api {
    /// The versions that clients are told. Old librdkafka versions use compression only if Produce 0 is among them, and
    /// SASL/PLAIN only if `SaslHandshake` 0 is.
    pub fn advertised(&self) -> RangeInclusive<i16> {
        let min =
            if matches!(self.key, PRODUCE | SASL_HANDSHAKE) { 0 } else { *self.versions.start() };
        min..=*self.versions.end()
    }
}

const NEVER: i16 = i16::MAX;

const fn api(
    key: i16,
    name: &'static str,
    versions: RangeInclusive<i16>,
    flexible: i16,
    decode: fn(&mut Reader) -> Read<Request>,
) -> Api {
    Api { key, name, versions, flexible, decode }
}

/// Every request type that is served.
pub const SERVED: &[Api] = &[
    api(PRODUCE, "Produce", 3..=12, 9, data::produce),
    api(1, "Fetch", 4..=18, 12, data::fetch),
    api(2, "ListOffsets", 0..=10, 6, data::list_offsets),
    api(3, "Metadata", 0..=13, 9, data::metadata),
    api(8, "OffsetCommit", 0..=9, 8, groups::commit),
    api(9, "OffsetFetch", 0..=9, 6, groups::offset_fetch),
    api(10, "FindCoordinator", 0..=6, 3, groups::find_coordinator),
    api(11, "JoinGroup", 0..=9, 6, groups::join),
    api(12, "Heartbeat", 0..=4, 4, groups::heartbeat),
    api(13, "LeaveGroup", 0..=5, 4, groups::leave),
    api(14, "SyncGroup", 0..=5, 4, groups::sync),
    api(15, "DescribeGroups", 0..=6, 5, admin::describe_groups),
    api(16, "ListGroups", 0..=5, 3, admin::list_groups),
    api(SASL_HANDSHAKE, "SaslHandshake", 0..=1, NEVER, |from| {
        from.string().map(Request::SaslHandshake)
    }),
    api(API_VERSIONS, "ApiVersions", 0..=4, 3, |_| Ok(Request::ApiVersions)),
    api(19, "CreateTopics", 0..=7, 5, admin::create_topics),
    api(20, "DeleteTopics", 0..=6, 4, admin::delete_topics),
    api(22, "InitProducerId", 0..=4, 2, transactions::init),
    api(24, "AddPartitionsToTxn", 0..=3, 3, transactions::add_partitions),
    api(25, "AddOffsetsToTxn", 0..=3, 3, transactions::add_offsets),
    api(26, "EndTxn", 0..=5, 3, transactions::end),
    api(28, "TxnOffsetCommit", 0..=5, 3, transactions::commit),
    api(32, "DescribeConfigs", 0..=4, 4, admin::describe_configs),
    api(36, "SaslAuthenticate", 0..=2, 2, |from| from.slice().map(Request::SaslAuthenticate)),
    api(37, "CreatePartitions", 0..=3, 2, admin::create_partitions),
    api(42, "DeleteGroups", 0..=2, 2, admin::delete_groups),
    api(44, "IncrementalAlterConfigs", 0..=1, 1, admin::alter_configs),
    api(47, "OffsetDelete", 0..=0, NEVER, groups::offset_delete),
    api(61, "DescribeProducers", 0..=0, 0, |from| {
        from.structs(numbered_topic).map(Request::DescribeProducers)
    }),
    api(65, "DescribeTransactions", 0..=0, 0, |from| {
        from.array(Reader::string).map(Request::DescribeTransactions)
    }),
    api(66, "ListTransactions", 0..=1, 0, transactions::list),
    api(23, "OffsetForLeaderEpoch", 2..=4, 4, data::offset_for_leader_epoch),
    api(29, "DescribeAcls", 0..=3, 2, |_| Ok(Request::DescribeAcls)),
    api(33, "AlterConfigs", 0..=2, 2, admin::replace_configs),
    api(35, "DescribeLogDirs", 0..=4, 2, |from| {
        from.nullable_structs(numbered_topic).map(Request::DescribeLogDirs)
    }),
    api(46, "ListPartitionReassignments", 0..=0, 0, |_| Ok(Request::ListPartitionReassignments)),
    api(60, "DescribeCluster", 0..=2, 0, admin::describe_cluster),
    api(21, "DeleteRecords", 0..=2, 2, |from| {
        let topics = topics(from, |from| Ok((from.i32()?, from.i64()?)))?;
        // The timeout.
        from.i32().map(|_| Request::DeleteRecords(topics))
    }),
];

/// The partitions of one topic in a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic<P> {
    pub name: String,
    pub partitions: Vec<P>,
}

/// Topics whose partitions are structures.
fn topics<P>(
    from: &mut Reader,
    mut partition: impl FnMut(&mut Reader) -> Read<P>,
) -> Read<Vec<Topic<P>>> {
    from.structs(|from| {
        Ok(Topic { name: from.string()?, partitions: from.structs(&mut partition)? })
    })
}

fn numbered_topic(from: &mut Reader) -> Read<Topic<i32>> {
    Ok(Topic { name: from.string()?, partitions: from.array(Reader::i32)? })
}

/// The fields of a request that the broker uses.
#[derive(Debug)]
pub enum Request {
    Produce(Produce),
    Fetch(FetchTopics),
    ListOffsets(ListOffsets),
    /// With the topics that are asked for by ID.
    Metadata(Metadata, Vec<TopicId>),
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
    /// `FindCoordinator` from version 4 on.
    FindCoordinators {
        keys: Vec<String>,
        key_type: i8,
    },
    /// `OffsetFetch` from version 8 on.
    OffsetFetches(Vec<OffsetFetch>),
    JoinGroup(Join),
    Heartbeat(Member),
    LeaveGroup {
        group: String,
        members: Vec<Identity>,
    },
    /// With the protocol type and name that the member expects.
    SyncGroup(Sync, [Option<String>; 2]),
    DescribeGroups(Vec<String>),
    ListGroups {
        states: Vec<String>,
        types: Vec<String>,
    },
    DeleteGroups(Vec<String>),
    SaslHandshake(String),
    SaslAuthenticate(Bytes),
    ApiVersions,
    /// `ApiVersions` in a newer version. The client retries with one from the response.
    NewerApiVersions,
    CreateTopics(CreateTopics),
    /// By name, and by ID.
    DeleteTopics(Vec<String>, Vec<TopicId>),
    CreatePartitions(CreatePartitions),
    DescribeConfigs(DescribeConfigs),
    /// `IncrementalAlterConfigs`.
    AlterConfigs(AlterConfigs),
    /// `AlterConfigs`, which resets the configs that it does not name.
    ReplaceConfigs(AlterConfigs),
    OffsetForLeaderEpoch(Vec<Topic<EpochQuery>>),
    DescribeAcls,
    /// `None` asks for all topics.
    DescribeLogDirs(Option<Vec<Topic<i32>>>),
    ListPartitionReassignments,
    DescribeCluster {
        endpoint_type: i8,
    },
    InitProducerId(InitProducerId),
    AddPartitionsToTxn(Producer, Vec<Topic<i32>>),
    AddOffsetsToTxn(Producer, String),
    /// With `true` for a commit.
    EndTxn(Producer, bool),
    TxnOffsetCommit(Producer, Commit),
    ListTransactions(ListTransactions),
    DescribeTransactions(Vec<String>),
    DescribeProducers(Vec<Topic<i32>>),
    /// Partitions, each with the offset below which its records are deleted.
    DeleteRecords(Vec<Topic<(i32, i64)>>),
}

#[derive(Clone, Debug)]
pub struct Header {
    pub api: &'static Api,
    /// The version of the response.
    pub version: i16,
    pub correlation_id: i32,
    pub client_id: String,
    /// An estimate of the memory that the request's items take while it is handled. An item can be one byte in the frame.
    pub memory: usize,
}

impl Header {
    /// Whether the response header ends with tagged fields.
    pub fn has_response_tags(&self) -> bool {
        self.version >= self.api.flexible && self.api.key != API_VERSIONS
    }
}

/// Decodes a frame without its length prefix. Like Kafka, it ignores bytes after the last known field.
/// Also returns the leader epoch of each offset that the request commits, if its version has them.
///
/// # Errors
/// [`Malformed`].
pub fn read(frame: Bytes) -> Result<(Header, Request, Vec<i32>), Malformed> {
    let mut from = Reader::new(frame);
    let (key, version, correlation_id) = (from.i16()?, from.i16()?, from.i32()?);
    let unsupported = Malformed::Unsupported { key, version };
    let api = SERVED.iter().find(|api| api.key == key).ok_or(unsupported)?;
    if key == API_VERSIONS && version > *api.versions.end() {
        let header =
            Header { api, version: 0, correlation_id, client_id: String::new(), memory: 0 };
        return Ok((header, Request::NewerApiVersions, Vec::new()));
    }
    if !api.versions.contains(&version) {
        return Err(unsupported);
    }
    // The client ID has the classic encoding in every version.
    let client_id = from.nullable_string()?.unwrap_or_default();
    (from.version, from.is_flexible) = (version, version >= api.flexible);
    from.tags()?;
    let request = (api.decode)(&mut from)?;
    Ok((
        Header { api, version, correlation_id, client_id, memory: from.memory },
        request,
        from.commit_epochs,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ITEMS_MAX;

    fn frame(key: i16, version: i16, body: &[u8]) -> Bytes {
        [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0, 0, 0, 7, 0, 1, b'c'], body]
            .concat()
            .into()
    }

    #[test]
    fn both_encodings_decode_and_every_prefix_is_an_error() {
        let classic = frame(3, 4, &[0, 0, 0, 1, 0, 1, b't', 0]);
        let flexible = frame(3, 9, &[1, 5, 2, 9, 9, 2, 2, b't', 0, 0]);
        for whole in [classic, flexible] {
            let (header, Request::Metadata(request, _), _) = read(whole.clone()).unwrap() else {
                panic!()
            };
            assert_eq!((header.correlation_id, &*header.client_id), (7, "c"));
            assert_eq!(
                (request.topics.unwrap(), request.allow_creation),
                (vec!["t".into()], false)
            );
            assert!((0..whole.len()).all(|length| read(whole.slice(..length)).is_err()));
        }
    }

    #[test]
    fn counts_are_checked_before_they_are_used() {
        let error = |body: &[u8]| read(frame(3, 1, body)).unwrap_err();
        assert_eq!(error(&i32::MAX.to_be_bytes()), Malformed::Truncated);
        assert_eq!(error(&(-2_i32).to_be_bytes()), Malformed::Length);
        assert_eq!(error(&[0, 0, 0, 1, 0, 1, 0xff]), Malformed::Text);
        let names = |count: usize| {
            [&i32::try_from(count).unwrap().to_be_bytes()[..], &vec![0; 2 * count]].concat()
        };
        assert!(read(frame(3, 1, &names(ITEMS_MAX))).is_ok());
        assert_eq!(error(&names(ITEMS_MAX + 1)), Malformed::TooManyItems(ITEMS_MAX));
    }

    #[test]
    fn only_api_versions_may_be_newer() {
        let (header, request, _) = read(frame(API_VERSIONS, 99, &[])).unwrap();
        assert!(matches!(request, Request::NewerApiVersions) && header.version == 0);
        for (key, version) in [(PRODUCE, 2), (PRODUCE, 13), (21, 3), (-1, 0)] {
            let error = read(frame(key, version, &[])).unwrap_err();
            assert_eq!(error, Malformed::Unsupported { key, version });
        }
    }
}
