//! `queen apply`.

mod random;
mod retention;

use serde_json::json;

use super::{Done, Fresh, run};
use crate::cluster::trio::eventually;
use crate::terminal::answer;

const FILE: &str = r#"
[queues.orders]
options = { preset = "recommended", leaseTime = 30, retryLimit = 3, retryJitter = 0.5, retryDelay = 1000 }
limits.perKey = { separator = "/", ratePerSecond = 5, maxBacklog = 100 }
limits.keys.acme = { ratePerSecond = 0.5, weight = 3 }
groups.audit.where = "data.amount>100"
groups.odd.where = '[["data.a b", "=", 1]]'
groups.billing = { start = "all", limits = { maxInFlight = 2 } }
groups.free = { start = "new", inheritLimits = false, limits = {} }

[queues.orders.timers."night/ly"]
cron = "0  3 * * mon"
timezone = "europe/rome"
payload = '{"n": 12345678901234567890123}'
headers = { type = "settle" }

[queues."a.b \"c\""]
"#;

impl Fresh {
    fn apply(&self, flags: &[&str], file: &str) -> Done {
        run(&self.url(), &[&["apply", "-"], flags].concat(), file.as_bytes())
    }

    /// Applies a file on a terminal, which must ask.
    fn apply_and_answer(&self, file: &str, line: &str) {
        let path = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&path, file).unwrap();
        let shown = answer(&self.url(), &["apply", path.path().to_str().unwrap()], line);
        assert!(shown.contains("Continue?"), "{shown}");
    }

    /// Pops without naming a start position, and counts the messages.
    fn received(&self, queue: &str, group: &str) -> usize {
        let path = format!("/api/v1/pop/queue/{queue}?consumerGroup={group}&batch=9&autoAck=true");
        self.node.ask("GET", &path, "").matches("transactionId").count()
    }

    fn state(&self) -> String {
        self.cli("apply --print").printed().to_owned()
    }

    fn with_file() -> Self {
        let rig = Self::new(&[]);
        assert!(rig.apply(&[], FILE).warned("").ends_with("applied 10 changes\n"));
        rig
    }
}

#[test]
fn a_second_run_changes_nothing_and_the_printed_state_reproduces_it() {
    let (rig, copy) = (Fresh::with_file(), Fresh::new(&[]));
    rig.push("implicit.queue", "p", &["1"]);
    let state = rig.state();
    for file in [FILE, &state] {
        assert_eq!(rig.apply(&["--check"], file).printed(), "nothing differs\n");
    }
    let empty = copy.state();
    assert_eq!(copy.apply(&[], &empty).printed(), "nothing differs\n");
    let checked = copy.apply(&["--check"], &state);
    assert!(
        checked.failed().contains("needs 11 changes") && checked.out.contains("new queue orders")
    );
    assert_eq!(copy.state(), empty);
    copy.apply(&[], &state).warned("");
    assert_eq!(copy.state(), state);
    assert_eq!(copy.cli("limits get orders --group free").json(), json!({}));
    assert_eq!(rig.cli("limits get orders --group billing").json()["perKey"]["ratePerSecond"], 5);
    assert!(copy.cli("timer get orders night/ly").printed().contains("12345678901234567890123"));
    assert_eq!(copy.cli("queue info orders --json").json()["options"]["retryLimit"], 3);
}

