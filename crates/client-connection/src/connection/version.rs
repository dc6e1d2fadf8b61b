//! Refuses a node that is older than 0.9.0, which would ignore some fields (rule R12).

use std::sync::atomic::Ordering::Relaxed;

use serde_json::Value;

use super::{Connection, Mode};
use crate::clock::Moment;
use crate::error::{Error, ErrorKind};
use crate::lock;
use crate::transport::{Attempt, Reported, Request, VersionCheck};

/// The `raft.kinds` of release 0.9.0.
const KINDS_MIN: u64 = 15;
/// The cluster version from which the broker enqueues and reads jobs.
pub const ENQUEUE_VERSION: u64 = 15;
const TOO_OLD: &str = "cluster_version";

impl Connection {
    /// Precedes a request whose fields need this cluster version (rule D8).
    pub async fn require(&self, version: u64) -> Result<(), Error> {
        self.require_until(version, self.deadline()).await
    }

    /// As [`Connection::require`], with a deadline.
    pub async fn require_until(&self, version: u64, deadline: Moment) -> Result<(), Error> {
        if self.cluster_version.load(Relaxed) < version {
            let health: Value =
                Box::pin(self.call_until(deadline, &Request::health(), |_| true)).await?;
            let seen = cluster_version(&health);
            self.cluster_version.fetch_max(seen, Relaxed);
            if seen < version {
                let text = format!("this call needs cluster version {version}: upgrade every node");
                return Err(Error::invalid(text).with_code(TOO_OLD));
            }
        }
        Ok(())
    }

    /// Remembers the cluster version in a response to `/health`, if it has one.
    pub(super) fn record_version(&self, health: &[u8]) {
        if let Ok(health) = serde_json::from_slice(health) {
            self.cluster_version.fetch_max(cluster_version(&health), Relaxed);
        }
    }

    /// Whether the node has yet to pass this check.
    pub(super) fn needs_check(&self, index: usize, check: VersionCheck) -> bool {
        lock(&self.route).nodes.get(index).is_some_and(|node| node.passed_check < check)
    }

    pub(super) fn record_check(&self, index: usize, check: VersionCheck) {
        if let Some(node) = lock(&self.route).nodes.get_mut(index) {
            node.passed_check = node.passed_check.max(check);
        }
    }

    /// Reads the node's `/health`, and succeeds if the attempt may be sent.
    pub(super) async fn check_version(
        &self,
        index: usize,
        attempt: Attempt<'_>,
        mode: Mode,
    ) -> Result<(), Error> {
        let url = attempt.url;
        let is_strict = attempt.request.version_check == VersionCheck::Strict;
        let timeout_at = Moment::now().plus(attempt.timeout);
        let reported = Reported::default();
        let health = Attempt { request: &Request::health(), reported: &reported, ..attempt };
        let body = match self.send_watched(index, health, mode).await {
            Ok(body) => body,
            Err(error) => {
                let is_unauthorized = error.status == Some(401);
                // A proxy can refuse a path by closing the connection.
                let is_cut_off = error.may_have_taken_effect
                    && !timeout_at.has_passed()
                    && !reported.is_left.into_inner();
                let is_fatal = match error.status {
                    Some(_) => is_strict && is_unauthorized,
                    None => is_strict || !is_cut_off,
                };
                if is_fatal {
                    return Err(Error { may_have_taken_effect: false, ..error });
                }
                // A node that does not serve responds 503, with the same fields.
                reported.refusal_body.into_inner().unwrap_or_default()
            }
        };
        if shows_version(url, &body)? {
            self.record_check(index, VersionCheck::Strict);
            self.record_version(&body);
        } else if is_strict {
            let text = format!("this call needs the broker's version, but {url}/health shows none");
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        Ok(())
    }
}

fn cluster_version(health: &Value) -> u64 {
    health.pointer("/raft/clusterVersion").and_then(Value::as_u64).unwrap_or(0)
}

/// Whether a response to `/health` has a version. It fails if that is too old.
fn shows_version(url: &str, health: &[u8]) -> Result<bool, Error> {
    let Ok(health) = serde_json::from_slice::<Value>(health) else { return Ok(false) };
    let Some(kinds) = health.pointer("/raft/kinds").and_then(Value::as_u64) else {
        return Ok(false);
    };
    if kinds >= KINDS_MIN {
        return Ok(true);
    }
    let release = health.get("version").and_then(Value::as_str).unwrap_or("unknown");
    let text = format!(
        "{url} runs release {release} (cluster version {kinds}): \
         upgrade the broker to 0.9.0 or later"
    );
    Err(Error::invalid(text).with_code(TOO_OLD))
}
