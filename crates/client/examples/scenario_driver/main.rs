//! The driver for the conformance suite. `docs/internals/library-suite.md` describes its protocol.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "its output is the protocol")]

mod batches;
mod commands;
mod handler;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::try_join_all;
use opentelemetry::global;
use opentelemetry::trace::Status;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use queen_client::rustls::RootCertStore;
use queen_client::rustls::pki_types::CertificateDer;
use queen_client::rustls::pki_types::pem::PemObject;
use queen_client::{
    Client, ClientOptions, Error, ErrorKind, HttpTransport, Job, JobKind, KindHandler, Lock, Worker,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{RwLock, mpsc};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const NAMESPACE: &str = "scenarios";
const HOUR: Duration = Duration::from_hours(1);

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Settings {
    urls: Vec<String>,
    queue: String,
    more_queues: Vec<String>,
    group: Option<String>,
    token_file: Option<String>,
    ca_file: Option<String>,
    timeout_ms: Option<u64>,
    deadline_ms: Option<u64>,
    buffer_size: Option<u32>,
    batching: Option<bool>,
    middleware: bool,
    tracing: bool,
    concurrency: u16,
    prefetch: Option<u16>,
    lease_seconds: Option<u64>,
    style: String,
    time_limit_ms: Option<u64>,
    poll_ms: Option<u64>,
    stop_timeout_ms: Option<u64>,
    result_ttl_seconds: Option<u64>,
    r#where: Option<String>,
    names_start: Option<bool>,
    kinds: Vec<String>,
    skip_kinds: Vec<String>,
    kind_time_limits_ms: BTreeMap<String, u64>,
}

/// What the commands and the handlers share.
struct Driver {
    client: Client,
    queue: String,
    group: String,
    lock: RwLock<Option<Lock>>,
}

impl Driver {
    /// A kind on the driver's queue that names its group.
    fn kind(&self, name: &str, key: &str) -> JobKind<Value, Value> {
        let (kind, key) = (JobKind::new(name, &self.queue).group(&self.group), key.to_owned());
        if key.is_empty() { kind } else { kind.key(move |_| key.clone()) }
    }
}

fn emit(event: &str, mut fields: Value) {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    if let Some(fields) = fields.as_object_mut() {
        fields.extend([("event".into(), event.into()), ("at".into(), json!(now.as_millis()))]);
    }
    println!("{fields}");
}

fn describe(error: &Error) -> Value {
    let kind = match error.kind {
        ErrorKind::Unauthorized => "unauthorized",
        ErrorKind::Forbidden => "forbidden",
        ErrorKind::Invalid => "invalid",
        ErrorKind::NotFound => "notFound",
        ErrorKind::Conflict => "conflict",
        ErrorKind::Full => "full",
        ErrorKind::Unavailable => "unavailable",
        ErrorKind::JobFailed => "jobFailed",
        _ => "other",
    };
    json!({"type": kind, "code": error.code, "message": error.message,
        "uncertain": error.may_have_taken_effect, "id": error.transaction_id})
}

#[derive(Debug)]
struct Spans;

impl SpanExporter for Spans {
    async fn export(&self, spans: Vec<SpanData>) -> OTelSdkResult {
        for span in spans {
            let attribute = |name: &str| {
                let found = span.attributes.iter().find(|it| it.key.as_str() == name);
                found.map(|it| it.value.to_string())
            };
            let attempt =
                attribute("messaging.queen.attempt").and_then(|it| it.parse::<u64>().ok());
            let fields = json!({"name": span.name, "kind": format!("{:?}", span.span_kind).to_lowercase(),
                "span": span.span_context.span_id().to_string(), "parent": span.parent_span_id.to_string(),
                "operation": attribute("messaging.operation.name"), "errorType": attribute("error.type"),
                "attempt": attempt, "isError": matches!(span.status, Status::Error { .. })});
            emit("span", fields);
        }
        Ok(())
    }
}

fn connect(settings: &Settings) -> Result<Client, Failure> {
    let mut options = ClientOptions::default();
    if let Some(path) = settings.token_file.clone() {
        options = options.token(move || std::future::ready(std::fs::read_to_string(&path)));
    }
    if let Some(timeout) = settings.timeout_ms {
        options = options.timeout(Duration::from_millis(timeout));
    }
    if let Some(deadline) = settings.deadline_ms {
        options = options.deadline(Duration::from_millis(deadline));
    }
    if let Some(messages) = settings.buffer_size {
        options = options.buffer(messages, messages << 20);
    }
    if settings.batching == Some(false) {
        options = options.batch_size(1);
    }
    if settings.middleware {
        options = options.middleware(handler::Forgiving);
    }
    let urls = settings.urls.clone();
    let Some(path) = &settings.ca_file else { return Ok(Client::with_options(urls, options)?) };
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(path)?)?;
    Ok(Client::with_transport(urls, options, HttpTransport::with_roots(roots)?)?)
}