#[test]
fn whatever_the_file_omits_stays() {
    let rig = Fresh::with_file();
    let (before, due) = (rig.state(), rig.cli("timer list orders").out);
    let file = "[queues.orders]\noptions.leaseTime = 31\nlimits.keys.acme.weight = 4\ntimers.'night/ly'.payload = '7'";
    let done = rig.apply(&[], file);
    assert!(done.warned(r#"does not change the limits of the group "billing""#).starts_with("queue orders\n    leaseTime: 30 -> 31\nlimits of queue orders\n    keys.acme.weight: 3 -> 4\n"));
    let expected =
        before.replace("leaseTime = 30", "leaseTime = 31").replacen("weight = 3", "weight = 4", 1);
    assert_eq!(rig.state(), expected.replace(r#"'{"n": 12345678901234567890123}'"#, r#""7""#));
    assert_eq!(rig.cli("timer list orders").out, due);
}

#[test]
fn a_change_that_can_lose_or_repeat_messages_needs_a_confirmation() {
    let rig = Fresh::with_file();
    rig.cli("timer set orders once 1 --in 1h").printed();
    for line in [
        "options = { retentionEnabled = true, retentionSeconds = 60 }",
        "options.retentionBytes = 1000",
        "options.compaction = true",
        "options.dedupWindowSeconds = 5",
        "options = { deadLetterQueue = false, dlqAfterMaxRetries = false }",
        "groups.audit.where = 'data.amount > 200'",
        "timers.once = { cron = '@daily', payload = '1' }",
    ] {
        let (file, before) = (
            format!("[queues.new]\n[queues.orders]\ntimers.'night/ly' = {{}}\n{line}"),
            rig.state(),
        );
        let refused = rig.apply(&[], &file);
        assert!(
            refused.failed().contains("confirm with --yes") && refused.out.contains("  ! "),
            "{line}"
        );
        assert_eq!(rig.state(), before, "{line}");
        rig.apply(&["--yes"], &file).warned("");
        assert_eq!(rig.apply(&[], &file).printed(), "nothing differs\n", "{line}");
    }
}

#[test]
fn it_never_filters_an_unfiltered_group_and_a_mistake_changes_nothing() {
    let rig = Fresh::with_file();
    rig.node.call("GET", "/api/v1/pop/queue/orders?consumerGroup=plain", "");
    let before = rig.state();
    for (line, error) in [
        ("groups.plain.where = 'data.a = 1'", "has no filter"),
        ("limits.keys.'a/b'.weight = 1", "contains the separator"),
        ("options.leaseTime = ", "line 3"),
    ] {
        let done = rig.apply(&["--yes"], &format!("[queues.first]\n[queues.orders]\n{line}"));
        assert!(done.failed().contains(error), "{done:?}");
    }
    assert_eq!(rig.state(), before);
}

#[test]
fn a_new_preset_changes_what_the_difference_shows() {
    let rig = Fresh::new(&[("QUEEN_ENCRYPTION_KEY", &"ab".repeat(32))]);
    rig.push("q", "p", &["1"]);
    let file = "[queues.q]\noptions = { preset = 'recommended', encryptionEnabled = true }\ntimers.t = { cron = '@daily', payload = '[1]' }";
    let shown = rig.apply(&[], file).out;
    assert!(shown.contains("retryLimit: 3 -> 10") && !shown.contains("leaseTime"), "{shown}");
    assert_eq!(rig.cli("queue info q --json").json()["options"]["leaseTime"], 60);
    let utf16: Vec<u8> = format!("\u{feff}{}", file.replace('\n', "\r\n"))
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    assert_eq!(run(&rig.url(), &["apply", "-"], &utf16).printed(), "nothing differs\n");
}

#[test]
fn the_default_retention_is_for_new_queues_that_name_none() {
    let week = [("QUEEN_DEFAULT_CONSUMED_RETENTION_S", "7d")];
    let rig = Fresh::new(&[]);
    rig.push("old", "p", &["1"]);
    let rig = Fresh { node: rig.node.restarted(&week) };
    let file =
        "[queues.applied]\noptions.leaseTime = 9\n[queues.named]\noptions.retentionSeconds = 9";
    rig.apply(&[], file).warned("");
    rig.node.call("GET", "/api/v1/pop/queue/popped", "");
    for queue in ["pushed", "replaced", "removed", "longer", "imported"] {
        rig.push(queue, "p", &["1"]);
    }
    for body in [
        json!({"queue": "old", "mode": "replace"}),
        json!({"queue": "replaced", "mode": "replace", "leaseTime": 9}),
        json!({"queue": "pushed", "preset": "recommended"}),
        json!({"queue": "removed", "consumedRetentionSeconds": null}),
        json!({"queue": "longer", "retentionEnabled": true, "retentionSeconds": 9_000_000}),
    ] {
        rig.node.post("/api/v1/configure", &body);
    }
    let export = rig.cli("export imported --all").out;
    rig.node.ask("DELETE", "/api/v1/resources/queues/imported", "");
    run(&rig.url(), &["import", "-", "-y"], export.as_bytes()).warned("");

    let (state, copy) = (rig.state(), Fresh::new(&week));
    for file in [file, &state] {
        assert_eq!(rig.apply(&["--check"], file).printed(), "nothing differs\n");
    }
    copy.apply(&[], &state).warned("");
    for rig in [rig, copy] {
        let seconds = |queue| {
            let mut detail = rig.node.get(&format!("/api/v1/resources/queues/{queue}"));
            detail["options"]["consumedRetentionSeconds"].take()
        };
        assert_eq!(["applied", "popped", "pushed", "replaced"].map(seconds), [604_800; 4]);
        assert_eq!(["old", "named", "removed", "longer", "imported"].map(seconds), [0; 5]);
    }
}

#[test]
fn a_group_is_created_only_with_a_start_and_never_changed() {
    let rig = Fresh::new(&[]);
    for file in ["[queues.q.groups.billing]", "queues.q.groups.billing.limits.maxInFlight = 2"] {
        rig.apply(&[], file).warned("can miss messages");
        assert_eq!(rig.apply(&["--check"], file).warned(r#"start = "all""#), "nothing differs\n");
    }
    rig.push("q", "p", &["0"]);
    rig.node.ask("GET", "/api/v1/pop/queue/q/partition/p?consumerGroup=named", "");
    rig.apply(&[], "[queues.q.groups]\nbilling.start = 'new'\nfull.start = 'all'").printed();
    rig.push("q", "p", &["1", "2", "3"]);

    let before = rig.state();
    let declare = |group, queue, body| {
        rig.node.call("PUT", &format!("/api/v1/consumer-groups/{group}/queues/{queue}"), body)
    };
    let file = "queues.q.groups.billing = { start = 'all', conflation = true }";
    assert_eq!(rig.apply(&[], file).warned("keeps it"), "apply cannot remove 1 difference\n");
    let checked = rig.apply(&["--check"], file);
    assert!(
        checked.code == Some(1) && checked.said.contains("has conflation = false"),
        "{checked:?}"
    );
    assert_eq!(declare("billing", "q", r#"{"start":"all"}"#).1, r#"{"created":false}"#);
    assert_eq!(declare("g", "typo", r#"{"start":"all"}"#).0, 404);
    for body in ["{}", r#"{"start":"al"}"#, r#"{"start":"all","where":"data = 1"}"#] {
        assert_eq!(declare("billing", "q", body).0, 400, "{body}");
    }
    assert_eq!(rig.state(), before);
    assert_eq!(["billing", "full"].map(|group| rig.received("q", group)), [3, 4]);
}

#[test]
fn a_declared_group_holds_back_the_retention_of_consumed_messages() {
    let rig =
        Fresh::new(&[("QUEEN_DEFAULT_CONSUMED_RETENTION_S", "1"), ("RETENTION_INTERVAL", "20")]);
    let file = "[queues]\nall.groups.late.start = 'all'\nnew.groups.late.start = 'new'";
    rig.apply(&[], file).printed();
    for queue in ["all", "new", "control"] {
        rig.apply(&[], &format!("queues.{queue}.groups.early.start = 'all'")).printed();
        rig.push(queue, "p", &["1", "2", "3"]);
        assert_eq!(rig.received(queue, "early"), 3);
    }
    let is_empty =
        |queue| rig.node.get(&format!("/api/v1/resources/queues/{queue}"))["retainedBytes"] == 0;
    eventually(|| is_empty("control"));
    for queue in ["all", "new"] {
        assert_eq!(rig.received(queue, "late"), 3);
        eventually(|| is_empty(queue));
    }
}

#[test]
fn a_renamed_timer_is_named_and_kept() {
    let rig = Fresh::new(&[]);
    let file = |key| format!("queues.q.timers.{key} = {{ cron = '@daily', payload = '1' }}");
    rig.apply(&[], &file("nightly")).printed();
    rig.cli("timer set q once 1 --in 1h").printed();
    rig.apply(&[], &file("daily")).warned("firing: nightly.");
    let checked = rig.apply(&["--check"], &file("daily"));
    assert_eq!(checked.warned("firing: nightly."), "nothing differs\n");
    rig.apply(&[], "[queues.q]").warned("firing: daily, nightly.");
    rig.apply(&[], "[queues.other]").printed();
}

#[test]
fn another_separator_asks_a_terminal_and_warns_a_script() {
    let rig = Fresh::new(&[]);
    let file = |it| format!("queues.q.limits.perKey = {{ separator = '{it}', maxBacklog = 5 }}");
    rig.apply(&[], &file("/")).printed();
    rig.apply(&[], &file(":")).warned("stop applying");
    for (line, stored) in [("n", ":"), ("y", "-")] {
        rig.apply_and_answer(&file("-"), line);
        assert_eq!(rig.cli("limits get q").json()["perKey"]["separator"], stored);
    }
}

#[test]
fn each_share_converges_and_only_time_is_printed() {
    let rig = Fresh::new(&[]);
    for (scope, share, printed) in [
        ("q", "messages", 0),
        ("q", "time", 1),
        ("q.groups.g", "messages", 1),
        ("q.groups.g", "time", 2),
        ("q.groups.g", "messages", 1),
        ("q", "messages", 0),
    ] {
        let file = format!("queues.{scope}.limits.perKey.share = '{share}'");
        rig.apply(&[], &file).warned("");
        let state = rig.state();
        assert_eq!(state.matches("share = ").count(), printed, "{file}: {state}");
        for file in [file, state] {
            assert_eq!(rig.apply(&["--check"], &file).out, "nothing differs\n", "{file}");
        }
    }
    assert!(rig.apply(&[], "queues.q.limits.perKey.share = 'cpu'").failed().contains("time"));
}
