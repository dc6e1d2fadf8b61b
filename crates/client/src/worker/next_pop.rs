//! The pop that a request of acks or commits makes for the slots that it frees (rule W3).

use std::sync::Arc;

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::gate::Pass;
use super::poll::{self, Popped};
use super::pop_keys::PopKey;
use super::settle::attempt_timeout;
use super::slots::Slot;
use super::{Running, lane};
use crate::clock::Moment;
use crate::error::Error;
use crate::transport::Request;

const MAY_WAIT_HEADER: &str = "queen-ack-may-wait";

/// The response of a route that also pops.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Response<T> {
    pub(super) result: T,
    pub(super) next: Option<Popped>,
    /// The plain pop that follows reports an error that persists.
    pub(super) next_error: Option<IgnoredAny>,
}

/// A pop whose outcome is not yet known. [`NextPop::end`] must follow.
pub(super) struct NextPop {
    pub(super) key: PopKey,
    /// Whether the broker may hold the request until another one needs a sync.
    pub(super) may_wait: bool,
    partitions: usize,
    requested: Moment,
}

/// Allows a request to pop for these slots.
pub(super) fn pass(worker: &Running, slots: &[Slot]) -> Option<Pass> {
    let wants_pop = !worker.control.is_stopping() && worker.slots.is_pop_wanted(slots.len());
    wants_pop.then(|| worker.gate.try_pass()).flatten()
}

impl NextPop {
    /// Adds spares to the slots of so many items. Returns the request with the pop's parameters.
    pub(super) fn begin(
        worker: &Running,
        request: Request,
        slots: &mut Vec<Slot>,
        items: usize,
    ) -> (Self, Request) {
        let request = request.with_some("partition", worker.options.partition.as_ref());
        let (partitions, may_wait) = worker.slots.begin_ack(slots, items);
        let mut request = poll::popping(worker, request, partitions);
        if may_wait {
            request.headers.push((MAY_WAIT_HEADER, "true".to_owned()));
        }
        let key = PopKey::add_to(&mut request);
        (Self { key, may_wait, partitions, requested: Moment::now() }, request)
    }

    /// Starts the new lanes, or gives the pop back if its messages may be lost (rule W24).
    pub(super) fn end<T>(
        self,
        worker: &Arc<Running>,
        response: Result<Response<T>, Error>,
        slots: &mut Vec<Slot>,
    ) -> Result<T, Error> {
        let popped = response.as_ref().ok().and_then(|it| it.next.as_ref());
        // This matters only for spares, and a worker that takes those has one message in each lane.
        worker.slots.end_ack(popped.is_some_and(|it| it.messages.len() >= self.partitions));
        let Response { result, next, next_error } = match response {
            Ok(response) => response,
            Err(error) => {
                self.key.failed(worker, &error);
                return Err(error);
            }
        };
        if next_error.is_some() {
            self.key.release_later(worker);
        } else if let Some(popped) = next {
            lane::start(worker, popped, self.requested, slots);
        }
        Ok(result)
    }
}

/// Sends a body to the variant of a route that also pops, and starts the new lanes.
pub(super) async fn send<T: DeserializeOwned>(
    worker: &Arc<Running>,
    (route, body): (&[&str], String),
    (slots, items): (&mut Vec<Slot>, usize),
    is_complete: impl Fn(&T) -> bool,
) -> Result<T, Error> {
    let request = Request::post(&[route, &["pop", &worker.options.queue]].concat()).text(body);
    let (pop, request) = NextPop::begin(worker, request, slots, items);
    let is_complete = |response: &Response<T>| is_complete(&response.result);
    let response = worker.attempt_expecting(&request, attempt_timeout(worker), is_complete).await;
    pop.end(worker, response, slots)
}
