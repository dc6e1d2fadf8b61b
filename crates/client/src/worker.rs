//! The worker: pops messages, runs a handler for each, and acknowledges them.
//!
//! ```text
//!   poll     one task: long-polls for the free slots
//!   lease    a task for each pop: renews its lease, and releases what is left
//!   lane     a task for each partition of a lease: holds a slot, and runs its messages in order
//!   line     sends the lanes' acks or commits in shared requests, which also pop for the slots that they free
//!   ack_pool one task for all of a client's workers: lets their lines of acks share requests
//!   slots    bounds the running handlers, and leases ahead for short jobs
//!   pop_keys gives back the pops whose responses were lost
//!   cancels  one task for all of a client's workers: asks which long jobs have been cancelled
//!   stop     one task: waits for the others, and enforces the stop timeout
//! ```
//!
//! These tasks run on the library's own runtime. Only `invoke` and `handover` start tasks on the application's.

mod ack_parts;
pub(crate) mod ack_pool;
pub(crate) mod cancels;
mod claims;
mod commit;
pub(crate) mod control;
mod drain;
pub(crate) mod event;
mod gate;
pub(crate) mod handler;
mod handover;
mod invoke;
pub(crate) mod job;
mod lane;
pub(crate) mod lease;
mod leftovers;
mod line;
pub(crate) mod locks;
mod next_pop;
pub(crate) mod notes;
mod pipeline;
mod poll;
mod pop_keys;
pub(crate) mod progress;
mod refusals;
pub(crate) mod routes;
mod serve;
mod settle;
mod slots;
mod stop;

use std::pin::pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::client::Client;
use crate::clock::{self, Moment};
use crate::connection::Connection;
use crate::error::{Error, ErrorKind};
use crate::lock;
use crate::transaction::commits::Commits;
use crate::transport::{self, Request};
use control::Control;
use event::{Event, Outages};
use handler::{Handler, JobError};
use job::Job;

/// The longest lease that the API grants.
const LEASE_MAX: Duration = Duration::from_secs(i32::MAX as u64);
const BATCH_PREFETCH: u16 = 100;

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
    /// The broker decides.
    BrokerDefault,
}

#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
struct Options {
    queue: String,
    group: String,
    partition: Option<String>,
    /// `None` starts at the oldest message, unless the group's name looks misspelt.
    start: Option<Start>,
    filter: Option<String>,
    concurrency: u16,
    prefetch: Option<u16>,
    style: Style,
    lease: Duration,
    poll_timeout: Duration,
    stop_timeout: Option<Duration>,
    time_limit: Option<Duration>,
    result_ttl: Option<Duration>,
    drain: bool,
    strict_stop: bool,
    spare_leases: bool,
    consumer_name: String,
    kinds: Vec<routes::KindHandler>,
    skipped: Vec<String>,
    has_plain_handler: bool,
}

/// How the messages of one partition follow each other.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    AfterAck,
    Pipelined,
    Batch,
}

impl Options {
    fn prefetch(&self) -> u16 {
        self.prefetch.unwrap_or(if self.style == Style::AfterAck { 1 } else { BATCH_PREFETCH })
    }
}

