//! Acknowledges and releases messages. Both name the lease, so they are safe to repeat.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use super::event::Event;
use super::slot::{Delivery, Popped};
use super::{Worker, WorkerError};
use crate::clock::Moment;
use crate::transport::{Request, RequestError};

/// How long an ack is repeated, even if its lease seems to have expired. The job's work is lost without it.
const ACK_PATIENCE: Duration = Duration::from_mins(2);
/// One attempt may take half of the lease's length, within these limits.
const TIMEOUT_MIN: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(45);

#[derive(Debug, Deserialize)]
struct AckResult {
    success: bool,
    error: Option<String>,
    dlq: bool,
}

/// Completes a message, or fails it with `error`. Returns the next message, if the same request popped one.
pub(super) fn ack(
    worker: &Worker<'_>,
    delivery: &Delivery,
    error: Option<&str>,
) -> Result<Option<Delivery>, WorkerError> {
    let status = if error.is_some() { "failed" } else { "completed" };
    let body = ack_body(worker, delivery, status, error);
    // Only the first attempt pops, because each repeated pop could lease another message.
    let mut may_pop = !worker.control.is_stopping() && !worker.is_ack_separate.load(SeqCst);
    let acked = repeat(worker, delivery, ACK_PATIENCE, || {
        if std::mem::take(&mut may_pop) {
            match ack_and_pop(worker, &body) {
                Err(error) if error.is_unknown_route() => {
                    worker.is_ack_separate.store(true, SeqCst);
                }
                result => return result.inspect_err(|error| worker.note_failed_pop(error)),
            }
        }
        Ok((ack_alone(worker, &body)?, None))
    })?;
    let Some((result, next)) = acked else { return Ok(None) };
    let message = &delivery.message;
    if !result.success {
        worker.emit(&Event::Unsettled { message, reason: &result.error.unwrap_or_default() });
    } else if let Some(error) = error {
        worker.control.update(|state| state.failed += 1);
        worker.emit(&Event::Failed { message, error, is_dead_letter: result.dlq });
    } else {
        worker.control.update(|state| state.completed += 1);
    }
    Ok(next)
}

/// Ends the lease without counting the delivery. Returns whether the broker has confirmed that.
pub(super) fn release(worker: &Worker<'_>, delivery: &Delivery) -> Result<bool, WorkerError> {
    #[derive(Deserialize)]
    struct Response {
        released: u64,
    }
    let message = &delivery.message;
    let request = Request::post(&["lease", &message.lease_id, "release"], None, timeout(worker));
    let is_released = repeat(worker, delivery, Duration::ZERO, || match worker.call(&request) {
        Ok(Response { released }) => Ok(released > 0),
        // A `retry` ack counts no failure, but it counts the delivery.
        Err(error) if is_release_unsupported(&error) => {
            let result = ack_alone(worker, &ack_body(worker, delivery, "retry", None))?;
            if result.dlq {
                worker.emit(&Event::DeliveryLimitReached { message });
            }
            Ok(result.success && !result.dlq)
        }
        Err(error) => Err(error),
    })? == Some(true);
    worker.control.update(|state| state.released += u64::from(is_released));
    Ok(is_released)
}

/// A node responds 503 if its leader is too old for a release. After any other 503, the ack normally fails too, and the
/// next attempt is a release again.
fn is_release_unsupported(error: &RequestError) -> bool {
    error.is_unknown_route() || (error.is_from_broker && error.status == Some(503))
}

/// Repeats `attempt` after transient failures while the lease may be live, and for at least `patience` unless the worker
/// is stopping. Returns `None` if it gave up and the worker can continue.
fn repeat<T>(
    worker: &Worker<'_>,
    Delivery { message, lease, .. }: &Delivery,
    patience: Duration,
    mut attempt: impl FnMut() -> Result<T, RequestError>,
) -> Result<Option<T>, WorkerError> {
    let patient_until = Moment::now().plus(patience);
    loop {
        let cause = match attempt() {
            Ok(result) => return Ok(Some(result)),
            Err(error) => error,
        };
        let (control, is_expired) = (&worker.control, lease.expiry().has_passed());
        if !cause.is_transient() || control.is_aborted() || (is_expired && control.is_stopping()) {
            return Err(WorkerError::Unsettled { message: message.to_string(), cause });
        }
        if is_expired && patient_until.has_passed() {
            worker.emit(&Event::Unsettled { message, reason: &cause.message });
            return Ok(None);
        }
        control.wait_for_abort(worker.report_failure(&cause).min(worker.options.lease() / 4));
    }
}

fn timeout(worker: &Worker<'_>) -> Duration {
    (worker.options.lease() / 2).clamp(TIMEOUT_MIN, TIMEOUT_MAX)
}

fn ack_body(worker: &Worker<'_>, delivery: &Delivery, status: &str, error: Option<&str>) -> Value {
    let message = &delivery.message;
    let mut ack = json!({
        "transactionId": message.transaction_id,
        "partitionId": message.partition_id,
        "leaseId": message.lease_id,
        "status": status,
    });
    if let (Some(fields), Some(error)) = (ack.as_object_mut(), error) {
        fields.insert("error".to_owned(), error.into());
    }
    json!({"acknowledgments": [ack], "consumerGroup": worker.options.group})
}

fn ack_alone(worker: &Worker<'_>, body: &Value) -> Result<AckResult, RequestError> {
    let [result]: [AckResult; 1] =
        worker.call(&Request::post(&["ack", "batch"], Some(body), timeout(worker)))?;
    Ok(result)
}

fn ack_and_pop(
    worker: &Worker<'_>,
    body: &Value,
) -> Result<(AckResult, Option<Delivery>), RequestError> {
    /// `nextError` is not read: without a next message the worker sends a plain pop, which reports an error that persists.
    #[derive(Deserialize)]
    struct Response {
        result: [AckResult; 1],
        next: Option<Popped>,
    }
    let options = &worker.options;
    let request = Request::post(&["ack", "pop", &options.queue], Some(body), timeout(worker));
    let request = options.popping(request.with_some("partition", options.partition.as_ref()));
    let requested = Moment::now();
    let Response { result: [result], next } = worker.call(&request)?;
    Ok((result, next.and_then(|popped| popped.into_delivery(worker, requested))))
}
