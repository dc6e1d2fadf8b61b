//! Blocking calls to a running node, or to any node of a list. `queen_client` chooses the URL, and `transport` sends the request.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "a `Failure` is a message for the user")]

mod address;
mod body;
mod call;
mod error;
mod health;
mod release;
pub mod retry;
mod split;
mod tls;
mod transport;

use std::fmt;
use std::io::{self, Read};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::body::{Buf, Bytes, Incoming};
use hyper::header::HeaderValue;
use queen_client::{Client, ClientOptions, Error};
use queen_terminal::failure::Failure;
use queen_terminal::output::note;

pub use call::{Call, Reply};
pub use error::CallError;
pub use health::Health;
use health::Rank;
pub use release::ENQUEUE_VERSION;
pub use split::{Cut, Parts, Sent};
use tls::TlsFiles;
use transport::{Http, NodeTransport};

const URL_FLAG: &str = "--url, QUEEN_URL";

/// Connection options, accepted before or after a subcommand.
#[derive(Debug, clap::Args)]
pub struct Connection {
    /// URL of a node, or several separated by commas; https uses the system's root certificates, or --ca-file.
    #[arg(long, global = true, env = "QUEEN_URL", value_name = "URL",
        default_value = address::DEFAULT)]
    url: String,
    /// Bearer token, if the node requires one; prefer the environment variable to the flag.
    #[arg(long, global = true, env = "QUEEN_TOKEN", value_name = "TOKEN", hide_env_values = true)]
    token: Option<Token>,
    /// The tenant's name or UUID; needs an operator's token or a proxy. The default is the token's tenant.
    #[arg(id = "named_tenant", long = "tenant", global = true, value_name = "TENANT",
        value_parser = tenant_id)]
    tenant: Option<String>,
    #[command(flatten)]
    tls: TlsFiles,
}

impl Connection {
    fn urls(&self) -> &str {
        Some(bare(&self.url)).filter(|it| !it.is_empty()).unwrap_or(address::DEFAULT)
    }

    fn http(&self, flag: &str, urls: &str, token: Option<&Token>) -> Result<Http, Failure> {
        let urls = address::list(flag, urls)?;
        let token = token.or(self.token.as_ref()).filter(|token| !token.0.is_empty());
        let http = Http::new(urls, &self.tls, token.map(header).transpose()?)?;
        Ok(http.with_tenant(self.tenant.clone()))
    }

    /// The UUID of the tenant that the user has named.
    pub fn tenant(&self) -> Option<&str> {
        self.tenant.as_deref()
    }

    /// The flags that another command in this environment needs to reach the same nodes and
    /// tenant. The token is not among them.
    pub fn flags(&self) -> Vec<(&'static str, String)> {
        let mut flags = Vec::from_iter(self.tenant.clone().map(|tenant| ("--tenant", tenant)));
        for (flag, variable, value) in [
            ("--url", "QUEEN_URL", Some(&self.url)),
            ("--ca-file", "QUEEN_CA_FILE", self.tls.ca.as_ref()),
            ("--cert-file", "QUEEN_CERT_FILE", self.tls.certificate.as_ref()),
            ("--key-file", "QUEEN_KEY_FILE", self.tls.key.as_ref()),
        ] {
            let implied = std::env::var(variable).unwrap_or_else(|_| address::DEFAULT.to_owned());
            flags.extend(value.filter(|it| **it != implied).map(|it| (flag, it.clone())));
        }
        flags
    }

    /// Adds those flags to a `queen` command, after its subcommands.
    pub fn in_command(&self, command: &str) -> String {
        let flags = self.flags().into_iter();
        let flags = flags.map(|(flag, value)| format!("{flag}={}", queen_shell::quoted(&value)));
        let is_nested =
            matches!(command.split(' ').nth(1), Some("limits" | "cluster" | "standby" | "timer"));
        let verbs = 2 + usize::from(is_nested);
        let mut words = command.splitn(verbs + 1, ' ').map(str::to_owned);
        let start: Vec<_> = words.by_ref().take(verbs).collect();
        start.into_iter().chain(flags).chain(words).collect::<Vec<_>>().join(" ")
    }
}