type OnEvent = Arc<dyn Fn(&Event<'_>) + Send + Sync>;

/// Consumes a queue for a group. It retries transient failures without a limit.
#[must_use = "a worker does nothing until it is run"]
pub struct Worker {
    options: Options,
    connection: Arc<Connection>,
    commits: Arc<Commits>,
    handler: Arc<dyn Handler>,
    control: Control,
    on_event: OnEvent,
}

impl Client {
    /// A worker that calls `handler` for each message. The handler is usually a closure: `async |job: Job| Ok(())`.
    pub fn worker(
        &self,
        queue: impl Into<String>,
        group: impl Into<String>,
        handler: impl Handler,
    ) -> Worker {
        Worker {
            options: Options {
                queue: queue.into(),
                group: group.into(),
                partition: None,
                start: None,
                filter: None,
                concurrency: 1,
                prefetch: None,
                style: Style::AfterAck,
                lease: Duration::from_secs(30),
                poll_timeout: Duration::from_secs(3),
                stop_timeout: None,
                time_limit: None,
                result_ttl: None,
                drain: false,
                strict_stop: false,
                spare_leases: true,
                consumer_name: transport::consumer_name(),
                kinds: Vec::new(),
                skipped: Vec::new(),
                has_plain_handler: true,
            },
            connection: Arc::clone(&self.connection),
            commits: Arc::clone(&self.commits),
            handler: Arc::new(handler),
            control: Control::default(),
            on_event: Arc::new(event::log),
        }
    }

    /// A worker whose handler takes up to [`Worker::prefetch`] consecutive jobs of one partition.
    ///
    /// They are completed together, with their writes. After a failure they are delivered again one at a time.
    pub fn batch_worker<R>(
        &self,
        queue: impl Into<String>,
        group: impl Into<String>,
        handler: impl Fn(Vec<Job>) -> R + Send + Sync + 'static,
    ) -> Worker
    where
        R: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let mut worker = self.worker(queue, group, move |job: Job| handler(job.with_followers()));
        worker.options.style = Style::Batch;
        worker
    }
}

impl Worker {
    /// The maximum number of jobs at a time. An ordered partition runs one. The default is 1.
    pub fn concurrency(mut self, concurrency: u16) -> Self {
        self.options.concurrency = concurrency;
        self
    }

    /// How many messages of a partition one pop takes. The default is 1, or 100 with [`Worker::pipeline_acks`] and for a batch
    /// worker.
    pub fn prefetch(mut self, prefetch: u16) -> Self {
        self.options.prefetch = Some(prefetch);
        self
    }

    /// Starts the next message of a partition before the previous one's ack. A crash then also repeats the messages that
    /// were completed in about the last 250 ms. A batch worker has no acks to pipeline.
    pub fn pipeline_acks(mut self) -> Self {
        if self.options.style == Style::AfterAck {
            self.options.style = Style::Pipelined;
        }
        self
    }

    /// Whether a worker with short jobs and a prefetch of 1 leases a few more than it runs. A crash
    /// repeats those too. The default is `true`.
    pub fn spare_leases(mut self, is_enabled: bool) -> Self {
        self.options.spare_leases = is_enabled;
        self
    }

