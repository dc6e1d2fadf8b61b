//! The fields that explain the blocking message of a partition, in every response that has them.

use queen_api::{Attempts, CursorStatus};
use queen_model::Failure;
use serde::Serialize;
use utoipa::ToSchema;

use crate::wire::TimeMicros;

/// The last failure of the message that blocks a partition.
#[derive(Serialize, ToSchema)]
pub struct LastError {
    /// The consumer's error text, shortened to 1,024 bytes or fewer. Empty if the ack had none.
    error: String,
    /// The delivery that failed, from 1.
    attempt: u32,
    at: TimeMicros,
}

impl LastError {
    pub fn of(failure: &Failure) -> Self {
        Self {
            error: failure.error.to_string(),
            attempt: failure.attempt,
            at: TimeMicros(failure.at),
        }
    }
}

#[derive(Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Blocker {
    #[schema(required)]
    last_error: Option<LastError>,
    /// The consumer that has the lease: its `x-queen-consumer` header, its token's subject and its address.
    #[schema(required)]
    lease_holder: Option<String>,
    /// Whether the partition has stopped at this message until it is unblocked.
    held: bool,
    /// Whether a pause covers the partition and group.
    paused: bool,
    /// The `failed` acks of the message, until the group has finished it.
    failures: u32,
    /// Its deliveries that a key delay or a wait for room has ended. They are not failures.
    key_delays: u32,
}

impl Blocker {
    /// The fields for the blocking message.
    pub fn of(status: &CursorStatus) -> Self {
        Self {
            last_error: status.failure.as_ref().map(LastError::of),
            lease_holder: status.holder.as_deref().map(str::to_owned),
            held: status.failure.as_ref().is_some_and(|failure| failure.is_held),
            paused: status.pause.is_some(),
            failures: status.failures,
            key_delays: status.key_delays,
        }
    }

    /// With the counts of one message, which has none once the group has finished it.
    #[must_use]
    pub fn with_counts(self, attempts: Option<&Attempts>) -> Self {
        Self {
            failures: attempts.map_or(0, |it| it.failures),
            key_delays: attempts.map_or(0, |it| it.key_delays),
            ..self
        }
    }

    /// The fields for a message that the group has not completed, which may lie behind the blocking one.
    pub fn of_message(mut status: CursorStatus, offset: u64) -> Self {
        status.failure.take_if(|failure| failure.offset.0 != offset);
        status.holder.take_if(|_| status.lease.is_none_or(|(last, _)| last.0 < offset));
        Self::of(&status)
    }
}
