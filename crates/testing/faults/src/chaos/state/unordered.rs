//! One worker with many leases on a `spread` partition. Its queue becomes unordered as soon as the
//! cluster version allows, so an upgrade converts leases and failed jobs.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use queen_testkit::json::{items, text};
use queen_testkit::rng::Rng;
use queen_testkit::wait::pause;
use serde_json::{Value, json};

use super::{Caller, LEASE, Seen, Shared, ask};

const QUEUE: &str = "chaos-unordered";
const OPEN_MAX: usize = 12;
const DRAIN_LIMIT: Duration = Duration::from_secs(30);

struct Worker<'a> {
    shared: &'a Shared,
    client: Caller,
    rng: Rng,
    seen: Seen,
    held: Vec<Value>,
    /// The confirmed jobs whose completion has not been sent, and the confirmed completions.
    open: BTreeSet<String>,
    completed: BTreeSet<String>,
}

pub(in crate::chaos) fn unordered_loop(shared: &Shared, _: u32, rng: Rng) -> Seen {
    let client = shared.caller().with_header("x-queen-unordered", "true");
    let (seen, held, open, completed) = Default::default();
    let mut worker = Worker { shared, client, rng, seen, held, open, completed };
    let options = json!({"queue": QUEUE, "options": {"retryLimit": 1000, "retryDelay": 300}});
    while !shared.is_over() && worker.ask("/api/v1/configure", &options).is_none() {}
    let (mut is_unordered, mut ended) = (false, None);
    for number in 0_u64.. {
        if shared.is_over()
            && (worker.open.is_empty()
                || ended.get_or_insert_with(Instant::now).elapsed() > DRAIN_LIMIT)
        {
            break;
        }
        is_unordered = is_unordered || worker.switch_on();
        if !shared.is_calm() && !shared.is_over() && worker.open.len() < OPEN_MAX {
            worker.push(format!("job {number}"));
        }
        worker.pop();
        if !worker.held.is_empty() && (shared.is_calm() || worker.rng.chance(70)) {
            worker.settle();
        }
        pause(Duration::from_millis(worker.rng.within(20, 80)));
    }
    worker.seen.refused.extend(worker.open.iter().map(|id| format!("{id} of {QUEUE} is lost")));
    worker.seen
}

impl Worker<'_> {
    fn ask(&mut self, path: &str, body: &Value) -> Option<Value> {
        ask(self.shared, &mut self.client, &mut self.seen, (path, body), &mut self.rng)
    }

    /// An earlier release refuses or ignores the option.
    fn switch_on(&mut self) -> bool {
        let body = json!({"queue": QUEUE, "options": {"unorderedSpread": true}});
        let answer = self.client.post("/api/v1/configure", &body);
        answer.is_ok_and(|it| it.json().pointer("/options/unorderedSpread") == Some(&json!(true)))
    }

    fn push(&mut self, id: String) {
        let item =
            json!({"queue": QUEUE, "partition": "spread-0", "transactionId": id, "payload": 1});
        let answer = self.client.post("/api/v1/push", &json!({"items": [item]}));
        self.open
            .extend(answer.is_ok_and(|it| text(&it.json(), "/0/status") == "queued").then_some(id));
    }

    fn pop(&mut self) {
        let path = format!("/api/v1/pop/queue/{QUEUE}?batch=1&leaseSeconds={}", LEASE.as_secs());
        let answer = self.client.get(&path).ok().filter(|it| matches!(it.status, 200 | 204));
        let Some(answer) = answer else { return self.client.roam(&mut self.rng) };
        for job in items(&answer.json(), "/messages") {
            let id = text(job, "/transactionId");
            if self.completed.contains(id) {
                self.seen
                    .refused
                    .push(format!("{id} of {QUEUE} is delivered after its completion"));
            }
            self.seen.unordered_jobs += u64::from(job.get("unordered").is_some());
            self.held.push(job.clone());
        }
    }

    fn settle(&mut self) {
        let job = self.held.swap_remove(self.rng.index(self.held.len()));
        let (id, fails) =
            (text(&job, "/transactionId"), !self.shared.is_calm() && self.rng.chance(20));
        let ack = json!({
            "transactionId": id, "partitionId": text(&job, "/partitionId"),
            "leaseId": text(&job, "/leaseId"), "status": if fails { "failed" } else { "completed" },
        });
        let answer = self.ask("/api/v1/ack", &ack);
        if !fails {
            self.open.remove(id);
            let is_confirmed =
                answer.is_some_and(|it| it.pointer("/0/success") == Some(&json!(true)));
            self.completed.extend(is_confirmed.then(|| id.to_owned()));
        }
    }
}
