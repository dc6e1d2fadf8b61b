//! Runs the application's code on the application's runtime, and enforces the time limit from outside it.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::RecvError;

use super::control::Control;
use super::event::Event;
use super::handler::{Handler, JobError};
use super::job::Job;
use super::locks::CURRENT_JOB;
use super::routes::Route;
use super::{Running, handover};
use crate::clock::Moment;

/// How long after its deadline a handler's task may take to end. A runtime that is not blocked needs far less.
const DROP_TIME: Duration = Duration::from_millis(250);
const UNKNOWN_KIND_DELAY: Duration = Duration::from_secs(5);

/// Calls [`Handler::check`](super::Handler::check). A poll therefore waits while the application's runtime is blocked,
/// and leases nothing that no handler could start.
pub(super) async fn check(worker: &Arc<Running>) -> Result<(), String> {
    let shared = Arc::clone(worker);
    let checked = worker.application.spawn(async move { shared.handler.check() }).await;
    checked.unwrap_or_else(|error| Err(format!("the handler's check did not return: {error}")))
}

/// Runs the handler in a task of its own.
pub(super) async fn handle(worker: &Arc<Running>, job: &Job) -> Result<(), JobError> {
    let result = if worker.options.time_limit_of(job).is_some() {
        Box::pin(run_with_limit(worker, job)).await
    } else {
        handover::start(worker, job, None).await
    };
    let has_ended = || JobError::Fault("the application's runtime has shut down".to_owned());
    result.unwrap_or_else(|_| Err(has_ended()))
}

async fn run_with_limit(
    worker: &Arc<Running>,
    job: &Job,
) -> Result<Result<(), JobError>, RecvError> {
    let (started, deadline) = oneshot::channel();
    let overdue = async {
        let deadline: Moment = deadline.await.ok()?;
        job.lease().wait_until(|| deadline.plus(DROP_TIME)).await;
        // After the stop timeout, its message would be released under the running handler.
        (!worker.control.is_timed_out()).then_some(())
    };
    tokio::select! {
        biased;
        result = handover::start(worker, job, Some(started)) => result,
        Some(()) = overdue => {
            // The handler is dropped when it next yields.
            worker.emit(&Event::Abandoned { message: job.message() });
            Ok(limited(worker, job, Err(JobError::Cancelled)))
        }
    }
}

/// `started` receives the time by which the time limit requires the handler to have returned.
pub(super) async fn run(
    worker: Arc<Running>,
    job: Job,
    started: Option<oneshot::Sender<Moment>>,
) -> Result<(), JobError> {
    let checked = std::panic::catch_unwind(AssertUnwindSafe(|| worker.handler.check()));
    checked.unwrap_or_else(|panic| Err(panicked(&*panic))).map_err(JobError::Fault)?;
    // The renewal, the claim and the wait for a thread can have taken a while.
    if job.is_cancelled() {
        return Err(JobError::Cancelled);
    }
    if worker.control.is_stopping() || job.lease().start_by.is_some_and(Moment::has_passed) {
        return Err(JobError::Released);
    }
    let chosen = match worker.options.route(&job) {
        Route::Kind(kind) => &*kind.handler,
        Route::Plain => &*worker.handler,
        Route::Skip => return Ok(()),
        Route::Unknown => return Err(JobError::retry(UNKNOWN_KIND_DELAY)),
    };
    if let Some(started) = started
        && let Some(limit) = worker.options.time_limit_of(&job)
    {
        // The lane is gone only if the worker has panicked.
        _ = started.send(job.start_time_limit(limit));
    }
    let handler = async {
        job.begin_deferring_releases();
        let result = AssertUnwindSafe(CURRENT_JOB.scope(job.clone(), call(&worker, chosen, &job)))
            .catch_unwind()
            .await;
        job.close();
        let result = result.unwrap_or_else(|panic| Err(JobError::Failed(panicked(&*panic))));
        // A cancelled handler may have returned before the end of its work.
        let result = result.and_then(|()| {
            if job.was_seen_cancelled() {
                Err(JobError::Cancelled)
            } else {
                Ok(job.notes().check()?)
            }
        });
        let result = result.map_err(|error| match error {
            JobError::Fault(_) => error,
            _ if worker.control.is_timed_out() => JobError::Cancelled,
            _ => job.after_lock_wait(error),
        });
        limited(&worker, &job, result)
    };
    #[cfg(feature = "opentelemetry")]
    let handler = crate::trace::in_span(
        (&worker.options.queue, &worker.options.group),
        job.message(),
        handler,
    );
    let _counted = Counted::new(&worker.control);
    handler.await
}

async fn call(worker: &Running, chosen: &dyn Handler, job: &Job) -> Result<(), JobError> {
    let middleware = &worker.connection.options.middleware;
    if middleware.is_empty() {
        return chosen.handle(job.clone()).await;
    }
    let handler = async {
        // Middleware can wait for longer than the lease lasts.
        if job.is_cancelled() {
            return Err(JobError::Cancelled);
        }
        chosen.handle(job.clone()).await
    };
    middleware.handle(job, Box::pin(handler)).await
}

/// Fails a message after its time limit. A handler may have returned early because it was cancelled.
fn limited(worker: &Running, job: &Job, result: Result<(), JobError>) -> Result<(), JobError> {
    match (result, worker.options.time_limit_of(job)) {
        (result, Some(limit))
            if job.is_over_time() && !matches!(result, Err(JobError::Fault(_))) =>
        {
            if job.is_lease_ending() {
                return Err(JobError::Cancelled);
            }
            Err(JobError::Failed(format!(
                "the job has run for more than {} s",
                limit.as_secs_f64()
            )))
        }
        (result, _) => result,
    }
}

fn panicked(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
    format!("the handler panicked: {text}")
}

/// Counts a handler as running until it returns or is dropped.
struct Counted<'a>(&'a Control);

impl<'a> Counted<'a> {
    fn new(control: &'a Control) -> Self {
        control.0.running.fetch_add(1, SeqCst);
        Self(control)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.0.running.fetch_sub(1, SeqCst);
    }
}
