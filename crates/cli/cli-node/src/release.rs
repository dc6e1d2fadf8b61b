//! Refuses a node that is older than 0.9.0. Such a node ignores some fields, and would for example
//! delete all dead letters in place of those of one batch.

use queen_client::{Error, ErrorKind};
use serde_json::Value;

/// The `raft.kinds` of release 0.9.0.
const KINDS_MIN: u64 = 15;
/// The cluster version from which the broker enqueues jobs, and keeps their checkpoints for a replay.
pub const ENQUEUE_VERSION: u64 = 15;
/// The code of the refusal.
pub(crate) const TOO_OLD: &str = "cluster_version";

/// Whether a response to `/health`, of any status, has a version. It fails if that is too old.
pub(crate) fn shows_version(url: &str, health: &[u8]) -> Result<bool, Error> {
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
    let mut error = Error::new(ErrorKind::Invalid, text);
    error.code = Some(TOO_OLD.to_owned());
    Err(error)
}

pub(crate) fn cluster_version(health: &[u8]) -> Option<u64> {
    let health: Value = serde_json::from_slice(health).unwrap_or_default();
    health.pointer("/raft/clusterVersion").and_then(Value::as_u64)
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use queen_terminal::failure::Failure;
    use queen_testkit::relay::{Action, Relay};
    use serde_json::json;

    use crate::{Call, Connection, Node};

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        connection: Connection,
    }

    /// A node that gives this response to `/health`, and accepts everything else.
    fn mock(status: u16, health: serde_json::Value) -> (Relay, Connection) {
        let relay = Relay::start(([127, 0, 0, 1], 1).into()).unwrap();
        relay.on("/health", 1..=100, Action::Respond(status, health));
        relay.on("/api", 1..=100, Action::Respond(200, json!({})));
        let connection = Flags::parse_from(["queen", "--url", &relay.url()]).connection;
        (relay, connection)
    }

    fn pause() -> Call {
        Call::bare_post(&["api", "v1", "pause"])
    }

    #[test]
    fn an_old_node_gets_only_the_commands_of_an_upgrade() {
        for status in [200, 503] {
            let (relay, flags) = mock(status, json!({"version": "0.8.0", "raft": {"kinds": 14}}));
            let node = Node::new(&flags).unwrap();
            for error in [node.call(&pause()).err(), node.stream(&pause()).err()] {
                let error = error.unwrap();
                assert!(error.text.contains("0.8.0 (cluster version 14): upgrade"), "{error:?}");
                assert!(!error.is_passing);
            }
            assert!(relay.seen("/api").is_empty());
            Node::of_any_release(&flags).unwrap().call(&pause()).unwrap();
        }
    }

    #[test]
    fn a_node_is_asked_once_and_only_a_scope_needs_its_version() {
        for (status, health) in [(503, json!({"raft": {"kinds": 15}})), (404, json!("<html>"))] {
            let (relay, flags) = mock(status, health);
            let node = Node::new(&flags).unwrap();
            for _ in 0..3 {
                node.call(&pause()).unwrap();
            }
            assert_eq!(relay.seen("/health").len(), 1);
            let required = node.require_version("--key");
            let is_refused =
                matches!(required, Err(Failure::Said(it)) if it.contains("shows none"));
            assert_eq!(is_refused, status == 404);
        }
    }
}
