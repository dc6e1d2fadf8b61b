//! The link to another cluster.

use std::time::Duration;

use async_trait::async_trait;

use crate::{DemotionToken, LinkChange, LinkError, LinkStatus, WriteHold};

/// The link to another cluster.
#[async_trait]
pub trait Standby: Send + Sync {
    /// Whether this cluster is a standby, which rejects writes.
    fn is_standby_cluster(&self) -> bool;

    /// This node's view of the link to another cluster, from memory only.
    fn link_status(&self) -> LinkStatus;

    /// The leader's view of the link, which has the lag. Any node can be asked.
    ///
    /// # Errors
    /// There is no leader within `limit`.
    async fn leader_link_status(&self, limit: Duration) -> Result<LinkStatus, LinkError>;

    /// Makes a standby or demoted cluster accept writes. With a token it first waits, up to `limit`, for every entry of the
    /// demoted source. Any node can be asked, and the request can be repeated. It returns once the leader accepts writes and
    /// this node has applied the promotion.
    ///
    /// # Errors
    /// [`LinkError`].
    async fn promote_cluster(
        &self,
        token: Option<DemotionToken>,
        limit: Duration,
    ) -> Result<(), LinkError>;

    /// Makes the cluster refuse writes, for a switchover. Any node can be asked, and a repeat returns the same token.
    ///
    /// # Errors
    /// [`LinkError`]; `no_standby` if no standby is reading.
    async fn demote_cluster(&self, limit: Duration) -> Result<DemotionToken, LinkError>;

    /// Fences or unfences the cluster, or removes a standby from its list. Any node can be asked.
    ///
    /// # Errors
    /// [`LinkError`].
    async fn change_link(&self, change: LinkChange, limit: Duration) -> Result<(), LinkError>;

    /// What to do with a write that got [`crate::Unserved::Standby`], and has been held for `held` since.
    fn write_hold(&self, held: Duration) -> WriteHold;

    /// Whether a switchover demoted the cluster within the last `age`.
    fn was_demoted_within(&self, age: Duration) -> bool;
}
