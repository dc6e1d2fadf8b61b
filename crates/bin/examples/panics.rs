//! Checks what a panic does to a node, in the profile that this program is built with: `cargo xtask panics`.
//!
//! Cargo ignores a profile's panic strategy for tests, so this is a program. For each fault it starts itself as a node,
//! with the real broker, server and panic hook, and with parts that panic while the file `armed` exists.
#![expect(clippy::print_stdout, reason = "the result is for a terminal")]

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use queen_broker::{BrokerOptions, Node, NodeOptions, NodeParts, SpaceLimits};
use queen_http::{App, AppOptions, Gate, HttpMetrics, HttpStats, ServeOptions, SubscribeDefault};
use queen_io::{Clock, DirEntry, Disk, DiskFile, OpenMode, RealDisk, SystemClock};
use queen_store::{LmdbOptions, LmdbStore};
use queen_telemetry::metrics::NodeMetrics;
use queen_testkit::http::{Answer, Client};
use queen_testkit::node as kit;
use queen_testkit::scratch::Scratch;
use rustix::process::Signal;

const TIMEOUT: Duration = Duration::from_secs(30);
const METRICS: &str = "/metrics/prometheus";
const PUSH: &str = r#"{"items":[{"queue":"q","payload":1}]}"#;
const EPHEMERAL_PUSH: &str = r#"{"queue":"q","messages":[{"payload":1}]}"#;
const HTTP_THREAD: &str = "queen-http";
/// The variable that makes this program a node with that fault.
const FAULT: &str = "QUEEN_PANICS_FAULT";
const ARMED: &str = "armed";

fn main() -> anyhow::Result<()> {
    if let Ok(fault) = std::env::var(FAULT) {
        return serve(&fault);
    }
    let node = Process::start("handler")?;
    node.arm()?;
    ensure!(node.request("GET", METRICS, "")?.status == 500, "expected a 500");
    ensure!(node.request("POST", "/api/v1/push", PUSH)?.status == 201, "push failed");
    std::fs::remove_file(node.dir.path().join(ARMED))?;
    let metrics = node.request("GET", METRICS, "")?.text();
    ensure!(metrics.contains("queen_http_panics_total 1\n"), "the panic was not counted");
    node.expect_log("request handler panicked")?;
    println!("ok: a panic in a handler fails one request");

    let node = Process::start("shared state")?;
    node.request("POST", "/api/v1/push", PUSH)?;
    node.arm()?;
    let read = node.request("GET", "/api/v1/resources/queues/q", "")?;
    ensure!(read.status == 500, "expected a 500: {}", read.text());
    ensure!(node.request("GET", "/", "")?.status == 200, "the node stopped");
    println!("ok: a panic in a read of the state fails one request");

    for (fault, path, body) in [
        ("storage", "/api/v1/push", PUSH),
        ("shared state", "/api/v1/ephemeral/push", EPHEMERAL_PUSH),
    ] {
        let mut node = Process::start(fault)?;
        node.arm()?;
        let error = node.request("POST", path, body).err();
        let kind = error.with_context(|| format!("the node survived a panic in {fault}"))?.kind();
        let is_closed =
            matches!(kind, io::ErrorKind::ConnectionReset | io::ErrorKind::UnexpectedEof);
        ensure!(is_closed, "the node hangs after a panic in {fault}: {kind}");
        let status = node.child.wait_end()?;
        ensure!(status.signal() == Some(Signal::ABORT.as_raw()), "{status}\n{}", node.child.log());
        node.expect_log("core panic: aborting")?;
        println!("ok: a panic in {fault} aborts the node");
    }
    Ok(())
}

/// This program, running as a node.
struct Process {
    child: kit::Node,
    dir: Scratch,
}

impl Process {
    fn start(fault: &str) -> anyhow::Result<Self> {
        let dir = Scratch::new("panics")?;
        let options =
            kit::NodeOptions::below(dir.path(), &std::env::current_exe()?)?.set(FAULT, fault);
        let mut child =
            kit::Node::launch_command(&options, options.command().current_dir(dir.path()))?;
        child.wait_open()?;
        Ok(Self { child, dir })
    }

    fn arm(&self) -> io::Result<()> {
        std::fs::write(self.dir.path().join(ARMED), "")
    }

    fn request(&self, method: &str, path: &str, body: &str) -> io::Result<Answer> {
        Client::new(self.child.options().address, TIMEOUT).call(method, path, body.as_bytes())
    }

    fn expect_log(mut self, text: &str) -> anyhow::Result<()> {
        let is_logged = |log: String| log.contains(text) && log.contains("injected");
        self.child.wait(text, |node| is_logged(node.log()).then_some(()))
    }
}

fn is_armed() -> bool {
    Path::new(ARMED).exists()
}

