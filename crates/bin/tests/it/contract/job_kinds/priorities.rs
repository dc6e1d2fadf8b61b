//! The levels of urgency within a customer.

use serde_json::{Value, json};

use super::super::Rig;
use super::calls::{ENQUEUE, HOUR_MS, job, with};
use super::with_jobs;

impl Rig {
    fn add_many(&mut self, count: usize, key: &Value, priority: &str) {
        let jobs = (0..count)
            .map(|_| job(&json!({"key": key, "priority": priority, "payload": [key, priority]})));
        self.client.post(ENQUEUE, &json!({"jobs": jobs.collect::<Value>()}));
    }

    /// Completes so many jobs, and returns their payloads.
    fn run(&mut self, count: usize) -> Vec<Value> {
        let run = |_| {
            let mut job = self.take();
            self.end(&job, "completed");
            job["data"].take()
        };
        (0..count).map(run).collect()
    }
}

fn count(payloads: &[Value], at: usize, value: &str) -> usize {
    payloads.iter().filter(|it| it[at] == value).count()
}

#[test]
fn the_levels_take_turns_with_and_without_customers_and_limits() {
    for (key, has_limits) in [(json!("acme"), true), (Value::Null, true), (Value::Null, false)] {
        let mut rig = with_jobs(&[]);
        rig.add_many(300, &key, "normal");
        if !has_limits {
            rig.node.ask(
                "PATCH",
                "/api/v1/limits/q",
                r#"{"perKey":{"separator":null,"share":null}}"#,
            );
        }
        rig.run(3);
        rig.add_many(300, &key, "low");
        rig.add_many(300, &key, "high");
        for _ in 0..2 {
            let ran = rig.run(42);
            assert_eq!(
                ["high", "normal", "low"].map(|level| count(&ran, 1, level)),
                [32, 8, 2],
                "{key} {has_limits}"
            );
            rig = rig.restarted(&[]);
        }
    }
}

#[test]
fn all_levels_share_the_limits_and_the_erasure_of_their_customer() {
    let mut rig = with_jobs(&[]);
    rig.client.send("PATCH", "/api/v1/limits/q", r#"{"perKey":{"maxInFlight":1}}"#);
    rig.add_many(50, &json!("acme"), "low");
    let running = rig.take();
    rig.add_many(2, &json!("acme"), "high");
    assert_eq!(rig.pop("q", "consumerGroup=g").len(), 0);
    rig.end(&running, "completed");
    assert_eq!(rig.run(1)[0][1], "high");
    rig.erase_acme();
    assert_eq!(rig.work_off().len(), 0);
}

#[test]
fn a_job_is_a_duplicate_of_one_with_another_priority() {
    for first in ["high", "normal", "low"] {
        for start in [json!({}), json!({"delayMs": HOUR_MS})] {
            let mut rig = with_jobs(&[]);
            let fields =
                |priority| with(json!({"transactionId": "7", "priority": priority}), &start);
            let stored = rig.add(&fields(first));
            let mut rig = rig.restarted(&[]);
            for again in ["high", "normal", "low"] {
                assert_eq!(
                    rig.add(&fields(again)),
                    with(stored.clone(), &json!({"status": "duplicate"}))
                );
            }
        }
    }
}
