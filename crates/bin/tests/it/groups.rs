//! Raft groups on a single node: routing, the refusals at startup, and the offline commands.

mod cluster;

use std::path::Path;

use serde_json::{Value, json};

use crate::client::{call_at, rows};
use crate::program::Program;
use crate::{queen, succeeds};

const DEFAULT: &str = "00000000-0000-0000-0000-000000000001";

/// Pinned to the group of its index.
const TENANTS: [&str; 3] = [
    "aaaaaaaa-0000-4000-8000-000000000000",
    "bbbbbbbb-0000-4000-8000-000000000000",
    "cccccccc-0000-4000-8000-000000000000",
];

const THREE: [(&str, &str); 4] = [
    ("QUEEN_RAFT_GROUPS", "3"),
    ("QUEEN_TENANCY_HEADER", "true"),
    ("QUEEN_KV_TRUSTED_PROXY", "true"),
    (
        "QUEEN_TENANT_GROUPS",
        "aaaaaaaa-0000-4000-8000-000000000000=0,bbbbbbbb-0000-4000-8000-000000000000=1,\
         cccccccc-0000-4000-8000-000000000000=2,acme=2",
    ),
];

fn call(address: &str, headers: &str, request: (&str, &str, &str)) -> (u16, Value) {
    let (status, body) = call_at(address, headers, request);
    (status, serde_json::from_str(&body).unwrap_or(Value::Null))
}

fn get(address: &str, path: &str) -> Value {
    call(address, "", ("GET", path, "")).1
}

fn as_tenant(tenant: &str) -> String {
    format!("x-queen-tenant: {tenant}\r\n")
}

/// Pushes the tenant's own ID to `orders`. Repeating it has no effect.
fn push(address: &str, tenant: &str) -> (u16, Value) {
    let body = json!({"items": [{"queue": "orders", "transactionId": "one", "payload": tenant}]});
    call(address, &as_tenant(tenant), ("POST", "/api/v1/push", &body.to_string()))
}

/// Asserts that a new consumer group receives exactly the tenant's own message.
fn assert_holds_its_message(address: &str, tenant: &str, consumer_group: &str) {
    let path = format!(
        "/api/v1/pop/queue/orders?batch=10&consumerGroup={consumer_group}&subscriptionMode=all"
    );
    // After a leader change, the new leader may not know yet that it owns the tenant.
    let (mut status, mut body) = (0, Value::Null);
    crate::cluster::trio::wait_or("the pop is still refused", || {
        (status, body) = call(address, &as_tenant(tenant), ("GET", &path, ""));
        status != 503
    });
    assert_eq!(status, 200, "{body}");
    let payloads: Vec<_> = rows(&body["messages"]).map(|it| &it["data"]).collect();
    assert_eq!(payloads, [tenant]);
}

fn start_filled(dir: &Path) -> Program {
    let node = Program::start(dir, &THREE).unwrap();
    for tenant in TENANTS {
        assert_eq!(push(node.address(), tenant).0, 201);
    }
    node
}

#[test]
fn each_tenant_is_served_by_its_group() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_filled(dir.path());
    let address = node.address();
    for tenant in TENANTS {
        assert_holds_its_message(address, tenant, "a");
    }
    let raft = &get(address, "/health")["raft"];
    assert_eq!(raft["apply"][2], json!({"group": 2, "apply": {"failure": null, "skipped": []}}));
    assert!(rows(&raft["groups"]).all(|group| group["applied"].as_u64() > Some(0)), "{raft}");

    let metrics = node.ask("GET", "/metrics/prometheus", "");
    for series in
        ["queen_serving 1", "queen_raft_term{group=\"2\"}", "queen_raft_index{group=\"1\",kind="]
    {
        assert!(metrics.contains(&format!("\n{series}")), "{series} in {metrics}");
    }
    assert_eq!(metrics.matches("# TYPE queen_raft_term ").count(), 1);

    node.ask("POST", "/api/v1/system/kv-timers", r#"{"kv":false}"#);
    for tenant in TENANTS {
        let (_, body) = call(address, &as_tenant(tenant), ("GET", "/api/v1/kv/a/b", ""));
        assert!(body.to_string().contains("kv_disabled"), "{body}");
    }
    let url = format!("http://{address}");
    assert_eq!(succeeds(&["cluster", "--url", &url, "locate", "acme"]), "2\n");
    assert_eq!(succeeds(&["cluster", "--url", &url, "locate"]), "1\n");
    assert!(!dir.path().join("groups/g1/ballast").exists());
}

