//! Expiries, longest waits and cron lines, through each route that has them.

use serde_json::{Value, json};

use super::super::Rig;
use super::calls::{ENQUEUE, HOUR_MS, job, with};
use super::with_jobs;
use crate::cluster::trio::eventually;

const AMBIGUOUS: &str = "0 0 */2 * 4";

#[test]
fn a_job_whose_time_is_long_past_expires_and_its_replay_does_not() {
    for is_bulk in [false, true] {
        let mut rig = with_jobs(&[]);
        let terms = json!({"consumerGroup": "g", "expiryMs": HOUR_MS, "partition": "1"});
        rig.add(&with(json!({"deliverAt": "2020-01-01T00:00:00Z"}), &terms));
        eventually(|| rig.totals("q")["total"] == 1);
        let mut rig = rig.restarted(&[]);
        assert_eq!(rig.pop("q", "consumerGroup=g&subscriptionMode=all").len(), 0);
        eventually(|| rig.letters("q").len() == 1);
        let letter = rig.letters("q").remove(0);
        if is_bulk {
            rig.client.post("/api/v1/dlq/replay?queue=q", &json!({}));
        } else {
            let path = format!("/api/v1/dlq/{}/replay", letter["id"].as_str().unwrap());
            rig.client.post(&path, &json!({}));
        }
        let popped = rig.client.get("/api/v1/pop/queue/q?consumerGroup=g");
        assert!(popped["startWithinMs"].as_f64() > Some(3_000_000.0), "{popped}");
    }
}

#[test]
fn a_series_of_jobs_with_times_ends_at_its_longest_wait() {
    let mut rig = with_jobs(&[]);
    let edit = json!({"debounce": "page", "deliverAt": "2100-01-01T00:00:00Z", "maxWaitMs": 1});
    let first = rig.add(&edit);
    rig.let_time_pass();
    let second = rig.add(&edit);
    assert!(second["deliverAt"].as_str() < first["deliverAt"].as_str(), "{first} {second}");
}

/// The requests that set a schedule or a recurring timer.
fn settings(cron: &str) -> [(&'static str, Value); 4] {
    let schedule = job(&json!({"schedule": "nightly", "cron": cron}));
    let timer =
        json!({"op": "schedule", "queue": "q", "timerKey": "k", "cron": cron, "payload": {}});
    let operation = json!({"type": "enqueue", "jobs": [schedule]});
    [
        (ENQUEUE, json!({"jobs": [schedule]})),
        ("/api/v1/transaction", json!({"operations": [operation]})),
        ("/api/v1/timers", json!([timer])),
        ("/api/v1/transaction", json!({"timers": [timer]})),
    ]
}

impl Rig {
    fn assert_ambiguous(&mut self, cron: &str) {
        for (path, body) in settings(cron) {
            let (status, answer) = self.client.send("POST", path, &body.to_string());
            let text = answer.to_string();
            let has_both = text.contains("1-31/2") && text.contains("* +");
            assert!(status == 400 && has_both, "{path}: {status} {text}");
        }
    }

    fn assert_accepted(&mut self, cron: &str) {
        for (path, body) in settings(cron) {
            let answer = self.client.post(path, &body);
            assert_ne!(answer["success"], false, "{path}: {answer}");
        }
    }
}

#[test]
fn ambiguous_days_are_refused_and_both_spellings_are_accepted() {
    let mut rig = with_jobs(&[]);
    rig.assert_ambiguous(AMBIGUOUS);
    rig.assert_accepted("0 0 */2 * +4");
    rig.assert_accepted("0 0 1-31/2 * 4");
    rig.assert_ambiguous(AMBIGUOUS);
}
