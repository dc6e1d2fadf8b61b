//! Rule T1: concurrent transactions share requests, keep their order for each key, and have their
//! own outcomes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use queen_client::{
    Attempt, BoxFuture, Client, ClientOptions, Error, ErrorKind, Expiry, HttpTransport, Push,
    Transaction, Transport, When, Written,
};
use serde_json::{Value, json};
use tokio::sync::{Mutex as AsyncMutex, mpsc, oneshot};

use super::{PATIENCE, http, soon};
use crate::program::Program;

const LATER: Duration = Duration::from_mins(10);

/// What becomes of a request.
enum Fate {
    Forward,
    Lose,
    Refuse(u16),
    /// The node commits all, but the first element of the response has the status 503.
    Undecided,
}

/// Holds each request of transactions until the test has chosen its fate.
struct Relay {
    http: HttpTransport,
    requests: mpsc::UnboundedSender<oneshot::Sender<Fate>>,
    bodies: Arc<Mutex<Vec<String>>>,
}

impl Transport for Relay {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        if attempt.request.path.get(2).is_none_or(|route| route != "transaction") {
            return self.http.send(attempt);
        }
        let body = String::from_utf8(attempt.request.body.clone().unwrap()).unwrap();
        self.bodies.lock().unwrap().push(body);
        let (choice, fate) = oneshot::channel();
        self.requests.send(choice).unwrap();
        Box::pin(async move {
            match fate.await.unwrap() {
                Fate::Forward => self.http.send(attempt).await,
                Fate::Lose => self.http.send(attempt).await.and(Err(Error::no_response("lost"))),
                Fate::Refuse(status) => Err(Error::from_status(status, None, true, "refused")),
                Fate::Undecided => {
                    let response = self.http.send(attempt).await?;
                    let mut outcomes: Value = serde_json::from_slice(&response).unwrap();
                    outcomes[0] = json!({"status": 503, "body": {"error": "no leader"}});
                    Ok(outcomes.to_string().into_bytes())
                }
            }
        })
    }
}

struct Rig {
    _node: Program,
    client: Client,
    requests: AsyncMutex<mpsc::UnboundedReceiver<oneshot::Sender<Fate>>>,
    bodies: Arc<Mutex<Vec<String>>>,
}

impl Rig {
    fn new(options: ClientOptions) -> Self {
        let (node, bodies) = (Program::fresh(&[]), Arc::<Mutex<Vec<String>>>::default());
        let (sender, requests) = mpsc::unbounded_channel();
        let relay = Relay { http: http(), requests: sender, bodies: Arc::clone(&bodies) };
        let client = Client::with_transport([node.url()], options.timeout(PATIENCE), relay);
        Self { _node: node, client: client.unwrap(), requests: requests.into(), bodies }
    }

    /// Waits for the next request.
    async fn held(&self) -> oneshot::Sender<Fate> {
        soon(self.requests.lock().await.recv()).await.unwrap()
    }

    /// Runs the calls. Their first requests have these fates, and the others are forwarded.
    async fn run<T>(&self, fates: Vec<Fate>, calls: impl Future<Output = T>) -> T {
        let mut fates = fates.into_iter();
        let relay = async {
            loop {
                decide(self.held().await, fates.next().unwrap_or(Fate::Forward));
            }
        };
        tokio::select! {
            output = soon(calls) => output,
            () = relay => unreachable!(),
        }
    }

    async fn put(&self, key: &str, value: i64) -> Result<Written, Error> {
        self.client.kv("ns").put(key, &value, Expiry::Never).await
    }

    async fn incr(&self, key: &str, delta: i64) -> Value {
        self.client.kv("ns").incr(key, delta, Expiry::Never).await.unwrap().value
    }

    async fn value(&self, key: &str) -> i64 {
        self.client.kv("ns").get(key).await.unwrap().unwrap().value
    }

    /// The transactions of each request.
    fn sent(&self) -> Vec<Vec<Value>> {
        let transactions = |body: &String| {
            let body: Value = serde_json::from_str(body).unwrap();
            body["transactions"].as_array().cloned().unwrap_or_else(|| vec![body.clone()])
        };
        self.bodies.lock().unwrap().iter().map(transactions).collect()
    }

    fn sizes(&self) -> Vec<usize> {
        self.sent().iter().map(Vec::len).collect()
    }

    fn values(&self) -> Value {
        let value = |it: &Value| it["kv"][0]["value"].clone();
        self.sent().iter().map(|request| request.iter().map(value).collect::<Value>()).collect()
    }
}

fn decide(request: oneshot::Sender<Fate>, fate: Fate) {
    assert!(request.send(fate).is_ok(), "the request has ended");
}

/// Polls a call once, which gives it its place.
fn started<F: Future>(call: F) -> std::pin::Pin<Box<F>> {
    let mut call = Box::pin(call);
    assert!(call.as_mut().now_or_never().is_none());
    call
}

#[tokio::test]
async fn concurrent_calls_share_requests_up_to_their_limits() {
    let cases = [
        (1000, 300, 0, vec![256, 44]),
        (3, 7, 0, vec![3, 3, 1]),
        (1, 3, 0, vec![1, 1, 1]),
        (1000, 3, 400_000, vec![2, 1]),
    ];
    for (batch_size, count, length, expected) in cases {
        let rig = Rig::new(ClientOptions::default().batch_size(batch_size));
        let (when, message) = (When::After(LATER), Push::new("q", &"x".repeat(length)));
        let calls: Vec<_> =
            (0..count).map(|_| started(rig.client.debounce("d", &when, message.clone()))).collect();
        assert!(rig.run(vec![], join_all(calls)).await.iter().all(Result::is_ok));
        assert_eq!(rig.sizes(), expected);
    }
}

