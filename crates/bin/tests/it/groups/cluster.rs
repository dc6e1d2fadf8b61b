//! Raft groups on three nodes.

use std::net::TcpListener;

use queen_groups::layout::group_dir;
use serde_json::{Value, json};

use super::{TENANTS, THREE, assert_holds_its_message, call, get, push};
use crate::client::rows;
use crate::cluster::trio::{Trio, wait, wait_healthy};
use crate::succeeds;

const MEMBERSHIP: &str = "/api/v1/system/raft/membership";

fn start(settings: &[(&str, &str)]) -> Trio {
    let mut trio = Trio::new(&[&THREE[..], settings].concat());
    trio.start_healthy();
    // Recording the first placement needs every group, so no test may disturb one before that.
    for node in 0..3 {
        let groups = || trio.health(node).1["raft"]["groups"].take();
        wait(|| (0..3).all(|group| groups()[group]["placed"] == true), || groups().to_string());
    }
    trio
}

fn push_until_taken(address: &str, tenant: &str) {
    wait(|| push(address, tenant).0 == 201, || push(address, tenant).1.to_string());
}

/// One field of every group's membership.
fn of_groups(trio: &Trio, node: usize, field: &str) -> Value {
    let body = get(&trio.http(node), MEMBERSHIP);
    rows(&body["groups"]).map(|it| it["body"]["membership"][field].clone()).collect()
}

/// Repeats a request about the cluster until it succeeds.
fn change(trio: &Trio, node: usize, headers: &str, request: (&str, &str, &str)) -> Value {
    let (address, mut body) = (trio.http(node), Value::Null);
    let is_done = || {
        let (status, found) = call(&address, headers, request);
        body = found;
        status == 200
    };
    wait(is_done, || call(&address, headers, request).1.to_string());
    body
}

#[test]
fn requests_reach_the_leader_of_each_group() {
    let mut trio = start(&[]);
    for group in 0..3 {
        let (header, body) =
            (format!("x-queen-group: {group}\r\n"), json!({"id": group + 1}).to_string());
        change(&trio, 0, &header, ("POST", "/api/v1/system/raft/transfer-leader", &body));
    }
    for (node, tenant) in TENANTS.into_iter().enumerate() {
        push_until_taken(&trio.http((node + 1) % 3), tenant);
        assert_holds_its_message(&trio.http((node + 2) % 3), tenant, "a");
    }
    assert_eq!(of_groups(&trio, 1, "leader"), json!([1, 2, 3]));
    assert_eq!(get(&trio.http(1), "/health")["raft"]["role"], "follower+leader");
    let digest = change(&trio, 1, "", ("POST", "/api/v1/system/raft/digest", ""));
    assert_eq!((&digest["ok"], &digest["groups"][2]["body"]["ok"]), (&json!(true), &json!(true)));
    let url = trio.url(0);
    let status = succeeds(&["cluster", "--url", &url, "status"]);
    assert!(status.contains("GROUP") && status.matches(" leader ").count() == 3, "{status}");

    // A removal that was interrupted after group 0.
    trio.terminate(2);
    change(&trio, 0, "x-queen-group: 0\r\n", ("DELETE", &format!("{MEMBERSHIP}/members/3"), ""));
    assert_eq!(of_groups(&trio, 0, "voters"), json!([[1, 2], [1, 2, 3], [1, 2, 3]]));
    succeeds(&["cluster", "--url", &url, "remove", "3", "--yes"]);
    assert_eq!(of_groups(&trio, 0, "voters"), json!([[1, 2], [1, 2], [1, 2]]));
    for tenant in TENANTS {
        assert_holds_its_message(&trio.http(1), tenant, "b");
    }
}

#[test]
fn a_taken_port_and_another_group_count_are_refused() {
    let mut trio = Trio::new(&THREE);
    let taken = TcpListener::bind(queen_groups::raft_address(&trio.raft(0), 2).unwrap()).unwrap();
    let log = trio.refused_start(0, &[]);
    assert!(
        log.contains("FATAL: Raft group 2")
            && log.contains(&taken.local_addr().unwrap().to_string()),
        "{log}"
    );
    drop(taken);
    trio.restart(0);
    trio.restart_with(1, &[("QUEEN_RAFT_GROUPS", "4")]);
    trio.wait_for_line(1, "QUEEN_RAFT_GROUPS=3, but the node that it called has 4");
}