/// A value without the white space and the quotes that an environment file can leave around it.
fn bare(text: &str) -> &str {
    let text = text.trim();
    let inner = ['"', '\''].into_iter().find_map(|it| text.strip_prefix(it)?.strip_suffix(it));
    inner.map_or(text, str::trim)
}

/// A name has the UUID that it has in a token's claim.
fn tenant_id(name: &str) -> Result<String, &'static str> {
    let derived = || uuid::Uuid::new_v5(&uuid::Uuid::NAMESPACE_URL, name.as_bytes()).to_string();
    match queen_record::ids::Uuid::parse(name) {
        Some(id) => Ok(id.to_string()),
        None if name.is_empty() || name == "*" => Err("name one tenant"),
        None => Ok(derived()),
    }
}

/// A token; it is never shown.
#[derive(Clone)]
pub struct Token(String);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

impl FromStr for Token {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(bare(text).to_owned()))
    }
}

/// One node, or the nodes that can stand in for each other.
pub struct Node {
    http: Arc<Http>,
    client: Client,
    refused: split::Refused,
    runtime: Arc<Runtime>,
}

impl Node {
    /// With several URLs or a tenant, this asks for the nodes' health. Otherwise nothing is sent yet.
    /// A call fails if its node is older than 0.9.0.
    ///
    /// # Errors
    /// A URL or the token is invalid, a certificate for https is missing or invalid, or a node might
    /// ignore the tenant.
    pub fn new(connection: &Connection) -> Result<Self, Failure> {
        let node = Self::for_tenant_routes(connection)?;
        if connection.tenant.is_some() {
            node.require_version("--tenant")?;
        }
        Ok(node)
    }

    /// For quotas, exports and imports. No node ignores their tenant, so its version may be hidden.
    pub fn for_tenant_routes(connection: &Connection) -> Result<Self, Failure> {
        Self::ranked(connection.http(URL_FLAG, connection.urls(), None)?.refusing_old_nodes())
    }

    /// For the commands that an upgrade needs.
    pub fn of_any_release(connection: &Connection) -> Result<Self, Failure> {
        Self::ranked(connection.http(URL_FLAG, connection.urls(), None)?)
    }

    /// The nodes whose URLs the user gave with `flag`. They get the same certificates, and by default the same token.
    ///
    /// # Errors
    /// As [`Node::new`].
    pub fn other(
        connection: &Connection,
        flag: &str,
        urls: &str,
        token: Option<&Token>,
    ) -> Result<Self, Failure> {
        Self::ranked(connection.http(flag, urls, token)?.refusing_old_nodes())
    }

    /// Begins with the best node of a list.
    fn ranked(http: Http) -> Result<Self, Failure> {
        let mut http = Arc::new(http);
        let runtime = Arc::new(Runtime::start()?);
        if http.is_list() {
            let ranked = runtime.handle.block_on(health::rank(Arc::clone(&http)));
            if let Some((Rank::Standby, url)) = ranked.first() {
                note(&format!(
                    "warning: using {url}, a standby whose data may be behind, because no primary of the list responds"
                ));
            }
            http = Arc::new(http.with_ranked(ranked));
        }
        Self::over(http, runtime)
    }

    fn over(http: Arc<Http>, runtime: Arc<Runtime>) -> Result<Self, Failure> {
        let transport = NodeTransport {
            http: Arc::clone(&http),
            watches: http.is_list(),
            prints_warnings: true,
        };
        let client = client(transport, ClientOptions::default())?;
        Ok(Self { client, refused: split::Refused::default(), http, runtime })
    }

    /// The same nodes, for requests that the user has not asked for. The broker's warnings about
    /// those would mislead, so they are not printed.
    pub fn without_warnings(&self) -> Result<Self, Failure> {
        let http = Arc::clone(&self.http);
        let transport = NodeTransport {
            http: Arc::clone(&http),
            watches: http.is_list(),
            prints_warnings: false,
        };
        let client = client(transport, ClientOptions::default())?;
        let runtime = Arc::clone(&self.runtime);
        Ok(Self { client, refused: split::Refused::default(), http, runtime })
    }

