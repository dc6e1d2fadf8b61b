//! The handler of `queen work --post`: sends each message to an HTTP endpoint as a Standard Webhook.

mod signature;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use hyper::{Request, Response, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use queen_client::{BoxFuture, Handler, Job, JobError, Message, parse_retry_after};
use queen_time::span;
use queen_tls::PemFile;
use queen_tls::rustls::crypto::ring;
use queen_tls::rustls::{ClientConfig, RootCertStore};
use tokio::time::timeout;

use crate::Settings;
use signature::Signer;

const TIMEOUT_SECONDS_DEFAULT: u64 = 30;
/// The limits for `Retry-After`. A retry counts no failure, so without a minimum it would spin.
const DELAY_MIN: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_hours(24);
/// Below the keep-alive time of common servers. A request on a connection that is being closed would count as a failure.
const IDLE_TIME: Duration = Duration::from_secs(1);
/// How much of a response's body is read, for an error's text and to keep the connection.
const BODY_BYTES_MAX: usize = 64 * 1024;
const BODY_TIME: Duration = Duration::from_secs(1);
const SHOWN_CHARS_MAX: usize = 200;
/// What is percent-encoded in a header's value, besides all that is not ASCII.
const VALUE: &AsciiSet = &CONTROLS.add(b'%').add(b' ');

/// The flags for an endpoint.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Flags {
    /// Send each message to this URL as a signed POST request, instead of running a command.
    #[arg(id = "post", long = "post", value_name = "URL", conflicts_with = "command")]
    url: Option<String>,
    /// File with the signing secret (whsec_...) for --post. Default: the variable `QUEEN_WEBHOOK_SECRET`.
    #[arg(long, value_name = "FILE", conflicts_with = "command")]
    secret_file: Option<PathBuf>,
    /// PEM certificates of the CAs to trust for --post, instead of the system's.
    #[arg(long, value_name = "FILE", conflicts_with = "command")]
    post_ca_file: Option<PathBuf>,
}

/// Sends each message to an HTTP endpoint.
pub struct Endpoint {
    http: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    url: Uri,
    signer: Signer,
    queue: String,
    group: String,
    timeout_seconds: u64,
    is_text: bool,
}

impl Endpoint {
    /// Returns `None` without `--post`.
    ///
    /// # Errors
    /// The URL, the secret or a certificate is invalid.
    pub fn new(flags: &Flags, settings: &Settings) -> Result<Option<Self>, String> {
        let Some(url) = flags.url.as_deref().map(parse_url).transpose()? else { return Ok(None) };
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls(&url, flags.post_ca_file.as_deref())?)
            .https_or_http()
            .enable_http1()
            .build();
        let mut builder = Client::builder(TokioExecutor::new());
        Ok(Some(Self {
            http: builder
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(IDLE_TIME)
                .build(connector),
            url,
            signer: Signer::load(flags.secret_file.as_deref())?,
            queue: settings.queue.clone(),
            group: settings.group.clone(),
            timeout_seconds: settings.timeout.unwrap_or(TIMEOUT_SECONDS_DEFAULT),
            is_text: settings.is_text,
        }))
    }

    fn request(&self, message: &Message) -> hyper::http::Result<Request<Full<Bytes>>> {
        let json = message.data.get();
        let (kind, body) = match self.is_text.then(|| serde_json::from_str::<String>(json)) {
            Some(Ok(text)) => ("text/plain; charset=utf-8", text),
            _ => ("application/json", json.to_owned()),
        };
        // Unlike the transactionId, the broker's ID is unique across partitions, and no producer can put a dot into it.
        let id = format!("msg_{}", message.id.replace('-', ""));
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let mut request = Request::post(&self.url)
            .header(CONTENT_TYPE, kind)
            .header(USER_AGENT, concat!("queen/", env!("CARGO_PKG_VERSION")))
            .header("webhook-signature", self.signer.sign(&id, now, body.as_bytes()))
            .header("webhook-id", id)
            .header("webhook-timestamp", now);
        let encoded = |value: &str| utf8_percent_encode(value, VALUE).to_string();
        for (name, value) in [
            ("queen-queue", &self.queue),
            ("queen-group", &self.group),
            ("queen-partition", &message.partition),
            ("queen-offset", &message.offset.to_string()),
            ("queen-transaction-id", &message.transaction_id),
            ("queen-attempt", &message.delivery_attempt.to_string()),
            ("queen-created-at", &message.created_at),
        ] {
            request = request.header(name, encoded(value));
        }
        // With the prefix, a producer cannot set a header that means something to the endpoint or a proxy.
        for (name, value) in &message.headers {
            request = request.header(format!("queen-header-{name}"), encoded(value));
        }
        if let Some(parent) = message.headers.get("traceparent").filter(|it| is_traceparent(it)) {
            request = request.header("traceparent", parent);
        }
        request.body(body.into())
    }

    /// No error has the URL, which can contain a credential: errors are stored in the broker.
    async fn deliver(&self, message: &Message) -> Result<(), JobError> {
        let limit = Duration::from_secs(self.timeout_seconds);
        let response = match timeout(limit, self.http.request(self.request(message)?)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => {
                let cause = with_causes(&error);
                return Err(format!("no response from the endpoint: {cause}").into());
            }
            Err(_) => {
                return Err(
                    format!("the endpoint timed out after {}", span(self.timeout_seconds)).into()
                );
            }
        };
        let status = response.status();
        let delay =
            response.headers().get(RETRY_AFTER).and_then(|it| parse_retry_after(it.to_str().ok()?));
        let text = start_of_body(response).await;
        let error = || match &*text {
            "" => format!("the endpoint responded {status}"),
            _ => format!("the endpoint responded {status}: {text}"),
        };
        match (status.as_u16(), delay) {
            (200..300, _) => Ok(()),
            (429 | 503, Some(delay)) => Err(JobError::Throttled {
                delay: delay.clamp(DELAY_MIN, DELAY_MAX),
                cause: error(),
            }),
            (300..400, _) => {
                Err(format!("the endpoint responded {status}, and redirects are not followed")
                    .into())
            }
            _ => Err(error().into()),
        }
    }
}

