//! What a write passes before the core gets it: the check for disk space, and its framing.

use queen_api::offload::offload;
use queen_api::{CallError, Pushes, RequestId};
use queen_cipher::Sealing;
use queen_record::ids::Tenant;

use crate::prepare::{MintIds, Prepared, prepare};
use crate::{Growth, Node, Service};

impl<N: Node> Service<N> {
    /// Decides for each queue whether its payloads are encrypted.
    pub(crate) fn sealing(&self) -> Sealing<'_> {
        self.data.reader.vault().sealing(&self.data.state)
    }

    /// Makes frames of everything that is to be stored, as the queues' options say.
    pub(crate) fn prepare(&self, tenant: Tenant, batch: Pushes<'_>) -> Result<Prepared, CallError> {
        self.prepare_with(tenant, batch, &|count| self.node.mint_ids(count), self.sealing())
    }

    pub(crate) fn prepare_with(
        &self,
        tenant: Tenant,
        batch: Pushes<'_>,
        ids: &MintIds<'_>,
        sealing: Sealing<'_>,
    ) -> Result<Prepared, CallError> {
        self.check_growth((!batch.is_empty()).then(|| batch.bytes()))?;
        self.frame(tenant, batch, ids, sealing)
    }

    /// Like [`Service::prepare_with`], for a caller that has checked the room.
    pub(crate) fn frame(
        &self,
        tenant: Tenant,
        batch: Pushes<'_>,
        ids: &MintIds<'_>,
        sealing: Sealing<'_>,
    ) -> Result<Prepared, CallError> {
        offload(batch.bytes(), || prepare(tenant, batch, ids, self.settings.zstd_level, sealing))
    }

    /// Refuses what makes storage grow while the disk has no room for it.
    pub(crate) fn check_growth(&self, bytes: Option<usize>) -> Result<(), CallError> {
        bytes.map_or(Ok(()), |bytes| self.node.check_room(Growth::Data(bytes)))
    }

    /// The call, where another node may be asked the same.
    pub fn shared_request(&self, request: RequestId) -> Option<RequestId> {
        self.settings.is_member.then_some(request)
    }
}
