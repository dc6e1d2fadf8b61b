//! An erasure reaches every member and the standby.

use std::time::Duration;

use queen_testkit::http;
use serde_json::json;

use super::{configured, site, voters};
use crate::cluster::trio::{Writer, eventually};
use crate::commands::removal::files_with;
use crate::commands::run;

const MARKER: &str = "Zq7Marker";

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
