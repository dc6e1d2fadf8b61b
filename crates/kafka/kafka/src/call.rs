//! The context of a request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use queen_access::Need;
use queen_api::kafka::topic_key;
use queen_api::{Api, Place, QUEUE_MODE};
use queen_record::ids::Tenant;

use crate::error::{Closed, Code, Failure};
use crate::lead::{Key, Lead};
use crate::listener::Listener;
use crate::login::Caller;
use crate::rows::{self, Rows};

/// How long a read waits until this node is known to be current.
const CURRENT_WAIT: Duration = Duration::from_secs(2);
/// For each connection.
const DENIALS_LOGGED_MAX: u64 = 8;
/// The bytes of a topic's and a group's name together.
pub(crate) const NAMES_BYTES_MAX: usize =
    queen_model::NAMES_BYTES_MAX - queen_record::ids::UUID_TEXT_LEN;

pub(crate) struct Call<'a> {
    pub(crate) server: &'a Listener,
    pub(crate) caller: &'a Caller,
    pub(crate) tenant: Tenant,
    pub(crate) peer: SocketAddr,
    pub(crate) api: Arc<Api>,
    raft_group: usize,
}

impl<'a> Call<'a> {
    pub(crate) fn new(
        server: &'a Listener,
        caller: &'a Caller,
        peer: SocketAddr,
    ) -> Result<Self, Closed> {
        let (raft_group, api) = (server.brokers)(caller.tenant).map_err(Closed::because)?;
        Ok(Self { server, caller, tenant: caller.tenant, peer, api, raft_group })
    }

    pub(crate) fn may(&self, need: Need<'_>) -> bool {
        self.caller.permissions.allows(need)
    }

    pub(crate) fn require(&self, need: Need<'_>, otherwise: Code) -> Result<(), Code> {
        if self.may(need) {
            return Ok(());
        }
        Err(self.deny(format_args!("{need:?}"), otherwise))
    }

    /// Logs what the token lacks, and returns `code`.
    pub(crate) fn deny(&self, need: std::fmt::Arguments<'_>, code: Code) -> Code {
        // The protocol has no place for the reason. A client that retries must not flood the log.
        if self.caller.denials.fetch_add(1, Ordering::Relaxed) < DENIALS_LOGGED_MAX {
            let (need, subject) = (need.to_string(), self.caller.subject.as_deref());
            let need =
                need.get(..need.floor_char_boundary(2 * NAMES_BYTES_MAX)).unwrap_or_default();
            tracing::warn!(peer = %self.peer, subject, "a Kafka client's token has no role or grant for {need}");
        }
        code
    }

    pub(crate) fn rows(&self) -> Rows<'_> {
        Rows { api: &self.api, tenant: self.tenant, timeout: self.server.options.write_timeout }
    }

    pub(crate) fn key(&self, name: &str) -> Key {
        (self.tenant, name.to_owned())
    }

    /// A restored leader serves nothing until it has recorded the truncation (K8).
    pub(crate) async fn is_leader(&self) -> bool {
        if self.api.cluster.place(Duration::ZERO).await != Place::Here {
            return false;
        }
        if self.api.topics.history().is_truncating {
            // A single node plans that entry only before a write. This one changes nothing, because no topic has an empty name.
            let nothing = vec![rows::delete(topic_key(""))];
            return Box::pin(self.rows().write(nothing)).await.is_ok();
        }
        true
    }

    /// Whether this node has applied everything that was committed before now.
    pub(crate) async fn is_current(&self) -> bool {
        self.api.cluster.may_read(CURRENT_WAIT).await
    }

    /// The leader's memory for this term.
    pub(crate) async fn lead(&self) -> Result<Arc<Lead>, Failure> {
        if !self.is_leader().await {
            return Err(Code::NotLeaderOrFollower.into());
        }
        Ok(self.server.leads.current(self.raft_group, &self.api, &self.server.options))
    }

    /// How long this node has served Kafka clients in its term. Call it on the leader.
    pub(crate) fn time_as_leader(&self) -> Duration {
        self.server.leads.current(self.raft_group, &self.api, &self.server.options).began.elapsed()
    }

    /// The coordinator of a group, for a caller that has `need`.
    pub(crate) async fn coordinator(&self, group: &str, need: Need<'_>) -> Result<Arc<Lead>, Code> {
        self.require(need, Code::GroupAuthorizationFailed)?;
        if !is_group_name(group) {
            return Err(Code::InvalidGroupId);
        }
        let lead = self.lead().await.map_err(|failure| failure.of_coordinator())?;
        lead.load_groups(self.tenant).await.map_err(|failure| failure.of_coordinator())?;
        lead.follow_deletion(&self.key(group)).await;
        Ok(lead)
    }

    /// Logs a change like the audit of the HTTP API.
    pub(crate) fn audit<T>(&self, request: &'static str, name: &str, result: &Result<T, Failure>) {
        tracing::info!(
            target: "audit",
            subject = self.caller.subject.as_deref().unwrap_or_default(),
            tenant = (self.tenant != Tenant::DEFAULT).then(|| tracing::field::display(self.tenant)),
            kafka = request,
            name = name.get(..name.floor_char_boundary(NAMES_BYTES_MAX)),
            error = result.as_ref().err().map_or(0, |failure| failure.code.code()),
            "audit"
        );
    }
}

pub(crate) fn is_group_name(name: &str) -> bool {
    (1..NAMES_BYTES_MAX).contains(&name.len())
        && name != QUEUE_MODE
        && !name.contains(char::is_control)
}

/// The wall clock, in milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().map_or(0, |time| i64::try_from(time.as_millis()).unwrap_or(0))
}
