//! Passes each request to its handler.

use kafka_protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use kafka_protocol::messages::{ApiVersionsResponse, SaslHandshakeResponse};
use queen_kafka_wire::request::{Header, Incoming, SERVED};

use crate::budget::Share;
use crate::call::Call;
use crate::error::{Closed, Code};
use crate::response::{Response, text};
use crate::{
    cluster_admin, configs, fetch, find_coordinator, group_admin, list_offsets, membership,
    metadata, offsets, old_versions, topic_admin, transaction_admin, transactions,
};

/// The epoch of the finalized features. Clients keep those with the highest epoch, so all members
/// must report the same.
const FEATURES_EPOCH: i64 = 9;

pub(crate) fn api_versions(version: i16, request: &Incoming) -> ApiVersionsResponse {
    let versions = SERVED.iter().map(|api| {
        let (min, max) = api.advertised().into_inner();
        ApiVersion::default().with_api_key(api.key).with_min_version(min).with_max_version(max)
    });
    let code = if matches!(request, Incoming::NewerApiVersions) {
        Code::UnsupportedVersion.code()
    } else {
        0
    };
    let response =
        ApiVersionsResponse::default().with_error_code(code).with_api_keys(versions.collect());
    if version < 3 {
        return response;
    }
    let name = || text("transaction.version");
    response
        .with_supported_features(vec![
            SupportedFeatureKey::default()
                .with_name(name())
                .with_min_version(2)
                .with_max_version(2),
        ])
        .with_finalized_features_epoch(FEATURES_EPOCH)
        .with_finalized_features(vec![
            FinalizedFeatureKey::default()
                .with_name(name())
                .with_min_version_level(2)
                .with_max_version_level(2),
        ])
}

