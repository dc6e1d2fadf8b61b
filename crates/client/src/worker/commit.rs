//! Commits a job's writes and its result together with its ack.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use serde::de::IgnoredAny;

use super::Running;
use super::event::Event;
use super::handler::JobError;
use super::job::Job;
use super::refusals::Verdict;
use super::settle::{ACK_PATIENCE, Ack, Retries, Settled, attempt_timeout};
use crate::error::{Error, ErrorKind};
use crate::push::not_json;
use crate::transaction::{self, Transaction};
use crate::{lock, results};

/// The delay of a message whose writes were refused before the worker's first commit.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);

/// The writes of a job whose handler has succeeded.
pub(super) fn writes(worker: &Running, job: &Job) -> Result<Transaction, Error> {
    let mut writes = job.take_writes();
    if let Some(ttl) = worker.options.result_ttl {
        let owner = (worker.options.group.as_str(), job.message().id.as_str());
        writes.append(results::write(owner, Ok(job.take_result()?), ttl));
    }
    Ok(writes)
}

/// The inner error is the message's outcome instead of its completion. The outer one ends the worker.
pub(super) async fn complete(
    worker: &Running,
    job: &Job,
    writes: Transaction,
) -> Result<Result<Settled, JobError>, Error> {
    let ack = serde_json::to_value(Ack::new(job, &Ok(()))).map_err(|error| not_json(&error));
    let request = match ack.and_then(|ack| writes.with_ack(ack, &worker.options.group)) {
        Ok(request) => request,
        Err(error) => return Ok(Err(JobError::Failed(error.message))),
    };
    let mut retries = Retries::new(worker, job, ACK_PATIENCE);
    let response: transaction::Response<IgnoredAny> = loop {
        retries.ready().await;
        match worker.attempt(&request, attempt_timeout(worker)).await {
            Ok(response) => break response,
            // No message is at fault, so none may use up its retries.
            Err(error) if error.code.as_deref() == Some("cluster_version") => return Err(error),
            Err(error) if error.kind == ErrorKind::Forbidden => {
                return Ok(forbidden(worker, job, error));
            }
            Err(error) if error.is_about_content() => {
                return Ok(Err(JobError::Failed(error.message)));
            }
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
        Err(error) => Err(JobError::Failed(error.message)),
    })
}

fn forbidden(worker: &Running, job: &Job, error: Error) -> Result<Settled, JobError> {
    let verdict = lock(&worker.refusals).refused(job.partition());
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
pub(super) async fn store_failure(worker: &Running, job: &Job, error: Option<&str>) {
    let Some(ttl) = worker.options.result_ttl else { return };
    let (message, error) =
        (job.message(), error.unwrap_or("the message has reached maxDeliveries"));
    let write = results::write((&worker.options.group, &message.id), Err(error), ttl);
    let reason = tokio::select! {
        stored = worker.connection.commit::<IgnoredAny>(write) => match stored {
            Ok(_) => return,
            Err(error) => error.message,
        },
        () = worker.control.aborted() => "the worker was aborted".to_owned(),
    };
    worker.emit(&Event::ResultLost { message, reason: &reason });
}
