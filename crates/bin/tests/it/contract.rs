//! The behaviour that clients rely on, over plain HTTP. Some of these tests mirror those of the published client.

mod ack_parts;
mod ack_status;
mod activity;
mod backlog;
mod bounds;
#[cfg(target_os = "linux")]
mod bulk;
mod cancels;
mod caps;
mod compaction;
mod consume;
mod dead_letters;
mod defaults;
mod delivery;
mod failures;
mod fairness;
mod filters;
mod handover;
mod headers;
mod idempotency;
mod input;
mod job_kinds;
mod job_lookup;
mod limits;
mod links;
mod message_status;
mod messages;
mod new_groups;
mod next;
mod partition_ids;
mod queues;
mod replay;
mod retention;
mod retries;
mod search;
mod settle;
mod space;
mod stream_claims;
mod timeline;
mod transaction_batches;
mod transactions;
mod unordered;

use serde_json::{Value, json};

use crate::client::Client;
use crate::program::Program;

/// A node of a test's own, and a connection to it.
struct Rig {
    client: Client,
    node: Program,
}

impl Rig {
    fn new() -> Self {
        Self::with(&[])
    }

    fn with(variables: &[(&str, &str)]) -> Self {
        Self::over(Program::fresh(variables))
    }

    /// A node that has one queue with these options.
    fn with_queue(queue: &str, options: &Value) -> Self {
        let mut rig = Self::new();
        rig.configure(queue, options);
        rig
    }

    /// A node that has these [numbered](Rig::push) messages in partition `p` of a queue.
    fn with_messages(queue: &str, ids: std::ops::Range<u32>) -> Self {
        let mut rig = Self::new();
        rig.push(queue, "p", ids);
        rig
    }

    fn over(node: Program) -> Self {
        Self { client: Client::new(node.address()), node }
    }

    /// The same directory under another process.
    fn restarted(self, variables: &[(&str, &str)]) -> Self {
        // A node waits for an idle connection before it stops.
        drop(self.client);
        Self::over(self.node.restarted(variables))
    }

    /// Another connection, for another thread.
    fn another(&self) -> Client {
        Client::new(self.node.address())
    }

    fn configure(&mut self, queue: &str, options: &Value) -> Value {
        self.client.post("/api/v1/configure", &json!({"queue": queue, "options": options}))
    }

    /// Pushes payloads that number themselves, under their number as transactionId.
    fn push(&mut self, queue: &str, partition: &str, ids: std::ops::Range<u32>) -> Value {
        let items: Vec<Value> = ids
            .map(|n| {
                json!({"queue": queue, "partition": partition, "payload": {"id": n},
                    "transactionId": format!("{partition}-{n}")})
            })
            .collect();
        self.client.post("/api/v1/push", &json!({ "items": items }))
    }

    fn push_payload(&mut self, queue: &str, payload: &Value) -> Value {
        let items = json!([{"queue": queue, "payload": payload}]);
        self.client.post("/api/v1/push", &json!({ "items": items }))
    }

    /// The messages of a pop; none for 204.
    fn pop(&mut self, queue: &str, query: &str) -> Vec<Value> {
        pop(&mut self.client, queue, query)
    }

    fn ack(&mut self, group: Option<&str>, messages: &[Value], status: &str) -> Vec<Value> {
        let statuses = vec![status; messages.len()];
        self.ack_each(group, messages, &statuses)
    }

    /// One call with a status for each message.
    fn ack_each(
        &mut self,
        group: Option<&str>,
        messages: &[Value],
        statuses: &[&str],
    ) -> Vec<Value> {
        let acks: Vec<Value> = messages
            .iter()
            .zip(statuses)
            .map(|(message, status)| {
                json!({"transactionId": message["transactionId"], "error": "boom", "status": status,
                    "partitionId": message["partitionId"], "leaseId": message["leaseId"]})
            })
            .collect();
        let body = json!({"acknowledgments": acks, "consumerGroup": group});
        self.client.post("/api/v1/ack/batch", &body).as_array().unwrap().clone()
    }

    fn letters(&mut self, queue: &str) -> Vec<Value> {
        let page = self.client.get(&format!("/api/v1/dlq?queue={queue}"));
        page["messages"].as_array().unwrap().clone()
    }
}

fn pop(client: &mut Client, queue: &str, query: &str) -> Vec<Value> {
    let answer = client.get(&format!("/api/v1/pop/queue/{queue}?{query}"));
    answer["messages"].as_array().cloned().unwrap_or_default()
}

/// The numbers of messages pushed by [`Rig::push`].
fn numbers(messages: &[Value]) -> Vec<u64> {
    messages.iter().map(|message| message["data"]["id"].as_u64().unwrap()).collect()
}

fn all_succeed(results: &[Value]) -> bool {
    results.iter().all(|result| result["success"] == true)
}