/// `fetches` counts the fetch requests of the connection, and `held` is the request's memory.
#[expect(clippy::too_many_lines, reason = "one arm for each request type")]
pub(crate) async fn handle(
    call: &Call<'_>,
    header: &Header,
    (request, epochs): (Incoming, &[i32]),
    fetches: usize,
    mut held: [Share; 2],
) -> Result<Response, Closed> {
    macro_rules! respond {
        ($body:expr) => {
            Response::new(header, &$body, &call.server.budgets.responses)
        };
    }
    let (version, budget) = (header.version, &call.server.budgets.responses);
    // For responses whose version 0 has the layout of version 1.
    let since_one = || Header { version: version.max(1), ..header.clone() };
    match request {
        Incoming::ApiVersions | Incoming::NewerApiVersions => {
            respond!(api_versions(version, &request))
        }
        Incoming::Fetch(request) => {
            let (body, share) = fetch::handle(call, request, fetches, &mut held).await;
            Response::within(header, &body, share)
        }
        Incoming::ListOffsets(request) => {
            let body = list_offsets::handle(call, request, version).await;
            if version < 1 {
                old_versions::list_offsets(header, &body, budget)
            } else {
                respond!(body)
            }
        }
        Incoming::OffsetForLeaderEpoch(topics) => {
            respond!(list_offsets::for_leader_epoch(call, topics).await)
        }
        Incoming::Metadata(request, ids) => respond!(metadata::handle(call, request, &ids).await?),
        Incoming::FindCoordinator { key, key_type } => {
            respond!(find_coordinator::one(call, &key, key_type))
        }
        Incoming::FindCoordinators { keys, key_type } => {
            respond!(find_coordinator::batch(call, &keys, key_type))
        }
        // The library cannot encode the oldest versions of these two, whose responses are the same.
        Incoming::OffsetCommit(request) => {
            let header = Header { version: version.max(2), ..header.clone() };
            let body = offsets::commit(call, request, epochs).await;
            Response::new(&header, &body, &call.server.budgets.responses)
        }
        Incoming::OffsetFetch(request) => {
            let header = Header { version: version.max(1), ..header.clone() };
            let body = offsets::fetch(call, request).await;
            Response::new(&header, &body, &call.server.budgets.responses)
        }
        Incoming::OffsetFetches(requests) => respond!(offsets::fetch_batch(call, requests).await),
        Incoming::OffsetDelete { group, topics } => {
            respond!(offsets::delete(call, &group, topics).await)
        }
        Incoming::JoinGroup(request) => {
            respond!(membership::join(call, &header.client_id, request).await)
        }
        Incoming::SyncGroup(request, protocol) => {
            respond!(membership::sync(call, request, protocol).await)
        }
        Incoming::Heartbeat(member) => respond!(membership::heartbeat(call, &member).await),
        Incoming::LeaveGroup { group, members } => {
            respond!(membership::leave(call, &group, members, version).await)
        }
        Incoming::DescribeGroups(names) => {
            respond!(group_admin::describe(call, names, version).await)
        }
        Incoming::ListGroups { states, types } => {
            respond!(group_admin::list(call, &states, &types).await)
        }
        Incoming::DeleteGroups(names) => respond!(group_admin::delete(call, names).await),
        Incoming::CreateTopics(request) => {
            let body = topic_admin::create(call, request, version).await;
            if version < 2 {
                old_versions::create_topics(header, &body, budget)
            } else {
                respond!(body)
            }
        }
        Incoming::DeleteTopics(names, ids) => {
            let body = topic_admin::delete(call, names, &ids).await;
            if version < 1 {
                old_versions::delete_topics(header, &body, budget)
            } else {
                respond!(body)
            }
        }
        Incoming::DeleteRecords(topics) => {
            respond!(crate::delete_records::handle(call, topics).await)
        }
        Incoming::CreatePartitions(request) => respond!(topic_admin::grow(call, request).await),
        Incoming::DescribeConfigs(request) => {
            let body = configs::describe(call, request).await;
            if version < 1 {
                old_versions::describe_configs(header, &body, budget)
            } else {
                respond!(body)
            }
        }
        Incoming::ReplaceConfigs(request) => respond!(configs::replace(call, request).await),
        Incoming::DescribeCluster { endpoint_type } => {
            respond!(cluster_admin::describe(call, endpoint_type))
        }
        Incoming::DescribeAcls => Response::new(&since_one(), &cluster_admin::acls(), budget),
        Incoming::DescribeLogDirs(topics) => {
            Response::new(&since_one(), &cluster_admin::log_dirs(call, topics).await, budget)
        }
        Incoming::ListPartitionReassignments => respond!(cluster_admin::reassignments()),
        Incoming::AlterConfigs(request) => respond!(configs::alter(call, request).await),
        Incoming::InitProducerId(request) => {
            respond!(transactions::init(call, request, version).await)
        }
        Incoming::AddPartitionsToTxn(producer, topics) => {
            respond!(transactions::add_partitions(call, &producer, topics, version).await)
        }
        Incoming::AddOffsetsToTxn(producer, group) => {
            respond!(transactions::add_offsets(call, &producer, &group, version).await)
        }
        Incoming::TxnOffsetCommit(producer, commit) => {
            respond!(transactions::commit_offsets(call, &producer, (commit, epochs), version).await)
        }
        Incoming::EndTxn(producer, commits) => {
            respond!(transactions::end(call, &producer, commits, version).await)
        }
        Incoming::ListTransactions(request) => {
            respond!(transaction_admin::list(call, &request).await)
        }
        Incoming::DescribeTransactions(ids) => {
            respond!(transaction_admin::describe(call, ids).await)
        }
        Incoming::DescribeProducers(topics) => {
            respond!(transaction_admin::producers(call, topics).await)
        }
        Incoming::SaslHandshake(_) if call.server.security.authenticator.is_none() => {
            tracing::warn!(peer = %call.peer, "a Kafka client tries to log in, but JWT_ENABLED is false");
            respond!(
                SaslHandshakeResponse::default()
                    .with_error_code(Code::UnsupportedSaslMechanism.code())
            )
        }
        // The connection handles produce requests and logins itself.
        _ => Err(Closed::because(format_args!("unexpected {} request", header.api.name))),
    }
}
