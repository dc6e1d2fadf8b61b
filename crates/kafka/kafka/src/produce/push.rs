//! Pushes the accepted batches: all together, and in smaller steps if that is refused.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use queen_api::{BatchAction, CallError, NewMessage, PushStatus, Pushes, TransactionStep};
use queen_model::Refusal;

use super::{Accepted, Outcome};
use crate::call::Call;
use crate::error::{Cause, Code, Failure};
use crate::records::Records;
use crate::response::signed;
use crate::rows;

/// Pushes the batches of one transaction at a time. None overtakes one that has a retriable error.
pub(super) async fn push_all(call: &Call<'_>, accepted: &[Accepted]) -> Vec<Outcome> {
    let mut outcomes: Vec<Outcome> = Vec::with_capacity(accepted.len());
    for batches in accepted.chunk_by(|one, next| one.transaction == next.transaction) {
        if let Some(failed) =
            outcomes.iter().find(|it| it.as_ref().is_err_and(|it| it.code.is_retriable()))
        {
            outcomes.resize(accepted.len(), failed.clone());
            break;
        }
        let mut pushed = push_splitting(call, batches).await;
        if pushed.iter().any(Result::is_err) {
            Box::pin(push_refused(call, batches, &mut pushed)).await;
        }
        outcomes.extend(pushed);
    }
    outcomes
}

/// Batches that are too large for one entry together are pushed again, one at a time.
async fn push_splitting(call: &Call<'_>, accepted: &[Accepted]) -> Vec<Outcome> {
    let mut outcomes = push(call, accepted).await;
    let (mut broken, mut interrupted) = (BTreeSet::new(), None);
    for (batch, outcome) in accepted.iter().zip(&mut outcomes) {
        if accepted.len() == 1
            || !outcome.as_ref().is_err_and(|it| it.code == Code::MessageTooLarge)
        {
            continue;
        }
        let stream = batch.stream.map(|(key, _)| key);
        *outcome = if stream.is_some_and(|key| broken.contains(&key)) {
            Err(Code::OutOfOrderSequenceNumber.into())
        } else if let Some(failure) = interrupted.clone() {
            Err(failure)
        } else {
            push(call, std::slice::from_ref(batch)).await.remove(0)
        };
        match outcome {
            Ok(_) => {}
            Err(failure) if failure.code.is_retriable() => interrupted = Some(failure.clone()),
            Err(_) => broken.extend(stream),
        }
    }
    outcomes
}

async fn push(call: &Call<'_>, accepted: &[Accepted]) -> Vec<Outcome> {
    let items = items_of(call, accepted.iter().map(|batch| &batch.records));
    let pushed = async {
        let batch = Pushes::Items(&items);
        let _admitted = call.api.messages.admit(call.tenant, batch.bytes()).await?;
        if let Some(id) = accepted.first().and_then(|batch| batch.transaction) {
            return call.rows().step((id, TransactionStep::Add), batch, Vec::new(), None).await;
        }
        Ok(call
            .api
            .messages
            .push(call.tenant, batch, rows::request_id(), call.server.options.write_timeout)
            .await?)
    };
    let (results, mut first) = (pushed.await, 0);
    let outcome = |batch: &Accepted| {
        let own = first..first + batch.records.count as usize;
        first = own.end;
        let own = results.as_ref().map_err(Failure::clone)?.get(own).unwrap_or_default();
        // A refused batch can begin with records that are stored already.
        let refused = own.iter().find(|it| matches!(it.status, PushStatus::Refused(_)));
        let result = refused.or(own.first()).ok_or(Code::UnknownServerError)?;
        match &result.status {
            PushStatus::Queued(offset) | PushStatus::Duplicate(offset) => {
                call.server.metrics.produced.increment(batch.records.count.into());
                Ok(signed(offset.0))
            }
            PushStatus::Refused(refusal) => Err(CallError::from(refusal.clone()).into()),
            // Only a job becomes a timer.
            PushStatus::Timer(_) | PushStatus::Elsewhere(..) | PushStatus::LeftOut => {
                Err(Code::UnknownServerError.into())
            }
        }
    };
    accepted.iter().map(outcome).collect()
}