    /// The length of a lease, rounded up to seconds. It is renewed while its jobs run. The default is 30 seconds.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.options.lease = Duration::from_secs(clock::seconds(lease)).min(LEASE_MAX);
        self
    }

    /// Cancels a handler after this time. It then has the same time again, but at most 5 seconds, before its future is
    /// dropped. Its message fails either way. By default there is no limit.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.options.time_limit = Some(limit);
        self
    }

    /// The longest time for which a poll waits for messages. The default is 3 seconds.
    ///
    /// Longer polls cost less CPU when idle, but a frozen node is noticed later. Keep it below the
    /// read timeout of any proxy. A poll is also limited by the lease and the client's timeout.
    pub fn poll_timeout(mut self, timeout: Duration) -> Self {
        self.options.poll_timeout = timeout;
        self
    }

    /// Cancels the handlers that still run this long after a stop, and drops their futures 2
    /// seconds later. Unless they succeed, their messages are released without counting an attempt.
    ///
    /// The worker returns at most 4 seconds after the timeout. A handler that blocks its thread
    /// until then keeps its lease until that expires. By default a stop waits for all handlers.
    pub fn stop_timeout(mut self, timeout: Duration) -> Self {
        self.options.stop_timeout = Some(timeout);
        self
    }

    /// Stores the result of each job for this time, for [`Client::result`]: the value of
    /// [`Job::set_result`](job::Job::set_result), or the error of a dead letter.
    pub fn result_ttl(mut self, ttl: Duration) -> Self {
        self.options.result_ttl = Some(ttl);
        self
    }

    /// Consumes only this partition.
    pub fn partition(mut self, partition: impl Into<String>) -> Self {
        self.options.partition = Some(partition.into());
        self
    }

    /// Where the group starts if it is new. The default is [`Start::Oldest`].
    ///
    /// Without this call, the worker refuses to create a group that looks like a misspelling of one
    /// with finished jobs.
    pub fn start(mut self, start: Start) -> Self {
        self.options.start = Some(start);
        self
    }

    /// The filter that the group must have, as text or as a JSON list. It is stored if the group is new.
    pub fn filter(mut self, filter: impl Into<String>) -> Self {
        self.options.filter = Some(filter.into());
        self
    }

    /// Returns when the backlog is processed, except for partitions that other consumers have leased.
    pub fn drain(mut self) -> Self {
        self.options.drain = true;
        self
    }

    /// Ends with an error if an ack or a release does not get through during a stop. By default that is only an
    /// [`Event::Unsettled`].
    pub fn strict_stop(mut self) -> Self {
        self.options.strict_stop = true;
        self
    }

    /// The name that the broker shows as the holder of a lease. The default is `HOSTNAME:PID`.
    pub fn consumer_name(mut self, name: impl Into<String>) -> Self {
        self.options.consumer_name = name.into();
        self
    }

    /// Calls `on_event` instead of logging with `tracing`. It runs on the thread that renews leases, so it must not
    /// block.
    pub fn on_event(self, on_event: impl Fn(&Event<'_>) + Send + Sync + 'static) -> Self {
        Self { on_event: Arc::new(on_event), ..self }
    }

    /// The handle that stops this worker and counts its results.
    pub fn control(&self) -> Control {
        self.control.clone()
    }

    /// Runs until the worker is stopped or has drained the backlog. After an error, running jobs finish first.
    ///
    /// If the future is dropped, the worker stops gracefully in the background.
    pub async fn run(self) -> Result<(), Error> {
        let options = &self.options;
        if options.concurrency == 0 || options.prefetch() == 0 || options.lease.is_zero() {
            return Err(Error::invalid("concurrency, prefetch and lease must be above 0"));
        }
        if [options.time_limit, options.result_ttl].contains(&Some(Duration::ZERO)) {
            return Err(Error::invalid("time_limit and result_ttl must be above 0"));
        }
        if options.poll_timeout < Duration::from_millis(1) {
            return Err(Error::invalid("poll_timeout must be at least 1 ms"));
        }
        if options.style == Style::Batch && options.result_ttl.is_some() {
            return Err(Error::invalid("a batch worker stores no results: remove result_ttl"));
        }
        let queues = options.queues()?;
        if queues.iter().any(|(queue, group)| queue.is_empty() || group.is_empty()) {
            return Err(Error::invalid("the queue and the group must not be empty"));
        }
        let background = self.connection.background()?;
        let _stop = StopOnDrop(self.control());
        // They share the control, so a failure in one queue stops the others.
        let runs = queues.into_iter().map(|(queue, group)| {
            let worker = Arc::new(Running::new(&self, queue, group));
            let task = background.spawn(stop::supervise(Arc::clone(&worker)));
            async move {
                if let Err(error) = task.await {
                    worker.fail(Error::new(ErrorKind::Other, error.to_string()));
                }
                lock(&worker.error).take().map_or(Ok(()), Err)
            }
        });
        let runs = join_all(runs);
        runs.await.into_iter().collect()
    }

    /// As [`Worker::run`], and stops gracefully when `stop` resolves, for example `tokio::signal::ctrl_c()`.
    pub async fn run_until(self, stop: impl Future) -> Result<(), Error> {
        let control = self.control();
        let mut run = pin!(self.run());
        tokio::select! {
            result = &mut run => return result,
            _ = stop => control.stop(),
        }
        run.await
    }
}

