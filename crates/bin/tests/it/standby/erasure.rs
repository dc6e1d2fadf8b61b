//! An erasure reaches every member, and every other cluster that has a copy.

use std::time::Duration;

use queen_testkit::http;
use serde_json::{Value, json};

use super::site::{self, Site};
use super::switchover::switch;
use super::{configured, voters};
use crate::cluster::trio::{Writer, eventually, until_taken, wait};
use crate::commands::removal::files_with;
use crate::commands::run;

const MARKER: &str = "Zq7Marker";

/// A cluster with a name. One with a source starts as its standby.
fn named(number: usize, nodes: usize, name: &str, source: Option<&Site>) -> Site {
    let mut site = Site::new(
        number,
        nodes,
        &[("QUEEN_LINK_NAME", name), ("QUEEN_RAFT_DURABLE_EVERY_MS", "50")],
    );
    if let Some(source) = source {
        site.read_from(source);
        site.set("QUEEN_LINK_STANDBY", "true");
    }
    site
}

fn has_marker(site: &Site) -> bool {
    site.all().any(|node| !files_with(MARKER, &site.dir(node)).is_empty())
}

fn push_customer(source: &Site) {
    let items = json!({"items": [{"queue": "customers", "partition": "c", "payload": MARKER}]});
    until_taken(&source.http(0), "POST", "/api/v1/push", &items.to_string());
}

/// Starts a source and its standbys, and waits until all have a message with the marker.
fn start_with_customer(source: &mut Site, standbys: &mut [&mut Site]) {
    source.start_healthy();
    push_customer(source);
    for standby in standbys.iter_mut() {
        standby.start_healthy();
    }
    eventually(|| standbys.iter().all(|standby| has_marker(standby)));
    source.wait_link(|link| {
        link["readers"].as_array().is_some_and(|all| all.len() == standbys.len())
    });
}

/// Returns the path of the erasure's status.
fn erase(site: &Site, node: usize) -> String {
    let scope = json!({"queue": "customers", "partition": "c"}).to_string();
    let begun = site.json(node, "POST", "/api/v1/erasures", &scope);
    format!("/api/v1/erasures/{}", begun["id"].as_str().unwrap())
}

/// Waits until an erasure waits for exactly these clusters, and requires that it is not done
/// meanwhile.
#[track_caller]
fn wait_only_for(site: &Site, node: usize, path: &str, names: &[&str]) -> Value {
    let status = || site.call_json(node, "GET", path, "").1;
    let is_reached = || {
        let status = status();
        assert_ne!(status["status"], "done", "it should wait for {names:?}");
        let all = status["waitingFor"].as_array().into_iter().flatten();
        let mut found: Vec<_> =
            all.filter_map(|it| it["name"].as_str()?.strip_prefix("standby ")).collect();
        found.sort_unstable();
        found == names
    };
    wait(is_reached, || status().to_string());
    status()
}

fn wait_done(site: &Site, node: usize, path: &str) {
    let status = || site.call_json(node, "GET", path, "").1;
    wait(|| status()["status"] == "done", || status().to_string());
}

fn forget(site: &Site, node: usize, name: &str) {
    let done = run(&site.url(node), &["standby", "forget", name, "--yes"], b"");
    assert_eq!(done.code, Some(0), "{done:?}");
}

fn restart(site: &mut Site) {
    site.kill_all();
    site.start_healthy();
}

#[test]
fn an_erasure_waits_for_a_member_that_is_down_over_a_switchover_and_a_failback() {
    let mut first = named(0, 3, "zurich", None);
    let mut second = named(1, 1, "dublin", Some(&first));
    first.read_from(&second);
    start_with_customer(&mut first, &mut [&mut second]);
    // Commands go to node 0.
    let down = if first.leader() == 2 { 1 } else { 2 };
    first.kill(down);
    let path = erase(&first, 0);
    let waits_for_standby = |status: &Value| status["waitingFor"].to_string().contains("dublin");
    first.wait_for(&path, |status| status["status"] == "rewriting" && !waits_for_standby(status));

    switch(&first, &second);
    wait_only_for(&second, 0, &path, &["zurich"]);
    restart(&mut second);
    wait_only_for(&second, 0, &path, &["zurich"]);
    first.wait_state("following");
    switch(&second, &first);
    let status =
        first.wait_for(&path, |status| status["status"].is_string() && !waits_for_standby(status));
    assert!(status["waitingFor"].to_string().contains(&format!("node {}", down + 1)), "{status}");

    first.restart(down);
    wait_done(&first, 0, &path);
    assert!(!has_marker(&first) && !has_marker(&second));
}

#[test]
fn an_erasure_after_a_switchover_waits_for_the_other_standbys_of_the_former_source() {
    let mut first = named(0, 1, "zurich", None);
    let mut second = named(1, 1, "dublin", Some(&first));
    let mut third = named(2, 1, "oslo", Some(&first));
    first.read_from(&second);
    start_with_customer(&mut first, &mut [&mut second, &mut third]);
    switch(&first, &second);
    first.kill_all();
    third.kill_all();
    let path = erase(&second, 0);
    wait_only_for(&second, 0, &path, &["oslo", "zurich"]);

    // The third cluster still follows the first, which passes its reports on.
    first.start_healthy();
    third.start_healthy();
    wait_done(&second, 0, &path);
    assert!(![&first, &second, &third].into_iter().any(has_marker));

    // A cluster is forgotten in both of the others, and a restart does not bring it back.
    third.kill_all();
    forget(&second, 0, "oslo");
    wait_done(&second, 0, &erase(&second, 0));
    first.kill_all();
    forget(&second, 0, "zurich");
    restart(&mut second);
    wait_done(&second, 0, &erase(&second, 0));
}

