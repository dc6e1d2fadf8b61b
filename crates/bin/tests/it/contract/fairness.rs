//! Who is refused when too many requests wait.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use queen_testkit::wait::{LIMIT, poll};
use serde_json::json;

use super::Rig;

#[test]
fn the_queue_that_overloads_the_node_gets_the_429() {
    let mut rig = Rig::with(&[("QUEEN_RAFT_COMMAND_QUEUE_DEPTH", "2")]);
    let body = |queue: &str| json!({"items": [{"queue": queue, "payload": 1}]}).to_string();
    let (is_over, refused) = (&AtomicBool::new(false), &AtomicU32::new(0));
    let mut statuses = Vec::new();
    let is_overloaded = std::thread::scope(|scope| {
        for _ in 0..16 {
            let (mut client, body) = (rig.another(), body("busy"));
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    let (status, _) = client.send("POST", "/api/v1/push", &body);
                    refused.fetch_add(u32::from(status == 429), Ordering::Relaxed);
                }
            });
        }
        let overloaded = poll(LIMIT, || {
            statuses.push(rig.client.send("POST", "/api/v1/push", &body("quiet")).0);
            (statuses.len() >= 30 && refused.load(Ordering::Relaxed) >= 100).then_some(())
        });
        is_over.store(true, Ordering::Relaxed);
        overloaded.is_some()
    });
    assert!(is_overloaded, "the busy queue was not refused");
    assert!(statuses.iter().all(|status| *status == 201), "{statuses:?}");
}
