//! One worker of `queen work`: pops a message, runs the program, renews the lease and acknowledges.

use std::collections::VecDeque;
use std::ffi::{OsStr, OsString};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::acks::{Acked, Acks};
use super::program::Process;
use super::{Args, Shared};
use crate::ack::{self, Ack, Outcome, Status};
use crate::failure::Failure;
use crate::node::{Call, Node};
use crate::time::span;
use crate::{lag, note, retry};

/// The length of a long poll, and so the time that an idle worker needs to stop.
const POLL: Duration = Duration::from_secs(1);
/// With `--drain`, an empty poll may end the command.
const DRAIN_POLL: Duration = Duration::from_millis(100);
/// How often a worker with a running program checks for signals and deadlines.
const TICK: Duration = Duration::from_millis(100);
/// The time between SIGTERM and SIGKILL.
const KILL_AFTER: Duration = Duration::from_secs(5);
/// The exit codes of a shell for a command that is not executable or not found.
const NOT_STARTED: [i32; 2] = [126, 127];

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Message {
    transaction_id: String,
    partition: String,
    partition_id: String,
    lease_id: String,
    offset: u64,
    delivery_attempt: u64,
    created_at: String,
    data: Box<RawValue>,
}

#[derive(Debug, Deserialize)]
struct Popped {
    messages: Vec<Message>,
}

/// `nextError` is not read: without a next message the worker sends a plain pop, which reports an error that persists.
#[derive(Debug, Deserialize)]
struct AckedAndPopped {
    result: [Outcome; 1],
    next: Option<Popped>,
}

/// Why the worker ended a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Abort {
    LeaseLost,
    TimedOut,
    Interrupted,
}

/// What happens to a message.
#[derive(Debug)]
enum Verdict {
    Complete,
    Fail(String),
    /// Redeliver it without counting a failure.
    Release,
    /// The program is unusable: release the message and stop all workers.
    CannotStart(String),
    /// Another consumer may hold it already, so it is not acknowledged.
    LeaseLost,
}

pub(super) struct Worker<'a> {
    pub(super) args: &'a Args,
    pub(super) program: &'a OsStr,
    pub(super) arguments: &'a [OsString],
    pub(super) shared: &'a Shared,
    pub(super) node: Node,
    pub(super) acks: Acks,
}

