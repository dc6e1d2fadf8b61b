//! Workers with blocked threads, missing grants and hung handlers.

use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use queen_client::{
    Attempt, BoxFuture, Client, ClientOptions, Error, ErrorKind, Event, HttpTransport, Job,
    JobError, Push, Transport,
};
use serde_json::json;

use super::{PATIENCE, http, soon};
use crate::grants::AUTH;
use crate::program::Program;

/// Renewed after 2 seconds. A busy host has almost 3 more before the job is cancelled.
const LEASE: Duration = Duration::from_secs(6);

/// What has happened, for threads that block until something has.
#[derive(Clone, Default)]
struct Facts(Arc<(Mutex<Vec<String>>, Condvar)>);

impl Facts {
    fn add(&self, fact: impl Into<String>) {
        self.0.0.lock().unwrap().push(fact.into());
        self.0.1.notify_all();
    }

    fn block_until(&self, text: &str) {
        let is_missing = |facts: &mut Vec<String>| !facts.iter().any(|it| it.contains(text));
        let waited = self.0.1.wait_timeout_while(self.0.0.lock().unwrap(), PATIENCE, is_missing);
        let is_late = waited.unwrap().1.timed_out();
        assert!(!is_late, "no {text}");
    }
}

/// Records the path of each request that succeeds.
struct Watched(Facts, HttpTransport);

impl Transport for Watched {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        Box::pin(async move {
            let body = self.1.send(attempt).await?;
            self.0.add(attempt.request.path.join("/"));
            Ok(body)
        })
    }
}

fn watched(url: String) -> (Client, Facts) {
    let facts = Facts::default();
    let transport = Watched(facts.clone(), http());
    (Client::with_transport([url], ClientOptions::default(), transport).unwrap(), facts)
}

async fn push_to(client: &Client, partitions: &[&str]) {
    for partition in partitions {
        client.push(Push::new("q", partition).partition(*partition)).await.unwrap();
    }
}

#[test]
fn a_worker_resolves_names_while_the_blocking_pool_is_full() {
    let node = Program::fresh(&[]);
    node.post("/api/v1/push", &json!({"items": [{"queue": "q", "payload": 1}]}));
    let (client, facts) = watched(node.url().replace("127.0.0.1", "localhost"));
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.max_blocking_threads(1).enable_all().build().unwrap();
    let occupant = runtime.spawn_blocking(move || facts.block_until("/ack"));
    let worker = client.worker("q", "g", async |_: Job| Ok(())).drain();
    runtime.block_on(worker.run()).unwrap();
    runtime.block_on(occupant).unwrap();
}

#[tokio::test]
async fn renewals_and_acks_go_on_while_a_handler_blocks_the_only_thread() {
    let node = Program::fresh(&[]);
    let (client, facts) = watched(node.url());
    // This leaves an idle connection that only the blocked runtime can drive.
    push_to(&client, &["a", "b"]).await;
    let attempts = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&attempts);
    let handler = move |job: Job| {
        seen.lock().unwrap().push(job.attempt());
        if seen.lock().unwrap().len() == 2 {
            facts.block_until("/ack");
            facts.block_until("/extend");
        }
        std::future::ready(Ok(()))
    };
    let worker = client.worker("q", "g", handler).concurrency(2).lease(LEASE).drain();
    let control = worker.control();
    worker.run().await.unwrap();
    assert_eq!((control.completed(), attempts.lock().unwrap().clone()), (2, vec![1, 1]));
}

/// A client that may consume `q` and produce to `allowed`.
fn limited(node: &Program) -> Client {
    let grants = "produce,consume,manage queue=q; produce queue=allowed";
    let token = crate::auth::token(AUTH[1].1, &json!({"sub": "w", "queen_grants": grants}));
    let options =
        ClientOptions::default().token(move || std::future::ready(Ok::<_, Error>(token.clone())));
    Client::with_options([node.url()], options).unwrap()
}

/// Pushes to the queue that the payload names.
async fn forward(job: Job) -> Result<(), JobError> {
    job.push(Push::new(job.data::<String>()?, &1));
    Ok(())
}

#[tokio::test]
async fn a_token_without_the_grant_for_its_pushes_ends_the_worker_and_fails_nothing() {
    let node = Program::fresh(&AUTH);
    let client = limited(&node);
    client.configure("q", &json!({"retryLimit": 0})).await.unwrap();
    push_to(&client, &["a", "b", "c", "d", "e"]).await;
    let worker = client.worker("q", "g", forward).concurrency(3).drain();
    let control = worker.control();
    assert_eq!(soon(worker.run()).await.unwrap_err().kind, ErrorKind::Forbidden);
    assert!(control.failed() == 0 && control.released() > 0);

    let worker = client.worker("q", "g", async |_: Job| Ok(())).drain();
    let control = worker.control();
    soon(worker.run()).await.unwrap();
    assert_eq!(control.completed(), 5);
}

#[tokio::test]
async fn a_job_fails_at_its_time_limit() {
    let node = Program::fresh(&[]);
    let client = Client::new([node.url()]).unwrap();
    client.configure("q", &json!({"retryLimit": 0})).await.unwrap();
    push_to(&client, &["hangs", "listens", "blocks", "quick"]).await;
    let facts = Facts::default();
    let seen = facts.clone();
    let handler = move |job: Job| {
        let facts = seen.clone();
        async move {
            match job.partition() {
                "hangs" => std::future::pending().await,
                "listens" => job.cancelled().await,
                "blocks" => facts.block_until("failed blocks"),
                _ => {}
            }
            Ok(())
        }
    };
    let worker = client.worker("q", "g", handler).time_limit(Duration::from_millis(250)).drain();
    let worker = worker.on_event(move |event| {
        if let Event::Failed { message, .. } = event {
            facts.add(format!("failed {}", message.partition));
        }
    });
    let control = worker.control();
    soon(worker.run()).await.unwrap();
    assert_eq!((control.completed(), control.running()), (1, 0));
    let letters = client.dead_letters("q", "g").list(0).await.unwrap();
    let errors: Vec<_> = letters.iter().map(|letter| letter.error_message.as_str()).collect();
    assert_eq!(errors, ["the job has run for more than 0.25 s"; 3]);

    let worker = client.worker("q", "g", async |_: Job| Ok(())).time_limit(Duration::ZERO);
    assert_eq!(worker.run().await.unwrap_err().kind, ErrorKind::Invalid);
}
