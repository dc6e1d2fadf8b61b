//! Promotes, demotes and fences a cluster through any of its nodes. A follower asks its leader over the Raft port.

use std::time::Duration;

use bytes::Bytes;
use queen_cluster_types::{
    ClusterRole, DemotionToken, LinkChange, LinkError, LinkStatus, OtherCluster, ReaderStatus,
};
use queen_raft::remote::Remote;
use queen_record::ids::Micros;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};

use crate::Standby;
use crate::linked::{Names, Update};
use crate::order::{self, Order, accepts_writes};
use crate::protocol::NodeStatus;

/// Starts a request to the leader. A forwarded push starts with its number of parts, which is never this large.
const PREFIX: &[u8] = b"\xff\xff\xff\xfflink";
const POLL: Duration = Duration::from_millis(10);
/// A demotion needs a standby that has reported within this time.
const READER_IDLE_MAX_MS: u64 = 10_000;
const LACKING: &str = "no standby with a working link has reported, because the leader's log lacks entries that the standby needs: \
                       if it reads from another member, transfer the leadership there, and otherwise seed it again";

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Control {
    Status,
    Promote(Option<String>),
    Demote,
    Fence(Option<NodeStatus>),
    Unfence,
    Forget(String),
    /// Standbys that the sender knows and the replicated list lacks.
    List(Names),
    /// How far the sender's standbys have carried out the erasures, by link ID.
    Erased(Vec<(u32, u64)>),
}

type Outcome = Result<LinkStatus, LinkError>;

fn no_leader() -> LinkError {
    LinkError::new("no_leader", "timeout: this cluster has no leader: retry")
}

impl Standby {
    /// The leader's view of the link.
    ///
    /// # Errors
    /// There is no leader within `limit`.
    pub async fn leader_status(&self, limit: Duration) -> Outcome {
        self.control(&Control::Status, Instant::now() + limit).await
    }

    /// Makes the cluster accept writes. With a token, it first waits for all entries of the demoted source.
    ///
    /// # Errors
    /// [`LinkError`].
    pub async fn promote(
        &self,
        token: Option<DemotionToken>,
        limit: Duration,
    ) -> Result<(), LinkError> {
        let control = Control::Promote(token.map(|token| token.to_string()));
        self.change(&control, limit).await.map(drop)
    }

    /// Makes the cluster refuse writes.
    ///
    /// # Errors
    /// [`LinkError`].
    pub async fn demote(&self, limit: Duration) -> Result<DemotionToken, LinkError> {
        let token = self.change(&Control::Demote, limit).await?.link.and_then(|link| link.token);
        let changed =
            || LinkError::new("already_standby", "the role changed again during the demotion");
        token.ok_or_else(changed)?.parse()
    }

    /// Fences or unfences the cluster, or removes a standby from its list.
    ///
    /// # Errors
    /// [`LinkError`].
    pub async fn change_link(&self, change: LinkChange, limit: Duration) -> Result<(), LinkError> {
        let (control, is_removed) = match change {
            LinkChange::Fence => (Control::Fence(None), false),
            LinkChange::Unfence => (Control::Unfence, false),
            LinkChange::Forget(name) => {
                let is_removed = !self.queue.is_leading() && self.started()?.holds().forget(&name);
                (Control::Forget(name), is_removed)
            }
        };
        match self.change(&control, limit).await {
            // The leader need not have the same standbys in its list.
            Err(error) if is_removed && error.code == "unknown_standby" => Ok(()),
            result => result.map(drop),
        }
    }

    /// Returns once this node has applied the change.
    async fn change(&self, control: &Control, limit: Duration) -> Outcome {
        let until = Instant::now() + limit;
        let status = self.control(control, until).await?;
        let remote = self.started()?;
        let applied = async {
            while remote.catch_up().await.is_err() {
                sleep(POLL).await;
            }
        };
        let late = |_| {
            LinkError::new(
                "timeout",
                "timeout: the change is made, but this node has not applied it yet",
            )
        };
        timeout_at(until, applied).await.map_err(late)?;
        Ok(status)
    }

    fn started(&self) -> Result<&Remote, LinkError> {
        self.remote.get().ok_or_else(no_leader)
    }

    /// Repeats a request until it has a final result. Every request can be repeated safely.
    pub(crate) async fn control(&self, control: &Control, until: Instant) -> Outcome {
        let unknown =
            || LinkError::new("timeout", "timeout: the request may still take effect: repeat it");
        let mut may_be_done = false;
        loop {
            let Ok(outcome) = timeout_at(until, self.attempt(control)).await else {
                return Err(if matches!(control, Control::Status) {
                    no_leader()
                } else {
                    unknown()
                });
            };
            match outcome {
                Err(error) if ["no_leader", "behind", "timeout"].contains(&&*error.code) => {
                    may_be_done |= error.code == "timeout";
                    // An attempt that is cut off by the deadline would have an unknown outcome.
                    if Instant::now() + 50 * POLL >= until {
                        return Err(if may_be_done { unknown() } else { error });
                    }
                }
                outcome => return outcome,
            }
            sleep(POLL).await;
        }
    }

