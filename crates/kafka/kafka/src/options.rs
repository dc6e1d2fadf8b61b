//! The settings of the listener.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use queen_access::AccessOptions;
use queen_auth::Authenticator;
use queen_tls::ServerTls;

/// Where clients reach a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Address {
    /// A name or an IP address, without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Address {
    /// Reads `host:port`.
    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        Some(Self { host, port: port.parse().ok()? })
    }
}

/// The settings. `docs/config-reference.md` describes them under the prefix `QUEEN_KAFKA_`.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// This node's address.
    pub advertised: Address,
    /// Other members' addresses. The default is a member's HTTP host with this node's port.
    pub peers: BTreeMap<u64, Address>,
    /// The partitions of a topic that declares none.
    pub default_partitions: i32,
    /// Whether a metadata request creates topics.
    pub auto_create: bool,
    /// How long a new group waits for further members.
    pub join_delay: Duration,
    /// The members of one group.
    pub group_members_max: usize,
    /// The deduplication window of new topics, in seconds; 0 changes no queue.
    pub dedup_window_s: i32,
    /// Open connections.
    pub connections_max: usize,
    /// The size of one request.
    pub request_bytes_max: usize,
    /// Refuses a produce request that needs more memory than this.
    pub request_memory: Option<queen_api::request_memory::RequestMemory>,
    /// The memory for requests, for their decoded records, and for fetch responses, each.
    pub inflight_bytes: usize,
    /// The size of one fetch response.
    pub fetch_bytes_max: usize,
    /// The partitions in one metadata response.
    pub metadata_partitions_max: usize,
    /// The time to receive a request, to complete a handshake, or to make progress with a response.
    pub frame_timeout: Duration,
    /// The time between requests.
    pub idle_timeout: Duration,
    /// The timeout of a write.
    pub write_timeout: Duration,
    /// How many of a record's headers are copied to its message.
    pub header_limits: queen_record::headers::HeaderLimits,
}

/// How clients are authenticated and connections encrypted. The default does neither.
#[derive(Clone, Debug, Default)]
pub struct Security {
    /// Requires SASL/PLAIN with a token as the password.
    pub authenticator: Option<Arc<Authenticator>>,
    /// How tokens map to grants and tenants.
    pub access: AccessOptions,
    /// Requires TLS.
    pub tls: Option<Arc<ServerTls>>,
    /// Accepts connections without TLS too.
    pub allow_plaintext: bool,
    /// Closes the connections of other machines.
    pub is_this_machine_only: bool,
}
