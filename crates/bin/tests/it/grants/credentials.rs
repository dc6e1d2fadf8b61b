//! Revocation, rotation, the grant for metrics, and what `queen check` says of tokens and members.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::json;

use super::{AUTH, Caller, SECRET, start};
use crate::auth::token;
use crate::cluster::trio::{Trio, eventually};
use crate::commands::run;
use crate::program::Program;

#[test]
fn a_running_node_obeys_a_revocation_and_a_rotation() {
    const OLD: &str = "the old secret, which has more than 32 bytes";
    const NEW: &str = "the new secret, which has more than 32 bytes";
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("secret").display().to_string();
    let write = |suffix: &str, text: &str| {
        fs::write(dir.path().join("new"), format!("\u{feff}{text}\r\n")).unwrap();
        fs::rename(dir.path().join("new"), format!("{file}{suffix}")).unwrap();
    };
    write("", OLD);
    let settings = [AUTH[0], ("JWT_SECRET_FILE", &file), ("QUEEN_TLS_RELOAD_INTERVAL_MS", "20")];
    let mut node = Program::fresh(&settings);
    let tokens = [(OLD, "leaked"), (OLD, "app"), (NEW, "app")]
        .map(|(secret, sub)| token(secret, &json!({"sub": sub, "role": "admin"})));
    let statuses = |node: &Program| {
        tokens.each_ref().map(|it| Caller::with_token(node.address(), it).send("GET /status").0)
    };
    assert_eq!(statuses(&node), [200, 200, 401]);

    let line = run(&node.url(), &["token", "hash"], tokens[0].as_bytes()).out;
    write(".revoked", &format!("# This line has no ending.{line}"));
    eventually(|| statuses(&node) == [401, 200, 401]);
    write(".accept", OLD);
    write("", NEW);
    eventually(|| statuses(&node) == [401, 200, 200]);
    write("", "");
    node.wait_for_line("so the previous ones stay in use");
    let checked = run(&node.url(), &["check", "--token", &tokens[2]], b"").out;
    assert!(checked.contains("warning: the secrets and revocations could not"), "{checked}");
    assert_eq!(statuses(&node), [401, 200, 200]);
    write("", NEW);
    let node = node.restarted(&settings);
    assert_eq!(statuses(&node), [401, 200, 200]);

    write(".revoked", &queen_auth::secret_revocation(OLD));
    eventually(|| statuses(&node) == [401, 401, 200]);
    write("", OLD);
    let refused = Program::start(&dir.path().join("data"), &settings).err().unwrap();
    assert!(refused.contains("JWT_SECRET is retired"), "{refused}");
}

#[test]
fn the_grant_for_metrics_allows_nothing_else() {
    for claim in ["", "org"] {
        let node = start(&[("JWT_SKIP_PATHS", ""), ("JWT_TENANT_CLAIM", claim)]);
        let caller =
            |grant, org| Caller::new(node.address(), &json!({"queen_grants": grant, "org": org}));
        let admin = Caller::new(node.address(), &json!({"role": "admin", "org": "*"}));
        admin.ok(&super::push(&[("q", "p")]));
        let scraper = caller("metrics", "*");
        scraper.ok("GET /metrics");
        assert!(scraper.send("GET /metrics/prometheus").1.contains("queen_serving 1"));
        scraper.refused(r#"POST /api/v1/export {"queue":"q","partition":"p"}"#);
        for path in ["pop/queue/q", "messages?queue=q", "system/settings"] {
            scraper.refused(&format!("GET /api/v1/{path}"));
        }
        caller("read queue=*", "*").refused("GET /metrics/prometheus");
        let of_tenant = caller("metrics", "acme").send("GET /metrics/prometheus").0;
        assert_eq!(of_tenant, if claim.is_empty() { 200 } else { 403 });
    }
}

#[test]
fn check_names_an_expiring_token_of_another_member_and_warns_of_a_dead_voter() {
    let mut trio = Trio::start(&AUTH);
    let [leader, follower, dead] = trio.leader_first();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let claims = json!({"sub": "billing", "role": "admin", "iat": 1, "exp": now + 86_400});
    let old = Caller::new(&trio.http(follower), &claims);
    old.ok("GET /status");
    assert!(old.send("GET /metrics/prometheus").1.contains("queen_auth_expiring_tokens 1"));
    trio.kill(dead);
    let (url, admin) =
        (format!("http://{}", trio.http(leader)), token(SECRET, &json!({"role": "admin"})));
    eventually(|| {
        let shown = run(&url, &["check", "--token", &admin], b"").out;
        shown.contains(&format!("warning: node {}: a voter is down", dead + 1))
            && shown.contains("note: \"billing\" uses a token")
    });
}
