//! Begins an erasure, and says what it waits for.

use std::time::Duration;

use queen_api::{CallError, ErasureStatus, PurgeRequest};
use queen_record::ids::{Tenant, Uuid};
use queen_service::Erasing;
use queen_state::StoredErasure;
use tokio::time::Instant;

use super::Broker;

const POLL_EVERY: Duration = Duration::from_millis(20);

impl Broker {
    /// Waits for half of the deadline until the scope has left the state.
    pub(super) async fn begin_erasure(
        &self,
        request: PurgeRequest,
        deadline: Duration,
    ) -> Result<ErasureStatus, CallError> {
        let tenant = request.selection.tenant;
        let started = Instant::now();
        let status_of = |id| self.erasure_status(tenant, id).ok_or(CallError::Forgotten);
        let id = match self.shared.service.begin_erasure(request, deadline).await? {
            Erasing::Counted(erasure) => return Ok(ErasureStatus::new(None, erasure, Vec::new())),
            Erasing::Known(id) => return status_of(id),
            Erasing::Begun(id) => id,
        };
        loop {
            let status = status_of(id)?;
            if status.erasure.partitions.is_none()
                || started.elapsed() > deadline / 2
                || !self.shared.node.lifecycle.is_planning()
            {
                return Ok(status);
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    pub(super) fn erasure_status(&self, tenant: Tenant, id: Uuid) -> Option<ErasureStatus> {
        let stored = self.shared.data.state.read().erasure(id);
        let StoredErasure { version, is_done, erasure, .. } =
            stored.filter(|it| it.erasure.tenant == tenant)?;
        let own = |reason: &str| ("leader".to_owned(), reason.to_owned());
        let mut waiting_for = Vec::new();
        if erasure.partitions.is_some() {
            waiting_for.push(own("is removing the partitions, their timers and their traces"));
        } else if !is_done {
            let reports = self.shared.erasures.reports(&self.shared.node.lifecycle);
            let behind = reports.into_iter().filter(|(_, report)| report.version < version);
            waiting_for.extend(behind.map(|(name, report)| (name, report.waiting.to_string())));
            if waiting_for.is_empty() {
                waiting_for.push(own("is recording the result"));
            }
        }
        Some(ErasureStatus::new(Some(id), erasure, waiting_for))
    }
}
