//! Batch handlers, pipelined acks, and commits that share a request.

use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use queen_client::{
    Attempt, BoxFuture, Client, ClientOptions, Error, ErrorKind, HttpTransport, Job, JobError,
    Push, Request, Transport,
};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::{http, lossy, payloads, soon};
use crate::program::Program;

async fn fill(node: &Program, options: &Value, count: u32, partition: fn(u32) -> u32) -> Client {
    let client = Client::new([node.url()]).unwrap();
    client.configure("q", options).await.unwrap();
    client.push(Push::new("out", "taken").transaction_id("taken")).await.unwrap();
    for n in 0..count {
        client.push(Push::new("q", &n).partition(partition(n).to_string())).await.unwrap();
    }
    client
}

fn number(job: &Job) -> u32 {
    job.data().unwrap()
}

/// The commit of message 2 is rolled back.
fn forward(job: &Job) {
    let id = if number(job) == 2 { "taken".to_owned() } else { number(job).to_string() };
    job.push(Push::new("out", &number(job)).transaction_id(id));
}

fn letters(node: &Program) -> Value {
    crate::client::rows(&node.get("/api/v1/dlq?queue=q")["messages"])
        .map(|it| it["data"].clone())
        .collect()
}

fn remaining(node: &Program) -> Value {
    let popped = node.get("/api/v1/pop/queue/q?consumerGroup=g&batch=1000&wait=true");
    crate::client::rows(&popped["messages"]).map(|it| it["data"].clone()).collect()
}

#[tokio::test]
async fn a_batch_is_committed_together_and_a_failure_is_traced_to_its_message() {
    for (max_deliveries, is_rollback) in [(0, true), (0, false), (2, true), (2, false)] {
        let node = Program::fresh(&[]);
        let options = json!({"retryLimit": 0, "maxDeliveries": max_deliveries});
        let client = fill(&node, &options, 12, |_| 0).await;
        let sizes = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&sizes);
        let handler = move |jobs: Vec<Job>| {
            seen.lock().unwrap().push(jobs.len());
            jobs.iter().for_each(forward);
            let fails = !is_rollback && jobs.iter().any(|job| number(job) == 2);
            ready(if fails { Err(JobError::DeadLetter("bad".to_owned())) } else { Ok(()) })
        };
        let worker = client.batch_worker("q", "g", handler).prefetch(4).drain();
        let control = worker.control();
        soon(worker.run()).await.unwrap();
        assert_eq!(payloads(&node, "out"), json!(["taken", 0, 1, 3, 4, 5, 6, 7, 8, 9, 10, 11]));
        assert_eq!((letters(&node), control.completed()), (json!([2]), 11));
        let sizes = sizes.lock().unwrap().clone();
        assert!(sizes.starts_with(&[4, 1, 1, 1]) && sizes[4..].contains(&4), "{sizes:?}");

        let worker = client.batch_worker("q", "g", |_| ready(Ok(())));
        let refused = worker.result_ttl(Duration::from_mins(1)).run().await;
        assert_eq!(refused.unwrap_err().kind, ErrorKind::Invalid);
    }
}

struct Passive;

impl queen_client::Middleware for Passive {}

#[tokio::test]
async fn a_batch_merges_its_writes_and_with_middleware_has_equal_headers() {
    let node = Program::fresh(&[]);
    let client =
        Client::with_options([node.url()], ClientOptions::default().middleware(Passive)).unwrap();
    for (n, tenant) in ["a", "a", "b", "a", "a"].into_iter().enumerate() {
        let message =
            Push::new("q", &n).header("tenant", tenant).header("traceparent", n.to_string());
        client.push(message).await.unwrap();
    }
    let sizes = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&sizes);
    let handler = move |jobs: Vec<Job>| {
        seen.lock().unwrap().push(jobs.len());
        for job in &jobs {
            job.incr("n", "sum", number(job).into(), queen_client::Expiry::Never);
            job.put("n", "last", &number(job), queen_client::Expiry::Never);
            let later = queen_client::When::After(Duration::from_hours(1));
            job.with_ack(|writes| writes.debounce("index", &later, Push::new("out", &0)));
        }
        ready(Ok(()))
    };
    soon(client.batch_worker("q", "g", handler).drain().run()).await.unwrap();
    let values =
        ["sum", "last"].map(|key| node.get(&format!("/api/v1/kv/n/{key}"))["value"].take());
    assert_eq!((sizes.lock().unwrap().clone(), values), (vec![2, 1, 2], [json!(10), json!(4)]));
}

#[tokio::test]
async fn pipelined_acks_are_cumulative_and_a_stop_sends_them() {
    let node = Program::fresh(&[]);
    fill(&node, &json!({}), 50, |_| 0).await;
    let (client, routes) = lossy(&node, ClientOptions::default(), 0);
    let handler = |job: Job| {
        (number(&job) == 44).then(|| job.control().stop());
        ready(Ok(()))
    };
    let worker = client.worker("q", "g", handler).pipeline_acks();
    let control = worker.control();
    soon(worker.run()).await.unwrap();
    assert_eq!((control.completed(), remaining(&node)), (45, json!([45, 46, 47, 48, 49])));
    assert!(routes.lock().unwrap().len() < 25, "{routes:?}");
}

/// Keeps the first ack from the node, and reports that its response was lost.
struct Delaying {
    http: HttpTransport,
    late: watch::Sender<Option<Request>>,
}

impl Transport for Delaying {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        if attempt.request.path.get(2).is_some_and(|it| it == "ack") && self.late.borrow().is_none()
        {
            self.late.send_replace(Some(attempt.request.clone()));
            return Box::pin(ready(Err(Error::no_response("lost"))));
        }
        self.http.send(attempt)
    }
}

#[tokio::test]
async fn a_late_pipelined_ack_completes_no_message_whose_commit_was_rolled_back() {
    let node = Program::fresh(&[]);
    let plain = fill(&node, &json!({"retryLimit": 9}), 5, |_| 0).await;
    let late = watch::Sender::new(None);
    let transport = Delaying { http: http(), late: late.clone() };
    let client = Client::with_transport([node.url()], ClientOptions::default(), transport).unwrap();
    let delayed = late.subscribe();
    let handler = move |job: Job| {
        let mut delayed = delayed.clone();
        async move {
            match number(&job) {
                0 => {}
                1 => drop(delayed.wait_for(Option::is_some).await),
                _ => {
                    forward(&job);
                    job.control().stop();
                }
            }
            Ok(())
        }
    };
    soon(client.worker("q", "g", handler).pipeline_acks().run()).await.unwrap();
    let request = late.borrow().clone().unwrap();
    plain.request(&request).await.unwrap();
    assert_eq!((letters(&node), remaining(&node)), (json!([2]), json!([3, 4])));
}

#[tokio::test]
async fn concurrent_commits_share_a_request_and_each_has_its_own_outcome() {
    let node = Program::fresh(&[]);
    fill(&node, &json!({"retryLimit": 0}), 32, |n| n).await;
    let (client, routes) = lossy(&node, ClientOptions::default(), 0);
    let handler = |job: Job| {
        forward(&job);
        ready(Ok(()))
    };
    soon(client.worker("q", "g", handler).concurrency(32).drain().run()).await.unwrap();
    assert_eq!(
        (payloads(&node, "out").as_array().unwrap().len(), letters(&node)),
        (32, json!([2]))
    );
    let routes = routes.lock().unwrap();
    assert!(
        routes.iter().filter(|route| route.starts_with("transaction")).count() < 32,
        "{routes:?}"
    );
}
