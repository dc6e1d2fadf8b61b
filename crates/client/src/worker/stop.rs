//! Waits for the end of a worker's tasks, and enforces its stop timeout (rule W25).

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::job::Job;
use super::{Event, Running, poll, pop_keys, wait_for};
use crate::error::{Error, ErrorKind};

/// From the stop timeout to the deadline of the handlers.
pub(super) const GRACE: Duration = Duration::from_secs(2);
/// The time for the last acks and releases.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Runs a worker until it has ended.
pub(super) async fn supervise(worker: Arc<Running>) {
    let _member = worker.connection.acks.join();
    let shared = Arc::clone(&worker);
    let polls = tokio::spawn(async move {
        unless_given_up(&shared, pin!(poll::run(Arc::clone(&shared)))).await;
    });
    let ended = async {
        if let Err(error) = polls.await {
            worker.fail(Error::new(ErrorKind::Other, error.to_string()));
        }
        wait_for(&worker.leases, |&count| count == 0).await;
        pop_keys::finish(&worker).await;
    };
    tokio::select! {
        () = ended => {}
        never = enforce_timeout(&worker) => match never {},
    }
    worker.has_given_up.send_replace(true);
}

async fn enforce_timeout(worker: &Running) -> Infallible {
    if let Some(timeout) = worker.options.stop_timeout {
        let control = &worker.control;
        control.stopping().await;
        let timeout_at = control.0.timeout_at.get_or_init(|| control.stopped_at().plus(timeout));
        sleep(timeout_at.remaining().saturating_add(GRACE)).await;
        // A separate wait, so that a stall of the process does not use it up too.
        sleep(SETTLE_TIME).await;
        worker.has_given_up.send_replace(true);
    }
    std::future::pending().await
}

pub(super) async fn given_up(worker: &Running) {
    wait_for(&worker.has_given_up, |&has_given_up| has_given_up).await;
}

/// Returns `None` if the time after the stop timeout is over first.
pub(super) async fn unless_given_up<T>(
    worker: &Running,
    work: Pin<&mut impl Future<Output = T>>,
) -> Option<T> {
    tokio::select! {
        biased;
        output = work => Some(output),
        () = given_up(worker), if worker.options.stop_timeout.is_some() => None,
    }
}

/// Reports a job that stays leased after the worker has given up.
pub(super) fn report_left(worker: &Running, job: &Job) {
    let (message, reason) = (job.message(), "the stop timeout has passed");
    if job.is_running() {
        worker.emit(&Event::StillRunning { message });
    } else if worker.options.strict_stop {
        worker.fail(Error::no_response(format!("{reason}: {message} may be redelivered")));
    } else {
        worker.emit(&Event::Unsettled { message, reason });
    }
}
