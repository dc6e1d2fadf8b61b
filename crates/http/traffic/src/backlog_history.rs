//! The backlog of every queue during the last hour, one sample per minute. It is kept only in memory.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use queen_api::QueueLag;
use queen_record::ids::Tenant;

const MINUTES: u32 = 60;

/// Recent backlog samples, oldest first.
#[derive(Debug, Default)]
pub struct BacklogHistory(Mutex<VecDeque<(u32, Vec<QueueLag>)>>);

impl BacklogHistory {
    /// Records the sample of a minute since 1970. It replaces samples of that minute or, after a clock step, a later one.
    pub fn record(&self, minute: u32, mut queues: Vec<QueueLag>) {
        queues.retain(|queue| queue.pending > 0);
        queues.shrink_to_fit();
        let mut samples = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        samples.retain(|(at, _)| (minute.saturating_sub(MINUTES)..minute).contains(at));
        samples.push_back((minute, queues));
    }

    /// Each sampled minute, with the backlog of one queue or of all queues of the tenant.
    pub fn series(&self, tenant: Tenant, queue: Option<&str>) -> Vec<(u32, u64)> {
        let is_selected =
            |row: &&QueueLag| row.tenant == tenant && queue.is_none_or(|name| *name == *row.queue);
        let total =
            |rows: &[QueueLag]| rows.iter().filter(is_selected).map(|row| row.pending).sum();
        let samples = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        samples.iter().map(|(minute, rows)| (*minute, total(rows))).collect()
    }
}

#[cfg(test)]
mod tests {
    use queen_record::ids::Uuid;

    use super::*;

    #[test]
    fn an_hour_is_kept_for_each_tenant_and_queue() {
        let (own, other) = (Tenant::DEFAULT, Tenant(Uuid([7; 16])));
        let row = |tenant, queue: &str, pending| QueueLag {
            tenant,
            queue: queue.into(),
            pending,
            lag_seconds: 0,
        };
        let history = BacklogHistory::default();
        for (minute, pending) in [(1, 9), (50, 9), (50, 1), (100, 0)] {
            history
                .record(minute, vec![row(own, "a", pending), row(own, "b", 2), row(other, "a", 4)]);
        }
        assert_eq!(history.series(own, None), [(50, 3), (100, 2)]);
        assert_eq!(history.series(own, Some("a")), [(50, 1), (100, 0)]);
        assert_eq!(history.series(other, None), [(50, 4), (100, 4)]);
    }
}
