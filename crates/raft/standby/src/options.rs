//! The settings of the link.

use std::fmt;
use std::time::Duration;

use queen_cluster_types::ClusterRole;
use queen_model::LinkRole;
use queen_raft::remote::Seed;
use queen_state::State;

/// Start from the default, which has no link, and set fields.
#[derive(Clone)]
pub struct LinkOptions {
    /// The secret that standbys must prove; empty serves none.
    pub token: String,
    /// How long the log is kept for a silent standby.
    pub hold: Duration,
    /// The disk usage at which it no longer is; 100 is never.
    pub hold_disk_percent: u32,
    /// The Raft addresses of the other cluster.
    pub sources: Vec<String>,
    /// The other cluster's `token`.
    pub source_token: String,
    /// Whether an empty cluster becomes a standby.
    pub is_standby: bool,
    /// The seed that this node's directory was made from.
    pub seed: Option<Seed>,
    /// The name at the source; empty derives it from the link ID.
    pub name: String,
    /// Source entries in flight.
    pub pipeline: usize,
    /// Describes the Raft group and its tenants. It must be the same on both sides.
    pub placement: String,
    /// The fingerprint of the encryption key.
    pub key: Option<String>,
    /// How long clients avoid a node that refused a write.
    pub client_retry: Duration,
}

impl Default for LinkOptions {
    fn default() -> Self {
        Self {
            token: String::new(),
            hold: Duration::from_hours(1),
            hold_disk_percent: 80,
            sources: Vec::new(),
            source_token: String::new(),
            is_standby: false,
            seed: None,
            name: String::new(),
            pipeline: 64,
            placement: String::new(),
            key: None,
            client_retry: Duration::from_secs(5),
        }
    }
}

impl fmt::Debug for LinkOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LinkOptions").field("sources", &self.sources).finish_non_exhaustive()
    }
}

impl LinkOptions {
    /// Whether the cluster is to be a standby, and its state does not say so yet. A seed may carry the source's own link.
    pub(crate) fn is_pending(&self, state: &State) -> bool {
        match &self.seed {
            Some(seed) => state.link().is_none_or(|link| link.id != seed.id),
            None => self.is_standby && state.link().is_none() && state.last_now().0 == 0,
        }
    }

    pub(crate) fn role(&self, state: &State) -> ClusterRole {
        match state.link().map(|link| link.role) {
            _ if self.is_pending(state) => ClusterRole::Standby,
            None => ClusterRole::Primary,
            Some(LinkRole::Standby) => ClusterRole::Standby,
            Some(LinkRole::Demoted) => ClusterRole::Demoted,
            Some(LinkRole::Promoted) => ClusterRole::Promoted,
        }
    }

    /// The link in the state, unless it is that of a seed's source.
    pub(crate) fn link<'s>(&self, state: &'s State) -> Option<&'s queen_model::Link> {
        state.link().filter(|_| !self.is_pending(state))
    }

    pub(crate) fn name_of(&self, id: u32) -> String {
        if self.name.is_empty() { default_name(id) } else { self.name.clone() }
    }
}

pub(crate) fn default_name(id: u32) -> String {
    format!("standby-{id:08x}")
}
