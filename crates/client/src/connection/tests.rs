//! Tests of the choice of a node.

use futures_util::FutureExt;

use super::*;
use crate::transport::BoxFuture;

/// Only the second URL responds.
struct FrozenFirst;

impl Transport for FrozenFirst {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        if attempt.url.ends_with('2') {
            Box::pin(std::future::ready(Ok(Vec::new())))
        } else {
            Box::pin(std::future::pending())
        }
    }
}

#[tokio::test]
async fn calls_that_keep_timing_out_leave_a_frozen_node() {
    let urls = vec!["http://127.0.0.1:1".to_owned(), "http://127.0.0.1:2".to_owned()];
    let connection =
        Connection::new(urls, ClientOptions::default(), Box::new(FrozenFirst)).unwrap();
    let responds = || connection.call::<()>(&Request::health()).now_or_never().is_some();
    assert!(!responds());
    sleep(LAST_ATTEMPT).await;
    assert!(!responds(), "a single cancellation has moved the client");
    assert!(responds());
}
