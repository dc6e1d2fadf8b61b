//! Releases the partitions of a lease that must not wait for its other handlers (rule W26).

use std::pin::pin;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::job::Job;
use super::{Running, settle};

/// How long a partition waits for the release of its whole lease, before it is released alone.
const RELEASE_AFTER: Duration = Duration::from_secs(1);
/// The spare lanes of a lease end together, and share a request.
const SPARES_AFTER: Duration = Duration::from_millis(1);

/// The first message of a partition that is still leased when its lane ends.
#[derive(Clone)]
pub(super) struct Leftover {
    pub(super) job: Job,
    /// The reason for which the worker ends.
    pub(super) fault: Option<String>,
    pub(super) is_released: bool,
    /// Whether it got no slot. It is released at once, and the lease's other lanes continue.
    pub(super) is_spare: bool,
    /// Whether its handler had started, and was cancelled (rule W33).
    pub(super) is_interrupted: bool,
}

impl Leftover {
    pub(super) fn new(job: Job, fault: Option<String>) -> Self {
        Self { job, fault, is_released: false, is_spare: false, is_interrupted: false }
    }
}

type Lanes = JoinSet<Option<Leftover>>;

/// Waits for all lanes of a lease, and returns their leftovers.
pub(super) async fn collect(worker: &Running, mut lanes: Lanes) -> Vec<Leftover> {
    let (mut leftovers, mut handled) = (Vec::new(), 0);
    while !lanes.is_empty() {
        if leftovers.len() == handled {
            join_next(&mut lanes, &mut leftovers).await;
        } else {
            handled = Box::pin(release_early(worker, &mut lanes, &mut leftovers, handled)).await;
        }
    }
    leftovers
}

/// Releases the leftovers from the index `first`, unless all lanes end before. Returns the index after them.
async fn release_early(
    worker: &Running,
    lanes: &mut Lanes,
    leftovers: &mut Vec<Leftover>,
    first: usize,
) -> usize {
    let has_spare = leftovers.iter().skip(first).any(|it| it.is_spare);
    let pause = if has_spare { SPARES_AFTER } else { RELEASE_AFTER };
    beside_lanes(lanes, leftovers, sleep(pause)).await;
    let due: Vec<Leftover> = leftovers.iter().skip(first).cloned().collect();
    // Once the worker has given up, a leftover's handler may still run.
    if !lanes.is_empty() && !*worker.has_given_up.borrow() {
        let release = settle::release_partitions(worker, &due);
        let is_released = beside_lanes(lanes, leftovers, release).await == Some(true);
        for leftover in leftovers.iter_mut().skip(first).take(due.len()) {
            leftover.is_released = is_released;
        }
    }
    first + due.len()
}

/// Returns `None` if all lanes end before `work` does.
async fn beside_lanes<T>(
    lanes: &mut Lanes,
    leftovers: &mut Vec<Leftover>,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    while !lanes.is_empty() {
        tokio::select! {
            output = &mut work => return Some(output),
            () = join_next(lanes, leftovers) => {}
        }
    }
    None
}

/// Passes on the panic of a lane.
async fn join_next(lanes: &mut Lanes, leftovers: &mut Vec<Leftover>) {
    match lanes.join_next().await {
        Some(Ok(leftover)) => leftovers.extend(leftover),
        Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // Only the end of the runtime cancels a lane.
        Some(Err(_)) | None => {}
    }
}
