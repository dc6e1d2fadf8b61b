//! Acknowledges and releases messages. Both name the lease, so they are safe to repeat.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures_util::FutureExt;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::ack_pool::{self, AckPool};
use super::commit::{self, Uncommitted};
use super::event::Event;
use super::handler::JobError;
use super::job::{Job, Message};
use super::leftovers::Leftover;
use super::line::{self, Item, Line};
use super::routes::Route;
use super::slots::Slot;
use super::{Running, next_pop};
use crate::clock::{self, Moment};
use crate::connection::Backoff;
use crate::error::Error;
use crate::push::not_json;
use crate::transport::Request;

/// How long an ack is repeated, even if its lease seems to have expired. The job's work is lost without it.
pub(super) const ACK_PATIENCE: Duration = Duration::from_mins(2);
/// One attempt may take half of the lease's length, within these limits.
const TIMEOUT_MIN: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(45);
/// The broker keeps this much of an error.
const ERROR_BYTES_MAX: usize = 8192;
/// Of an error that is repeated for each job of a batch.
const REPEATED_ERROR_BYTES_MAX: usize = 256;
/// An estimate for one such item of a request.
const REPEAT_BYTES: usize = 256 + REPEATED_ERROR_BYTES_MAX;

/// The state of a partition after an ack.
pub(super) enum Settled {
    /// Its next message may start.
    Completed,
    LeaseEnded,
    /// Its other messages must be released.
    StillLeased,
    /// The message itself must be released too.
    Unacknowledged,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AckResult {
    success: bool,
    error: Option<String>,
    dlq: bool,
    lease_released: bool,
}

/// Acknowledges a job. If that ends its lane, the request can pop for the lane's slot, and takes it.
pub(super) async fn settle(
    worker: &Arc<Running>,
    job: &Job,
    mut result: Result<(), JobError>,
    is_last: bool,
    slot: &mut Option<Slot>,
) -> Result<Settled, Error> {
    let (message, counts) = (job.message(), &worker.control.0);
    if is_last {
        job.lease().leave(job.lane());
    }
    let mut no_room = None;
    if let (Err(JobError::Failed(_)), Some(error)) = (&result, job.notes().no_room.get()) {
        result = Err(JobError::retry(commit::wait_for_room(worker, job, error)));
        no_room = Some(error.message.clone());
    }
    if result.is_ok() {
        match commit::writes(worker, job) {
            Ok(writes) if writes.is_empty() => {}
            // Boxed, because the future of every lane would otherwise have room for it.
            Ok(writes) => {
                match Box::pin(commit::complete(worker, job, writes, (is_last, slot))).await? {
                    Ok(settled) => return Ok(settled),
                    Err(Uncommitted::Outcome(outcome)) => result = Err(outcome),
                    Err(Uncommitted::Full(delay, error)) => {
                        (result, no_room) = (Err(JobError::retry(delay)), Some(error));
                    }
                }
            }
            Err(outcome) => result = Err(outcome),
        }
    }
    // Read here, because a batch that has failed gets a retry too, for its first job only.
    let is_retry = matches!(
        result,
        Err(JobError::Retry { .. } | JobError::RetryWithCause { .. } | JobError::Throttled { .. })
    );
    if let Err(JobError::Failed(error) | JobError::DeadLetter(error)) = &result
        && job.followers() > 0
    {
        worker.emit(&Event::BatchFailed { message, error });
        result =
            Err(JobError::retry(Duration::ZERO).caused_by(format!("its batch failed: {error}")));
    }
    if result.is_err() {
        job.lease().leave(job.lane());
    }
    let mut ack = Ack::new(job, &result);
    if no_room.is_some() {
        (ack.error, ack.waits_for_room) = (no_room, true);
    }
    ack.waits_for_room |= ack.delay_ms.is_some() && job.has_free_retry();
    ack.lacks_handler = is_retry && matches!(worker.options.route(job), Route::Unknown);
    if is_retry && message.is_unordered {
        ack.repeats = job.followers();
    }
    let Some(acked) = send(worker, (job, &ack), is_last || result.is_err(), slot).await? else {
        return Ok(Settled::LeaseEnded);
    };
    match &result {
        _ if !acked.success => {
            worker.emit(&Event::Unsettled { message, reason: &acked.error.unwrap_or_default() });
            return Ok(Settled::LeaseEnded);
        }
        Err(JobError::Failed(error) | JobError::DeadLetter(error)) => {
            counts.failed.fetch_add(1, SeqCst);
            worker.emit(&Event::Failed { message, error, is_dead_letter: acked.dlq });
        }
        Err(
            JobError::Retry { delay, .. }
            | JobError::RetryWithCause { delay, .. }
            | JobError::Throttled { delay, .. },
        ) if !acked.dlq => {
            counts.postponed.fetch_add(1, SeqCst);
            worker.emit(&Event::Postponed { message, delay: *delay });
            let kind = job.kind().unwrap_or_default();
            if ack.lacks_handler && worker.unknown_kinds.is_new(&Error::invalid(kind)) {
                worker.emit(&Event::UnknownKind { message, kind });
            }
        }
        Err(_) => {
            counts.failed.fetch_add(1, SeqCst);
            worker.emit(&Event::DeliveryLimitReached { message });
        }
        Ok(()) => {
            counts.completed.fetch_add(1, SeqCst);
            return Ok(Settled::Completed);
        }
    }
    if acked.dlq {
        Box::pin(commit::store_failure(worker, job, &ack.final_error())).await;
    }
    Ok(if acked.lease_released { Settled::LeaseEnded } else { Settled::StillLeased })
}

/// Sends an ack until it gets through; `None` if it is given up.
async fn send(
    worker: &Arc<Running>,
    (job, ack): (&Job, &Ack),
    mut may_pop: bool,
    slot: &mut Option<Slot>,
) -> Result<Option<AckResult>, Error> {
    let mut retries = Retries::new(worker, job, ACK_PATIENCE);
    loop {
        if worker.connection.ready().now_or_never().is_none() {
            Box::pin(retries.ready()).await;
        }
        // Only the first attempt pops, because each repetition could lease more.
        match line::submit(worker, ack.clone(), slot, std::mem::take(&mut may_pop)).await {
            Ok(acked) => return Ok(Some(acked)),
            Err(error) if Box::pin(retries.again(&error)).await? => {}
            Err(_) => return Ok(None),
        }
    }
}

/// Acknowledges a message that was cancelled in the broker, without its writes. Returns whether the next one may start.
pub(super) async fn pass_cancelled(
    worker: &Arc<Running>,
    job: &Job,
    is_last: bool,
    slot: &mut Option<Slot>,
) -> bool {
    worker.emit(&Event::Cancelled { message: job.message() });
    if is_last {
        job.lease().leave(job.lane());
    }
    let acked = send(worker, (job, &Ack::new(job, &Ok(()))), is_last, slot).await;
    acked.map_err(|error| worker.fail(error)).is_ok_and(|acked| acked.is_some_and(|it| it.success))
}

/// Names a message in a release.
fn place(message: &Message) -> serde_json::Value {
    json!({"partitionId": message.partition_id, "offset": message.offset})
}

/// The field `started` of a release.
fn started<'l>(leftovers: impl Iterator<Item = &'l Leftover>) -> Vec<serde_json::Value> {
    leftovers.filter(|it| it.is_interrupted).map(|it| place(it.job.last().message())).collect()
}

