//! Decides when a follower learns the commit index.
//!
//! openraft sends it with every request, and in a request of its own, a *notice*, when there is no
//! new entry. Under steady load that doubles the messages, and a follower wakes its core thread
//! for every entry. So while entries follow each other closely, a notice waits for the next one,
//! and the index advances in steps. A follower's read ends both delays.
//!
//! A lower commit index is always safe. A notice that openraft has made is always sent, because
//! its response proves leadership (T5).

use std::pin::Pin;
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, Sleep, sleep};

use crate::cluster::store::Shared;
use crate::cluster::types::{LogId, Types};

/// How long a notice waits, and the time between two steps of the commit index.
const DELAY: Duration = Duration::from_millis(5);

/// The state of one replication session.
pub(super) struct Notices {
    /// The last entry that was sent.
    last: Option<LogId>,
    /// [`DELAY`] after the last response to entries.
    quiet_at: Pin<Box<Sleep>>,
    /// Whether the last entries were sent before `quiet_at`. A lone write is not delayed.
    is_steady: bool,
    /// The last commit index that was sent, and when it advanced.
    told: Option<LogId>,
    told_at: Instant,
}

impl Notices {
    pub(super) fn new() -> Self {
        let quiet_at = Box::pin(sleep(Duration::ZERO));
        Self { last: None, quiet_at, is_steady: false, told: None, told_at: Instant::now() }
    }

    /// Call before taking a request from openraft while none is in flight.
    pub(super) async fn wait(&mut self, store: &Shared) {
        if self.is_steady {
            tokio::select! {
                biased;
                () = store.appended_or_read_after(self.last, self.told) => {}
                () = &mut self.quiet_at => {}
            }
        }
    }

    /// Call before sending a request. It may lower the request's commit index.
    pub(super) fn prepare(&mut self, store: &Shared, request: &mut AppendEntriesRequest<Types>) {
        let now = Instant::now();
        if let Some(entry) = request.entries.last() {
            self.last = Some(entry.log_id);
            self.is_steady = now < self.quiet_at.deadline();
            // openraft counts the index as sent, and makes another notice only for a later commit.
            if self.is_steady
                && request.leader_commit < self.last
                && now < self.told_at + DELAY
                && !store.is_read_after(self.told)
            {
                request.leader_commit = self.told;
            }
        }
        if request.leader_commit > self.told {
            (self.told, self.told_at) = (request.leader_commit, now);
        }
    }

    /// Call at the response to a request with entries.
    pub(super) fn acknowledged(&mut self) {
        self.quiet_at.as_mut().reset(Instant::now() + DELAY);
    }
}