impl Worker<'_> {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let wait = if self.args.drain { DRAIN_POLL } else { POLL };
        let pop = (self.for_one_message(self.args.source().pop()))
            .query("wait", true)
            .query("timeout", wait.as_millis());
        let mut is_offline = false;
        while !self.shared.is_stopping() {
            let reply = match self.node.call(&pop) {
                Ok(reply) => reply,
                Err(error) if error.is_passing || error.status.is_none() => {
                    if !std::mem::replace(&mut is_offline, true) {
                        note(&format!("{}; retrying", error.text));
                    }
                    retry::pause(POLL);
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            is_offline = false;
            let messages =
                if reply.is_empty() { Vec::new() } else { reply.read::<Popped>()?.messages };
            if messages.is_empty() && self.args.drain && self.is_drained()? {
                break;
            }
            if !messages.is_empty() {
                self.shared.busy.fetch_add(1, SeqCst);
                let result = self.work_through(messages.into());
                self.shared.busy.fetch_sub(1, SeqCst);
                result?;
            }
        }
        Ok(())
    }

    /// One message for each lease: the lease on its partition keeps the order, and each failure is counted alone.
    fn for_one_message(&self, pop: Call) -> Call {
        pop.query("batch", 1).query("leaseSeconds", self.args.lease)
    }

    /// Settles these messages and those that their acks return. One that arrives after a stop signal is released.
    fn work_through(&self, mut messages: VecDeque<Message>) -> Result<(), Failure> {
        while let Some(message) = messages.pop_front() {
            let verdict = self.process(&message)?;
            messages.extend(self.settle(&message, &verdict)?);
        }
        Ok(())
    }

    /// Whether no command is running, and other consumers have leased whatever remains of the backlog.
    fn is_drained(&self) -> Result<bool, Failure> {
        let Args { queue, group, partition, .. } = self.args;
        if self.shared.busy.load(SeqCst) > 0 {
            return Ok(false);
        }
        // A lease from a lost response looks like another consumer's, but nobody processes its message.
        let with_leased = self.acks.may_have_lost_lease(Duration::from_secs(self.args.lease));
        let Some(reason) =
            lag::first_remaining(&self.node, queue, group, partition.as_deref(), with_leased)?
        else {
            return Ok(self.shared.busy.load(SeqCst) == 0);
        };
        if !self.shared.has_waited.swap(true, SeqCst) {
            note(&format!("waiting for the remaining messages: {reason}"));
        }
        Ok(false)
    }

    fn process(&self, message: &Message) -> Result<Verdict, Failure> {
        if self.shared.is_stopping() {
            return Ok(Verdict::Release);
        }
        if message.partition.contains('\0') || message.transaction_id.contains('\0') {
            let reason =
                "its partition or transactionId contains NUL, which the environment cannot hold";
            return Ok(Verdict::Fail(reason.to_owned()));
        }
        let mut command = Command::new(self.program);
        command
            .args(self.arguments)
            .env("QUEEN_MESSAGE_QUEUE", &self.args.queue)
            .env("QUEEN_MESSAGE_GROUP", &self.args.group)
            .env("QUEEN_MESSAGE_PARTITION", &message.partition)
            .env("QUEEN_MESSAGE_OFFSET", message.offset.to_string())
            .env("QUEEN_MESSAGE_TRANSACTION_ID", &message.transaction_id)
            .env("QUEEN_MESSAGE_ATTEMPT", message.delivery_attempt.to_string())
            .env("QUEEN_MESSAGE_CREATED_AT", &message.created_at);
        let json = message.data.get();
        let text = self.args.text.then(|| serde_json::from_str::<String>(json).ok()).flatten();
        let input = format!("{}\n", text.as_deref().unwrap_or(json));
        match Process::start(&mut command, input) {
            Ok(process) => {
                let (status, abort) = self.supervise(process, message)?;
                Ok(self.verdict(status, abort))
            }
            // The program itself was found before the first pop.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                Ok(Verdict::CannotStart(format!(
                    "{error}; check the interpreter in its #! line, and that it has no Windows line endings"
                )))
            }
            Err(error) => Ok(Verdict::CannotStart(error.to_string())),
        }
    }

    /// Waits for the program and keeps the lease. Ends the program if it must not continue.
    fn supervise(
        &self,
        mut process: Process,
        message: &Message,
    ) -> Result<(ExitStatus, Option<Abort>), Failure> {
        let started = Instant::now();
        let mut lease = Lease::new(&message.lease_id, self.args.lease)?;
        let mut aborted: Option<(Abort, Instant)> = None;
        loop {
            let status = process.wait(TICK);
            let status = status
                .map_err(|error| Failure::said(format!("cannot wait for the command: {error}")))?;
            if let Some(status) = status {
                return Ok((status, aborted.map(|(abort, _)| abort)));
            }
            let is_held = lease.maintain(&self.node);
            if let Some((_, since)) = aborted {
                if since.elapsed() >= KILL_AFTER {
                    process.signal(Signal::KILL);
                }
                continue;
            }
            let abort = if !is_held {
                Abort::LeaseLost
            } else if self.args.timeout.is_some_and(|limit| started.elapsed().as_secs() >= limit) {
                Abort::TimedOut
            } else if self.shared.signals.load(SeqCst) > 1 {
                Abort::Interrupted
            } else {
                continue;
            };
            process.signal(Signal::TERM);
            aborted = Some((abort, Instant::now()));
        }
    }

    fn verdict(&self, status: ExitStatus, abort: Option<Abort>) -> Verdict {
        match (abort, status.code()) {
            (Some(Abort::LeaseLost), _) => Verdict::LeaseLost,
            // A program that exits with 0 on SIGTERM has not necessarily finished its work.
            (Some(Abort::Interrupted), _) => Verdict::Release,
            (Some(Abort::TimedOut), _) => {
                let limit = span(self.args.timeout.unwrap_or_default());
                Verdict::Fail(format!("the command timed out after {limit}"))
            }
            (None, Some(0)) => Verdict::Complete,
            (None, Some(code)) if NOT_STARTED.contains(&code) => Verdict::CannotStart(format!(
                "exit code {code} means that a command was not found or is not executable"
            )),
            (None, Some(code)) => Verdict::Fail(format!("the command exited with code {code}")),
            // A service manager signals every process of the service.
            (None, None) if self.shared.signals.load(SeqCst) > 0 => Verdict::Release,
            (None, None) => {
                let signal = status.signal().unwrap_or_default();
                Verdict::Fail(format!("the command was killed by signal {signal}"))
            }
        }
    }

    /// Acknowledges a message, and returns the messages that the same request popped.
    fn settle(&self, message: &Message, verdict: &Verdict) -> Result<Vec<Message>, Failure> {
        let Message { transaction_id, partition, partition_id, lease_id, offset, .. } = message;
        let subject = format!("message {transaction_id} (partition {partition}, offset {offset})");
        let (status, error) = match verdict {
            Verdict::Complete => (Status::Completed, None),
            Verdict::Fail(reason) => (Status::Failed, Some(&**reason)),
            Verdict::Release => (Status::Retry, None),
            Verdict::CannotStart(_) => {
                // Before the release, so that no other worker starts on this message.
                self.shared.has_failed.store(true, SeqCst);
                (Status::Retry, None)
            }
            Verdict::LeaseLost => {
                note(&format!(
                    "warning: the lease of {subject} was lost, so its command was ended"
                ));
                return Ok(Vec::new());
            }
        };
        let lease_id = Some(&**lease_id);
        let ack = Ack { transaction_id, partition_id, lease_id, status, error, delay_ms: None };
        let (group, acks) = (Some(&*self.args.group), [ack]);
        let alone = ack::request(group, &acks)?;
        let combined = if self.shared.is_stopping() {
            None
        } else {
            Some(self.for_one_message(self.args.source().ack_and_pop(&ack::body(group, &acks))?))
        };
        let acked = self.acks.send(&self.node, &alone, combined.as_ref()).map_err(|error| {
            Failure::said(format!("{}: {subject} may be redelivered", error.text))
        })?;
        let AckedAndPopped { result: [outcome], next } = match acked {
            Acked::Alone(reply) => AckedAndPopped { result: reply.read()?, next: None },
            Acked::WithNext(reply) => reply.read()?,
        };
        if !outcome.success {
            let reason = outcome.error.unwrap_or_default();
            note(&format!(
                "warning: {subject} was not acknowledged and may be redelivered: {reason}"
            ));
        } else if status == Status::Completed {
            self.shared.completed.fetch_add(1, SeqCst);
        } else if let Some(reason) = error {
            self.shared.failed.fetch_add(1, SeqCst);
            let result = if outcome.dlq { " and is now a dead letter" } else { "" };
            note(&format!("{subject} failed{result}: {reason}"));
        } else if outcome.dlq {
            note(&format!("warning: {subject} reached maxDeliveries and is now a dead letter"));
        }
        match verdict {
            Verdict::CannotStart(reason) => Err(Failure::said(format!(
                "cannot start {}: {reason}; {subject} was released",
                self.program.display()
            ))),
            _ => Ok(next.map(|popped| popped.messages).unwrap_or_default()),
        }
    }
}

