//! The scripted [`Cluster`].

use std::sync::atomic::Ordering;
use std::time::Duration;

use queen_api::subjects::Cluster;
use queen_api::{
    Compared, Health, Members, MembersChange, MembersError, MemoryPressure, Place, async_trait,
};

use super::Fake;

#[async_trait]
impl Cluster for Fake {
    async fn place(&self, _: Duration) -> Place {
        self.places_asked.fetch_add(1, Ordering::Relaxed);
        self.place.lock().unwrap().clone().unwrap_or(Place::Here)
    }

    async fn may_read(&self, _: Duration) -> bool {
        !*self.is_unconfirmed.lock().unwrap()
            && matches!(&*self.place.lock().unwrap(), None | Some(Place::Here))
    }

    fn cut_off(&self) -> Option<String> {
        None
    }

    fn leader_address(&self) -> Option<String> {
        None
    }

    fn leader_probed(&self, _: &str, _: Duration, _: Result<(), String>) {}

    fn health(&self) -> Health {
        let is_stopped = *self.is_stopped.lock().unwrap();
        Health {
            role: if is_stopped { "stopped" } else { "leader" },
            term: 1,
            serving: !is_stopped,
            applied: 7,
            quorum_ack: Some(Duration::from_millis(12)),
            catalogue: 6,
            committed: 8,
            is_clustered: true,
            has_leader: true,
            lag: Duration::from_millis(34),
            refused: None,
            skipped: Vec::new(),
            storage_ready: !is_stopped,
            reason: is_stopped.then(|| "No space left on device".to_owned()),
            damage: None,
        }
    }

    fn memory_pressure(&self) -> MemoryPressure {
        MemoryPressure::None
    }

    fn members(&self) -> Option<Members> {
        self.members.lock().unwrap().clone()
    }

    async fn compare_members(&self, _: Duration) -> Result<Compared, MembersError> {
        self.compared
            .lock()
            .unwrap()
            .take()
            .unwrap_or_else(|| Err(MembersError { code: "unsupported", text: "alone".to_owned() }))
    }

    async fn transfer_leadership(&self, _: u64, _: Duration) -> Result<(), MembersError> {
        Err(MembersError { code: "unsupported", text: "alone".to_owned() })
    }

    async fn change_members(
        &self,
        change: MembersChange,
        limit: Duration,
    ) -> Result<(), MembersError> {
        self.changes.lock().unwrap().push((change, limit));
        self.changed.lock().unwrap().pop_front().unwrap_or(Ok(()))
    }
}
