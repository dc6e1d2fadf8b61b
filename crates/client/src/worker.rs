//! The worker: pops messages, runs a handler for each, and acknowledges them.
//!
//! Each unit of concurrency is a thread that holds one message at a time. The broker leases a partition to one of them,
//! which keeps its order, provided that the handler stops by [`Job::deadline`](job::Job::deadline).

pub(crate) mod control;
mod drain;
pub(crate) mod event;
pub(crate) mod job;
mod lease;
mod settle;
mod slot;

use std::num::{NonZeroU16, NonZeroU32};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::clock::Moment;
use crate::transport::{self, CONSUMER_HEADER, Request, RequestError, Transport};
use control::Control;
use event::{Event, Outages};
use job::Handler;
use lease::Partitions;

/// The pause before a request is repeated, if the response names none.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
const LEASE_SECONDS_DEFAULT: NonZeroU32 = NonZeroU32::new(30).unwrap();

/// The start position of a new consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Start {
    /// The oldest retained message.
    Oldest,
    /// The end of the queue.
    End,
    /// The first message at or after an RFC 3339 time.
    Time(String),
}

/// What a [`Worker`] consumes, and how.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WorkerOptions {
    /// The queue.
    pub queue: String,
    /// The consumer group.
    pub group: String,
    /// Consume only this partition.
    pub partition: Option<String>,
    /// Where the group starts if it is new. By default the broker decides.
    pub start: Option<Start>,
    /// The filter that the group must have, as text or as a JSON list. It is stored if the group is new.
    pub filter: Option<String>,
    /// The maximum number of jobs at a time, each for a different partition. The default is 1.
    pub concurrency: NonZeroU16,
    /// The length of a lease, which is renewed while its job runs. The default is 30.
    pub lease_seconds: NonZeroU32,
    /// Return when the backlog is processed, except for partitions that other consumers have leased.
    pub drain: bool,
    /// The name that the broker shows as the holder of a lease: up to 128 bytes of printable ASCII. The default is
    /// `HOSTNAME:PID`.
    pub consumer_name: String,
}

impl WorkerOptions {
    /// The defaults for a queue and a group.
    pub fn new(queue: impl Into<String>, group: impl Into<String>) -> Self {
        Self {
            queue: queue.into(),
            group: group.into(),
            partition: None,
            start: None,
            filter: None,
            concurrency: NonZeroU16::MIN,
            lease_seconds: LEASE_SECONDS_DEFAULT,
            drain: false,
            consumer_name: transport::consumer_name(),
        }
    }

    fn lease(&self) -> Duration {
        Duration::from_secs(self.lease_seconds.get().into())
    }

    /// Adds the parameters of a pop. It takes one message, so that a release or a failure affects no other.
    fn popping(&self, mut request: Request) -> Request {
        request.headers.push((CONSUMER_HEADER, self.consumer_name.clone()));
        let request = request.with("consumerGroup", &self.group).with("batch", 1);
        let mut request = request.with("leaseSeconds", self.lease_seconds);
        if let Some(filter) = &self.filter {
            request = request.with("where", filter);
        }
        match &self.start {
            None => request,
            Some(Start::Oldest) => request.with("subscriptionMode", "all"),
            Some(Start::End) => request.with("subscriptionMode", "new"),
            Some(Start::Time(time)) => request.with("subscriptionFrom", time),
        }
    }
}

/// Why a worker stopped without being asked to, or could not stop cleanly.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WorkerError {
    /// The broker refused a request for good, for example because the token has expired.
    #[error(transparent)]
    Refused(RequestError),
    /// A message was neither acknowledged nor released.
    #[error("{cause}: {message} may be redelivered")]
    #[non_exhaustive]
    Unsettled {
        /// Identifies the message.
        message: String,
        /// The last failure.
        cause: RequestError,
    },
    /// The worker cannot run jobs, for a reason that is no message's fault.
    #[error("{0}")]
    Fault(String),
}

