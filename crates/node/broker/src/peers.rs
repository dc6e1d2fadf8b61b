//! Serves the requests that other members send to this node as their leader.

use std::sync::Weak;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use queen_raft::Errands;
use queen_service::Service;
use queen_standby::Standby;

use crate::shared::Shared;
use crate::{erasure, kafka_relay};

/// A request without a known prefix is a push.
pub(crate) struct PeerRequests(pub(crate) Weak<Shared>);

impl Errands for PeerRequests {
    fn run(&self, request: Bytes) -> BoxFuture<'static, Vec<u8>> {
        let shared = self.0.upgrade();
        Box::pin(async move {
            let shared = shared.as_deref();
            let standby = shared.and_then(|shared| shared.node.lifecycle.standby.get());
            if let Some(standby) = standby.filter(|_| Standby::is_request(&request)) {
                return standby.respond(request).await;
            }
            if let Some(request) = request.strip_prefix(kafka_relay::PREFIX) {
                return kafka_relay::respond(shared, request.to_vec()).await;
            }
            if let Some(report) = request.strip_prefix(erasure::PREFIX) {
                shared.inspect(|shared| shared.erasures.hear(report));
                return Vec::new();
            }
            Service::serve_relayed(shared.map(|shared| &*shared.service), request).await
        })
    }
}