/// Pushes the batches that a cap has refused again, each on its own: some may fit, and one may
/// exceed the cap. A round has one batch of each partition, and a partition stops at a failure.
async fn push_refused(call: &Call<'_>, accepted: &[Accepted], outcomes: &mut [Outcome]) {
    let transaction = accepted.first().and_then(|batch| batch.transaction);
    let action = transaction.map_or(BatchAction::Store, BatchAction::AddTo);
    let mut partitions = BTreeMap::<_, VecDeque<_>>::new();
    for (batch, outcome) in accepted.iter().zip(outcomes) {
        if outcome.as_ref().is_err_and(|failure| failure.cause == Cause::Cap) {
            let partition = (&batch.records.topic, batch.records.index);
            partitions.entry(partition).or_default().push_back((batch, outcome));
        }
    }
    while !partitions.is_empty() {
        let firsts = partitions.values().filter_map(VecDeque::front);
        let round: Vec<_> = firsts.map(|(batch, _)| &batch.records).collect();
        for (waiting, result) in partitions.values_mut().zip(push_each(call, &round, action).await)
        {
            let Some((batch, outcome)) = waiting.pop_front() else { continue };
            *outcome = result;
            let Err(failure) = outcome else {
                call.server.metrics.produced.increment(batch.records.count.into());
                continue;
            };
            // The producer's later batches fail with it. Those of others keep their refusal.
            let is_gap = failure.cause == Cause::Other && !failure.code.is_retriable();
            let later =
                if is_gap { Code::OutOfOrderSequenceNumber.into() } else { failure.clone() };
            let stream = batch.stream.map(|(key, _)| key);
            for (behind, outcome) in waiting.drain(..) {
                if behind.stream.is_some_and(|(key, _)| Some(key) == stream) {
                    *outcome = Err(later.clone());
                }
            }
        }
        partitions.retain(|_, waiting| !waiting.is_empty());
    }
}

/// Lets the caps decide on each batch alone. The batches must be for different partitions.
pub(super) async fn push_each(
    call: &Call<'_>,
    batches: &[&Records],
    action: BatchAction,
) -> Vec<Outcome> {
    let items = items_of(call, batches.iter().copied());
    let answers = async {
        let (pushes, timeout) = (Pushes::Items(&items), call.server.options.write_timeout);
        let _admitted = call.api.messages.admit(call.tenant, pushes.bytes()).await?;
        call.api.topics.push_batches(call.tenant, pushes, action, timeout).await
    };
    let answers = answers.await;
    let topics = || batches.chunk_by(|one, next| one.topic == next.topic);
    if answers.as_ref().is_err_and(CallError::cannot_encrypt) && topics().count() > 1 {
        // Only the encrypted topics are to be refused.
        let mut outcomes = Vec::with_capacity(batches.len());
        for topic in topics() {
            outcomes.extend(Box::pin(push_each(call, topic, action)).await);
        }
        return outcomes;
    }
    let answers = answers.map_err(|error| match (error, action) {
        // The transaction has ended. The retry finds the reason in its row.
        (CallError::Refused(refusal), BatchAction::AddTo(_)) if !refusal.is_about_size() => {
            Failure::new(Code::RequestTimedOut, refusal.to_string())
        }
        (error, _) => error.into(),
    });
    let outcome = |at: usize| match answers.as_ref().map_err(Failure::clone)?.get(at) {
        Some(Ok(offset)) => Ok(offset.map_or(-1, |offset| signed(offset.0))),
        // Its transaction fills the cap. Clients must abort it after this code, and can go on.
        Some(Err(refusal)) if !refusal.is_about_size() && !refusal.kind().is_cap() => {
            Err(Failure { code: Code::PolicyViolation, ..Failure::of_cap(refusal) })
        }
        Some(Err(refusal)) => Err(CallError::from(Refusal::clone(refusal)).into()),
        None => Err(Code::UnknownServerError.into()),
    };
    (0..batches.len()).map(outcome).collect()
}

fn items_of<'a>(
    call: &'a Call<'_>,
    batches: impl Iterator<Item = &'a Records> + Clone,
) -> Vec<NewMessage<'a>> {
    let mut items = Vec::with_capacity(batches.clone().map(|it| it.count as usize).sum());
    for records in batches {
        items.extend(records.items(call.caller.subject.as_deref()));
    }
    items
}