    async fn attempt(&self, control: &Control) -> Outcome {
        if self.queue.is_leading() {
            return self.execute(control.clone()).await;
        }
        let undecodable =
            |_| LinkError::new("upgrading", "the leader runs another version: finish the upgrade");
        let request = [PREFIX, &serde_json::to_vec(control).map_err(undecodable)?].concat();
        match self.started()?.ask_leader(request.into()).await {
            Ok(response) => serde_json::from_slice(&response).map_err(undecodable)?,
            Err(queen_raft::NotRun::Unsent(_)) => Err(no_leader()),
            Err(queen_raft::NotRun::Unknown(reason)) => Err(LinkError::new("timeout", reason)),
        }
    }

    /// Whether a follower's request to its leader is for [`Standby::respond`].
    pub fn is_request(request: &[u8]) -> bool {
        request.starts_with(PREFIX)
    }

    /// Handles a follower's request.
    pub async fn respond(&self, request: Bytes) -> Vec<u8> {
        let outcome = match serde_json::from_slice(request.get(PREFIX.len()..).unwrap_or_default())
        {
            Ok(control) => self.execute(control).await,
            Err(_) => Err(LinkError::new("upgrading", "the leader runs an older version")),
        };
        // An empty response is reported as undecodable.
        serde_json::to_vec(&outcome).unwrap_or_default()
    }

    async fn execute(&self, control: Control) -> Outcome {
        // A leader that was deposed without knowing it must not respond from its state.
        if !self.queue.is_leading() || self.started()?.catch_up().await.is_err() {
            return Err(no_leader());
        }
        let holds = self.started()?.holds();
        let order = match control {
            Control::Status => return Ok(self.status()),
            Control::Erased(versions) => {
                self.erased.lock().hear(versions);
                return Ok(self.status());
            }
            Control::Promote(token) => {
                Order::Promote(token.map(|token| token.parse()).transpose()?)
            }
            Control::Demote => Order::Demote,
            Control::Fence(theirs) => Order::Fence(theirs),
            Control::Unfence => Order::Unfence,
            Control::Forget(name) => {
                let remove = self.clusters_named(holds, &name);
                Order::Forget(name, Update { remove, ..Update::default() })
            }
            // This leader may be about to fence itself. The sender asks again.
            Control::List(_) if self.queue.refuses_writes() => return Ok(self.status()),
            Control::List(add) => Order::List(Update { add, remove: self.reseeded(holds) }),
        };
        // An order pauses the copying, so one that would be refused is not passed to the core.
        order::effects(&order, (&self.state.read(), &self.options), (Micros(0), 0))?;
        let status = self.status();
        match &order {
            Order::Demote if status.role != ClusterRole::Demoted => {
                let can_follow =
                    |it: &ReaderStatus| it.idle_ms < READER_IDLE_MAX_MS && it.missing.is_none();
                if !status.readers.iter().any(can_follow) {
                    let text = "no standby with a working link has reported in the last 10 s, so a demotion would leave no cluster that accepts writes; if the standby was promoted, run `queen standby fence`";
                    let is_lacking =
                        status.readers.iter().any(|it| it.idle_ms < READER_IDLE_MAX_MS);
                    return Err(LinkError::new(
                        "no_standby",
                        if is_lacking { LACKING } else { text },
                    ));
                }
                // The next source must know every standby, also one that has only just reported.
                let add = self.unlisted(holds);
                if !add.is_empty() {
                    self.order(Order::List(Update { add, ..Update::default() })).await?;
                }
                self.announce_demotion().await;
            }
            Order::Promote(None)
                if status.role == ClusterRole::Demoted
                    && self.peer.lock().other() == Some(OtherCluster::Writable) =>
            {
                let text = "the other cluster is promoted and accepts writes, so the switchover cannot be aborted: switch back instead";
                return Err(LinkError::new("fenced", text));
            }
            Order::Forget(name, update) => {
                if !holds.forget(name) && update.is_empty() {
                    let text = format!(
                        "no standby is named {name:?}: see `queen standby status`, or `waitingFor` of an erasure"
                    );
                    return Err(LinkError::new("unknown_standby", text));
                }
                // A hold that came back after a crash would be listed again.
                holds.flush().await.map_err(|text| LinkError::new("timeout", text))?;
                // Only a cluster that accepts writes can tell its other nodes through the log.
                if !accepts_writes(status.role) {
                    return Ok(self.status());
                }
            }
            _ => {}
        }
        self.order(order).await?;
        Ok(self.status())
    }

    async fn order(&self, order: Order) -> Result<(), LinkError> {
        let lost = |_| LinkError::new("timeout", "the leader changed");
        self.queue.order(order).await.map_err(lost)?
    }
}
