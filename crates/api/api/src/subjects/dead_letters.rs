//! Dead letters.

use std::time::Duration;

use async_trait::async_trait;
use queen_record::ids::Tenant;

use crate::{
    BulkReplayRequest, BulkReplayed, CallError, DeadLetterRequest, LetterOrigin, LetterRef,
    LetterSelect, ListedLetters, Replay, ReplayRequest,
};

/// Dead letters.
#[async_trait]
pub trait DeadLetters: Send + Sync {
    /// A page of dead letters.
    async fn list_dead_letters(
        &self,
        request: DeadLetterRequest,
    ) -> Result<ListedLetters, CallError>;

    /// How many dead letters each queue of all tenants has, without those that have none; from memory only.
    fn dead_letter_counts(&self) -> Vec<(Tenant, String, u64)>;

    /// Where a dead letter came from; `None` if it does not exist.
    async fn locate_letter(
        &self,
        tenant: Tenant,
        letter: LetterRef,
    ) -> Result<Option<LetterOrigin>, CallError>;

    /// Pushes a copy of a dead letter and removes it, in one step; `None` when it is not there.
    async fn replay_letter(
        &self,
        request: ReplayRequest,
        deadline: Duration,
    ) -> Result<Option<Replay>, CallError>;

    /// Replays the dead letters that match a filter, oldest first in each partition.
    async fn replay_dead_letters(
        &self,
        request: BulkReplayRequest,
        deadline: Duration,
    ) -> Result<BulkReplayed, CallError>;

    /// Deletes the dead letters that [`DeadLetters::list_dead_letters`] lists for one queue; those of
    /// all pages if the limit is `usize::MAX`.
    async fn delete_dead_letters(
        &self,
        request: DeadLetterRequest,
        deadline: Duration,
    ) -> Result<u64, CallError>;

    /// Removes dead letters; returns how many.
    async fn delete_letters(
        &self,
        tenant: Tenant,
        select: LetterSelect,
        deadline: Duration,
    ) -> Result<u64, CallError>;
}
