//! The requests that every simulated client makes, and the reading of their answers.

use std::time::Duration;

use queen_broker::api::{
    CallError, NewMessage, PopRequest, PopTarget, Pushes, TimerAction, TimerChange, TimerOp,
};
use queen_broker::cipher::Sealing;
use queen_broker::prepare::{MintIds, Prepared, prepare};
use queen_record::ids::Tenant;
use tokio::sync::oneshot::Receiver;

/// Receives the result of a call.
pub type Answer<T> = Receiver<Result<T, CallError>>;

/// The answer to a call that must have been answered.
///
/// # Errors
/// The call has failed, or has no answer.
pub fn ready<T>(mut answer: Answer<T>) -> Result<T, String> {
    match answer.try_recv() {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => Err(format!("a call failed: {error}")),
        Err(error) => Err(format!("a call was not answered: {error}")),
    }
}

/// A pop that does not wait, and leases for as long as the queue says.
pub fn pop(queue: &str, group: &str, batch: u32, partitions: u32) -> PopRequest {
    let target = PopTarget::Queue(queue.to_owned());
    let plain = PopRequest::new(Tenant::DEFAULT, target, group.to_owned(), Duration::ZERO);
    PopRequest { batch: Some(batch), partitions: Some(partitions), ..plain }
}

/// A message with these fields, and no others.
pub fn message<'a>(
    queue: &'a str,
    partition: &'a str,
    id: &'a str,
    payload: &'a [u8],
) -> NewMessage<'a> {
    let transaction_id = Some(id);
    NewMessage {
        queue,
        partition,
        transaction_id,
        payload,
        producer_sub: None,
        trace_id: None,
        ..NewMessage::default()
    }
}

/// Frames messages for a push.
///
/// # Errors
/// A message is invalid.
pub fn framed<'a>(
    ids: &dyn MintIds,
    messages: impl Iterator<Item = NewMessage<'a>>,
) -> Result<Prepared, String> {
    let items: Vec<_> = messages.collect();
    prepare(Tenant::DEFAULT, Pushes::Items(&items), ids, 1, Sealing::PLAIN)
        .map_err(|refused| refused.to_string())
}

/// Sets a timer that pushes this message.
pub fn timer(key: &str, delay_us: i64, message: NewMessage<'_>) -> TimerChange {
    let action = TimerAction::Set {
        delay_us,
        partition: message.partition.to_owned(),
        payload: message.payload.to_vec().into(),
        encrypted: false,
        is_raw: false,
        transaction_id: message.transaction_id.unwrap_or(key).to_owned(),
        producer_sub: None,
    };
    TimerOp { queue: message.queue.to_owned(), key: key.to_owned(), action }.into()
}
