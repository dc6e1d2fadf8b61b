//! The boundary to an HTTP client: requests, and their failures.

use std::fmt::Display;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;

/// The header that names the holder of a lease.
pub const CONSUMER_HEADER: &str = "x-queen-consumer";
/// Leaves room for the process ID in the header's 128 bytes.
const HOST_BYTES_MAX: usize = 112;

/// Sends requests to a broker. The worker calls it from several threads at once.
pub trait Transport: Sync {
    /// Sends a request once, and returns the body of a 2xx response. It must return within the request's timeout.
    ///
    /// # Errors
    /// There is no response, or it has another status.
    fn send(&self, request: &Request) -> Result<Vec<u8>, RequestError>;
}

/// An HTTP request. The transport adds the base URL and the credentials.
#[derive(Clone, Debug)]
#[non_exhaustive]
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
    /// The limit for the whole exchange, from connecting to the end of the response.
    pub timeout: Duration,
}

impl Request {
    /// `path` is the part below `/api/v1`.
    pub(crate) fn get(path: &[&str], timeout: Duration) -> Self {
        let path = ["api", "v1"].iter().chain(path).map(|&segment| segment.to_owned()).collect();
        Self { method: "GET", path, query: Vec::new(), headers: Vec::new(), body: None, timeout }
    }

    pub(crate) fn post(path: &[&str], body: Option<&Value>, timeout: Duration) -> Self {
        // An empty body gets a `Content-Length`, which some proxies require of a POST.
        let body = Some(body.map(|body| body.to_string().into_bytes()).unwrap_or_default());
        Self { method: "POST", body, ..Self::get(path, timeout) }
    }

    pub(crate) fn with(mut self, name: &'static str, value: impl Display) -> Self {
        self.query.push((name, value.to_string()));
        self
    }

    pub(crate) fn with_some(self, name: &'static str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }
}

/// A failed request.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct RequestError {
    /// The cause, for a person.
    pub message: String,
    /// The HTTP status, or `None` if there was no response.
    pub status: Option<u16>,
    /// The `code` field of the response.
    pub code: Option<String>,
    /// Whether the response has the broker's error format. Otherwise a proxy has probably sent it.
    pub is_from_broker: bool,
    /// Whether the request cannot be sent at all, for example because its URL is too long.
    pub is_invalid: bool,
    /// The `Retry-After` header.
    pub retry_after: Option<Duration>,
}

impl RequestError {
    /// A failure without a response. If there was one, set the other fields afterwards.
    pub fn new(message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            message,
            status: None,
            code: None,
            is_from_broker: false,
            is_invalid: false,
            retry_after: None,
        }
    }

    /// Whether the request may succeed later. Only the broker can refuse it for good: a proxy without a backend sends
    /// anything from 200 to 404.
    pub fn is_transient(&self) -> bool {
        !self.is_invalid && (!self.is_from_broker || matches!(self.status, Some(408 | 429 | 500..)))
    }

    /// Whether the broker may have carried out the request.
    pub(crate) fn is_outcome_unknown(&self) -> bool {
        !self.is_from_broker || matches!(self.status, Some(500..))
    }

    /// Whether the broker may be too old to have the route.
    pub(crate) fn is_unknown_route(&self) -> bool {
        matches!(self.status, Some(404 | 405))
    }
}

/// Parses the body of a successful response.
pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, RequestError> {
    serde_json::from_slice(body).map_err(|error| RequestError {
        status: Some(200),
        ..RequestError::new(format!("unexpected response, which may be from a proxy: {error}"))
    })
}

/// `HOSTNAME:PID` in printable ASCII, for [`CONSUMER_HEADER`].
pub fn consumer_name() -> String {
    let printable = |&byte: &u8| if byte.is_ascii_graphic() { char::from(byte) } else { '_' };
    let system = rustix::system::uname();
    let host: String =
        system.nodename().to_bytes().iter().take(HOST_BYTES_MAX).map(printable).collect();
    format!("{host}:{}", std::process::id())
}
