//! HTTP on hyper, with the command line's token, TLS files and error messages.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use http_body_util::BodyExt;
use hyper::Response;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, RETRY_AFTER, USER_AGENT};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use queen_client::{Attempt, BoxFuture, Error, Request, Transport, parse_retry_after};
use queen_terminal::failure::Failure;
use queen_terminal::output::note;
use queen_tls::rustls::ClientConfig;
use tokio::task::spawn_blocking;

use super::body::{self, Body};
use super::health::Rank;
use super::tls::{self, TlsFiles};
use super::{Call, address, error, health, release};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Below the idle timeout of a node and of common proxies.
const IDLE_TIME: Duration = Duration::from_secs(15);
/// Far above what a node puts into one response.
const REPLY_BYTES_MAX: usize = 512 * 1024 * 1024;

type Pool = hyper_util::client::legacy::Client<HttpsConnector<HttpConnector>, Body>;

/// Why an exchange has no response.
enum Lost {
    Invalid(hyper::http::Error),
    Failed { cause: Box<dyn std::error::Error + Send + Sync>, is_sent: bool },
}

impl Lost {
    fn after_sending(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Failed { cause: cause.into(), is_sent: true }
    }
}

/// The connections to a list of URLs, which is not empty.
pub(crate) struct Http {
    /// Each with whether it has ever responded. Before that, a failure suggests a wrong address.
    urls: Vec<(String, AtomicBool)>,
    /// The index of the URL that responded last.
    responding: AtomicUsize,
    pool: Mutex<Pool>,
    /// The files to read again after a failure; `None` for plain HTTP.
    tls: Option<TlsFiles>,
    authorization: Option<HeaderValue>,
    tenant: Option<String>,
    /// The warnings that were printed: a command that repeats a request shows each once.
    warned: Mutex<Vec<HeaderValue>>,
    /// The URLs that have passed the check of their release. `None` accepts every release.
    checked: Option<Arc<Mutex<BTreeSet<String>>>>,
}

impl Http {
    pub(crate) fn new(
        urls: Vec<String>,
        files: &TlsFiles,
        authorization: Option<HeaderValue>,
    ) -> Result<Self, Failure> {
        let tls = urls.iter().any(|url| address::is_https(url)).then(|| files.clone());
        let pool = pool(tls.as_ref().map_or_else(tls::without_roots, TlsFiles::configuration)?);
        Ok(Self::of(urls, pool, tls, authorization))
    }

    fn of(
        urls: Vec<String>,
        pool: Pool,
        tls: Option<TlsFiles>,
        authorization: Option<HeaderValue>,
    ) -> Self {
        let urls = urls.into_iter().map(|url| (url, AtomicBool::new(false))).collect();
        let (responding, warned) = Default::default();
        Self {
            urls,
            responding,
            pool: Mutex::new(pool),
            tls,
            authorization,
            tenant: None,
            warned,
            checked: None,
        }
    }

    /// The same connections, certificates and token for other URLs.
    pub(crate) fn with_urls(&self, urls: Vec<String>) -> Self {
        let pool = lock(&self.pool).clone();
        let http = Self::of(urls, pool, self.tls.clone(), self.authorization.clone());
        Self { tenant: self.tenant.clone(), checked: self.checked.clone(), ..http }
    }

    pub(crate) fn refusing_old_nodes(self) -> Self {
        Self { checked: Some(Arc::default()), ..self }
    }

    pub(crate) fn with_tenant(self, tenant: Option<String>) -> Self {
        Self { tenant, ..self }
    }

    /// As [`Http::with_urls`], for nodes that were just asked for their health.
    pub(crate) fn with_ranked(&self, ranked: Vec<(Rank, String)>) -> Self {
        let urls = ranked.into_iter().map(|(rank, url)| (url, (rank != Rank::Silent).into()));
        Self { urls: urls.collect(), ..self.with_urls(Vec::new()) }
    }

    pub(crate) fn without_token(self) -> Self {
        Self { authorization: None, ..self }
    }

    /// All URLs, from the one that responded last.
    pub(crate) fn urls(&self) -> impl Iterator<Item = &str> {
        let urls = self.urls.iter().map(|(url, _)| url.as_str());
        urls.cycle().skip(self.responding.load(SeqCst)).take(self.urls.len())
    }

    pub(crate) fn url(&self) -> &str {
        self.urls().next().unwrap_or_default()
    }

