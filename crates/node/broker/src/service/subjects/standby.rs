//! The broker's [`Standby`].

use std::pin::pin;
use std::time::Duration;

use queen_api::panic::fatal_future;
use queen_api::subjects::Standby;
use queen_api::{DemotionToken, LinkChange, LinkError, LinkStatus, WriteHold, async_trait};

use crate::service::Broker;

#[async_trait]
impl Standby for Broker {
    fn is_standby_cluster(&self) -> bool {
        self.shared.node.lifecycle.is_standby()
    }

    fn link_status(&self) -> LinkStatus {
        self.own_link_status()
    }

    async fn leader_link_status(&self, limit: Duration) -> Result<LinkStatus, LinkError> {
        let Ok(standby) = self.standby() else { return Ok(self.link_status()) };
        fatal_future(pin!(standby.leader_status(limit))).await
    }

    async fn promote_cluster(
        &self,
        token: Option<DemotionToken>,
        limit: Duration,
    ) -> Result<(), LinkError> {
        fatal_future(pin!(self.standby()?.promote(token, limit))).await
    }

    async fn demote_cluster(&self, limit: Duration) -> Result<DemotionToken, LinkError> {
        let standby = self.standby().map_err(|error| LinkError::new("no_standby", error.text))?;
        fatal_future(pin!(standby.demote(limit))).await
    }

    async fn change_link(&self, change: LinkChange, limit: Duration) -> Result<(), LinkError> {
        fatal_future(pin!(self.standby()?.change_link(change, limit))).await
    }

    fn write_hold(&self, held: Duration) -> WriteHold {
        self.hold_write(held)
    }

    fn was_demoted_within(&self, age: Duration) -> bool {
        self.standby().is_ok_and(|standby| standby.was_demoted_within(age))
    }
}
