//! Jobs that a worker returns because it has no handler for their kind.

use serde_json::{Value, json};

use super::super::Rig;
use super::ack_of;
use super::calls::{ENQUEUE, HOUR_MS, job, with};

/// Works as a worker that knows only `bill`, until nothing can start. Returns the number of completed jobs.
fn work_as_an_old_worker(rig: &mut Rig) -> usize {
    let mut completed = 0;
    while let Some(job) = rig.pop("q", "consumerGroup=g&subscriptionMode=all&batch=1").pop() {
        let kind = &job["headers"]["kind"];
        let ack = if kind == "bill" {
            completed += 1;
            ack_of(&job, "completed")
        } else {
            with(ack_of(&job, "retry"), &json!({"unknownKind": kind, "delayMs": HOUR_MS}))
        };
        assert_eq!(rig.client.post("/api/v1/ack", &ack)[0]["success"], true);
    }
    completed
}

#[test]
fn returned_jobs_use_none_of_the_rate() {
    let mut rig = Rig::new();
    let of_kind = |kind, count| vec![job(&json!({"kind": kind})); count];
    rig.client.post(ENQUEUE, &json!({"jobs": of_kind("new", 60)}));
    let limits =
        json!({"ratePerSecond": 0.000_01, "burst": 5, "perKey": {"separator": "/"}}).to_string();
    assert_eq!(rig.client.send("PUT", "/api/v1/limits/q", &limits).0, 200);
    assert_eq!(work_as_an_old_worker(&mut rig), 0);
    rig.client.post(ENQUEUE, &json!({"jobs": of_kind("bill", 8)}));
    assert_eq!(work_as_an_old_worker(&mut rig), 5);
}

#[test]
fn known_jobs_start_behind_hundreds_of_returned_ones_in_one_partition() {
    let mut rig = super::with_jobs(&[]);
    let item = |kind: &str| -> Value {
        json!({"queue": "q", "partition": "acme/spread-0", "payload": 1, "headers": {"kind": kind}})
    };
    let items = [vec![item("new"); 300], vec![item("bill"); 10]].concat();
    rig.client.post("/api/v1/push", &json!({"items": items}));
    assert_eq!(work_as_an_old_worker(&mut rig), 10);
}
