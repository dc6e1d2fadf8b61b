//! Flow control and the end of a connection, with hyper's HTTP/2 client.

use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::Full;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use queen_testkit::wait::LIMIT;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use crate::program::Program;

type Sender = SendRequest<Full<Bytes>>;

/// The task ends with the connection.
async fn connect(address: &str) -> (Sender, JoinHandle<hyper::Result<()>>) {
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (sender, connection) = handshake(TokioExecutor::new(), stream).await.unwrap();
    (sender, tokio::spawn(connection))
}

async fn push(mut sender: Sender, body: Bytes) -> u16 {
    let request = hyper::Request::post("http://q/api/v1/push").body(Full::new(body)).unwrap();
    sender.send_request(request).await.unwrap().status().as_u16()
}

/// Requires that a node refuses a push with 503 and closes the connection, over both protocols.
pub(crate) fn assert_sends_clients_away(address: &str) {
    let body = crate::cluster::item(99);
    let mut client = queen_testkit::http::Client::new(address.parse().unwrap(), LIMIT);
    let response = client.call("POST", "/api/v1/push", body.as_bytes()).unwrap();
    assert_eq!((response.status, response.header("connection").next()), (503, Some("close")));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let (sender, connection) = connect(address).await;
        assert_eq!(push(sender.clone(), body.into()).await, 503);
        let closed = tokio::time::timeout(LIMIT, connection).await;
        assert!(matches!(closed, Ok(Ok(Ok(())))), "no GOAWAY: {closed:?}");
    });
}

/// The bodies are 96 MiB, and their budget is 64 MiB.
#[tokio::test]
async fn bodies_that_wait_for_memory_do_not_stall_their_connection() {
    let node = Program::fresh(&[("QUEEN_MEMORY_LIMIT_BYTES", "536870912")]);
    let body = json!({"items": [{"queue": "q", "payload": "x".repeat(4 << 20)}]}).to_string();
    let (body, (sender, _connection)) = (Bytes::from(body), connect(node.address()).await);
    let statuses = join_all((0..24).map(|_| push(sender.clone(), body.clone()))).await;
    assert_eq!(statuses, [201; 24]);
}
