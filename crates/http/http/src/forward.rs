//! Calls that another member serves: handed on as they came.
//!
//! F1. A call is handed on at most once: what comes from another member and cannot be served here is refused, so that two
//! nodes that take each other for the leader do not play ball.
//! F2. What was handed on and not answered may have been carried out: it is sent again under its id (`attempt.rs`), unless it
//! is one of the few calls that nobody remembers.
//! F3. A member that cannot serve what was handed to it says so in a header, having done nothing: that is handed on again.

mod probe;

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::header::{
    CONNECTION, CONTENT_LENGTH, EXPECT, HOST, HeaderName, HeaderValue, ORIGIN, REFERER,
    TRANSFER_ENCODING, UPGRADE, USER_AGENT,
};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Request, Response, Uri};
use queen_http_core::answer::AnswerBody;
use queen_http_core::attempt::{Attempt, UNKNOWN, UNPLACED};
use queen_http_core::error::{Answer, ApiError};
use queen_http_core::peers::{Peers, Progress, cause};

/// Bytes of an answer that is handed back at most; the largest that a node makes are well below.
const ANSWER_BYTES_MAX: usize = 512 << 20;

/// Tells a client that another node would serve it sooner.
const FORWARDED: HeaderName = HeaderName::from_static("queen-forwarded");

/// Asks the member at `host:port` the same, and gives up after `answer_max` without a byte sent or received.
pub(crate) async fn forward(
    peers: &Peers,
    parts: &Parts,
    body: Bytes,
    (address, answer_max): (&str, Duration),
    attempt: &Attempt,
) -> Result<Answer, NotForwarded> {
    let unsent = |reason: String| {
        let text = format!("the leader at {address} cannot be reached: {reason}");
        NotForwarded::Unsent(ApiError::unavailable("retry", text))
    };
    let unknown =
        |text: String| NotForwarded::Unknown(ApiError::unavailable("outcome_unknown", text));
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    let uri = format!("http://{address}{path}").parse::<Uri>();
    let uri = uri.map_err(|error| unsent(error.to_string()))?;
    let progress = Progress::new();
    let mut request = Request::new(progress.upload(body));
    // The router takes the length of a HEAD response from its body, and then drops the body.
    *request.method_mut() =
        if parts.method == Method::HEAD { Method::GET } else { parts.method.clone() };
    *request.uri_mut() = uri;
    *request.headers_mut() = end_to_end(&parts.headers);
    // Where it comes from was held against this node's name, and is another's business from here on.
    for name in [ORIGIN, REFERER, HeaderName::from_static("sec-fetch-site")] {
        request.headers_mut().remove(name);
    }
    // The leader would take its own address, which may be a name, for one that a page has chosen.
    if crate::origin::has_browser_agent(&parts.headers) {
        request.headers_mut().remove(USER_AGENT);
    }
    attempt.stamp(request.headers_mut());
    let asked = async {
        let answer = peers.request(request).await.map_err(|error| {
            if error.is_connect() {
                return unsent(cause(&error));
            }
            unknown(format!("the leader at {address} did not respond: {error}"))
        })?;
        let (parts, body) = answer.into_parts();
        let body = body.inspect_frame(|_| progress.record());
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await.map_err(|error| {
            unknown(format!("the response from the leader at {address} was interrupted: {error}"))
        })?;
        Ok((parts, body.to_bytes()))
    };
    let Some(answered) = progress.timeout(answer_max, asked).await else {
        let text = format!("the leader at {address} did not respond within {answer_max:?}");
        return Err(NotForwarded::Unknown(ApiError::unavailable("timeout", text)));
    };
    let (answered, body) = answered?;
    if answered.headers.contains_key(UNPLACED) {
        return Err(unsent("that node is not currently the leader".to_owned()));
    }
    if answered.headers.contains_key(UNKNOWN) {
        return Err(unknown(format!("{address} lost leadership before it responded")));
    }
    let mut answer = Response::new(AnswerBody::from(body));
    *answer.status_mut() = answered.status;
    *answer.headers_mut() = end_to_end(&answered.headers);
    Ok(mark_forwarded(answer))
}

pub(crate) fn mark_forwarded(mut answer: Answer) -> Answer {
    answer.headers_mut().insert(FORWARDED, HeaderValue::from_static("true"));
    answer
}

/// Why a call that was handed on has no answer.
#[derive(Debug)]
pub(crate) enum NotForwarded {
    /// Nothing was sent: it may be tried again.
    Unsent(ApiError),
    /// It may have been carried out.
    Unknown(ApiError),
}

/// The headers that are not about one connection.
fn end_to_end(headers: &HeaderMap) -> HeaderMap {
    const HOP: [HeaderName; 6] =
        [CONNECTION, CONTENT_LENGTH, EXPECT, HOST, TRANSFER_ENCODING, UPGRADE];
    let kept = headers.iter().filter(|(name, _)| !HOP.contains(name));
    kept.map(|(name, value)| (name.clone(), value.clone())).collect()
}
