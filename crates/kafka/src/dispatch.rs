//! Passes each request to its handler.

use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiVersionsResponse, SaslHandshakeResponse};
use queen_api::Api;
use queen_kafka_wire::request::{APIS, Header, Request};

use crate::budget::Share;
use crate::call::Call;
use crate::error::{Closed, Code};
use crate::response::Response;
use crate::{
    configs, fetch, group_admin, list_offsets, membership, metadata, offsets, topic_admin,
    transactions,
};

pub(crate) fn api_versions(request: &Request) -> ApiVersionsResponse {
    let versions = APIS.iter().map(|api| {
        let (min, max) = api.advertised().into_inner();
        ApiVersion::default().with_api_key(api.key).with_min_version(min).with_max_version(max)
    });
    let code = if matches!(request, Request::NewerApiVersions) {
        Code::UnsupportedVersion.code()
    } else {
        0
    };
    ApiVersionsResponse::default().with_error_code(code).with_api_keys(versions.collect())
}

/// `fetches` counts the fetch requests of the connection, and `held` is the request's memory.
pub(crate) async fn handle<A: Api>(
    call: &Call<'_, A>,
    header: &Header,
    request: Request,
    fetches: usize,
    mut held: [Share; 2],
) -> Result<Response, Closed> {
    macro_rules! respond {
        ($body:expr) => {
            Response::new(header, &$body, &call.server.budgets.responses)
        };
    }
    let version = header.version;
    match request {
        Request::ApiVersions | Request::NewerApiVersions => respond!(api_versions(&request)),
        Request::Fetch(request) => {
            let (body, share) = fetch::handle(call, &request, fetches, &mut held).await;
            Response::within(header, &body, share)
        }
        Request::ListOffsets(topics) => respond!(list_offsets::handle(call, topics).await),
        Request::Metadata(request) => respond!(metadata::handle(call, request).await?),
        Request::FindCoordinator { key, key_type } => {
            respond!(metadata::find_coordinator(call, &key, key_type))
        }
        Request::OffsetCommit(request) => respond!(offsets::commit(call, request).await),
        Request::OffsetFetch(request) => respond!(offsets::fetch(call, request).await),
        Request::OffsetDelete { group, topics } => {
            respond!(offsets::delete(call, &group, topics).await)
        }
        Request::JoinGroup(request) => {
            respond!(membership::join(call, &header.client_id, request).await)
        }
        Request::SyncGroup(request) => respond!(membership::sync(call, request).await),
        Request::Heartbeat(member) => respond!(membership::heartbeat(call, &member).await),
        Request::LeaveGroup { group, members } => {
            respond!(membership::leave(call, &group, members, version).await)
        }
        Request::DescribeGroups(names) => respond!(group_admin::describe(call, names).await),
        Request::ListGroups { states } => respond!(group_admin::list(call, &states).await),
        Request::DeleteGroups(names) => respond!(group_admin::delete(call, names).await),
        Request::CreateTopics(request) => {
            respond!(topic_admin::create(call, request, version).await)
        }
        Request::DeleteTopics(names) => respond!(topic_admin::delete(call, names).await),
        Request::CreatePartitions(request) => respond!(topic_admin::grow(call, request).await),
        Request::DescribeConfigs(request) => respond!(configs::describe(call, request).await),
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
            respond!(transactions::commit_offsets(call, &producer, commit).await)
        }
        Request::EndTxn(producer, commits) => {
            respond!(transactions::end(call, &producer, commits, version).await)
        }
        Request::SaslHandshake(_) if call.server.security.authenticator.is_none() => {
            tracing::warn!(peer = %call.peer, "a Kafka client tries to log in, but JWT_ENABLED is false");
            respond!(
                SaslHandshakeResponse::default()
                    .with_error_code(Code::UnsupportedSaslMechanism.code())
            )
        }
        // The connection handles produce requests itself.
        Request::SaslHandshake(_) | Request::SaslAuthenticate(_) | Request::Produce(_) => {
            Err(Closed::because(format_args!("unexpected {} request", header.api.name)))
        }
    }
}
