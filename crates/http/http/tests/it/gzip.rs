//! Request bodies with `Content-Encoding: gzip`.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use queen_api::Place;
use serde_json::json;

use crate::node::{BODY_BYTES_MAX, Node, Reply};

const PUSH: &str = "/api/v1/push";

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn push(payload_bytes: usize) -> Vec<u8> {
    json!({"items": [{"queue": "q", "payload": "x".repeat(payload_bytes)}]}).to_string().into()
}

async fn post(node: &Node, path: &str, coding: &str, body: &[u8]) -> Reply {
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: queen\r\nConnection: close\r\nContent-Encoding: {coding}\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    node.raw(&[head.as_bytes(), body].concat()).await
}

#[tokio::test]
async fn a_push_is_admitted_and_limited_by_its_inflated_size() {
    let node = Node::start().await;
    let body = push(100_000);
    post(&node, PUSH, "GZip", &gzip(&body)).await.expect_status(201);
    assert_eq!(node.fake.admitted.lock().unwrap().last(), Some(&body.len()));
    assert_eq!(post(&node, PUSH, "gzip", &gzip(&push(BODY_BYTES_MAX))).await.status, 413);
}

#[tokio::test]
async fn broken_gzip_and_other_codings_are_bad_bodies() {
    let node = Node::start().await;
    let body = gzip(&push(10));
    let truncated = post(&node, PUSH, "gzip", &body[..body.len() - 1]).await;
    assert!(truncated.status == 400 && truncated.body.contains("not valid gzip"), "{truncated:?}");
    assert_eq!(post(&node, PUSH, "gzip", b"no gzip").await.status, 400);
    for coding in ["br", "gzip, gzip", "identity"] {
        assert_eq!(post(&node, PUSH, coding, &body).await.status, 400, "{coding}");
    }
    // A gateway may inflate the body and keep the header.
    assert_eq!(post(&node, PUSH, "gzip", &push(10)).await.status, 201);
}

#[tokio::test]
async fn a_follower_forwards_the_inflated_body_without_the_header() {
    let (leader, follower) = (Node::start().await, Node::start().await);
    *follower.fake.place.lock().unwrap() = Some(Place::At(leader.address.to_string()));
    let (path, once) = ("/api/v1/configure", gzip(br#"{"queue":"q","options":{}}"#));
    post(&follower, path, "gzip", &once).await.expect_status(200);
    // With the header, the leader would inflate the second layer.
    assert_eq!(post(&follower, path, "gzip", &gzip(&once)).await.status, 400);
}