fn kind_handler(driver: &Arc<Driver>, name: &str, settings: &Settings) -> KindHandler {
    let mut kind = driver.kind(name, "");
    if let Some(limit) = settings.kind_time_limits_ms.get(name) {
        kind = kind.time_limit(Duration::from_millis(*limit));
    }
    if let Some(ttl) = settings.result_ttl_seconds {
        kind = kind.result_ttl(Duration::from_secs(ttl));
    }
    let driver = Arc::clone(driver);
    kind.handle(move |job: Job, data| {
        let handled = handler::all(Arc::clone(&driver), vec![job]);
        async move { handled.await.map(|()| data.get("n").cloned().unwrap_or_default()) }
    })
}

fn worker(driver: &Arc<Driver>, queue: &str, settings: &Settings) -> Worker {
    let (Driver { client, group, .. }, shared) = (&**driver, Arc::clone(driver));
    let mut worker = match &*settings.style {
        "batch" => {
            client.batch_worker(queue, group, move |jobs| handler::all(shared.clone(), jobs))
        }
        _ if !settings.kinds.is_empty() => {
            let handlers = settings.kinds.iter().map(|name| kind_handler(driver, name, settings));
            settings.skip_kinds.iter().fold(client.worker_for_kinds(handlers), Worker::skip)
        }
        _ => client.worker(queue, group, move |job| handler::all(shared.clone(), vec![job])),
    };
    if settings.style == "pipelined" {
        worker = worker.pipeline_acks();
    }
    if let Some(prefetch) = settings.prefetch {
        worker = worker.prefetch(prefetch);
    }
    if let Some(limit) = settings.time_limit_ms {
        worker = worker.time_limit(Duration::from_millis(limit));
    }
    if let Some(timeout) = settings.poll_ms {
        worker = worker.poll_timeout(Duration::from_millis(timeout));
    }
    if let Some(timeout) = settings.stop_timeout_ms {
        worker = worker.stop_timeout(Duration::from_millis(timeout));
    }
    if let Some(ttl) = settings.result_ttl_seconds.filter(|_| settings.kinds.is_empty()) {
        worker = worker.result_ttl(Duration::from_secs(ttl));
    }
    if settings.names_start == Some(true) {
        worker = worker.start(queen_client::Start::Oldest);
    }
    if let Some(filter) = &settings.r#where {
        worker = worker.filter(filter);
    }
    worker
        .concurrency(settings.concurrency)
        .lease(Duration::from_secs(settings.lease_seconds.unwrap_or(30)))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode, Failure> {
    let settings: Settings =
        serde_json::from_str(&std::env::args().nth(1).ok_or("give the settings")?)?;
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    if settings.tracing {
        global::set_text_map_propagator(TraceContextPropagator::new());
        global::set_tracer_provider(
            SdkTracerProvider::builder().with_simple_exporter(Spans).build(),
        );
    }
    let group = settings.group.clone().unwrap_or_else(|| "workers".to_owned());
    let (client, queue) = (connect(&settings)?, settings.queue.clone());
    let driver = Arc::new(Driver { client, queue, group, lock: RwLock::default() });
    let (sender, lines) = mpsc::unbounded_channel();
    std::thread::spawn(move || std::io::stdin().lines().all(|line| sender.send(line).is_ok()));
    let queues = std::iter::once(&settings.queue).chain(&settings.more_queues);
    let queues = queues.filter(|_| settings.concurrency > 0);
    let workers: Vec<_> = queues.map(|queue| worker(&driver, queue, &settings)).collect();
    let controls: Vec<_> = workers.iter().map(Worker::control).collect();
    let commands = tokio::spawn({
        let driver = Arc::clone(&driver);
        async move {
            let pushes = commands::obey(driver, lines).await;
            for control in controls {
                control.stop();
            }
            emit("closing", json!({}));
            pushes
        }
    });
    if let Err(error) = try_join_all(workers.into_iter().map(Worker::run)).await {
        emit("workerError", describe(&error));
        return Ok(ExitCode::FAILURE);
    }
    let _pushes = commands.await??;
    emit("stopped", json!({}));
    if let Err(error) = driver.client.close().await {
        emit("unread", describe(&error));
    }
    // The tasks that report the last pushes are ready to run.
    tokio::task::yield_now().await;
    Ok(ExitCode::SUCCESS)
}