#[tokio::test]
async fn the_calls_for_one_key_keep_their_order() {
    let rig = Rig::new(ClientOptions::default());
    let first = started(rig.put("k", 0));
    let held = rig.held().await;
    let mixed = Transaction::new().push(Push::new("q", &0)).put("ns", "k", &2, Expiry::Never);
    let (second, mixed) = (started(rig.put("k", 1)), started(rig.client.commit(mixed)));
    let others = [3, 4].map(|value| started(rig.put("k", value)));
    rig.run(vec![], rig.put("other", 9)).await.unwrap();
    decide(held, Fate::Forward);
    let calls = async { tokio::join!(first, second, mixed, join_all(others)) };
    rig.run(vec![], calls).await.2.unwrap();
    assert_eq!((rig.values(), rig.value("k").await), (json!([[0], [9], [1], [2], [3, 4]]), 4));
}

#[tokio::test]
async fn a_call_keeps_its_place_during_the_version_check() {
    let rig = Rig::new(ClientOptions::default());
    let when = When::Debounced { delay: LATER, max_wait: LATER };
    let set = started(rig.client.debounce("d", &when, Push::new("q", &0)));
    let cancel = started(rig.client.timers().cancel("q", "Default/debounce:d"));
    assert!(rig.run(vec![], async { tokio::join!(set, cancel) }).await.1.unwrap());
}

#[tokio::test]
async fn each_call_has_the_outcome_that_it_would_have_alone() {
    let rig = Rig::new(ClientOptions::default());
    let failing = [
        Transaction::new().require("ns", "absent", 7),
        Transaction::new().put("not a namespace", "k", &1, Expiry::Never),
    ];
    let commits = failing.clone().map(|writes| started(rig.client.commit(writes)));
    let large = (1 << 62) + 1;
    let count = started(rig.incr("n", large));
    let (errors, count) = rig.run(vec![], async { tokio::join!(join_all(commits), count) }).await;
    assert_eq!((rig.sizes(), count), (vec![3], json!(large)));
    for (writes, shared) in failing.into_iter().zip(errors) {
        let alone = rig.run(vec![], rig.client.commit(writes)).await.unwrap_err();
        assert_eq!(format!("{alone:?}"), format!("{:?}", shared.unwrap_err()));
    }
}

#[tokio::test]
async fn calls_take_effect_once_although_a_response_is_lost() {
    let rig = Rig::new(ClientOptions::default());
    let calls = [1; 5].map(|delta| started(rig.incr("n", delta)));
    assert_eq!(rig.run(vec![Fate::Lose], join_all(calls)).await, [1, 2, 3, 4, 5]);
    let bodies = rig.bodies.lock().unwrap().clone();
    assert_eq!((bodies.len(), &bodies[0], rig.value("n").await), (2, &bodies[1], 5));
}

#[tokio::test]
async fn a_transient_status_is_repeated_ahead_of_later_calls() {
    let rig = Rig::new(ClientOptions::default());
    let mut calls = vec![started(rig.incr("a", 1)), started(rig.incr("b", 1))];
    let held = rig.held().await;
    calls.push(started(rig.incr("a", 10)));
    decide(held, Fate::Undecided);
    assert_eq!(rig.run(vec![], join_all(calls)).await, [1, 1, 11]);
    assert_eq!(rig.sizes(), [2, 1, 1]);
    let bodies = rig.bodies.lock().unwrap().clone();
    assert!(bodies[0].contains(&bodies[1]));
}

#[tokio::test]
async fn calls_go_alone_and_in_order_after_a_refusal_of_their_request() {
    for status in [400, 403, 404, 413] {
        let rig = Rig::new(ClientOptions::default());
        let calls = [0, 1, 2].map(|value| started(rig.put("k", value)));
        let fates = vec![Fate::Refuse(status), Fate::Forward, Fate::Refuse(403)];
        let outcomes = rig.run(fates, join_all(calls)).await;
        let kinds: Vec<_> = outcomes.into_iter().map(|it| it.err().map(|it| it.kind)).collect();
        assert_eq!(kinds, [None, Some(ErrorKind::Forbidden), None]);
        assert_eq!(rig.values(), json!([[0, 1, 2], [0], [1], [2]]));
    }
}

#[tokio::test]
async fn a_dropped_call_is_withdrawn_unless_it_was_sent_and_ends_no_neighbour() {
    let rig = Rig::new(ClientOptions::default());
    let first = started(rig.put("k", 0));
    let held = rig.held().await;
    let [unsent, sent, neighbour] = [1, 2, 3].map(|value| started(rig.put("k", value)));
    drop(unsent);
    decide(held, Fate::Forward);
    let held = rig.held().await;
    drop(sent);
    decide(held, Fate::Forward);
    soon(first).await.unwrap();
    soon(neighbour).await.unwrap();
    assert_eq!((rig.values(), rig.value("k").await), (json!([[0], [2, 3]]), 3));
}
