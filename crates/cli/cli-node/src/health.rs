//! A node's `/health`, and the choice among the nodes of a list.

use std::sync::Arc;
use std::time::Duration;

use queen_client::Error;
use serde::Deserialize;

use super::Call;
use super::transport::Http;

/// How long a node of a list may take to respond at the start of a command.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval and the timeout of the checks of a node whose response is outstanding.
const WATCH_TIME: Duration = Duration::from_secs(4);

/// What is used of `/health`.
#[derive(Debug, Deserialize)]
pub struct Health {
    /// Why it does not serve.
    #[serde(default)]
    pub reason: Option<String>,
    /// Damage that it has met.
    #[serde(default)]
    pub damage: Option<String>,
    /// The queues whose expiry is suspended after a restore.
    #[serde(default, rename = "expirySuspended")]
    pub expiry_suspended: u64,
    status: Option<String>,
    raft: Option<RaftHealth>,
}

#[derive(Debug, Deserialize)]
struct RaftHealth {
    applied: Option<u64>,
    role: Option<String>,
    link: Option<LinkHealth>,
}

#[derive(Debug, Deserialize)]
struct LinkHealth {
    role: Option<String>,
}

impl Health {
    /// Whether the node has an empty directory and does not serve yet.
    pub fn is_waiting_to_join(&self) -> bool {
        self.status.as_deref() != Some("healthy")
            && self.raft.as_ref().is_some_and(|raft| raft.applied == Some(0))
    }
}

/// How well a node suits a command, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    Serving,
    /// A voter of a cluster that accepts writes. It may be in an election.
    NotServing,
    /// Its data can be behind the primary's.
    Standby,
    /// A node that is joining or was removed, a standby that does not serve, or no node at all.
    Other,
    Silent,
}

impl Rank {
    fn of(status: u16, body: &[u8]) -> Self {
        let raft = serde_json::from_slice::<Health>(body).ok().and_then(|health| health.raft);
        let link = raft.as_ref().and_then(|raft| raft.link.as_ref()?.role.as_deref());
        let role = raft.as_ref().and_then(|raft| raft.role.as_deref());
        match (status, link, role) {
            (200, Some("standby" | "demoted"), _) => Self::Standby,
            (200, ..) => Self::Serving,
            (_, Some("standby" | "demoted"), _) | (_, _, None | Some("learner" | "stopped")) => {
                Self::Other
            }
            _ => Self::NotServing,
        }
    }
}

/// Asks all nodes at once, and returns them best first, otherwise in their order. It does not wait for the nodes behind the
/// first one that serves, so they count as silent if they are slower.
pub(crate) async fn rank(http: Arc<Http>) -> Vec<(Rank, String)> {
    let ask = |url: &str| {
        let (http, url) = (http.with_urls(vec![url.to_owned()]).without_token(), url.to_owned());
        tokio::spawn(async move {
            let response =
                http.exchange(&url, &Call::get(&["health"]).request, PROBE_TIMEOUT).await;
            response.map_or(Rank::Silent, |it| Rank::of(it.status().as_u16(), it.body()))
        })
    };
    let asked: Vec<_> = http.urls().map(|url| (ask(url), url.to_owned())).collect();
    let mut ranked = Vec::new();
    for (task, url) in asked {
        let is_chosen = ranked.iter().any(|(rank, _)| *rank == Rank::Serving);
        let rank = if is_chosen && !task.is_finished() { None } else { task.await.ok() };
        ranked.push((rank.unwrap_or(Rank::Silent), url));
    }
    // A node that fails later is replaced by another of its cluster, even a slow one, before a standby is.
    let has_primary = ranked.iter().any(|(rank, _)| *rank == Rank::Serving);
    ranked.sort_by_key(|(rank, _)| (has_primary && *rank == Rank::Standby, *rank));
    ranked
}

/// Completes when a node does not respond to `/health` either. A frozen node keeps its connections open, and a request would
/// wait for its whole timeout.
pub(crate) async fn until_silent(http: &Http, url: &str) -> Error {
    loop {
        tokio::time::sleep(WATCH_TIME).await;
        let checked = http.exchange(url, &Call::get(&["health"]).request, WATCH_TIME).await;
        // A node that refuses new connections may be draining, and still respond.
        if let Err(error) = checked
            && error.may_have_taken_effect
        {
            return error;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_node_ranks_below_a_voter_without_a_leader() {
        let rank = |status, raft| Rank::of(status, format!(r#"{{"raft":{raft}}}"#).as_bytes());
        assert_eq!(rank(200, r#"{"role":"follower","link":{"role":"promoted"}}"#), Rank::Serving);
        assert_eq!(rank(503, r#"{"role":"candidate"}"#), Rank::NotServing);
        assert_eq!(rank(200, r#"{"role":"leader","link":{"role":"demoted"}}"#), Rank::Standby);
        assert_eq!(rank(503, r#"{"role":"learner"}"#), Rank::Other);
        assert_eq!(Rank::of(502, b"<html>"), Rank::Other);
    }
}
