//! Pushes numbered messages through all pods, and checks that the confirmed ones are stored once and in order.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use queen_testkit::sequence::Sequences;
use serde_json::{Value, json};

use super::kubelet::address;
use crate::http::Client;
use crate::json::text;
use crate::shell;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Pushes until `stop`. Each message is retried until it is confirmed, so the messages below `confirmed` must all exist.
pub(super) fn push(port: u16, confirmed: &AtomicU64, stop: &AtomicBool) -> anyhow::Result<()> {
    let client = |node| Ok(Client::new(address(node, port)?, TIMEOUT));
    let mut clients = (1..=5).map(client).collect::<anyhow::Result<Vec<_>>>()?;
    while !stop.load(Ordering::Relaxed) {
        for client in &mut clients {
            // Like the Service, this sends requests only to ready pods.
            if !client.get("/health").is_ok_and(|response| response.status == 200) {
                continue;
            }
            let number = confirmed.load(Ordering::Relaxed);
            let item =
                json!({"queue": "load", "transactionId": number.to_string(), "payload": number});
            let response = client.post("/api/v1/push", &json!({"items": [item]}));
            if response
                .is_ok_and(|it| ["queued", "duplicate"].contains(&text(&it.json(), "/0/status")))
            {
                confirmed.fetch_add(1, Ordering::Relaxed);
            }
        }
        shell::pause(Duration::from_millis(40));
    }
    Ok(())
}

/// Reads the whole queue through a node.
pub(super) fn verify(node: u64, port: u16, confirmed: u64) -> anyhow::Result<()> {
    let mut client = Client::new(address(node, port)?, Duration::from_mins(1));
    let query = format!("batch=1000&autoAck=true&subscriptionMode=all&consumerGroup=check-{node}");
    let mut received = Sequences::new(1);
    for message in client.drain(&format!("/api/v1/pop/queue/load?{query}"))? {
        received.receive(0, message.get("data").and_then(Value::as_u64).context("no number")?);
    }
    let faults = received.verdict(&[confirmed]);
    ensure!(faults.is_clean(), "node {node}, {confirmed} messages: {faults:?}");
    Ok(())
}