/// Consumes a queue until it is stopped. It retries transient failures without a limit.
pub struct Worker<'a> {
    options: WorkerOptions,
    transport: &'a dyn Transport,
    control: Control,
    on_event: Box<dyn Fn(&Event<'_>) + Sync + 'a>,
    outages: Outages,
    partitions: Partitions,
    /// The slots that hold a message.
    busy: AtomicU64,
    /// The broker lacks the route that acknowledges and pops in one request.
    is_ack_separate: AtomicBool,
    has_reported_backlog: AtomicBool,
    /// The options have a filter, or the broker has said that the group has one.
    expects_filter: AtomicBool,
    /// Until then, a lease may belong to a response that never arrived.
    lost_lease_until: Mutex<Moment>,
}

impl<'a> Worker<'a> {
    /// A worker that has sent no request yet.
    pub fn new(transport: &'a dyn Transport, options: WorkerOptions) -> Self {
        Self {
            expects_filter: AtomicBool::new(options.filter.is_some()),
            options,
            transport,
            control: Control::default(),
            on_event: Box::new(|_| {}),
            outages: Outages::default(),
            partitions: Partitions::default(),
            busy: AtomicU64::new(0),
            is_ack_separate: AtomicBool::new(false),
            has_reported_backlog: AtomicBool::new(false),
            lost_lease_until: Mutex::new(Moment::PAST),
        }
    }

    /// Calls `on_event` for everything that is worth logging.
    #[must_use]
    pub fn on_event(self, on_event: impl Fn(&Event<'_>) + Sync + 'a) -> Self {
        Self { on_event: Box::new(on_event), ..self }
    }

    /// The handle that stops this worker and counts its results.
    pub fn control(&self) -> Control {
        self.control.clone()
    }

    /// Runs until the worker is stopped or has drained the backlog. Each of its threads calls `new_handler` once.
    ///
    /// # Errors
    /// The first error of a thread. The other threads finish their jobs first.
    pub fn run<H: Handler>(
        &self,
        new_handler: impl Fn() -> Result<H, String> + Sync,
    ) -> Result<(), WorkerError> {
        let first_error = Mutex::new(None);
        let fail = |error| {
            lock(&first_error).get_or_insert(error);
            self.control.stop();
        };
        let slot = || {
            let _stop = StopOnPanic(&self.control);
            let handler = new_handler().map_err(WorkerError::Fault);
            handler.and_then(|mut handler| slot::run(self, &mut handler)).unwrap_or_else(fail);
        };
        thread::scope(|scope| {
            for _ in 0..self.options.concurrency.get() {
                if let Err(error) = thread::Builder::new().spawn_scoped(scope, slot) {
                    fail(WorkerError::Fault(format!("cannot start a thread: {error}")));
                    break;
                }
            }
        });
        lock(&first_error).take().map_or(Ok(()), Err)
    }

    fn emit(&self, event: &Event<'_>) {
        (self.on_event)(event);
    }

    fn call<T: DeserializeOwned>(&self, request: &Request) -> Result<T, RequestError> {
        let response = transport::parse(&self.transport.send(request)?)?;
        self.report_success();
        Ok(response)
    }

    fn report_success(&self) {
        if self.outages.end() {
            self.emit(&Event::Recovered);
        }
    }

    /// Reports a failure that will be retried, and returns the pause before the retry.
    fn report_failure(&self, error: &RequestError) -> Duration {
        if self.outages.is_new(error) {
            self.emit(&Event::Retrying { error });
        }
        error.retry_after.unwrap_or(RETRY_PAUSE).clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX)
    }

    /// Records that a failed request may have leased a message.
    fn note_failed_pop(&self, error: &RequestError) {
        if error.is_outcome_unknown() {
            // Twice the length, because a queued request can start its lease after the connection has failed.
            *lock(&self.lost_lease_until) = Moment::now().plus(self.options.lease() * 2);
        }
    }

    fn is_idle(&self) -> bool {
        self.busy.load(SeqCst) == 0
    }
}

/// Stops the other threads if a handler panics, so that the panic reaches the caller of [`Worker::run`].
struct StopOnPanic<'a>(&'a Control);

impl Drop for StopOnPanic<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.stop();
        }
    }
}

/// No handler runs under these locks, so a panic cannot leave their data half changed.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
