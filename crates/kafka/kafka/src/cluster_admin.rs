//! `DescribeCluster`, `DescribeLogDirs`, `DescribeAcls` and `ListPartitionReassignments`.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{
    DescribeAclsResponse, DescribeClusterResponse, DescribeLogDirsResponse,
    ListPartitionReassignmentsResponse,
};
use queen_access::Need;
use queen_kafka_wire::request::Topic;

use crate::Address;
use crate::call::Call;
use crate::error::{Code, Failure};
use crate::metadata::{CLUSTER_ID, Cluster, NO_BROKER};
use crate::response::{text, topic_name};

/// The endpoint type of brokers. The other one is that of controllers.
const BROKERS: i8 = 1;
/// The real path is not for every client to see.
const LOG_DIR: &str = "/queen";
/// The partitions of one queue whose sizes are read.
const SIZES_MAX: usize = 100_000;

pub(crate) fn describe(call: &Call<'_>, endpoint_type: i8) -> DescribeClusterResponse {
    let response = DescribeClusterResponse::default().with_cluster_id(text(CLUSTER_ID));
    if endpoint_type != BROKERS {
        return response
            .with_error_code(Code::MismatchedEndpointType.code())
            .with_error_message(Some(text("there are no controllers: use bootstrap.servers")));
    }
    let Cluster { brokers, leader, .. } = Cluster::of(call);
    let brokers = brokers.into_iter().map(|(id, Address { host, port })| {
        let broker = DescribeClusterBroker::default().with_broker_id(id);
        broker.with_host(text(host)).with_port(port.into())
    });
    response.with_controller_id(leader.unwrap_or(NO_BROKER)).with_brokers(brokers.collect())
}

/// The response of a Kafka broker without an authorizer, which tools such as `MirrorMaker` expect.
pub(crate) fn acls() -> DescribeAclsResponse {
    DescribeAclsResponse::default()
        .with_error_code(Code::SecurityDisabled.code())
        .with_error_message(Some(text("there are no ACLs: permissions are in each client's token")))
}

/// Every voter stores every partition, so none is ever moved.
pub(crate) fn reassignments() -> ListPartitionReassignmentsResponse {
    ListPartitionReassignmentsResponse::default().with_error_message(None)
}

pub(crate) async fn log_dirs(
    call: &Call<'_>,
    topics: Option<Vec<Topic<i32>>>,
) -> DescribeLogDirsResponse {
    let result = DescribeLogDirsResult::default().with_log_dir(text(LOG_DIR));
    let result = match sizes(call, topics).await {
        Ok(topics) => result.with_topics(topics),
        Err(failure) => result.with_error_code(failure.code.code()),
    };
    DescribeLogDirsResponse::default().with_results(vec![result])
}

/// Leaves out what does not exist or may not be read. Empty partitions are listed while they take at most half of the limit.
async fn sizes(
    call: &Call<'_>,
    topics: Option<Vec<Topic<i32>>>,
) -> Result<Vec<DescribeLogDirsTopic>, Failure> {
    let mut wanted = BTreeMap::<String, Option<BTreeSet<i32>>>::new();
    if let Some(topics) = topics {
        for Topic { name, partitions } in topics {
            wanted.entry(name).or_default().get_or_insert_default().extend(partitions);
        }
    } else {
        let queues = call.api.queues.queues(call.tenant, false).await?;
        wanted.extend(queues.into_iter().map(|queue| (queue.name, None)));
    }
    let (limit, mut count, mut all) = (call.server.options.metadata_partitions_max, 0, Vec::new());
    for (name, indexes) in wanted {
        let topic = match call.topic(&name) {
            _ if !call.may(Need::DescribeQueue(&name)) => continue,
            Err(Failure { code: Code::UnknownTopicOrPartition, .. }) => continue,
            topic => topic?,
        };
        let mut sizes = BTreeMap::new();
        if let Some(indexes) = &indexes {
            sizes.extend(indexes.iter().map(|index| (*index, 0)));
        } else if count + topic.partitions.unsigned_abs() as usize <= limit / 2 {
            sizes.extend((0..topic.partitions).map(|index| (index, 0)));
        }
        let queue = call.api.queues.queue(call.tenant, name.clone(), SIZES_MAX).await?;
        sizes.extend(queue.into_iter().flat_map(|(queue, _)| queue.partitions).filter_map(|it| {
            let index = it.name.parse().ok().filter(|index: &i32| index.to_string() == it.name)?;
            Some((index, it.retained_bytes))
        }));
        sizes.retain(|index, _| {
            topic.check_partition(*index).is_ok()
                && indexes.as_ref().is_none_or(|indexes| indexes.contains(index))
                && call.may(Need::Fetch(&name, *index))
        });
        count += sizes.len();
        if count > limit {
            return Err(Code::PolicyViolation.into());
        }
        let partitions = sizes.into_iter().map(|(index, size)| {
            DescribeLogDirsPartition::default()
                .with_partition_index(index)
                .with_partition_size(size)
        });
        let topic = DescribeLogDirsTopic::default().with_name(topic_name(name));
        all.push(topic.with_partitions(partitions.collect()));
    }
    Ok(all)
}