/// Ends the lease of these jobs. Returns whether the broker has confirmed that.
pub(super) async fn release(worker: &Running, leftovers: &[&Leftover]) -> Result<bool, Error> {
    let Some(Leftover { job: first, .. }) = leftovers.first() else { return Ok(false) };
    let mut retries = Retries::new(worker, first, Duration::ZERO);
    let body = json!({"started": started(leftovers.iter().copied())});
    let request = Request::post(&["lease", &first.lease().id, "release"]).json(&body);
    loop {
        retries.ready().await;
        match worker.attempt(&request, attempt_timeout(worker)).await {
            Ok(Released { released }) => {
                worker.control.0.released.fetch_add(released, SeqCst);
                return Ok(released > 0);
            }
            Err(error) if retries.again(&error).await? => {}
            Err(_) => return Ok(false),
        }
    }
}

/// Releases only the lanes of these jobs. Returns whether the broker has confirmed that.
pub(super) async fn release_partitions(worker: &Running, leftovers: &[Leftover]) -> bool {
    let Some(lease) = leftovers.first().map(|it| &it.job.lease().id) else { return false };
    let messages = || leftovers.iter().map(|it| it.job.message());
    let ids: Vec<_> = messages().filter(|it| !it.is_separate).map(|it| &it.partition_id).collect();
    let jobs: Vec<_> = messages().filter(|it| it.is_separate).map(place).collect();
    let started = started(leftovers.iter());
    // A broker of 0.9.0 has no separate jobs, and would warn about the field.
    let body = if jobs.is_empty() {
        json!({"partitionIds": ids, "started": started})
    } else {
        json!({"partitionIds": ids, "jobs": jobs, "started": started})
    };
    let request = Request::post(&["lease", lease, "release-partitions"]).json(&body);
    let mut backoff = Backoff::default();
    loop {
        match worker.attempt(&request, attempt_timeout(worker)).await {
            Ok(Released { released }) => {
                worker.control.0.released.fetch_add(released, SeqCst);
                return true;
            }
            Err(error) => {
                worker.report_failure(&error);
                if !error.is_transient() {
                    return false;
                }
                sleep(backoff.pause(&worker.connection, &error)).await;
            }
        }
    }
}

