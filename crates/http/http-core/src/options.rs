//! What the operator chooses about this edge.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use queen_auth::Authenticator;
use queen_history::History;
use queen_history::queues::QueueHistory;
use queen_traffic::HttpStats;

use crate::metrics::HttpMetrics;
use crate::rates::KvRates;

/// Where a new group starts when its pop says nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscribeDefault {
    /// At the pop's own time.
    New,
    /// Before the oldest retained message.
    All,
}

impl SubscribeDefault {
    /// Reads a mode's text. An unknown one is `All`, with a warning if it is part of a request.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        Self::known(text).unwrap_or_else(|| {
            let mode = crate::warning::quoted(text);
            crate::warning::warn(format!(
                "unknown subscriptionMode {mode} is treated as all: use new or all"
            ));
            Self::All
        })
    }

    /// Reads `new` or `latest`, `all` or `earliest`, and their variants, in any case.
    #[must_use]
    pub fn known(text: &str) -> Option<Self> {
        let text = text.trim();
        let is_one_of = |modes: &[&str]| modes.iter().any(|mode| text.eq_ignore_ascii_case(mode));
        if is_one_of(&["new", "new-only", "new_only", "newonly", "latest", "now"]) {
            return Some(Self::New);
        }
        is_one_of(&["all", "earliest", "from_beginning"]).then_some(Self::All)
    }
}

/// Limits of one call about keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvLimits {
    /// Bytes of a value as JSON without blanks.
    pub value_bytes_max: usize,
    /// Operations.
    pub ops_max: usize,
    /// Keys that are written or read; a page counts as many as it may have.
    pub keys_max: usize,
}

impl Default for KvLimits {
    fn default() -> Self {
        Self { value_bytes_max: 65_536, ops_max: 256, keys_max: 1024 }
    }
}

/// Limits of one call about timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimerLimits {
    /// Bytes of a payload.
    pub payload_bytes_max: usize,
    /// Seconds until a timer is due.
    pub horizon_s: i64,
    /// Operations.
    pub ops_max: usize,
}

impl Default for TimerLimits {
    fn default() -> Self {
        Self { payload_bytes_max: 1 << 20, horizon_s: 7_776_000, ops_max: 256 }
    }
}

/// A node's history, and who it is.
#[derive(Clone, Debug)]
pub struct NodeHistory {
    /// Its rows.
    pub rows: Arc<History>,
    /// The rows of queues; none where their file cannot be opened.
    pub queues: Option<Arc<QueueHistory>>,
    /// The node's name.
    pub server: String,
    /// The port that it listens on.
    pub port: u16,
}

/// A figure or text that this edge shows and somebody else knows.
pub type Source<T> = Arc<dyn Fn() -> T + Send + Sync>;

/// The settings of the routes.
#[derive(Clone)]
pub struct AppOptions {
    /// The build's version, shown by `/health`.
    pub version: &'static str,
    /// Bytes of a request body at most.
    pub body_bytes_max: usize,
    /// How long a request body may take to arrive.
    pub body_timeout: Duration,
    /// Wait of a pop and deadline of a push that name none.
    pub default_timeout: Duration,
    /// Deadline of every other write.
    pub statement_timeout: Duration,
    /// Used by a pop that names neither a mode nor a start.
    pub subscribe_default: SubscribeDefault,
    /// Lets callers in; none lets everybody do everything.
    pub auth: Option<Arc<Authenticator>>,
    /// Whether the header `x-queen-tenant` names the tenant.
    pub tenancy_header: bool,
    /// Names under which the node may be asked, lower case; none lets every name in.
    pub hosts: Vec<String>,
    /// Partitions in a queue's detail at most.
    pub partitions_max: usize,
    /// Limits of calls about keys.
    pub kv: KvLimits,
    /// How often each tenant may call about keys; none where there is one tenant.
    pub kv_rates: Option<Arc<KvRates>>,
    /// Limits of calls about timers.
    pub timers: TimerLimits,
    /// Counts of requests and messages.
    pub stats: Arc<HttpStats>,
    /// Series of keys, locks and timers.
    pub metrics: Arc<HttpMetrics>,
    /// Text of `/metrics/prometheus`.
    pub prometheus: Source<String>,
    /// Resident memory of the process in bytes.
    pub resident_bytes: Source<u64>,
    /// What the node remembers of itself; nothing until it is set, which is when the data directory is this node's.
    pub history: Arc<OnceLock<NodeHistory>>,
}

impl fmt::Debug for AppOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AppOptions")
            .field("version", &self.version)
            .field("body_bytes_max", &self.body_bytes_max)
            .field("body_timeout", &self.body_timeout)
            .field("default_timeout", &self.default_timeout)
            .field("statement_timeout", &self.statement_timeout)
            .field("subscribe_default", &self.subscribe_default)
            .field("auth", &self.auth)
            .field("tenancy_header", &self.tenancy_header)
            .field("hosts", &self.hosts)
            .field("partitions_max", &self.partitions_max)
            .field("kv", &self.kv)
            .field("kv_rates", &self.kv_rates)
            .field("timers", &self.timers)
            .finish_non_exhaustive()
    }
}

/// The settings of the listener.
#[derive(Clone, Copy, Debug)]
pub struct ServeOptions {
    /// Connections that may stay open. A few more are accepted for one request each.
    pub connections_max: u32,
    /// How long a request head may take from its first byte; also from connecting to the first byte.
    pub head_timeout: Duration,
    /// How long a connection may stay open without a request.
    pub idle_timeout: Duration,
    /// How long requests in flight may take to finish at a stop.
    pub stop_timeout: Duration,
}

impl Default for ServeOptions {
    /// Limits that protect a node without being noticed by clients.
    fn default() -> Self {
        Self {
            connections_max: 16_384,
            head_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(75),
            stop_timeout: Duration::from_secs(20),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_spellings_mean_new() {
        for text in ["new", "NEW", " new-only ", "New_Only", "newonly"] {
            assert_eq!(SubscribeDefault::parse(text), SubscribeDefault::New, "{text}");
        }
        for text in ["all", "from_beginning", "", "newest"] {
            assert_eq!(SubscribeDefault::parse(text), SubscribeDefault::All, "{text}");
        }
    }
}
