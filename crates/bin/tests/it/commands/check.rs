//! `queen check` against real nodes. Its crate tests each rule.

use std::process::Command;

use serde_json::{Value, json};

use super::relay::Fate;
use super::{Done, Fresh, run, run_with};
use crate::client::{parse, rows};
use crate::cluster::trio::{Trio, eventually};

fn findings(done: &Done, check: &str) -> Vec<Value> {
    let is_wanted = |it: &&Value| it["check"].as_str().unwrap().starts_with(check);
    rows(&parse(&done.out)["findings"]).filter(is_wanted).cloned().collect()
}

#[test]
fn the_printed_commands_fix_the_queues_and_arm_nothing_else() {
    let fresh = Fresh::new(&[]);
    for queue in ["-it's $(exit) `x`", "a\u{202e}b"] {
        fresh.node.post("/api/v1/configure", &json!({"queue": queue, "options": {}}));
        fresh.run(&["limits", "set", "--separator=/", "--", queue]).printed();
        fresh.run(&["limits", "set", "--rate=1", "--group=-a b", "--", queue]).warned("");
    }
    let dormant = json!({"queue": "q", "options": {"retentionSeconds": 1}});
    fresh.node.post("/api/v1/configure", &dormant);
    let check = || run_with(&[], &["check", "--json", "--url", &fresh.url()], b"");
    let done = check();
    assert_eq!(done.code, Some(3), "{done:?}");
    assert_eq!(findings(&done, "")[0]["check"], "authentication");
    assert_eq!(findings(&done, "backup").len(), 1);
    let queues = findings(&done, "queue-");
    assert_eq!(queues.len(), 3);
    let shares = findings(&done, "key-share");
    assert_eq!(rows(&shares[0]["commands"]).len(), 4);
    for command in queues.iter().chain(&shares).flat_map(|finding| rows(&finding["commands"])) {
        assert!(command.as_str().unwrap().contains(&fresh.url()), "{command}");
        let script = command.as_str().unwrap().replacen("queen", "\"$0\"", 1);
        let mut shell = Command::new("bash");
        let output = shell.args(["-c", &script, env!("CARGO_BIN_EXE_queen")]).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    }
    fresh.node.ask("POST", "/api/v1/backup/verified", "");
    let done = check();
    assert!(findings(&done, "queue").is_empty() && findings(&done, "backup").is_empty());
    assert!(findings(&done, "key").is_empty());
    assert_eq!(fresh.node.get("/api/v1/resources/queues/q")["options"]["retentionSeconds"], 0);

    let partial = fresh.node.relay("/api/v1/system/settings", &[Fate::Page(404)]);
    let text = run(&partial.url(), &["check"], b"").out;
    assert!(text.starts_with("critical: a request without") && text.contains("not checked: "));
    partial.point_to(None);
    run(&partial.url(), &["check"], b"").failed();
}

#[test]
fn a_narrow_token_does_not_pass_and_no_secret_is_reported() {
    let jwt = [("JWT_ENABLED", "true"), ("JWT_SECRET", "a secret that only this test uses")];
    let fresh = Fresh::new(&jwt);
    let token = |role| {
        let done = run_with(&jwt, &["token", "create", "--subject", "s", "--role", role], b"");
        done.out.trim().to_owned()
    };
    assert!(fresh.cli("check").failed().contains("requires a token"));
    assert_eq!(fresh.run(&["check", "--token", &token("read-write")]).code, Some(4));
    let header = format!("Authorization: Bearer {}\r\n", token("admin"));
    let (_, body) = fresh.node.call_as(&header, "GET", "/api/v1/system/settings", "");
    let settings = &parse(&body)["members"][0]["settings"];
    assert_eq!([&settings["JWT_SECRET"], &settings["QUEEN_ENCRYPTION_KEY"]], ["set", ""]);
}

#[test]
fn one_url_shows_a_member_that_differs_or_is_down() {
    let mut trio = Trio::start(&[]);
    trio.crash_and_restart(2, &[("QUEEN_TIMERS_MAX_HORIZON_S", "60")]);
    let differs = r#"QUEEN_TIMERS_MAX_HORIZON_S differs: "60" on node 3; "7776000" on nodes 1, 2"#;
    // On a starved host, a member can be too slow to report.
    eventually(|| run(&trio.url(0), &["check"], b"").out.contains(differs));
    trio.kill(2);
    let done = run(&[2, 0, 1].map(|node| trio.url(node)).join(","), &["check", "--json"], b"");
    assert!(json!(findings(&done, "members")).to_string().contains("node 3: "), "{done:?}");
    assert_eq!(findings(&done, "url").len(), 1, "{done:?}");
}
