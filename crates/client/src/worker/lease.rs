//! A lease as the worker knows it, and its renewal. One lease covers all lanes of a pop.
//!
//! The broker starts a lease at some time between a request and its response. The worker therefore counts from before it
//! sent the request, and compares no times with the broker. For a lease of 30 seconds:
//!
//! ```text
//!   0 s            10 s                    24 s        29 s       30 s
//!   request sent   renewal starts          cancel_at   deadline   earliest expiry
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tokio::sync::watch;

use super::job::Message;
use super::{LEASE_MAX, Running, wait_for};
use crate::clock::Moment;
use crate::connection::{Backoff, RETRY_AFTER_MIN};
use crate::transport::Request;

/// From the deadline to the expiry, for scheduling delays and the different rates of two clocks.
const MARGIN_MAX: Duration = Duration::from_secs(1);
/// From `cancel_at` to the deadline.
const GRACE_MAX: Duration = Duration::from_secs(5);
const TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// Tokio's timers stand still during a suspend, so the clock is read at least this often.
const TICK: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct Lease {
    pub(super) id: String,
    pub(super) group: String,
    length: Duration,
    /// The other fields know a lane by its index here.
    lanes: Vec<Held>,
    /// The group should have a filter, but the broker has applied none.
    pub(super) lacks_filter: bool,
    /// No job starts after this time, because one of them has expired (rule W32).
    pub(super) start_by: Option<Moment>,
    state: watch::Sender<State>,
}

/// A partition under a lease, or one separate job of a line.
#[derive(Debug, Deserialize)]
pub(super) struct Held {
    partition: String,
    offset: Option<u64>,
}

impl Held {
    /// That of the lane which begins with this message.
    pub(super) fn of(first: &Message) -> Self {
        let offset = first.is_separate.then_some(first.offset);
        Self { partition: first.partition.clone(), offset }
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.offset.zip(other.offset).is_none_or(|(one, other)| one == other)
            && self.partition == other.partition
    }
}

#[derive(Debug)]
struct State {
    /// When the request was sent that granted or last renewed the lease.
    requested: Moment,
    /// The number of renewals that have succeeded or failed.
    attempts: u64,
    /// The lanes that still need the lease.
    held: BTreeSet<usize>,
    /// The lanes that the broker may have taken away.
    lost: BTreeSet<usize>,
    /// The messages that were cancelled in the broker, by partition and offset, each with the time at which that became known.
    cancelled: BTreeMap<String, BTreeMap<u64, Moment>>,
    /// A lane waits for the release, so the others start no more jobs.
    is_closing: bool,
}

impl State {
    fn withdraw(&mut self, partition: &str, offset: u64) {
        let offsets = self.cancelled.entry(partition.to_owned()).or_default();
        offsets.entry(offset).or_insert_with(Moment::now);
    }
}

impl Lease {
    pub(super) fn new(
        id: String,
        group: String,
        (requested, length): (Moment, Duration),
        lanes: Vec<Held>,
        lacks_filter: bool,
    ) -> Self {
        let (lost, cancelled) = Default::default();
        let held = (0..lanes.len()).collect();
        let state = State { requested, attempts: 0, held, lost, cancelled, is_closing: false };
        let state = watch::Sender::new(state);
        Self { id, group, length, lanes, lacks_filter, start_by: None, state }
    }

    /// A lease that no broker has granted, for a test.
    pub(crate) fn endless() -> Self {
        Self::new(String::new(), String::new(), (Moment::now(), LEASE_MAX), Vec::new(), false)
    }

    /// The earliest time at which the broker can let the lease expire.
    pub(super) fn expiry(&self) -> Moment {
        self.state.borrow().requested.plus(self.length)
    }

    pub(super) fn deadline(&self, lane: usize) -> Moment {
        if self.state.borrow().lost.contains(&lane) {
            return Moment::PAST;
        }
        self.expiry().minus((self.length / 10).min(MARGIN_MAX))
    }

    pub(super) fn cancel_at(&self, lane: usize) -> Moment {
        self.deadline(lane).minus(self.grace())
    }

    pub(super) fn grace(&self) -> Duration {
        (self.length / 6).min(GRACE_MAX)
    }

    /// When the broker first reported that one of these messages is cancelled.
    pub(super) fn withdrawn_at(
        &self,
        partition: &str,
        offsets: RangeInclusive<u64>,
    ) -> Option<Moment> {
        self.state.borrow().cancelled.get(partition)?.range(offsets).map(|(_, at)| *at).min()
    }

    fn renew_at(&self) -> Moment {
        self.state.borrow().requested.plus(self.length / 3)
    }

    /// Called before the ack that ends the lane's part of the lease is sent.
    pub(super) fn leave(&self, lane: usize) {
        self.state.send_if_modified(|state| state.held.remove(&lane));
    }

