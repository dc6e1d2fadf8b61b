//! `JoinGroup`, `SyncGroup`, `Heartbeat` and `LeaveGroup`.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{
    HeartbeatResponse, JoinGroupResponse, LeaveGroupResponse, SyncGroupResponse,
};
use queen_access::Need;
use queen_kafka_coordinator::{Client, Joined, Reply};
use queen_kafka_wire::request::{Identity, Join, Member, Sync};

use crate::call::Call;
use crate::error::{Code, number};
use crate::group_access::Access;
use crate::group_start;
use crate::lead::{Key, Lead};
use crate::response::text;

/// The part of a member ID that is taken from its client or instance ID.
const ID_PREFIX_BYTES_MAX: usize = 255;

/// Waits for the rest of the group, and then until the result is stored (K7). The reply is closed when the term ends.
async fn wait<T>(lead: &Lead, key: &Key, reply: Reply<T>) -> Result<T, Code> {
    let result = reply.await.unwrap_or(Err(Code::NotCoordinator))?;
    lead.save_group(key).await?;
    Ok(result)
}

async fn enter(
    call: &Call<'_>,
    client_id: &str,
    request: &Join,
) -> Result<(Arc<Lead>, Reply<Joined>), Code> {
    let (name, key) = (&*request.group, call.key(&request.group));
    let lead = call.coordinator(name, Need::JoinGroup(name)).await?;
    call.check_subscription(request)?;
    if request.identity.member_id.is_empty() {
        call.check_idle_group(&lead, name, &[]).await?;
    }
    let prefix = request.identity.instance_id.as_deref().unwrap_or(client_id);
    let prefix = prefix.get(..prefix.floor_char_boundary(ID_PREFIX_BYTES_MAX)).unwrap_or_default();
    let new_id = format!("{prefix}-{:032x}", rand::random::<u128>());
    let client = Client { id: client_id.to_owned(), host: format!("/{}", call.peer.ip()) };
    let idle = request.identity.member_id.is_empty().then(|| lead.idle_group(&key)).flatten();
    let (mut groups, now) = (lead.groups.lock(), Instant::now());
    call.check_members((Access::Consume, name), groups.get(&key), "")?;
    let resumed = idle.map_or(Ok(()), |snapshot| groups.resume(&key, snapshot, now));
    let reply = resumed.and_then(|()| groups.join(&key, (request, client, new_id), now));
    drop(groups);
    if let Err(
        code @ (Code::InvalidRequest | Code::GroupMaxSizeReached | Code::CoordinatorNotAvailable),
    ) = &reply
    {
        tracing::warn!(peer = %call.peer, group = name, "a Kafka group member exceeds a limit: {code}");
    }
    Ok((lead, reply?))
}

pub(crate) async fn join(call: &Call<'_>, client_id: &str, request: Join) -> JoinGroupResponse {
    let joined = async {
        let (lead, reply) = enter(call, client_id, &request).await?;
        wait(&lead, &call.key(&request.group), reply).await
    };
    let joined = match joined.await {
        Ok(joined) => joined,
        Err(code) => {
            let member_id = text(request.identity.member_id);
            return JoinGroupResponse::default()
                .with_error_code(code.code())
                .with_member_id(member_id);
        }
    };
    let members = joined.members.into_iter().map(|(identity, metadata)| {
        JoinGroupResponseMember::default()
            .with_member_id(text(identity.member_id))
            .with_group_instance_id(identity.instance_id.map(text))
            .with_metadata(metadata)
    });
    JoinGroupResponse::default()
        .with_error_code(if joined.generation < 0 { Code::MemberIdRequired.code() } else { 0 })
        .with_generation_id(joined.generation)
        .with_protocol_type(Some(text(request.protocol_type)))
        .with_protocol_name(Some(text(joined.protocol)))
        .with_leader(text(joined.leader))
        .with_member_id(text(joined.member_id))
        .with_members(members.collect())
}

