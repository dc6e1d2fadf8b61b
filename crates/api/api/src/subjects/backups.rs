//! Backups, and what the cluster records about them.

use std::time::Duration;

use async_trait::async_trait;
use queen_record::ids::{Micros, Uuid};

use crate::{Backup, CallError, ForeignBackups};

/// Backups, and what the cluster records about them.
#[async_trait]
pub trait Backups: Send + Sync {
    /// A backup of everything that was answered before; dropped, its pieces end it. One at a time.
    ///
    /// # Errors
    /// [`CallError::BackupRunning`]; [`CallError::Internal`] when it cannot be staged, which harms nothing.
    async fn backup(&self) -> Result<Backup, CallError>;

    /// Records that a backup has just been verified.
    async fn record_backup(&self, limit: Duration) -> Result<(), CallError>;

    /// When a backup was last recorded as verified, from memory only.
    fn last_backup(&self) -> Option<Micros>;

    /// The history ID, which is assigned if there is none.
    async fn assign_history_id(&self, limit: Duration) -> Result<Uuid, CallError>;

    /// Records how many backups of other histories a directory holds.
    async fn record_foreign_backups(
        &self,
        found: ForeignBackups,
        limit: Duration,
    ) -> Result<(), CallError>;

    /// The recorded backups of other histories, in all directories, from memory only.
    fn foreign_backups(&self) -> u64;
}