impl Handler for Endpoint {
    fn handle(&self, job: Job) -> BoxFuture<'_, Result<(), JobError>> {
        Box::pin(async move {
            tokio::select! {
                biased;
                result = self.deliver(job.message()) => result,
                () = job.cancelled() => Err(JobError::Cancelled),
            }
        })
    }
}

async fn start_of_body(response: Response<Incoming>) -> String {
    let (mut body, mut bytes) = (response.into_body(), Vec::new());
    let read = async {
        while bytes.len() < BODY_BYTES_MAX
            && let Some(Ok(frame)) = body.frame().await
        {
            bytes.extend(frame.into_data().unwrap_or_default());
        }
    };
    // The status alone decides, so a slow or broken body is only cut short.
    timeout(BODY_TIME, read).await.unwrap_or_default();
    String::from_utf8_lossy(&bytes).trim().chars().take(SHOWN_CHARS_MAX).collect()
}

fn with_causes(error: &(dyn Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |error| (*error).source());
    let mut texts: Vec<String> = chain.map(ToString::to_string).collect();
    texts.dedup_by(|cause, earlier| earlier.contains(&**cause));
    texts.join(": ")
}

/// Whether the text is a `traceparent` of W3C Trace Context, version 0.
fn is_traceparent(text: &str) -> bool {
    let is_hex = |part: &str| part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    text.starts_with("00-")
        && text.split('-').map(str::len).eq([2, 32, 16, 2])
        && text.split('-').all(is_hex)
}

fn parse_url(text: &str) -> Result<Uri, String> {
    let is_usable = |url: &Uri| {
        let Some(authority) = url.authority() else { return false };
        // This excludes a user name, and a port that is out of range, which hyper would ignore.
        let port = authority.as_str().strip_prefix(authority.host());
        matches!(url.scheme_str(), Some("http" | "https"))
            && !authority.host().is_empty()
            && !authority.as_str().contains('@')
            && (port == Some("") || authority.port().is_some())
    };
    text.parse().ok().filter(is_usable).ok_or_else(|| {
        "--post needs an http or https URL without a user name, such as https://example.com/hooks".to_owned()
    })
}

fn tls(url: &Uri, ca_file: Option<&Path>) -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    if url.scheme_str() == Some("https") {
        roots.add_parsable_certificates(match ca_file {
            Some(path) => PemFile::new("--post-ca-file", path)
                .certificates()
                .map_err(|error| error.to_string())?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        if roots.is_empty() {
            return Err(
                "no root certificates found for --post: install them, or set --post-ca-file"
                    .to_owned(),
            );
        }
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| format!("cannot set up TLS: {error}"))?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}
