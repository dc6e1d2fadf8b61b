//! Finds the queues with jobs that have no customer key. Such a job can hold a customer's data, but
//! an erasure or an export of that customer's key does not reach it.

use queen_model::{PartitionName, Whereabouts};
use serde_json::json;

use super::Counts;
use crate::failure::Failure;
use crate::node::{Call, Node};
use crate::{names, note, retry};

/// The partition of a message that names none.
const DEFAULT: &str = "Default";

/// Prints a warning if the queue has such jobs. `verb` names what the command does to the others.
pub(super) fn warn(node: &Node, queue: &str, verb: &str) -> Result<(), Failure> {
    // The broker warns of every erasure whose scope is empty.
    match has_jobs(&node.without_warnings()?, queue) {
        Ok(false) => {}
        Ok(true) => note(&format!(
            "warning: queue {queue} has jobs without a customer key, and --key does not {verb} \
             those. If they can hold a customer's data, give their kind a key"
        )),
        Err(Failure::Said(reason)) => note(&format!(
            "warning: cannot check queue {queue} for jobs without a customer key: {reason}"
        )),
        Err(failure) => return Err(failure),
    }
    Ok(())
}

fn has_jobs(node: &Node, queue: &str) -> Result<bool, Failure> {
    let is_stored = |counts: &Counts| counts.messages + counts.dead_letters.unwrap_or(0) > 0;
    let spread = count(node, queue, "partitionPrefix", PartitionName::KEYLESS_PREFIX)?;
    let has_spread_jobs = spread.is_some_and(|counts| {
        // The prefix also covers a customer whose key starts with it.
        let is_keyless = counts.keys_truncated
            || counts.keys.iter().any(|key| Whereabouts::of(key) == Whereabouts::Anywhere);
        counts.timers > 0 || (is_stored(&counts) && is_keyless)
    });
    Ok(has_spread_jobs
        || count(node, queue, "partition", DEFAULT)?
            .is_some_and(|counts| counts.timers > 0 || is_stored(&counts)))
}

/// The dry run of an erasure, which also counts dead letters and timers. It is `None` if the token
/// may not erase there.
fn count(node: &Node, queue: &str, field: &str, value: &str) -> Result<Option<Counts>, Failure> {
    let body = json!({"queue": queue, field: value, "dryRun": true});
    let call = Call::post(&["api", "v1", "erasures"], &body)?.repeatable();
    let reply = retry::patiently(|| names::if_permitted(node.call(&call)))?;
    reply.map(|it| it.read()).transpose()
}
