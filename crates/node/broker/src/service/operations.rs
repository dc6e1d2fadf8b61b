//! Hands several operations to the core thread in one step ([`Messages::submit`]).
//!
//! Each is prepared as it would be alone, and its command is added to a [`Step`]. The step is
//! handed in after the last one, or before a preparation that has to wait.
//!
//! [`Messages::submit`]: queen_api::subjects::Messages::submit

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{MaybeDone, maybe_done};
use queen_api::{
    AckAnswer, Acks, CallError, Operation, Pending, PopAnswer, PopRequest, Submitted, Write,
    Written,
};
use queen_cycle::Command;
use tokio::sync::oneshot;

use super::Broker;
use crate::inbox::Step;
use crate::local::Sent;

/// The outcomes of an operation that has been added.
struct Added<'a> {
    write: Option<MaybeDone<Pending<'a, Written>>>,
    pop: Option<Pending<'a, PopAnswer>>,
}

/// One call of `submit`.
struct Submission<'a> {
    broker: &'a Broker,
    /// That of each write.
    deadline: Duration,
    step: Step<'a>,
    added: Vec<Added<'a>>,
    /// The error of the first write that the node had no room for.
    overload: Option<CallError>,
}

impl Broker {
    pub(super) async fn submit_together(
        &self,
        operations: Vec<Operation<'_>>,
        deadline: Duration,
    ) -> Vec<Submitted<'_>> {
        let mut submission = Submission {
            broker: self,
            deadline,
            step: Step::new(&self.shared.node.inbox),
            added: Vec::with_capacity(operations.len()),
            overload: None,
        };
        for operation in operations {
            submission.add(operation).await;
        }
        submission.step.hand_in();
        let outcomes = |Added { write, pop }| Submitted { write: write.map(outcome_of), pop };
        submission.added.into_iter().map(outcomes).collect()
    }

    /// Prepares acks for the core thread. It waits while too many dead letters are in memory.
    pub(super) async fn prepare_acks(&self, acks: &mut Acks) {
        acks.request = acks.request.and_then(|request| self.shared.service.shared_request(request));
        self.shared.service.throttle_failures(&acks.items, |item| item.status).await;
    }
}

impl<'a> Submission<'a> {
    async fn add(&mut self, operation: Operation<'_>) {
        let mut added = Added { write: None, pop: None };
        if let Some(write) = operation.write {
            match self.add_write(write).await {
                Ok(outcome) => added.write = Some(maybe_done(outcome)),
                Err(error) => {
                    if matches!(error, CallError::Overloaded { .. }) {
                        self.overload = Some(error.clone());
                    }
                    added.write = Some(MaybeDone::Done(Err(error)));
                    return self.added.push(added);
                }
            }
        }
        if let Some(request) = operation.pop {
            let pop = self.add_pop(request).await;
            added.pop = Some(pop.unwrap_or_else(|error| Box::pin(async { Err(error) })));
        }
        self.added.push(added);
    }

    async fn add_write(&mut self, write: Write<'_>) -> Result<Pending<'a, Written>, CallError> {
        if let Some(error) = &self.overload {
            return Err(error.clone());
        }
        let (broker, deadline) = (self.broker, self.deadline);
        match write {
            Write::Ack(mut acks) => {
                self.prepare(broker.prepare_acks(&mut acks)).await;
                let (reply, response) = oneshot::channel();
                let sent = self.send(Command::Ack(acks, reply))?;
                Ok(Box::pin(async move {
                    let results = broker.shared.node.wait(sent, deadline, response).await?;
                    Ok(Written::Ack(
                        results.into_iter().map(|result| AckAnswer { result }).collect(),
                    ))
                }))
            }
            Write::Transaction(request) => {
                let service = &broker.shared.service;
                // Boxed, so that the future of an ack does not have room for it.
                let (transaction, context) =
                    self.prepare(Box::pin(service.prepare_commit(*request))).await?;
                let (reply, response) = oneshot::channel();
                let sent = self.send(Command::Transaction(transaction, reply))?;
                Ok(Box::pin(async move {
                    let outcome = broker.shared.node.wait(sent, deadline, response).await?;
                    service.finish_commit(&context, outcome).map(Written::Transaction)
                }))
            }
        }
    }

    async fn add_pop(&mut self, request: PopRequest) -> Result<Pending<'a, PopAnswer>, CallError> {
        let broker = self.broker;
        let mut pop = self.prepare(broker.open_pop(&request)).await?;
        let (reply, response) = oneshot::channel();
        let sent = self.send(Command::Pop(pop.token(), request, reply))?;
        Ok(Box::pin(async move {
            let granted = broker.shared.node.wait(sent, pop.deadline, response).await;
            broker.finish_pop(&mut pop, granted).await
        }))
    }

    fn send(&mut self, command: Command) -> Result<Sent, CallError> {
        Sent::by(command, |command| self.step.add(command))
    }

    /// Runs the preparation of an operation. If that has to wait, the earlier ones go ahead.
    async fn prepare<T>(&mut self, preparation: impl Future<Output = T>) -> T {
        let mut preparation = pin!(preparation);
        if let Some(prepared) = preparation.as_mut().now_or_never() {
            return prepared;
        }
        self.step.hand_in();
        // It may be waiting for room that an earlier write holds until its outcome is taken.
        let take_outcomes = async {
            for write in self.added.iter_mut().filter_map(|added| added.write.as_mut()) {
                write.await;
            }
        };
        tokio::select! {
            biased;
            prepared = &mut preparation => return prepared,
            () = take_outcomes => {}
        }
        preparation.await
    }
}

fn outcome_of(write: MaybeDone<Pending<'_, Written>>) -> Pending<'_, Written> {
    match write {
        MaybeDone::Future(pending) => pending,
        MaybeDone::Done(outcome) => Box::pin(async { outcome }),
        MaybeDone::Gone => unreachable!("no outcome is taken before all are returned"),
    }
}
