//! Runs the messages of a pop: its lanes side by side, each in order. A lane has the messages of
//! one partition, or one separate job of a line.
//!
//! A lane's future is allocated and copied for every lane of every pop, so its rare waits are boxed.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures_util::FutureExt;

use super::cancels::Watched;
use super::claims::{Claim, Extent};
use super::event::Event;
use super::handler::JobError;
use super::job::{Job, Message};
use super::lease::{Held, Lease};
use super::leftovers::{self, Leftover};
use super::notes::Notes;
use super::pipeline::Pipeline;
use super::poll::{self, Popped};
use super::settle::{self, Settled};
use super::slots::Slot;
use super::{Running, Style, invoke, stop, wait_for};
use crate::clock::Moment;
use crate::error::{Error, ErrorKind};

/// Starts the tasks for a pop's response. Each lane takes one of the slots.
pub(super) fn start(
    worker: &Arc<Running>,
    popped: Popped,
    requested: Moment,
    slots: &mut Vec<Slot>,
) {
    let lacks_filter = worker.expects_filter.fetch_or(popped.filtered, SeqCst) && !popped.filtered;
    let Some(id) = popped.messages.first().map(|first| first.lease_id.clone()) else { return };
    let lanes = split_into_lanes(worker, popped.messages);
    let held = lanes.iter().filter_map(|messages| messages.first()).map(Held::of).collect();
    let group = worker.options.group.clone();
    let mut lease = Lease::new(id, group, (requested, worker.options.lease), held, lacks_filter);
    lease.start_by = popped.start_within_ms.map(|ms| Moment::now().plus(Duration::from_millis(ms)));
    let lease = Arc::new(lease);
    let is_admitted = worker.gate.admit(popped.suspect);
    if !is_admitted {
        lease.close();
    }
    let is_suspect = popped.suspect && is_admitted;
    worker.slots.received(slots, popped.allows_spares && is_admitted && !is_suspect);
    let lanes = lanes.into_iter().filter_map(|messages| {
        let first = messages.first()?;
        let (index, is_redelivered) = (first.lane, first.delivery_attempt > 1);
        let slot = slots.pop().unwrap_or_else(|| worker.slots.one());
        let watched = Watched::new(&worker.source, &lease, first.partition.clone(), &messages);
        Some((index, Lane { messages, slot: slot.enter(is_redelivered, is_suspect), watched }))
    });
    let lanes = lanes.collect();
    worker.leases.send_modify(|count| *count += 1);
    let worker = Arc::clone(worker);
    tokio::spawn(async move {
        let run = async {
            if is_suspect {
                Box::pin(wait_until_alone(&worker, &lease)).await;
            }
            run_lease(&worker, &lease, lanes).await;
        };
        // Only `Worker::on_event` and the transport can panic here.
        if AssertUnwindSafe(run).catch_unwind().await.is_err() {
            worker.fail(Error::new(ErrorKind::Other, "a task of the worker panicked"));
            worker.control.abort();
        }
        worker.leases.send_modify(|count| *count -= 1);
        if is_suspect {
            worker.gate.open();
        }
    });
}

/// The messages of each lane, in the order of the response (rule W34).
fn split_into_lanes(worker: &Running, messages: Vec<Message>) -> Vec<Vec<Message>> {
    // In the other styles, a message can have run before the previous one's ack (rule W22).
    let waits_for_acks = !matches!(worker.options.style, Style::Batch | Style::Pipelined);
    let mut lanes = Vec::<Vec<Message>>::new();
    let mut first_lanes = BTreeMap::<String, usize>::new();
    for mut message in messages {
        let first_lane = *first_lanes.entry(message.partition.clone()).or_insert(lanes.len());
        if let Some(earlier) = lanes.get_mut(first_lane) {
            if !(message.is_unordered && poll::separates_jobs(worker)) {
                message.lane = first_lane;
                message.is_first_run = waits_for_acks;
                earlier.push(message);
                continue;
            }
            for job in earlier.iter_mut().chain([&mut message]) {
                job.is_separate = true;
            }
        }
        message.lane = lanes.len();
        lanes.push(vec![message]);
    }
    lanes
}

/// Renews a suspect's lease until the worker has no other. It returns earlier only if the suspect will not start.
async fn wait_until_alone(worker: &Running, lease: &Lease) {
    let alone = async {
        worker.gate.without_pops().await;
        wait_for(&worker.leases, |&count| count == 1).await;
    };
    tokio::select! {
        () = alone => {}
        () = worker.control.stopping() => {}
        () = lease.keep(worker) => {}
    }
}

