//! The `idempotencyKey` of a transaction: who owns it, and what a repetition must match.

use queen_access::Error;
use queen_api::offload::offload;
use queen_api::{CallError, IdempotencyKey};
use queen_http_core::call::Call;
use queen_http_core::error::ApiError;
use queen_http_core::read::Text;
use queen_model::Refusal;
use queen_record::ids::Uuid;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

const KEY_BYTES_MAX: usize = 256;

/// Reads the field.
pub(super) fn read(raw: Option<&RawValue>) -> Result<Option<Text<'_>>, ApiError> {
    let Some(raw) = raw else { return Ok(None) };
    let key = serde_json::from_str::<Option<Text<'_>>>(raw.get()).map_err(|_| invalid())?;
    key.as_ref().map(|key| check(&key.0)).transpose()?;
    Ok(key)
}

/// An empty key is refused, because it is probably an unset variable.
pub(in crate::routes) fn check(key: &str) -> Result<(), ApiError> {
    if (1..=KEY_BYTES_MAX).contains(&key.len()) { Ok(()) } else { Err(invalid()) }
}

fn invalid() -> ApiError {
    ApiError::bad_request(format!("idempotencyKey must be a string of 1 to {KEY_BYTES_MAX} bytes"))
}

/// A token with grants has keys of its own, so that it can neither read nor use up those of another caller.
pub(in crate::routes) fn owner(call: &Call<'_>) -> [u8; 16] {
    let grants = call.grants.map(|grants| grants.identity()).unwrap_or_default();
    let subject = call.grants.and(call.sub).unwrap_or_default();
    digest(&[&call.tenant.0.0, subject.as_bytes(), grants.as_bytes()])
}

pub(super) fn of_request(call: &Call<'_>, key: &str, body: &[u8]) -> IdempotencyKey {
    IdempotencyKey::new(
        owner(call),
        digest(&[key.as_bytes()]),
        offload(body.len(), || digest(&[body])),
    )
}

/// The `transactionId` of the response. With a key, every repetition has the same one.
pub(super) fn transaction_id(key: Option<IdempotencyKey>) -> Uuid {
    let id = key.map_or_else(uuid::Uuid::now_v7, |key| {
        uuid::Builder::from_custom_bytes(digest(&[&key.owner, &key.key, &key.request])).into_uuid()
    });
    Uuid(id.into_bytes())
}

/// The response to a transaction that failed.
pub(crate) fn error(error: Error) -> ApiError {
    match error {
        Error::Broker(CallError::Refused(it @ Refusal::IdempotencyKeyReused)) => {
            ApiError::conflict(it.kind().code(), it.to_string())
        }
        error => ApiError::of_transaction(error),
    }
}

/// The first half of the SHA-256 of the parts, each after its length.
fn digest(parts: &[&[u8]]) -> [u8; 16] {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    hasher.finalize().first_chunk().copied().unwrap_or_default()
}
