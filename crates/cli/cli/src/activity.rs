//! When each consumer group last polled each queue.

use std::collections::BTreeMap;

use queen_time::span;
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::names;
use crate::node::{Call, Node, Reply};

/// The latest poll of one group on one queue.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PollStatus {
    polling: bool,
    last_polled_at: Option<String>,
    seconds_since_poll: Option<u64>,
}

/// The polls that the current leader has seen.
#[derive(Debug)]
pub(crate) struct Activity {
    /// By group and queue.
    polls: BTreeMap<(String, String), PollStatus>,
    observed_seconds: u64,
}

/// A JSON row with the fields of its group's latest poll.
#[derive(Debug, Serialize)]
pub(crate) struct WithPoll<T> {
    #[serde(flatten)]
    row: T,
    #[serde(flatten)]
    poll: PollStatus,
}

impl Activity {
    pub(crate) fn fetch(node: &Node) -> Result<Self, Failure> {
        Self::read(&node.call(&Self::call())?)
    }

    /// `None` if the node is too busy, or the token may not ask.
    pub(crate) fn fetch_if_served(node: &Node) -> Result<Option<Self>, Failure> {
        let reply = names::if_served(names::if_permitted(node.call(&Self::call())))?;
        reply.flatten().as_ref().map(Self::read).transpose()
    }

    fn call() -> Call {
        Call::get(&["api", "v1", "resources", "consumer-activity"])
    }

    fn read(reply: &Reply) -> Result<Self, Failure> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Response {
            groups: Vec<Row>,
            observed_seconds: u64,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Row {
            consumer_group: String,
            queue: String,
            #[serde(flatten)]
            poll: PollStatus,
        }
        let Response { groups, observed_seconds } = reply.read()?;
        let polls = groups.into_iter().map(|row| ((row.consumer_group, row.queue), row.poll));
        Ok(Self { polls: polls.collect(), observed_seconds })
    }

    fn poll(&self, group: &str, queue: &str) -> PollStatus {
        self.polls.get(&(group.to_owned(), queue.to_owned())).cloned().unwrap_or_default()
    }

    /// Whether the group polls now, or did within five minutes.
    pub(crate) fn is_recent(&self, group: &str, queue: &str) -> bool {
        let poll = self.poll(group, queue);
        poll.polling || poll.seconds_since_poll.is_some_and(|seconds| seconds < 300)
    }

    pub(crate) fn attach<T>(&self, row: T, group: &str, queue: &str) -> WithPoll<T> {
        WithPoll { row, poll: self.poll(group, queue) }
    }

    /// A table cell. It never says "never", because polls before the last leader change are unknown.
    pub(crate) fn describe(&self, group: &str, queue: &str) -> String {
        match self.poll(group, queue) {
            PollStatus { polling: true, .. } => "now".to_owned(),
            PollStatus { seconds_since_poll: Some(seconds), .. } => {
                format!("{} ago", span(seconds))
            }
            _ => format!("none in the last {}", span(self.observed_seconds)),
        }
    }
}
