//! Commits a job's writes and its result together with its ack. Concurrent commits share a request.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures_util::future::join_all;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::ack_pool::AckPool;
use super::event::Event;
use super::handler::JobError;
use super::job::Job;
use super::line::{self, Item, Line};
use super::refusals::Verdict;
use super::settle::{ACK_PATIENCE, Ack, Retries, Settled, attempt_timeout};
use super::slots::Slot;
use super::{Running, next_pop};
use crate::error::{Error, ErrorKind};
use crate::push::not_json;
use crate::transaction::{self, Outcome, TRANSACTIONS_MAX, Transaction, batch_body};
use crate::transport::Request;
use crate::{lock, results};

/// The delay of a message whose writes were refused before the worker's first commit.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);
/// After a cap has refused them, it doubles with each delivery, so many times at most.
const FULL_DOUBLINGS_MAX: u64 = 6;

/// The writes of a job whose handler has succeeded.
pub(super) fn writes(worker: &Running, job: &Job) -> Result<Transaction, JobError> {
    let mut writes = job.take_writes();
    if let Some(ttl) = worker.options.result_ttl_of(job) {
        let owner = (worker.options.group.as_str(), job.message().id.as_str());
        let result = job.take_result().map_err(|error| unstorable_result(&error))?;
        writes.append(results::write(owner, Ok(result), ttl));
    }
    Ok(writes)
}

/// Another run would repeat the handler's side effects, and return the same result.
fn unstorable_result(error: &Error) -> JobError {
    JobError::DeadLetter(format!("the handler's result cannot be stored: {error}"))
}

/// Reports that a cap has refused the job's writes. Returns the delay of its retry (rule W19).
pub(super) fn wait_for_room(worker: &Running, job: &Job, error: &Error) -> Duration {
    worker.emit(&Event::WritesRefused { message: job.message(), error });
    REFUSAL_DELAY * (1 << job.attempt().saturating_sub(1).min(FULL_DOUBLINGS_MAX))
}

/// The outcome of a message whose writes were not committed.
pub(super) enum Uncommitted {
    /// The same as if the handler had returned this.
    Outcome(JobError),
    /// A cap or quota has refused them with this error, and the job waits for room.
    Full(Duration, String),
}

/// The inner error is the message's outcome instead of its completion. The outer one ends the worker.
pub(super) async fn complete(
    worker: &Arc<Running>,
    job: &Job,
    mut writes: Transaction,
    (mut may_pop, slot): (bool, &mut Option<Slot>),
) -> Result<Result<Settled, Uncommitted>, Error> {
    let failed = |error: Error| Err(Uncommitted::Outcome(JobError::Failed(error.message)));
    let is_only_result = worker.options.result_ttl_of(job).is_some() && writes.len() == 1;
    let checked = tokio::select! {
        biased;
        checked = writes.check_version(&worker.connection) => checked,
        () = worker.control.aborted() => return Ok(Ok(Settled::Unacknowledged)),
    };
    match checked {
        Ok(()) => {}
        Err(error) if error.code.as_deref() == Some("cluster_version") => return Err(error),
        Err(error) => {
            return Ok(Err(Uncommitted::Outcome(JobError::retry(REFUSAL_DELAY).caused_by(error))));
        }
    }
    let guarded_limit = writes.attempt_max();
    let _turns = writes.fix_guards().await;
    let ack = serde_json::to_value(Ack::new(job, &Ok(()))).map_err(|error| not_json(&error));
    let commit = match ack.and_then(|ack| writes.with_ack(ack, &worker.options.group)) {
        Ok(body) => Commit(body.into()),
        Err(error) => return Ok(failed(error)),
    };
    let refused = |error: Error| {
        if results::is_refused(&commit.0, &error) {
            return Err(Uncommitted::Outcome(unstorable_result(&error)));
        }
        failed(error)
    };
    let mut retries = Retries::new(worker, job, ACK_PATIENCE);
    let response = loop {
        retries.ready().await;
        let attempt = if guarded_limit.is_some() {
            commit.send_alone(worker, guarded_limit).await
        } else {
            // Only the first attempt pops, because each repetition could lease more.
            line::submit(worker, commit.clone(), slot, std::mem::take(&mut may_pop)).await
        };
        match attempt {
            Ok(response) => break response,
            // No message is at fault, so none may use up its retries.
            Err(error) if error.code.as_deref() == Some("cluster_version") => return Err(error),
            Err(error) if error.kind == ErrorKind::Forbidden => {
                return Ok(
                    forbidden(worker, job, error, is_only_result).map_err(Uncommitted::Outcome)
                );
            }
            Err(error) if error.is_about_content() => return Ok(refused(error)),
            Err(error) if retries.again(&error).await? => {}
            Err(_) => return Ok(Ok(Settled::LeaseEnded)),
        }
    };
    Ok(match response.into_results() {
        Ok(_) => {
            lock(&worker.refusals).committed();
            worker.control.0.completed.fetch_add(1, SeqCst);
            Ok(Settled::Completed)
        }
        Err(error) if error.code.as_deref() == Some("rejected_ack") => {
            worker.emit(&Event::Unsettled { message: job.message(), reason: &error.message });
            // An earlier attempt may have committed, and left the next messages leased.
            Ok(Settled::StillLeased)
        }
        // Another run would push the same ID.
        Err(error) if error.code.as_deref() == Some("duplicate") => {
            let reason = format!("a push of the handler is a duplicate: {error}");
            Err(Uncommitted::Outcome(JobError::DeadLetter(reason)))
        }
        Err(error) if error.kind == ErrorKind::Full => {
            Err(Uncommitted::Full(wait_for_room(worker, job, &error), error.message))
        }
        Err(error) => refused(error),
    })
}