#[test]
fn a_new_pin_takes_effect_when_all_nodes_have_it() {
    let mut trio = start(&[]);
    let (moved, busy) = (TENANTS[1], TENANTS[2]);
    push_until_taken(&trio.http(0), TENANTS[0]);
    let pins = THREE[3].1.replace(&format!("{moved}=1"), &format!("{moved}=0"));
    let too_many = pins.replace(&format!("{busy}=2"), &format!("{busy}=0"));
    let restart = |trio: &mut Trio, node: usize, pins: &str| {
        trio.terminate(node);
        trio.restart_with(node, &[("QUEEN_TENANT_GROUPS", pins)]);
        wait_healthy(&trio.http(node));
    };

    // A tenant writes during the rollout of its pin. It stays in its old group, and the rollout cannot finish.
    restart(&mut trio, 0, &too_many);
    let (status, body) = push(&trio.http(0), busy);
    assert_eq!((status, &body["code"]), (503, &json!("retry")), "{body}");
    push_until_taken(&trio.http(1), busy);
    assert_holds_its_message(&trio.http(1), busy, "a");
    // A quota holds a tenant in its group like data.
    trio.ask_until_taken(1, "PUT", "/api/v1/quota", r#"{"maxBytes":7}"#);
    assert!(trio.ask_until_taken(1, "GET", "/api/v1/quota", "").contains(":7"));
    trio.terminate(1);
    let limited = format!("{pins},{}=0", super::DEFAULT);
    let log = trio.refused_start(1, &[("QUEEN_TENANT_GROUPS", &limited)]);
    assert!(log.contains(&format!("same tenants: {}=1", super::DEFAULT)), "{log}");
    let log = trio.refused_start(1, &[("QUEEN_TENANT_GROUPS", &too_many)]);
    assert!(log.contains(&format!("same tenants: {busy}=2")), "{log}");
    trio.restart_with(1, &[("QUEEN_TENANT_GROUPS", &pins)]);
    wait_healthy(&trio.http(1));

    restart(&mut trio, 0, &pins);
    assert_eq!(push(&trio.http(0), moved).0, 503);
    restart(&mut trio, 2, &pins);
    for node in 0..3 {
        push_until_taken(&trio.http(node), moved);
        assert_holds_its_message(&trio.http(node), moved, &format!("n{node}"));
    }
}

#[test]
fn leaders_spread_and_a_replaced_node_loads_every_group() {
    let mut trio = start(&[("QUEEN_RAFT_LOG_KEEP", "1"), ("QUEEN_RAFT_DURABLE_EVERY_MS", "20")]);
    for tenant in TENANTS {
        push_until_taken(&trio.http(0), tenant);
    }
    wait(
        || of_groups(&trio, 0, "leader") == json!([1, 2, 3]),
        || of_groups(&trio, 0, "leader").to_string(),
    );

    trio.wipe(2);
    change(&trio, 0, "", ("DELETE", &format!("{MEMBERSHIP}/members/3"), ""));
    let join = [("QUEEN_RAFT_JOIN", "true")];
    trio.restart_with(2, &join);
    let learner = json!({"id": 3, "raft": trio.raft(2), "http": trio.http(2)}).to_string();
    change(&trio, 0, "", ("POST", &format!("{MEMBERSHIP}/learners"), &learner));
    let (leader, promote) = (trio.http(0), format!("{MEMBERSHIP}/promote?timeoutMs=1000"));
    let is_promoted = || {
        if trio.logged(2).contains("stopped took_ms") {
            assert_eq!(trio.wait_for_end(2).0, Some(75));
            trio.restart_with(2, &join);
        }
        call(&leader, "", ("POST", &promote, r#"{"id":3}"#)).0 == 200
    };
    wait(is_promoted, || get(&leader, MEMBERSHIP).to_string());

    // Node 3 alone has everything.
    trio.kill_all();
    trio.restart_with(2, &[("QUEEN_RAFT_FORCE_RECOVER", "3")]);
    for tenant in TENANTS {
        assert_holds_its_message(&trio.http(2), tenant, "a");
    }
    assert_eq!(of_groups(&trio, 2, "voters"), json!([[3], [3], [3]]));
}

/// Each group begins its transfer only after the previous one has staged its snapshot.
#[test]
fn a_new_member_exits_once_for_the_snapshots_of_all_groups() {
    const GROUPS: usize = 8;
    let mut trio = Trio::of_size(
        2,
        &[
            ("QUEEN_RAFT_GROUPS", "8"),
            ("QUEEN_RAFT_LOG_KEEP", "1"),
            ("QUEEN_RAFT_DURABLE_EVERY_MS", "20"),
        ],
    );
    trio.start_healthy();
    change(&trio, 0, "", ("DELETE", &format!("{MEMBERSHIP}/members/2"), ""));
    trio.wipe(1);
    let is_purged = |group| {
        let state = std::fs::read_to_string(group_dir(&trio.dir(0), group).join("raft/state.json"));
        !crate::client::parse(&state.unwrap())["purged"].is_null()
    };
    wait(|| (0..GROUPS).all(is_purged), || "a log is not purged".to_owned());
    let join = [("QUEEN_RAFT_JOIN", "true")];
    trio.restart_with(1, &join);
    let learner = json!({"id": 2, "raft": trio.raft(1), "http": trio.http(1)}).to_string();
    for group in 0..GROUPS {
        let request = ("POST", &*format!("{MEMBERSHIP}/learners"), &*learner);
        change(&trio, 0, &format!("x-queen-group: {group}\r\n"), request);
        let staged = group_dir(&trio.dir(1), group).join("snapshot.pending");
        wait(|| staged.exists(), || format!("group {group}: {}", trio.logged(1)));
    }
    trio.wait_for_snapshot(1);
    trio.restart_with(1, &join);
    change(&trio, 0, "", ("POST", &format!("{MEMBERSHIP}/promote"), r#"{"id":2}"#));
    trio.wait_for_health(1, 200);
}

#[test]
fn the_kv_switch_does_not_hide_the_placement() {
    let mut trio = start(&[("QUEEN_MANAGED_BY", "QueenCluster a/b")]);
    push_until_taken(&trio.http(0), TENANTS[1]);
    change(&trio, 0, "", ("POST", "/api/v1/system/kv-timers", r#"{"kv":false}"#));
    trio.terminate(2);
    trio.restart(2);
    wait_healthy(&trio.http(2));
    push_until_taken(&trio.http(2), TENANTS[1]);
    assert_eq!(get(&trio.http(2), "/api/v1/raft/members")["managedBy"], "QueenCluster a/b");
}

#[test]
fn a_group_without_a_majority_does_not_stop_the_others() {
    let mut trio = start(&[("DEFAULT_TIMEOUT", "5000")]);
    let (address, transfer) = (trio.http(0), "/api/v1/system/raft/transfer-leader");
    change(&trio, 0, "", ("POST", transfer, r#"{"id":1}"#));
    // Without node 2, group 1 then has one of two voters, and the others have two of three.
    change(&trio, 0, "x-queen-group: 1\r\n", ("DELETE", &format!("{MEMBERSHIP}/members/3"), ""));
    trio.kill(1);
    std::thread::scope(|scope| {
        let stuck = scope.spawn(|| push(&address, TENANTS[1]));
        let mut round = 0;
        let serve_others = || {
            round += 1;
            let is_last = stuck.is_finished();
            for (node, tenant) in [(0, TENANTS[0]), (2, TENANTS[2])] {
                assert_eq!(push(&trio.http(node), tenant).0, 201);
                assert_holds_its_message(&trio.http(node), tenant, &format!("r{round}"));
            }
            is_last
        };
        wait(serve_others, || "the push to group 1 gets no response".to_owned());
        let (status, body) = stuck.join().unwrap();
        assert_eq!(status, 503, "{body}");
    });
    trio.wait_for_health(0, 503);
    let groups = &trio.health(0).1["raft"]["groups"];
    assert_eq!(
        [0, 1, 2].map(|group| groups[group]["ready"] == true),
        [true, false, true],
        "{groups}"
    );

    trio.restart(1);
    push_until_taken(&address, TENANTS[1]);
    assert_holds_its_message(&address, TENANTS[1], "a");
}

#[test]
fn a_forced_recovery_that_ends_between_groups_is_completed_by_the_next_start() {
    let mut trio = start(&[]);
    for tenant in TENANTS {
        push_until_taken(&trio.http(0), tenant);
    }
    // As the leader of every group, node 1 has all entries.
    change(&trio, 0, "", ("POST", "/api/v1/system/raft/transfer-leader", r#"{"id":1}"#));
    trio.kill_all();
    let dirs = [0, 1, 2].map(|group| group_dir(&trio.dir(0), group).join("raft"));
    let recovered = || dirs.each_ref().map(|dir| dir.join("force_recovered.json").exists());
    let (force, state) = ([("QUEEN_RAFT_FORCE_RECOVER", "1")], dirs[1].join("state.json"));

    // An unreadable file ends the process after group 0.
    let intact = std::fs::read(&state).unwrap();
    std::fs::write(&state, "damaged").unwrap();
    let log = trio.refused_start(0, &force);
    assert!(log.contains("FATAL: Raft group 1"), "{log}");
    assert_eq!(recovered(), [true, false, false]);
    std::fs::write(&state, intact).unwrap();

    trio.restart_with(0, &force);
    wait_healthy(&trio.http(0));
    assert_eq!(recovered(), [true; 3]);
    assert_eq!(of_groups(&trio, 0, "voters"), json!([[1], [1], [1]]));
    for tenant in TENANTS {
        assert_holds_its_message(&trio.http(0), tenant, "a");
    }
}
