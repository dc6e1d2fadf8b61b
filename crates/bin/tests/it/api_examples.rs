//! Replays the examples of the API reference (`crates/http/http/src/openapi/examples/`) against a real node.
//!
//! A response must have the documented status, fields and values. Only generated IDs, times and [`VOLATILE`] values may differ.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::client::Client;
use crate::cluster::trio::{Trio, wait_healthy};
use crate::program::Program;

/// Paths in a response whose values depend on timing, the host or the build. Only their types are compared.
const VOLATILE: &[&str] = &[
    ".bytes",
    ".findings.effect",
    ".groups.secondsSincePoll",
    ".keys.oldestWaitSeconds",
    ".lag.time.avg",
    ".lag.time.max",
    ".lag.time.median",
    ".lag.time.min",
    ".membership.committedIndex",
    ".membership.lastLogIndex",
    ".membership.members.http",
    ".membership.members.lag",
    ".membership.members.matched",
    ".membership.members.raft",
    ".membership.members.report.clockOffsetMs",
    ".membership.members.report.diskFreeBytes",
    ".membership.members.report.diskUsedPct",
    ".membership.members.report.syncUs",
    ".membership.membershipIndex",
    ".membership.term",
    ".observedSeconds",
    ".partitions.lagSeconds",
    ".queues.retainedBytes",
    ".raft.applied",
    ".raft.clusterVersion",
    ".raft.commit",
    ".raft.kinds",
    ".statsAge",
    ".workersKnown",
];

/// Maps the generated IDs of a transcript to the IDs of this run.
#[derive(Default)]
struct Ids(BTreeMap<String, String>);

impl Ids {
    fn substitute(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, (shown, actual)| text.replace(shown, actual))
    }

    /// Compares a documented value with the actual one, and records new IDs.
    ///
    /// Errors: the path of the first difference.
    fn compare(&mut self, path: &str, shown: &Value, actual: &Value) -> Result<(), String> {
        let is_same = match (shown, actual) {
            (Value::Object(shown), Value::Object(actual)) if shown.keys().eq(actual.keys()) => {
                return shown.iter().try_for_each(|(name, value)| {
                    self.compare(&format!("{path}.{name}"), value, &actual[name])
                });
            }
            (Value::Array(shown), Value::Array(actual)) if shown.len() == actual.len() => {
                let mut pairs = shown.iter().zip(actual);
                return pairs.try_for_each(|(shown, actual)| self.compare(path, shown, actual));
            }
            _ if VOLATILE.contains(&path) => {
                std::mem::discriminant(shown) == std::mem::discriminant(actual)
            }
            // The version of the program. The version of a key is a number.
            (Value::String(_), Value::String(_)) if path == ".version" => true,
            (Value::String(shown), Value::String(actual)) if is_time(shown) => {
                masked(shown) == masked(actual)
            }
            (Value::String(shown), Value::String(actual)) => {
                if is_generated_id(shown) && is_generated_id(actual) {
                    self.0.entry(shown.clone()).or_insert_with(|| actual.clone());
                }
                self.substitute(shown) == *actual
            }
            _ => shown == actual,
        };
        if is_same { Ok(()) } else { Err(path.to_owned()) }
    }
}

/// The text with every digit replaced by 0. A fraction becomes one digit, because some routes drop its trailing zeros.
fn masked(text: &str) -> String {
    let zeros = text.replace(|letter: char| letter.is_ascii_digit(), "0");
    match zeros.split_once('.') {
        Some((whole, rest)) => format!("{whole}.0{}", rest.trim_start_matches('0')),
        None => zeros,
    }
}

fn is_time(text: &str) -> bool {
    masked(text).starts_with("0000-00-00T")
}

/// A UUID, or the ID of an ephemeral message.
fn is_generated_id(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) || text.starts_with("e:")
}

#[test]
fn the_examples_match_a_real_node() {
    for (tag, examples) in queen_http::api_transcripts() {
        // The cluster routes need a cluster, here of one member.
        let (mut cluster, single) = (
            Trio::of_size(1, &[]),
            (tag != "cluster").then(|| Program::fresh(&[("QUEEN_DEFAULT_PRESET", "")])),
        );
        if single.is_none() {
            cluster.restart(0);
        }
        let address =
            single.as_ref().map_or_else(|| cluster.http(0), |node| node.address().to_owned());
        wait_healthy(&address);
        let (mut client, mut ids) = (Client::new(&address), Ids::default());
        for example in examples {
            let (target, body) = (ids.substitute(example.target), ids.substitute(example.body));
            let (status, actual) = client.send(example.method, &target, &body);
            let context = format!("{tag}:\n$ {}\n{status}\n{actual}", example.command);
            assert_eq!(status, example.status, "{context}");
            assert!(client.warnings.is_empty(), "{:?} in {context}", client.warnings);
            let shown = if example.response.is_empty() { "null" } else { example.response };
            let compared = ids.compare("", &serde_json::from_str(shown).unwrap(), &actual);
            assert_eq!(compared, Ok(()), "{context}");
        }
    }
}

#[test]
fn outdated_examples_are_detected() {
    let id = |digit: &str| [8, 4, 4, 4, 12].map(|length| digit.repeat(length)).join("-");
    for (shown, actual, path) in [
        (json!({"a": 1}), json!({"a": 2}), ".a"),
        (json!({"a": 1}), json!({"a": 1, "b": 1}), ""),
        (json!({"a": [1]}), json!({"a": []}), ".a"),
        (json!({"statsAge": 0}), json!({"statsAge": null}), ".statsAge"),
        (json!("2026-01-31T10:00:00Z"), json!("2026-01-31T10:00:00.000Z"), ""),
        (json!({"a": id("1"), "b": id("1")}), json!({"a": id("2"), "b": id("3")}), ".b"),
    ] {
        assert_eq!(Ids::default().compare("", &shown, &actual), Err(path.to_owned()));
    }
}

#[test]
fn the_reference_is_written_to_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let output = crate::queen(&["api", "--markdown-dir", dir.path().to_str().unwrap()], &[]);
    assert!(output.status.success(), "{output:?}");
    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
    assert!(read("http.md").contains("(api/messages.md)"));
    assert!(read("api/messages.md").contains("curl localhost:6632/api/v1/push"));
    let whole = crate::text(&crate::queen(&["api", "--markdown"], &[]).stdout);
    assert!(whole.starts_with("# HTTP API") && whole.contains("`POST /api/v1/backup`"));
}
