//! The preset `jobs` over HTTP and on the command line, and the spread jobs that it is for.

use serde_json::{Value, json};

use super::{Done, Fresh, run};
use crate::client::{Client, rows};

fn preset_limits() -> Value {
    json!({"perKey": {"separator": "/", "share": "time"}})
}

impl Fresh {
    /// The preset, `unorderedSpread` and the limits of the queue `q`.
    fn set_up(&self) -> Value {
        let options = &self.node.get("/api/v1/resources/queues/q")["options"];
        json!([options["preset"], options["unorderedSpread"], self.node.get("/api/v1/limits/q")])
    }

    /// Applies a file with the preset and these other lines for the queue `q`.
    fn apply_jobs(&self, lines: &str) -> Done {
        let file = format!("[queues.q]\noptions.preset = 'jobs'\n{lines}");
        run(&self.url(), &["apply", "-"], file.as_bytes())
    }
}

#[test]
fn it_is_stored_as_options_and_limits_that_survive_a_restart() {
    let rig = Fresh::new(&[]);
    assert_eq!(rig.cli("queue create q --preset jobs").printed(), "created queue q\n");
    let expected = json!(["recommended", true, preset_limits()]);
    assert_eq!(rig.set_up(), expected);
    // The first restart replays the log, and the second loads the checkpoint.
    let rig = Fresh { node: rig.node.crashed_and_restarted(&[]) };
    assert_eq!(rig.set_up(), expected);
    let rig = Fresh { node: rig.node.restarted(&[]) };
    for preset in ["jobs", "recommended"] {
        rig.cli(&format!("queue configure q --preset {preset}")).printed();
        assert_eq!(rig.set_up(), expected, "{preset}");
    }
}

#[test]
fn an_explicit_option_wins_and_a_replacement_keeps_the_limits() {
    let rig = Fresh::new(&[]);
    rig.cli("queue create q --preset jobs --unordered-spread=false --retry-limit 2").printed();
    assert_eq!(rig.set_up(), json!(["recommended", false, preset_limits()]));
    for (preset, is_unordered) in [("jobs", true), ("recommended", false)] {
        let body = json!({"queue": "q", "mode": "replace", "options": {"preset": preset}});
        assert_eq!(rig.node.post("/api/v1/configure", &body)["options"]["retryLimit"], 10);
        assert_eq!(rig.set_up(), json!(["recommended", is_unordered, preset_limits()]));
    }
}

