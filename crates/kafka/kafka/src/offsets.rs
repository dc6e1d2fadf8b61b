//! `OffsetCommit`, `OffsetFetch` and `OffsetDelete`: committed offsets are the cursors of consumer groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{
    GroupId, OffsetCommitResponse, OffsetDeleteResponse, OffsetFetchResponse,
};
use queen_access::Need;
use queen_api::{Bounds, PositionSet, Pushes, Subscribe, Transaction, TransactionAnswer};
use queen_kafka_wire::request::{Commit, CommittedOffset, Member, OffsetFetch, Topic};
use queen_record::ids::Offset;

use crate::call::{Call, NAMES_BYTES_MAX};
use crate::error::{Code, Failure, number};
use crate::lead::Lead;
use crate::response::{signed, text, topic_name};
use crate::{epochs, group_admin, group_start, rows, topics, transactions};

pub(crate) const PARTITIONS_MAX: usize = 16_384;
const METADATA_BYTES_MAX: usize = 4096;
/// Once a response to several groups has this size, clients must ask again for the remaining ones.
const BATCH_BYTES: usize = 4 << 20;
/// What a partition takes in a response beside its metadata.
const PARTITION_BYTES: usize = 128;
const NO_OFFSET: i64 = -1;
/// Some clients commit this to move a group to the beginning.
const EARLIEST: i64 = -2;

/// Each partition of a request with its position, or the reason why it alone is refused.
pub(crate) type Checked = Vec<Topic<(i32, Result<PositionSet, Code>)>>;

/// `lead` is an error if the whole request is refused.
pub(crate) async fn check(
    call: &Call<'_>,
    lead: Result<&Lead, Code>,
    group: &str,
    topics: Vec<Topic<CommittedOffset>>,
) -> Checked {
    let count: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    let lead = if count > PARTITIONS_MAX { Err(Code::InvalidCommitOffsetSize) } else { lead };
    let mut checked = Vec::with_capacity(topics.len());
    for Topic { name, partitions } in topics {
        let allowed =
            |index| call.require(Need::Commit(&name, index, group), Code::TopicAuthorizationFailed);
        let topic = match lead {
            Err(code) => Err(code),
            Ok(_) if partitions.iter().all(|it| allowed(it.index).is_err()) => {
                Err(Code::TopicAuthorizationFailed)
            }
            Ok(lead) => call
                .adopt_topic(lead, &name, false)
                .await
                .map_err(|failure| failure.of_coordinator()),
        };
        let indexes: Vec<i32> = partitions.iter().map(|partition| partition.index).collect();
        // A subscription applies to every partition.
        let subscribes = call.may(Need::ConsumeAll(Some(&name), group));
        let position = |CommittedOffset { index, offset, metadata }, bounds: Bounds| {
            topic.as_ref().map_err(|code| *code)?.check_partition(index)?;
            allowed(index)?;
            if name.len() + group.len() > NAMES_BYTES_MAX {
                return Err(Code::InvalidGroupId);
            }
            if metadata.len() > METADATA_BYTES_MAX {
                return Err(Code::OffsetMetadataTooLarge);
            }
            let offset = if offset == EARLIEST { signed(bounds.log_start) } else { offset };
            if offset < NO_OFFSET {
                return Err(Code::OffsetOutOfRange);
            }
            let offset = u64::try_from(offset).ok().map(Offset);
            let (queue, partition, group) = (name.clone(), index.to_string(), group.to_owned());
            Ok(PositionSet {
                queue,
                partition,
                group,
                offset,
                note: Some(metadata),
                subscribe: offset.filter(|_| subscribes).map(|_| Subscribe::All),
            })
        };
        let partitions = partitions.into_iter().zip(call.api.topics.numbered_bounds(
            call.tenant,
            &name,
            &indexes,
        ));
        let partitions =
            partitions.map(|(offset, bounds)| (offset.index, position(offset, bounds))).collect();
        checked.push(Topic { name, partitions });
    }
    checked
}

pub(crate) fn names<T>(topics: &[Topic<T>]) -> Vec<&str> {
    topics.iter().map(|topic| &*topic.name).collect()
}

pub(crate) fn positions(checked: &Checked) -> Vec<PositionSet> {
    checked
        .iter()
        .flat_map(|topic| &topic.partitions)
        .flat_map(|(_, position)| position)
        .cloned()
        .collect()
}

/// The error code of each partition, given the result for those that were accepted.
pub(crate) fn codes(
    topic: &Topic<(i32, Result<PositionSet, Code>)>,
    result: Result<(), Code>,
) -> impl Iterator<Item = (i32, i16)> {
    topic
        .partitions
        .iter()
        .map(move |(index, own)| (*index, number(&own.as_ref().map_err(|code| *code).and(result))))
}

