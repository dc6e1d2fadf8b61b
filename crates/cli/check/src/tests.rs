//! Each check, starting from a cluster that passes.

use serde_json::{Value, json};

use crate::Observed;

const DAY_S: f64 = 86_400.0;
const NOW_S: f64 = 1000.0 * DAY_S;
const EXPIRY: &str = "queen_tls_certificate_expiry_timestamp_seconds{certificate=\"http\"}";

fn member(id: u64) -> Value {
    json!({
        "nodeId": id, "http": format!("n{id}:1"), "voter": true, "version": "1", "serving": true,
        "lastBackupSeconds": NOW_S, "backupsOfOtherHistories": 0,
        "settings": {
            "JWT_ENABLED": "true", "QUEEN_TLS_CERT_FILE": "set", "QUEEN_RAFT_TLS": "auto",
            "QUEEN_RAFT_TLS_CA_FILE": "set", "QUEEN_MEMORY_LIMIT_BYTES": "9",
            "QUEEN_EXIT_ON_STORAGE_FAILURE": "true", "QUEEN_DEFAULT_PRESET": "recommended",
            "QUEEN_DLQ_MAX_AGE_S": "9",
        },
        "metrics": {EXPIRY: NOW_S + 31.0 * DAY_S, "queen_raft_storage_full": 0},
    })
}

fn observed(members: &[Value]) -> Observed {
    let settings = json!({"members": members}).to_string();
    Observed::new(Ok(settings.into()), Ok(br#"{"queues":[]}"#.into()), NOW_S)
}

/// The exit code, and the severity and name of each finding.
fn summary(observed: &Observed) -> String {
    let report = observed.check();
    let findings = json!(report)["findings"].as_array().unwrap().clone();
    let names = findings.iter().map(|it| format!(" {}:{}", it["severity"], it["check"]));
    names.fold(report.exit_code().to_string(), |all, name| all + &name.replace('"', ""))
}

#[test]
fn each_fault_of_one_member_is_found_worst_first() {
    for (part, name, value, expected) in [
        ("", "serving", json!(true), "0"),
        ("", "serving", json!(false), "3 critical:serving"),
        ("", "backupsOfOtherHistories", json!(2), "3 critical:foreign-backups"),
        ("", "voter", json!(false), "3 warning:voters"),
        ("", "version", json!("2"), "3 warning:versions"),
        ("", "error", json!("down"), "4 unchecked:members"),
        ("", "revocations", json!(1), "3 warning:revocations"),
        ("", "expiringTokens", json!({"app": NOW_S}), "0 note:token-expiry"),
        ("", "metrics", json!({}), "4 unchecked:certificate unchecked:resources"),
        ("/settings", "JWT_ENABLED", json!("false"), "3 critical:authentication warning:settings"),
        ("/settings", "QUEEN_ENCRYPTION_KEY", json!("set"), "3 warning:encryption-key"),
        ("/settings", "JWT_SKIP_PATHS", json!("/,/api/"), "3 critical:authentication"),
        ("/settings", "JWT_ENABLED", json!(""), "3 warning:settings note:authentication"),
        ("/settings", "QUEEN_TLS_ALLOW_PLAINTEXT", json!("true"), "3 warning:tls"),
        (
            "/settings",
            "QUEEN_RAFT_TLS",
            json!("prefer"),
            "3 critical:raft-token warning:raft-tls warning:settings",
        ),
        ("/metrics", EXPIRY, json!(NOW_S + 29.0 * DAY_S), "3 warning:certificate"),
        ("/metrics", EXPIRY, json!(NOW_S - 1.0), "3 critical:certificate"),
        ("/metrics", "queen_clock_offset_seconds{group=\"1\"}", json!(-9), "3 warning:clock"),
        ("/metrics", "queen_disk_used_ratio", json!(0.6), "0 note:disk"),
    ] {
        let mut members = [1, 2, 3].map(member);
        members[2].pointer_mut(part).unwrap()[name] = value;
        assert_eq!(summary(&observed(&members)), expected, "{name}");
    }
}

#[test]
fn a_backup_is_overdue_after_26_hours() {
    let mut observed = observed(&[member(1)]);
    observed.now_s += 26.0 * 3600.0 + 1.0;
    assert!(summary(&observed).starts_with("3 critical:backup"));
}

#[test]
fn what_could_not_be_read_never_passes() {
    let mut seen = observed(&[member(1)]);
    seen.other_urls = vec![("same".into(), seen.settings.clone())];
    assert_eq!(summary(&seen), "0");
    seen.other_urls = vec![("standby".into(), observed(&[member(2)]).settings)];
    assert_eq!(summary(&seen), "4 unchecked:url");
    seen.settings = Err("no such route".into());
    seen.queues = Ok(br#"{"queues":[{"name":"incomplete"}]}"#.into());
    assert_eq!(summary(&seen), "4 unchecked:members unchecked:queues");
    seen.serves_without_token = true;
    assert!(summary(&seen).starts_with("3 critical:authentication"));
}

#[test]
fn the_url_of_a_node_that_is_down_should_stay_in_the_list() {
    let mut seen = observed(&[member(1)]);
    seen.other_urls = vec![("down".into(), Err("connection refused".into()))];
    let fix = json!(seen.check())["findings"][0]["fix"].to_string();
    assert!(fix.contains("start its node") && !fix.contains("remove"), "{fix}");
}

#[test]
fn one_voter_with_learners_does_not_pass() {
    let members = [1, 2, 3].map(|id| {
        let mut member = member(id);
        member["voter"] = json!(id == 1);
        member["settings"]["QUEEN_RAFT_REPLICATOR"] = json!("openraft");
        member
    });
    assert_eq!(summary(&observed(&members)), "3 warning:voters warning:learners");
}

#[test]
fn advice_about_keys_never_fails_the_check() {
    let mut seen = observed(&[member(1)]);
    for (limits, truncated, expected) in [
        (json!({}), true, "0 note:key-share"),
        (json!({"perKey": {"separator": "/"}}), false, "0 note:key-share"),
        (json!({"perKey": {"separator": "/", "share": "time"}}), false, "0"),
        (json!({"perKey": {"ratePerSecond": 1}}), false, "0"),
    ] {
        let list = json!({"limits": [{"queue": "q", "limits": limits}], "truncated": truncated});
        seen.limits = Ok(list.to_string().into());
        assert_eq!(summary(&seen), expected, "{list}");
    }
    seen.keys = Ok(br#"{"keylessSpreadQueues":["q"]}"#.into());
    assert_eq!(summary(&seen), "0 note:keyless-spread");
    seen.limits = Err("no such route".into());
    seen.keys = seen.limits.clone();
    assert_eq!(summary(&seen), "0 note:key-share note:keyless-spread");
}
