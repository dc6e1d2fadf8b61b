//! Checks that a follower can reach the leader's HTTP port, so that `/health` shows a broken path before a request needs it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use hyper::{Method, Request, Uri};
use queen_http_core::peers::{Peers, Progress, cause};
use tokio::time::{Instant, sleep, timeout};

use crate::app::App;

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval after a failure.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Longer than a connect may take, so that its own error is the one reported.
const RESPONSE_MAX: Duration = Duration::from_secs(3);

/// Succeeds on any response, whatever its status.
async fn probe(peers: &Peers, address: &str) -> Result<(), String> {
    let mut request = Request::new(Progress::new().upload(Bytes::new()));
    let uri = format!("http://{address}/health").parse::<Uri>();
    *request.uri_mut() = uri.map_err(|error| format!("invalid address {address}: {error}"))?;
    *request.method_mut() = Method::HEAD;
    timeout(RESPONSE_MAX, peers.request(request))
        .await
        .map_err(|_| format!("{address} did not respond within {RESPONSE_MAX:?}"))?
        .map(drop)
        .map_err(|error| format!("{address}: {}", cause(&error)))
}

impl App {
    /// Probes the leader of each Raft group, and reports the results to its broker. Call it once the gate is open.
    ///
    /// The future completes at once on a single node.
    pub async fn probe_leaders(&self) {
        let count = self.gate.all().map_or(0, <[_]>::len);
        join_all((0..count).map(|group| self.probe_leader(group))).await;
    }

    async fn probe_leader(&self, group: usize) {
        let (Ok(api), Some(state)) = (self.gate.group(group), self.gate.state(group)) else {
            return;
        };
        if !api.cluster.health().is_clustered {
            return;
        }
        // A response to a forwarded request proves the path too, so an overloaded leader is not taken for unreachable.
        let has_forwarded = || state.has_forwarded.swap(false, Ordering::Relaxed);
        let mut interval = INTERVAL;
        loop {
            sleep(std::mem::replace(&mut interval, INTERVAL)).await;
            let Some(address) = &api.cluster.leader_address() else { continue };
            let began = Instant::now();
            let probed = if has_forwarded() { Ok(()) } else { probe(&self.peers, address).await };
            let result = probed.or_else(|error| if has_forwarded() { Ok(()) } else { Err(error) });
            if result.is_err() {
                interval = RETRY_INTERVAL;
            }
            api.cluster.leader_probed(address, began.elapsed(), result);
        }
    }
}