    pub(crate) fn is_list(&self) -> bool {
        self.urls.len() > 1
    }

    pub(crate) fn has_responded(&self) -> bool {
        self.urls.iter().any(|(_, has_responded)| has_responded.load(SeqCst))
    }

    /// Returns the response, whatever its status.
    pub(crate) async fn exchange(
        &self,
        url: &str,
        request: &Request,
        limit: Duration,
    ) -> Result<Response<Vec<u8>>, Error> {
        self.within(url, limit, async { read(self.head(url, request).await?).await }).await
    }

    /// Fails if the node is too old for the request, or does not respond. A node passes also if
    /// its `/health` shows no version, as behind some proxies.
    async fn check(&self, url: &str, request: &Request, limit: Duration) -> Result<(), Error> {
        let is_due = self.checked.as_ref().is_some_and(|urls| !lock(urls).contains(url));
        if !is_due || request.path == ["health"] {
            return Ok(());
        }
        let health = async { read(self.head(url, &Call::get(&["health"]).request).await?).await };
        let lost = match tokio::time::timeout(limit, health).await {
            Ok(Ok(response)) => {
                if release::shows_version(url, response.body())? {
                    self.record_check(url);
                }
                return Ok(());
            }
            // A proxy can refuse a path by closing the connection.
            Ok(Err(Lost::Failed { is_sent: true, .. })) => return Ok(()),
            Ok(Err(lost)) => lost,
            Err(_) => Lost::Failed { cause: error::TIMED_OUT.into(), is_sent: false },
        };
        Err(self.failure(url, lost).await)
    }

    /// A success counts too: the node is up, so no outage has hidden its version.
    fn record_check(&self, url: &str) {
        if let Some(urls) = self.checked.as_ref().filter(|urls| !lock(urls).contains(url)) {
            lock(urls).insert(url.to_owned());
        }
    }

    /// Returns the unread body of a successful response from [`Http::url`].
    pub(crate) async fn open(&self, request: &Request, limit: Duration) -> Result<Incoming, Error> {
        let url = self.url();
        self.check(url, request, limit).await?;
        let response = self.within(url, limit, self.head(url, request)).await?;
        if response.status().is_success() {
            self.record_check(url);
            self.print_warnings(response.headers()).await;
            return Ok(response.into_body());
        }
        Err(self.refusal(url, &self.within(url, limit, read(response)).await?).await)
    }

    async fn head(&self, url: &str, request: &Request) -> Result<Response<Incoming>, Lost> {
        let mut builder = hyper::Request::builder()
            .method(request.method)
            .uri(address::of_request(url, request))
            .header(USER_AGENT, concat!("queen/", env!("CARGO_PKG_VERSION")));
        for (name, value) in &request.headers {
            builder = builder.header(*name, value);
        }
        if let Some(token) = &self.authorization {
            builder = builder.header(AUTHORIZATION, token);
        }
        if let Some(tenant) = &self.tenant {
            builder = builder.header("x-queen-tenant", tenant);
        }
        if let Some(body) = &request.body {
            // hyper omits the length of an empty body, which some proxies require of a POST.
            builder = builder.header(CONTENT_TYPE, "application/json");
            builder = builder.header(hyper::header::CONTENT_LENGTH, body.len());
        }
        let head = builder.body(()).map_err(Lost::Invalid)?;
        let bytes = request.body.clone().unwrap_or_default().into();
        let sending = lock(&self.pool).request(body::attach(head, bytes));
        sending
            .await
            .map_err(|error| Lost::Failed { is_sent: !error.is_connect(), cause: error.into() })
    }

    /// Runs a part of an exchange with `url`, and records its result.
    async fn within<T>(
        &self,
        url: &str,
        limit: Duration,
        part: impl Future<Output = Result<T, Lost>>,
    ) -> Result<T, Error> {
        let known = self.urls.iter().enumerate().find(|(_, (known, _))| known == url);
        let result = tokio::time::timeout(limit, part).await;
        match result.unwrap_or_else(|_| Err(Lost::after_sending(error::TIMED_OUT))) {
            Ok(response) => {
                if let Some((index, (_, has_responded))) = known {
                    has_responded.store(true, SeqCst);
                    self.responding.store(index, SeqCst);
                }
                Ok(response)
            }
            Err(lost) => Err(self.failure(url, lost).await),
        }
    }

