//! The boundary to an HTTP client.

use std::fmt::Display;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::error::Error;

/// The header that names the holder of a lease.
pub const CONSUMER_HEADER: &str = "x-queen-consumer";
/// The header that names a long poll, so that its worker can end it.
pub const POLL_ID_HEADER: &str = "queen-poll-id";
/// Leaves room for the process ID in the header's 128 bytes.
const HOST_BYTES_MAX: usize = 112;

/// The future that the methods of the library's traits, such as [`Transport`], return.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Sends requests to a broker.
///
/// A worker calls it on a runtime of the library. A connection that the application's runtime drives would delay the
/// worker's renewals while that runtime is blocked, so keep separate connections for each runtime.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request once, and returns the body of a 2xx response. It follows no redirect, and logs the response's
    /// warnings.
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>>;
}

/// One attempt to send a request.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Attempt<'a> {
    /// One of the client's URLs, without a trailing slash.
    pub url: &'a str,
    /// The bearer token.
    pub token: Option<&'a str>,
    /// The request.
    pub request: &'a Request,
    /// The limit for the whole exchange, which the transport must enforce.
    pub timeout: Duration,
    pub(crate) reported: &'a Reported,
}

/// What a transport has observed during an attempt.
#[derive(Default)]
pub(crate) struct Reported {
    pub(crate) is_forwarded: AtomicBool,
    /// The bytes of both bodies so far. Only the default transport counts them.
    pub(crate) transferred: Arc<AtomicU64>,
    /// The body of a response that is not a success. Only the default transport keeps it.
    pub(crate) refusal_body: OnceLock<Vec<u8>>,
    /// Whether the client has ended the attempt, to use another node.
    pub(crate) is_left: AtomicBool,
}

impl Attempt<'_> {
    /// Reports that the response has the header `Queen-Forwarded`. The client then looks for the leader among its URLs.
    pub fn report_forwarded(&self) {
        self.reported.is_forwarded.store(true, Ordering::Relaxed);
    }

    /// Has no effect.
    #[deprecated(since = "0.10.0", note = "workers always end their polls: remove the call")]
    pub fn report_can_end_polls(&self) {}
}

/// What a request needs to know about its node. Each level includes the previous one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum VersionCheck {
    /// It goes to a node of any release.
    #[default]
    None,
    /// It passes also if `/health` shows no version, as behind some proxies.
    Lenient,
    /// For a request with which an old node would do harm.
    Strict,
}

/// A request to the HTTP API.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[must_use]
pub struct Request {
    /// The HTTP method, in upper case.
    pub method: &'static str,
    /// The path segments, not percent-encoded.
    pub path: Vec<String>,
    /// The query parameters, not percent-encoded.
    pub query: Vec<(&'static str, String)>,
    /// Additional headers.
    pub headers: Vec<(&'static str, String)>,
    /// A JSON body.
    pub body: Option<Vec<u8>>,
    pub(crate) is_repeatable: bool,
    /// Shortens each attempt.
    pub(crate) timeout_max: Option<Duration>,
    /// How long the broker may hold it.
    #[doc(hidden)]
    pub poll_length: Duration,
    #[doc(hidden)]
    pub version_check: VersionCheck,
    /// Whether each attempt waits for one of a limited number of turns.
    pub(crate) takes_turns: bool,
}

impl Request {
    /// `path` has the segments below `/api/v1`.
    pub fn new(method: &'static str, path: &[&str]) -> Self {
        let path = ["api", "v1"].iter().chain(path).map(|&segment| segment.to_owned()).collect();
        // An empty body gets a `Content-Length`, which some proxies require of a POST.
        let body = (method == "POST").then(Vec::new);
        let (query, headers) = (Vec::new(), Vec::new());
        Self {
            method,
            path,
            query,
            headers,
            body,
            is_repeatable: false,
            timeout_max: None,
            poll_length: Duration::ZERO,
            version_check: VersionCheck::Lenient,
            takes_turns: false,
        }
    }

    /// For a call that every running job can make at once. Each would otherwise open a connection.
    #[doc(hidden)]
    pub fn in_turn(self) -> Self {
        Self { takes_turns: true, ..self }
    }

    /// Shortens each attempt.
    #[doc(hidden)]
    pub fn within(self, timeout_max: Option<Duration>) -> Self {
        Self { timeout_max, ..self }
    }

    /// Adds a query parameter.
    pub fn with(mut self, name: &'static str, value: impl Display) -> Self {
        self.query.push((name, value.to_string()));
        self
    }

    /// Sets the body.
    pub fn json(self, body: &Value) -> Self {
        self.text(body.to_string())
    }

    /// Declares that carrying out the request twice does no harm, so that it is repeated after an unknown outcome too.
    pub fn repeatable(self) -> Self {
        Self { is_repeatable: true, ..self }
    }

    #[doc(hidden)]
    pub fn health() -> Self {
        Self { path: vec!["health".to_owned()], ..Self::get(&[]) }
    }

    #[doc(hidden)]
    pub fn get(path: &[&str]) -> Self {
        Self::new("GET", path).repeatable()
    }

    #[doc(hidden)]
    pub fn post(path: &[&str]) -> Self {
        Self::new("POST", path).repeatable()
    }

    #[doc(hidden)]
    pub fn text(self, body: String) -> Self {
        Self { body: Some(body.into_bytes()), ..self }
    }

    #[doc(hidden)]
    pub fn checking(self, version_check: VersionCheck) -> Self {
        Self { version_check, ..self }
    }

    #[doc(hidden)]
    pub fn with_some(self, name: &'static str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    /// The query parameters as they follow the `?` of a URL.
    #[doc(hidden)]
    pub fn query_string(&self) -> String {
        let mut text = String::new();
        for (index, (name, value)) in self.query.iter().enumerate() {
            text.extend([if index == 0 { "" } else { "&" }, name, "="]);
            text.extend(percent_encoded(value));
        }
        text
    }
}

/// The pieces of a path segment or of a parameter's value in a URL.
pub(crate) fn percent_encoded(text: &str) -> impl Iterator<Item = &str> {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(text, ENCODED)
}

/// Parses a `Retry-After` header, which has seconds or an HTTP date. A date in the past gives zero.
pub fn parse_retry_after(value: &str) -> Option<Duration> {
    let value = value.trim();
    if !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(Duration::from_secs(value.parse().unwrap_or(u64::MAX)));
    }
    let date = httpdate::parse_http_date(value).ok()?;
    Some(date.duration_since(SystemTime::now()).unwrap_or_default())
}

/// `HOSTNAME:PID` in printable ASCII, for [`CONSUMER_HEADER`]. Containers can share both parts, so
/// the host `localhost` and a PID below 100 get a random third part.
pub fn consumer_name() -> String {
    static INSTANCE: std::sync::LazyLock<String> =
        std::sync::LazyLock::new(|| crate::new_id().chars().rev().take(6).collect());
    let printable = |&byte: &u8| if byte.is_ascii_graphic() { char::from(byte) } else { '_' };
    let name = crate::platform::host_name();
    let host: String = name.iter().take(HOST_BYTES_MAX).map(printable).collect();
    match std::process::id() {
        pid if pid < 100 || host == "localhost" => format!("{host}:{pid}:{}", *INSTANCE),
        pid => format!("{host}:{pid}"),
    }
}
