//! Tests of the choice of a node.

use std::pin::pin;

use futures_util::FutureExt;

use super::*;
use crate::transport::BoxFuture;

/// Only the second URL responds.
struct FrozenFirst;

impl Transport for FrozenFirst {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        Box::pin(async move {
            if attempt.url.ends_with('2') {
                return Ok(br#"{"raft": {"role": "leader", "term": 2}}"#.to_vec());
            }
            sleep(attempt.timeout).await;
            Err(Error::no_response("timed out"))
        })
    }
}

const HOUR: Duration = Duration::from_hours(1);

fn connect() -> Arc<Connection> {
    let urls = vec!["http://127.0.0.1:1".to_owned(), "http://127.0.0.1:2".to_owned()];
    let options = ClientOptions::default().timeout(HOUR).deadline(HOUR);
    Connection::new(urls, options, Box::new(FrozenFirst)).unwrap()
}

async fn call(connection: &Connection, request: Request) {
    let called = connection.call::<serde_json::Value>(&request);
    timeout(Duration::from_mins(1), called).await.unwrap().unwrap();
}

#[tokio::test]
async fn calls_that_keep_timing_out_leave_a_frozen_node() {
    let (connection, limit) = (connect(), Moment::now().plus(Duration::from_mins(1)));
    let responds = || call(&connection, Request::health()).now_or_never().is_some();
    assert!(!responds());
    assert!(!responds(), "a cancellation has moved the client without a probe");
    while !responds() {
        assert!(!limit.has_passed());
        sleep(PAUSE_MIN).await;
    }
}

#[tokio::test]
async fn a_move_ends_neither_a_single_try_nor_a_request_that_cannot_be_repeated() {
    let (connection, request) = (connect(), Request::post(&["purge"]));
    let mut single = pin!(connection.try_each_url(&request, HOUR));
    let mut unrepeatable = pin!(call(&connection, Request::new("POST", &["backup"])));
    for _ in 0..2 {
        assert!(single.as_mut().now_or_never().is_none());
        assert!(unrepeatable.as_mut().now_or_never().is_none());
        call(&connection, Request::health()).await;
    }
}

/// Counts the requests that it gets, and responds only to `/health`.
struct Hanging(Arc<Mutex<usize>>);

impl Transport for Hanging {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        if attempt.request.path == ["health"] {
            return Box::pin(std::future::ready(Ok(br#"{"raft": {"kinds": 99}}"#.to_vec())));
        }
        *lock(&self.0) += 1;
        Box::pin(std::future::pending())
    }
}

#[tokio::test]
async fn calls_that_every_job_can_make_take_turns() {
    let requests = Arc::<Mutex<usize>>::default();
    let (urls, transport) = (["http://127.0.0.1:1"], Hanging(Arc::clone(&requests)));
    let client = crate::Client::with_transport(urls, ClientOptions::default(), transport).unwrap();
    let read = || Box::pin(tokio::task::coop::unconstrained(client.kv("ns").get::<u8>("key")));
    let mut reads: Vec<_> = (0..2 * TURNS).map(|_| read()).collect();
    for ended in 0..2 {
        assert!(reads.iter_mut().all(|read| read.now_or_never().is_none()));
        assert_eq!(*lock(&requests), TURNS + ended);
        drop(reads.remove(0));
    }
}
