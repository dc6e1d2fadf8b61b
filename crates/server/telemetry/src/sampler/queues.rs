//! Writes what happened to queues since the last time.
//!
//! Every member counts the pushes and acks of the entries that it applies, so the history survives
//! the loss of a node. But a node also applies old entries: when it starts, and when it catches up.
//! Until it is current, it therefore counts only what it has planned itself, as the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use queen_api::{Api, Health, QueueTally};
use queen_groups::Gate;
use queen_history::queues::{QueueCount, QueueHistory, QueueRow, QueueRows};
use queen_record::ids::Tenant;
use queen_traffic::HttpStats;
use tracing::warn;

use super::catch_up::CatchUp;

/// A member that has not heard from a majority for longer may lack entries.
const CONTACT_MAX: Duration = Duration::from_secs(2);
/// A member that takes longer to catch up asks its leader again.
const CATCH_UP_MAX: Duration = Duration::from_mins(1);

/// What the rows are made of.
pub struct QueueSampler {
    history: Arc<QueueHistory>,
    gate: Arc<Gate>,
    stats: Arc<HttpStats>,
    /// Counts as they were when they were last read.
    before: BTreeMap<(Tenant, Arc<str>), QueueTally>,
    /// Whether the entries that were applied since `before` belong to the current row.
    counts_applied: bool,
    catch_up: CatchUp,
    /// Whether the node had caught up at the last look.
    is_current: bool,
    /// What has been counted for the current row.
    counted: Vec<(Tenant, String, QueueRow)>,
}

impl QueueSampler {
    /// A sampler that has taken no sample yet.
    pub fn new(history: Arc<QueueHistory>, gate: Arc<Gate>, stats: Arc<HttpStats>) -> Self {
        Self {
            history,
            gate,
            stats,
            before: BTreeMap::new(),
            counts_applied: false,
            catch_up: CatchUp::default(),
            is_current: false,
            counted: Vec::new(),
        }
    }

    /// Notes whether the node is current. To be called every second, and before each row.
    pub(crate) async fn look(&mut self, was_suspended: bool) {
        let Ok(groups) = self.gate.all() else { return };
        let health: Vec<Health> = groups.iter().map(|api| api.cluster.health()).collect();
        if health.iter().any(|health| health.is_clustered) {
            let is_in_contact = !was_suspended && health.iter().all(is_in_contact);
            self.is_current = self.catch_up.look(is_in_contact, read_barrier(groups.to_vec()));
            self.counts_applied &= !was_suspended;
        } else {
            self.is_current = health.iter().all(|health| health.serving);
        }
        if self.is_current && !self.counts_applied {
            self.count().await;
        }
    }

    /// Adds what has happened since the last call to the current row.
    async fn count(&mut self) {
        // After a failure, the next call may be in a later minute.
        let counts_applied = std::mem::take(&mut self.counts_applied);
        let Ok(groups) = self.gate.all() else { return };
        let mut tallies = Vec::new();
        for api in groups {
            // A node that stops has nothing to say any more.
            let Ok(more) = api.monitoring.queue_tallies().await else { return };
            tallies.extend(more);
        }
        let rows = self.rows(tallies, counts_applied);
        self.counted.extend(rows);
        self.counts_applied = self.is_current;
    }

    /// Returns what has happened since the last call.
    pub(crate) async fn take_rows(&mut self) -> QueueRows {
        self.count().await;
        let served = self.stats.queues.take(std::mem::take(&mut self.counted));
        let named = served.into_iter().map(|(tenant, queue, row)| ((tenant.0.0, queue), row));
        named.collect()
    }

    /// Keeps the rows of a minute.
    pub(crate) async fn keep(&self, minute: u32, rows: QueueRows) {
        let history = Arc::clone(&self.history);
        let kept = tokio::task::spawn_blocking(move || history.add(minute, rows)).await;
        if let Ok(Err(error)) = kept {
            warn!("cannot save queue metrics history: {error}");
        }
    }

    /// Records the backlog of every queue.
    pub(crate) async fn sample_backlog(&self, minute: u32) {
        let Ok(groups) = self.gate.all() else { return };
        let mut queues = Vec::new();
        for api in groups {
            match api.groups.lag_report().await {
                Ok(report) => queues.extend(report.queues),
                Err(error) => return warn!("cannot sample the backlog: {error}"),
            }
        }
        let rows: Vec<_> = queues
            .into_iter()
            .map(|it| ((it.tenant.0.0, it.queue.to_string()), it.pending))
            .collect();
        let history = Arc::clone(&self.history);
        let kept = tokio::task::spawn_blocking(move || history.set_backlog(minute, &rows)).await;
        if let Ok(Err(error)) = kept {
            warn!("cannot save queue metrics history: {error}");
        }
    }

    /// What happened since the last time; queues without anything are left out.
    fn rows(
        &mut self,
        tallies: Vec<QueueTally>,
        counts_applied: bool,
    ) -> Vec<(Tenant, String, QueueRow)> {
        let counts = |tally: &QueueTally| counts(tally, counts_applied);
        let (mut rows, mut now) = (Vec::new(), BTreeMap::new());
        for tally in tallies {
            let key = (tally.tenant, tally.queue.clone());
            let before = self.before.get(&key).map(counts);
            let before = before.unwrap_or_else(|| counts(&tally).map(|(count, _)| (count, 0)));
            let mut row = QueueRow::default();
            for ((count, value), (_, before)) in counts(&tally).into_iter().zip(before) {
                // Counts of a queue that was deleted and made again begin anew.
                row.add_count(count, value.checked_sub(before).unwrap_or(value));
            }
            if !row.is_idle() {
                rows.push((tally.tenant, tally.queue.to_string(), row));
            }
            now.insert(key, tally);
        }
        self.before = now;
        rows
    }
}

fn is_in_contact(health: &Health) -> bool {
    health.serving && health.quorum_ack.is_some_and(|age| age <= CONTACT_MAX)
}

/// Waits until every Raft group has applied all that its leader has committed.
async fn read_barrier(groups: Vec<Arc<Api>>) -> bool {
    for api in groups {
        if !api.cluster.may_read(CATCH_UP_MAX).await {
            return false;
        }
    }
    true
}

fn counts(tally: &QueueTally, counts_applied: bool) -> [(QueueCount, u64); 11] {
    let [pushed, consumed, made] = if counts_applied {
        [tally.appended, tally.consumed, tally.partitions_made]
    } else {
        [tally.planned_pushes, tally.planned_completions, tally.planned_partitions]
    };
    [
        (QueueCount::PushMessages, pushed),
        (QueueCount::Consumed, consumed),
        (QueueCount::PartitionsMade, made),
        (QueueCount::PartitionsGone, tally.partitions_gone),
        (QueueCount::AckRequests, tally.ack_requests),
        (QueueCount::AckFailed, tally.ack_failed),
        (QueueCount::Expired, tally.expired),
        (QueueCount::Completed, tally.completed),
        (QueueCount::Evicted, tally.evicted),
        (QueueCount::Removals, tally.removals),
        (QueueCount::Conflated, tally.conflated),
    ]
}
