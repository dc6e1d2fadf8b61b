//! Which queues are read by offset. Such a reader leaves no cursor, and any node can serve it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use queen_record::ids::Tenant;

/// A reader that runs daily is not forgotten.
const KEPT: Duration = Duration::from_hours(25);
/// Beyond this, the older half is forgotten.
const QUEUES_MAX: usize = 10_000;

type Queues = BTreeMap<(Tenant, String), Instant>;

/// The last fetch of each queue on this node.
#[derive(Debug, Default)]
pub struct Fetches(Mutex<Queues>);

impl Fetches {
    fn lock(&self) -> MutexGuard<'_, Queues> {
        // Nothing that holds the lock can leave the map half changed.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Call it only for a queue that exists.
    pub fn note(&self, tenant: Tenant, queue: &str) {
        let mut queues = self.lock();
        queues.insert((tenant, queue.to_owned()), Instant::now());
        if queues.len() > QUEUES_MAX {
            let mut times: Vec<_> = queues.values().copied().collect();
            let (_, &mut median, _) = times.select_nth_unstable(QUEUES_MAX / 2);
            queues.retain(|_, at| *at >= median);
        }
    }

    /// Each queue with the time since its last fetch.
    pub fn recent(&self) -> Vec<(Tenant, String, Duration)> {
        let mut queues = self.lock();
        queues.retain(|_, at| at.elapsed() < KEPT);
        queues.iter().map(|((tenant, queue), at)| (*tenant, queue.clone(), at.elapsed())).collect()
    }
}
