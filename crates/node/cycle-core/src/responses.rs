//! Responses that are decided, and wait until their entries are applied (C1).

use std::sync::Arc;

use queen_api::{CallError, Chosen, QuietClaimed};
use queen_planner::consume::EngineGroup;
use queen_qlog::StoredRecord;
use queen_record::ids::{Offset, PartitionId, Uuid};
use tokio::sync::oneshot;

/// The error of a call under a lease that has ended. Clients match on this text.
pub const LEASE_LOST: &str = "invalid or expired lease";

/// The channel of a command's response.
pub type Reply<T> = oneshot::Sender<Result<T, CallError>>;

/// A response that waits for its entry.
pub enum Ready {
    /// The messages of the pop with this token. Its lease is revoked if the caller has left (C3).
    Pop(u64, Box<PopGranted>, Reply<PopGranted>),
    /// The partitions of a stream query. Their lease is revoked in the same way.
    Claim(QuietClaimed, Reply<Option<QuietClaimed>>),
    /// Any other response. The function sends it.
    Done(Box<dyn FnOnce() + Send>),
}

impl Ready {
    /// A response whose effects remain if the caller has left.
    pub fn done<T: Send + 'static>(reply: Reply<T>, result: Result<T, CallError>) -> Self {
        Self::Done(Box::new(move || drop(reply.send(result))))
    }
}

/// What a pop was granted; no claim means nothing.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct PopGranted {
    /// `None` with commit at delivery.
    pub lease: Option<Uuid>,
    /// One per partition.
    pub claims: Vec<ClaimData>,
    /// Whether records of it may hold encrypted payloads.
    pub sealed: bool,
    /// Whether the group's policy is to deliver only the newest message.
    pub conflates: bool,
    /// Whether a claim is of its partition's newest message, whose record may hold older ones.
    pub has_newest: bool,
    /// What the autopilot chose.
    pub chosen: Option<Chosen>,
    /// See [`queen_api::PopAnswer::allows_spares`].
    pub allows_spares: bool,
    /// See [`queen_api::PopAnswer::start_within_us`].
    pub start_within_us: Option<i64>,
}

impl PopGranted {
    /// Whether the records can be handed on whole: they may hold more than was granted, and it must be plain and without headers.
    pub fn can_be_framed(&self) -> bool {
        let mut records = self.claims.iter().flat_map(|claim| &claim.records);
        let needs_decoding = self.conflates || self.has_newest || self.sealed;
        !needs_decoding
            && !records.any(|it| queen_record::compress::has_headers(&it.payload, it.compressed))
    }

    /// Bytes of its records.
    pub fn stored_bytes(&self) -> usize {
        let records = self.claims.iter().flat_map(|claim| &claim.records);
        records.map(|record| record.payload.len()).sum()
    }
}

/// The messages granted from one partition, still as records.
#[derive(Debug)]
pub struct ClaimData {
    /// The engine's number of the group.
    pub group: EngineGroup,
    /// The partition.
    pub partition: PartitionId,
    /// Its name.
    pub name: Arc<str>,
    /// Delivery attempt, from 1.
    pub attempt: u32,
    /// Offset of the first granted message.
    pub first: Offset,
    /// Messages granted.
    pub count: usize,
    /// Records that hold them, and possibly more.
    pub records: Vec<StoredRecord>,
}
