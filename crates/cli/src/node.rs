//! A running node over HTTP: where it is, calls to it, and what a failed one means to a person.

mod address;
mod error;
mod tls;
mod transport;

use std::fmt::{self, Display};
use std::io::{self, Read};
use std::str::FromStr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use ureq::http::header::{AUTHORIZATION, CONTENT_TYPE, EXPECT, HeaderValue, RETRY_AFTER};
use ureq::http::{Method, Request, Response};
use ureq::tls::TlsConfig;
use ureq::{Agent, Body};

use super::failure::Failure;
pub(super) use error::CallError;
use tls::TlsFiles;
pub(super) use transport::NodeTransport;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A node answers within a minute, by its own deadlines; the rest is for the way.
const CALL_TIMEOUT: Duration = Duration::from_secs(90);
/// Bytes of an answer at most: far above what a node puts into one.
const REPLY_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// Idle connections to keep: two for each job of `queen work` at its highest concurrency.
const IDLE_CONNECTIONS_MAX: usize = 512;

/// Bodies above this are announced first: a node that refuses one closes before it has read it, and its answer would
/// be lost in the broken connection.
const EXPECT_BYTES: usize = 1024 * 1024;

/// Connection options, accepted before or after a subcommand.
#[derive(Debug, clap::Args)]
pub(super) struct Connection {
    /// URL of the node; https uses the system's root certificates, or --ca-file.
    #[arg(long, global = true, env = "QUEEN_URL", value_name = "URL",
        default_value = address::DEFAULT)]
    url: String,
    /// Bearer token, if the node requires one; prefer the environment variable to the flag.
    #[arg(long, global = true, env = "QUEEN_TOKEN", value_name = "TOKEN", hide_env_values = true)]
    token: Option<Token>,
    #[command(flatten)]
    tls: TlsFiles,
}

/// A token; it is never shown.
#[derive(Clone)]
pub(super) struct Token(String);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

impl FromStr for Token {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(text.to_owned()))
    }
}

/// A node.
pub(super) struct Node {
    agent: Mutex<Agent>,
    /// The files to read again after a failure; `None` for plain HTTP.
    tls: Option<TlsFiles>,
    base: String,
    authorization: Option<HeaderValue>,
    /// Whether anything was ever answered: before that a lost connection is a wrong address.
    has_answered: AtomicBool,
    /// The warnings that were printed: a command that repeats a request shows each once.
    warned: Mutex<Vec<HeaderValue>>,
}

impl Node {
    /// Nothing is sent yet.
    ///
    /// # Errors
    /// The address is none, the token no header may hold, or a certificate for https is missing or invalid.
    pub(super) fn new(connection: &Connection) -> Result<Self, Failure> {
        Self::at(address::base(&connection.url)?, connection, connection.token.as_ref())
    }

    /// A node of another cluster, whose URL the user gave with `flag`. It gets the same certificates, and by default the same token.
    ///
    /// # Errors
    /// As [`Node::new`].
    pub(super) fn other(
        connection: &Connection,
        (flag, url): (&str, &str),
        token: Option<&Token>,
    ) -> Result<Self, Failure> {
        Self::at(address::of_flag(flag, url)?, connection, token.or(connection.token.as_ref()))
    }

    /// The URL, without a trailing slash.
    pub(super) fn url(&self) -> &str {
        &self.base
    }

    fn at(base: String, connection: &Connection, token: Option<&Token>) -> Result<Self, Failure> {
        let token = token.filter(|token| !token.0.is_empty());
        let tls = base.starts_with("https:").then(|| connection.tls.clone());
        Ok(Self {
            agent: Mutex::new(new_agent(tls.as_ref().map(TlsFiles::configuration).transpose()?)),
            tls,
            base,
            authorization: token.map(header).transpose()?,
            has_answered: AtomicBool::new(false),
            warned: Mutex::default(),
        })
    }

