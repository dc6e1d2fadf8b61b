//! A request ends a long poll, through any member.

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