struct StopOnDrop(Control);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// What the tasks of a worker share.
struct Running {
    options: Options,
    connection: Arc<Connection>,
    handler: Arc<dyn Handler>,
    control: Control,
    on_event: OnEvent,
    source: Arc<notes::Source>,
    /// The runtime of the handlers.
    application: Handle,
    handover: handover::Handover,
    outages: Outages,
    unknown_kinds: Outages,
    gate: gate::Gate,
    refusals: Mutex<refusals::Refusals>,
    slots: Arc<slots::Slots>,
    /// The number of leases that have a task.
    leases: watch::Sender<usize>,
    partitions: claims::Partitions,
    lost_pops: pop_keys::LostPops,
    /// Set when the worker waits for nothing more.
    has_given_up: watch::Sender<bool>,
    acks: line::Line<settle::Ack>,
    commits: line::Line<commit::Commit>,
    has_reported_backlog: AtomicBool,
    /// The options have a filter, or the broker has said that the group has one.
    expects_filter: AtomicBool,
    /// Until then, a lease may belong to a response that never arrived.
    lost_lease_until: Mutex<Moment>,
    error: Mutex<Option<Error>>,
}

impl Running {
    fn new(worker: &Worker, queue: &str, group: &str) -> Self {
        let Worker { options, connection, commits, handler, control, on_event } = worker;
        let source = notes::Source {
            connection: Arc::clone(connection),
            commits: Arc::clone(commits),
            queue: queue.to_owned(),
            is_batch: options.style == Style::Batch,
        };
        Self {
            slots: slots::Slots::new(options.concurrency),
            expects_filter: AtomicBool::new(options.filter.is_some()),
            options: Options {
                queue: queue.to_owned(),
                group: group.to_owned(),
                ..options.clone()
            },
            connection: Arc::clone(connection),
            handler: Arc::clone(handler),
            control: control.clone(),
            on_event: Arc::clone(on_event),
            source: Arc::new(source),
            application: Handle::current(),
            handover: handover::Handover::default(),
            outages: Outages::default(),
            unknown_kinds: Outages::default(),
            gate: gate::Gate::default(),
            refusals: Mutex::default(),
            leases: watch::Sender::new(0),
            partitions: claims::Partitions::default(),
            lost_pops: pop_keys::LostPops::default(),
            has_given_up: watch::Sender::new(false),
            acks: line::Line::default(),
            commits: line::Line::default(),
            has_reported_backlog: AtomicBool::new(false),
            lost_lease_until: Mutex::new(Moment::PAST),
            error: Mutex::default(),
        }
    }

    /// Stops the worker. The first error is its result.
    fn fail(&self, error: Error) {
        lock(&self.error).get_or_insert(error);
        self.control.stop();
    }

    fn emit(&self, event: &Event<'_>) {
        (self.on_event)(event);
    }

    async fn attempt<T: DeserializeOwned>(
        &self,
        request: &Request,
        timeout: Duration,
    ) -> Result<T, Error> {
        self.attempt_expecting(request, timeout, |_| true).await
    }

    async fn attempt_expecting<T: DeserializeOwned>(
        &self,
        request: &Request,
        timeout: Duration,
        is_expected: impl Fn(&T) -> bool,
    ) -> Result<T, Error> {
        let response = self.connection.attempt(request, timeout, is_expected).await?;
        self.report_success();
        Ok(response)
    }

    /// Reports the end of an outage, if there was one.
    fn report_success(&self) {
        if self.outages.end() {
            self.emit(&Event::Recovered);
        }
    }

    /// Reports a failure that will be retried.
    fn report_failure(&self, error: &Error) {
        if self.outages.is_new(error) {
            self.emit(&Event::Retrying { error });
        }
    }

    fn is_idle(&self) -> bool {
        *self.leases.borrow() == 0 && self.lost_pops.is_empty()
    }
}

async fn wait_for<T>(value: &watch::Sender<T>, is_met: impl FnMut(&T) -> bool) {
    // It fails only if the sender is gone.
    drop(value.subscribe().wait_for(is_met).await);
}