    /// Cancels the lane's job, if it has one.
    pub(super) fn lose(&self, lane: usize) {
        self.state.send_if_modified(|state| state.held.remove(&lane) && state.lost.insert(lane));
    }

    /// Cancels the job of a message that was cancelled in the broker.
    pub(super) fn withdraw(&self, partition: &str, offset: u64) {
        self.state.send_modify(|state| state.withdraw(partition, offset));
    }

    pub(super) fn close(&self) {
        self.state.send_modify(|state| state.is_closing = true);
    }

    pub(super) fn is_closing(&self) -> bool {
        self.state.borrow().is_closing
    }

    /// Waits for a time that depends on the lease's state.
    pub(super) async fn wait_until(&self, time: impl Fn() -> Moment) {
        let mut changes = self.state.subscribe();
        while !time().has_passed() {
            drop(tokio::time::timeout(time().remaining().min(TICK), changes.changed()).await);
        }
    }

    /// Waits for the renewal if one is due. A long poll or a slow response can use up much of a lease.
    pub(super) async fn confirm(&self, lane: usize) {
        let attempts = self.state.borrow().attempts;
        if self.renew_at().has_passed() {
            let is_over = |now: &State| now.attempts > attempts || !now.held.contains(&lane);
            Box::pin(wait_for(&self.state, is_over)).await;
        }
    }

    /// Renews the lease until no lane needs it. It does not wait long for a `Retry-After`, which would cancel jobs.
    pub(super) async fn keep(&self, worker: &Running) {
        #[derive(Deserialize)]
        struct Response {
            #[serde(rename = "renewed")]
            _renewed: usize,
            #[serde(default)]
            cancelled: Vec<Place>,
            /// Empty if the lease has ended.
            #[serde(default)]
            held: Vec<Held>,
        }
        #[derive(Deserialize)]
        struct Place {
            partition: String,
            offset: u64,
        }
        // Short enough for a second attempt on a new connection.
        let timeout = (self.length / 5).max(TIMEOUT_MIN).min(worker.connection.options.timeout);
        let mut backoff = Backoff::default();
        loop {
            self.wait_until(|| self.renew_at()).await;
            if self.state.borrow().held.is_empty() {
                return;
            }
            let body = json!({"seconds": self.length.as_secs()});
            let request = Request::post(&["lease", &self.id, "extend"]).json(&body);
            let requested = Moment::now();
            let result = Box::pin(worker.attempt::<Response>(&request, timeout)).await;
            self.state.send_modify(|state| {
                state.attempts += 1;
                for Place { partition, offset } in result.iter().flat_map(|it| &it.cancelled) {
                    state.withdraw(partition, *offset);
                }
                if let Ok(Response { held, .. }) = &result {
                    let is_held = |own: &Held| held.iter().any(|it| it.overlaps(own));
                    let is_lost = |lane: &usize| !self.lanes.get(*lane).is_some_and(is_held);
                    state.lost.extend(state.held.extract_if(.., is_lost));
                    if !held.is_empty() {
                        state.requested = requested;
                    }
                }
            });
            if let Err(error) = result {
                worker.report_failure(&error);
                let asked = error.retry_after.map(|wait| wait.max(RETRY_AFTER_MIN));
                let pause = asked.unwrap_or_else(|| backoff.pause(&worker.connection, &error));
                tokio::time::sleep(pause.min(self.length / 10)).await;
            } else {
                backoff = Backoff::default();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join;

    use super::super::handler::{Handler, JobError};
    use super::super::job::Job;
    use crate::push::Push;

    /// Calls `end` where another thread could: after the handler's wait was polled, and before its deadline is checked.
    async fn check_cancellation(end: fn(&Job)) {
        let handler = move |job: Job| async move {
            join(job.cancelled(), async { end(&job) }).await;
            job.set_result(&"seen");
            Ok(())
        };
        let job = crate::testing::job(Push::new("orders", &1).partition("p"), 1).unwrap();
        assert_eq!(handler.handle(job.clone()).await, Err(JobError::Cancelled));
        assert_eq!(job.take_result().unwrap(), "seen");
    }

    fn lose(job: &Job, notifies: bool) {
        job.lease().state.send_if_modified(|state| state.lost.insert(job.lane()) && notifies);
    }

    #[tokio::test]
    async fn a_handler_sees_a_lost_lease_before_it_is_dropped() {
        check_cancellation(|job| lose(job, true)).await;
    }

    #[tokio::test]
    async fn a_handler_sees_a_lost_lease_whose_notification_is_late() {
        check_cancellation(|job| lose(job, false)).await;
    }

    #[tokio::test]
    async fn a_handler_sees_an_abort_before_it_is_dropped() {
        check_cancellation(|job| job.control().abort()).await;
    }
}