/// The messages of one partition, or one separate job of a line.
struct Lane {
    messages: Vec<Message>,
    slot: Slot,
    watched: Watched,
}

async fn run_lease(worker: &Arc<Running>, lease: &Arc<Lease>, lanes: Vec<(usize, Lane)>) {
    let mut tasks = tokio::task::JoinSet::new();
    for (index, lane) in lanes {
        let (worker, lease) = (Arc::clone(worker), Arc::clone(lease));
        tasks.spawn(async move {
            let mut holdings = Holdings::default();
            let ended = {
                let lane = pin!(run_lane(&worker, &lease, lane, &mut holdings));
                stop::unless_given_up(&worker, lane).await
            };
            let Some(leftover) = ended else {
                return holdings.latest_job.take().map(|job| Leftover::new(job, None));
            };
            lease.leave(index);
            let leftover = leftover.inspect(|it| {
                if !it.is_spare {
                    lease.close();
                }
            });
            stop::unless_given_up(&worker, pin!(holdings.release_guards())).await;
            leftover
        });
    }
    let mut finished = pin!(leftovers::collect(worker, tasks));
    let leftovers = tokio::select! {
        leftovers = &mut finished => leftovers,
        () = lease.keep(worker) => finished.await,
    };
    let leased: Vec<&Leftover> = leftovers.iter().filter(|it| !it.is_released).collect();
    // Once the worker has given up, a handler of this lease may still run.
    let mut released = None;
    if !*worker.has_given_up.borrow() {
        let mut release = Box::pin(settle::release(worker, &leased));
        released = stop::unless_given_up(worker, release.as_mut()).await;
    }
    let released = released.unwrap_or_else(|| {
        for leftover in &leased {
            stop::report_left(worker, &leftover.job);
        }
        Ok(false)
    });
    let fault = leftovers.iter().find_map(|it| Some((it.fault.as_ref()?, it)));
    if let Some((reason, leftover)) = fault {
        let message = leftover.job.message();
        let result = match released.map(|is_released| is_released || leftover.is_released) {
            Ok(true) => format!("{message} was released"),
            Ok(false) => format!("{message} will be redelivered"),
            Err(error) => error.message,
        };
        worker.fail(Error::new(ErrorKind::Other, format!("{reason}; {result}")));
    } else if let Err(error) = released {
        worker.fail(error);
    }
}

/// What a lane must give up before its partition's next job, which may need the same locks.
#[derive(Default)]
struct Holdings<'a> {
    claim: Option<Claim<'a>>,
    latest_job: Option<Job>,
}

impl Holdings<'_> {
    async fn release_guards(&mut self) {
        if let Some(job) = self.latest_job.take() {
            job.release_guards().await;
        }
    }
}

