//! What `queen pop` and `queen work` share: the start position, and the checks before the first pop.
//!
//! A pop creates the queue and the group that it names, so a misspelt name can be detected only beforehand.

use std::time::{Duration, Instant};

use queen_client::{CONSUMER_HEADER, consumer_name};

use crate::failure::Failure;
use crate::names::{self, DEFAULT_GROUP, Subscription};
use crate::node::{Call, Node, Reply};
use crate::time::Position;
use crate::{note, retry};

/// How long a consumer waits for the list of groups, which it needs only for checks.
const LISTING_TIMEOUT: Duration = Duration::from_secs(5);

/// The messages that a command consumes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Source<'a> {
    pub(crate) queue: &'a str,
    pub(crate) partition: Option<&'a str>,
    pub(crate) group: Option<&'a str>,
    pub(crate) from: Option<&'a Position>,
    pub(crate) filter: Option<&'a str>,
}

impl Source<'_> {
    /// A pop request without its batch size and wait.
    pub(crate) fn pop(&self) -> Call {
        let queue = self.queue;
        let call = match self.partition {
            Some(name) => Call::pop(&["api", "v1", "pop", "queue", queue, "partition", name]),
            None => Call::pop(&["api", "v1", "pop", "queue", queue]),
        };
        let call =
            call.query_some("consumerGroup", self.group).header(CONSUMER_HEADER, consumer_name());
        let call = call.query_some("where", self.filter);
        match self.from {
            None => call,
            Some(Position::Start) => call.query("subscriptionMode", "all"),
            Some(Position::End) => call.query("subscriptionMode", "new"),
            Some(Position::Time(time)) => call.query("subscriptionFrom", time),
        }
    }

    /// Checks that the node responds, retrying until `deadline`, and then warns as [`Source::warn`] does.
    pub(crate) fn check(&self, node: &Node, deadline: Instant) -> Result<(), Failure> {
        let probe = names::probe(self.queue)?;
        let found = retry::patiently_until(deadline, || names::if_permitted(node.call(&probe)))?;
        self.warn(node, found.as_ref())
    }

    /// Warns about a missing queue, a misspelt group and a `--from` without effect. It fails as
    /// [`check_no_workers`] does. `probe` is the response to [`names::probe`].
    pub(crate) fn warn(&self, node: &Node, probe: Option<&Reply>) -> Result<(), Failure> {
        let queue = self.queue;
        if probe.map(names::is_found).transpose()? == Some(false) {
            let state = match self.partition.or(self.filter) {
                Some(_) => "does not exist",
                None => "did not exist and is now created empty",
            };
            let advice = names::suggest_queue(node, queue).map(|text| format!(": {text}"));
            note(&format!("warning: queue {queue} {state}{}", advice.unwrap_or_default()));
            return Ok(());
        }
        // A node under memory pressure refuses listings, and consuming is what relieves it. Any cause that also prevents
        // consuming is reported by the pop.
        let reply = node.call(&names::subscriptions_call().within(LISTING_TIMEOUT));
        let Some(mut rows) = reply.ok().and_then(|reply| reply.read::<Vec<Subscription>>().ok())
        else {
            return Ok(());
        };
        rows.retain(|row| row.queue_name == queue);
        let Some(group) = self.group else { return check_no_workers(queue, &rows) };
        let row = rows.iter().find(|row| row.name == group);
        match row {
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

/// Refuses to create the default group beside named ones. Nobody would keep it current, so it would
/// hold back retention and fill a cap.
fn check_no_workers(queue: &str, groups: &[Subscription]) -> Result<(), Failure> {
    match groups.first() {
        Some(group) if groups.iter().all(|it| it.name != DEFAULT_GROUP) => {
            Err(Failure::said(format!(
                "queue {queue} is consumed by group {}, and a pop without a group would add another \
                 that holds back its retention: look with `queen tail`, or name a group with --group",
                group.name
            )))
        }
        _ => Ok(()),
    }
}
