//! `Metadata`, which directs clients to the Raft leader.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{BrokerId, MetadataResponse};
use queen_access::Need;
use queen_api::offload::offload;
use queen_kafka_wire::request::{Metadata, TopicId};
use uuid::Uuid;

use crate::call::Call;
use crate::error::{Closed, Code};
use crate::response::{text, topic_name};
use crate::{Address, topics};

/// The topics that one request creates. A client asks again for the rest.
const CREATED_MAX: usize = 16;
/// A cluster's own ID changes with its members, and clients expect one that does not.
pub(crate) const CLUSTER_ID: &str = "queen";
pub(crate) const NO_BROKER: BrokerId = BrokerId(-1);
/// The partitions that one listing looks up to find those in use.
const LOOKUPS_MAX: usize = 4 << 20;
/// How long a node that does not respond is still listed, as with Kafka's `broker.session.timeout.ms`. A restart or a leader change
/// must not remove it: librdkafka can hang in `send_offsets_to_transaction` when its last group coordinator leaves the list.
const SILENCE_MAX: Duration = Duration::from_secs(9);

/// What a response says of a topic.
#[derive(Clone, Copy)]
struct Shape {
    partitions: i32,
    id: TopicId,
    leader_epoch: i32,
    has_row: bool,
}

impl Shape {
    fn of(topic: &topics::Topic) -> Self {
        let topics::Topic { partitions, id, leader_epoch, has_row, .. } = *topic;
        Self { partitions, id, leader_epoch, has_row }
    }
}

/// The voters, as Kafka brokers.
pub(crate) struct Cluster {
    /// On the leader, only those that respond to it: a client that picks a silent one waits for its own timeout.
    pub(crate) brokers: Vec<(BrokerId, Address)>,
    pub(crate) replicas: Vec<BrokerId>,
    pub(crate) leader: Option<BrokerId>,
}

impl Cluster {
    pub(crate) fn of(call: &Call<'_>) -> Self {
        let options = &call.server.options;
        let Some(view) = call.api.cluster.members() else {
            return Self {
                brokers: vec![(BrokerId(1), options.advertised.clone())],
                replicas: vec![BrokerId(1)],
                leader: Some(BrokerId(1)),
            };
        };
        let id = |node: u64| i32::try_from(node).ok().map(BrokerId);
        let broker = |member: &queen_api::Member| {
            let derived =
                || Some(Address { port: options.advertised.port, ..Address::parse(&member.http)? });
            let own = (member.node == view.node).then_some(&options.advertised);
            Some((
                id(member.node)?,
                own.or(options.peers.get(&member.node)).cloned().or_else(derived)?,
            ))
        };
        let voters = view
            .members
            .iter()
            .filter(|member| member.is_voter || view.leader == Some(member.node));
        let replicas = voters.clone().filter_map(|member| id(member.node)).collect();
        let is_live = |member: &&queen_api::Member| {
            !view.leads
                || member.node == view.node
                || member.answered.unwrap_or_else(|| call.time_as_leader())
                    <= view.live_within.max(SILENCE_MAX)
        };
        let mut brokers: Vec<_> = voters.filter(is_live).filter_map(broker).collect();
        if brokers.is_empty() {
            // A node that has not joined yet. Clients treat an empty list as an error.
            brokers.extend(id(view.node).map(|id| (id, options.advertised.clone())));
        }
        Self { brokers, replicas, leader: view.leader.and_then(id) }
    }
}