#[derive(Deserialize)]
struct Released {
    released: u64,
}

/// Decides how long the ack or release of a job is repeated: while the lease may be live, and for at least `patience`
/// unless the worker is stopping.
pub(super) struct Retries<'a> {
    worker: &'a Running,
    job: &'a Job,
    began: Moment,
    patience: Duration,
    backoff: Backoff,
}

impl<'a> Retries<'a> {
    pub(super) fn new(worker: &'a Running, job: &'a Job, patience: Duration) -> Self {
        Self { worker, job, began: Moment::now(), patience, backoff: Backoff::default() }
    }

    /// Waits for a `Retry-After`, but not so long that the lease expires.
    pub(super) async fn ready(&self) {
        tokio::select! {
            biased;
            () = self.worker.connection.ready() => {}
            () = self.worker.control.aborted() => {}
            () = sleep(self.worker.options.lease / 4) => {}
        }
    }

    /// Pauses after a failure. Returns `false` if it gives up and the worker can continue.
    pub(super) async fn again(&mut self, error: &Error) -> Result<bool, Error> {
        let (worker, message) = (self.worker, self.job.message());
        let (control, length) = (&worker.control, worker.options.lease);
        // Other partitions can keep the lease alive, and must not delay a stop without a limit.
        let is_stop_due = control.is_stopping() && self.began.plus(length).has_passed();
        let is_expired = self.job.lease().expiry().has_passed() || is_stop_due;
        let must_stop = control.is_aborted() || (is_expired && control.is_stopping());
        if !error.is_transient() || (must_stop && worker.options.strict_stop) {
            return Err(error
                .clone()
                .with_message(format!("{error}: {message} may be redelivered")));
        }
        if must_stop || (is_expired && self.began.plus(self.patience).has_passed()) {
            worker.emit(&Event::Unsettled { message, reason: &error.message });
            return Ok(false);
        }
        worker.report_failure(error);
        let pause = self.backoff.pause(&worker.connection, error).min(length / 4);
        drop(timeout(pause, control.aborted()).await);
        Ok(true)
    }
}

pub(super) fn attempt_timeout(worker: &Running) -> Duration {
    (worker.options.lease / 2)
        .clamp(TIMEOUT_MIN, TIMEOUT_MAX)
        .min(worker.connection.options.timeout)
}

/// One acknowledgment of a request.
#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they are the fields of the API")]
pub(super) struct Ack {
    job: Job,
    status: &'static str,
    error: Option<String>,
    delay_ms: Option<u64>,
    delays_key: bool,
    waits_for_room: bool,
    backs_off: bool,
    lacks_handler: bool,
    /// How many further jobs of its batch get the same retry. The broker delays an unordered job
    /// only if an ack names it (rule W17).
    repeats: usize,
}

impl Ack {
    pub(super) fn new(job: &Job, result: &Result<(), JobError>) -> Self {
        let plain = |status| Self {
            job: if result.is_ok() { job.last() } else { job.clone() },
            status,
            error: None,
            delay_ms: None,
            delays_key: false,
            waits_for_room: false,
            backs_off: false,
            lacks_handler: false,
            repeats: 0,
        };
        let cut = |error: &str| Some(shorten(error, ERROR_BYTES_MAX));
        match result {
            Ok(()) => plain("completed"),
            Err(JobError::Failed(error)) => Self { error: cut(error), ..plain("failed") },
            Err(JobError::DeadLetter(error)) => Self { error: cut(error), ..plain("dlq") },
            Err(JobError::Retry { delay, whole_key }) => Self {
                delay_ms: Some(clock::millis(*delay)),
                delays_key: *whole_key,
                ..plain("retry")
            },
            Err(JobError::RetryWithCause { delay, whole_key, cause }) => Self {
                error: cut(cause),
                delay_ms: Some(clock::millis(*delay)),
                delays_key: *whole_key,
                ..plain("retry")
            },
            Err(JobError::Throttled { delay, cause }) => Self {
                error: cut(cause),
                delay_ms: Some(clock::millis(*delay)),
                backs_off: true,
                ..plain("retry")
            },
            Err(_) => plain("retry"),
        }
    }

    /// The acks of the further jobs.
    fn repeated(&self) -> impl Iterator<Item = Self> {
        let jobs = if self.repeats == 0 { Vec::new() } else { self.job.with_followers() };
        jobs.into_iter().skip(1).map(|job| {
            let error = self.error.as_deref().map(|it| shorten(it, REPEATED_ERROR_BYTES_MAX));
            Self { job, error, repeats: 0, ..*self }
        })
    }

