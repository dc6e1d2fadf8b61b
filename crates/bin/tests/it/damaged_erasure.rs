//! An erasure on a healthy node whose damage was accepted.

use serde_json::json;

use crate::cluster::trio::eventually;
use crate::dirs::{flip, sealed, settle};
use crate::program::Program;

#[test]
fn an_erasure_names_the_damaged_file_that_it_waits_for_and_the_remedy_ends_the_wait() {
    let small = [("QUEEN_RAFT_SEGMENT_BYTES", "65536"), ("QUEEN_RAFT_QLOG_ZSTD_LEVEL", "0")];
    let node = Program::fresh(&small);
    for partition in ["kept", "erased", "kept", "kept", "kept"] {
        let item = json!({"queue": "q", "partition": partition, "payload": "x".repeat(30_000)});
        node.post("/api/v1/push", &json!({"items": [item]}));
    }
    settle(&node.data_dir());
    let file = sealed(&node.data_dir()).into_iter().min().unwrap();
    let name = file.strip_prefix(node.data_dir().join("qlog")).unwrap().to_str().unwrap();
    let node = node.restarted_after(&[("QUEEN_DAMAGE_ACCEPTED", name)], |_| flip(&file, 10_000, 1));

    let erase = |name| node.post("/api/v1/erasures", &json!({"queue": "q", "partition": name}));
    let path = format!("/api/v1/erasures/{}", erase("erased")["id"].as_str().unwrap());
    let reason = || node.get(&path)["waitingFor"][0]["reason"].to_string();
    eventually(|| reason().contains("damaged"));
    assert!(reason().contains(name) && reason().contains("erase their partitions"), "{}", reason());
    assert_eq!(node.call("GET", "/health", "").0, 200);

    erase("kept");
    eventually(|| node.get(&path)["status"] == "done");
}
