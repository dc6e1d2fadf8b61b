//! `JoinGroup`, `SyncGroup`, `Heartbeat` and `LeaveGroup`.

use std::time::Instant;

use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{
    HeartbeatResponse, JoinGroupResponse, LeaveGroupResponse, SyncGroupResponse,
};
use queen_access::Need;
use queen_api::Api;
use queen_kafka_coordinator::{Client, Joined, Reply};
use queen_kafka_wire::request::{Identity, Join, Member, Sync};

use crate::call::Call;
use crate::error::{Code, number};
use crate::group_access::Access;
use crate::response::text;

/// The part of a member ID that is taken from its client or instance ID.
const ID_PREFIX_BYTES_MAX: usize = 255;

/// The reply is closed when the term ends.
async fn wait<T>(reply: Result<Reply<T>, Code>) -> Result<T, Code> {
    reply?.await.unwrap_or(Err(Code::NotCoordinator))
}

async fn enter<A: Api>(
    call: &Call<'_, A>,
    client_id: &str,
    request: &Join,
) -> Result<Reply<Joined>, Code> {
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
    let mut groups = lead.groups.lock();
    call.check_members((Access::Consume, name), groups.get(&key), "")?;
    groups.join(&key, (request, client, new_id), Instant::now())
}

pub(crate) async fn join<A: Api>(
    call: &Call<'_, A>,
    client_id: &str,
    request: Join,
) -> JoinGroupResponse {
    let joined = match wait(enter(call, client_id, &request).await).await {
        Ok(joined) => joined,
        Err(code) => {
            if matches!(
                code,
                Code::InvalidRequest | Code::GroupMaxSizeReached | Code::CoordinatorNotAvailable
            ) {
                tracing::warn!(peer = %call.peer, group = request.group, "a Kafka group member exceeds a limit: {code}");
            }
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
        .with_protocol_name(Some(text(joined.protocol)))
        .with_leader(text(joined.leader))
        .with_member_id(text(joined.member_id))
        .with_members(members.collect())
}

pub(crate) async fn sync<A: Api>(call: &Call<'_, A>, request: Sync) -> SyncGroupResponse {
    let key = call.key(&request.member.group);
    let lead = call.coordinator(&key.1, Need::JoinGroup(&key.1)).await;
    let reply = lead.and_then(|lead| {
        let mut groups = lead.groups.lock();
        // A member that sends assignments decides for all of them.
        let id =
            if request.assignments.is_empty() { &*request.member.identity.member_id } else { "" };
        call.check_members((Access::Consume, &key.1), groups.get(&key), id)?;
        groups.sync(&key, request, Instant::now())
    });
    let assignment = wait(reply).await;
    SyncGroupResponse::default()
        .with_error_code(number(&assignment))
        .with_assignment(assignment.unwrap_or_default())
}

pub(crate) async fn heartbeat<A: Api>(call: &Call<'_, A>, member: &Member) -> HeartbeatResponse {
    let lead = call.coordinator(&member.group, Need::JoinGroup(&member.group)).await;
    let result = lead.and_then(|lead| {
        let (mut groups, key) = (lead.groups.lock(), call.key(&member.group));
        let id = &member.identity.member_id;
        call.check_members((Access::Consume, &key.1), groups.get(&key), id)?;
        groups.heartbeat(&key, member, Instant::now())
    });
    HeartbeatResponse::default().with_error_code(number(&result))
}

pub(crate) async fn leave<A: Api>(
    call: &Call<'_, A>,
    group: &str,
    members: Vec<Identity>,
    version: i16,
) -> LeaveGroupResponse {
    let lead = match call.coordinator(group, Need::JoinGroup(group)).await {
        Ok(lead) => lead,
        Err(code) => return LeaveGroupResponse::default().with_error_code(code.code()),
    };
    let (mut groups, key) = (lead.groups.lock(), call.key(group));
    if let Err(code) = call.check_members((Access::Consume, group), groups.get(&key), "") {
        return LeaveGroupResponse::default().with_error_code(code.code());
    }
    let results = members.into_iter().map(|identity| {
        MemberResponse::default()
            .with_error_code(number(&groups.leave(&key, &identity, Instant::now())))
            .with_member_id(text(identity.member_id))
            .with_group_instance_id(identity.instance_id.map(text))
    });
    let results: Vec<_> = results.collect();
    match results.first() {
        Some(only) if version < 3 => LeaveGroupResponse::default().with_error_code(only.error_code),
        _ => LeaveGroupResponse::default().with_members(results),
    }
}