    /// The error of a job that this ack has made a dead letter.
    fn final_error(&self) -> String {
        let limit = "the message has reached maxDeliveries";
        match &self.error {
            Some(error) if self.status == "retry" => format!("{limit}; last error: {error}"),
            Some(error) => error.clone(),
            None => limit.to_owned(),
        }
    }
}

fn shorten(error: &str, bytes_max: usize) -> String {
    error.split_at(error.floor_char_boundary(bytes_max)).0.to_owned()
}

impl Serialize for Ack {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (message, mut fields) = (self.job.message(), serializer.serialize_map(None)?);
        fields.serialize_entry("transactionId", &message.transaction_id)?;
        fields.serialize_entry("partitionId", &message.partition_id)?;
        fields.serialize_entry("leaseId", &message.lease_id)?;
        fields.serialize_entry("status", self.status)?;
        if let Some(error) = &self.error {
            fields.serialize_entry("error", error)?;
        }
        if let Some(delay) = &self.delay_ms {
            fields.serialize_entry("delayMs", delay)?;
        }
        if self.delays_key {
            fields.serialize_entry("delayKey", &true)?;
        }
        if self.waits_for_room {
            fields.serialize_entry("waitingForRoom", &true)?;
        }
        if self.backs_off {
            fields.serialize_entry("withBackoff", &true)?;
        }
        if self.lacks_handler {
            fields.serialize_entry("unknownKind", self.job.kind().unwrap_or_default())?;
        }
        if message.waited_us > 0 {
            fields.serialize_entry("waitedMicros", &message.waited_us)?;
        }
        fields.end()
    }
}

impl Item for Ack {
    type Outcome = AckResult;
    const COUNT_MAX: usize = usize::MAX;

    fn line(worker: &Running) -> &Line<Self> {
        &worker.acks
    }

    fn pool(worker: &Running) -> Option<&AckPool> {
        ack_pool::is_open(&worker.connection).then_some(&worker.connection.acks)
    }

    fn bytes(&self) -> usize {
        self.error.as_ref().map_or(0, String::len) + self.repeats * REPEAT_BYTES
    }

    async fn send(
        worker: &Arc<Running>,
        acks: &[Self],
        slots: &mut Vec<Slot>,
    ) -> Vec<Result<AckResult, Error>> {
        let pass = next_pop::pass(worker, slots);
        let pops = pass.is_some();
        let response = match body(worker, acks) {
            Ok(body) if pops => {
                let is_complete = |results: &Vec<AckResult>| results.len() == item_count(acks);
                next_pop::send(worker, (&["ack"], body), (slots, acks.len()), is_complete).await
            }
            Ok(body) => send_body(worker, body, item_count(acks)).await,
            Err(error) => Err(error),
        };
        drop(pass);
        let mut results = Vec::new();
        match response {
            Ok(all) => results.extend(all.into_iter().take(acks.len()).map(Ok)),
            // The pop or one of the acks is at fault, and the others must not be lost with it.
            Err(error) if error.is_about_content() && (pops || acks.len() > 1) => {
                for ack in acks.chunks(1) {
                    results.push(ack_alone(worker, ack).await.map(|mut one| one.remove(0)));
                }
            }
            Err(error) => results.resize_with(acks.len(), || Err(error.clone())),
        }
        results
    }
}

pub(super) fn item_count(acks: &[Ack]) -> usize {
    acks.iter().map(|ack| 1 + ack.repeats).sum()
}

/// The repeats go last, and their results are not read: they share the lease of their ack.
pub(super) fn fields<'a>(worker: &'a Running, acks: &'a [Ack]) -> impl Serialize {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Body<'a> {
        acknowledgments: Vec<Cow<'a, Ack>>,
        consumer_group: &'a str,
    }
    let repeats = acks.iter().flat_map(Ack::repeated).map(Cow::Owned);
    let acknowledgments = acks.iter().map(Cow::Borrowed).chain(repeats).collect();
    Body { acknowledgments, consumer_group: &worker.options.group }
}

fn body(worker: &Running, acks: &[Ack]) -> Result<String, Error> {
    serde_json::to_string(&fields(worker, acks)).map_err(|error| not_json(&error))
}

/// Returns one result for each ack, and then those of the repeats.
async fn ack_alone(worker: &Running, acks: &[Ack]) -> Result<Vec<AckResult>, Error> {
    send_body(worker, body(worker, acks)?, item_count(acks)).await
}

async fn send_body(worker: &Running, body: String, count: usize) -> Result<Vec<AckResult>, Error> {
    let request = Request::post(&["ack", "batch"]).text(body);
    let is_complete = |results: &Vec<AckResult>| results.len() == count;
    worker.attempt_expecting(&request, attempt_timeout(worker), is_complete).await
}