    /// A client of the same nodes, which begins with the one that responded last.
    pub fn client(&self, options: ClientOptions) -> Result<Client, Failure> {
        client(
            NodeTransport { http: Arc::clone(&self.http), watches: false, prints_warnings: true },
            options,
        )
    }

    /// The URL that responded last, or else the first. It has no trailing slash.
    pub fn url(&self) -> &str {
        self.http.url()
    }

    /// Whether it has several URLs.
    pub fn is_list(&self) -> bool {
        self.http.is_list()
    }

    /// Its URLs, best first.
    pub fn urls(&self) -> impl Iterator<Item = &str> {
        self.http.urls()
    }

    /// Whether [`Node::url`] uses TLS.
    pub fn is_https(&self) -> bool {
        address::is_https(self.url())
    }

    /// One of [`Node::urls`] without the tenant, for an operator's routes.
    pub fn only(&self, url: &str) -> Result<Self, Failure> {
        let http = self.http.with_urls(vec![url.to_owned()]).with_tenant(None);
        Self::over(http.into(), Arc::clone(&self.runtime))
    }

    /// The node at [`Node::url`] without the token and the tenant.
    pub fn anonymous(&self) -> Result<Self, Failure> {
        let http = self.http.with_urls(vec![self.url().to_owned()]).with_tenant(None);
        Self::over(http.without_token().into(), Arc::clone(&self.runtime))
    }

    /// The same nodes without those that pass the test, or `None` if all do.
    pub fn without(&self, is_excluded: impl Fn(&Self) -> bool) -> Result<Option<Self>, Failure> {
        let mut urls = Vec::new();
        for url in self.urls() {
            if !is_excluded(&self.only(url)?) {
                urls.push(url.to_owned());
            }
        }
        let http = (!urls.is_empty()).then(|| self.http.with_urls(urls));
        http.map(|http| Self::over(http.into(), Arc::clone(&self.runtime))).transpose()
    }

