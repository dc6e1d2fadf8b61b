//! The brokers before they are open: the listener answers while the data directory loads.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use queen_api::{Api, CallError, Health};
use queen_record::ids::Tenant;

use crate::{GroupState, Placement};

/// Holds the broker of each Raft group once they are open; until then every call is refused as "not serving".
#[derive(Debug, Default)]
pub struct Gate(OnceLock<Open>);

#[derive(Debug)]
struct Open {
    apis: Vec<Arc<Api>>,
    states: Vec<GroupState>,
    placement: Placement,
}

impl Gate {
    /// A closed gate.
    #[must_use]
    pub fn new() -> Self {
        Self(OnceLock::new())
    }

    /// Lets every call from now on through to `api`; a second call changes nothing.
    pub fn open(&self, api: Api) {
        self.open_groups(vec![api], Placement::default());
    }

    /// Like [`Gate::open`], with one broker for each group of `placement`, in order.
    ///
    /// With several groups, tenants are served only while `queen_http::App::maintain_groups` runs.
    pub fn open_groups(&self, apis: Vec<Api>, placement: Placement) {
        let states = apis.iter().map(|_| GroupState::default()).collect();
        let apis = apis.into_iter().map(Arc::new).collect();
        self.0.get_or_init(|| Open { apis, states, placement });
    }

    /// The broker of group 0.
    ///
    /// # Errors
    /// [`CallError::NotServing`] while the gate is closed.
    pub fn api(&self) -> Result<&Api, CallError> {
        self.group(0)
    }

    /// The broker of every group, in order.
    ///
    /// # Errors
    /// [`CallError::NotServing`] while the gate is closed.
    pub fn all(&self) -> Result<&[Arc<Api>], CallError> {
        self.0.get().map(|open| &*open.apis).ok_or_else(closed)
    }

    /// The Raft group that serves a tenant, and its broker.
    ///
    /// # Errors
    /// [`CallError::NotServing`] while the gate is closed, or the group has not confirmed that it owns the tenant.
    pub fn serving(&self, tenant: Tenant) -> Result<(usize, Arc<Api>), CallError> {
        let group = self.placement().map_or(0, |placement| placement.group_of(tenant));
        let api = self.all()?.get(group).ok_or_else(closed)?;
        if self.placement().is_some()
            && !self.state(group).is_some_and(|state| state.owns(tenant, group))
        {
            return Err(CallError::not_serving(format!(
                "Raft group {group} does not own the tenant yet"
            )));
        }
        Ok((group, Arc::clone(api)))
    }

    /// The broker of a group.
    ///
    /// # Errors
    /// [`CallError::NotServing`] while the gate is closed, or if there is no such group.
    pub fn group(&self, group: usize) -> Result<&Api, CallError> {
        self.all()?.get(group).map(Arc::as_ref).ok_or_else(closed)
    }

    /// What this node knows about a group.
    pub fn state(&self, group: usize) -> Option<&GroupState> {
        self.0.get()?.states.get(group)
    }

    /// The placement, if the gate is open and there are several groups.
    pub fn placement(&self) -> Option<&Placement> {
        self.0.get().map(|open| &open.placement).filter(|placement| placement.count() > 1)
    }

    /// The node's health; a closed gate is a node that loads.
    ///
    /// With several groups it has the figures of group 0, but the worst readiness, lag and cluster version of any group.
    pub fn health(&self) -> Health {
        match self.all() {
            Ok([api]) => api.cluster.health(),
            Ok(apis) => {
                combined(apis.iter().map(|api| api.cluster.health())).unwrap_or_else(loading)
            }
            Err(_) => loading(),
        }
    }
}

fn closed() -> CallError {
    CallError::not_serving("the data directory is loading")
}

fn combined(groups: impl Iterator<Item = Health>) -> Option<Health> {
    let named = groups.enumerate().map(|(group, mut health)| {
        let name = |text: String| format!("group {group}: {text}");
        (health.reason, health.damage) = (health.reason.map(name), health.damage.map(name));
        health
    });
    named.reduce(|mut all, next| {
        all.serving &= next.serving;
        all.storage_ready &= next.storage_ready;
        all.lag = all.lag.max(next.lag);
        all.quorum_ack = all.quorum_ack.zip(next.quorum_ack).map(|(a, b)| a.max(b));
        all.catalogue = all.catalogue.min(next.catalogue);
        // Damage that fails the health check is equal to the reason, and takes precedence.
        if all.reason.is_none() && next.damage.is_some() && next.damage == next.reason {
            all.damage = None;
        }
        all.reason = all.reason.or(next.reason);
        all.damage = all.damage.or(next.damage);
        if next.role == "leader" {
            all.role = match all.role {
                "follower" => "follower+leader",
                "candidate" => "candidate+leader",
                "learner" => "learner+leader",
                "stopped" => "stopped+leader",
                role => role,
            };
        }
        all
    })
}

fn loading() -> Health {
    Health {
        role: "candidate",
        term: 0,
        serving: false,
        applied: 0,
        committed: 0,
        is_clustered: false,
        has_leader: false,
        lag: Duration::ZERO,
        quorum_ack: None,
        refused: None,
        skipped: Vec::new(),
        catalogue: 0,
        storage_ready: false,
        reason: Some("the data directory is loading".to_owned()),
        damage: None,
    }
}
