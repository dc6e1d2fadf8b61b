//! `--key` and `--prefix` on every command, `queen keys`, the counters of a queue, and advice about groups.

use serde_json::{Value, json};

use super::Fresh;
use crate::client::rows;
use crate::cluster::trio::eventually;

const PARTITIONS: [&str; 4] = ["acme", "acme/1", "acme2/1", "globex/1"];

impl Fresh {
    /// The queue `q`, with two messages in each of [`PARTITIONS`].
    fn with_keys() -> Self {
        let rig = Self::new(&[]);
        rig.cli("queue create q").printed();
        rig.cli("limits set q --separator /").printed();
        for partition in PARTITIONS {
            rig.push("q", partition, &["1", "2"]);
        }
        rig
    }

    /// Takes the next message of a partition for the group `g`, and acknowledges it with these fields.
    pub(super) fn settle(&self, partition: &str, mut ack: Value) {
        let partition = partition.replace('/', "%2F");
        let path = format!(
            "/api/v1/pop/queue/q/partition/{partition}?consumerGroup=g&subscriptionMode=all&batch=1"
        );
        let message = &self.node.get(&path)["messages"][0];
        for field in ["transactionId", "partitionId", "leaseId", "consumerGroup"] {
            ack[field] = message[field].clone();
        }
        assert_eq!(self.node.post("/api/v1/ack", &ack)[0]["success"], true);
    }

    fn key_names(&self, line: &str) -> Vec<String> {
        let listed: Value = serde_json::from_str(&self.cli(&format!("{line} --json")).out).unwrap();
        rows(&listed).map(|row| row["key"].as_str().unwrap().to_owned()).collect()
    }

