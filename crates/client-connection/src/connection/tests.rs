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
    let options = Options {
        token: None,
        timeout: HOUR,
        deadline: HOUR,
        max_pause: Duration::from_secs(5),
        shares_requests: true,
    };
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
