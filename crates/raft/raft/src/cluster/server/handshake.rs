//! The listener's side of the handshake. `network/handshake.rs` shows the frames.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{HELLO_BYTES_MAX, Server};
use crate::cluster::Group;
use crate::cluster::auth::{Nonce, Role, Token, Transcript, nonce};
use crate::cluster::identity::{Greeting, Welcome};
use crate::cluster::link::Link;
use crate::cluster::network::{
    MAGIC, frame, kind, put_reserved, read_frame, skip_reserved, write_frame,
};
use crate::cluster::runtime::blocking;
use crate::cluster::transport::{Opened, Opening};
use crate::cluster::wire::{Wire, WireError, blob_of, u64_of};
use crate::cluster::{floor, remote};

/// Bytes that are read and discarded after a refusal.
const DISCARD_BYTES_MAX: u64 = 64 << 10;

/// A dialer that knows the token and means this node.
pub(super) struct Verified {
    pub(super) from: u64,
    token: Arc<Token>,
    greeting: Greeting,
    /// `None` after a `HELLO`.
    transcript: Option<Transcript>,
}

/// Who has proved a token.
#[expect(clippy::large_enum_variant, reason = "one value per connection")]
pub(super) enum Admitted {
    Member(Verified),
    /// With its greeting.
    Standby(Bytes),
}

