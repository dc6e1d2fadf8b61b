//! Both ends prove the link token, as members prove the Raft token.
//!
//! ```text
//! standby                          source
//! LINK_OPEN  magic | nonce    ->
//!                             <-   CHALLENGE  nonce     with TLS, the session's keying material replaces it
//! PROOF      signed(greeting) ->
//!                             <-   ANSWER     signed()
//! ```
//!
//! With several Raft groups, `LINK_OPEN` starts with the dialer's group, as a member's first frame does.
//!
//! Both node IDs of the transcript are 0, which no member has, so a proof is not valid between members.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use queen_tls::PeerTls;

use super::{Channel, Port, Visitor, invalid};
use crate::cluster::Group;
use crate::cluster::auth::{Nonce, Role, Tokens, Transcript, nonce};
use crate::cluster::link::{Link, Network};
use crate::cluster::network::{MAGIC, frame, kind, read_frame, write_frame};
use crate::cluster::transport::{Opened, Transport};

const FRAME_BYTES_MAX: usize = 64 << 10;
const DIAL_MAX: Duration = Duration::from_secs(5);

fn transcript(nonce: Nonce, binding: Option<Nonce>, challenge: Nonce) -> Transcript {
    let (is_tls, challenge) = (binding.is_some(), binding.unwrap_or(challenge));
    Transcript { dialer: 0, listener: 0, nonce, is_tls, challenge }
}

/// Connects to the nodes of another cluster.
#[derive(Clone)]
pub struct Dialer(pub(super) Transport, pub(super) Group);

impl Dialer {
    /// Over TCP, with TLS if `tls` says so.
    pub fn tcp(tls: Option<Arc<PeerTls>>) -> Self {
        Self(Transport::Tcp(tls), Group::default())
    }

    /// Over another network.
    pub fn over(network: Arc<dyn Network>) -> Self {
        Self(Transport::Custom(network), Group::default())
    }

    /// Connects to a node's Raft port, and sends `greeting`.
    ///
    /// # Errors
    /// The node cannot be reached, refuses the token, or does not prove it.
    pub async fn dial(&self, address: &str, token: &str, greeting: &[u8]) -> io::Result<Channel> {
        let handshake = async {
            let Opened { mut link, binding, .. } = self.0.connect(address).await?.await?;
            let (token, nonce) = (Tokens::new(token, "").current(), nonce());
            let open = frame(kind::LINK_OPEN, |out| {
                self.1.put(out);
                out.extend(MAGIC.iter().chain(&nonce));
            });
            let challenge = exchange(&mut link, &open, kind::CHALLENGE).await?;
            let transcript =
                transcript(nonce, binding, Nonce::try_from(&*challenge).map_err(invalid)?);
            let proof =
                frame(kind::PROOF, |out| transcript.sign(&token, Role::Dialer, greeting, out));
            let signed = exchange(&mut link, &proof, kind::ANSWER).await?;
            let proved = transcript.verify(&token, Role::Listener, &signed);
            proved.ok_or_else(|| invalid("it did not prove that it knows the link token"))?;
            Ok(Channel::new(link))
        };
        let late =
            |_| io::Error::new(io::ErrorKind::TimedOut, format!("no response within {DIAL_MAX:?}"));
        tokio::time::timeout(DIAL_MAX, handshake).await.map_err(late)?
    }
}

async fn exchange(link: &mut Box<dyn Link>, request: &[u8], expected: u8) -> io::Result<Bytes> {
    write_frame(link, request).await?;
    match read_frame(link, FRAME_BYTES_MAX).await {
        Ok((kind, body)) if kind == expected => Ok(body),
        Ok((_, reason)) => Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!("it refused the connection: {}", printable(&reason)),
        )),
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
            ) =>
        {
            Err(invalid(format!("{error}: check that this is a Raft port, not an HTTP port")))
        }
        Err(error) => Err(error),
    }
}

/// Text from an unauthenticated peer, with the characters escaped that could forge a log line or control a terminal.
fn printable(bytes: &[u8]) -> String {
    let mut text = String::new();
    for letter in String::from_utf8_lossy(bytes).chars() {
        if letter.is_ascii_graphic() {
            text.push(letter);
        } else {
            text.extend(letter.escape_debug());
        }
    }
    text
}

/// The source's side, after `LINK_OPEN` with `body`. Returns the greeting, or the reason for a refusal.
pub(crate) async fn admit(
    port: &Port,
    link: &mut Box<dyn Link>,
    binding: Option<Nonce>,
    body: &[u8],
) -> io::Result<Result<Bytes, &'static str>> {
    let Some((token, _)) = port.listener.get() else {
        return Ok(Err("a standby connected, but QUEEN_LINK_TOKEN is not set on the source"));
    };
    let Some(theirs) = body.strip_prefix(&MAGIC).and_then(|rest| Nonce::try_from(rest).ok()) else {
        return Ok(Err("a standby's handshake is malformed"));
    };
    let challenge = nonce();
    write_frame(link, &frame(kind::CHALLENGE, |out| out.extend(challenge))).await?;
    let transcript = transcript(theirs, binding, challenge);
    let (_, signed) = read_frame(link, FRAME_BYTES_MAX).await?;
    let Some(greeting) = transcript.verify(token, Role::Dialer, &signed) else {
        return Ok(Err(
            "the standby's QUEEN_LINK_SOURCE_TOKEN is not the source's QUEEN_LINK_TOKEN",
        ));
    };
    let proof = frame(kind::ANSWER, |out| transcript.sign(token, Role::Listener, &[], out));
    write_frame(link, &proof).await?;
    Ok(Ok(greeting))
}

impl Port {
    /// Passes on a connection that [`admit`] accepted.
    pub(crate) fn welcome(&self, greeting: Bytes, link: Box<dyn Link>) -> io::Result<()> {
        let visitor: Visitor = (greeting, Channel::new(link));
        let sent = self.listener.get().map(|(_, visitors)| visitors.try_send(visitor).is_ok());
        if sent == Some(true) {
            Ok(())
        } else {
            Err(io::Error::other("too many standbys are connecting"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_keeps_its_quotes_and_stays_on_one_line() {
        assert_eq!(printable(b"the standby's \"a\"\n\x1b"), r#"the standby's "a"\n\u{1b}"#);
    }
}
