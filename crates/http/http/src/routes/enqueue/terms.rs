//! The fields of a job that apply to one consumer group: its failure job, its expiry and its batch.

use std::borrow::Cow;

use queen_api::{BatchRole, NewBatch, NewPart, PartIdentity, PlacedJob};
use queen_http_core::call::Call;
use queen_http_core::error::ApiError;
use queen_http_core::headers;
use queen_http_core::read::{List, Text};
use queen_model::{Batch, Sealer};
use queen_record::hash::tx_hash;
use queen_record::ids::Uuid;
use queen_record::job::JobHeadersBuilder;
use serde::Deserialize;
use utoipa::ToSchema;

use super::job::{EnqueuedJob, Origin, micros, text};
use crate::routes::transaction::key;

/// The parts of one request.
const PARTS_MAX: usize = 10_000;
/// The longest name of a group or of a failure job's kind, in bytes.
const NAME_BYTES_MAX: usize = 256;

/// Opens a batch unless it exists, adds parts to it, and seals it if asked to.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(
    rename_all = "camelCase",
    deny_unknown_fields,
    expecting = "an object with \"parts\" or \"seal\""
)]
pub(crate) struct BatchCall<'a> {
    /// Up to 10,000 jobs, each with `transactionId` and `consumerGroup`. None may be delayed, unique or debounced.
    #[serde(borrow)]
    #[schema(value_type = Option<Vec<serde_json::Value>>)]
    parts: Option<List<EnqueuedJob<'a>, PARTS_MAX>>,
    #[serde(default)]
    seal: bool,
    /// The finishing job runs after this time at the latest. Default: seven days.
    deadline_ms: Option<f64>,
    /// From the first response. With it, the call never opens a new batch.
    #[serde(borrow)]
    message_id: Option<Text<'a>>,
}

/// The batch to which a job belongs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Membership {
    #[default]
    None,
    Finishes(Uuid),
    /// It is among the `parts` of a call.
    Listed(Uuid),
    /// A running part adds it.
    Joins(Uuid),
}

type Jobs<'j, 'a> = Cow<'j, [&'a EnqueuedJob<'a>]>;

/// The jobs followed by the parts of their batches. Also returns the membership of each, unless none has one.
pub(super) fn with_parts<'j, 'a>(
    jobs: &'j [&'a EnqueuedJob<'a>],
    origin: Origin,
) -> Result<(Jobs<'j, 'a>, Vec<Membership>), ApiError> {
    if jobs.iter().all(|job| job.batch.is_none() && job.part_of.is_none()) {
        return Ok((jobs.into(), Vec::new()));
    }
    let (mut all, mut memberships) = (jobs.to_vec(), vec![Membership::None; jobs.len()]);
    let mut of_parts = Vec::new();
    for (job, membership) in jobs.iter().zip(&mut memberships) {
        *membership = membership_of(job, origin)?;
        let parts = job.batch.as_ref().and_then(|it| it.parts.as_ref());
        let (Some(parts), Membership::Finishes(id)) = (parts, *membership) else { continue };
        if parts.is_too_long || of_parts.len() + parts.items.len() > PARTS_MAX {
            return Err(ApiError::too_many("parts", PARTS_MAX));
        }
        parts.items.iter().try_for_each(check_listed)?;
        all.extend(&parts.items);
        of_parts.resize(of_parts.len() + parts.items.len(), Membership::Listed(id));
    }
    memberships.extend(of_parts);
    Ok((all.into(), memberships))
}

const NOT_IMMEDIATE: &str =
    "a batch's parts and its finishing job cannot be delayed, recurring, unique or debounced";

fn membership_of(job: &EnqueuedJob<'_>, origin: Origin) -> Result<Membership, ApiError> {
    let problem = match (&job.batch, text(job.part_of.as_ref()), origin) {
        (None, None, _) => return Ok(Membership::None),
        (Some(_), Some(_), _) => "a batch cannot be a part of another",
        _ if !job.is_immediate() => NOT_IMMEDIATE,
        (Some(_), _, Origin::Enqueue) => {
            "send a job with batch to POST /api/v1/jobs/batch, or in a transaction"
        }
        (Some(_), ..) if job.own_id().is_none() => "a batch needs a transactionId",
        (Some(_), ..) => return Ok(Membership::Finishes(job.batch_id())),
        (None, Some(id), Origin::Transaction(_)) => match Uuid::parse(id) {
            Some(id) => return Ok(Membership::Joins(id)),
            None => "partOf must be the text that the pop has given",
        },
        (None, Some(_), _) => "partOf needs a transaction with the ack or the checkpoint of a part",
    };
    Err(ApiError::bad_request(problem))
}

