//! The link to another cluster, and reads of keys on a standby.

use std::sync::Arc;
use std::time::Duration;

use queen_api::{CallError, KvOp, KvOutcome, LinkError, LinkStatus, WriteHold};
use queen_model::Flag;
use queen_planner_ingest::draft::{Draft, Stamp};
use queen_planner_ingest::kv::{self, KvOverlay};
use queen_record::ids::Tenant;
use queen_standby::Standby;

use super::Broker;

impl Broker {
    pub(super) fn standby(&self) -> Result<&Arc<Standby>, LinkError> {
        let text =
            "this is a single node, not a standby: a link needs QUEEN_RAFT_REPLICATOR=openraft";
        self.shared.node.lifecycle.standby.get().ok_or_else(|| LinkError::new("not_standby", text))
    }

    pub(super) fn own_link_status(&self) -> LinkStatus {
        let _fatal = queen_api::panic::fatal();
        let single = |_| LinkStatus { is_leader: true, ..LinkStatus::default() };
        self.standby().map_or_else(single, |standby| standby.status())
    }

    /// A node that stops holds nothing.
    pub(super) fn hold_write(&self, held: Duration) -> WriteHold {
        let _fatal = queen_api::panic::fatal();
        let standby = self.standby().ok().filter(|_| !self.shared.node.lifecycle.is_stopping());
        standby.map_or(WriteHold::Refuse, |standby| standby.write_hold(held))
    }

    /// Reads keys from the applied state, because a standby's core plans nothing.
    pub(super) async fn read_keys(
        &self,
        tenant: Tenant,
        ops: Vec<KvOp>,
    ) -> Result<KvOutcome, CallError> {
        self.shared.check_flag(Flag::Kv)?;
        self.shared
            .service
            .read(move |data| {
                let (now, mut overlay) = (data.clock.now(), KvOverlay::default());
                let state = data.state.read();
                let stamp = Stamp { now, entropy: &mut || 0 };
                let mut draft = Draft::new(stamp, state.next_partition(), state.kv_version_next());
                let mut outcome = match kv::judge(&state, &overlay, &draft, tenant, &ops) {
                    Ok(plan) => {
                        KvOutcome::Done(plan.carry_out(&mut draft, &mut overlay, 0, tenant))
                    }
                    Err(refused) => KvOutcome::Refused(refused),
                };
                drop(state);
                if ops.iter().any(|op| op.namespace == queen_api::RESULTS_NAMESPACE) {
                    queen_views_jobs::open_results(&data.views, outcome.values_mut())?;
                }
                Ok(outcome)
            })
            .await
    }
}
