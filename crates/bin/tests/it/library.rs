//! The Rust client library against a real node. The scenarios of `xtask` cover failover.

mod busy;
mod commits;
mod jobs;
mod kinds;
mod manual;
mod process;
mod pushes;
mod removal;
mod shared_acks;
mod stops;
mod workers;

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use queen_client::rustls::RootCertStore;
use queen_client::{
    Attempt, BoxFuture, Client, ClientOptions, Error, ErrorKind, Expiry, HttpTransport, Job,
    JobError, JobKind, Push, Transport,
};
use serde_json::{Value, json};
use tokio::sync::Barrier;

use crate::program::Program;

/// The limit for something that must happen.
const PATIENCE: Duration = Duration::from_mins(1);

async fn soon<T>(event: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, event).await.unwrap()
}

fn http() -> HttpTransport {
    HttpTransport::with_roots(RootCertStore::empty()).unwrap()
}

/// Pops everything in a queue for a new group.
fn stored(node: &Program, queue: &str) -> Vec<Value> {
    let query =
        "consumerGroup=reader&subscriptionMode=all&partitions=64&batch=1000&perPartition=1000";
    let body = node.ask("GET", &format!("/api/v1/pop/queue/{queue}?{query}"), "");
    let popped: Value = serde_json::from_str(&body).unwrap_or_default();
    popped["messages"].as_array().cloned().unwrap_or_default()
}

fn payloads(node: &Program, queue: &str) -> Value {
    stored(node, queue).iter().map(|message| message["data"].clone()).collect()
}

/// Records the routes of the requests, and loses the first responses.
struct Lossy {
    http: HttpTransport,
    routes: Routes,
    losses: usize,
}

type Routes = Arc<Mutex<Vec<String>>>;

impl Transport for Lossy {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        if attempt.request.path == ["health"] {
            return self.http.send(attempt);
        }
        let mut routes = self.routes.lock().unwrap();
        routes.push(attempt.request.path[2..].join("/"));
        let is_lost = routes.len() <= self.losses;
        Box::pin(async move {
            let response = self.http.send(attempt).await;
            if is_lost { Err(Error::no_response("lost")) } else { response }
        })
    }
}

fn lossy(node: &Program, options: ClientOptions, losses: usize) -> (Client, Routes) {
    let routes = Routes::default();
    let transport = Lossy { http: http(), routes: Arc::clone(&routes), losses };
    let options = options.timeout(Duration::from_mins(1));
    (Client::with_transport([node.url()], options, transport).unwrap(), routes)
}

#[tokio::test]
async fn pushes_share_a_request_and_only_a_bad_one_fails() {
    let node = Program::fresh(&[]);
    let (client, routes) = lossy(&node, ClientOptions::default(), 1);
    for (round, bad) in [(0, None), (1, Some(7))] {
        let mut receipts = Vec::new();
        for n in 0..20 {
            let name = if bad == Some(n) { "Not Valid" } else { "valid" };
            receipts.push(client.enqueue(Push::new("q", &n).header(name, "")).await.unwrap());
        }
        let mut offsets = Vec::new();
        for (n, receipt) in (0..).zip(receipts) {
            match receipt.await {
                Ok(pushed) => offsets.push((pushed.offset, pushed.is_duplicate)),
                Err(error) => assert_eq!((Some(n), error.kind), (bad, ErrorKind::Invalid)),
            }
        }
        assert_eq!(offsets, (round * 20..20 + round * 19).map(|n| (n, false)).collect::<Vec<_>>());
        assert!(bad.is_some() || routes.lock().unwrap().len() == 2);
    }
}

#[tokio::test]
async fn concurrent_enqueues_need_no_more_requests_than_pushes() {
    const CALLS: usize = 5;
    let node = Program::fresh(&[]);
    let (client, routes) = lossy(&node, ClientOptions::default(), 0);
    let kind = JobKind::<u8>::new("mail", "jobs").key(|customer| format!("c{customer}"));
    join_all((0..16).map(async |caller| {
        for _ in 0..CALLS {
            client.push(Push::new("plain", &caller).spread()).await.unwrap();
        }
        for _ in 0..CALLS {
            client.enqueue_job(kind.job(&caller)).await.unwrap();
        }
    }))
    .await;
    assert_eq!(*routes.lock().unwrap(), [["push"; CALLS], ["jobs/enqueue"; CALLS]].concat());
}

