//! The field `job` of a transaction: the progress or the checkpoint of a running job.

use bytes::Bytes;
use queen_api::{JobNote, JobPlace, NoteKind};
use queen_http_core::error::ApiError;
use queen_http_core::read::{Raw, present};
use queen_http_core::shared;
use queen_record::ids::{Offset, Uuid};
use serde::Deserialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;

const PROGRESS_BYTES_MAX: usize = 4096;
const CHECKPOINT_BYTES_MAX: usize = 65_536;

/// Give one of `progress` and `checkpoint`.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[serde(expecting = "an object with \"queue\", \"partition\", \"offset\" and \"leaseId\"")]
pub(crate) struct TransactionJob<'a> {
    queue: String,
    partition: String,
    consumer_group: Option<String>,
    offset: u64,
    lease_id: String,
    #[serde(borrow, default, deserialize_with = "present")]
    progress: Option<Raw<'a>>,
    #[serde(borrow, default, deserialize_with = "present")]
    checkpoint: Option<Raw<'a>>,
}

pub(super) fn read(raw: Option<&RawValue>) -> Result<Option<JobNote>, ApiError> {
    let invalid = |text: &dyn std::fmt::Display| ApiError::bad_request(format!("job: {text}"));
    let job: Option<TransactionJob<'_>> = match raw {
        Some(raw) => serde_json::from_str(raw.get()).map_err(|error| invalid(&error))?,
        None => None,
    };
    let Some(job) = job else { return Ok(None) };
    let (kind, Raw(value), most) = match (job.progress, job.checkpoint) {
        (Some(value), None) => (NoteKind::Progress, value, PROGRESS_BYTES_MAX),
        (None, Some(value)) => (NoteKind::Checkpoint, value, CHECKPOINT_BYTES_MAX),
        _ => return Err(invalid(&"give one of progress and checkpoint")),
    };
    if value.len() > most {
        return Err(invalid(&format_args!(
            "the value has {} bytes: the limit is {most}",
            value.len()
        )));
    }
    let lease = Uuid::parse(&job.lease_id).ok_or_else(|| invalid(&"leaseId must be a UUID"))?;
    let place = JobPlace {
        queue: job.queue,
        partition: job.partition,
        group: shared::group(job.consumer_group.as_deref()),
        offset: Offset(job.offset),
    };
    let value = Bytes::copy_from_slice(value.as_bytes());
    Ok(Some(JobNote { place, lease, kind, value, is_encrypted: false }))
}
