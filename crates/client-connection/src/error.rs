//! The error of every call. Its kind depends on the status and the code, never on a text.

use std::time::Duration;

use serde::Deserialize;

/// How much of a proxy's page an error shows.
const SHOWN_CHARS_MAX: usize = 200;

/// What went wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The token is missing or invalid, and the token callback had no better one.
    Unauthorized,
    /// The token lacks a role or a grant, or the feature is disabled.
    Forbidden,
    /// An argument is invalid or too large.
    Invalid,
    /// The object does not exist.
    NotFound,
    /// The request contradicts what is stored, or a transaction was rolled back.
    Conflict,
    /// No node carried out the call before its deadline. See [`Error::may_have_taken_effect`].
    Unavailable,
    /// A worker cannot continue, for a reason that is not a response of the broker.
    Other,
    /// The job whose result was awaited has become a dead letter, and the message is its last error. If it was cancelled, the
    /// code is `cancelled`.
    JobFailed,
    /// No result of the job was found within the caller's limit.
    NoResult,
    /// A backlog is at its `maxBacklog`, or the tenant at its quota. The same call may succeed later.
    Full,
}

/// A failed call.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct Error {
    /// What went wrong.
    pub kind: ErrorKind,
    /// The cause, for a person.
    pub message: String,
    /// The HTTP status, or `None` if there was no response.
    pub status: Option<u16>,
    /// The broker's error code, or the reason of a rollback.
    pub code: Option<String>,
    /// Whether the response has the broker's error format. Otherwise a proxy has probably sent it.
    pub is_from_broker: bool,
    /// Whether the broker may have carried out one of the call's attempts.
    pub may_have_taken_effect: bool,
    /// The `Retry-After` header.
    pub retry_after: Option<Duration>,
    /// The cause without the URL, if the transport reports it separately.
    pub cause: Option<Box<str>>,
    /// The ID of a push's message, also a generated one. A repetition with this ID is stored at most once.
    pub transaction_id: Option<Box<str>>,
}

fn is_full(code: Option<&str>) -> bool {
    matches!(code, Some("backlog_full" | "quota_exceeded"))
}

impl Error {
    /// A failure of a request that the broker has not received.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            status: None,
            code: None,
            is_from_broker: false,
            may_have_taken_effect: false,
            retry_after: None,
            cause: None,
            transaction_id: None,
        }
    }

    /// A request that was sent, or may have been, and has no response.
    pub fn no_response(message: impl Into<String>) -> Self {
        Self { may_have_taken_effect: true, ..Self::new(ErrorKind::Unavailable, message) }
    }

    /// A response that is not a success. Only the broker can refuse a request for good: a proxy without a backend sends
    /// anything from 200 to 404.
    pub fn from_status(
        status: u16,
        code: Option<String>,
        is_from_broker: bool,
        message: impl Into<String>,
    ) -> Self {
        let kind = match status {
            _ if !is_from_broker => ErrorKind::Unavailable,
            _ if is_full(code.as_deref()) => ErrorKind::Full,
            401 => ErrorKind::Unauthorized,
            403 => ErrorKind::Forbidden,
            404 => ErrorKind::NotFound,
            409 => ErrorKind::Conflict,
            408 | 429 | 500.. => ErrorKind::Unavailable,
            _ => ErrorKind::Invalid,
        };
        let may_have_taken_effect =
            !is_from_broker || (status >= 500 && code.as_deref() != Some("standby"));
        let status = Some(status);
        Self { status, code, is_from_broker, may_have_taken_effect, ..Self::new(kind, message) }
    }

    /// Reads the body of a response that is not a success.
    #[doc(hidden)]
    pub fn from_response(url: &str, status: u16, body: &[u8]) -> Self {
        #[derive(Deserialize)]
        struct Body {
            error: String,
            code: Option<String>,
            reason: Option<String>,
            detail: Option<String>,
            /// A push that a cap refuses may have stored the items of other partitions.
            results: Option<serde::de::IgnoredAny>,
        }
        let Ok(Body { error, code, reason, detail, results }) = serde_json::from_slice(body) else {
            let page: String =
                String::from_utf8_lossy(body).chars().take(SHOWN_CHARS_MAX).collect();
            let message = format!("{url} responded {status}: {page:?}");
            // A request that is too large stays so, whoever refuses it. The broker's own 413 is plain text too.
            return Self::from_status(status, None, matches!(status, 413 | 414 | 431), message);
        };
        let message = format!("{url} responded {status}: {}", detail.unwrap_or(error));
        let mut error = Self::from_status(status, code.or(reason), true, message);
        error.may_have_taken_effect |= status == 429 && results.is_some();
        error
    }

    #[doc(hidden)]
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    /// A refusal inside a successful response.
    #[doc(hidden)]
    pub fn refusal(kind: ErrorKind, code: Option<String>, message: Option<String>) -> Self {
        let kind = if is_full(code.as_deref()) { ErrorKind::Full } else { kind };
        Self { code, is_from_broker: true, ..Self::new(kind, message.unwrap_or_default()) }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn of_push(self, transaction_id: &str) -> Self {
        Self { transaction_id: Some(transaction_id.into()), ..self }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_code(self, code: &str) -> Self {
        Self { code: Some(code.to_owned()), ..self }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_message(self, message: String) -> Self {
        Self { message, ..self }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_effect(self, may_have_taken_effect: bool) -> Self {
        Self { may_have_taken_effect, ..self }
    }

    /// Combines this failure with one at another URL. A response says more than the lack of one.
    #[doc(hidden)]
    #[must_use]
    pub fn after(self, earlier: Self) -> Self {
        let may_have_taken_effect = self.may_have_taken_effect || earlier.may_have_taken_effect;
        if !self.is_transient() {
            return Self { may_have_taken_effect, ..self };
        }
        let message = format!("{}; {}", earlier.message, self.message);
        let is_silent = self.status.is_none() && !self.may_have_taken_effect;
        Self { message, may_have_taken_effect, ..if is_silent { earlier } else { self } }
    }

    #[doc(hidden)]
    pub fn is_transient(&self) -> bool {
        self.kind == ErrorKind::Unavailable
    }

    /// Whether one queue can have caused this transient refusal, as an encrypted one does on a node
    /// without a key.
    #[doc(hidden)]
    pub fn may_concern_one_queue(&self) -> bool {
        self.status == Some(503) && self.code.as_deref() == Some("retry")
    }

    /// How long no call may be sent to the node.
    pub(crate) fn node_pause(&self) -> Option<Duration> {
        self.retry_after.filter(|_| !self.may_concern_one_queue())
    }

    /// Whether one item of the request can have caused the refusal.
    #[doc(hidden)]
    pub fn is_about_content(&self) -> bool {
        matches!(self.kind, ErrorKind::Invalid | ErrorKind::Forbidden)
    }
}

/// Joins the texts of an error and its sources.
pub fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
