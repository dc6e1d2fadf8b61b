//! The route that ends the suspension of expiry after a restore.

use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::read::{self, Name, Object};
use queen_http_core::wire::{self, ErrorResponse};
use queen_http_core::{fields, routes};
use serde::Serialize;
use utoipa::ToSchema;

routes! {
    resume(body).await {
        access: Admin, scope: Granted, effect: Destroys, retry: Safe, locality: Leader, load: Light,
    }
}

/// Resume expiry after a restore.
///
/// Messages and dead letters that are past their age limit are then deleted. See [Retention](retention.md#after-a-restore).
#[utoipa::path(
    post, path = "/api/v1/expiry/resume", tag = "queues", operation_id = "ResumeExpiry",
    request_body = ResumeExpiryRequest<'static>,
    responses(
        (status = 200, body = ResumeExpiryResponse, description = "Expiry is not suspended for the selected queues"),
        (status = 400, body = ErrorResponse, description = "The body has neither `queue` nor `all: true`, or both"),
    ),
)]
async fn resume(call: &Call<'_>, body: &[u8]) -> Handled {
    let request = read::body::<Object<ResumeExpiryRequest<'_>>>(body)?.0;
    let queue = match (request.queue.map(|name| name.0.into_owned()), request.all) {
        (Some(queue), None) if !queue.is_empty() => Some(queue),
        (None, Some(true)) => None,
        _ => return Err(ApiError::bad_request("give either queue or all: true")),
    };
    let resumed = call.api()?.resume_expiry(call.tenant, queue, call.deadline()).await?;
    wire::ok(&ResumeExpiryResponse { resumed })
}

#[derive(Debug, Default, ToSchema)]
pub(crate) struct ResumeExpiryRequest<'a> {
    #[schema(value_type = Option<Name<'static>>)]
    queue: Option<Name<'a>>,
    /// Every queue of the tenant.
    all: Option<bool>,
}

fields!(ResumeExpiryRequest<'de>, "an object with \"queue\" or \"all\"", {
    "queue" => queue,
    "all" => all,
});

#[derive(Serialize, ToSchema)]
pub(crate) struct ResumeExpiryResponse {
    /// The queues whose expiry was suspended.
    resumed: Vec<String>,
}
