//! Keeps apart the lanes that the broker never leases at the same time (rules W1 and W23).
//!
//! A seek ends a lease early, and its holder finds out only at the next renewal. Meanwhile the
//! same worker can receive the messages again.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::watch;

use super::job::{Job, Message};
use super::lease::Lease;
use super::wait_for;

/// The offsets that a lane has of its partition.
#[derive(Clone, Copy)]
pub(super) struct Extent {
    first: u64,
    last: u64,
    is_unordered: bool,
}

impl Extent {
    pub(super) fn of(messages: &[Message]) -> Option<Self> {
        let first = messages.first()?;
        let last = messages.last()?;
        Some(Self { first: first.offset, last: last.offset, is_unordered: first.is_unordered })
    }

    fn excludes(self, other: Self) -> bool {
        let are_ordered = !self.is_unordered && !other.is_unordered;
        are_ordered || (self.first <= other.last && other.first <= self.last)
    }
}

struct Holder {
    lease: Arc<Lease>,
    lane: usize,
    extent: Extent,
}

type Holders = HashMap<String, Vec<Holder>>;

/// The lanes of this worker, by partition.
#[derive(Default)]
pub(super) struct Partitions(watch::Sender<Holders>);

impl Partitions {
    /// Cancels the lanes that this one replaces, and waits for them. Returns `None` if this job is
    /// cancelled or the worker stops first.
    pub(super) async fn claim(&self, job: &Job, extent: Extent) -> Option<Claim<'_>> {
        let (partition, lane) = (job.partition(), job.lane());
        loop {
            let mut is_free = true;
            // Nobody waits for an insertion.
            self.0.send_if_modified(|all| {
                let holders = all.entry(partition.to_owned()).or_default();
                for holder in holders.iter().filter(|it| it.extent.excludes(extent)) {
                    holder.lease.lose(holder.lane);
                    is_free = false;
                }
                if is_free {
                    holders.push(Holder { lease: Arc::clone(job.lease()), lane, extent });
                }
                false
            });
            if is_free {
                let lease = Arc::clone(job.lease());
                let partition = partition.to_owned();
                return Some(Claim { partitions: self, partition, lease, lane });
            }
            Box::pin(self.wait_until_free(job, extent)).await?;
        }
    }

    async fn wait_until_free(&self, job: &Job, extent: Extent) -> Option<()> {
        let is_free = |all: &Holders| {
            !all.get(job.partition()).into_iter().flatten().any(|it| it.extent.excludes(extent))
        };
        tokio::select! {
            () = wait_for(&self.0, is_free) => Some(()),
            () = job.cancelled() => None,
            () = job.control().stopping() => None,
        }
    }
}

/// Frees a lane's messages when it is dropped.
pub(super) struct Claim<'a> {
    partitions: &'a Partitions,
    partition: String,
    lease: Arc<Lease>,
    lane: usize,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.partitions.0.send_modify(|all| {
            let Some(holders) = all.get_mut(&self.partition) else { return };
            holders.retain(|it| !(it.lane == self.lane && Arc::ptr_eq(&it.lease, &self.lease)));
            if holders.is_empty() {
                all.remove(&self.partition);
            }
        });
    }
}
