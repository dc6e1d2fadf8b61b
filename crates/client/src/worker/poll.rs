//! The long poll, and the parameters and response of every pop.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::gate::Pass;
use super::job::Message;
use super::pop_keys::{self, PopKey};
use super::slots::Slot;
use super::{Event, Running, Start, drain, invoke, lane, stop};
use crate::clock::Moment;
use crate::connection::Backoff;
use crate::error::{Error, ErrorKind};
use crate::transport::{CONSUMER_HEADER, POLL_ID_HEADER, Request};

/// The least length of a long poll, unless the option `poll_timeout` is lower.
const POLL: Duration = Duration::from_secs(1);
/// Below the usual timeouts of proxies.
const POLL_MAX: Duration = Duration::from_secs(20);
/// An end is repeated, because a new leader does not know of it.
const END_INTERVAL: Duration = Duration::from_millis(250);
/// An end that a proxy has passed to a frozen node must not hold up the next one.
const END_TIMEOUT: Duration = Duration::from_secs(2);
/// A stopping worker releases the key of a poll that has no response after this time.
const RELEASE_AFTER: Duration = Duration::from_secs(1);
/// The broker may exceed a poll's length by this much while it waits for a leader.
const ALLOWANCE: Duration = Duration::from_millis(1500);
/// For a draining worker, an empty poll may be the last. Empty polls are never more frequent than this.
const POLL_MIN: Duration = Duration::from_millis(100);
/// The API's limits for one pop.
pub(super) const PARTITIONS_MAX: usize = 64;
const MESSAGES_MAX: usize = 10_000;
const CHECK_GROUP_HEADER: &str = "queen-check-group";
/// Lets a pop take an unordered partition that other leases hold.
pub(super) const UNORDERED_HEADER: &str = "x-queen-unordered";
/// Lets it take several jobs of a line, each of which needs its own ack.
pub(super) const SEPARATE_JOBS_HEADER: &str = "queen-separate-jobs";
const SPARE_LEASES_HEADER: &str = "queen-spare-leases";

#[derive(Debug, Default, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the response")]
pub(super) struct Popped {
    pub(super) messages: Vec<Message>,
    #[serde(default)]
    pub(super) filtered: bool,
    /// Its only partition starts with a message that may have ended the process of an earlier consumer.
    #[serde(default)]
    pub(super) suspect: bool,
    #[serde(default, rename = "spareLeases")]
    pub(super) allows_spares: bool,
    #[serde(rename = "startWithinMs")]
    pub(super) start_within_ms: Option<u64>,
    /// The group's filter has not seen every message, so its lag may be incomplete.
    #[serde(default)]
    scanning: bool,
}

/// Polls until the worker is stopping or has drained the backlog.
pub(super) async fn run(worker: Arc<Running>) {
    let mut backoff = Backoff::default();
    loop {
        let ready = tokio::select! {
            biased;
            () = worker.control.stopping() => return,
            ready = ready(&worker) => ready,
        };
        let (slots, pass) = match ready {
            Ok(ready) => ready,
            Err(reason) => return worker.fail(Error::new(ErrorKind::Other, reason)),
        };
        let polled = poll(&worker, slots, pass).await;
        worker.slots.end_poll();
        let pause = match polled {
            Ok(None) => return,
            Ok(Some(pause)) => {
                backoff = Backoff::default();
                pause
            }
            Err(error) if error.is_transient() => {
                worker.report_failure(&error);
                backoff.pause(&worker.connection, &error)
            }
            Err(error) => return worker.fail(error),
        };
        if !pause.is_zero() && timeout(pause, worker.control.stopping()).await.is_ok() {
            return;
        }
    }
}

/// Waits until a pop may be sent, and takes the free slots. The error is that of the handler's check.
async fn ready(worker: &Arc<Running>) -> Result<(Vec<Slot>, Pass), String> {
    worker.slots.wait_for_room().await;
    worker.connection.ready().await;
    invoke::check(worker).await?;
    let pass = worker.gate.pass().await;
    Ok((worker.slots.begin_poll(partitions_max(worker)), pass))
}

/// Returns the pause before the next poll, or `None` if there is none.
async fn poll(
    worker: &Arc<Running>,
    mut slots: Vec<Slot>,
    pass: Pass,
) -> Result<Option<Duration>, Error> {
    let options = &worker.options;
    let mut path = vec!["pop", "queue", &options.queue];
    path.extend(options.partition.iter().flat_map(|name| ["partition", name.as_str()]));
    let attempt_timeout = worker.connection.options.timeout;
    let can_end = !options.drain;
    let short = if options.drain { POLL_MIN } else { POLL };
    // A longer poll gets no more time, so that a frozen node is left as soon (rule W21).
    let limit = short.saturating_add(attempt_timeout);
    let long = (options.lease / 10 * 3).min(attempt_timeout.saturating_sub(POLL));
    let wait = if can_end { long.clamp(POLL, POLL_MAX) } else { short };
    let wait = wait.min(options.poll_timeout);
    let request = popping(worker, Request::get(&path), slots.len());
    let mut request = request.with("wait", true).with("timeout", wait.as_millis());
    let id = uuid::Uuid::now_v7().to_string();
    if can_end {
        request.headers.push((POLL_ID_HEADER, id.clone()));
    }
    request.poll_length = wait;
    let key = PopKey::add_to(&mut request);
    let requested = Moment::now();
    let due = requested.plus(wait + ALLOWANCE);
    let popped = tokio::select! {
        biased;
        popped = worker.attempt::<Option<Popped>>(&request, limit) => popped,
        never = end_when_unwanted(worker, &id), if can_end => match never {},
        () = leave_at_stop(worker, &key, due) => return Ok(None),
    };
    let popped = match popped {
        Ok(popped) => popped.unwrap_or_default(),
        Err(error)
            if worker.control.is_stopping()
                && error.may_have_taken_effect
                && error.status.is_none() =>
        {
            let limit = stop_limit(worker, due).min(Moment::now().plus(stop::SETTLE_TIME));
            let released = timeout(limit.remaining(), give_back(worker, &key));
            if stop::unless_given_up(worker, pin!(released)).await != Some(Ok(true)) {
                worker.emit(&Event::PollAbandoned { error: &error });
            }
            return Ok(None);
        }
        Err(error) => {
            key.failed(worker, &error);
            if !pop_keys::is_outcome_unknown(&error) {
                return Err(error);
            }
            return Ok(Some(requested.plus(POLL_MIN).remaining()));
        }
    };
    let (is_empty, is_scanning) = (popped.messages.is_empty(), popped.scanning);
    lane::start(worker, popped, requested, &mut slots);
    drop((slots, pass));
    if !is_empty {
        return Ok(Some(Duration::ZERO));
    }
    let mut pause = Duration::ZERO;
    if options.drain && !is_scanning {
        match drain::check(worker).await? {
            drain::Backlog::Empty => return Ok(None),
            drain::Backlog::CheckAgainAfter(time) => pause = time,
        }
    }
    Ok(Some(pause.max(requested.plus(POLL_MIN).remaining())))
}

