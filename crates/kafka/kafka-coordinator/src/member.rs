//! One member of a group.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use queen_kafka_wire::request::Join;
use tokio::sync::oneshot::Sender;

use crate::Joined;
use crate::snapshot::{Base64, StoredMember};

/// What a member, or one of its protocols, takes in memory beside its texts.
const OVERHEAD_BYTES: usize = 128;

/// The connection that a join request came from.
#[derive(Clone, Debug, Default)]
pub struct Client {
    /// The client ID.
    pub id: String,
    /// The IP address.
    pub host: String,
}

/// A member.
#[derive(Debug)]
pub struct Member {
    /// The ID of a static member.
    pub instance_id: Option<String>,
    /// Where it last joined from.
    pub client: Client,
    /// What the group's leader assigned to it in this generation.
    pub assignment: Bytes,
    pub(crate) protocols: Vec<(String, Bytes)>,
    pub(crate) session_timeout: Duration,
    pub(crate) rebalance_timeout: Duration,
    pub(crate) seen: Instant,
    /// Whether it has not been in a generation yet. Its client may not know its ID, so it is not stored.
    pub(crate) is_new: bool,
    /// Its requests that wait for the rest of the group. Its session does not expire meanwhile.
    pub(crate) joining: Option<Sender<Result<Joined, ResponseError>>>,
    pub(crate) syncing: Option<Sender<Result<Bytes, ResponseError>>>,
}

/// Sends a response. The client may be gone, which its session timeout will show.
pub(crate) fn respond<T>(waiting: &mut Option<Sender<T>>, response: T) {
    if let Some(sender) = waiting.take() {
        drop(sender.send(response));
    }
}

impl Member {
    pub(crate) fn new(join: &Join, client: Client, now: Instant) -> Self {
        let millis = |millis: i32| Duration::from_millis(millis.try_into().unwrap_or(0));
        Self {
            instance_id: join.identity.instance_id.clone(),
            client,
            assignment: Bytes::new(),
            protocols: join.protocols.clone(),
            session_timeout: millis(join.session_timeout_ms),
            rebalance_timeout: millis(join.rebalance_timeout_ms),
            seen: now,
            is_new: true,
            joining: None,
            syncing: None,
        }
    }

    pub(crate) fn stored(&self, id: &str) -> StoredMember {
        let millis = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
        let protocols =
            self.protocols.iter().map(|(name, data)| (name.clone(), Base64(data.clone())));
        StoredMember {
            id: id.to_owned(),
            instance_id: self.instance_id.clone(),
            client_id: self.client.id.clone(),
            host: self.client.host.clone(),
            session_timeout_ms: millis(self.session_timeout),
            rebalance_timeout_ms: millis(self.rebalance_timeout),
            protocols: protocols.collect(),
            assignment: Base64(self.assignment.clone()),
        }
    }

    /// A stored member and its ID. Its session starts now.
    pub(crate) fn restored(stored: StoredMember, now: Instant) -> (String, Self) {
        let member = Self {
            instance_id: stored.instance_id,
            client: Client { id: stored.client_id, host: stored.host },
            assignment: stored.assignment.0,
            protocols: stored.protocols.into_iter().map(|(name, data)| (name, data.0)).collect(),
            session_timeout: Duration::from_millis(stored.session_timeout_ms.into()),
            rebalance_timeout: Duration::from_millis(stored.rebalance_timeout_ms.into()),
            seen: now,
            is_new: false,
            joining: None,
            syncing: None,
        };
        (stored.id, member)
    }

    /// The protocols that it offers, each with its metadata.
    pub fn protocols(&self) -> &[(String, Bytes)] {
        &self.protocols
    }

    /// Its metadata for a protocol.
    pub fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        self.protocols.iter().find(|(name, _)| name == protocol).map(|(_, metadata)| metadata)
    }

    /// Its memory, with the given ID and without its assignment.
    pub(crate) fn size(&self, id: &str) -> usize {
        let protocols =
            self.protocols.iter().map(|(name, data)| name.len() + data.len() + OVERHEAD_BYTES);
        let instance = self.instance_id.as_ref().map_or(0, String::len);
        protocols.sum::<usize>() + id.len() + instance + self.client.id.len() + 2 * OVERHEAD_BYTES
    }

    pub(crate) fn is_expired(&self, now: Instant) -> bool {
        self.joining.is_none() && self.syncing.is_none() && now >= self.seen + self.session_timeout
    }

    /// Fails its waiting requests.
    pub(crate) fn dismiss(&mut self, error: ResponseError) {
        respond(&mut self.joining, Err(error));
        respond(&mut self.syncing, Err(error));
    }
}