async fn run_lane<'a>(
    worker: &'a Arc<Running>,
    lease: &Arc<Lease>,
    Lane { mut messages, mut slot, watched }: Lane,
    holdings: &mut Holdings<'a>,
) -> Option<Leftover> {
    let middleware = &worker.connection.options.middleware;
    let new_job = |batch| {
        let notes = Notes::of(&worker.source);
        Job::new(batch, Arc::clone(lease), worker.control.clone(), middleware.clone(), notes)
    };
    let (style, mut pipeline) = (worker.options.style, Pipeline::default());
    let extent = Extent::of(&messages)?;
    if slot.is_spare() {
        let Some(waited) = Box::pin(slot.wait_for_seat()).await else {
            let job = new_job((messages.swap_remove(0), Vec::new()));
            return Some(Leftover { is_spare: true, ..Leftover::new(job, None) });
        };
        for message in &mut messages {
            message.waited_us = u32::try_from(waited.as_micros()).unwrap_or(u32::MAX);
        }
    }
    let (mut messages, mut slot) = (messages.into_iter(), Some(slot));
    while let Some(first) = messages.next() {
        holdings.release_guards().await;
        let count = followers((worker, lease), &first, messages.as_slice());
        let job = new_job((first, messages.by_ref().take(count).collect()));
        holdings.latest_job = Some(job.clone());
        let result =
            pipeline.beside(worker, pin!(process(worker, &job, extent, &mut holdings.claim))).await;
        watched.pass(1 + count);
        let is_last = messages.len() == 0;
        let mut covered = job.followers() as u64;
        let result = match result {
            Err(JobError::Released | JobError::Fault(_)) => result,
            // The handler of a cancelled batch may have returned before its last job.
            Ok(()) if covered > 0 && job.is_lease_ending() => Err(JobError::Cancelled),
            _ if job.withdrawn_at().is_none() => result,
            _ if covered == 0 => {
                pipeline.flush(worker).await;
                if Box::pin(settle::pass_cancelled(worker, &job, is_last, &mut slot)).await {
                    continue;
                }
                break;
            }
            // The other messages of the batch come again.
            _ => Err(JobError::Released),
        };
        let is_plain =
            result.is_ok() && !job.has_writes() && worker.options.result_ttl_of(&job).is_none();
        if let Some(slot) = &mut slot {
            if !is_plain || job.has_used_locks() {
                slot.be_careful();
            } else if is_last && slot.finish() {
                // The partition can return before the response to this ack.
                holdings.claim = None;
            }
        }
        if style == Style::Pipelined {
            if !is_plain {
                // Neither a failure nor a rollback completes the messages before it.
                pipeline.flush(worker).await;
            } else if is_last {
                covered = pipeline.forget();
            } else {
                pipeline.add(job);
                continue;
            }
        }
        let result = match result {
            Err(JobError::Released) => return Some(Leftover::new(job, None)),
            Err(JobError::Cancelled) => {
                if worker.control.is_timed_out() {
                    worker.emit(&Event::StopTimedOut { message: job.message() });
                } else if !worker.control.is_aborted()
                    && (job.is_lease_ending() || !worker.control.is_stopping())
                {
                    worker.emit(&Event::LeaseLost { message: job.message() });
                }
                let is_interrupted = job.locks().is_job_started();
                return Some(Leftover { is_interrupted, ..Leftover::new(job, None) });
            }
            Err(JobError::Fault(reason)) => {
                // Before the release, so that no other lane starts on this message.
                worker.control.stop();
                return Some(Leftover::new(job, Some(reason)));
            }
            result => result,
        };
        match settle::settle(worker, &job, result, is_last, &mut slot).await {
            Ok(Settled::Completed) => drop(worker.control.0.completed.fetch_add(covered, SeqCst)),
            Ok(Settled::LeaseEnded) => break,
            Ok(Settled::Unacknowledged) => return Some(Leftover::new(job, None)),
            Ok(Settled::StillLeased) => {
                let next = messages.next().map(|next| new_job((next, Vec::new())));
                let next = next.or_else(|| (job.followers() > 0).then_some(job));
                return next.map(|job| Leftover::new(job, None));
            }
            Err(error) => {
                worker.fail(error);
                break;
            }
        }
    }
    None
}

/// How many of the next messages join the batch that begins with `first`.
fn followers((worker, lease): (&Running, &Lease), first: &Message, rest: &[Message]) -> usize {
    fn context(message: &Message) -> impl Iterator<Item = (&String, &String)> {
        message.headers.iter().filter(|(name, _)| *name != "traceparent")
    }
    // After a failure or a crash, batches of one show which message is at fault.
    if worker.options.style != Style::Batch || first.delivery_attempt > 1 {
        return 0;
    }
    // Middleware sees only the first job, and may take its headers for those of the whole batch.
    let has_middleware = !worker.connection.options.middleware.is_empty();
    let is_wanted = |other: &&Message| {
        lease
            .withdrawn_at(&first.partition, first.offset..=other.offset.max(first.offset))
            .is_none()
    };
    rest.iter()
        .take_while(is_wanted)
        .take_while(|other| !has_middleware || context(other).eq(context(first)))
        .count()
}

/// Runs the handler, if the job may start.
async fn process<'a>(
    worker: &'a Arc<Running>,
    job: &Job,
    extent: Extent,
    claim: &mut Option<Claim<'a>>,
) -> Result<(), JobError> {
    let (lease, control) = (job.lease(), &worker.control);
    if control.is_stopping() || lease.is_closing() {
        return Err(JobError::Released);
    }
    if lease.lacks_filter {
        let reason = "the group has no filter, because it was deleted: \
                      stop its consumers before you create it again with its filter, \
                      which can repeat or skip messages";
        return Err(JobError::Fault(reason.to_owned()));
    }
    lease.confirm(job.lane()).await;
    if claim.is_none() && !job.is_cancelled() {
        *claim = worker.partitions.claim(job, extent).await;
    }
    // Without a claim, the job is cancelled or the worker is stopping, and the handler is not called.
    invoke::handle(worker, job).await
}
