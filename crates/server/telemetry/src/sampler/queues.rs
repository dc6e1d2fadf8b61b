//! Writes what happened to queues since the last time.

use std::collections::BTreeMap;
use std::sync::Arc;

use queen_api::QueueTally;
use queen_groups::Gate;
use queen_history::queues::{QueueCount, QueueHistory, QueueRow, QueueRows};
use queen_record::ids::Tenant;
use queen_traffic::HttpStats;
use tracing::warn;

/// What the rows are made of.
pub struct QueueSampler {
    history: Arc<QueueHistory>,
    gate: Arc<Gate>,
    stats: Arc<HttpStats>,
    /// Counts as they were at the last row.
    before: BTreeMap<(Tenant, Arc<str>), QueueTally>,
}

impl QueueSampler {
    /// A sampler that has taken no sample yet.
    pub fn new(history: Arc<QueueHistory>, gate: Arc<Gate>, stats: Arc<HttpStats>) -> Self {
        Self { history, gate, stats, before: BTreeMap::new() }
    }

    /// Keeps the rows of a minute.
    pub(crate) async fn keep(&mut self, minute: u32) {
        let Ok(groups) = self.gate.all() else { return };
        let mut tallies = Vec::new();
        for api in groups {
            // A node that stops has nothing to say any more.
            let Ok(more) = api.monitoring.queue_tallies().await else { return };
            tallies.extend(more);
        }
        let rows = self.rows(tallies);
        let served = self.stats.queues.take(rows);
        let named = served.into_iter().map(|(tenant, queue, row)| ((tenant.0.0, queue), row));
        let rows: QueueRows = named.collect();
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
        self.stats.backlog.record(minute, queues);
    }

    /// What happened since the last time; queues without anything are left out.
    fn rows(&mut self, tallies: Vec<QueueTally>) -> Vec<(Tenant, String, QueueRow)> {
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

fn counts(tally: &QueueTally) -> [(QueueCount, u64); 11] {
    [
        (QueueCount::PushMessages, tally.appended),
        (QueueCount::Consumed, tally.consumed),
        (QueueCount::PartitionsMade, tally.partitions_made),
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