    /// The node at `host:port` with the same scheme and certificates, for its public routes. The token is sent only to
    /// `--url`.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn member(&self, address: &str) -> Result<Self, Failure> {
        let url = address::base("a member's HTTP address", &self.url_of(address))?;
        Self::over(self.http.with_urls(vec![url]).without_token().into(), Arc::clone(&self.runtime))
    }

    /// The URL of the node at `host:port`, with this node's scheme.
    pub fn url_of(&self, address: &str) -> String {
        let scheme = if self.is_https() { "https" } else { "http" };
        format!("{scheme}://{address}")
    }

    /// Makes a call, at the next URL too if that cannot carry it out twice.
    ///
    /// # Errors
    /// There is no response, or it is not a success.
    pub fn call(&self, call: &Call) -> Result<Reply, CallError> {
        let body = self.try_request(call).map_err(|error| self.failed(error))?;
        Ok(Reply { base: self.url().to_owned(), body })
    }

    /// Makes a call whose response is read as it arrives. The call's timeout applies only to the head of the response.
    ///
    /// # Errors
    /// As [`Node::call`].
    pub fn stream(&self, call: &Call) -> Result<impl Read + Send + use<>, CallError> {
        let (http, call) = (Arc::clone(&self.http), call.clone());
        let body = self.runtime.run(async move { http.open(&call.request, call.limit()).await });
        let body = body.map_err(|error| self.failed(error))?;
        Ok(Download {
            url: self.url().to_owned(),
            body,
            piece: Bytes::new(),
            runtime: Arc::clone(&self.runtime),
        })
    }

    /// What the node at [`Node::url`] says of itself, whether it serves or not.
    ///
    /// # Errors
    /// There is no response, or it is not a node's.
    pub fn health(&self) -> Result<Health, Failure> {
        Ok(self.health_within(call::TIMEOUT)?)
    }

    /// As [`Node::health`], with a timeout.
    pub fn health_within(&self, timeout: Duration) -> Result<Health, CallError> {
        let body = self.health_body(timeout)?;
        serde_json::from_slice(&body).map_err(|error| {
            let reason = format!("invalid /health response: {error}");
            let text = format!("{} returned an {reason}", self.url());
            CallError { text, reason, ..CallError::default() }
        })
    }

    /// For a flag that an old node would ignore: fails also if the node's version is hidden.
    pub fn require_version(&self, flag: &str) -> Result<(), Failure> {
        let (body, url) = (self.health_body(call::TIMEOUT)?, self.url());
        if release::shows_version(url, &body).map_err(|error| self.failed(error))? {
            return Ok(());
        }
        Err(Failure::said(format!(
            "{flag} needs the broker's version, but {url}/health shows none"
        )))
    }

    /// Fails unless the cluster has this version, which `flag` needs. A node that is new enough can
    /// still forward the request to an older leader, which would not obey it.
    pub fn require_cluster(&self, version: u64, flag: &str) -> Result<(), Failure> {
        if release::cluster_version(&self.health_body(call::TIMEOUT)?) >= Some(version) {
            return Ok(());
        }
        Err(Failure::said(format!(
            "{flag} needs cluster version {version}, which {}/health does not show: upgrade every node",
            self.url()
        )))
    }

    fn health_body(&self, timeout: Duration) -> Result<Vec<u8>, CallError> {
        let (http, request) = (Arc::clone(&self.http), Call::get(&["health"]).request);
        let response =
            self.runtime.run(async move { http.exchange(http.url(), &request, timeout).await });
        let response = response.map_err(|error| self.failed(error))?;
        if response.status() == 400 {
            return Err(self.failed(error::of_status(self.url(), 400, response.body(), false)));
        }
        Ok(response.into_body())
    }

    fn try_request(&self, call: &Call) -> Result<Vec<u8>, Error> {
        let (client, call) = (self.client.clone(), call.clone());
        self.runtime.run(async move { client.try_request(&call.request, call.limit()).await })
    }

    fn failed(&self, error: Error) -> CallError {
        CallError::new(error, self.http.has_responded())
    }
}

fn client(transport: NodeTransport, options: ClientOptions) -> Result<Client, Failure> {
    Client::with_transport(Arc::clone(&transport.http).urls(), options, transport)
        .map_err(|error| Failure::said(error.to_string()))
}

/// One thread for the connections. It runs between calls too, so it notices when a node closes an idle connection.
struct Runtime {
    handle: tokio::runtime::Handle,
    owned: Option<tokio::runtime::Runtime>,
}

impl Runtime {
    fn start() -> Result<Self, Failure> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_io()
            .enable_time()
            .build()
            .map_err(|error| Failure::said(format!("cannot start the HTTP client: {error}")))?;
        Ok(Self { handle: runtime.handle().clone(), owned: Some(runtime) })
    }

    /// Runs a request on the connections' thread. It is then queued before a new connection reads a TLS alert, which hyper
    /// would otherwise report without its cause.
    fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let ended = self.handle.block_on(self.handle.spawn(Box::pin(request)));
        ended.map_err(|error| Error::no_response(error.to_string()))?
    }
}

impl Drop for Runtime {
    /// A name lookup that has timed out must not delay the exit.
    fn drop(&mut self) {
        if let Some(runtime) = self.owned.take() {
            runtime.shutdown_background();
        }
    }
}

/// The body of a response, read as it arrives.
struct Download {
    url: String,
    body: Incoming,
    piece: Bytes,
    runtime: Arc<Runtime>,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let Some(frame) = self.runtime.handle.block_on(self.body.frame()) else { return Ok(0) };
            let frame = frame.map_err(|error| {
                io::Error::other(format!(
                    "{} stopped responding ({})",
                    self.url,
                    error::reason(&error)
                ))
            })?;
            self.piece = frame.into_data().unwrap_or_default();
        }
        let count = self.piece.as_ref().read(buffer)?;
        self.piece.advance(count);
        Ok(count)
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
