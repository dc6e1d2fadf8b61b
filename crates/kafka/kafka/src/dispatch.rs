//! Passes each request to its handler.

use kafka_protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use kafka_protocol::messages::{ApiVersionsResponse, SaslHandshakeResponse};
use queen_kafka_wire::request::{Header, Request, SERVED};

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

pub(crate) fn api_versions(version: i16, request: &Request) -> ApiVersionsResponse {
    let versions = SERVED.iter().map(|api| {
        let (min, max) = api.advertised().into_inner();
        ApiVersion::default().with_api_key(api.key).with_min_version(min).with_max_version(max)
    });
    let code = if matches!(request, Request::NewerApiVersions) {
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
    (request, epochs): (Request, &[i32]),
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
        Request::ApiVersions | Request::NewerApiVersions => {
            respond!(api_versions(version, &request))
        }
        Request::Fetch(request) => {
            let (body, share) = fetch::handle(call, request, fetches, &mut held).await;
            Response::within(header, &body, share)
        }
        Request::ListOffsets(request) => {
            let body = list_offsets::handle(call, request, version).await;
            if version < 1 {
                old_versions::list_offsets(header, &body, budget)
            } else {
                respond!(body)
            }
        }
        Request::OffsetForLeaderEpoch(topics) => {
            respond!(list_offsets::for_leader_epoch(call, topics).await)
        }
        Request::Metadata(request, ids) => respond!(metadata::handle(call, request, &ids).await?),
        Request::FindCoordinator { key, key_type } => {
            respond!(find_coordinator::one(call, &key, key_type))
        }
        Request::FindCoordinators { keys, key_type } => {
            respond!(find_coordinator::batch(call, &keys, key_type))
        }
        // The library cannot encode the oldest versions of these two, whose responses are the same.
        Request::OffsetCommit(request) => {
            let header = Header { version: version.max(2), ..header.clone() };
            let body = offsets::commit(call, request, epochs).await;
            Response::new(&header, &body, &call.server.budgets.responses)
        }
        Request::OffsetFetch(request) => {
            let header = Header { version: version.max(1), ..header.clone() };
            let body = offsets::fetch(call, request).await;
            Response::new(&header, &body, &call.server.budgets.responses)
        }
        Request::OffsetFetches(requests) => respond!(offsets::fetch_batch(call, requests).await),
        Request::OffsetDelete { group, topics } => {
            respond!(offsets::delete(call, &group, topics).await)
        }
        Request::JoinGroup(request) => {
            respond!(membership::join(call, &header.client_id, request).await)
        }
        Request::SyncGroup(request, protocol) => {
            respond!(membership::sync(call, request, protocol).await)
        }
        Request::Heartbeat(member) => respond!(membership::heartbeat(call, &member).await),
        Request::LeaveGroup { group, members } => {
            respond!(membership::leave(call, &group, members, version).await)
        }
        Request::DescribeGroups(names) => {
            respond!(group_admin::describe(call, names, version).await)
        }
        Request::ListGroups { states, types } => {
            respond!(group_admin::list(call, &states, &types).await)
        }
        Request::DeleteGroups(names) => respond!(group_admin::delete(call, names).await),
        Request::CreateTopics(request) => {
            let body = topic_admin::create(call, request, version).await;
            if version < 2 {
                old_versions::create_topics(header, &body, budget)
            } else {
                respond!(body)
            }
        }
        Request::DeleteTopics(names, ids) => {
            let body = topic_admin::delete(call, names, &ids).await;
            if version < 1 {
                old_versions::delete_topics(header, &body, budget)
            } else {
                respond!(body)
            }
        }
        Request::DeleteRecords(topics) => {
            respond!(crate::delete_records::handle(call, topics).await)
        }
        Request::CreatePartitions(request) => respond!(topic_admin::grow(call, request).await),
        Request::DescribeConfigs(request) => {
            let body = configs::describe(call, request).await;
            if version < 1 {
                old_versions::describe_configs(header, &body, budget)
            } else {
                respond!(body)
            }
        }
        Request::ReplaceConfigs(request) => respond!(configs::replace(call, request).await),
        Request::DescribeCluster { endpoint_type } => {
            respond!(cluster_admin::describe(call, endpoint_type))
        }
        Request::DescribeAcls => Response::new(&since_one(), &cluster_admin::acls(), budget),
        Request::DescribeLogDirs(topics) => {
            Response::new(&since_one(), &cluster_admin::log_dirs(call, topics).await, budget)
        }
        Request::ListPartitionReassignments => respond!(cluster_admin::reassignments()),
        Request::AlterConfigs(request) => respond!(configs::alter(call, request).await),
        Request::InitProducerId(request) => {
            respond!(transactions::init(call, request, version).await)
        }
        Request::AddPartitionsToTxn(producer, topics) => {
            respond!(transactions::add_partitions(call, &producer, topics, version).await)
        }
        Request::AddOffsetsToTxn(producer, group) => {
            respond!(transactions::add_offsets(call, &producer, &group, version).await)
        }
        Request::TxnOffsetCommit(producer, commit) => {
            respond!(transactions::commit_offsets(call, &producer, (commit, epochs), version).await)
        }
        Request::EndTxn(producer, commits) => {
            respond!(transactions::end(call, &producer, commits, version).await)
        }
        Request::ListTransactions(request) => {
            respond!(transaction_admin::list(call, &request).await)
        }
        Request::DescribeTransactions(ids) => {
            respond!(transaction_admin::describe(call, ids).await)
        }
        Request::DescribeProducers(topics) => {
            respond!(transaction_admin::producers(call, topics).await)
        }
        Request::SaslHandshake(_) if call.server.security.authenticator.is_none() => {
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