enum Failure {
    /// The dialer is told why.
    Refused(String),
    Io(io::Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<WireError> for Failure {
    fn from(_: WireError) -> Self {
        Self::Refused("the handshake is malformed".to_owned())
    }
}

impl Server {
    /// Runs everything that a stranger can cause: the TLS handshake, the check of the token, and a refusal.
    pub(super) async fn authenticate(
        &self,
        opening: Opening,
    ) -> io::Result<(Box<dyn Link>, Admitted)> {
        let Opened { mut link, binding, refusal } = opening.await.inspect_err(|error| {
            if error.kind() == io::ErrorKind::InvalidData {
                self.log_refusal(&error.to_string());
            }
        })?;
        let verified = match refusal {
            Some(reason) => Err(Failure::Refused(reason.to_owned())),
            None => self.verify(&mut link, binding).await,
        };
        match verified {
            Ok(Admitted::Member(verified)) => {
                Ok((verified.token.guard(link), Admitted::Member(verified)))
            }
            Ok(standby) => Ok((link, standby)),
            Err(Failure::Io(error)) => Err(error),
            Err(Failure::Refused(reason)) => {
                self.refuse(&mut link, &reason).await?;
                // Closing with unread bytes resets the connection, which the dialer would take for a dead process.
                link.shutdown().await?;
                tokio::io::copy(&mut link.take(DISCARD_BYTES_MAX), &mut tokio::io::sink()).await?;
                Err(io::Error::new(io::ErrorKind::PermissionDenied, reason))
            }
        }
    }

    /// Responds to the greeting. Returns whether the dialer may send requests.
    pub(super) async fn welcome(
        &self,
        link: &mut Box<dyn Link>,
        verified: Verified,
    ) -> io::Result<bool> {
        let Verified { from, token, greeting, transcript } = verified;
        if self.store.floor.is_outdated(from, greeting.now.boot) {
            return self.refuse(link, &floor::outdated(from)).await.map(|()| false);
        }
        let identity = self.identity.clone();
        let welcome = match blocking(move || identity.welcome(from, &greeting)).await? {
            Ok(welcome) => welcome,
            Err(error) => return self.refuse(link, &error.to_string()).await.map(|()| false),
        };
        let is_known = matches!(welcome, Welcome::Known { .. });
        let response = frame(kind::ANSWER, |out| {
            let Some(transcript) = transcript else { return welcome.put(out) };
            let mut message = Vec::new();
            put_reserved(&mut message);
            welcome.put(&mut message);
            transcript.sign(&token, Role::Listener, &message, out);
        });
        write_frame(link, &response).await?;
        Ok(is_known)
    }

    async fn verify(
        &self,
        link: &mut Box<dyn Link>,
        binding: Option<Nonce>,
    ) -> Result<Admitted, Failure> {
        let (first, mut body) = read_frame(link, HELLO_BYTES_MAX).await?;
        let group = Group::take(&mut body);
        if first == kind::LINK_OPEN {
            // Before the token: a group that the source lacks dials a port that may belong to another cluster.
            if let Some(reason) = self.caller.group.link_mismatch(group) {
                return Err(Failure::Refused(reason));
            }
            let admitted = remote::admit(&self.store.port, link, binding, &body).await?;
            return admitted
                .map(Admitted::Standby)
                .map_err(|reason| Failure::Refused(reason.into()));
        }
        if !matches!(first, kind::OPEN | kind::HELLO) || !body.starts_with(&MAGIC) {
            return Err(Failure::Refused("unsupported handshake or protocol version".to_owned()));
        }
        drop(body.split_to(MAGIC.len()));
        let (from, to) = (u64_of(&mut body)?, u64_of(&mut body)?);
        let verified = if first == kind::HELLO {
            self.verify_hello(from, body)?
        } else {
            let transcript = Transcript {
                dialer: from,
                listener: to,
                nonce: Nonce::try_from(&*body).map_err(|_| WireError::Short)?,
                is_tls: binding.is_some(),
                challenge: binding.unwrap_or_else(nonce),
            };
            self.verify_proof(link, transcript).await?
        };
        if let Some(reason) = self.caller.group.mismatch(from, group) {
            return Err(Failure::Refused(reason));
        }
        if to != self.node {
            let reason = format!("node {from} expected node {to}, but this is node {}", self.node);
            return Err(Failure::Refused(reason));
        }
        Ok(Admitted::Member(verified))
    }

    async fn verify_proof(
        &self,
        link: &mut Box<dyn Link>,
        transcript: Transcript,
    ) -> Result<Verified, Failure> {
        if !transcript.is_tls {
            let challenge = frame(kind::CHALLENGE, |out| out.extend(transcript.challenge));
            write_frame(link, &challenge).await?;
        }
        let (found, signed) = read_frame(link, HELLO_BYTES_MAX).await?;
        if found != kind::PROOF {
            return Err(WireError::Unknown { what: "frame", found: found.into() }.into());
        }
        let (from, verify) =
            (transcript.dialer, |token: &Token| transcript.verify(token, Role::Dialer, &signed));
        let token = self.caller.tokens.find(|token| verify(token).is_some());
        let proved = token.and_then(|token| Some((verify(&token)?, token)));
        let (mut message, token) = proved.ok_or_else(|| different_token(from))?;
        skip_reserved(&mut message)?;
        Ok(Verified {
            from,
            token,
            greeting: Greeting::decode(message)?,
            transcript: Some(transcript),
        })
    }

    fn verify_hello(&self, from: u64, mut body: Bytes) -> Result<Verified, Failure> {
        // Only the first release sends its token here. The response says nothing about that token.
        if !blob_of(&mut body)?.is_empty() {
            return Err(Failure::Refused(floor::outdated(from)));
        }
        let token =
            self.caller.tokens.find(Token::is_empty).ok_or_else(|| different_token(from))?;
        Ok(Verified { from, token, greeting: Greeting::decode(body)?, transcript: None })
    }

    async fn refuse(&self, link: &mut Box<dyn Link>, reason: &str) -> io::Result<()> {
        self.log_refusal(reason);
        let refused = frame(kind::REFUSED, |out| out.extend_from_slice(reason.as_bytes()));
        write_frame(link, &refused).await
    }

    fn log_refusal(&self, reason: &str) {
        if self.refusals.allows(reason) {
            tracing::warn!("refused a member's connection: {reason}");
        }
    }
}

fn different_token(from: u64) -> Failure {
    Failure::Refused(format!("node {from} has a different QUEEN_RAFT_TOKEN"))
}
