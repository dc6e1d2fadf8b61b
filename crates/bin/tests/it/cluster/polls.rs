//! A request ends a long poll or releases a lost pop, through any member.

use std::thread;
use std::time::Duration;

use queen_testkit::http::{Client, metric};
use serde_json::json;

use super::trio::{Trio, wait_or};

const POP: &str = "/api/v1/pop/queue/idle?consumerGroup=g&wait=true&timeout=60000";

#[test]
fn a_poll_is_ended_through_a_follower_and_under_a_new_leader() {
    let mut trio = Trio::with_message(&[]);
    let [leader, first, second] = trio.leader_first();
    let addresses = [0, 1, 2].map(|at| trio.http(at).parse().unwrap());
    // It gives up before a poll ends by itself.
    let client = |at: usize| Client::new(addresses[at], Duration::from_secs(50));
    let pop = |id: u32, path: &str| {
        client(first).with_headers(&format!("queen-poll-id: {id:016}\r\n")).get(path).unwrap()
    };
    let end = |id: u32, group: &str| {
        let body = json!({"pollId": format!("{id:016}"), "queue": "idle", "consumerGroup": group});
        client(second).post("/api/v1/polls/end", &body).unwrap().status
    };
    let wait_for_parked = |count: f64| {
        wait_or("the number of parked polls differs", || {
            let page = client(leader).get("/metrics/prometheus").unwrap().text();
            metric(&page, "queen_parked_long_polls") == Some(count)
        });
    };

    assert_eq!(end(1, "g"), 204);
    assert_eq!(pop(1, POP).status, 204);
    wait_or("no support is announced", || pop(1, POP).header("queen-can-end-polls").count() == 1);
    assert_eq!(pop(1, &format!("{POP}&autoAck=true")).status, 400);

    thread::scope(|scope| {
        assert_eq!(end(2, "another"), 204);
        let poll = scope.spawn(|| pop(2, POP));
        wait_for_parked(1.0);
        assert_eq!(end(2, "g"), 204);
        assert_eq!(poll.join().unwrap().status, 204);
        wait_for_parked(0.0);

        let poll = scope.spawn(|| pop(3, POP));
        wait_for_parked(1.0);
        trio.kill(leader);
        wait_or("the poll goes on", || end(3, "g") == 204 && poll.is_finished());
        assert_eq!(poll.join().unwrap().status, 204);
    });
}

#[test]
fn a_lost_pop_is_released_under_a_new_leader_without_an_attempt() {
    let mut trio = Trio::with_message(&[]);
    let [leader, follower, _] = trio.leader_first();
    let address = trio.http(follower).parse().unwrap();
    let client = || Client::new(address, Duration::from_secs(50));
    let pop = |key: u32, query: &str| {
        let path = format!("/api/v1/pop/queue/lost?leaseSeconds=600&subscriptionMode=all&{query}");
        client().with_headers(&format!("queen-pop-key: {key:016}\r\n")).get(&path).unwrap()
    };
    let release = |key: u32, group: &str| {
        let body = json!({"popKey": format!("{key:016}"), "queue": "lost", "consumerGroup": group});
        client().post("/api/v1/pops/release", &body).unwrap().json()["released"].clone()
    };
    let items = json!({"items": [{"queue": "lost", "payload": 1}]});
    assert_eq!(client().post("/api/v1/push", &items).unwrap().status, 201);

    // A release overtakes its pop.
    assert_eq!(release(1, "g"), 0);
    assert_eq!(pop(1, "consumerGroup=g").status, 204);
    assert_eq!(pop(2, "consumerGroup=g&autoAck=true").status, 400);

    // Members of all releases must derive this ID.
    let waiting = "wait=true&timeout=30000";
    assert_eq!(
        pop(2, &format!("consumerGroup=g&{waiting}")).json()["leaseId"],
        "56efc262-c660-897e-b660-deb85125ec2f"
    );
    assert_eq!(pop(2, &format!("consumerGroup=other&{waiting}")).status, 200);
    trio.kill(leader);
    wait_or("no leader", || release(2, "unknown") == 0);
    let repeated = pop(2, "consumerGroup=g");
    assert_eq!((repeated.status, &repeated.json()["code"]), (409, &json!("pop_outcome_unknown")));
    assert_eq!([release(2, "g"), release(2, "g")], [1, 0]);
    assert_eq!(pop(2, "consumerGroup=g").status, 204);
    let again = pop(3, &format!("consumerGroup=g&{waiting}")).json();
    assert_eq!(again["messages"][0]["deliveryAttempt"], 1);
    assert_eq!(pop(3, "consumerGroup=other").status, 204);
    // A late copy of a pop that found nothing could take a message that nobody reads.
    assert_eq!(pop(3, "consumerGroup=other").status, 409);
}