/// The body of a transaction.
#[derive(Clone)]
pub(super) struct Commit(Arc<str>);

type Decision = transaction::Response<IgnoredAny>;

impl Outcome {
    fn into_decision(self) -> Result<Decision, Error> {
        #[derive(Deserialize)]
        struct Refusal {
            error: String,
            code: Option<String>,
        }
        let (status, body) = (self.status, self.body.get());
        let decision = if status == 200 {
            serde_json::from_str(body).map(Ok)
        } else {
            serde_json::from_str(body)
                .map(|Refusal { error, code }| Err(Error::from_status(status, code, true, error)))
        };
        decision.unwrap_or_else(|error| {
            Err(Error::from_status(status, None, false, format!("unexpected response: {error}")))
        })
    }
}

impl Commit {
    async fn send_alone(
        &self,
        worker: &Running,
        timeout_max: Option<Duration>,
    ) -> Result<Decision, Error> {
        let request = Request::post(&["transaction"]).text(self.0.to_string());
        worker.attempt(&request.within(timeout_max), attempt_timeout(worker)).await
    }

    async fn send_shared(
        worker: &Arc<Running>,
        commits: &[Self],
        slots: Option<&mut Vec<Slot>>,
    ) -> Result<Vec<Result<Decision, Error>>, Error> {
        const ROUTE: &[&str] = &["transaction", "batch"];
        let body = batch_body(commits.iter().map(|commit| &*commit.0));
        let is_complete = |outcomes: &Vec<Outcome>| outcomes.len() == commits.len();
        let outcomes = if let Some(slots) = slots {
            next_pop::send(worker, (ROUTE, body), (slots, commits.len()), is_complete).await?
        } else {
            let request = Request::post(ROUTE).text(body);
            worker.attempt_expecting(&request, attempt_timeout(worker), is_complete).await?
        };
        Ok(outcomes.into_iter().map(Outcome::into_decision).collect())
    }
}

impl Item for Commit {
    type Outcome = Decision;
    const COUNT_MAX: usize = TRANSACTIONS_MAX;

    fn line(worker: &Running) -> &Line<Self> {
        &worker.commits
    }

    fn pool(_: &Running) -> Option<&AckPool> {
        None
    }

    fn bytes(&self) -> usize {
        self.0.len()
    }

    async fn send(
        worker: &Arc<Running>,
        commits: &[Self],
        slots: &mut Vec<Slot>,
    ) -> Vec<Result<Decision, Error>> {
        let pass = next_pop::pass(worker, slots);
        let response = match commits {
            [only] if pass.is_some() => {
                let request = (&["transaction"][..], only.0.to_string());
                Some(
                    next_pop::send(worker, request, (slots, 1), |_| true)
                        .await
                        .map(|it| vec![Ok(it)]),
                )
            }
            [_, _, ..] => {
                Some(Self::send_shared(worker, commits, pass.as_ref().map(|_| slots)).await)
            }
            _ => None,
        };
        drop(pass);
        match response {
            Some(Ok(results)) => return results,
            Some(Err(error)) if error.is_transient() => {
                return commits.iter().map(|_| Err(error.clone())).collect();
            }
            // A refusal of the whole request can concern the pop, or any one job.
            Some(Err(_)) | None => {}
        }
        join_all(commits.iter().map(|commit| commit.send_alone(worker, None))).await
    }
}

fn forbidden(
    worker: &Running,
    job: &Job,
    error: Error,
    is_only_result: bool,
) -> Result<Settled, JobError> {
    // No message chooses the key of its result.
    let verdict = if is_only_result {
        Verdict::EndWorker
    } else {
        lock(&worker.refusals).refused(job.message())
    };
    match verdict {
        Verdict::FailMessage => Err(JobError::Failed(error.message)),
        Verdict::RetryMessage => {
            worker.emit(&Event::WritesRefused { message: job.message(), error: &error });
            Err(JobError::retry(REFUSAL_DELAY))
        }
        Verdict::EndWorker => {
            worker.fail(error);
            Ok(Settled::Unacknowledged)
        }
    }
}

/// Tells those who wait for the result of a job that it is a dead letter. Only the ack's response shows that.
pub(super) async fn store_failure(worker: &Running, job: &Job, error: &str) {
    let Some(ttl) = worker.options.result_ttl_of(job) else { return };
    let message = job.message();
    let write = results::write((&worker.options.group, &message.id), Err(error), ttl);
    let reason = tokio::select! {
        stored = worker.connection.commit_alone::<IgnoredAny>(write) => match stored {
            Ok(_) => return,
            Err(error) => error.message,
        },
        () = worker.control.aborted() => "the worker was aborted".to_owned(),
    };
    worker.emit(&Event::ResultLost { message, reason: &reason });
}
