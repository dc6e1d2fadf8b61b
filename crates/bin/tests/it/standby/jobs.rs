//! Enqueued jobs keep their rules on a standby that is promoted.

use serde_json::{Value, json};

use super::site::Site;
use super::switchover::switch;
use super::{linked, voters};
use crate::client::rows;

fn enqueue(site: &Site, jobs: &[Value]) -> Value {
    site.ok("POST", "/api/v1/jobs/enqueue", &json!({"jobs": jobs}).to_string())["jobs"].take()
}

#[test]
fn a_promoted_standby_knows_each_job_and_each_call() {
    let (source, standby) = linked(voters(), &[]);
    let forms = [
        json!({"unique": "page"}),
        json!({"unique": "page"}),
        json!({"debounce": "other", "delayMs": 3_600_000}),
        json!({"debounce": "other", "delayMs": 3_600_000}),
        json!({"transactionId": "7", "delayMs": 3_600_000}),
    ];
    let job = |(n, mut job): (usize, Value)| {
        (job["queue"], job["kind"], job["key"]) = ("work".into(), "index".into(), "acme".into());
        (job["payload"], job["idempotencyKey"]) = (n.into(), format!("call-{n}").into());
        job
    };
    let jobs: Vec<_> = forms.clone().into_iter().enumerate().map(job).collect();
    let stored = enqueue(&source, &jobs);
    switch(&source, &standby);

    assert_eq!(enqueue(&standby, &jobs), stored);
    assert_eq!(enqueue(&standby, &[job((9, forms[4].clone()))])[0]["status"], "duplicate");
    let wanted = rows(&stored).map(|it| {
        json!({"queue": "work", "consumerGroup": "g", "transactionId": it["transactionId"],
            "partition": it["partition"], "messageId": it["messageId"]})
    });
    let popped = standby.ok(
        "GET",
        "/api/v1/pop/queue/work?consumerGroup=g&subscriptionMode=all&batch=9",
        "",
    );
    assert_eq!(rows(&popped["messages"]).map(|it| &it["data"]).collect::<Vec<_>>(), [1]);
    let read = standby.ok(
        "POST",
        "/api/v1/jobs/read",
        &json!({"jobs": wanted.collect::<Value>()}).to_string(),
    );
    let states: Vec<_> = rows(&read["jobs"]).map(|it| &it["state"]).collect();
    assert_eq!(states, ["replaced", "running", "replaced", "scheduled", "scheduled"]);
}

#[test]
fn a_promoted_standby_finishes_a_batch_and_runs_its_failure_job() {
    let (source, standby) = linked(voters(), &[]);
    let part = |id| json!({"queue": "work", "kind": "parse", "payload": 1, "transactionId": id, "consumerGroup": "g", "onFailure": "mark", "priority": "low"});
    let call = |batch| {
        json!({"queue": "work", "kind": "done", "payload": 1, "transactionId": "zip", "batch": batch}).to_string()
    };
    let run = |site: &Site, status: &str| {
        let pop = "/api/v1/pop/queue/work?consumerGroup=g&subscriptionMode=all&batch=1&wait=true&timeout=60000";
        let mut job = site.ok("GET", pop, "")["messages"][0].take();
        job["status"] = json!(status);
        site.ok("POST", "/api/v1/ack", &job.to_string());
        job
    };
    source.ok("POST", "/api/v1/jobs/batch", &call(json!({"parts": [part("a")]})));
    run(&source, "dlq");
    switch(&source, &standby);
    assert_eq!(run(&standby, "completed")["failure"]["kind"], "parse");
    let sealed = standby.ok(
        "POST",
        "/api/v1/jobs/batch",
        &call(json!({"parts": [part("a"), part("b")], "seal": true})),
    );
    assert_eq!(sealed["added"], 1);
    run(&standby, "completed");
    let counts = json!({"reason": "done", "total": 2, "pending": 0, "completed": 1, "failed": 1, "cancelled": 0});
    assert_eq!(run(&standby, "completed")["batch"], counts);
}

#[test]
fn a_promoted_standby_runs_the_open_jobs_of_a_line_side_by_side() {
    let (source, standby) = linked(voters(), &[]);
    let job = |id: &str| json!({"queue": "work", "kind": "bill", "key": "acme", "transactionId": id, "payload": 1});
    let pop = |site: &Site| {
        let path = "/api/v1/pop/queue/work?consumerGroup=g&subscriptionMode=all&batch=1&leaseSeconds=3600&wait=true&timeout=60000";
        site.ok("GET", path, "")["messages"][0].take()
    };
    let complete = |site: &Site, mut job: Value| {
        job["status"] = json!("completed");
        assert_eq!(site.ok("POST", "/api/v1/ack", &job.to_string())[0]["success"], true);
    };
    enqueue(&source, &["running", "completed", "first", "second"].map(job));
    let running = pop(&source);
    complete(&source, pop(&source));
    switch(&source, &standby);

    let added = enqueue(&standby, &["completed", "third"].map(job));
    assert_eq!(added[0]["status"], "duplicate");
    assert_eq!(added[1]["partition"], "acme/spread-normal-bill");
    for id in ["first", "second", "third"] {
        assert_eq!(pop(&standby)["transactionId"], id);
    }
    complete(&standby, running);
}