    fn counter(&self, name: &str, labels: &str) -> Option<f64> {
        self.node.metric(&format!(r#"queen_queue_{name}_messages_total{{queue="q"{labels}}}"#))
    }
}

#[test]
fn a_key_selects_its_own_partitions_on_every_command() {
    let rig = Fresh::with_keys();
    for partition in PARTITIONS {
        rig.settle(partition, json!({"status": "dlq"}));
    }
    let home = tempfile::tempdir().unwrap();
    let backup = home.path().join("b.tar").display().to_string();
    rig.cli(&format!("backup --to {backup}")).printed();
    let from_backup = format!("export q --backup {backup}");
    for line in ["lag q", "dlq q", "search 2 --queue q", "export q", &from_backup] {
        let out = rig.cli(&format!("{line} --key acme")).out;
        assert!(
            out.contains("acme/1") && !out.contains("acme2") && !out.contains("globex"),
            "{line}: {out}"
        );
        assert!(out.replace("acme/1", "").contains("acme"), "{line}: {out}");
        assert!(rig.cli(&format!("{line} --prefix acme")).out.contains("acme2/1"), "{line}");
    }
    assert!(rig.cli("dlq redrive q --key acme --yes").printed().starts_with("replayed 2,"));
    assert_eq!(rig.cli("dlq purge q --key acme2 --yes").printed(), "deleted 1\n");
    assert!(rig.cli("purge q --key acme --yes").printed().ends_with("in 2 partitions\n"));
}

#[test]
fn a_scope_that_is_probably_a_mistake_says_so() {
    let rig = Fresh::with_keys();
    let wide = rig.cli("purge q --prefix acme --dry-run");
    assert!(wide.warned("every key that starts with").contains("(keys acme, acme2)"));
    assert!(rig.cli("erase q --key acme").failed().contains("of queue q (key acme), for all"));
    rig.cli("purge q --prefix acme/* --dry-run").warned("a prefix is not a pattern");
    rig.cli("pause q --partition acme").warned("for all partitions of that key, use key");
    rig.cli("pause q --key acmee").warned("no partition of key acmee");
    assert!(!rig.cli("pauses q --key acme").printed().contains("acmee"));
    assert!(rig.cli("pause q --key acme/1").failed().contains("contains the queue's separator"));
    assert!(rig.cli("unblock q --group g --key acme dlq").failed().contains("one partition"));
    rig.push("plain", "acme/1", &["1"]);
    for line in ["lag", "pause", "dlq", "purge --yes", "erase --yes", "export"] {
        let refused = rig.cli(&format!("{line} plain --key acme"));
        assert!(refused.failed().contains("with partition or partitionPrefix"), "{line}");
        assert!(refused.failed().contains("queen limits set QUEUE --separator /"), "{line}");
    }
}

#[test]
fn a_pause_keeps_its_partitions_through_a_restart_and_another_separator() {
    let rig = Fresh::with_keys();
    rig.cli("pause q --key acme").printed();
    rig.cli("pause q --prefix globex/").printed();
    rig.cli("limits set q --separator :").warned("the separator was");
    let rig = Fresh { node: rig.node.restarted(&[]) };
    rig.push("q", "acme/later", &["1"]);
    let popped = || {
        rig.node.get("/api/v1/pop/queue/q?partitions=9&batch=99&autoAck=true")["messages"].take()
    };
    assert!(rows(&popped()).map(|it| &it["partition"]).eq(["acme2/1"; 2].map(Value::from).iter()));
    assert!(rig.cli("resume q --partition acme/1").said.contains("key acme of queue q is paused"));
    assert_eq!(
        rig.cli("resume q --key acme").printed(),
        "ended the pause of key acme of queue q\n"
    );
    assert_eq!(rows(&popped()).len(), 5);
}

#[test]
fn an_erasure_removes_only_the_pauses_inside_its_scope() {
    let rig = Fresh::with_keys();
    for scope in
        ["--key acme", "--partition acme/1", "--prefix acme/2", "--prefix acm", "--key acme2"]
    {
        assert_eq!(rig.cli(&format!("pause q {scope}")).code, Some(0));
    }
    rig.cli("erase q --key acme --yes").warned("erasing");
    eventually(|| rig.cli("pauses").printed().lines().count() == 3);
    let left = rig.cli("pauses").out;
    assert!(left.contains("(prefix acm)") && left.contains("(key acme2)"), "{left}");
}

#[test]
fn unblocking_a_drained_partition_ends_the_delay_of_its_key() {
    let rig = Fresh::with_keys();
    for _ in 0..2 {
        rig.settle("acme", json!({}));
    }
    rig.settle("acme/1", json!({"status": "retry", "delayMs": 3_600_000, "delayKey": true}));
    rig.push("q", "acme/2", &["1"]);
    assert!(rig.cli("lag q --key acme").printed().contains("key_delayed"));
    rig.cli("unblock q --group g --partition acme retry").printed();
    rig.settle("acme/2", json!({}));
    rig.cli("unblock q --group g --partition acme retry").failed();
}

#[test]
fn keys_are_sorted_searched_and_paged() {
    let rig = Fresh::with_keys();
    rig.cli("queue configure q --retry-limit 0 --set onRetriesExhausted=hold").printed();
    rig.push("q", "acme2/2", &["1"; 5]);
    rig.settle("globex/1", json!({"status": "failed", "error": "declined"}));
    assert_eq!(rig.key_names("keys")[0], "globex");
    assert_eq!(rig.key_names("keys q --sort backlog"), ["acme2", "acme", "globex"]);
    assert_eq!(rig.key_names("keys --search ACME --sort key"), ["acme", "acme2"]);
    assert_eq!(rig.key_names("keys --sort key --limit 1 --offset 1"), ["acme2"]);
    rig.cli("keys --limit 2").warned("continue with --offset 2");
    assert!(rig.cli("keys q --key globex").printed().ends_with("Last error: declined\n"));
}

#[test]
fn refused_pushes_are_counted_apart_and_logged_once() {
    let rig = Fresh::with_keys();
    rig.cli("limits set q --key acme --max-backlog 4").printed();
    let push =
        json!({"items": vec![json!({"queue": "q", "partition": "acme/9", "payload": 1}); 10]});
    for _ in 0..10 {
        assert_eq!(rig.node.call("POST", "/api/v1/push", &push.to_string()).0, 429);
    }
    for status in ["completed", "dlq"] {
        rig.settle("globex/1", json!({"status": status}));
    }
    rig.settle("acme2/1", json!({"status": "failed"}));
    let names = ["pushed", "delivered", "completed", "failed", "dead_lettered"];
    assert_eq!(names.map(|name| rig.counter(name, "")), [8.0, 3.0, 1.0, 2.0, 1.0].map(Some));
    assert_eq!(rig.counter("refused", r#",reason="backlog_full""#), Some(100.0));
    let log = rig.node.stop();
    assert!(
        (1..10).contains(&log.matches("push refused").count()) && log.contains("acme/9"),
        "{log}"
    );
}

#[test]
fn a_limit_or_a_pause_explains_the_wait_of_a_group_that_polls() {
    let rig = Fresh::with_keys();
    let wait = |name: &str, group: &str| {
        rig.node.metric(&format!(r#"queen_group_{name}_wait_seconds{{queue="q",group="{group}"}}"#))
    };
    rig.cli("limits set q --group g --per-key --rate 0.001").warned("no consumer group");
    rig.cli("pause q --key acme").printed();
    for partition in ["acme2/1", "globex/1"] {
        rig.settle(partition, json!({}));
    }
    let pop = |group| {
        rig.node.call(
            "GET",
            &format!("/api/v1/pop/queue/q?subscriptionMode=all&batch=1&{group}"),
            "",
        )
    };
    pop("consumerGroup=slow");
    eventually(|| {
        pop("consumerGroup=g");
        wait("oldest", "g") >= Some(2.0) && wait("unexplained", "slow") >= Some(2.0)
    });
    assert_eq!(wait("unexplained", "g"), Some(0.0));
    // The next process has seen no consumer of the group.
    let node = rig.node.restarted(&[]);
    eventually(|| node.metric(r#"queen_group_oldest_wait_seconds{queue="q",group="g"}"#).is_some());
    assert_eq!(node.metric(r#"queen_group_unexplained_wait_seconds{queue="q",group="g"}"#), None);
}

#[test]
fn nothing_advises_deleting_a_group_that_polls_and_its_deletion_counts_the_repeats() {
    let rig = Fresh::with_keys();
    rig.cli("queue configure q --completed-retention 1s --yes").printed();
    rig.node.get("/api/v1/pop/queue/q?consumerGroup=idle&subscriptionMode=all&batch=1");
    for partition in ["acme", "acme", "acme/1"] {
        rig.settle(partition, json!({}));
    }
    let usage = rig.cli("usage").out;
    assert!(
        usage.contains("queen group info --queue=q") && !usage.contains("group delete"),
        "{usage}"
    );
    rig.cli("queue configure q --completed-retention 0").printed();
    let asked = rig.cli("group delete g");
    assert!(
        asked.failed().contains("it is polling")
            && asked.said.contains("up to 3 messages could run again")
    );
    assert!(
        rig.cli("group seek g q --to start --partition acme").failed().contains("up to 2 messages")
    );
    assert!(rig.cli("group seek g q --to 1h").failed().contains("up to 3 messages"));
    assert!(rig.cli("group seek g q --to end").failed().contains("no message would run again"));
}

#[test]
fn a_row_says_that_it_is_at_its_cap_and_that_other_groups_wait() {
    let rig = Fresh::with_keys();
    rig.cli("limits set q --key globex --max-backlog 2").printed();
    rig.settle("acme/1", json!({"status": "completed"}));
    let row = || rig.cli("keys q --key globex --json").json()[0]["explanation"].to_string();
    for group in ["a", "b"] {
        rig.cli(&format!("pop q --group {group} --from start")).warned("");
    }
    assert!(row().contains("at its cap") && row().contains("Other groups"), "{}", row());
}

#[test]
fn a_limit_excuses_neither_a_leased_message_nor_another_key() {
    let rig = Fresh::with_keys();
    let wait = |name: &str, group: &str| {
        rig.node.metric(&format!(r#"queen_group_{name}_wait_seconds{{queue="q",group="{group}"}}"#))
    };
    // The group `hung` leases all that its limit allows.
    rig.cli("limits set q --group hung --max-in-flight 1").warned("no consumer group");
    rig.node.get("/api/v1/pop/queue/q?consumerGroup=hung&subscriptionMode=all&leaseSeconds=600");
    // The group `g` uses up the rate of the oldest key, and ignores the others.
    rig.cli("limits set q --group g --per-key --rate 0.001").warned("no consumer group");
    rig.node.get("/api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all&batch=1&autoAck=true");
    eventually(|| {
        rig.node.call("GET", "/api/v1/pop/queue/q/partition/acme?consumerGroup=g", "");
        ["hung", "g"].iter().all(|group| wait("unexplained", group) >= Some(1.0))
    });
    assert_eq!(rig.key_names("keys q --group g"), ["acme2", "globex", "acme"]);
}

#[test]
fn paused_keys_are_listed_after_a_key_that_is_not_served() {
    let rig = Fresh::with_keys();
    for key in ["acme", "acme2"] {
        rig.cli(&format!("pause q --key {key}")).printed();
    }
    assert_eq!(rig.key_names("keys --limit 1"), ["globex"], "without any group");
    rig.node.get("/api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all&batch=1&autoAck=true");
    assert_eq!(rig.key_names("keys --limit 1"), ["globex"]);
    assert!(rig.cli("lag --limit 1").out.contains("globex/1"));
}

#[test]
fn a_rolled_back_transaction_counts_only_against_the_full_cap() {
    let rig = Fresh::with_keys();
    rig.cli("limits set q --key acme --max-backlog 5").printed();
    let items = [("other", "acme/1"), ("q", "globex/1"), ("q", "acme/1"), ("q", "acme/2")]
        .map(|(queue, partition)| json!({"queue": queue, "partition": partition, "payload": 1}));
    let body = json!({"operations": [{"type": "push", "items": items}]}).to_string();
    let refused = || {
        rig.node.call("POST", "/api/v1/transaction", &body);
        rig.counter("refused", r#",reason="backlog_full""#)
    };
    assert_eq!(refused(), Some(2.0));
    assert_eq!(rig.cli("keys q --key globex --json").json()[0]["needsAttention"], false);
    rig.cli("limits set q --max-backlog 8").printed();
    rig.cli("limits set q --key acme --max-backlog 50").printed();
    assert_eq!(refused(), Some(5.0));
    let other = r#"queen_queue_refused_messages_total{queue="other",reason="backlog_full"}"#;
    assert_eq!(rig.node.metric(other), None);
}

#[test]
fn the_paused_key_that_fills_the_cap_of_its_queue_is_named() {
    let rig = Fresh::with_keys();
    rig.cli("pause q --key acme").printed();
    rig.cli("limits set q --max-backlog 9").printed();
    let item = json!({"queue": "q", "partition": "globex/1", "payload": 1});
    let push = json!({"items": [item, item]}).to_string();
    assert_eq!(rig.node.call("POST", "/api/v1/push", &push).0, 429);
    let listed = rig.cli("keys --json").json();
    let marks =
        rows(&listed).map(|it| json!([it["key"], it["needsAttention"], it["queueFilledBy"]]));
    let expected =
        json!([["acme", true, "acme"], ["globex", true, "acme"], ["acme2", false, null]]);
    assert_eq!(marks.collect::<Value>(), expected);
    assert!(rig.cli("keys q --key globex").out.contains(r#"key "acme" fills the queue's cap"#));
}

#[test]
fn the_key_with_the_largest_share_of_the_workers_comes_first() {
    let rig = Fresh::with_keys();
    rig.settle("globex/1", json!({}));
    let listed = rig.cli("keys --sort share");
    let first: Vec<_> = listed.printed().lines().nth(1).unwrap().split_whitespace().collect();
    let has_figures = |cells: &[&str]| cells[0] == "100.0%" && cells[1].ends_with('s');
    assert!(first[1] == "globex" && first.windows(2).any(has_figures), "{first:?}");
}

#[test]
fn spread_jobs_without_a_key_get_a_warning_only_beside_real_keys() {
    let rig = Fresh::with_keys();
    rig.push("q", "acme/spread-1", &["1"]);
    rig.push("keyless", "spread-1", &["1"]);
    rig.cli("limits set keyless --separator /").printed();
    rig.cli("keys").printed();
    rig.push("q", "spread-1", &["1"]);
    let warning = "queue q has spread jobs without a key";
    rig.cli("keys").warned(warning);
    assert!(rig.cli("check").out.contains(warning));
}
