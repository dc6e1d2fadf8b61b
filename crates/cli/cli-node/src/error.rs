//! A call that failed: what it says to a person, and whether asking again can help.

use std::io;
use std::time::Duration;

use queen_client::{Error, ErrorKind};
use queen_terminal::failure::Failure;
use serde::Deserialize;

use super::tls;

/// Letters of a foreign body that are worth showing.
const SHOWN_MAX: usize = 200;

/// The code of a path that is no route.
const NO_ROUTE: &str = "no_such_route";

/// The code with which a standby or demoted cluster refuses a write.
const STANDBY: &str = "standby";

pub(crate) const TIMED_OUT: &str = "request timed out";

const UNREACHABLE_ADVICE: &str = ": start the node, or set another address with --url or QUEEN_URL";

/// A call without success.
#[derive(Debug, Default)]
pub struct CallError {
    /// One line: what is wrong and what to do.
    pub text: String,
    /// The cause alone, without the address and advice.
    pub reason: String,
    /// None when there was no answer.
    pub status: Option<u16>,
    /// The error code in the response.
    pub code: Option<String>,
    /// Whether the same call may succeed a little later.
    pub is_passing: bool,
    /// Whether the connection ended after the request had begun, and before a response.
    pub is_cut_off: bool,
    /// When, if the node said so.
    pub retry_after: Option<Duration>,
}

/// What a node says when it refuses; any of its shapes.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Refusal {
    error: Option<String>,
    code: Option<String>,
    detail: Option<String>,
}

/// A request that HTTP cannot express.
pub(crate) fn invalid(reason: &dyn std::error::Error) -> Error {
    let text = format!("cannot send the request ({reason}): check the names in the arguments");
    with_cause(Error::new(ErrorKind::Invalid, text), reason.to_string())
}

/// A request without a response.
pub(crate) fn no_response(
    base: &str,
    error: &(dyn std::error::Error + 'static),
    has_responded: bool,
) -> Error {
    if let Some((reason, advice)) = causes(error).find_map(|it| tls::diagnose(it.downcast_ref()?)) {
        let text = format!("the TLS handshake with {base} failed ({reason}): {advice}");
        return with_cause(Error::no_response(text), reason);
    }
    let reason = reason(error);
    let text = if has_responded {
        format!("{base} stopped responding ({reason})")
    } else {
        format!("{base} cannot be reached ({reason}){UNREACHABLE_ADVICE}")
    };
    with_cause(Error::no_response(text), reason)
}

/// The innermost cause of an error below HTTP, in plain words.
pub(crate) fn reason(error: &(dyn std::error::Error + 'static)) -> String {
    const CLOSED: &str = "the connection was closed before the response was complete";
    let known = causes(error).find_map(|cause| {
        if cause.downcast_ref().is_some_and(hyper::Error::is_incomplete_message) {
            return Some(CLOSED);
        }
        match cause.downcast_ref().map(io::Error::kind) {
            Some(io::ErrorKind::ConnectionRefused) => Some("connection refused"),
            Some(io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => Some(CLOSED),
            Some(io::ErrorKind::TimedOut) => Some(TIMED_OUT),
            _ => None,
        }
    });
    known.map_or_else(|| causes(error).last().unwrap_or(error).to_string(), str::to_owned)
}

/// The error and its sources. The `source` of an `io::Error` would skip the error that it wraps.
fn causes<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> impl Iterator<Item = &'a (dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error), |error| match error.downcast_ref::<io::Error>() {
        Some(wrapper) => Some(wrapper.get_ref()?),
        None => error.source(),
    })
}

/// An answer that is no success.
pub(crate) fn of_status(base: &str, status: u16, body: &[u8], with_token: bool) -> Error {
    let refusal: Refusal = serde_json::from_slice(body).unwrap_or_default();
    // A node says what it does not find; this one answers for something else.
    let is_foreign = refusal.error.is_none();
    let code = if is_foreign && status == 404 { Some(NO_ROUTE.to_owned()) } else { refusal.code };
    let shown = || String::from_utf8_lossy(body).chars().take(SHOWN_MAX).collect();
    // A limit or a disabled feature also has status 403, but with a code or details.
    let is_role_error = code.is_none() && refusal.detail.is_none();
    let error = match (refusal.error, refusal.detail) {
        (Some(error), Some(detail)) => format!("{error}: {detail}"),
        (error, _) => error.unwrap_or_else(shown),
    };
    let text = match (status, code.as_deref()) {
        (300..=399, _) => {
            format!("{base} returned a redirect ({status}): set --url to the redirect target")
        }
        (400, Some("tls_required")) => {
            format!("{base} requires TLS: use https:// in --url or QUEEN_URL")
        }
        (401, _) if !with_token => {
            format!("{base} requires a token ({error}): set QUEEN_TOKEN or --token")
        }
        (401, _) => {
            format!("{base} rejected the token ({error}): check QUEEN_TOKEN or --token")
        }
        (403, _) if is_role_error => format!(
            "{base} denied permission ({error}): set QUEEN_TOKEN or --token to a token with the required role"
        ),
        (405, _) if is_foreign => format!(
            "a proxy at {base} rejected the request's method (405): allow GET, POST, PUT, PATCH and DELETE"
        ),
        (404, Some(NO_ROUTE)) | (405, _) => format!(
            "{base} does not have this route ({status}): it is not a queen node, or runs another version"
        ),
        (503, Some(STANDBY)) => format!(
            "{base} is a standby cluster and rejects writes and pops: set --url to the primary, or see `queen standby status`"
        ),
        (429, Some("backlog_full" | "quota_exceeded")) => {
            format!("{base} rejected the request ({error})")
        }
        _ if is_passing(status) => format!("{base} is temporarily unavailable ({status}: {error})"),
        (413, _) if is_foreign && error.contains('<') => format!(
            "a proxy at {base} rejected the request as too large (413): raise its limit, such as nginx's client_max_body_size"
        ),
        (507, _) => {
            format!(
                "{base} or its cluster has no disk space left ({error}): free disk space on the full nodes"
            )
        }
        (500, _) => format!(
            "{base} failed ({error}): check its log, and see docs/recovery.md if data is damaged"
        ),
        _ => format!("{base} rejected the request ({status}: {error})"),
    };
    // A node refuses an oversized body in plain text.
    with_cause(Error::from_status(status, code, !is_foreign || status == 413, text), error)
}

