//! Connections that end, a server that stops, a broker that is not open yet.

use std::sync::Arc;
use std::time::Duration;

use queen_http::{Gate, ServeOptions};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use crate::fake::{Fake, Pop};
use crate::node::{Node, Reply, app_options, listen, send};

struct Parked {
    stream: TcpStream,
    release: oneshot::Sender<()>,
    gone: oneshot::Receiver<()>,
}

/// Sends a pop, and waits until it is parked.
async fn park(node: &Node) -> Parked {
    let (started, on_start) = oneshot::channel();
    let (release, on_release) = oneshot::channel();
    let (gone, on_gone) = oneshot::channel();
    let pop = Pop::Park { started, release: on_release, gone };
    node.fake.pops.lock().unwrap().push_back(pop);
    let stream = node.open(POP).await;
    on_start.await.unwrap();
    Parked { stream, release, gone: on_gone }
}

const POP: &[u8] = b"GET /api/v1/pop/queue/q?wait=true HTTP/1.1\r\nHost: q\r\n\r\n";

#[tokio::test]
async fn a_parked_pop_is_dropped_with_its_client() {
    let node = Node::start().await;
    let parked = park(&node).await;
    drop(parked.stream);
    // The sender's end is dropped with the call, although nobody released it.
    assert!(parked.gone.await.is_err());
    assert!(!parked.release.is_closed() || parked.release.send(()).is_err());
}

#[tokio::test]
async fn bytes_after_a_pop_do_not_hide_that_its_client_left() {
    // The last rest is more than hyper takes, so that bytes stay in the kernel.
    let many = String::from_utf8(POP.repeat(400)).unwrap();
    for rest in ["\r\n", "GET /status HTTP/1.1\r\nHost: q\r\n\r\n", &many] {
        let node = Node::start().await;
        let mut parked = park(&node).await;
        parked.stream.write_all(rest.as_bytes()).await.unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
        drop(parked.stream);
        let gone = tokio::time::timeout(Duration::from_secs(5), parked.gone).await;
        assert!(gone.unwrap().is_err());
        // Without the drop the pop would still hold its end.
        assert!(parked.release.is_closed(), "{rest:.20}");
    }
}

#[tokio::test]
async fn a_stop_does_not_wait_for_requests_that_have_not_arrived() {
    let mut node = Node::start().await;
    let head = "POST /api/v1/push HTTP/1.1\r\nHost: q\r\nContent-Length: 37\r\n";
    let mut in_head = node.open(head).await;
    let mut in_body = node.open(format!("{head}\r\n{{")).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    node.stop.take().unwrap().send(()).unwrap();
    tokio::time::timeout(Duration::from_secs(5), node.served).await.unwrap().unwrap();
    let mut answer = Vec::new();
    in_head.read_to_end(&mut answer).await.ok();
    assert!(answer.is_empty());
    in_body.read_to_end(&mut answer).await.ok();
    Reply::parse(&answer).assert_code(503, "retry");
    assert!(node.fake.pushed.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_stop_lets_requests_finish_and_closes_idle_connections() {
    let mut node = Node::start().await;
    let mut idle = node.open(b"GET /status HTTP/1.1\r\nHost: q\r\n\r\n").await;
    let mut first = [0];
    idle.read_exact(&mut first).await.unwrap();
    let mut parked = park(&node).await;
    node.stop.take().unwrap().send(()).unwrap();
    let mut rest = Vec::new();
    idle.read_to_end(&mut rest).await.unwrap();
    assert!(!node.served.is_finished());
    parked.release.send(()).unwrap();
    let mut answer = Vec::new();
    parked.stream.read_to_end(&mut answer).await.unwrap();
    assert_eq!(Reply::parse(&answer).status, 204);
    node.served.await.unwrap();
}

#[tokio::test]
async fn a_stop_answers_pops_that_found_nothing_yet() {
    let mut node = Node::start().await;
    let mut parked = park(&node).await;
    node.stop.take().unwrap().send(()).unwrap();
    let mut answer = Vec::new();
    parked.stream.read_to_end(&mut answer).await.unwrap();
    assert_eq!(Reply::parse(&answer).status, 204);
    node.served.await.unwrap();
    // Nobody released it.
    assert!(parked.release.is_closed());
}

#[tokio::test]
async fn a_stop_does_not_wait_for_ever() {
    let serving = ServeOptions { stop_timeout: Duration::from_millis(20), ..Default::default() };
    let mut node = Node::start_with(app_options(), serving).await;
    let mut parked = park(&node).await;
    node.stop.take().unwrap().send(()).unwrap();
    node.served.await.unwrap();
    let mut answer = Vec::new();
    parked.stream.read_to_end(&mut answer).await.ok();
    assert!(answer.is_empty());
}

#[tokio::test]
async fn a_connection_beyond_the_limit_serves_one_request() {
    let serving = ServeOptions { connections_max: 1, ..Default::default() };
    let node = Node::start_with(app_options(), serving).await;
    let mut first = node.open(b"GET /status HTTP/1.1\r\nHost: q\r\n\r\n").await;
    let mut byte = [0];
    first.read_exact(&mut byte).await.unwrap();
    let mut second = node.open(b"GET /status HTTP/1.1\r\nHost: q\r\n\r\n").await;
    let mut answer = Vec::new();
    second.read_to_end(&mut answer).await.unwrap();
    assert_eq!(Reply::parse(&answer).status, 200);
}

#[tokio::test]
async fn a_closed_gate_says_that_the_node_is_loading() {
    let gate = Arc::new(Gate::new());
    let (address, _stop, _served) =
        listen(Arc::clone(&gate), app_options(), ServeOptions::default()).await;
    let reply = send(address, "GET", "/health", "", "").await;
    assert_eq!((reply.status, &reply.json()["raft"]["role"]), (503, &json!("candidate")));
    assert_eq!(reply.json()["raft"]["leader"], false);
    let reply = send(address, "GET", "/api/v1/pop/queue/q?wait=true", "", "").await;
    reply.assert_code(503, "retry");
    assert!(reply.body.contains("timeout"), "{reply:?}");
    gate.open(Arc::new(Fake::default()).api());
    assert_eq!(send(address, "GET", "/health", "", "").await.status, 200);
    assert_eq!(send(address, "GET", "/api/v1/pop/queue/q", "", "").await.status, 204);
}

#[tokio::test]
async fn http2_works_by_prior_knowledge() {
    use http_body_util::{BodyExt, Full};
    use hyper_util::rt::{TokioExecutor, TokioIo};

    let node = Node::start().await;
    let io = TokioIo::new(node.connect().await);
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
    let driver = tokio::spawn(connection);
    let body = Full::new(bytes::Bytes::from_static(br#"{"items":[{"queue":"q","payload":1}]}"#));
    let uri = format!("http://{}/api/v1/push", node.address);
    let request = hyper::Request::post(uri).body(body).unwrap();
    let answer = sender.send_request(request).await.unwrap();
    assert_eq!(answer.status(), 201);
    let body = answer.into_body().collect().await.unwrap().to_bytes();
    assert!(body.starts_with(b"[{\"index\":0"));
    driver.abort();
}
