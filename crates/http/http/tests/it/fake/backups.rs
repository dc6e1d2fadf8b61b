//! The scripted [`Backups`].

use std::time::Duration;

use queen_api::subjects::Backups;
use queen_api::{Backup, CallError, ForeignBackups, async_trait};
use queen_record::ids::{Micros, Uuid};

use super::{Called, Fake};

#[async_trait]
impl Backups for Fake {
    async fn backup(&self) -> Called<Backup> {
        let pieces = self.backups.lock().unwrap().pop_front().ok_or(CallError::BackupRunning)?;
        let bytes = 1 << 20;
        Ok(Backup { index: 7, bytes, pieces })
    }

    async fn record_backup(&self, _: Duration) -> Called<()> {
        Ok(())
    }

    fn last_backup(&self) -> Option<Micros> {
        None
    }

    async fn assign_history_id(&self, _: Duration) -> Called<Uuid> {
        Ok(Uuid([1; 16]))
    }

    async fn record_foreign_backups(&self, _: ForeignBackups, _: Duration) -> Called<()> {
        Ok(())
    }

    fn foreign_backups(&self) -> u64 {
        0
    }
}