pub(crate) async fn handle(
    call: &Call<'_>,
    request: Metadata,
    ids: &[TopicId],
) -> Result<MetadataResponse, Closed> {
    // A follower must know a topic that its leader has just created.
    let is_current = call.is_current().await;
    let is_listing = request.topics.is_none();
    let mut names: BTreeSet<String> = if let Some(names) = request.topics {
        names.into_iter().collect()
    } else {
        let queues = call.api.queues.queues(call.tenant, false).await.map_err(Closed::because)?;
        let names = queues.into_iter().map(|queue| queue.name);
        names.filter(|name| topics::is_name(name) && call.may(Need::SeeQueue(name))).collect()
    };
    let unknown = resolve(call, ids, &mut names, is_current);
    let (mut widths, mut created) = (Vec::with_capacity(names.len()), 0);
    for name in names {
        let width = match width(call, &name) {
            Err(Code::UnknownTopicOrPartition) if !is_current => Err(Code::LeaderNotAvailable),
            Err(Code::UnknownTopicOrPartition)
                if request.allow_creation && call.may_auto_create(&name) =>
            {
                created += 1;
                if created > CREATED_MAX {
                    Err(Code::LeaderNotAvailable)
                } else {
                    create(call, &name).await
                }
            }
            width => width,
        };
        widths.push((name, width));
    }
    if is_listing {
        narrow(call, &mut widths);
    }
    let cluster = Cluster::of(call);
    let leader = cluster.leader.filter(|_| is_current);
    let partition = MetadataResponsePartition::default()
        .with_error_code(leader.map_or(Code::LeaderNotAvailable.code(), |_| 0))
        .with_leader_id(leader.unwrap_or(NO_BROKER))
        .with_replica_nodes(cluster.replicas)
        .with_isr_nodes(cluster.brokers.iter().map(|(id, _)| *id).collect());
    let (mut room, mut omitted) = (call.server.options.metadata_partitions_max, 0);
    let topics = widths.into_iter().map(|(name, width)| {
        let topic = MetadataResponseTopic::default().with_name(Some(topic_name(name)));
        match width.map(|it| (it, room.checked_sub(it.partitions.unsigned_abs() as usize))) {
            Ok((shape, Some(left))) => {
                room = left;
                let partition = partition.clone().with_leader_epoch(shape.leader_epoch);
                let numbered = |index| partition.clone().with_partition_index(index);
                topic
                    .with_topic_id(Uuid::from_bytes(shape.id))
                    .with_partitions((0..shape.partitions).map(numbered).collect())
            }
            Ok((_, None)) => {
                omitted += 1;
                topic.with_error_code(Code::PolicyViolation.code())
            }
            Err(code) => topic.with_error_code(code.code()),
        }
    });
    let topics = topics.chain(unknown).collect();
    if omitted > 0 {
        tracing::warn!(peer = %call.peer, omitted, "topics do not fit QUEEN_KAFKA_METADATA_MAX_PARTITIONS");
    }
    let brokers = cluster.brokers.into_iter().map(|(id, Address { host, port })| {
        MetadataResponseBroker::default()
            .with_node_id(id)
            .with_host(text(host))
            .with_port(port.into())
    });
    Ok(MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_cluster_id(Some(text(CLUSTER_ID)))
        .with_controller_id(leader.unwrap_or(NO_BROKER))
        .with_topics(topics))
}

/// Adds the names of these topics to `names`, and returns the errors for the other IDs.
fn resolve(
    call: &Call<'_>,
    ids: &[TopicId],
    names: &mut BTreeSet<String>,
    is_current: bool,
) -> Vec<MetadataResponseTopic> {
    let mut errors = Vec::new();
    for (id, name) in ids.iter().zip(call.topic_names(ids)) {
        let code = match name.filter(|name| call.has_id(name, *id)) {
            Some(name) if call.may(Need::SeeQueue(&name)) => {
                names.insert(name);
                continue;
            }
            Some(_) => Code::TopicAuthorizationFailed,
            None if is_current => Code::UnknownTopicId,
            None => Code::LeaderNotAvailable,
        };
        let topic = MetadataResponseTopic::default().with_topic_id(Uuid::from_bytes(*id));
        errors.push(topic.with_name(None).with_error_code(code.code()));
    }
    errors
}

/// If a listing does not fit, the queues that no Kafka client has used end at their last partition that has had a message.
fn narrow(call: &Call<'_>, shapes: &mut [(String, Result<Shape, Code>)]) {
    let options = &call.server.options;
    let widths = shapes.iter().flat_map(|(_, shape)| shape).map(|it| it.partitions.unsigned_abs());
    let total: usize = widths.map(|width| width as usize).sum();
    if total <= options.metadata_partitions_max {
        return;
    }
    let numbers: Vec<_> = (0..options.default_partitions).collect();
    let unused = shapes.iter_mut().filter_map(|(name, shape)| {
        Some((name, shape.as_mut().ok().filter(|shape| !shape.has_row)?))
    });
    offload(total, || {
        for (name, shape) in unused.take(LOOKUPS_MAX / numbers.len().max(1)) {
            let bounds = call.api.topics.numbered_bounds(call.tenant, name, &numbers);
            let last = numbers.iter().zip(bounds).rfind(|(_, bounds)| bounds.high_watermark > 0);
            shape.partitions = last.map_or(1, |(number, _)| number + 1);
        }
    });
}

fn width(call: &Call<'_>, name: &str) -> Result<Shape, Code> {
    call.require(Need::SeeQueue(name), Code::TopicAuthorizationFailed)?;
    if !topics::is_name(name) {
        return Err(Code::InvalidTopicException);
    }
    call.topic(name).map(|topic| Shape::of(&topic)).map_err(|failure| match failure.code {
        Code::UnknownTopicOrPartition => failure.code,
        _ => Code::LeaderNotAvailable,
    })
}

/// A follower cannot write. It describes the topic as it will be, and the leader creates it with the first produce request.
async fn create(call: &Call<'_>, name: &str) -> Result<Shape, Code> {
    let Ok(lead) = call.lead().await else {
        return Ok(Shape::of(&topics::Topic::new(call.server.options.default_partitions)));
    };
    let topic = call.auto_create(&lead, name).await;
    topic.map(|topic| Shape::of(&topic)).map_err(|_| Code::LeaderNotAvailable)
}