/// A lease that is renewed after each third of its length.
struct Lease {
    request: Call,
    length: Duration,
    renewed: Instant,
    is_lost: bool,
}

impl Lease {
    fn new(id: &str, seconds: u64) -> Result<Self, Failure> {
        let length = Duration::from_secs(seconds);
        let request =
            Call::post(&["api", "v1", "lease", id, "extend"], &json!({"seconds": seconds}))?;
        Ok(Self {
            request: request.within(length / 2),
            length,
            renewed: Instant::now(),
            is_lost: false,
        })
    }

    /// Renews the lease if that is due, and returns whether it is still held. A failed renewal is retried until expiry.
    fn maintain(&mut self, node: &Node) -> bool {
        #[derive(Deserialize)]
        struct Response {
            success: bool,
        }
        if !self.is_lost && self.renewed.elapsed() >= self.length / 3 {
            let sent = Instant::now();
            match node.call(&self.request).map_err(Failure::from).and_then(|reply| reply.read()) {
                Ok(Response { success: true }) => self.renewed = sent,
                Ok(Response { success: false }) => self.is_lost = true,
                Err(Failure::Said(reason)) if self.renewed.elapsed() >= self.length => {
                    note(&format!("warning: cannot renew a lease: {reason}"));
                    self.is_lost = true;
                }
                Err(_) => {}
            }
        }
        !self.is_lost
    }
}
