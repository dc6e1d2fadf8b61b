//! `ListGroups`, `DescribeGroups` and `DeleteGroups`. A group of HTTP consumers is a group without members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    DeleteGroupsResponse, DescribeGroupsResponse, GroupId, ListGroupsResponse,
};
use queen_access::{KafkaGroup, Need};
use queen_api::kafka::group_key;
use queen_kafka_coordinator::Group;

use crate::call::{Call, is_group_name};
use crate::error::{Code, Failure, number};
use crate::group_access::Access;
use crate::response::text;

const EMPTY: &str = "Empty";
const DEAD: &str = "Dead";
/// The type of every group: its members use `JoinGroup` and `SyncGroup`.
const CLASSIC: &str = "classic";

/// Empty for a group that has never had Kafka members.
fn stored_type(call: &Call<'_>, group: &str) -> String {
    let row = call.api.topics.kafka_row(call.tenant, &group_key(group));
    row.and_then(|row| KafkaGroup::read(&row, SystemTime::now())).unwrap_or_default().protocol_type
}

/// The queues on which a group has a cursor or a subscription.
pub(crate) async fn stored_queues(call: &Call<'_>, group: &str) -> Result<Vec<Arc<str>>, Code> {
    let queues = call.api.groups.group(call.tenant, group.to_owned(), 1).await;
    let queues = queues.map_err(|error| Failure::from(error).of_coordinator())?;
    Ok(queues.into_iter().map(|found| found.value.queue).collect())
}

/// Clients ask every broker and join the lists, so a follower's is empty.
pub(crate) async fn list(
    call: &Call<'_>,
    states: &[String],
    types: &[String],
) -> ListGroupsResponse {
    let Ok(lead) = call.lead().await else { return ListGroupsResponse::default() };
    if let Err(failure) = lead.load_groups(call.tenant).await {
        return ListGroupsResponse::default().with_error_code(failure.of_coordinator().code());
    }
    lead.follow_deletions().await;
    let stored = match call.api.groups.groups(call.tenant).await {
        Ok(mut rows) => {
            rows.retain(|row| call.may(Need::SeeGroupOn(Some(&row.queue), &row.group)));
            rows.into_iter().map(|row| row.group).collect::<BTreeSet<_>>()
        }
        Err(error) => {
            return ListGroupsResponse::default()
                .with_error_code(Failure::from(error).of_coordinator().code());
        }
    };
    let mut groups: BTreeMap<_, _> =
        stored.iter().map(|name| (name.to_string(), (stored_type(call, name), EMPTY))).collect();
    for ((_, name), group) in
        lead.groups.lock().iter().filter(|((tenant, _), _)| *tenant == call.tenant)
    {
        let is_visible = if group.members().is_empty() {
            groups.contains_key(name) || call.may(Need::SeeGroupOn(None, name))
        } else {
            call.covers_members((Access::See, name), group, "")
        };
        if is_visible {
            groups.insert(name.clone(), (group.protocol_type().to_owned(), group.state()));
        } else {
            groups.remove(name);
        }
    }
    let is_wanted = |filter: &[String], value: &str| {
        filter.is_empty() || filter.iter().any(|wanted| wanted.eq_ignore_ascii_case(value))
    };
    groups.retain(|name, (_, state)| {
        is_group_name(name)
            && is_wanted(states, state)
            && is_wanted(types, CLASSIC)
            && call.may(Need::SeeGroup(name))
    });
    let groups = groups.into_iter().map(|(name, (protocol_type, state))| {
        let listed = ListedGroup::default().with_group_id(GroupId(text(name)));
        listed
            .with_protocol_type(text(protocol_type))
            .with_group_state(text(state))
            .with_group_type(text(CLASSIC))
    });
    ListGroupsResponse::default().with_groups(groups.collect())
}

pub(crate) async fn describe(
    call: &Call<'_>,
    names: Vec<String>,
    version: i16,
) -> DescribeGroupsResponse {
    let (mut groups, mut seen) = (Vec::new(), BTreeSet::new());
    for name in names.iter().filter(|name| seen.insert(*name)) {
        let described = describe_one(call, name).await;
        let is_dead = described.as_ref().is_ok_and(|it| &*it.group_state == DEAD);
        let code =
            if is_dead && version >= 6 { Code::GroupIdNotFound.code() } else { number(&described) };
        groups.push(
            described.unwrap_or_default().with_error_code(code).with_group_id(GroupId(text(name))),
        );
    }
    DescribeGroupsResponse::default().with_groups(groups)
}

async fn describe_one(call: &Call<'_>, name: &str) -> Result<DescribedGroup, Code> {
    let lead = call.coordinator(name, Need::SeeGroup(name)).await?;
    let live = {
        let groups = lead.groups.lock();
        let group = groups.get(&call.key(name));
        call.check_members((Access::See, name), group, "")?;
        group.map(described)
    };
    let idle = match live {
        Some(group) if !group.members.is_empty() => return Ok(group),
        idle => idle,
    };
    let queues = stored_queues(call, name).await?;
    let is_visible = |queue: &Arc<str>| call.may(Need::SeeGroupOn(Some(queue), name));
    if !(queues.is_empty() || queues.iter().any(is_visible) || call.may(Need::OwnGroup(name))) {
        return Err(call.deny_group(name));
    }
    Ok(idle.unwrap_or_else(|| {
        DescribedGroup::default()
            .with_group_state(text(if queues.is_empty() { DEAD } else { EMPTY }))
            .with_protocol_type(text(stored_type(call, name)))
    }))
}

fn described(group: &Group) -> DescribedGroup {
    let members = group.members().iter().map(|(id, member)| {
        let current = group.protocol().and_then(|protocol| member.metadata(protocol));
        DescribedGroupMember::default()
            .with_member_id(text(id))
            .with_group_instance_id(member.instance_id.clone().map(text))
            .with_client_id(text(&*member.client.id))
            .with_client_host(text(&*member.client.host))
            .with_member_metadata(current.cloned().unwrap_or_default())
            .with_member_assignment(current.map(|_| member.assignment.clone()).unwrap_or_default())
    });
    DescribedGroup::default()
        .with_group_state(text(group.state()))
        .with_protocol_type(text(group.protocol_type()))
        .with_protocol_data(text(group.protocol().unwrap_or_default()))
        .with_members(members.collect())
}

pub(crate) async fn delete(call: &Call<'_>, names: Vec<String>) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(names.len());
    for name in names {
        let deleted = delete_one(call, &name).await;
        call.audit("DeleteGroups", &name, &deleted);
        let code = number(&deleted.map_err(|failure| failure.of_coordinator()));
        results.push(
            DeletableGroupResult::default()
                .with_group_id(GroupId(text(name)))
                .with_error_code(code),
        );
    }
    DeleteGroupsResponse::default().with_results(results)
}

async fn delete_one(call: &Call<'_>, name: &str) -> Result<(), Failure> {
    let (lead, key) = (call.coordinator(name, Need::DeleteGroup(name)).await?, call.key(name));
    let was_known = lead.delete_group(&key).await?;
    lead.forget_commits(&key);
    let timeout = call.server.options.write_timeout;
    let deleted =
        call.api.groups.delete_group(call.tenant, name.to_owned(), None, true, timeout).await?;
    if was_known || !deleted.queues.is_empty() { Ok(()) } else { Err(Code::GroupIdNotFound.into()) }
}
