//! Finds a line whose ack would also complete an earlier message that the input leaves out.

use std::collections::HashSet;

use serde::Deserialize;

use super::Delivery;
use crate::failure::Failure;
use crate::input::Row;
use crate::names;
use crate::node::{Call, Node};

/// The lines that are remembered. The node is asked about older ones.
const SEEN_MAX: usize = 200_000;

/// The lease, partition and ID of the latest lines.
#[derive(Default)]
pub(super) struct Gaps(HashSet<[String; 3]>);

impl Gaps {
    pub(super) fn check(
        &mut self,
        node: &Node,
        rows: &[Row],
        deliveries: &[Delivery],
    ) -> Result<(), Failure> {
        if self.0.len() > SEEN_MAX {
            self.0.clear();
        }
        let key = |it: &Delivery, id: &str| [&*it.lease_id, &it.partition_id, id].map(String::from);
        self.0.extend(deliveries.iter().map(|it| key(it, &it.transaction_id)));
        for (row, delivery) in rows.iter().zip(deliveries) {
            if let Some(previous) = &delivery.previous_transaction_id
                && !self.0.contains(&key(delivery, previous))
                && !is_settled(node, delivery, previous)?
            {
                return Err(Failure::said(format!(
                    "line {} would also complete the earlier message {previous}, which the input \
                     lacks: add its line, or acknowledge only the lines before it",
                    row.line
                )));
            }
        }
        Ok(())
    }
}

/// Whether an earlier command has settled a message. False if the token may not look it up.
fn is_settled(node: &Node, delivery: &Delivery, id: &str) -> Result<bool, Failure> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Message {
        consumer_groups: Vec<Group>,
    }
    #[derive(Deserialize)]
    struct Group {
        name: String,
        status: String,
    }
    let reply = node.call(&Call::get(&["api", "v1", "messages", &delivery.partition_id, id]));
    if reply.as_ref().is_err_and(|error| error.status == Some(404)) {
        return Ok(true);
    }
    let Some(reply) = names::if_permitted(reply)? else { return Ok(false) };
    let mut groups = reply.read::<Message>()?.consumer_groups.into_iter();
    let own = groups.find(|group| group.name == delivery.consumer_group);
    Ok(own.is_some_and(|group| !matches!(&*group.status, "pending" | "processing")))
}
