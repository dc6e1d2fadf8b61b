//! Submits the writes and pops of one request in one call, so that they share an entry and a sync.
//!
//! A route prepares each write, adds it to a [`Step`], and submits that. Nothing reaches the broker
//! before, so a route may wait as long as it likes between two writes.

use queen_access::Error;
use queen_api::{Acks, Operation, Pending, Submitted, Transaction, Write, Written};
use queen_http_core::call::Call;
use queen_http_core::error::{Answer, ApiError, Handled};

use super::next::{NextPop, StartedPop};
use super::{ack, transaction};

/// A write that has been parsed and checked.
#[expect(clippy::large_enum_variant, reason = "it is only returned, and `Ready` is the usual one")]
pub(super) enum Prepared<W, A> {
    /// It goes to the broker. The second field is what its response needs.
    Ready(W, A),
    /// It has its response, and changes nothing.
    Answered(Answer),
}

/// What the response to a write needs.
enum Asked<'w> {
    Ack(ack::Asked),
    Transaction(Box<transaction::Asked<'w>>),
}

enum WriteState<'w> {
    Done(Handled),
    /// The outcome is `None` until the step is submitted.
    Open(Asked<'w>, Option<Pending<'w, Written, Error>>),
}

/// A write that has been submitted, or that needs no broker.
pub(super) struct StartedWrite<'w>(WriteState<'w>);

impl StartedWrite<'_> {
    /// Waits for its response.
    pub(super) async fn respond(self, call: &Call<'_>) -> Handled {
        let (asked, outcome) = match self.0 {
            WriteState::Done(response) => return response,
            WriteState::Open(asked, Some(outcome)) => (asked, outcome.await),
            WriteState::Open(_, None) => unreachable!("a submitted write has an outcome"),
        };
        match (asked, outcome) {
            (Asked::Ack(asked), Ok(Written::Ack(answers))) => Ok(asked.respond(call, &answers)),
            (Asked::Ack(_), Err(error)) => Err(error.into()),
            (Asked::Transaction(asked), Ok(Written::Transaction(answer))) => {
                Ok(Box::pin(asked.respond(call, answer)).await)
            }
            (Asked::Transaction(_), Err(error)) => Err(transaction::error(error)),
            (_, Ok(_)) => unreachable!("a write has the result of its own kind"),
        }
    }
}

/// One write of a step, and the pop behind it. A pop can outlive the buffers of its write.
pub(super) struct Part<'w, 'p> {
    pub(super) write: StartedWrite<'w>,
    /// `None` without a pop, and behind a write that was refused before it was submitted.
    pub(super) pop: Option<StartedPop<'p>>,
}

/// The writes and pops that have been prepared, in their order.
#[derive(Default)]
pub(super) struct Step<'w, 'p> {
    /// One for each part.
    operations: Vec<Operation<'w>>,
    parts: Vec<Part<'w, 'p>>,
}

impl<'w, 'p: 'w> Step<'w, 'p> {
    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    pub(super) fn add_acks(&mut self, prepared: Prepared<Acks, ack::Asked>) {
        match prepared {
            Prepared::Ready(acks, asked) => {
                self.add(Some(Write::Ack(acks)), WriteState::Open(Asked::Ack(asked), None));
            }
            Prepared::Answered(response) => self.add(None, WriteState::Done(Ok(response))),
        }
    }

    pub(super) fn add_transaction(
        &mut self,
        prepared: Prepared<Transaction<'w>, transaction::Asked<'w>>,
    ) {
        match prepared {
            Prepared::Ready(request, asked) => {
                let state = WriteState::Open(Asked::Transaction(Box::new(asked)), None);
                self.add(Some(Write::Transaction(Box::new(request))), state);
            }
            Prepared::Answered(response) => self.add(None, WriteState::Done(Ok(response))),
        }
    }

    /// Adds a write that could not be prepared, so that it keeps its place among the responses.
    pub(super) fn add_refused(&mut self, error: ApiError) {
        self.add(None, WriteState::Done(Err(error)));
    }

    fn add(&mut self, write: Option<Write<'w>>, state: WriteState<'w>) {
        self.operations.push(Operation { write, pop: None });
        self.parts.push(Part { write: StartedWrite(state), pop: None });
    }

    /// Adds a pop behind the last write, unless that has failed already.
    pub(super) fn then_pop(&mut self, call: &Call<'p>, next: NextPop<'p>) {
        let Some((part, operation)) = self.parts.last_mut().zip(self.operations.last_mut()) else {
            return;
        };
        if !matches!(&part.write.0, WriteState::Done(response) if !super::next::has_succeeded(response))
        {
            let (started, request) = next.start(call);
            (part.pop, operation.pop) = (Some(started), request);
        }
    }

    /// Hands everything to the broker, and returns the parts in their order.
    pub(super) async fn submit(mut self, call: &Call<'p>) -> Result<Vec<Part<'w, 'p>>, ApiError> {
        let submitted = call.api()?.submit(self.operations, call.deadline()).await;
        for (part, Submitted { write, pop }) in self.parts.iter_mut().zip(submitted) {
            if let WriteState::Open(_, outcome) = &mut part.write.0 {
                *outcome = write;
            }
            part.pop = part.pop.take().and_then(|started| started.submitted(pop));
        }
        Ok(self.parts)
    }
}