#[test]
fn an_erasure_after_a_failover_waits_until_the_former_source_is_forgotten() {
    let mut first = Site::new(0, 1, &[]);
    let mut second = named(1, 1, "dublin", Some(&first));
    start_with_customer(&mut first, &mut [&mut second]);
    first.kill_all();
    second.queen("standby promote --yes").warned("will be lost");
    let path = erase(&second, 0);
    let status = wait_only_for(&second, 0, &path, &["former-source"]);
    assert!(status["waitingFor"].to_string().contains("queen standby forget"), "{status}");
    forget(&second, 0, "former-source");
    wait_done(&second, 0, &path);
}

#[test]
fn an_erasure_waits_for_a_standby_that_only_a_removed_member_knew_until_it_is_seeded_again() {
    const NAME: &str = "Zq7Standby";
    let mut source = named(0, 3, "zurich", None);
    let mut standby = named(1, 1, NAME, Some(&source));
    source.start_healthy();
    let [other, known, _] = source.leader_first();
    standby.set("QUEEN_LINK_SOURCE", &source.raft(known));
    push_customer(&source);
    standby.start_healthy();
    eventually(|| has_marker(&standby) && !files_with(NAME, &source.dir(other)).is_empty());
    // The member passes the standby's reports on.
    wait_done(&source, other, &erase(&source, other));

    push_customer(&source);
    eventually(|| has_marker(&standby));
    standby.kill_all();
    source.kill(known);
    let remove = format!("/api/v1/system/raft/membership/members/{}", known + 1);
    eventually(|| source.call(other, "DELETE", &remove, "").0 == 200);
    let path = erase(&source, other);
    wait_only_for(&source, other, &path, &[NAME]);

    standby.wipe(0);
    standby.read_from(&source);
    standby.set("QUEEN_LINK_STANDBY", "false");
    standby.set("QUEEN_LINK_SEED", "1");
    standby.start_healthy();
    wait_done(&source, other, &path);
    assert!(!has_marker(&standby));
}

#[test]
fn no_file_has_an_erased_customer_after_a_leader_is_killed_under_load() {
    let (mut source, mut standby) = (configured(3, &[]).0, configured(voters(), &[]).1);
    source.read_from(&standby);
    standby.read_from(&source);
    source.start_healthy();
    standby.start_healthy();
    standby.wait_state("following");
    let mut addresses =
        source.all().map(|node| source.http(node)).collect::<Vec<_>>().into_iter().cycle();
    let writer = Writer::start(0, move |number| {
        let node =
            http::Client::new(addresses.next().unwrap().parse().unwrap(), Duration::from_mins(1));
        let pushed =
            node.with_headers("").call("POST", "/api/v1/push", site::item(number).as_bytes());
        pushed.is_ok_and(|response| response.status == 201)
    });
    let item = json!({"queue": "q", "partition": format!("{MARKER}/1"), "payload": MARKER.repeat(100), "headers": {"h": MARKER}});
    source.ok("POST", "/api/v1/push", &json!({"items": vec![item; 20]}).to_string());
    let message = &source.ok("GET", &format!("/api/v1/pop/queue/q/partition/{MARKER}%2F1"), "")["messages"]
        [0];
    let ack = json!({"transactionId": message["transactionId"], "partitionId": message["partitionId"], "status": "dlq", "error": MARKER});
    source.ok("POST", "/api/v1/ack", &ack.to_string());
    writer.advance();
    eventually(|| standby.all().all(|node| !files_with(MARKER, &standby.dir(node)).is_empty()));

    standby.kill_all();
    let begun = source.ok(
        "POST",
        "/api/v1/erasures",
        &json!({"queue": "q", "partitionPrefix": format!("{MARKER}/")}).to_string(),
    );
    let [leader, other, _] = source.leader_first();
    source.kill(leader);
    let path = format!("/api/v1/erasures/{}", begun["id"].as_str().unwrap());
    eventually(|| {
        let status = source.call_json(other, "GET", &path, "").1.to_string();
        assert!(!status.contains(r#""done""#), "{status}");
        status.contains("has not reported yet") && status.contains("standby ")
    });
    writer.advance();
    source.restart(leader);
    standby.start_healthy();
    eventually(|| source.call_json(other, "GET", &path, "").1["status"] == "done");

    let backup = tempfile::tempdir().unwrap();
    assert_eq!(
        run(
            &source.url(other),
            &["backup", "--to", backup.path().join("b.tar").to_str().unwrap()],
            b""
        )
        .code,
        Some(0)
    );
    let dirs =
        [&source, &standby].into_iter().flat_map(|site| site.all().map(|node| site.dir(node)));
    let found: Vec<_> =
        dirs.chain([backup.path().to_owned()]).flat_map(|dir| files_with(MARKER, &dir)).collect();
    assert!(found.is_empty(), "{found:?}");
    let count = writer.finish();
    source.wait_messages(count);
    standby.wait_messages(count);
}
