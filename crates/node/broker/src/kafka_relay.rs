//! Requests that a follower's Kafka listener sends to the leader's. The broker does not read them.
//!
//! ```text
//! request  = PREFIX | bytes
//! response = bytes; none if no listener took the request
//! ```

use std::time::Duration;

use queen_api::CallError;
use queen_raft::NotRun;
use tokio::sync::oneshot;

use crate::shared::Shared;

/// No forwarded push has that many parts.
pub(crate) const PREFIX: &[u8] = b"\xfe\xff\xff\xfekafka";

pub(crate) async fn forward(
    shared: &Shared,
    request: &[u8],
    limit: Duration,
) -> Result<Vec<u8>, CallError> {
    let cluster = shared.node.lifecycle.cluster.get();
    let sent = cluster.ok_or(CallError::NoLeader)?.errand([PREFIX, request].concat().into());
    match tokio::time::timeout(limit, sent).await {
        Ok(Ok(response)) if !response.is_empty() => Ok(response.to_vec()),
        Ok(Ok(_) | Err(NotRun::Unsent(_))) => Err(CallError::NoLeader),
        Ok(Err(NotRun::Unknown(_))) => Err(CallError::LeadLost),
        Err(_) => Err(CallError::Timeout(limit)),
    }
}

pub(crate) async fn respond(shared: Option<&Shared>, request: Vec<u8>) -> Vec<u8> {
    let (reply, response) = oneshot::channel();
    match shared.and_then(|shared| shared.node.lifecycle.kafka.get()) {
        Some(listener) if listener.try_send((request, reply)).is_ok() => {
            response.await.unwrap_or_default()
        }
        _ => Vec::new(),
    }
}
