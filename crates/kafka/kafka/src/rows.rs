//! The listener's KV rows, in the namespace `queen-kafka` of each tenant.

use std::time::Duration;

use queen_api::kafka::NAMESPACE;
use queen_api::{
    Api, Expiry, KvAction, KvOp, KvOutcome, KvResult, PositionSet, PushAnswer, Pushes, RefusalKind,
    RequestId, Transaction, TransactionAnswer, TransactionStep,
};
use queen_model::OpenTransactionId;
use queen_record::ids::{Tenant, Uuid};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Code, Failure};

const CONFLICT: &str = "a concurrent change came first: retry";

pub(crate) struct Rows<'a> {
    pub(crate) api: &'a Api,
    pub(crate) tenant: Tenant,
    pub(crate) timeout: Duration,
}

pub(crate) fn request_id() -> RequestId {
    RequestId { id: Uuid(uuid::Uuid::now_v7().into_bytes()), asked_before: None }
}

fn operation(action: KvAction) -> KvOp {
    KvOp { namespace: NAMESPACE.to_owned(), action, is_required: true }
}

/// Writes a row. With `expect`, the row must have that version, or be absent for 0.
pub(crate) fn put(
    key: String,
    row: &impl Serialize,
    expires: Expiry,
    expect: Option<u64>,
) -> Result<KvOp, Failure> {
    let value =
        serde_json::to_vec(row).map_err(|error| Failure::new(Code::UnknownServerError, error))?;
    Ok(operation(KvAction::Put { key, value: value.into(), expires, expect }))
}

pub(crate) fn delete(key: String) -> KvOp {
    KvOp { is_required: false, ..operation(KvAction::Delete { key, expect: None }) }
}

impl Rows<'_> {
    /// A row and its version. One that cannot be read is a retriable error, never a default.
    pub(crate) fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<(T, u64)>, Failure> {
        let Some(row) = self.api.topics.kafka_row(self.tenant, key) else { return Ok(None) };
        match serde_json::from_slice(&row.value.unwrap_or_default()) {
            Ok(value) => Ok(Some((value, row.version))),
            Err(error) => {
                tracing::warn!(
                    key,
                    "a row in the KV namespace {NAMESPACE} is invalid: correct or delete it: {error}"
                );
                Err(Failure::new(
                    Code::KafkaStorageError,
                    format_args!("the KV row {key} is invalid"),
                ))
            }
        }
    }

    /// Takes a step of an open transaction, in one entry with what goes with it. Most refusals are retriable, because the
    /// retry finds the reason in the transaction's row.
    pub(crate) async fn step(
        &self,
        step: (OpenTransactionId, TransactionStep),
        pushes: Pushes<'_>,
        positions: Vec<PositionSet>,
        row: Option<KvOp>,
    ) -> Result<Vec<PushAnswer>, Failure> {
        let (id, adds) = (step.0, step.1 == TransactionStep::Add);
        let mut request = Transaction::new(self.tenant, pushes, request_id());
        (request.step, request.positions, request.kv) =
            (Some(step), positions, Vec::from_iter(row));
        request.positions_may_pass_end = true;
        match self.api.messages.transaction(request, self.timeout).await? {
            TransactionAnswer::Committed { pushes, .. } => Ok(pushes),
            TransactionAnswer::KeyRefused(_) => Err(Failure::new(Code::RequestTimedOut, CONFLICT)),
            TransactionAnswer::RolledBack(it) if it.reason.is_cap() => {
                Err(Failure::of_cap(it.error))
            }
            // It timed out, or a newer producer has aborted it.
            TransactionAnswer::RolledBack(it)
                if adds && !self.api.topics.is_transaction_open(self.tenant, id) =>
            {
                Err(Failure::new(Code::InvalidProducerEpoch, it.error))
            }
            TransactionAnswer::RolledBack(it) if it.reason == RefusalKind::TooLarge => {
                Err(Failure::new(Code::MessageTooLarge, it.error))
            }
            TransactionAnswer::RolledBack(it) => Err(Failure::new(Code::RequestTimedOut, it.error)),
        }
    }

    /// Returns the version that the first operation wrote. A lost condition is retriable.
    pub(crate) async fn write(&self, operations: Vec<KvOp>) -> Result<u64, Failure> {
        match self.api.state.kv(self.tenant, operations, request_id(), self.timeout).await? {
            KvOutcome::Done(results) => match results.first() {
                Some(KvResult::Judged { version, .. }) => Ok(*version),
                _ => Ok(0),
            },
            KvOutcome::Refused(_) => Err(Failure::new(Code::RequestTimedOut, CONFLICT)),
        }
    }
}
