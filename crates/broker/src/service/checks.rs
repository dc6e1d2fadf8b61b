//! What a write passes before the core gets it: the cluster version, the room on the disk, and the framing of its pushes.

use std::pin::pin;
use std::time::Duration;

use queen_api::offload::offload;
use queen_api::panic::fatal_future;
use queen_api::{CallError, Pushes, RequestId};
use queen_model::{Feature, Features, Refusal};
use queen_record::ids::Tenant;

use super::Broker;
use crate::cluster;
use crate::prepare::{MintIds, Prepared, prepare_pushes};

impl Broker {
    /// Makes frames of everything that is to be stored, as the queues' options say.
    pub(super) fn prepare(&self, tenant: Tenant, batch: Pushes<'_>) -> Result<Prepared, CallError> {
        self.prepare_with(tenant, batch, &*self.ids)
    }

    pub(super) fn prepare_with(
        &self,
        tenant: Tenant,
        batch: Pushes<'_>,
        ids: &dyn MintIds,
    ) -> Result<Prepared, CallError> {
        self.check_growth((!batch.is_empty()).then(|| batch.bytes()))?;
        let sealing = self.shared.reader.vault().sealing(&self.shared.state);
        offload(batch.bytes(), || {
            prepare_pushes(tenant, batch, ids, self.options.zstd_level, sealing)
        })
    }

    /// Refuses headers below cluster version 8.
    pub(super) async fn require_headers(&self, deadline: Duration) -> Result<(), CallError> {
        let features = self.features(Feature::Headers, deadline).await?;
        if features.has(Feature::Headers) {
            Ok(())
        } else {
            Err(Refusal::cluster_version("headers").into())
        }
    }

    /// What the cluster may use. A follower without the wanted feature first catches up, because its version may be behind.
    pub(super) async fn features(
        &self,
        wanted: Feature,
        deadline: Duration,
    ) -> Result<Features, CallError> {
        let features = || {
            let state = self.shared.state.read();
            // A single node raises its version with its next entry.
            let is_alone = self.shared.lifecycle.cluster.get().is_none();
            Features::of(if is_alone { state.reads() } else { state.catalogue() })
        };
        if !features().has(wanted) {
            fatal_future(pin!(cluster::ready_to_read(&self.shared, deadline))).await?;
        }
        Ok(features())
    }

    /// Refuses what makes storage grow while the disk has no room for it.
    pub(super) fn check_growth(&self, bytes: Option<usize>) -> Result<(), CallError> {
        bytes.map_or(Ok(()), |bytes| self.shared.check_growth(bytes))
    }

    /// The call, where another node may be asked the same.
    pub(super) fn shared_request(&self, request: RequestId) -> Option<RequestId> {
        self.shared.lifecycle.cluster.get().is_some().then_some(request)
    }
}