    /// The node at `host:port` with the same scheme and certificates, for its public routes. The token is sent only to
    /// `--url`.
    ///
    /// # Errors
    /// The address is invalid.
    pub(super) fn member(&self, address: &str) -> Result<Self, Failure> {
        Ok(Self {
            agent: Mutex::new(self.agent()),
            tls: self.tls.clone(),
            base: address::base(&self.url_of(address))?,
            authorization: None,
            has_answered: AtomicBool::new(false),
            warned: Mutex::default(),
        })
    }

    /// The URL of the node at `host:port`, with this node's scheme.
    pub(super) fn url_of(&self, address: &str) -> String {
        let scheme = if self.base.starts_with("https:") { "https" } else { "http" };
        format!("{scheme}://{address}")
    }

    /// Makes a call.
    ///
    /// # Errors
    /// There is no answer, or one that is no success.
    pub(super) fn call(&self, call: &Call) -> Result<Reply, CallError> {
        let answer = self.send(call).and_then(|mut answer| {
            let body = answer.body_mut().with_config().limit(REPLY_BYTES_MAX).read_to_vec()?;
            Ok((answer, body))
        });
        let (answer, body) = answer.map_err(|error| self.no_answer(&error))?;
        self.has_answered.store(true, SeqCst);
        for warning in answer.headers().get_all("queen-warning") {
            let mut warned = lock(&self.warned);
            if !warned.contains(warning) {
                warned.push(warning.clone());
                drop(warned);
                super::note(&format!("warning: {}", String::from_utf8_lossy(warning.as_bytes())));
            }
        }
        if answer.status().is_success() {
            return Ok(Reply { base: self.base.clone(), body });
        }
        let retry_after = answer.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let retry_after = retry_after.and_then(|text| text.trim().parse().ok());
        let asked_with_token = self.authorization.is_some();
        let mut error =
            CallError::of_status(&self.base, answer.status().as_u16(), &body, asked_with_token);
        error.retry_after = retry_after.map(Duration::from_secs);
        // A proxy can report a rejected client certificate with a status.
        Err(if error.is_foreign { self.reload_tls(error) } else { error })
    }

    /// Makes a call without a body whose answer is read as it comes, however long that takes; its first byte may take
    /// as long as `waiting` says.
    ///
    /// # Errors
    /// As [`Node::call`].
    pub(super) fn stream(&self, call: &Call) -> Result<impl Read + Send + use<>, CallError> {
        let answer = self.request(call).body(()).map_err(ureq::Error::from).and_then(|request| {
            let agent = self.agent();
            let request = agent.configure_request(request);
            agent.run(request.timeout_recv_response(Some(CALL_TIMEOUT + call.wait)).build())
        });
        let mut answer = answer.map_err(|error| self.no_answer(&error))?;
        self.has_answered.store(true, SeqCst);
        if answer.status().is_success() {
            return Ok(answer.into_body().into_with_config().limit(u64::MAX).reader());
        }
        let body = answer.body_mut().with_config().limit(REPLY_BYTES_MAX).read_to_vec();
        let body = body.map_err(|error| self.no_answer(&error))?;
        let with_token = self.authorization.is_some();
        Err(CallError::of_status(&self.base, answer.status().as_u16(), &body, with_token))
    }

    /// What the node says of itself, whether it serves or not.
    ///
    /// # Errors
    /// There is no answer, or it is none of a node.
    pub(super) fn health(&self) -> Result<Health, Failure> {
        Ok(self.health_within(CALL_TIMEOUT)?)
    }

    /// As [`Node::health`], with a timeout.
    pub(super) fn health_within(&self, timeout: Duration) -> Result<Health, CallError> {
        let answer = self.send(&Call::get(&["health"]).within(timeout)).and_then(|mut answer| {
            let body = answer.body_mut().with_config().limit(REPLY_BYTES_MAX).read_to_vec()?;
            Ok((answer.status().as_u16(), body))
        });
        let (status, body) = answer.map_err(|error| self.no_answer(&error))?;
        if status == 400 {
            return Err(CallError::of_status(&self.base, status, &body, false));
        }
        serde_json::from_slice(&body).map_err(|error| {
            let reason = format!("invalid /health response: {error}");
            let text = format!("{} returned an {reason}", self.base);
            CallError { text, reason, ..CallError::default() }
        })
    }