fn check_listed(part: &EnqueuedJob<'_>) -> Result<(), ApiError> {
    let problem = if !part.is_immediate() {
        NOT_IMMEDIATE
    } else if part.batch.is_some() || part.part_of.is_some() || part.idempotency_key().is_some() {
        "a part has no batch, partOf or idempotencyKey"
    } else if part.own_id().is_none() {
        "each part needs a transactionId, so that its producer can run again"
    } else {
        return Ok(());
    };
    Err(ApiError::bad_request(problem))
}

/// Whether two jobs have the same fields of this module, apart from their batches.
pub(super) fn are_same(one: &EnqueuedJob<'_>, other: &EnqueuedJob<'_>) -> bool {
    text(one.consumer_group.as_ref()) == text(other.consumer_group.as_ref())
        && text(one.on_failure.as_ref()) == text(other.on_failure.as_ref())
        && one.expiry_ms.map(f64::to_bits) == other.expiry_ms.map(f64::to_bits)
}

/// Adds the headers in which these fields travel with the message.
pub(super) fn add_headers<'t>(
    job: &'t EnqueuedJob<'_>,
    membership: Membership,
    all: &mut JobHeadersBuilder<'t>,
) -> Result<(), ApiError> {
    let is_part = match membership {
        Membership::None => false,
        Membership::Finishes(id) => {
            all.finishes(id).map_err(headers::invalid)?;
            false
        }
        Membership::Listed(id) | Membership::Joins(id) => {
            all.part_of(id).map_err(headers::invalid)?;
            true
        }
    };
    if !is_part && job.on_failure.is_none() && job.expiry_ms.is_none() {
        return Ok(());
    }
    let name = |field: &str, name: &'t str| {
        let invalid =
            || ApiError::bad_request(format!("{field} must have 1 to {NAME_BYTES_MAX} bytes"));
        (1..=NAME_BYTES_MAX).contains(&name.len()).then_some(name).ok_or_else(invalid)
    };
    let group = text(job.consumer_group.as_ref());
    let group = group.ok_or_else(|| {
        ApiError::bad_request("onFailure, expiryMs and a batch's parts need consumerGroup")
    })?;
    all.group(name("consumerGroup", group)?).map_err(headers::invalid)?;
    if let Some(kind) = text(job.on_failure.as_ref()) {
        all.on_failure(name("onFailure", kind)?).map_err(headers::invalid)?;
    }
    if let Some(millis) = job.expiry_ms {
        all.expiry_ms(positive("expiryMs", millis)? / 1000).map_err(headers::invalid)?;
    }
    Ok(())
}

/// A time of at least a millisecond, in microseconds.
fn positive(name: &str, millis: f64) -> Result<i64, ApiError> {
    let too_short = || ApiError::bad_request(format!("{name} must be at least 1"));
    Some(micros(name, millis)?).filter(|us| *us >= 1000).ok_or_else(too_short)
}

/// What the planner needs to know about a job of a batch.
pub(super) fn role(
    call: &Call<'_>,
    job: &EnqueuedJob<'_>,
    membership: Membership,
    placed: &PlacedJob,
    job_id: &str,
) -> Result<Option<BatchRole>, ApiError> {
    Ok(match (membership, job.batch.as_deref()) {
        (Membership::Listed(batch) | Membership::Joins(batch), _) => {
            Some(BatchRole::Part(NewPart {
                batch,
                identity: PartIdentity::new(
                    &job.queue.0,
                    placed.former_partition(),
                    placed.terms.traits.priority,
                    &job.kind.0,
                    job_id,
                ),
                group: text(job.consumer_group.as_ref()).unwrap_or_default().to_owned(),
                is_from_part: matches!(membership, Membership::Joins(_)),
            }))
        }
        (Membership::Finishes(id), Some(batch)) => {
            let invalid = || ApiError::bad_request("messageId must be a UUID");
            // Another caller's key must not make a call look like a repetition.
            let of_key = |key| Uuid(tx_hash(&format!("{}{key}", Uuid(key::owner(call)))).0);
            Some(BatchRole::Finishes(NewBatch {
                id,
                key: job.customer_key().map(str::to_owned),
                other_partitions: call.api()?.reach_batch(call.tenant, id, &job.queue.0, placed)?,
                deadline_us: batch
                    .deadline_ms
                    .map_or(Ok(Batch::DEADLINE_S * 1_000_000), |it| positive("deadlineMs", it))?,
                sealed_by: batch.seal.then(|| {
                    job.idempotency_key().map(of_key).map_or(Sealer::Unnamed, Sealer::Call)
                }),
                message_id: text(batch.message_id.as_ref())
                    .map(|id| Uuid::parse(id).ok_or_else(invalid))
                    .transpose()?,
            }))
        }
        _ => None,
    })
}
