//! The routes that enqueue and read jobs, for the queue `q` and the group `g`.

use serde_json::{Value, json};

use super::super::Rig;
use super::ack_of;

pub(super) const ENQUEUE: &str = "/api/v1/jobs/enqueue";
pub(super) const HOUR_MS: u64 = 3_600_000;

/// `fields` replace those of `base`.
pub(super) fn with(mut base: Value, fields: &Value) -> Value {
    base.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    base
}

/// A job of the kind `bill` for the customer `acme`, unless `fields` say otherwise.
pub(super) fn job(fields: &Value) -> Value {
    with(json!({"queue": "q", "kind": "bill", "key": "acme", "payload": {}}), fields)
}

/// What a handle sends to read the job that an enqueue has returned.
pub(super) fn handle(enqueued: &Value) -> Value {
    json!({"transactionId": enqueued["transactionId"], "partition": enqueued["partition"],
        "messageId": enqueued["messageId"], "offset": enqueued["offset"]})
}

impl Rig {
    /// Enqueues one [`job`], and returns its result.
    pub(super) fn add(&mut self, fields: &Value) -> Value {
        self.client.post(ENQUEUE, &json!({"jobs": [job(fields)]}))["jobs"][0].take()
    }

    pub(super) fn read_within(&mut self, wanted: &Value, wait_ms: u64) -> Value {
        let wanted = with(json!({"queue": "q", "consumerGroup": "g"}), wanted);
        let body = json!({"jobs": [wanted], "waitMs": wait_ms});
        self.client.post("/api/v1/jobs/read", &body)["jobs"][0].take()
    }

    pub(super) fn read_job(&mut self, wanted: &Value) -> Value {
        self.read_within(wanted, 0)
    }

    pub(super) fn state_of(&mut self, enqueued: &Value) -> Value {
        self.read_job(&handle(enqueued))["state"].take()
    }

    /// The status of the response.
    pub(super) fn cancel_kind(&mut self, kind: &str, id: &str) -> u16 {
        let body = json!({"queue": "q", "kind": kind, "transactionId": id}).to_string();
        self.client.send("POST", "/api/v1/jobs/cancel", &body).0
    }

    pub(super) fn end(&mut self, job: &Value, status: &str) {
        let done =
            self.client.post("/api/v1/transaction", &json!({"operations": [ack_of(job, status)]}));
        assert_eq!(done["success"], true, "{done}");
    }

    /// Completes every job that can start, and returns them.
    pub(super) fn work_off(&mut self) -> Vec<Value> {
        let mut done = Vec::new();
        while let Some(job) = self.pop("q", "consumerGroup=g&subscriptionMode=all&batch=1").pop() {
            self.end(&job, "completed");
            done.push(job);
        }
        done
    }

    pub(super) fn timers_of_queue(&mut self) -> Vec<Value> {
        let page = self.client.get("/api/v1/timers/q");
        page["rows"].as_array().unwrap_or_else(|| panic!("{page}")).clone()
    }

    /// Makes every timer due, as "Run now" does.
    pub(super) fn run_timers_now(&mut self) {
        for timer in self.timers_of_queue() {
            let run = json!([{"op": "run", "queue": "q", "timerKey": timer["timerKey"]}]);
            self.client.post("/api/v1/timers", &run);
        }
    }
}

/// The kinds of some delivered jobs, sorted.
pub(super) fn kinds(jobs: &[Value]) -> Vec<&str> {
    let mut kinds: Vec<_> =
        jobs.iter().map(|job| job["headers"]["kind"].as_str().unwrap()).collect();
    kinds.sort_unstable();
    kinds
}
