//! Broken paths from a follower to the leader, and responses that are lost when the leader fails.

use std::net::SocketAddr;

use queen_testkit::ports::free_address;
use queen_testkit::proxy::{Mode, Proxy};
use serde_json::{Value, json};

use super::trio::{Trio, wait};
use super::{drain, item, push};
use crate::client::call_at;
use crate::commands::run;

/// Three nodes that reach each other through proxies.
struct Proxied {
    trio: Trio,
    raft: [Proxy; 3],
    http: [Proxy; 3],
    /// The HTTP ports themselves, behind their proxies.
    direct: [SocketAddr; 3],
}

impl Proxied {
    fn start() -> Self {
        let mut trio = Trio::new(&[]);
        let [mut raft, mut http] = <[[Proxy; 3]; 2]>::default();
        let direct = [(); 3].map(|()| free_address().unwrap());
        for (node, direct) in direct.iter().enumerate() {
            let listen = free_address().unwrap();
            raft[node].listen_at(trio.raft(node).parse().unwrap(), listen).unwrap();
            http[node].listen_at(trio.http(node).parse().unwrap(), *direct).unwrap();
            let port = direct.port().to_string();
            trio.restart_with(node, &[("QUEEN_RAFT_LISTEN", &listen.to_string()), ("PORT", &port)]);
        }
        push(&trio, trio.leader(), 0);
        trio.wait_until_equal();
        Self { trio, raft, http, direct }
    }

    /// Sends a request to `through`, and kills the leader once `is_applied` holds for a response to a read of `path`.
    fn across_failover(
        &mut self,
        (leader, through): (usize, usize),
        (path, body): (&str, &str),
        read: (&str, impl Fn(&Value) -> bool),
    ) -> Value {
        let (status, response) =
            self.try_across_failover((leader, through), ("POST", path, body), read);
        assert!(status < 300, "{status} {response}");
        serde_json::from_str(&response).unwrap()
    }

    fn try_across_failover(
        &mut self,
        (leader, through): (usize, usize),
        request: (&str, &str, &str),
        (read, is_applied): (&str, impl Fn(&Value) -> bool),
    ) -> (u16, String) {
        let address = self.direct[through].to_string();
        std::thread::scope(|scope| {
            let sent = scope.spawn(|| call_at(&address, "", request));
            let found = || self.trio.ask_until_taken(leader, "GET", read, "");
            wait(|| is_applied(&serde_json::from_str(&found()).unwrap()), found);
            assert!(!sent.is_finished(), "the first response was not lost");
            self.trio.kill(leader);
            sent.join().unwrap()
        })
    }
}

#[test]
fn a_follower_that_cannot_connect_to_the_leader_says_so_and_refuses_requests() {
    let Proxied { trio, raft, http, direct } = Proxied::start();
    let [leader, follower, _] = trio.leader_first();
    let term = || trio.health(follower).1["raft"]["term"].clone();
    let first_term = term();
    for (port, proxy, mode) in [
        ("Raft port", &raft[leader], Mode::Drop),
        ("HTTP port", &http[leader], Mode::Close),
        ("Raft port", &raft[leader], Mode::Close),
        ("HTTP port", &http[leader], Mode::Drop),
    ] {
        proxy.set(mode);
        let reason = || trio.health(follower).1["reason"].to_string();
        wait(|| reason().contains(port), reason);
        assert_eq!(trio.health(follower).0, 503);
        for (method, path, body) in [
            ("POST", "/api/v1/push", &*item(99)),
            ("GET", "/api/v1/pop/queue/q", ""),
            ("GET", "/api/v1/resources/queues", ""),
        ] {
            let (status, response) = trio.call(follower, method, path, body);
            assert!(status == 503 && response.contains(port), "{path}: {status} {response}");
        }
        crate::http2::assert_sends_clients_away(&direct[follower].to_string());
        for through in [leader, follower] {
            let status = run(&format!("http://{}", direct[through]), &["cluster", "status"], b"");
            let said = &status.said;
            assert_eq!(status.code, Some(1), "{status:?}");
            let named = format!("node {} is not serving: this node hears the leader", follower + 1);
            assert!(said.contains(&named) || through == follower, "{status:?}");
            assert!(status.out.contains(port), "{status:?}");
        }
        proxy.set(Mode::Pass);
        trio.wait_until_equal();
    }
    assert_eq!((term(), drain(&trio, &[follower])), (first_term, vec![0]));
}

#[test]
fn a_push_that_is_retried_on_the_next_leader_is_not_a_duplicate() {
    let mut cluster = Proxied::start();
    let leader = cluster.trio.leader();
    cluster.raft[leader].set(Mode::DropResponsesTo("lost".to_owned()));
    let item = |id: &str| json!({"queue": "q", "transactionId": id, "payload": 1});
    let body = json!({"items": [item("lost"), item("t0"), item("lost"), item("new")]});
    let results = cluster.across_failover(
        (leader, (leader + 1) % 3),
        ("/api/v1/push", &body.to_string()),
        ("/api/v1/messages?queue=q", |found| found["messages"].as_array().unwrap().len() == 3),
    );
    let results = results.as_array().unwrap();
    let statuses: Vec<_> = results.iter().map(|result| &result["status"]).collect();
    assert_eq!(statuses, ["queued", "duplicate", "duplicate", "queued"]);
    assert_eq!(results[0]["message_id"], results[2]["message_id"]);
    assert_eq!(drain(&cluster.trio, &[(leader + 1) % 3]), [0, 1, 1]);
}

#[test]
fn an_ack_that_is_retried_on_the_next_leader_has_the_result_of_its_first_attempt() {
    let mut cluster = Proxied::start();
    let leader = cluster.trio.leader();
    let popped = cluster.trio.ask_until_taken(leader, "GET", "/api/v1/pop/queue/q", "");
    let message = &serde_json::from_str::<Value>(&popped).unwrap()["messages"][0];
    let ack = json!({"transactionId": "t0", "partitionId": message["partitionId"],
        "leaseId": message["leaseId"], "status": "dlq"});
    cluster.http[leader].set(Mode::DropResponsesTo("leaseId".to_owned()));
    let results = cluster.across_failover(
        (leader, (leader + 1) % 3),
        ("/api/v1/ack", &ack.to_string()),
        ("/api/v1/dlq?queue=q", |found| found["messages"].as_array().unwrap().len() == 1),
    );
    let fields = ["success", "dlq", "leaseReleased", "noop"].map(|name| &results[0][name]);
    assert_eq!(fields, [true, true, true, false], "{results}");
}

#[test]
fn a_pop_that_commits_is_not_repeated_when_its_response_is_lost() {
    let mut cluster = Proxied::start();
    let leader = cluster.trio.leader();
    push(&cluster.trio, leader, 1);
    cluster.http[leader].set(Mode::DropResponsesTo("commitOnDelivery".to_owned()));
    let (status, response) = cluster.try_across_failover(
        (leader, (leader + 1) % 3),
        ("GET", "/api/v1/pop/queue/q?commitOnDelivery=true&batch=1", ""),
        ("/api/v1/resources/queues/q/depth", |found| found["pending"] == 1),
    );
    assert!(status >= 500, "{status} {response}");
}