/// The member's assignment, and the group's protocol type and name.
async fn assignment(
    call: &Call<'_>,
    request: Sync,
    expected: [Option<String>; 2],
) -> Result<(Bytes, [String; 2]), Code> {
    let key = call.key(&request.member.group);
    let lead = call.coordinator(&key.1, Need::JoinGroup(&key.1)).await?;
    // A member that sends assignments decides for all of them.
    let id = request.assignments.is_empty().then(|| request.member.identity.member_id.clone());
    let assigns = {
        let groups = lead.groups.lock();
        let group = groups.get(&key);
        group.is_some_and(|it| it.awaits_assignments(&request.member))
            && group.is_some_and(|it| call.covers_members((Access::Consume, &key.1), it, ""))
    };
    if assigns {
        group_start::assigning(call, &lead, &key.1).await;
    }
    let (reply, protocol) = {
        let mut groups = lead.groups.lock();
        call.check_members((Access::Consume, &key.1), groups.get(&key), &id.unwrap_or_default())?;
        let group = groups.get(&key).ok_or(Code::UnknownMemberId)?;
        let protocol = [group.protocol_type(), group.elected_protocol()].map(str::to_owned);
        if expected.iter().zip(&protocol).any(|(it, own)| it.as_ref().is_some_and(|it| it != own)) {
            // An unknown member or an old generation is reported first.
            groups.heartbeat(&key, &request.member, Instant::now())?;
            return Err(Code::InconsistentGroupProtocol);
        }
        (groups.sync(&key, request, Instant::now())?, protocol)
    };
    Ok((wait(&lead, &key, reply).await?, protocol))
}

pub(crate) async fn sync(
    call: &Call<'_>,
    request: Sync,
    expected: [Option<String>; 2],
) -> SyncGroupResponse {
    match assignment(call, request, expected).await {
        Ok((assignment, [protocol_type, protocol])) => SyncGroupResponse::default()
            .with_protocol_type(Some(text(protocol_type)))
            .with_protocol_name(Some(text(protocol)))
            .with_assignment(assignment),
        Err(code) => SyncGroupResponse::default().with_error_code(code.code()),
    }
}

pub(crate) async fn heartbeat(call: &Call<'_>, member: &Member) -> HeartbeatResponse {
    let lead = call.coordinator(&member.group, Need::JoinGroup(&member.group)).await;
    let result = lead.and_then(|lead| {
        let (mut groups, key) = (lead.groups.lock(), call.key(&member.group));
        let id = &member.identity.member_id;
        call.check_members((Access::Consume, &key.1), groups.get(&key), id)?;
        let result = groups.heartbeat(&key, member, Instant::now());
        drop(groups);
        result.map_err(|code| lead.refusal(&key, id, code))
    });
    HeartbeatResponse::default().with_error_code(number(&result))
}

pub(crate) async fn leave(
    call: &Call<'_>,
    group: &str,
    members: Vec<Identity>,
    version: i16,
) -> LeaveGroupResponse {
    let left = async {
        let (lead, key) = (call.coordinator(group, Need::JoinGroup(group)).await?, call.key(group));
        let results: Vec<_> = {
            let mut groups = lead.groups.lock();
            call.check_members((Access::Consume, group), groups.get(&key), "")?;
            let results = members.into_iter().map(|identity| {
                MemberResponse::default()
                    .with_error_code(number(&groups.leave(&key, &identity, Instant::now())))
                    .with_member_id(text(identity.member_id))
                    .with_group_instance_id(identity.instance_id.map(text))
            });
            results.collect()
        };
        lead.save_group(&key).await.map(|()| results)
    };
    let results = match left.await {
        Ok(results) => results,
        Err(code) => return LeaveGroupResponse::default().with_error_code(code.code()),
    };
    match results.first() {
        Some(only) if version < 3 => LeaveGroupResponse::default().with_error_code(only.error_code),
        _ => LeaveGroupResponse::default().with_members(results),
    }
}
