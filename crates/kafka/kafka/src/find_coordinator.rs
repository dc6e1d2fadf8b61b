//! `FindCoordinator`: the Raft leader coordinates every group and transaction.

use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorResponse};
use queen_access::Need;
use queen_api::kafka::transaction_key;

use crate::Address;
use crate::call::Call;
use crate::error::Code;
use crate::metadata::Cluster;
use crate::response::text;

fn find(call: &Call<'_>, cluster: &Cluster, key: &str, key_type: i8) -> Coordinator {
    let allowed = match key_type {
        0 => call.require(Need::SeeGroup(key), Code::GroupAuthorizationFailed),
        1 => call.require(
            Need::WriteKafkaRow(&transaction_key(key)),
            Code::TransactionalIdAuthorizationFailed,
        ),
        _ => Err(Code::InvalidRequest),
    };
    let leader = cluster.brokers.iter().find(|(id, _)| Some(*id) == cluster.leader);
    let found = Coordinator::default().with_key(text(key)).with_error_message(None);
    match allowed.and(leader.ok_or(Code::CoordinatorNotAvailable)) {
        Ok((id, Address { host, port })) => {
            found.with_node_id(*id).with_host(text(host)).with_port((*port).into())
        }
        Err(code) => found.with_error_code(code.code()).with_node_id(BrokerId(-1)).with_port(-1),
    }
}

/// Up to version 3.
pub(crate) fn one(call: &Call<'_>, key: &str, key_type: i8) -> FindCoordinatorResponse {
    let found = find(call, &Cluster::of(call), key, key_type);
    FindCoordinatorResponse::default()
        .with_error_code(found.error_code)
        .with_error_message(None)
        .with_node_id(found.node_id)
        .with_host(found.host)
        .with_port(found.port)
}

pub(crate) fn batch(call: &Call<'_>, keys: &[String], key_type: i8) -> FindCoordinatorResponse {
    let cluster = Cluster::of(call);
    let found = keys.iter().map(|key| find(call, &cluster, key, key_type));
    FindCoordinatorResponse::default().with_coordinators(found.collect())
}
