//! The `idempotencyKey` of a transaction: who owns it, and what a repetition must match.

use bytes::Bytes;
use queen_access::Error;
use queen_api::offload::offload;
use queen_api::{Api, IdempotencyKey};
use queen_http_core::call::Call;
use queen_http_core::error::ApiError;
use queen_http_core::read::{Text, without_bom};
use queen_record::ids::Uuid;
use serde::Deserialize;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use crate::binary::BinaryTransaction;

const KEY_BYTES_MAX: usize = 256;

/// How long a follower may take to learn the cluster version.
const CATCH_UP_MAX: std::time::Duration = std::time::Duration::from_secs(2);

/// Reads the field. An empty key is refused, because it is probably an unset variable.
pub(super) fn read(raw: Option<&RawValue>) -> Result<Option<Text<'_>>, ApiError> {
    let Some(raw) = raw else { return Ok(None) };
    match serde_json::from_str::<Option<Text<'_>>>(raw.get()) {
        Ok(key) if key.as_ref().is_none_or(|key| (1..=KEY_BYTES_MAX).contains(&key.0.len())) => {
            Ok(key)
        }
        _ => Err(ApiError::bad_request(format!(
            "idempotencyKey must be a string of 1 to {KEY_BYTES_MAX} bytes"
        ))),
    }
}

/// A token with grants has keys of its own, so that it can neither read nor use up those of another caller.
pub(super) fn of_request<A>(call: &Call<'_, A>, key: &str, body: &[u8]) -> IdempotencyKey {
    let grants = call.grants.map(|grants| grants.identity()).unwrap_or_default();
    let subject = call.grants.and(call.sub).unwrap_or_default();
    let owner = digest(&[&call.tenant.0.0, subject.as_bytes(), grants.as_bytes()]);
    IdempotencyKey::new(owner, digest(&[key.as_bytes()]), offload(body.len(), || digest(&[body])))
}

/// The `transactionId` of the response. With a key, every repetition has the same one.
pub(super) fn transaction_id(key: Option<IdempotencyKey>) -> Uuid {
    let id = key.map_or_else(uuid::Uuid::now_v7, |key| {
        uuid::Builder::from_custom_bytes(digest(&[&key.owner, &key.key, &key.request])).into_uuid()
    });
    Uuid(id.into_bytes())
}

/// The response to a transaction that failed.
pub(super) fn error(error: Error) -> ApiError {
    match error {
        Error::Broker(error) if error == IdempotencyKey::reused() => {
            ApiError::conflict("idempotency_key_reused", error.to_string())
        }
        error => ApiError::of_transaction(error),
    }
}

/// Refuses to forward a transaction with a key while the leader may be of a release that would ignore the key.
pub(crate) async fn check_forwarding(api: &impl Api, body: &Bytes) -> Result<(), ApiError> {
    let is_supported = || api.health().catalogue >= IdempotencyKey::CLUSTER_VERSION;
    if is_supported() || !has_key(body) {
        return Ok(());
    }
    if !api.may_read(CATCH_UP_MAX).await {
        return Err(queen_api::CallError::NoLeader.into());
    }
    if is_supported() { Ok(()) } else { Err(IdempotencyKey::unsupported().into()) }
}

/// False for a body that is invalid, which the leader reports.
fn has_key(body: &Bytes) -> bool {
    #[derive(Deserialize)]
    struct Probe {
        #[serde(rename = "idempotencyKey")]
        key: Option<serde::de::IgnoredAny>,
    }
    let Ok(body) = without_bom(body.clone()) else { return false };
    let json = BinaryTransaction::head_of(&body).unwrap_or(&body);
    offload(json.len(), || {
        serde_json::from_slice(json).is_ok_and(|probe: Probe| probe.key.is_some())
    })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_found_in_both_formats_and_only_at_the_top() {
        let binary = |head: &str| {
            [
                b"QTB1\0",
                &u32::try_from(head.len()).unwrap().to_le_bytes()[..],
                head.as_bytes(),
                &[0; 4],
            ]
            .concat()
        };
        for (json, expected) in [
            (r#"{"operations":[],"idempotencyKey":"a"}"#, true),
            (r#"{"idempotency\u004bey":"a"}"#, true),
            (r#"{"idempotencyKey":null}"#, false),
            (r#"{"operations":[{"payload":{"idempotencyKey":"a"}}]}"#, false),
        ] {
            assert_eq!(has_key(&json.into()), expected, "{json}");
            assert_eq!(has_key(&binary(json).into()), expected, "{json}");
        }
    }
}