    fn request(&self, call: &Call) -> ureq::http::request::Builder {
        let mut request =
            Request::builder().method(&call.method).uri(format!("{}{}", self.base, call.target));
        for (name, value) in &call.headers {
            request = request.header(*name, value);
        }
        match &self.authorization {
            Some(token) => request.header(AUTHORIZATION, token),
            None => request,
        }
    }

    fn send(&self, call: &Call) -> Result<Response<Body>, ureq::Error> {
        let (agent, mut request) = (self.agent(), self.request(call));
        let limit = Some(call.timeout + call.wait);
        match &call.body {
            None => {
                let request = agent.configure_request(request.body(())?);
                agent.run(request.timeout_global(limit).build())
            }
            Some(body) => {
                if body.len() > EXPECT_BYTES {
                    request = request.header(EXPECT, "100-continue");
                }
                let request = request.header(CONTENT_TYPE, "application/json").body(&**body)?;
                let request = agent.configure_request(request);
                agent.run(request.timeout_global(limit).build())
            }
        }
    }

    fn no_answer(&self, error: &ureq::Error) -> CallError {
        self.reload_tls(CallError::no_answer(&self.base, error, self.has_answered.load(SeqCst)))
    }

    fn agent(&self) -> Agent {
        lock(&self.agent).clone()
    }

    /// Reads the TLS files again, in case they were rotated, and adds a failure of that to `error`. It follows every
    /// failure without a response, because a rejected client certificate can look like a reset connection.
    fn reload_tls(&self, mut error: CallError) -> CallError {
        match self.tls.as_ref().map(TlsFiles::configuration) {
            Some(Ok(tls)) => *lock(&self.agent) = new_agent(Some(tls)),
            Some(Err(Failure::Said(reason))) => {
                error.text = format!("{}; the TLS files cannot be reloaded ({reason})", error.text);
            }
            Some(Err(Failure::ReaderGone)) | None => {}
        }
        error
    }
}