#[tokio::test]
async fn a_full_buffer_makes_callers_wait_and_closing_empties_it() {
    let node = Program::fresh(&[]);
    let (client, _) = lossy(&node, ClientOptions::default().buffer(1, 1000), 0);
    let stored = || node.get("/api/v1/messages?queue=q")["total"].as_u64().unwrap();
    for n in 0..2 {
        drop(client.enqueue(Push::new("q", &n)).await.unwrap());
    }
    assert!(stored() >= 1);
    let error = client.push(Push::new("q", &"x".repeat(1000))).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Invalid);
    client.close().await.unwrap();
    assert_eq!(stored(), 2);
    assert_eq!(client.push(Push::new("q", &3)).await.unwrap_err().kind, ErrorKind::Invalid);
}

#[tokio::test]
async fn a_fresh_token_that_is_rejected_is_final_and_not_used_again() {
    let node = Program::fresh(&crate::grants::AUTH);
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&calls);
    let options = ClientOptions::default().token(move || {
        std::future::ready(Ok::<_, Error>(counter.fetch_add(1, SeqCst).to_string()))
    });
    let client = Client::with_options([node.url()], options).unwrap();
    for expected in [1, 2] {
        assert_eq!(
            client.push(Push::new("q", &1)).await.unwrap_err().kind,
            ErrorKind::Unauthorized
        );
        assert_eq!(calls.load(SeqCst), expected);
    }
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Log {
    /// Collects the log of this thread until the guard is dropped.
    fn capture() -> (Self, impl Sized) {
        let log = Self::default();
        let writer = log.clone();
        let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone()).finish();
        // With a single subscriber, a thread of another test could disable the event for all.
        let second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
        (log, (second, tracing::subscriber::set_default(subscriber)))
    }

    fn count(&self, text: &str) -> usize {
        crate::text(&self.0.lock().unwrap()).matches(text).count()
    }
}

#[tokio::test]
async fn partitions_run_side_by_side_and_keep_their_order_through_every_result() {
    let node = Program::fresh(&[]);
    let (client, routes) = lossy(&node, ClientOptions::default(), 0);
    client.configure("q", &json!({"retryLimit": 1})).await.unwrap();
    for partition in ["dead", "fail", "panic", "retry", "rollback"] {
        for n in 0..3 {
            client.push(Push::new("q", &n).partition(partition)).await.unwrap();
        }
    }
    let (seen, barrier) = (Routes::default(), Arc::new(Barrier::new(5)));
    let log = Arc::clone(&seen);
    let handler = move |job: Job| {
        let (log, barrier) = (Arc::clone(&log), Arc::clone(&barrier));
        async move {
            let n: u8 = job.data()?;
            let entry = format!("{}{n}", job.partition());
            let is_first = !log.lock().unwrap().contains(&entry);
            log.lock().unwrap().push(entry);
            if n == 0 && is_first {
                barrier.wait().await;
            }
            match job.partition() {
                _ if n != 1 || !is_first => {}
                "dead" => return Err(JobError::DeadLetter("dead".into())),
                "fail" => return Err("failed".into()),
                "panic" => panic!("as planned"),
                "retry" => return Err(JobError::retry(Duration::from_millis(10))),
                _ => job.incr("Not Valid", "k", 1, Expiry::Never),
            }
            Ok(())
        }
    };
    let worker = client.worker("q", "g", handler).concurrency(5).prefetch(3).drain();
    let control = worker.control();
    worker.run().await.unwrap();
    for partition in ["dead", "fail", "panic", "retry", "rollback"] {
        let seen = seen.lock().unwrap();
        let order: String = seen.iter().filter_map(|it| it.strip_prefix(partition)).collect();
        assert_eq!(order, if partition == "dead" { "012" } else { "0112" }, "{partition}");
    }
    assert_eq!((control.completed(), control.failed(), control.postponed()), (14, 4, 1));
    assert!(routes.lock().unwrap().iter().any(|route| route == "ack/pop/q"));
}
