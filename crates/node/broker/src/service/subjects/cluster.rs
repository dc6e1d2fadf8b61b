//! The broker's [`Cluster`].

use std::pin::pin;
use std::time::Duration;

use queen_api::panic::fatal_future;
use queen_api::subjects::Cluster;
use queen_api::{
    Compared, Health, Members, MembersChange, MembersError, MemoryPressure, Place, async_trait,
};
use queen_service::Node;

use crate::cluster;
use crate::service::Broker;

#[async_trait]
impl Cluster for Broker {
    async fn place(&self, limit: Duration) -> Place {
        self.shared.node.find_leader(limit).await
    }

    async fn may_read(&self, limit: Duration) -> bool {
        self.shared.node.read_barrier(limit).await.is_ok()
    }

    fn cut_off(&self) -> Option<String> {
        Some(self.shared.node.lifecycle.cluster.get()?.cut_off()?.to_string())
    }

    fn leader_address(&self) -> Option<String> {
        Some(self.shared.node.lifecycle.cluster.get()?.leader()?.http)
    }

    fn leader_probed(&self, address: &str, took: Duration, result: Result<(), String>) {
        if let Some(cluster) = self.shared.node.lifecycle.cluster.get() {
            cluster.leader_probed(address, took, result);
        }
    }

    fn health(&self) -> Health {
        self.own_health()
    }

    fn memory_pressure(&self) -> MemoryPressure {
        self.shared.node.memory.pressure()
    }

    fn members(&self) -> Option<Members> {
        let _fatal = queen_api::panic::fatal();
        cluster::members(&self.shared)
    }

    async fn compare_members(&self, limit: Duration) -> Result<Compared, MembersError> {
        fatal_future(pin!(cluster::compare_members(&self.shared, limit))).await
    }

    async fn transfer_leadership(&self, to: u64, limit: Duration) -> Result<(), MembersError> {
        fatal_future(pin!(cluster::transfer_leadership(&self.shared, to, limit))).await
    }

    async fn change_members(
        &self,
        change: MembersChange,
        limit: Duration,
    ) -> Result<(), MembersError> {
        fatal_future(pin!(cluster::change_members(&self.shared, change, limit))).await
    }
}