/// Runs beside a poll, and returns when a stopping worker no longer waits for its response.
async fn leave_at_stop(worker: &Running, key: &PopKey, due: Moment) {
    worker.control.stopping().await;
    let released = async {
        sleep(RELEASE_AFTER).await;
        give_back(worker, key).await
    };
    tokio::select! {
        biased;
        true = released => return,
        () = sleep(stop_limit(worker, due).remaining()) => {}
        () = stop::given_up(worker) => {}
    }
    let error = Error::no_response("the broker has not responded");
    worker.emit(&Event::PollAbandoned { error: &error });
}

/// Until when a stopping worker waits for a poll whose response is `due`.
fn stop_limit(worker: &Running, due: Moment) -> Moment {
    due.max(worker.control.stopped_at().plus(stop::SETTLE_TIME))
}

/// Returns whether the broker has confirmed that the poll holds nothing.
async fn give_back(worker: &Running, key: &PopKey) -> bool {
    let count = |released| worker.control.0.released.fetch_add(released, Ordering::SeqCst);
    key.release(worker).await.map(count).is_ok()
}

/// Runs beside a poll, until that has its response.
async fn end_when_unwanted(worker: &Arc<Running>, id: &str) -> Infallible {
    tokio::select! {
        () = worker.control.stopping() => {}
        () = worker.gate.closed() => {}
        () = handler_unready(worker) => {}
    }
    let options = &worker.options;
    let request = Request::post(&["polls", "end"]).json(&json!({
        "pollId": id,
        "queue": options.queue,
        "partition": options.partition,
        "consumerGroup": options.group,
    }));
    let limit = worker.connection.options.timeout.min(END_TIMEOUT);
    loop {
        worker.connection.ready().await;
        if let Err(error) = worker.attempt::<()>(&request, limit).await {
            worker.report_failure(&error);
        }
        sleep(END_INTERVAL).await;
    }
}

/// Returns once the handler's check fails, or the application's runtime is blocked.
async fn handler_unready(worker: &Arc<Running>) {
    loop {
        sleep(POLL).await;
        match timeout(POLL, invoke::check(worker)).await {
            Ok(Ok(())) => {}
            Ok(Err(reason)) => return worker.fail(Error::new(ErrorKind::Other, reason)),
            Err(_) => return,
        }
    }
}

fn partitions_max(worker: &Running) -> usize {
    match worker.options.partition {
        Some(_) => 1,
        None => worker.connection.options.batch_size.min(PARTITIONS_MAX),
    }
}

/// Whether the worker's pops ask for spare leases.
pub(super) fn takes_spares(worker: &Running) -> bool {
    let options = &worker.options;
    options.spare_leases && options.partition.is_none() && options.prefetch() == 1
}

/// Whether each unordered job of the worker's pops is a lane of its own (rule W34).
pub(super) fn separates_jobs(worker: &Running) -> bool {
    worker.options.prefetch() == 1
}

/// Adds the parameters of a pop for this many slots.
pub(super) fn popping(worker: &Running, mut request: Request, slots: usize) -> Request {
    let (options, partitions) = (&worker.options, slots.min(partitions_max(worker)));
    request.headers.push((CONSUMER_HEADER, options.consumer_name.clone()));
    request.headers.push((UNORDERED_HEADER, "true".to_owned()));
    if separates_jobs(worker) {
        request.headers.push((SEPARATE_JOBS_HEADER, "true".to_owned()));
    }
    if options.start.is_none() {
        request.headers.push((CHECK_GROUP_HEADER, "true".to_owned()));
    }
    if takes_spares(worker) {
        request.headers.push((SPARE_LEASES_HEADER, "true".to_owned()));
    }
    let mut request = request
        .with("consumerGroup", &options.group)
        .with("batch", (partitions * usize::from(options.prefetch())).min(MESSAGES_MAX))
        .with("perPartition", usize::from(options.prefetch()).min(MESSAGES_MAX))
        .with("leaseSeconds", options.lease.as_secs())
        .with_some("where", options.filter.as_ref());
    if partitions > 1 {
        request = request.with("partitions", partitions);
    }
    match options.start.as_ref().unwrap_or(&Start::Oldest) {
        Start::Oldest => request.with("subscriptionMode", "all"),
        Start::End => request.with("subscriptionMode", "new"),
        Start::Time(time) => request.with("subscriptionFrom", time),
        Start::BrokerDefault => request,
    }
}
