//! The dialer's side of the handshake.
//!
//! ```text
//! dialer                                     listener
//! OPEN   magic | from | to | nonce      ->
//!                                       <-   CHALLENGE  nonce                   left out with TLS
//! PROOF  signed(reserved | greeting)    ->
//!                                       <-   ANSWER     signed(reserved | welcome)
//! ```
//!
//! A node without a token sends `HELLO` (magic | from | to | empty blob | greeting) instead, and
//! receives an unsigned welcome.

use std::io;
use std::sync::Arc;

use bytes::{BufMut, Bytes};

use super::{CallFailed, Caller, MAGIC, Meter, frame, kind, read_frame, write_frame};
use crate::cluster::auth::{Nonce, Role, Token, Transcript, nonce};
use crate::cluster::identity::{Greeting, Welcome};
use crate::cluster::link::Link;
use crate::cluster::transport::TLS_REQUIRED;
use crate::cluster::wire::{Wire, WireError, put_blob, u8_of};

const RESPONSE_BYTES_MAX: usize = 4096;
/// How the first release refuses `OPEN`. It states its version only in return for the token itself.
pub(crate) const FIRST_RELEASE_REFUSAL: &str = "this is no greeting of this version";

/// Appends the first byte of a signed message. It is always 0, and every member skips it.
pub(crate) fn put_reserved(out: &mut Vec<u8>) {
    out.put_u8(0);
}

/// Removes that byte.
pub(crate) fn skip_reserved(message: &mut Bytes) -> Result<(), WireError> {
    u8_of(message).map(drop)
}

/// A link whose handshake is complete.
pub(super) struct Greeted {
    pub(super) link: Box<dyn Link>,
    pub(super) meter: Arc<Meter>,
    pub(super) greeting: Greeting,
    pub(super) welcome: Welcome,
}

/// One attempt to connect to a member.
pub(super) struct Handshake<'a> {
    pub(super) caller: &'a Caller,
    pub(super) target: u64,
    pub(super) address: &'a str,
    pub(super) token: &'a Token,
}

/// A connection before the handshake.
struct Dialed {
    link: Box<dyn Link>,
    meter: Arc<Meter>,
    binding: Option<Nonce>,
    greeting: Greeting,
}

impl Handshake<'_> {
    pub(super) async fn run(&self) -> Result<Greeted, CallFailed> {
        let dialed = self.connect().await?;
        if self.token.is_empty() {
            return self.hello(dialed).await;
        }
        match self.prove(dialed).await {
            Err(CallFailed::Refused { reason, .. }) if reason == FIRST_RELEASE_REFUSAL => {
                Err(self.distrusted(&self.caller.store.floor.reject(self.target, None)))
            }
            proved => proved,
        }
    }

    async fn connect(&self) -> Result<Dialed, CallFailed> {
        let connecting = self.caller.transport.connect(self.address);
        let opening = self.step(connecting).await?;
        let opened = self.step(opening).await?;
        let (link, meter) = self.caller.store.network.meter(self.target, opened.link);
        let greeting = self.caller.identity.greeting(self.target);
        Ok(Dialed { link, meter, binding: opened.binding, greeting })
    }

    async fn prove(&self, dialed: Dialed) -> Result<Greeted, CallFailed> {
        let Dialed { mut link, meter, binding, greeting } = dialed;
        let nonce = nonce();
        let mut unsent = self.first_frame(kind::OPEN, |out| out.put_slice(&nonce));
        let challenge = if let Some(binding) = binding {
            binding
        } else {
            let open = std::mem::take(&mut unsent);
            let challenge = self.exchange(&mut link, &open, kind::CHALLENGE).await?;
            Nonce::try_from(&*challenge).map_err(|_| self.malformed(&WireError::Short))?
        };
        let (dialer, listener, is_tls) = (self.caller.node, self.target, binding.is_some());
        let transcript = Transcript { dialer, listener, nonce, is_tls, challenge };
        let mut message = Vec::new();
        put_reserved(&mut message);
        greeting.put(&mut message);
        unsent.extend(frame(kind::PROOF, |out| {
            transcript.sign(self.token, Role::Dialer, &message, out);
        }));
        let signed = self.exchange(&mut link, &unsent, kind::ANSWER).await?;
        let Some(mut message) = transcript.verify(self.token, Role::Listener, &signed) else {
            return Err(self.distrusted("it did not prove that it knows QUEEN_RAFT_TOKEN"));
        };
        skip_reserved(&mut message).map_err(|error| self.malformed(&error))?;
        let welcome = Welcome::decode(message).map_err(|error| self.malformed(&error))?;
        Ok(Greeted { link, meter, greeting, welcome })
    }

    async fn hello(&self, dialed: Dialed) -> Result<Greeted, CallFailed> {
        let Dialed { mut link, meter, greeting, .. } = dialed;
        let hello = self.first_frame(kind::HELLO, |out| {
            put_blob(out, &[]);
            greeting.put(out);
        });
        let body = self.exchange(&mut link, &hello, kind::ANSWER).await?;
        let welcome = Welcome::decode(body).map_err(|error| self.malformed(&error))?;
        Ok(Greeted { link, meter, greeting, welcome })
    }

    fn first_frame(&self, kind: u8, rest: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        frame(kind, |out| {
            self.caller.group.put(out);
            out.put_slice(&MAGIC);
            out.put_u64_le(self.caller.node);
            out.put_u64_le(self.target);
            rest(out);
        })
    }

    /// One round trip.
    async fn exchange(
        &self,
        link: &mut Box<dyn Link>,
        request: &[u8],
        expected: u8,
    ) -> Result<Bytes, CallFailed> {
        let exchange = async {
            write_frame(link, request).await?;
            read_frame(link, RESPONSE_BYTES_MAX).await
        };
        match self.step(exchange).await? {
            (found, body) if found == expected => Ok(body),
            (kind::REFUSED, body) if body == TLS_REQUIRED => Err(CallFailed::Tls {
                target: self.target,
                address: self.address.to_owned(),
                error: io::Error::other(TLS_REQUIRED),
            }),
            (kind::REFUSED, body) => Err(CallFailed::Refused {
                target: self.target,
                address: self.address.to_owned(),
                reason: String::from_utf8_lossy(&body).into_owned(),
            }),
            (found, _) => {
                Err(self.malformed(&WireError::Unknown { what: "frame", found: found.into() }))
            }
        }
    }

    /// Each step of a connection attempt has its own timeout.
    async fn step<T>(&self, step: impl Future<Output = io::Result<T>>) -> Result<T, CallFailed> {
        let done = tokio::time::timeout(self.caller.timing.idle_max(), step).await;
        done.map_err(io::Error::from).flatten().map_err(|error| {
            let (target, address) = (self.target, self.address.to_owned());
            if self.caller.transport.dials_tls() && error.kind() == io::ErrorKind::InvalidData {
                CallFailed::Tls { target, address, error }
            } else {
                CallFailed::Unreachable { target, address, error }
            }
        })
    }

    fn distrusted(&self, reason: &str) -> CallFailed {
        let (address, reason) = (self.address.to_owned(), reason.to_owned());
        CallFailed::NotWelcome { target: self.target, address, reason }
    }

    fn malformed(&self, error: &WireError) -> CallFailed {
        CallFailed::Remote { target: self.target, reason: format!("invalid handshake: {error}") }
    }
}