async fn write(call: &Call<'_>, positions: Vec<PositionSet>) -> Result<(), Code> {
    if positions.is_empty() {
        return Ok(());
    }
    let (tenant, pushes, request) = (call.tenant, Pushes::Items(&[]), rows::request_id());
    let mut transaction = Transaction::new(tenant, pushes, request);
    (transaction.positions, transaction.positions_may_pass_end) = (positions, true);
    match call.api.messages.transaction(transaction, call.server.options.write_timeout).await {
        Ok(TransactionAnswer::Committed { .. }) => Ok(()),
        // A topic was deleted after the check. The retry names the partitions.
        Ok(_) => Err(Code::CoordinatorLoadInProgress),
        Err(error) => Err(Failure::from(error).of_coordinator()),
    }
}

/// Finds the coordinator of a commit, and checks its offsets, which have these leader epochs.
pub(crate) async fn prepare(
    call: &Call<'_>,
    mut commit: Commit,
    epochs: &[i32],
) -> (Member, Result<Arc<Lead>, Code>, Checked) {
    let member = (&*commit.member.group, &*commit.member.identity.member_id);
    let mut lead = call.offset_coordinator(member, names(&commit.topics)).await;
    let is_checked = lead.is_ok() && epochs.len() <= PARTITIONS_MAX;
    if is_checked && let Err(code) = epochs::truncate_commit(call, &mut commit, epochs).await {
        lead = Err(Failure::from(code).of_coordinator());
    }
    let checked =
        check(call, lead.as_deref().map_err(|code| *code), &commit.member.group, commit.topics)
            .await;
    (commit.member, lead, checked)
}

pub(crate) async fn commit(
    call: &Call<'_>,
    commit: Commit,
    epochs: &[i32],
) -> OffsetCommitResponse {
    let (member, lead, checked) = prepare(call, commit, epochs).await;
    let key = call.key(&member.group);
    let written = async {
        let lead = lead?;
        if member.generation < 0 {
            // An expired member must not return with the next leader, and commit over this.
            lead.save_group(&key).await?;
        }
        let is_member = lead.groups.lock().check_commit(&key, &member, false, Instant::now());
        is_member.map_err(|code| lead.refusal(&key, &member.identity.member_id, code))?;
        let positions = positions(&checked);
        if !positions.is_empty() {
            write(call, positions).await?;
            lead.note_commit(key);
        }
        Ok(())
    };
    let written = written.await;
    let topics = checked.iter().map(|topic| {
        let partition = |(index, code)| {
            OffsetCommitResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(code)
        };
        let partitions = codes(topic, written).map(partition).collect();
        OffsetCommitResponseTopic::default()
            .with_name(topic_name(&*topic.name))
            .with_partitions(partitions)
    });
    OffsetCommitResponse::default().with_topics(topics.collect())
}

pub(crate) async fn delete(
    call: &Call<'_>,
    group: &str,
    topics: Vec<Topic<i32>>,
) -> OffsetDeleteResponse {
    let found = async {
        let lead = call.offset_coordinator((group, ""), names(&topics)).await?;
        let subscribed = lead
            .groups
            .lock()
            .get(&call.key(group))
            .map(queen_kafka_coordinator::Group::subscriptions);
        match subscribed {
            Some(topics) => Ok((lead, topics.ok_or(Code::NonEmptyGroup)?)),
            None if !group_admin::stored_queues(call, group).await?.is_empty() => {
                Ok((lead, std::collections::BTreeSet::new()))
            }
            None => Err(Code::GroupIdNotFound),
        }
    };
    let (lead, subscribed) = match found.await {
        Ok(found) => found,
        Err(code) => return OffsetDeleteResponse::default().with_error_code(code.code()),
    };
    let removal = |index| CommittedOffset { index, offset: NO_OFFSET, metadata: String::new() };
    let topics = topics.into_iter().map(|it| Topic {
        name: it.name,
        partitions: it.partitions.into_iter().map(removal).collect(),
    });
    let mut checked = check(call, Ok(&lead), group, topics.collect()).await;
    for topic in checked.iter_mut().filter(|topic| subscribed.contains(&topic.name)) {
        topic
            .partitions
            .iter_mut()
            .for_each(|(_, position)| *position = Err(Code::GroupSubscribedToTopic));
    }
    let written = write(call, positions(&checked)).await;
    if written.is_ok() {
        let changed =
            checked.iter().filter(|topic| topic.partitions.iter().any(|(_, it)| it.is_ok()));
        let changed = changed.map(|topic| topic.name.clone()).collect();
        group_start::restart(call, group, changed).await;
    }
    call.audit("OffsetDelete", group, &written.map_err(Failure::from));
    let topics = checked.iter().map(|topic| {
        let partition = |(index, code)| {
            OffsetDeleteResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(code)
        };
        let partitions = codes(topic, written).map(partition).collect();
        OffsetDeleteResponseTopic::default()
            .with_name(topic_name(&*topic.name))
            .with_partitions(partitions)
    });
    OffsetDeleteResponse::default().with_error_code(number(&written)).with_topics(topics.collect())
}

