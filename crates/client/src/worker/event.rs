//! What a worker reports while it runs.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use super::job::Message;
use crate::clock::Moment;
use crate::error::Error;
use crate::lock;

/// How often a cause that persists is reported.
const REPEAT_AFTER: Duration = Duration::from_mins(1);
/// The number of causes that are reported in that time.
const CAUSES_MAX: usize = 64;

/// Something worth logging. `Display` gives one sentence, which can contain names and errors from other programs.
#[derive(Debug)]
#[non_exhaustive]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Event<'a> {
    /// A request failed and will be repeated. Each cause is reported at most once a minute.
    #[non_exhaustive]
    Retrying { error: &'a Error },
    /// A request succeeded after [`Event::Retrying`].
    Recovered,
    /// The broker has recorded a failure.
    #[non_exhaustive]
    Failed { message: &'a Message, error: &'a str, is_dead_letter: bool },
    /// The broker has recorded a retry that the handler asked for.
    #[non_exhaustive]
    Postponed { message: &'a Message, delay: Duration },
    /// A job was cancelled or not started, because its lease could not be renewed.
    #[non_exhaustive]
    LeaseLost { message: &'a Message },
    /// An ack or a release was rejected, or did not get through.
    #[non_exhaustive]
    Unsettled { message: &'a Message, reason: &'a str },
    /// A retry was counted, and the message reached its delivery limit.
    #[non_exhaustive]
    DeliveryLimitReached { message: &'a Message },
    /// A draining worker waits for messages that cannot be delivered yet. It is reported once.
    #[non_exhaustive]
    WaitingForBacklog { reason: &'a str },
    /// A handler has not returned after its time limit, usually because it blocks its thread. It is left running.
    #[non_exhaustive]
    Abandoned { message: &'a Message },
    /// The broker has refused a job's writes with 403, or because of a cap. The message is retried without counting a failure.
    #[non_exhaustive]
    WritesRefused { message: &'a Message, error: &'a Error },
    /// The batch that begins with this message has failed. Its messages are delivered again one at a time.
    #[non_exhaustive]
    BatchFailed { message: &'a Message, error: &'a str },
    /// The message was cancelled in the broker, so its job was stopped or not started, and its writes are dropped.
    #[non_exhaustive]
    Cancelled { message: &'a Message },
    /// The error of a dead letter could not be stored as its result.
    #[non_exhaustive]
    ResultLost { message: &'a Message, reason: &'a str },
    /// A stopping worker got no response to its long poll, which may have leased messages.
    #[non_exhaustive]
    PollAbandoned { error: &'a Error },
    /// A pop with an unknown outcome could not be given back.
    #[non_exhaustive]
    PopLost { reason: &'a str },
    /// The stop timeout has ended a job, and its message is to be released.
    #[non_exhaustive]
    StopTimedOut { message: &'a Message },
    /// A handler has outlasted the stop timeout. Its partition is neither released nor renewed.
    #[non_exhaustive]
    StillRunning { message: &'a Message },
    /// The worker has no handler for the job's kind, and has returned it. It is reported once a minute.
    #[non_exhaustive]
    UnknownKind { message: &'a Message, kind: &'a str },
    /// Never reported: a cancelled handler cannot complete its job.
    #[non_exhaustive]
    CompletedAfterCancellation { message: &'a Message, stop_timeout: Option<Duration> },
}

impl fmt::Display for Event<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Retrying { error } => write!(f, "{error}; retrying"),
            Self::Cancelled { message } | Self::CompletedAfterCancellation { message, .. } => {
                write!(f, "{message} was cancelled")
            }
            Self::UnknownKind { message, kind } => {
                write!(
                    f,
                    "warning: {message} is returned, because its kind {kind:?} has no handler"
                )
            }
            Self::Recovered => f.write_str("the broker is responding again"),
            Self::Failed { message, error, is_dead_letter } => {
                let result = if *is_dead_letter { " and is now a dead letter" } else { "" };
                write!(f, "{message} failed{result}: {error}")
            }
            Self::Postponed { message, delay } => {
                write!(f, "{message} is postponed for {:.1}s", delay.as_secs_f64())
            }
            Self::LeaseLost { message } => {
                write!(f, "warning: the lease of {message} was lost, so its job was cancelled")
            }
            Self::Unsettled { message, reason } => {
                write!(
                    f,
                    "warning: {message} was not acknowledged and may be redelivered: {reason}"
                )
            }
            Self::DeliveryLimitReached { message } => {
                write!(f, "warning: {message} reached maxDeliveries and is now a dead letter")
            }
            Self::PollAbandoned { error } => write!(
                f,
                "warning: the worker abandoned a long poll, and any message that it took waits \
                 for its lease: {error}"
            ),
            Self::PopLost { reason } => write!(
                f,
                "warning: cannot give back a failed pop, so any message that it took waits for \
                 its lease: {reason}"
            ),
            Self::StopTimedOut { message } => {
                write!(f, "the stop timeout has ended the job of {message}")
            }
            Self::StillRunning { message } => write!(
                f,
                "warning: the handler of {message} is still running after the stop timeout, so \
                 the message waits for its lease"
            ),
            Self::WaitingForBacklog { reason } => {
                write!(f, "waiting for the remaining messages: {reason}")
            }
            Self::Abandoned { message } => {
                write!(
                    f,
                    "warning: the handler of {message} ignores its time limit, and is left running"
                )
            }
            Self::WritesRefused { message, error } => {
                write!(
                    f,
                    "warning: the writes of {message} were refused, and it is retried: {error}"
                )
            }
            Self::BatchFailed { message, error } => {
                write!(f, "the batch from {message} failed, and is tried one at a time: {error}")
            }
            Self::ResultLost { message, reason } => {
                write!(f, "warning: cannot store the failure of {message} as its result: {reason}")
            }
        }
    }
}

pub(super) fn log(event: &Event<'_>) {
    match event {
        Event::Postponed { .. } => tracing::debug!("{event}"),
        Event::Recovered | Event::WaitingForBacklog { .. } => tracing::info!("{event}"),
        _ => tracing::warn!("{event}"),
    }
}

/// Limits the reports of failed requests by cause, so that an earlier cause never hides a later one.
#[derive(Debug, Default)]
pub(super) struct Outages(Mutex<Reported>);

#[derive(Debug, Default)]
struct Reported {
    /// When each cause may be reported again.
    causes: BTreeMap<String, Moment>,
    is_ongoing: bool,
}

impl Outages {
    pub(super) fn is_new(&self, error: &Error) -> bool {
        // A proxy's page can contain a request ID, and a certificate error contains the current time.
        let cause = match error.status {
            Some(status) => format!("{status} {:?}", error.code),
            None => error.message.replace(|letter: char| letter.is_ascii_digit(), ""),
        };
        let mut reported = lock(&self.0);
        reported.causes.retain(|_, until| !until.has_passed());
        if reported.causes.contains_key(&cause) || reported.causes.len() >= CAUSES_MAX {
            return false;
        }
        reported.causes.insert(cause, Moment::now().plus(REPEAT_AFTER));
        reported.is_ongoing = true;
        true
    }

    /// Returns whether a failure was reported since the last success.
    pub(super) fn end(&self) -> bool {
        std::mem::take(&mut lock(&self.0).is_ongoing)
    }
}
