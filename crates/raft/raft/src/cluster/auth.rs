//! Authentication between members.
//!
//! - A1: both ends prove that they know the token, and neither sends it ([`queen_raft_net::proof`]). The dialer proves first, so a stranger
//!   who connects gets nothing to test guesses against.
//! - A2: a proof is valid for one connection, one direction and one pair of node IDs.
//! - A3: no token is sent or accepted in clear. `HELLO` is only for clusters without a token, and
//!   for those that are getting one.
//! - A4: a connection does not outlive the token that it proved by more than a grace period ([`queen_raft_net::tokens`]).

use std::sync::Arc;

use queen_tls::PeerTls;

use super::Group;

pub(crate) use queen_raft_net::proof::{Nonce, Role, Transcript, nonce};
pub(crate) use queen_raft_net::tokens::Token;
pub use queen_raft_net::tokens::{EmptyToken, Tokens};

/// How a member protects its Raft port.
#[derive(Clone, Default)]
pub struct SecurityOptions {
    /// Tokens that can change at run time; `None` uses [`crate::ClusterOptions::token`].
    pub tokens: Option<Tokens>,
    /// Mutual TLS between members.
    pub tls: Option<Arc<PeerTls>>,
    /// Whether [`crate::ClusterOptions::listen`] is a default, not the operator's choice. A default of loopback is then widened
    /// if the stored membership gives this node another address.
    pub is_listen_default: bool,
    /// Whether to refuse a start if other machines could use the port without a token or mutual TLS.
    pub requires_secret: bool,
    /// Connections from any other Raft group are refused.
    pub group: Group,
}

impl std::fmt::Debug for SecurityOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecurityOptions").field("tls", &self.tls.is_some()).finish_non_exhaustive()
    }
}
