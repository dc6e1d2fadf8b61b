//! `queen apply`.

use serde_json::json;

use super::{Done, Fresh, run};

const FILE: &str = r#"
[queues.orders]
options = { preset = "recommended", leaseTime = 30, retryLimit = 3, retryJitter = 0.5, retryDelay = 1000 }
limits.perKey = { separator = "/", ratePerSecond = 5, maxBacklog = 100 }
limits.keys.acme = { ratePerSecond = 0.5, weight = 3 }
groups.audit.where = "data.amount>100"
groups.odd.where = '[["data.a b", "=", 1]]'
groups.billing.limits = { maxInFlight = 2 }
groups.free = { inheritLimits = false, limits = {} }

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

    fn state(&self) -> String {
        self.cli("apply --print").printed().to_owned()
    }

    fn with_file() -> Self {
        let rig = Self::new(&[]);
        assert!(rig.apply(&[], FILE).warned("").ends_with("applied 8 changes\n"));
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
        checked.failed().contains("needs 9 changes") && checked.out.contains("new queue orders")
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
        let (file, before) = (format!("[queues.new]\n[queues.orders]\n{line}"), rig.state());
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
