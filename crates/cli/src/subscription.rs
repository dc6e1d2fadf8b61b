//! What `queen pop` and `queen work` share: the start position, and the checks before the first pop.
//!
//! A pop creates the queue and the group that it names, so a misspelt name can be detected only beforehand.

use std::time::Instant;

use serde_json::Value;

use crate::failure::Failure;
use crate::names::{self, Subscription};
use crate::node::{Call, Node};
use crate::time::Position;
use crate::{note, retry};

/// The messages that a command consumes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Source<'a> {
    pub(crate) queue: &'a str,
    pub(crate) partition: Option<&'a str>,
    pub(crate) group: Option<&'a str>,
    pub(crate) from: Option<&'a Position>,
}

impl Source<'_> {
    /// A pop request without its batch size and wait.
    pub(crate) fn pop(&self) -> Call {
        let queue = self.queue;
        let call = match self.partition {
            Some(name) => Call::get(&["api", "v1", "pop", "queue", queue, "partition", name]),
            None => Call::get(&["api", "v1", "pop", "queue", queue]),
        };
        self.subscribed(call)
    }

    /// An ack request with this body that also pops, without its batch size.
    pub(crate) fn ack_and_pop(&self, body: &Value) -> Result<Call, Failure> {
        let call = Call::post(&["api", "v1", "ack", "pop", self.queue], body)?;
        Ok(self.subscribed(call.query_some("partition", self.partition)))
    }

    fn subscribed(&self, call: Call) -> Call {
        let call = call.query_some("consumerGroup", self.group);
        match self.from {
            None => call,
            Some(Position::Start) => call.query("subscriptionMode", "all"),
            Some(Position::End) => call.query("subscriptionMode", "new"),
            Some(Position::Time(time)) => call.query("subscriptionFrom", time),
        }
    }

    /// Warns about a missing queue, a misspelt group and a `--from` without effect. Retries until `deadline`.
    pub(crate) fn check(&self, node: &Node, deadline: Instant) -> Result<(), Failure> {
        let queue = self.queue;
        let probe = names::probe(queue)?;
        let found = retry::patiently_until(deadline, || names::if_permitted(node.call(&probe)))?;
        if found.as_ref().map(names::is_found).transpose()? == Some(false) {
            let state = match self.partition {
                Some(_) => "does not exist",
                None => "did not exist and is now created empty",
            };
            let advice = names::suggest_queue(node, queue).map(|text| format!(": {text}"));
            note(&format!("warning: queue {queue} {state}{}", advice.unwrap_or_default()));
            return Ok(());
        }
        let Some(group) = self.group else { return Ok(()) };
        let call = names::subscriptions_call();
        let mut rows: Vec<Subscription> =
            retry::patiently_until(deadline, || node.call(&call))?.read()?;
        rows.retain(|row| row.queue_name == queue);
        match rows.iter().find(|row| row.name == group) {
            Some(row) if self.from.is_some() && row.mode.is_some() => note(&format!(
                "warning: --from has no effect, because group {group} already exists on queue {queue}: \
                 move it with `queen group seek`"
            )),
            Some(_) => {}
            None => {
                if let Some(advice) = names::did_you_mean(group, rows.iter().map(|row| &*row.name))
                {
                    note(&format!("warning: group {group} is new on queue {queue}: {advice}"));
                }
            }
        }
        Ok(())
    }
}