/// Offsets and their metadata, by topic and partition.
type Committed = BTreeMap<String, BTreeMap<i32, Result<Option<(u64, String)>, Code>>>;

pub(crate) async fn fetch(call: &Call<'_>, request: OffsetFetch) -> OffsetFetchResponse {
    let mut committed = Committed::new();
    for Topic { name, partitions } in request.topics.iter().flatten() {
        committed
            .entry(name.clone())
            .or_default()
            .extend(partitions.iter().map(|index| (*index, Ok(None))));
    }
    let result = read(call, &request, &mut committed).await;
    let topics = committed.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(index, found)| {
            // Version 1 has no error code for the whole response.
            let found = result.and(found);
            let partition = OffsetFetchResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(number(&found));
            let (offset, metadata) = found
                .ok()
                .flatten()
                .map_or((NO_OFFSET, String::new()), |(at, note)| (signed(at), note));
            partition.with_committed_offset(offset).with_metadata(Some(text(metadata)))
        });
        OffsetFetchResponseTopic::default()
            .with_name(topic_name(name))
            .with_partitions(partitions.collect())
    });
    OffsetFetchResponse::default().with_error_code(number(&result)).with_topics(topics.collect())
}

/// `OffsetFetch` from version 8 on.
pub(crate) async fn fetch_batch(
    call: &Call<'_>,
    requests: Vec<OffsetFetch>,
) -> OffsetFetchResponse {
    let (mut groups, mut bytes) = (Vec::with_capacity(requests.len()), 0);
    for request in requests {
        let group =
            OffsetFetchResponseGroup::default().with_group_id(GroupId(text(&*request.group)));
        if bytes >= BATCH_BYTES {
            groups.push(group.with_error_code(Code::CoordinatorLoadInProgress.code()));
            continue;
        }
        let OffsetFetchResponse { error_code, mut topics, .. } = fetch(call, request).await;
        if error_code != 0 {
            topics.clear();
        }
        let topics = topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|it| {
                bytes += PARTITION_BYTES + it.metadata.as_ref().map_or(0, |note| note.len());
                OffsetFetchResponsePartitions::default()
                    .with_partition_index(it.partition_index)
                    .with_error_code(it.error_code)
                    .with_committed_offset(it.committed_offset)
                    .with_metadata(it.metadata)
            });
            OffsetFetchResponseTopics::default()
                .with_name(topic.name)
                .with_partitions(partitions.collect())
        });
        groups.push(group.with_error_code(error_code).with_topics(topics.collect()));
    }
    OffsetFetchResponse::default().with_groups(groups)
}

async fn read(
    call: &Call<'_>,
    request: &OffsetFetch,
    committed: &mut Committed,
) -> Result<(), Code> {
    let group = &*request.group;
    let lead = call.coordinator(group, Need::SeeGroup(group)).await?;
    let staged = if request.require_stable {
        transactions::unstable_offsets(call, &lead, group).await?
    } else if call.is_current().await {
        Vec::new()
    } else {
        return Err(Code::NotCoordinator);
    };
    let named = committed.iter().filter(|(name, _)| topics::is_name(name));
    let named = named.flat_map(|(name, partitions)| {
        partitions.keys().map(|index| (name.clone(), index.to_string()))
    });
    let named = request.topics.is_some().then(|| named.collect());
    let positions = call.api.groups.positions(call.tenant, group.to_owned(), named).await;
    for position in positions.map_err(|error| Failure::from(error).of_coordinator())? {
        // Only partitions with the canonical name of a number belong to a topic.
        let index = position
            .partition
            .parse()
            .ok()
            .filter(|index: &i32| *index >= 0 && index.to_string() == position.partition);
        if let Some(index) = index.filter(|index| {
            topics::is_name(&position.queue)
                && call.may(Need::SeeOffset(&position.queue, *index, group))
        }) {
            committed.entry(position.queue).or_default().insert(index, Ok(position.next));
        }
    }
    let has_members =
        lead.groups.lock().get(&call.key(group)).is_some_and(|it| !it.members().is_empty());
    for (name, partitions) in committed.iter_mut() {
        let open = partitions.iter().filter(|(_, found)| matches!(found, Ok(None)));
        let open = open.map(|(index, _)| *index).collect();
        let starts = group_start::offsets(call, (group, has_members), name, open);
        partitions
            .extend(starts.into_iter().map(|(index, at)| (index, Ok(Some((at, String::new()))))));
    }
    for (name, index) in staged {
        if let Some(found) =
            committed.get_mut(&name).and_then(|partitions| partitions.get_mut(&index))
        {
            *found = Err(Code::UnstableOffsetCommit);
        }
    }
    for (name, partitions) in committed {
        let denied = partitions
            .iter_mut()
            .filter(|(index, _)| !call.may(Need::SeeOffset(name, **index, group)));
        denied.for_each(|(_, found)| *found = Err(Code::TopicAuthorizationFailed));
    }
    Ok(())
}