/// Runs a node in the current directory, and prints its address.
fn serve(fault: &str) -> anyhow::Result<()> {
    queen_telemetry::logging::start_default();
    queen_telemetry::panics::abort_on_panic();
    let dir = std::env::current_dir()?;
    let parts = NodeParts {
        disk: if fault == "storage" { Arc::new(FaultyDisk) } else { Arc::new(RealDisk) },
        clock: Arc::new(FaultyClock(SystemClock::new(), fault == "shared state")),
        store: Box::new(LmdbStore::open(&dir.join("store"), LmdbOptions::for_disk(&dir)?)?),
        ids: None,
    };
    let node = Node::start(&node_options(&dir), parts, &metrics::NoopRecorder)?;
    let gate = Arc::new(Gate::new());
    gate.open(queen_api::Api::of(node.api()));
    let app = Arc::new(App::new(gate, app_options(fault == "handler")));
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads(1).thread_name(HTTP_THREAD).enable_all().build()?.block_on(async {
        let listener =
            tokio::net::TcpListener::bind(format!("127.0.0.1:{}", std::env::var("PORT")?)).await?;
        println!("serving address={}", listener.local_addr()?);
        let never = Box::pin(std::future::pending());
        queen_http::serve(listener, app, ServeOptions::default(), never).await;
        Ok(())
    })
}

#[expect(clippy::default_trait_access, reason = "the defaults do not matter here")]
fn node_options(dir: &Path) -> NodeOptions {
    NodeOptions {
        dir: dir.to_owned(),
        qlog: queen_qlog::Options {
            shards: queen_record::layout::Shards::None,
            ..queen_qlog::Options::new(dir.join("qlog"))
        },
        reclaim: queen_reclaim::Options::new(64 << 20),
        broker: BrokerOptions {
            zstd_level: 1,
            admit_bytes_max: 0,
            admit_hold: TIMEOUT,
            traces_kept_s: 60,
            slow_after: Duration::ZERO,
        },
        encryption_key: None,
        retention: None,
        cluster: None,
        commands_max: 1000,
        durable_every: Duration::from_hours(1),
        durable_every_bytes: 1 << 20,
        digest_every: Duration::ZERO,
        lookup_threads: 1,
        damage_accepted: Vec::new(),
        skips: Vec::new(),
        storage: queen_broker::StorageOptions::default(),
        security: queen_raft::SecurityOptions::default(),
        link: queen_broker::standby::LinkOptions::default(),
        space_account: None,
        cycle: Default::default(),
        pages: Default::default(),
        ephemeral: Default::default(),
        scrub: Default::default(),
        store_scrub: Default::default(),
        readiness: Default::default(),
        // A machine that runs tests may have a fuller disk than a server.
        space: SpaceLimits { high_percent: 100, low_percent: 100, ..SpaceLimits::default() },
    }
}

#[expect(clippy::default_trait_access, reason = "the defaults do not matter here")]
fn app_options(is_handler_faulty: bool) -> AppOptions {
    let stats = Arc::new(HttpStats::new());
    let metrics = NodeMetrics::new(Arc::clone(&stats), "panics");
    AppOptions {
        metrics: Arc::new(HttpMetrics::new(&*metrics.recorder())),
        prometheus: Arc::new(move || {
            assert!(!(is_handler_faulty && is_armed()), "injected into a handler");
            metrics.render()
        }),
        stats,
        version: env!("CARGO_PKG_VERSION"),
        body_bytes_max: 1 << 20,
        body_timeout: TIMEOUT,
        default_timeout: TIMEOUT,
        statement_timeout: TIMEOUT,
        subscribe_default: SubscribeDefault::All,
        auth: None,
        tenancy_header: false,
        hosts: Vec::new(),
        partitions_max: 10,
        kv: Default::default(),
        kv_rates: None,
        timers: Default::default(),
        resident_bytes: Arc::new(|| 0),
        history: Arc::default(),
    }
}

/// If the flag is set, it panics on an HTTP thread. A read calls it outside any fatal scope, and an ephemeral push
/// while it holds the lock of the queues.
struct FaultyClock(SystemClock, bool);

impl Clock for FaultyClock {
    fn wall_us(&self) -> i64 {
        self.0.wall_us()
    }

    fn monotonic_us(&self) -> i64 {
        let is_request = std::thread::current().name() == Some(HTTP_THREAD);
        let is_due = self.1 && is_request && is_armed();
        assert!(!is_due, "injected into the clock");
        self.0.monotonic_us()
    }
}

/// Panics when a file is opened. The first push to a queue creates its log.
struct FaultyDisk;

impl Disk for FaultyDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        assert!(!is_armed(), "injected into the disk");
        RealDisk.open(path, mode)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        RealDisk.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.sync_dir(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        RealDisk.exists(path)
    }
}
