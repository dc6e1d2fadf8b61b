//! A lease as the worker knows it, and its renewal.
//!
//! The broker starts a lease at some time between a request and its response. The worker therefore counts from before it
//! sent the request, and compares no times with the broker. For a lease of 30 seconds:
//!
//! ```text
//!   0 s            10 s                    24 s        29 s       30 s
//!   request sent   renewal starts          cancel_at   deadline   earliest expiry
//! ```

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;

use super::{Worker, lock};
use crate::clock::Moment;
use crate::transport::Request;

/// From the deadline to the expiry, for scheduling delays and the different rates of two clocks.
const MARGIN_MAX: Duration = Duration::from_secs(1);
/// From `cancel_at` to the deadline.
const GRACE_MAX: Duration = Duration::from_secs(5);
const TIMEOUT_MIN: Duration = Duration::from_millis(500);
const TIMEOUT_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Lease {
    id: String,
    length: Duration,
    state: Mutex<State>,
    finished: Condvar,
}

#[derive(Debug)]
struct State {
    /// When the request was sent that granted or last renewed the lease.
    requested: Moment,
    is_lost: bool,
    is_job_finished: bool,
}

impl Lease {
    pub(super) fn new(id: &str, length: Duration, requested: Moment) -> Self {
        let state = Mutex::new(State { requested, is_lost: false, is_job_finished: false });
        Self { id: id.to_owned(), length, state, finished: Condvar::new() }
    }

    /// The earliest time at which the broker can give the partition to another consumer.
    pub(super) fn expiry(&self) -> Moment {
        let state = lock(&self.state);
        if state.is_lost { Moment::PAST } else { state.requested.plus(self.length) }
    }

    pub(super) fn deadline(&self) -> Moment {
        self.expiry().minus((self.length / 10).min(MARGIN_MAX))
    }

    pub(super) fn cancel_at(&self) -> Moment {
        self.deadline().minus((self.length / 6).min(GRACE_MAX))
    }

    fn until_renewal(&self) -> Duration {
        lock(&self.state).requested.plus(self.length / 3).remaining()
    }

    /// Returns whether a job may start. A long poll or a slow response can use up much of a lease, so it is renewed first
    /// if that is due.
    pub(super) fn confirm(&self, worker: &Worker<'_>) -> bool {
        if self.until_renewal().is_zero() {
            self.renew(worker);
        }
        !self.cancel_at().has_passed()
    }

    /// Renews the lease until the job has finished or the broker reports that the lease has ended.
    pub(super) fn keep(&self, worker: &Worker<'_>) {
        let mut pause = self.until_renewal();
        while !self.wait_for_job(pause) && !lock(&self.state).is_lost {
            pause = self.renew(worker);
        }
    }

    /// Returns the pause before the next renewal.
    fn renew(&self, worker: &Worker<'_>) -> Duration {
        #[derive(Deserialize)]
        struct Response {
            success: bool,
        }
        // Short enough for a second attempt on a new connection.
        let timeout = (self.length / 5).clamp(TIMEOUT_MIN, TIMEOUT_MAX);
        let body = json!({"seconds": self.length.as_secs()});
        let request = Request::post(&["lease", &self.id, "extend"], Some(&body), timeout);
        let requested = Moment::now();
        match worker.call(&request) {
            Ok(Response { success: true }) => lock(&self.state).requested = requested,
            Ok(Response { success: false }) => lock(&self.state).is_lost = true,
            Err(error) => return worker.report_failure(&error).min(self.length / 10),
        }
        self.until_renewal()
    }

    /// Returns whether the job has finished.
    fn wait_for_job(&self, timeout: Duration) -> bool {
        let is_running = |state: &mut State| !state.is_job_finished;
        let waited = self.finished.wait_timeout_while(lock(&self.state), timeout, is_running);
        waited.unwrap_or_else(PoisonError::into_inner).0.is_job_finished
    }
}

/// The partitions that have a running job in this worker.
///
/// A seek ends a lease early, and its holder finds out only at the next renewal. Meanwhile another thread of the same
/// worker can receive the partition.
#[derive(Debug, Default)]
pub(super) struct Partitions(Mutex<BTreeMap<String, Arc<Lease>>>);

impl Partitions {
    /// Cancels the partition's previous job, if there is one, and waits for it. Returns `None` if `lease` ends first.
    pub(super) fn claim<'a>(
        &'a self,
        partition: &'a str,
        lease: &'a Arc<Lease>,
    ) -> Option<Claim<'a>> {
        while !lease.cancel_at().has_passed() {
            let holder = Arc::clone(
                lock(&self.0).entry(partition.to_owned()).or_insert_with(|| Arc::clone(lease)),
            );
            if Arc::ptr_eq(&holder, lease) {
                return Some(Claim { partitions: self, partition });
            }
            lock(&holder.state).is_lost = true;
            holder.wait_for_job(lease.cancel_at().remaining());
        }
        None
    }
}

/// Frees the partition when it is dropped.
pub(super) struct Claim<'a> {
    partitions: &'a Partitions,
    partition: &'a str,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        lock(&self.partitions.0).remove(self.partition);
    }
}

/// Ends the renewal of a lease when it is dropped, also after a panic.
pub(super) struct Renewal<'a>(pub(super) &'a Lease);

impl Drop for Renewal<'_> {
    fn drop(&mut self) {
        lock(&self.0.state).is_job_finished = true;
        self.0.finished.notify_all();
    }
}
