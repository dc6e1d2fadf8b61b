//! `POST /api/v1/pops/release`, and the pops that it can give back.
//!
//! A lease's ID derives from its pop's key, so every leader finds the lease in the log's state.

use std::pin::{Pin, pin};

use hyper::header::HeaderName;
use queen_api::{LeaseRelease, PopRequest};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::polls::Waiting;
use queen_http_core::wire::{self, ErrorResponse};
use queen_http_core::{read, routes};
use queen_record::ids::Uuid;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use utoipa::ToSchema;

use super::lease::ReleaseResponse;
use super::polls::{self, Kind, Name};
use super::pop;

/// The key by which a client can release a pop whose response it has lost.
pub(super) static POP_KEY: HeaderName = HeaderName::from_static("queen-pop-key");

routes! {
    release_pop(body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Light,
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", expecting = "an object with \"popKey\" and \"queue\"")]
pub(crate) struct ReleasePopRequest {
    /// The pop's header `Queen-Pop-Key`: 16 to 64 random characters.
    pop_key: String,
    queue: String,
    /// Required if the pop names a partition.
    partition: Option<String>,
    /// Required if the pop names a group.
    consumer_group: Option<String>,
}

/// Release a lost pop.
///
/// Gives back what the pop with this pop key has leased, without counting an attempt. If that pop still
/// waits or arrives later, it takes nothing. Never process its messages after this request.
/// It needs the pop's tenant and grants. See [Lost responses](worker-reference.md#lost-responses).
#[utoipa::path(
    post, path = "/api/v1/pops/release", tag = "messages", operation_id = "ReleasePop",
    request_body = ReleasePopRequest,
    responses(
        (status = 200, body = ReleaseResponse, description = "`released` is 0 if the pop key has no lease"),
        (status = 400, body = ErrorResponse, description = "Invalid request"),
    ),
)]
async fn release_pop(call: &Call<'_>, body: &[u8]) -> Handled {
    let ReleasePopRequest { pop_key, queue, partition, consumer_group } = read::body(body)?;
    let pop = polls::allowed_pop(call, queue, partition, consumer_group.as_deref())?;
    let name = Name::of(Kind::PopKey, &pop, pop_key.as_bytes()).map_err(ApiError::bad_request)?;
    let release = LeaseRelease::new(call.tenant, lease_id(&pop, &name));
    // A pop that has its response by now is released below. Any other gives its lease back itself.
    call.guard.polls.end(call.tenant, name);
    let released = call.api()?.release_lease(release, call.deadline()).await?;
    wire::ok(&ReleaseResponse { success: true, released })
}

/// Checks the key of a pop.
pub(super) fn name_of<'a>(pop: &'a PopRequest, key: &'a [u8]) -> Result<Name<'a>, ApiError> {
    Name::of(Kind::PopKey, pop, key).map_err(ApiError::bad_pop)
}

/// Learns when the key of a pop is released. A pop without a key has one that learns nothing.
pub(super) struct KeyWatch<'a>(Option<Waiting<'a>>);

impl<'a> KeyWatch<'a> {
    /// Gives a pop the lease ID of its key. `None` if the key has been released already.
    pub(super) fn begin(
        call: &Call<'a>,
        pop: &mut PopRequest,
        key: Option<&[u8]>,
    ) -> Result<Option<Self>, ApiError> {
        let Some(key) = key else { return Ok(Some(Self(None))) };
        let name = name_of(pop, key)?;
        let lease = lease_id(pop, &name);
        let Some(waiting) = call.guard.polls.begin(call.tenant, name) else {
            return polls::check_grants(call, pop).map(|()| None);
        };
        pop.lease = Some(lease);
        Ok(Some(Self(Some(waiting))))
    }

    /// The pop's response, or an empty one if its key is released first.
    pub(super) async fn unless_released(
        self,
        call: &Call<'_>,
        response: Pin<&mut (impl Future<Output = Handled> + Send)>,
    ) -> Handled {
        let Some(waiting) = self.0 else { return response.await };
        waiting.unless_ended(response).await.unwrap_or_else(|| Ok(pop::ended(&call.query)))
    }
}

/// Runs a pop until it has a response, or its key is released.
pub(super) async fn deliver(call: &Call<'_>, mut pop: PopRequest, key: Option<&[u8]>) -> Handled {
    let Some(watch) = KeyWatch::begin(call, &mut pop, key)? else {
        return Ok(pop::ended(&call.query));
    };
    watch.unless_released(call, pin!(pop::deliver(call, pop))).await
}

/// Tells the client that its key may have a lease which this response does not carry.
pub(super) fn outcome_unknown() -> ApiError {
    let text = "this Queen-Pop-Key was used before, or its pop was interrupted, so it may have a \
        lease: unless you are processing that lease's messages, release the key with \
        POST /api/v1/pops/release. Pop with a new key";
    ApiError::conflict("pop_outcome_unknown", text)
}

/// Members of different releases must agree on it. No key leads to another group's lease.
fn lease_id(pop: &PopRequest, name: &Name<'_>) -> Uuid {
    let mut hash = Sha256::new_with_prefix(pop.tenant.0.0);
    for part in [name.queue.as_bytes(), name.group.as_bytes(), name.id] {
        hash.update((part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    let mut bytes = [0; 16];
    bytes.iter_mut().zip(hash.finalize()).for_each(|(byte, hashed)| *byte = hashed);
    // A UUID of version 8, which no generated lease ID has.
    (bytes[6], bytes[8]) = (bytes[6] & 0x0f | 0x80, bytes[8] & 0x3f | 0x80);
    Uuid(bytes)
}