/// A proxy sends all but 429 and 503 when it cannot reach the node; 520 to 524 are Cloudflare's.
fn is_passing(status: u16) -> bool {
    matches!(status, 408 | 429 | 502..=504 | 520..=524)
}

fn with_cause(mut error: Error, cause: String) -> Error {
    error.cause = Some(cause.into());
    error
}

impl CallError {
    /// The lack of a response can pass if a node has responded before: it is restarting, or its certificates are being rotated.
    pub(crate) fn new(error: Error, has_responded: bool) -> Self {
        let Error {
            kind, message, status, code, retry_after, cause, may_have_taken_effect, ..
        } = error;
        let is_passing = kind != ErrorKind::Full
            && status.map_or(has_responded && kind != ErrorKind::Invalid, is_passing);
        let reason = cause.map_or_else(|| message.clone(), String::from);
        // The message has a part for each URL that failed.
        let repeats = message.matches(UNREACHABLE_ADVICE).count().saturating_sub(1);
        Self {
            text: message.replacen(UNREACHABLE_ADVICE, "", repeats),
            is_cut_off: status.is_none() && may_have_taken_effect && reason != TIMED_OUT,
            reason,
            status,
            code,
            is_passing,
            retry_after,
        }
    }

    /// The failure of a write that is not safe to repeat without checking.
    pub fn into_write_failure(self) -> Failure {
        if self.is_passing && !self.is_standby() && !matches!(self.status, Some(408 | 429)) {
            let advice = "the request may have taken effect, so check before you repeat it";
            return Failure::said(format!("{}: {advice}", self.text));
        }
        self.into()
    }

    /// Whether a standby refused the request. Nothing was changed.
    pub fn is_standby(&self) -> bool {
        self.code.as_deref() == Some(STANDBY)
    }

    /// Whether the node is shedding load, as it does with listings under memory pressure. Other requests may still succeed.
    pub fn is_overloaded(&self) -> bool {
        matches!(self.status, Some(429 | 503)) && !self.is_standby()
    }

    /// Whether the node or its cluster has to be upgraded first.
    pub fn needs_upgrade(&self) -> bool {
        self.code.as_deref() == Some(super::release::TOO_OLD)
    }

    /// Whether the token may not send this request.
    pub fn is_forbidden(&self) -> bool {
        self.status == Some(403)
    }

    /// Whether the object that the route names does not exist.
    pub fn is_missing(&self) -> bool {
        self.status == Some(404) && self.code.is_none()
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        let advice = if error.is_passing && !error.is_standby() { ": try again later" } else { "" };
        Self::said(format!("{}{advice}", error.text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(status: u16, body: &str, with_token: bool, expected: &str) -> CallError {
        let error =
            CallError::new(of_status("http://h", status, body.as_bytes(), with_token), true);
        assert!(error.text.starts_with("http://h ") && error.text.contains(expected), "{error:?}");
        error
    }

    #[test]
    fn every_refusal_says_what_to_do() {
        let bare = r#"{"error":"E"}"#;
        check(401, bare, false, "(E): set QUEEN_TOKEN");
        check(401, bare, true, "(E): check QUEEN_TOKEN");
        check(403, bare, true, "to a token with the required role");
        check(403, r#"{"error":"E","detail":"D"}"#, true, "rejected the request (403: E: D)");
        check(413, "the request body is larger", false, "(413: the request body is larger");
        check(500, r#"{"error":"E","code":"internal"}"#, false, "failed (E): check its log");
        check(507, bare, false, "no disk space left (E): free disk space");
        check(302, "", false, "redirect (302)");
        let route = r#"{"code":"no_such_route","error":"not found","path":"/x"}"#;
        assert!(!check(404, route, false, "not a queen node").is_missing());
        assert!(check(404, bare, false, "(404: E)").is_missing());
        assert!(!check(404, "<html>", false, "not a queen node").is_missing());
        for status in [429, 502, 503, 504] {
            assert!(check(status, bare, false, "temporarily unavailable").is_passing);
        }
    }
}
