//! A cluster whose members have only IPv6 addresses.

use queen_testkit::node::NodeOptions;
use queen_testkit::ports::free_address;

use super::item;
use super::trio::{until_taken, wait_healthy};
use crate::commands::run;
use crate::program::{open, options};

/// No listen address is set, so the nodes choose their own. The Raft host is `[::]`, which reaches this machine and, like the
/// address of a real host, is not a loopback address.
#[test]
fn a_cluster_forms_on_ipv6_with_the_default_listen_addresses() {
    let home = tempfile::tempdir().unwrap();
    let ports = [(); 6].map(|()| free_address().unwrap().port());
    let http = |id: usize| format!("[::1]:{}", ports[id - 1]);
    let peers = [1, 2, 3].map(|id| format!("{id}=[::]:{}/{}", ports[id + 2], http(id))).join(",");
    let _nodes = [1, 2, 3].map(|id| {
        let settings = [
            ("QUEEN_RAFT_REPLICATOR", "openraft"),
            ("QUEEN_RAFT_NODE_ID", &*id.to_string()),
            ("QUEEN_RAFT_PEERS", &*peers),
            ("QUEEN_RAFT_TOKEN", "secret"),
        ];
        let home = home.path().join(id.to_string());
        std::fs::create_dir(&home).unwrap();
        let address = ([0; 4], ports[id - 1]).into();
        open(&NodeOptions { address, ..options(&home, &settings) }).unwrap()
    });
    for id in 1..=3 {
        wait_healthy(&http(id));
        until_taken(&http(id), "POST", "/api/v1/push", &item(id as u64));
        let popped = until_taken(&http(id), "GET", "/api/v1/pop/queue/q?autoAck=true", "");
        assert!(popped.contains(&format!("\"t{id}\"")), "{popped}");
        wait_healthy(&format!("127.0.0.1:{}", ports[id - 1]));
    }
    let arguments = ["cluster", "wait", "--healthy-for", "0s", "--timeout", "1m"];
    let done = run(&format!("http://{}", http(1)), &arguments, b"");
    assert_eq!(done.code, Some(0), "{done:?}");
}
