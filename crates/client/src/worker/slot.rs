//! One thread of a worker: polls, runs a job, and settles its message.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::Duration;

use serde::Deserialize;

use super::event::Event;
use super::job::{Handler, Job, Message, Outcome};
use super::lease::{Lease, Renewal};
use super::{Worker, WorkerError, drain, settle};
use crate::clock::Moment;
use crate::transport::{self, Request, RequestError};

/// The length of a long poll, and so the time that an idle worker needs to stop.
const POLL: Duration = Duration::from_secs(1);
/// For a draining worker, an empty poll may be the last. Empty polls are never more frequent than this.
const POLL_MIN: Duration = Duration::from_millis(100);
/// The time for a pop's response is the lease's length, within these limits.
const RESPONSE_TIMEOUT_MIN: Duration = Duration::from_secs(10);
const RESPONSE_TIMEOUT_MAX: Duration = Duration::from_secs(90);

/// The response to a pop of one message.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Popped {
    messages: Vec<Message>,
    #[serde(default)]
    filtered: bool,
    /// The group's filter has not seen every message, so its lag may be incomplete.
    #[serde(default)]
    scanning: bool,
}

pub(super) struct Delivery {
    pub(super) message: Message,
    pub(super) lease: Arc<Lease>,
    /// The group should have a filter, but the broker has applied none.
    lacks_filter: bool,
}

impl Popped {
    pub(super) fn into_delivery(self, worker: &Worker<'_>, requested: Moment) -> Option<Delivery> {
        let lacks_filter = worker.expects_filter.fetch_or(self.filtered, SeqCst) && !self.filtered;
        let message = self.messages.into_iter().next()?;
        let lease = Arc::new(Lease::new(&message.lease_id, worker.options.lease(), requested));
        Some(Delivery { message, lease, lacks_filter })
    }
}

pub(super) fn run(worker: &Worker<'_>, handler: &mut impl Handler) -> Result<(), WorkerError> {
    while !worker.control.is_stopping() {
        handler.check().map_err(WorkerError::Fault)?;
        let next_poll = Moment::now().plus(POLL_MIN);
        let pause = match pop(worker) {
            Ok(Poll::Delivered(delivery)) => {
                worker.busy.fetch_add(1, SeqCst);
                let result = work_through(worker, handler, delivery);
                worker.busy.fetch_sub(1, SeqCst);
                result?;
                continue;
            }
            Ok(Poll::Empty) if worker.options.drain => match drain::check(worker) {
                Ok(drain::Backlog::Empty) => break,
                Ok(drain::Backlog::CheckAgainAfter(pause)) => Ok(pause),
                Err(error) => Err(error),
            },
            Ok(Poll::Empty | Poll::Scanning) => Ok(Duration::ZERO),
            Err(error) => {
                worker.note_failed_pop(&error);
                Err(error)
            }
        };
        let pause = match pause {
            Ok(pause) => pause,
            Err(error) if error.is_transient() => worker.report_failure(&error),
            Err(error) => return Err(WorkerError::Refused(error)),
        };
        worker.control.wait_for_stop(pause.max(next_poll.remaining()));
    }
    Ok(())
}

enum Poll {
    Delivered(Delivery),
    Empty,
    Scanning,
}

fn pop(worker: &Worker<'_>) -> Result<Poll, RequestError> {
    let options = &worker.options;
    let mut path = vec!["pop", "queue", &options.queue];
    path.extend(options.partition.iter().flat_map(|name| ["partition", name.as_str()]));
    let wait = if options.drain { POLL_MIN } else { POLL };
    let timeout = wait + options.lease().clamp(RESPONSE_TIMEOUT_MIN, RESPONSE_TIMEOUT_MAX);
    let request = options.popping(Request::get(&path, timeout));
    let request = request.with("wait", true).with("timeout", wait.as_millis());
    let requested = Moment::now();
    let body = worker.transport.send(&request)?;
    let popped = if body.is_empty() { Popped::default() } else { transport::parse(&body)? };
    worker.report_success();
    let nothing = if popped.scanning { Poll::Scanning } else { Poll::Empty };
    Ok(popped.into_delivery(worker, requested).map_or(nothing, Poll::Delivered))
}

/// Processes this message, and those that the acks return.
fn work_through(
    worker: &Worker<'_>,
    handler: &mut impl Handler,
    first: Delivery,
) -> Result<(), WorkerError> {
    let mut next = Some(first);
    while let Some(delivery) = next.take() {
        let message = &delivery.message;
        match process(worker, handler, &delivery) {
            Outcome::Completed => next = settle::ack(worker, &delivery, None)?,
            Outcome::Failed(error) => next = settle::ack(worker, &delivery, Some(&error))?,
            Outcome::Released => _ = settle::release(worker, &delivery)?,
            Outcome::Cancelled => {
                if !worker.control.is_aborted() {
                    worker.emit(&Event::LeaseLost { message });
                }
                settle::release(worker, &delivery)?;
            }
            Outcome::Fault(reason) => {
                // Before the release, so that no other thread starts on this message.
                worker.control.stop();
                let result = match settle::release(worker, &delivery) {
                    Ok(true) => format!("{message} was released"),
                    Ok(false) => format!("{message} will be redelivered"),
                    Err(error) => error.to_string(),
                };
                return Err(WorkerError::Fault(format!("{reason}; {result}")));
            }
        }
    }
    Ok(())
}

/// Runs the handler, while another thread renews the lease.
fn process(worker: &Worker<'_>, handler: &mut impl Handler, delivery: &Delivery) -> Outcome {
    let (Delivery { message, lease, lacks_filter }, control) = (delivery, &worker.control);
    if control.is_stopping() {
        return Outcome::Released;
    }
    if *lacks_filter {
        let reason = "the group has no filter, because it was deleted or the broker is too old: \
                      delete the group, and create it with its filter";
        return Outcome::Fault(reason.to_owned());
    }
    if let Err(reason) = handler.check() {
        return Outcome::Fault(reason);
    }
    if !lease.confirm(worker) {
        return Outcome::Cancelled;
    }
    thread::scope(|scope| {
        let _renewal = Renewal(lease);
        if let Err(error) = thread::Builder::new().spawn_scoped(scope, || lease.keep(worker)) {
            return Outcome::Fault(format!("cannot start a thread: {error}"));
        }
        let Some(_claim) = worker.partitions.claim(&message.partition, lease) else {
            return Outcome::Cancelled;
        };
        // The renewal and the claim can have taken a while.
        if control.is_stopping() {
            return Outcome::Released;
        }
        control.update(|state| state.running += 1);
        let outcome = handler.handle(&Job { message, lease, control });
        control.update(|state| state.running -= 1);
        outcome
    })
}
