//! SASL/PLAIN, with a token as the password.

use std::sync::atomic::AtomicU64;
use std::time::SystemTime;

use kafka_protocol::messages::{SaslAuthenticateResponse, SaslHandshakeResponse};
use queen_access::Permissions;
use queen_auth::{Authenticator, Principal, Rejected};
use queen_kafka_wire::request::{Request, SASL_HANDSHAKE};
use queen_record::ids::Tenant;
use tokio::io::{AsyncBufRead, AsyncWrite};
use tokio::time::timeout;

use crate::dispatch;
use crate::error::{Closed, Code, Failure, number};
use crate::frames::{self, Frame, Limits};
use crate::listener::Listener;
use crate::response::{Response, message, text};

const MECHANISM: &str = "PLAIN";
const FRAME_BYTES_MAX: usize = 512 << 10;
/// A client needs up to two `ApiVersions`, a handshake and the login itself.
const REQUESTS_MAX: usize = 8;

/// Who is connected.
pub(crate) struct Caller {
    pub(crate) tenant: Tenant,
    pub(crate) subject: Option<String>,
    pub(crate) permissions: Permissions,
    /// How many items it has been refused.
    pub(crate) denials: AtomicU64,
    token: String,
}

impl Caller {
    /// A caller that may do everything.
    pub(crate) fn unlimited(tenant: Tenant) -> Self {
        let (permissions, denials) = (Permissions::unlimited(), AtomicU64::default());
        Self { tenant, subject: None, permissions, denials, token: String::new() }
    }

    /// Ends the connection once its token has expired or is revoked, or its key is withdrawn.
    pub(crate) async fn check_token(&self, server: &Listener) -> Result<(), Closed> {
        let Some(authenticator) = &server.security.authenticator else { return Ok(()) };
        verify(authenticator, &self.token).await?.map(drop).map_err(Closed::Rejected)
    }
}

/// The inner error says why the token is invalid.
///
/// If that cannot be decided yet, the connection is closed without a response: clients retry after that, while they take every
/// error code of a login as final.
async fn verify(
    authenticator: &Authenticator,
    token: &str,
) -> Result<Result<std::sync::Arc<Principal>, String>, Closed> {
    match authenticator.authenticate_token(token, SystemTime::now()).await {
        Ok(principal) => Ok(Ok(principal)),
        Err(Rejected::Denied(denied)) => Ok(Err(denied.text().to_owned())),
        Err(Rejected::KeysUnavailable(cause)) => {
            Err(Closed::because(format_args!("cannot load the identity provider's keys: {cause}")))
        }
        Err(Rejected::Revoked) => Ok(Err("Token has been revoked".to_owned())),
    }
}

/// Serves a connection until it has logged in.
pub(crate) async fn run(
    server: &Listener,
    reader: &mut (impl AsyncBufRead + Unpin),
    writer: &mut (impl AsyncWrite + Unpin),
) -> Result<Caller, Closed> {
    let Some(authenticator) = &server.security.authenticator else {
        return Ok(Caller::unlimited(Tenant::DEFAULT));
    };
    let (budget, time) = (&server.budgets.logins, server.options.frame_timeout);
    let limits = Limits {
        bytes: FRAME_BYTES_MAX,
        name: "the limit before a login",
        frames: budget,
        large_frames: budget,
        items: &server.budgets.items,
        time,
    };
    let mut has_mechanism = false;
    let late = |_| Closed::because("the login timed out");
    for _ in 0..REQUESTS_MAX {
        let frame = timeout(time, frames::read(reader, &limits, || true)).await;
        let Frame { header, request, .. } = frame.map_err(late)??;
        server.metrics.count(header.api);
        let (response, mut outcome) = match request {
            Request::ApiVersions | Request::NewerApiVersions => (
                Response::new(&header, &dispatch::api_versions(header.version, &request), budget),
                None,
            ),
            Request::SaslHandshake(mechanism) => {
                has_mechanism = mechanism == MECHANISM;
                let code = has_mechanism.then_some(()).ok_or(Code::UnsupportedSaslMechanism);
                let body = SaslHandshakeResponse::default()
                    .with_error_code(number(&code))
                    .with_mechanisms(vec![text(MECHANISM)]);
                let refused = code.err().map(|code| {
                    Err(Failure::new(code, "set the client's sasl.mechanism to PLAIN"))
                });
                (Response::new(&header, &body, budget), refused)
            }
            Request::SaslAuthenticate(bytes) if has_mechanism => {
                let caller = authenticate(server, authenticator, &bytes).await?;
                let body = SaslAuthenticateResponse::default()
                    .with_error_code(caller.as_ref().err().map_or(0, |failure| failure.code.code()))
                    .with_error_message(message(&caller));
                (Response::new(&header, &body, budget), Some(caller))
            }
            _ => break,
        };
        frames::write(writer, response?, &server.options).await?;
        // After version 0 of the handshake, the messages have no headers, so a refusal can only close the connection.
        if has_mechanism && (header.api.key, header.version) == (SASL_HANDSHAKE, 0) {
            let frame = timeout(time, frames::read_bytes(reader, &limits, || true)).await;
            let (bytes, _share) = frame.map_err(late)??;
            let caller = authenticate(server, authenticator, &bytes).await?;
            if caller.is_ok() {
                frames::write(writer, Response::empty(), &server.options).await?;
            }
            outcome = Some(caller);
        }
        match outcome {
            None => {}
            Some(Ok(caller)) => return Ok(caller),
            Some(Err(failure)) => {
                frames::linger(reader).await;
                return Err(Closed::because(format_args!(
                    "login failed: {}",
                    failure.message.unwrap_or_default()
                )));
            }
        }
    }
    Err(Closed::because(
        "a login is required: set the client's security.protocol to SASL_PLAINTEXT or SASL_SSL",
    ))
}

/// Checks a PLAIN message. The errors are those of [`verify`].
async fn authenticate(
    server: &Listener,
    authenticator: &Authenticator,
    message: &[u8],
) -> Result<Result<Caller, Failure>, Closed> {
    let caller = match password(message) {
        Ok(token) => {
            let principal = verify(authenticator, token).await?;
            principal.and_then(|principal| caller(server, &principal, token))
        }
        Err(reason) => Err(reason.to_owned()),
    };
    Ok(caller.map_err(|reason| Failure::new(Code::SaslAuthenticationFailed, reason)))
}

/// The user name is ignored: the token says who the caller is.
fn password(bytes: &[u8]) -> Result<&str, &'static str> {
    let parts: Vec<&str> = std::str::from_utf8(bytes).unwrap_or_default().splitn(4, '\0').collect();
    let &[acting_as, user, token] = &*parts else { return Err("the PLAIN message is malformed") };
    if !acting_as.is_empty() && acting_as != user {
        return Err("the authorization ID must be empty or the user name");
    }
    Ok(token.trim())
}

fn caller(server: &Listener, principal: &Principal, token: &str) -> Result<Caller, String> {
    let (access, token) = (&server.security.access, token.to_owned());
    let permissions = access.permissions(principal).map_err(|error| error.to_string())?;
    let tenant =
        access.tenant(principal).map_err(|error| error.to_string())?.unwrap_or(Tenant::DEFAULT);
    if tenant == queen_api::INTERNAL_TENANT {
        return Err("this tenant ID is reserved".to_owned());
    }
    Ok(Caller {
        tenant,
        subject: principal.sub.clone(),
        permissions,
        denials: AtomicU64::default(),
        token,
    })
}
