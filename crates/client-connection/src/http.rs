//! The default transport, on reqwest and rustls.

mod upload;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use reqwest::header::{
    ACCEPT_ENCODING, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HeaderMap, RETRY_AFTER,
};
use reqwest::redirect::Policy;
use reqwest::{RequestBuilder, Response, StatusCode};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::clock::Moment;
use crate::error::{Error, describe};
use crate::transport::{
    Attempt, BoxFuture, Request, Transport, parse_retry_after, percent_encoded,
};
use crate::{background, lock};

const WARNINGS_MAX: usize = 256;
/// A node reads a smaller body to its end, even one that it refuses.
const LARGE_BODY_BYTES: usize = 1 << 20;
/// How long a node gets to refuse a length. One that accepts it waits for the body.
const PROBE_TIME: Duration = Duration::from_secs(1);

/// The default [`Transport`]. It logs each distinct warning once, and ignores `HTTP_PROXY`.
#[derive(Debug)]
pub struct HttpTransport {
    http: reqwest::Client,
    /// The connections of workers. A connection is driven by the runtime that opened it, so they must not get one of the
    /// application's.
    background_http: reqwest::Client,
    /// The latest warnings that were logged.
    warnings: Mutex<VecDeque<String>>,
}

impl HttpTransport {
    /// A transport that trusts only these CAs.
    pub fn with_roots(roots: RootCertStore) -> Result<Self, Error> {
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::invalid(format!("cannot set up TLS: {error}")))?;
        Self::with_tls(builder.with_root_certificates(roots).with_no_client_auth())
    }

    /// A transport with the caller's TLS settings, such as a client certificate.
    pub fn with_tls(tls: ClientConfig) -> Result<Self, Error> {
        Ok(Self {
            http: pool(tls.clone())?,
            background_http: pool(tls)?,
            warnings: Mutex::default(),
        })
    }

    async fn exchange(&self, attempt: Attempt<'_>) -> Result<Vec<u8>, Error> {
        let Attempt { url, token, request, timeout, .. } = attempt;
        let method = request.method.parse().map_err(|_| Error::invalid("invalid HTTP method"))?;
        let http = if background::is_current() { &self.background_http } else { &self.http };
        let mut builder = http.request(method, address(url, request)?).timeout(timeout);
        // Without it, a proxy may choose any encoding.
        builder = builder.header(ACCEPT_ENCODING, "identity");
        for (name, value) in &request.headers {
            builder = builder.header(*name, value);
        }
        if let Some(token) = token {
            builder = builder.bearer_auth(token);
        }
        let transferred = &attempt.reported.transferred;
        let response = match &request.body {
            Some(body) => upload(builder, body, transferred, Moment::now().plus(timeout)).await,
            None => builder.send().await,
        };
        let response = response.map_err(|error| no_response(url, error))?;
        self.log_warnings(response.headers());
        if response.headers().contains_key("queen-forwarded") {
            attempt.report_forwarded();
        }
        let status = response.status();
        let retry_after = response.headers().get(RETRY_AFTER);
        let retry_after = retry_after.and_then(|value| parse_retry_after(value.to_str().ok()?));
        let body = match download(response, transferred).await {
            Ok(body) => body,
            // The broken upload can cut off the text, which adds nothing to the status.
            Err(_) if status == StatusCode::PAYLOAD_TOO_LARGE => "the body is too large".into(),
            Err(error) => return Err(no_response(url, error)),
        };
        if status.is_success() {
            return Ok(body);
        }
        let body = attempt.reported.refusal_body.get_or_init(|| body);
        Err(Error { retry_after, ..Error::from_response(url, status.as_u16(), body) })
    }

    fn log_warnings(&self, headers: &HeaderMap) {
        for value in headers.get_all("queen-warning") {
            let warning = String::from_utf8_lossy(value.as_bytes()).into_owned();
            let mut logged = lock(&self.warnings);
            if !logged.contains(&warning) {
                logged.truncate(WARNINGS_MAX - 1);
                logged.push_front(warning.clone());
                drop(logged);
                tracing::warn!("the broker warns: {warning}");
            }
        }
    }
}

impl Transport for HttpTransport {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        Box::pin(self.exchange(attempt))
    }
}

/// Sends a request with a body (rule R9).
///
/// A node closes the connection of an oversized body, and the failed write hides its 413. Since
/// reqwest cannot wait for `100 Continue`, a broken upload is followed by its head alone.
async fn upload(
    head: RequestBuilder,
    body: &[u8],
    transferred: &Arc<AtomicU64>,
    deadline: Moment,
) -> reqwest::Result<Response> {
    let head = head.header(CONTENT_TYPE, "application/json");
    let probe = if body.len() > LARGE_BODY_BYTES { head.try_clone() } else { None };
    match (head.body(upload::counted(body, transferred)).send().await, probe) {
        (Err(error), Some(probe)) if !error.is_connect() && !error.is_timeout() => {
            let probe = probe
                .header(CONTENT_LENGTH, body.len())
                .header(EXPECT, "100-continue")
                // The server would take the connection's next request for the body.
                .header(CONNECTION, "close")
                .timeout(deadline.remaining().min(PROBE_TIME));
            let response = Box::pin(probe.send()).await.ok();
            response.filter(|it| it.status() == StatusCode::PAYLOAD_TOO_LARGE).ok_or(error)
        }
        (result, _) => result,
    }
}

async fn download(mut response: Response, transferred: &AtomicU64) -> reqwest::Result<Vec<u8>> {
    let mut chunks = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        transferred.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        chunks.push(chunk);
    }
    Ok(chunks.concat())
}

fn pool(tls: ClientConfig) -> Result<reqwest::Client, Error> {
    reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .redirect(Policy::none())
        .no_proxy()
        .user_agent(concat!("queen-client-rust/", env!("CARGO_PKG_VERSION")))
        .build()
        .map_err(|error| Error::invalid(format!("cannot set up HTTP: {}", describe(&error))))
}

fn address(url: &str, request: &Request) -> Result<String, Error> {
    let mut address = url.to_owned();
    for segment in &request.path {
        // A URL parser resolves the dots, even if they are encoded, and the request would reach another route.
        if matches!(segment.as_str(), "" | "." | "..") {
            return Err(Error::invalid(format!("the name {segment:?} cannot be part of a URL")));
        }
        address.push('/');
        address.extend(percent_encoded(segment));
    }
    if !request.query.is_empty() {
        address.push('?');
        address.push_str(&request.query_string());
    }
    Ok(address)
}

fn no_response(url: &str, error: reqwest::Error) -> Error {
    let error = error.without_url();
    if error.is_builder() {
        return Error::invalid(format!("cannot send the request: {}", describe(&error)));
    }
    let message = format!("no response from {url}: {}", describe(&error));
    Error { may_have_taken_effect: !error.is_connect(), ..Error::no_response(message) }
}