#[test]
fn a_setting_that_would_hide_data_is_refused_with_its_fix() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let node = Program::start(dir, &[]).unwrap();
    assert_eq!(push(node.address(), DEFAULT).0, 201);
    let trace =
        json!({"transactionId": "one", "partitionId": "1", "traceNames": ["t"], "data": {}});
    node.ask("POST", "/api/v1/traces", &trace.to_string());
    node.stop();

    let pin = format!("{DEFAULT}=0");
    let log = Program::start(dir, &[("QUEEN_RAFT_GROUPS", "4")]).unwrap_err();
    assert!(log.ends_with(&format!("same tenants: {pin}")), "{log}");
    assert!(!dir.join("GROUPS").exists() && !dir.join("groups").exists());

    let pinned = [("QUEEN_RAFT_GROUPS", "4"), ("QUEEN_TENANT_GROUPS", &*pin)];
    let node = Program::start(dir, &pinned).unwrap();
    assert_holds_its_message(node.address(), DEFAULT, "a");
    node.stop();

    let log = Program::start(dir, &[]).unwrap_err();
    assert!(log.contains("cannot be lowered: set QUEEN_RAFT_GROUPS=4"), "{log}");
    std::fs::rename(dir.join("groups/g1"), dir.join("aside")).unwrap();
    let log = Program::start(dir, &pinned).unwrap_err();
    assert!(log.contains("g1 is missing"), "{log}");
    std::fs::rename(dir.join("groups/g2"), dir.join("groups/g1")).unwrap();
    let log = Program::start(dir, &pinned).unwrap_err();
    assert!(log.contains("g1 holds Raft group 2"), "{log}");
}

#[test]
fn backup_restore_relayout_and_promotion_cover_all_groups() {
    let home = tempfile::tempdir().unwrap();
    let path = |name: &str| home.path().join(name).to_str().unwrap().to_owned();
    let (archive, restored, copy) = (path("all.tar"), path("restored"), path("copy"));
    let node = start_filled(&home.path().join("first"));
    let url = node.url();
    assert!(succeeds(&["backup", "--url", &url, "--to", &archive]).contains("3 Raft groups"));
    // The history ID is assigned after that backup was taken.
    let scheduled = tempfile::tempdir().unwrap();
    let rotate = |url: &str| {
        succeeds(&[
            "backup",
            "--url",
            url,
            "--keep",
            "1",
            "--to",
            scheduled.path().to_str().unwrap(),
        ]);
        assert_eq!(scheduled.path().read_dir().unwrap().count(), 1);
    };
    rotate(&url);
    drop(node);
    succeeds(&["restore", "--from", &archive, "--to", &restored]);
    for _repeated in 0..2 {
        succeeds(&["relayout", "--from", &restored, "--to", &copy, "--shards", "2"]);
    }
    let report: Value = serde_json::from_str(&succeeds(&["doctor", &copy, "--json"])).unwrap();
    for group in 0..3 {
        assert_eq!(report["groups"][group]["figures"]["messages"], 1, "{report}");
        assert_eq!(report["groups"][group]["findings"], json!([]), "{report}");
    }
    let ports = queen_testkit::ports::Ports::reserve().unwrap();
    let (raft, http) = (ports.raft().to_string(), ports.http().to_string());
    succeeds(&["promote-dir", &copy, "--node", "1", "--raft", &raft, "--http", &http]);
    let member = [("QUEEN_RAFT_REPLICATOR", "openraft"), ("QUEEN_RAFT_NODE_ID", "1")];
    let node = Program::start(Path::new(&copy), &[&THREE[..], &member].concat()).unwrap();
    for tenant in TENANTS {
        assert_holds_its_message(node.address(), tenant, "a");
    }
    rotate(&node.url());
    let membership = get(node.address(), "/api/v1/system/raft/membership");
    assert_eq!(
        membership["groups"][2]["body"]["membership"]["members"][0]["raft"],
        format!("127.0.0.1:{}", ports.raft().port() + 2)
    );
    node.stop();

    std::fs::write(home.path().join("copy/groups/g2/store/data.mdb"), "damaged").unwrap();
    assert_eq!(queen(&["doctor", &copy], &[]).status.code(), Some(1));
}

#[test]
fn a_quota_follows_the_pin_of_an_empty_tenant() {
    let pinned = |node: Program, group: usize| {
        let pin = format!("{DEFAULT}={group}");
        node.restarted(&[("QUEEN_RAFT_GROUPS", "2"), ("QUEEN_TENANT_GROUPS", &pin)])
    };
    let mut node = Program::fresh(&[]);
    node.ask("PUT", "/api/v1/quota", r#"{"maxBytes":7}"#);
    for group in [1, 0] {
        node = pinned(node, group);
        assert_eq!(node.get("/api/v1/quota")["maxBytes"], 7);
    }
    node.ask("DELETE", "/api/v1/quota", "");
    assert_eq!(pinned(node, 1).get("/api/v1/quota")["maxBytes"], Value::Null);
}
