//! Requests about group membership and committed offsets.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::admin::limited;
use super::{Request, Topic, numbered_topic, topics};
use crate::reader::{Read, Reader};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// Empty for a client that is not a member yet.
    pub member_id: String,
    /// The ID of a static member.
    pub instance_id: Option<String>,
}

/// Instance IDs exist from `version` on.
pub(super) fn identity(from: &mut Reader, version: i16) -> Read<Identity> {
    let member_id = from.string()?;
    Ok(Identity { member_id, instance_id: from.since(version, Reader::nullable_string)?.flatten() })
}

#[derive(Clone, Debug)]
pub struct Member {
    pub group: String,
    /// -1 for a client that commits without being a member.
    pub generation: i32,
    pub identity: Identity,
}

fn member(from: &mut Reader, version: i16) -> Read<Member> {
    Ok(Member {
        group: from.string()?,
        generation: from.i32()?,
        identity: identity(from, version)?,
    })
}

#[derive(Clone, Debug)]
pub struct Join {
    pub group: String,
    pub session_timeout_ms: i32,
    pub rebalance_timeout_ms: i32,
    pub identity: Identity,
    pub protocol_type: String,
    /// Names and metadata, in order of preference.
    pub protocols: Vec<(String, Bytes)>,
    /// Whether the client understands `MEMBER_ID_REQUIRED`.
    pub retries_with_id: bool,
}

pub(super) fn join(from: &mut Reader) -> Read<Request> {
    let (group, session_timeout_ms) = (from.string()?, from.i32()?);
    Ok(Request::JoinGroup(Join {
        group,
        session_timeout_ms,
        rebalance_timeout_ms: from.since(1, Reader::i32)?.unwrap_or(session_timeout_ms),
        identity: identity(from, 5)?,
        protocol_type: from.string()?,
        protocols: from.structs(|from| Ok((from.string()?, from.copy()?)))?,
        retries_with_id: from.version >= 4,
    }))
}

/// The topics in a member's metadata, if that has the format of the protocol type `consumer`.
pub fn subscribed_topics(metadata: &Bytes) -> Option<BTreeSet<String>> {
    let mut from = Reader::new(metadata.clone());
    let _version = from.i16().ok()?;
    Some(from.array(Reader::string).ok()?.into_iter().collect())
}

#[derive(Debug)]
pub struct Sync {
    pub member: Member,
    /// By member ID. Only the group's leader sends them.
    pub assignments: Vec<(String, Bytes)>,
}

pub(super) fn sync(from: &mut Reader) -> Read<Request> {
    let member = member(from, 3)?;
    let mut name = || from.since(5, Reader::nullable_string).map(Option::flatten);
    let protocol = [name()?, name()?];
    let assignments = from.structs(|from| Ok((from.string()?, from.copy()?)))?;
    Ok(Request::SyncGroup(Sync { member, assignments }, protocol))
}

pub(super) fn heartbeat(from: &mut Reader) -> Read<Request> {
    member(from, 3).map(Request::Heartbeat)
}

pub(super) fn leave(from: &mut Reader) -> Read<Request> {
    let group = from.string()?;
    let members = if from.version >= 3 {
        from.structs(|from| {
            let (identity, _reason) = (identity(from, 3)?, from.since(5, Reader::nullable_string)?);
            Ok(identity)
        })?
    } else {
        vec![identity(from, 3)?]
    };
    Ok(Request::LeaveGroup { group, members })
}

pub(super) fn find_coordinator(from: &mut Reader) -> Read<Request> {
    if from.version >= 4 {
        let key_type = from.i8()?;
        return Ok(Request::FindCoordinators {
            keys: limited(from.array(Reader::string)?)?,
            key_type,
        });
    }
    let key = from.string()?;
    Ok(Request::FindCoordinator { key, key_type: from.since(1, Reader::i8)?.unwrap_or(0) })
}

#[derive(Debug)]
pub struct Commit {
    pub member: Member,
    pub topics: Vec<Topic<CommittedOffset>>,
}

#[derive(Clone, Debug)]
pub struct CommittedOffset {
    pub index: i32,
    pub offset: i64,
    pub metadata: String,
}

/// Leader epochs exist from `version` on.
pub(super) fn offsets(from: &mut Reader, version: i16) -> Read<Vec<Topic<CommittedOffset>>> {
    topics(from, |from| {
        let (index, offset, epoch) = (from.i32()?, from.i64()?, from.since(version, Reader::i32)?);
        from.commit_epochs.extend(epoch);
        Ok(CommittedOffset { index, offset, metadata: from.nullable_string()?.unwrap_or_default() })
    })
}

pub(super) fn commit(from: &mut Reader) -> Read<Request> {
    let member = if from.version == 0 {
        Member { group: from.string()?, generation: -1, identity: Identity::default() }
    } else {
        member(from, 7)?
    };
    if (2..=4).contains(&from.version) {
        let _retention = from.i64()?;
    }
    let topics = if from.version == 1 {
        topics(from, |from| {
            let (index, offset, _time) = (from.i32()?, from.i64()?, from.i64()?);
            let metadata = from.nullable_string()?.unwrap_or_default();
            Ok(CommittedOffset { index, offset, metadata })
        })?
    } else {
        offsets(from, 6)?
    };
    Ok(Request::OffsetCommit(Commit { member, topics }))
}

#[derive(Debug)]
pub struct OffsetFetch {
    pub group: String,
    /// `None` asks for all offsets of the group.
    pub topics: Option<Vec<Topic<i32>>>,
    pub require_stable: bool,
}

pub(super) fn offset_fetch(from: &mut Reader) -> Read<Request> {
    if from.version >= 8 {
        let groups = limited(from.structs(|from| {
            let group = from.string()?;
            // These identify a member with `group.protocol=consumer`.
            let (_id, _epoch) =
                (from.since(9, Reader::nullable_string)?, from.since(9, Reader::i32)?);
            Ok((group, from.nullable_structs(numbered_topic)?))
        })?)?;
        let require_stable = from.bool()?;
        let fetch = |(group, topics)| OffsetFetch { group, topics, require_stable };
        return Ok(Request::OffsetFetches(groups.into_iter().map(fetch).collect()));
    }
    Ok(Request::OffsetFetch(OffsetFetch {
        group: from.string()?,
        topics: from.nullable_structs(numbered_topic)?,
        require_stable: from.since(7, Reader::bool)?.unwrap_or(false),
    }))
}

pub(super) fn offset_delete(from: &mut Reader) -> Read<Request> {
    Ok(Request::OffsetDelete { group: from.string()?, topics: topics(from, Reader::i32)? })
}