fn new_agent(tls: Option<TlsConfig>) -> Agent {
    let config = Agent::config_builder()
        .http_status_as_error(false)
        .max_redirects(0)
        .proxy(None)
        .user_agent(concat!("queen/", env!("CARGO_PKG_VERSION")))
        .max_idle_connections(IDLE_CONNECTIONS_MAX)
        .max_idle_connections_per_host(IDLE_CONNECTIONS_MAX)
        .timeout_connect(Some(CONNECT_TIMEOUT));
    match tls {
        Some(tls) => config.tls_config(tls).build().new_agent(),
        None => config.build().new_agent(),
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What is used of `/health`.
#[derive(Debug, Deserialize)]
pub(super) struct Health {
    /// Why it does not serve.
    #[serde(default)]
    pub(super) reason: Option<String>,
    /// Damage that it has met.
    #[serde(default)]
    pub(super) damage: Option<String>,
    status: Option<String>,
    raft: Option<RaftHealth>,
}

#[derive(Debug, Deserialize)]
struct RaftHealth {
    applied: Option<u64>,
}

impl Health {
    /// Whether the node has an empty directory and does not serve yet.
    pub(super) fn is_waiting_to_join(&self) -> bool {
        self.status.as_deref() != Some("healthy")
            && self.raft.as_ref().is_some_and(|raft| raft.applied == Some(0))
    }
}

/// The header of a token.
fn header(token: &Token) -> Result<HeaderValue, Failure> {
    let mut header = HeaderValue::from_str(&format!("Bearer {}", token.0)).map_err(|_| {
        Failure::said("the token (--token, QUEEN_TOKEN) contains invalid characters")
    })?;
    header.set_sensitive(true);
    Ok(header)
}

/// A request.
#[derive(Clone, Debug)]
pub(super) struct Call {
    method: Method,
    target: String,
    headers: Vec<(&'static str, String)>,
    body: Option<Vec<u8>>,
    timeout: Duration,
    wait: Duration,
}

impl Call {
    /// A call of the route with these segments, each a text as it is.
    fn new(method: Method, segments: &[&str]) -> Self {
        let mut target = String::new();
        for segment in segments {
            target.push('/');
            target.extend(address::encoded(segment));
        }
        Self {
            method,
            target,
            headers: Vec::new(),
            body: None,
            timeout: CALL_TIMEOUT,
            wait: Duration::ZERO,
        }
    }

    pub(super) fn get(segments: &[&str]) -> Self {
        Self::new(Method::GET, segments)
    }

    /// A call that asks for something to be done and says nothing more.
    pub(super) fn bare_post(segments: &[&str]) -> Self {
        Self::new(Method::POST, segments)
    }

    pub(super) fn delete(segments: &[&str]) -> Self {
        Self::new(Method::DELETE, segments)
    }

    /// # Errors
    /// The body cannot be written as JSON.
    pub(super) fn post(segments: &[&str], body: &impl Serialize) -> Result<Self, Failure> {
        let body = serde_json::to_vec(body);
        let body = body.map_err(|error| Failure::said(format!("invalid JSON: {error}")))?;
        Ok(Self { body: Some(body), ..Self::new(Method::POST, segments) })
    }

    pub(super) fn put(segments: &[&str], body: &impl Serialize) -> Result<Self, Failure> {
        Ok(Self { method: Method::PUT, ..Self::post(segments, body)? })
    }

    /// With a parameter.
    pub(super) fn query(mut self, name: &str, value: impl Display) -> Self {
        self.target.push(if self.target.contains('?') { '&' } else { '?' });
        self.target.push_str(name);
        self.target.push('=');
        self.target.extend(address::encoded(&value.to_string()));
        self
    }

    /// With a parameter that may be absent.
    pub(super) fn query_some(self, name: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.query(name, value),
            None => self,
        }
    }

    /// With a header.
    pub(super) fn header(mut self, name: &'static str, value: String) -> Self {
        self.headers.push((name, value));
        self
    }

    /// With another timeout than the default.
    pub(super) fn within(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// The node may take this much longer.
    pub(super) fn waiting(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }
}

/// A successful answer.
#[derive(Debug)]
pub(super) struct Reply {
    base: String,
    body: Vec<u8>,
}

impl Reply {
    /// Whether the answer has no body.
    pub(super) fn is_empty(&self) -> bool {
        self.body.is_empty()
    }

    /// The body.
    ///
    /// # Errors
    /// It is not what this route answers.
    pub(super) fn read<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Failure> {
        serde_json::from_slice(&self.body).map_err(|error| self.foreign(&error))
    }

    /// A part of the body.
    ///
    /// # Errors
    /// As [`Reply::read`].
    pub(super) fn part<'a, T: Deserialize<'a>>(&self, part: &'a RawValue) -> Result<T, Failure> {
        serde_json::from_str(part.get()).map_err(|error| self.foreign(&error))
    }

    fn foreign(&self, error: &serde_json::Error) -> Failure {
        let base = &self.base;
        Failure::said(format!(
            "unexpected response from {base}, which may not be a queen node: {error}"
        ))
    }
}

/// An error below HTTP in a person's words.
fn transport(error: &ureq::Error) -> String {
    match error {
        ureq::Error::Io(error) => match error.kind() {
            io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
                "the connection was closed before a response".to_owned()
            }
            _ => error.to_string(),
        },
        ureq::Error::HostNotFound => "host not found".to_owned(),
        ureq::Error::Timeout(_) => "request timed out".to_owned(),
        ureq::Error::BodyExceedsLimit(bytes) => {
            format!("the response is larger than {bytes} bytes")
        }
        error => error.to_string(),
    }
}
