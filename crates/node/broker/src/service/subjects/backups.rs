//! The broker's [`Backups`].

use std::pin::pin;
use std::time::Duration;

use queen_api::panic::fatal_future;
use queen_api::subjects::Backups;
use queen_api::{Backup, CallError, ForeignBackups, async_trait};
use queen_record::ids::{Micros, Uuid};

use crate::backup;
use crate::service::Broker;

#[async_trait]
impl Backups for Broker {
    async fn backup(&self) -> Result<Backup, CallError> {
        fatal_future(pin!(backup::take(&self.shared.backups))).await
    }

    async fn record_backup(&self, deadline: Duration) -> Result<(), CallError> {
        self.shared.service.record_backup(deadline).await
    }

    fn last_backup(&self) -> Option<Micros> {
        self.shared.service.last_backup()
    }

    async fn assign_history_id(&self, deadline: Duration) -> Result<Uuid, CallError> {
        self.shared.service.assign_history_id(deadline).await
    }

    async fn record_foreign_backups(
        &self,
        found: ForeignBackups,
        deadline: Duration,
    ) -> Result<(), CallError> {
        self.shared.service.record_foreign_backups(found, deadline).await
    }

    fn foreign_backups(&self) -> u64 {
        self.shared.service.foreign_backups()
    }
}