#[test]
fn existing_limits_stay_and_get_a_warning_if_they_differ() {
    let rig = Fresh::new(&[]);
    let configure = || rig.cli("queue configure q --preset jobs");
    let set = |scope: &str, limits: &Value| {
        rig.node.ask("PUT", &format!("/api/v1/limits/q{scope}"), &limits.to_string());
    };
    for (limits, missing) in [
        (json!({"maxBacklog": 9}), r#"lack perKey.separator "/" and perKey.share "time":"#),
        (json!({"perKey": {"separator": "/"}}), r#"lack perKey.share "time":"#),
        (json!({"perKey": {"separator": ":", "share": "time"}}), r#"lack perKey.separator "/":"#),
    ] {
        set("", &limits);
        configure().warned(missing);
        assert_eq!(rig.set_up(), json!(["recommended", true, limits]));
    }
    set("", &json!({"maxInFlight": 9, "perKey": preset_limits()["perKey"]}));
    configure().printed();

    rig.node.ask("DELETE", "/api/v1/limits/q", "");
    set("?consumerGroup=audit", &json!({"maxInFlight": 1}));
    configure().warned(r#"keeps the limits of the group "audit""#);
    assert_eq!(rig.set_up()[2], preset_limits());
    assert_eq!(rig.node.get("/api/v1/limits/q?consumerGroup=audit"), json!({"maxInFlight": 1}));
}

#[test]
fn a_compacted_queue_refuses_it_and_gets_no_limits() {
    let rig = Fresh::new(&[]);
    rig.cli("queue create q --set compaction=true").warned("compaction");
    let refused = rig.cli("queue configure q --preset jobs");
    assert!(refused.failed().contains("the preset jobs sets unorderedSpread"));
    assert_eq!(rig.set_up(), json!(["none", false, {}]));
}

#[test]
fn a_backlog_becomes_unordered_and_is_shared_between_its_keys() {
    let rig = Fresh::new(&[]);
    let mut client = Client::new(rig.node.address()).with_headers("x-queen-unordered: true\r\n");
    let mut pop = || {
        let popped = client.get("/api/v1/pop/queue/q?batch=1&leaseSeconds=600");
        popped["messages"][0]["partition"].as_str().unwrap().to_owned()
    };
    for number in 0..8 {
        rig.push("q", &format!("acme/spread-{number}"), &["1", "2"]);
    }
    rig.push("q", "globex/spread-0", &["1", "2"]);
    assert_eq!(pop(), "acme/spread-0");
    rig.cli("queue configure q --preset jobs").printed();
    let next: Vec<_> = (0..5).map(|_| pop()).collect();
    assert_eq!(next.iter().filter(|it| *it == "globex/spread-0").count(), 2, "{next:?}");
}

#[test]
fn a_second_apply_changes_nothing() {
    for (lines, limits) in [
        ("", preset_limits()),
        ("options.unorderedSpread = false", preset_limits()),
        ("limits.perKey.share = 'messages'", json!({"perKey": {"separator": "/"}})),
        ("limits.perKey.separator = ':'", json!({"perKey": {"separator": ":", "share": "time"}})),
        ("limits.maxInFlight = 4", json!({"maxInFlight": 4, "perKey": preset_limits()["perKey"]})),
        ("groups.g = { start = 'all', limits.maxInFlight = 2 }", preset_limits()),
    ] {
        let rig = Fresh::new(&[]);
        let first = rig.apply_jobs(lines);
        assert!(first.printed().contains("limits.perKey.share: \"time\""), "{first:?}");
        let is_unordered = !lines.contains("unorderedSpread");
        assert_eq!(rig.set_up(), json!(["recommended", is_unordered, limits]), "{lines}");
        assert_eq!(rig.node.get("/api/v1/limits/q?consumerGroup=g")["perKey"], limits["perKey"]);
        assert_eq!(rig.apply_jobs(lines).printed(), "nothing differs\n", "{lines}");
        let printed = rig.cli("apply --print");
        let again = run(&rig.url(), &["apply", "-"], printed.printed().as_bytes());
        assert_eq!(again.printed(), "nothing differs\n", "{lines}");
    }
}

#[test]
fn apply_adds_missing_limits_and_keeps_existing_ones() {
    let rig = Fresh::new(&[]);
    rig.cli("queue create q --preset recommended --unordered-spread=true").printed();
    assert_eq!(
        rig.apply_jobs("").printed(),
        "queue q\n    limits.perKey.separator: \"/\"\n    limits.perKey.share: \"time\"\napplied 1 change\n"
    );
    assert_eq!(rig.set_up()[2], preset_limits());

    rig.cli("queue configure q --unordered-spread=false").printed();
    rig.node.ask("PUT", "/api/v1/limits/q", r#"{"maxInFlight":3}"#);
    let warning = "the preset jobs keeps the existing limits of queue q";
    assert!(rig.apply_jobs("").warned(warning).contains("unorderedSpread: false -> true"));
    assert_eq!(rig.set_up(), json!(["recommended", true, {"maxInFlight": 3}]));
    assert_eq!(rig.apply_jobs("").warned(warning), "nothing differs\n");
    rig.apply_jobs("limits.perKey = { separator = '/', share = 'messages' }").printed();
}

#[test]
fn push_spreads_as_the_libraries_do() {
    let rig = Fresh::new(&[]);
    // The names come from the Python library.
    for (queue, flags, expected) in [
        ("a", "--spread", "spread-773"),
        ("b", "--spread --key acme", "acme/spread-5"),
        ("c", "--spread --key acme --partitions 1", "acme/spread-0"),
    ] {
        let push = || rig.cli(&format!("push {queue} 1 --id order-é1 {flags}"));
        assert_eq!(push().printed(), "pushed 1, duplicates 0\n");
        assert_eq!(push().printed(), "pushed 0, duplicates 1\n");
        let popped = rig.node.get(&format!("/api/v1/pop/queue/{queue}"));
        assert_eq!(popped["messages"][0]["partition"], expected);
    }
    let lines = "1\n".repeat(200);
    run(&rig.url(), &["push", "many", "--spread", "--key", "acme"], lines.as_bytes()).printed();
    let partitions = rows(&rig.node.get("/api/v1/resources/queues/many")["partitions"]).count();
    assert!((40..=64).contains(&partitions), "{partitions}");

    for (flags, named) in [
        ("--key acme", "--spread"),
        ("--partitions 4", "--spread"),
        ("--key acme --partition p", "--partition"),
        ("--spread --partition p", "--partition"),
        ("--spread --partition-field p", "--partition-field"),
        ("--spread --key a/b", "slash"),
        ("--spread --key=", "empty"),
        ("--spread --partitions 0", "--partitions"),
    ] {
        let refused = rig.cli(&format!("push q 1 {flags}"));
        assert!(refused.code != Some(0) && refused.said.contains(named), "{flags}: {refused:?}");
    }
}

#[test]
fn lag_says_that_jobs_without_a_partition_run_one_at_a_time() {
    let rig = Fresh::new(&[]);
    let has_advice = |partition: &str| {
        let lag = rig.cli(&format!("lag q --partition {partition}"));
        assert!(lag.printed().contains(partition), "{lag:?}");
        lag.out.contains("run one at a time") && lag.out.contains("queen push --spread")
    };
    rig.push("q", "acme/17", &["1", "2"]);
    rig.push("q", "Default", &["1"]);
    rig.node.get("/api/v1/pop/queue/q?batch=1");
    rig.cli("queue configure q --preset jobs").printed();
    assert!(!has_advice("Default"));
    rig.push("q", "Default", &["2"]);
    assert!(has_advice("Default") && !has_advice("acme/17"));
    rig.cli("queue configure q --unordered-spread=false").printed();
    assert!(!has_advice("Default"));
}