    async fn failure(&self, url: &str, lost: Lost) -> Error {
        match lost {
            Lost::Invalid(cause) => error::invalid(&cause),
            Lost::Failed { cause, is_sent } => {
                let has_responded =
                    self.urls.iter().any(|(it, flag)| it == url && flag.load(SeqCst));
                let mut error = error::no_response(url, &*cause, has_responded);
                error.may_have_taken_effect = is_sent;
                self.reload_tls(error).await
            }
        }
    }

    async fn refusal(&self, url: &str, response: &Response<Vec<u8>>) -> Error {
        let (status, with_token) = (response.status().as_u16(), self.authorization.is_some());
        let mut error = error::of_status(url, status, response.body(), with_token);
        let retry_after = response.headers().get(RETRY_AFTER);
        error.retry_after = retry_after.and_then(|value| parse_retry_after(value.to_str().ok()?));
        // A proxy can report a rejected client certificate with a status.
        if error.is_from_broker { error } else { self.reload_tls(error).await }
    }

    /// Reads the TLS files again, in case they were rotated, and adds a failure of that to `error`. It follows every
    /// failure without a response, because a rejected client certificate can look like a reset connection.
    async fn reload_tls(&self, mut error: Error) -> Error {
        let Some(files) = self.tls.clone() else { return error };
        match spawn_blocking(move || files.configuration()).await {
            Ok(Ok(tls)) => *lock(&self.pool) = pool(tls),
            Ok(Err(Failure::Said(reason))) => {
                error.message =
                    format!("{}; the TLS files cannot be reloaded ({reason})", error.message);
            }
            // The program is ending.
            Ok(Err(Failure::ReaderGone)) | Err(_) => {}
        }
        error
    }

    async fn print_warnings(&self, headers: &hyper::HeaderMap) {
        for warning in headers.get_all("queen-warning") {
            let is_new = {
                let mut warned = lock(&self.warned);
                (!warned.contains(warning)).then(|| warned.push(warning.clone())).is_some()
            };
            if is_new {
                let text = format!("warning: {}", String::from_utf8_lossy(warning.as_bytes()));
                // Standard error can be a full pipe. The task fails only when the program is ending.
                spawn_blocking(move || note(&text)).await.unwrap_or_default();
            }
        }
    }
}

pub(crate) struct NodeTransport {
    pub(crate) http: Arc<Http>,
    /// Whether a request is given up when its node has frozen.
    pub(crate) watches: bool,
    pub(crate) prints_warnings: bool,
}

impl Transport for NodeTransport {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        Box::pin(async move {
            let (http, Attempt { url, request, timeout, .. }) = (&*self.http, attempt);
            let began = Instant::now();
            tokio::select! {
                biased;
                checked = http.check(url, request, timeout) => checked?,
                mut error = health::until_silent(http, url), if self.watches => {
                    error.may_have_taken_effect = false;
                    return Err(error);
                }
            }
            let timeout = timeout.saturating_sub(began.elapsed()).max(timeout / 10);
            let response = tokio::select! {
                biased;
                response = http.exchange(url, request, timeout) => response?,
                error = health::until_silent(http, url), if self.watches => return Err(error),
            };
            if self.prints_warnings {
                http.print_warnings(response.headers()).await;
            }
            if response.headers().contains_key("queen-forwarded") {
                attempt.report_forwarded();
            }
            if response.status().is_success() {
                if request.path != ["health"] {
                    http.record_check(url);
                }
                return Ok(response.into_body());
            }
            Err(http.refusal(url, &response).await)
        })
    }
}

async fn read(response: Response<Incoming>) -> Result<Response<Vec<u8>>, Lost> {
    let ((head, mut body), mut bytes) = (response.into_parts(), Vec::new());
    while let Some(frame) = body.frame().await {
        let piece = frame.map_err(Lost::after_sending)?.into_data().unwrap_or_default();
        if bytes.len() + piece.len() > REPLY_BYTES_MAX {
            let text = format!("the response is larger than {REPLY_BYTES_MAX} bytes");
            return Err(Lost::after_sending(text));
        }
        bytes.extend_from_slice(&piece);
    }
    Ok(Response::from_parts(head, bytes))
}

fn pool(tls: ClientConfig) -> Pool {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    hyper_util::client::legacy::Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIME)
        .build(connector.enable_http1().wrap_connector(tcp))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
