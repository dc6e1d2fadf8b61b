//! Boot and stop.
//!
//! ```text
//!   settings -> logging -> bind, serve (health: 503 settling) -> open the directory -> gate opens
//!   signal -> accept no more, answer parked pops -> drain connections -> last checkpoint -> exit 0
//! ```
//!
//! The listener is bound first, so that a wrong port costs no recovery and a long load can be watched. A signal
//! during the load ends the process at once, which is safe: nothing was acknowledged. So does a second signal.

use std::future::Future;
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use metrics::Recorder;
use queen_broker::End;
use queen_config::{Environment, Replicator, Settings, access};
use queen_history::History;
use queen_history::queues::QueueHistory;
use queen_host::descriptors;
use queen_host::usage::resident_bytes;
use queen_http::serve;
use queen_http::{
    App, AppOptions, Audience, Gate, HttpMetrics, HttpStats, KvLimits, KvRates, LoadLimits,
    NodeHistory, Rate, ServeOptions, SubscribeDefault, TimerLimits,
};
use queen_record::headers::HeaderLimits;
use queen_telemetry::metrics::NodeMetrics;
use queen_telemetry::sampler::Sampler;
use queen_telemetry::sampler::queues::QueueSampler;
use queen_tls::PeerTls;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{oneshot, watch};
use tracing::{info, warn};

use crate::announce;
use crate::auth::Auth;
use crate::kafka::{self, Kafka};
use crate::runtime::{self, Hooks};
use crate::service::{self, Reloads};

/// How long a request body may take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_mins(1);
/// Partitions in a queue's detail at most.
const PARTITIONS_MAX: usize = 100_000;
/// Exit code of a node that only has to be started again.
const RESTART: u8 = 75;
/// The node's own history and that of the queues, below the data directory.
const HISTORY: &str = "local.db";
const QUEUES: &str = "dash.db";
/// How often the recorder is tended.
const UPKEEP: Duration = Duration::from_secs(5);

/// How long a member's idle connections stay open at a stop. The published Python client reuses a connection for 5 s, and
/// does not try another node if it closes under a request.
const MEMBER_DRAIN: Duration = Duration::from_secs(6);
/// The same for a single node. Its clients have to retry anyway, so only busy connections get to end in order.
const SINGLE_DRAIN: Duration = Duration::from_millis(250);
/// After a longer drain, a member may have been elected again, and has to transfer the leadership once more.
const REELECTION_MIN: Duration = Duration::from_secs(1);

/// The node as this program needs it.
pub(crate) trait Broker {
    /// Lets the calls through the gate; they are refused after [`Broker::stop`].
    fn open(&self, gate: &Gate);

    /// Completes with the reason when nothing that the node holds is to be believed any more.
    fn must_end(&self) -> impl Future<Output = End> + Send + 'static;

    /// Answers parked pops empty, now and from now on.
    fn begin_stop(&self);

    /// Finishes what is planned and writes a last checkpoint; blocks.
    ///
    /// # Errors
    /// Why the node had stopped serving before, or could not stop in order.
    fn stop(self) -> anyhow::Result<()>;
}

/// What a node is opened with.
pub(crate) struct Boot<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) environment: &'a Environment,
    /// Where the node registers its series.
    pub(crate) recorder: Arc<dyn Recorder + Send + Sync>,
    /// To be set by a node that wants to know when no request is at hand.
    pub(crate) hooks: Hooks,
    pub(crate) reloads: Reloads,
    /// Mutual TLS with other nodes, unless it is off.
    pub(crate) peer_tls: Option<Arc<PeerTls>>,
    /// Where this node listens.
    #[cfg_attr(not(test), expect(dead_code, reason = "the node of this build does not ask"))]
    pub(crate) address: SocketAddr,
}

/// Runs a node until a signal stops it; 75 when it has to be started again.
///
/// # Errors
/// The start is refused; the text is that of the FATAL line.
pub(crate) fn run<B: Broker>(
    settings: &Settings,
    environment: &Environment,
    open: impl FnOnce(&Boot<'_>) -> anyhow::Result<B>,
) -> anyhow::Result<ExitCode> {
    let hooks = Hooks::default();
    let runtime = runtime::build(settings.http_threads.0, &hooks)
        .context("QUEEN_HTTP_THREADS: cannot start the HTTP threads")?;
    let signals = runtime
        .block_on(async { Signals::listen() })
        .context("cannot install the signal handlers")?;
    let reloads = Reloads::on_hangup(&runtime).context("cannot install the SIGHUP handler")?;
    let settings = &crate::listen::with_default_host(settings, environment);
    announce::settings(settings, environment);
    // Before the directory is opened: a wrong key costs no recovery.
    let auth = Auth::open(settings)?;
    let is_open = Arc::new(AtomicBool::new(false));
    let stopped = signals.watch(&runtime, Arc::clone(&is_open));
    let node = Node { settings, environment, auth, hooks, reloads, runtime, is_open };
    node.run(open, stopped)
}

/// The pieces that live as long as the node.
struct Node<'a> {
    settings: &'a Settings,
    environment: &'a Environment,
    auth: Auth,
    hooks: Hooks,
    reloads: Reloads,
    runtime: Runtime,
    /// Set once a signal has to wait for an orderly stop.
    is_open: Arc<AtomicBool>,
}

impl Node<'_> {
    #[expect(clippy::too_many_lines, reason = "the startup sequence")]
    fn run<B: Broker>(
        self,
        open: impl FnOnce(&Boot<'_>) -> anyhow::Result<B>,
        stopped: impl Future<Output = ()>,
    ) -> anyhow::Result<ExitCode> {
        let mut stats = HttpStats::new();
        stats.settings = self.settings.reported(self.environment);
        stats.key_fingerprint = self.settings.encryption_key()?.map(|key| key.fingerprint_text());
        let stats = Arc::new(stats);
        let metrics = Arc::new(NodeMetrics::new(Arc::clone(&stats), &self.settings.server_id.0));
        let tls =
            crate::tls::start(self.settings, &*metrics.recorder(), &self.runtime, &self.reloads)?;
        let (peer_tls, is_https) = (tls.peers.clone(), tls.clients.is_some());
        let access = crate::auth::access(self.settings)?;
        let listener = self.runtime.block_on(bind(self.settings))?;
        let address = listener.local_addr().context("cannot get the listen address")?;
        info!(%address, "listening");

        let gate = Arc::new(Gate::new());
        let audience = audience(self.settings, self.environment);
        let auth = self.auth.start(&self.runtime);
        let _watch = crate::auth::watch(auth.as_ref(), self.settings, &self.reloads)?;
        let (serving, kafka_connections_max) = serve_options(self.settings);
        let kafka = self.settings.kafka_embedded.then(|| {
            let mut security = queen_kafka::Security::default();
            (security.authenticator, security.access) = (auth.clone(), access.clone());
            (security.tls, security.allow_plaintext) = (tls.clients.clone(), tls.allow_plaintext);
            security.is_this_machine_only = audience.is_this_machine_only;
            let (gate, hooks, recorder) = (Arc::clone(&gate), &self.hooks, &*metrics.recorder());
            let parts = kafka::Parts {
                gate,
                security,
                connections_max: kafka_connections_max,
                hooks,
                recorder,
            };
            Kafka::bind(self.settings, self.environment, parts)
        });
        let mut kafka = kafka.transpose()?;
        let app = AppOptions { auth, ..app_options(self.settings, Arc::clone(&stats), &metrics) };
        let history = Arc::clone(&app.history);
        let app = App::new(Arc::clone(&gate), app)
            .with_tls(tls)
            .with_drain(drain(self.settings))
            .with_access(access)
            .with_audience(audience)
            .managed_by(&self.settings.managed_by)
            .with_kafka(self.settings.kafka_embedded)
            .with_header_limits(header_limits(self.settings))
            .with_filters(filter_options(self.settings))
            .with_limits(load_limits(self.settings, self.environment), &*metrics.recorder());
        let app = Arc::new(app);
        let (stop, mut stopping) = watch::channel(false);
        let until = Box::pin(async move {
            // The sender outlives the server; without it the server stops too.
            drop(stopping.wait_for(|is_stopping| *is_stopping).await);
        });
        let served = self.runtime.spawn(serve(listener, Arc::clone(&app), serving, until));
        self.runtime.spawn(upkeep(Arc::clone(&metrics)));

        let started = Instant::now();
        let boot = Boot {
            settings: self.settings,
            environment: self.environment,
            recorder: metrics.recorder(),
            hooks: self.hooks.clone(),
            reloads: self.reloads.clone(),
            peer_tls,
            address,
        };
        let broker = match open(&boot) {
            Ok(broker) => broker,
            Err(reason) => {
                self.runtime.shutdown_background();
                return Err(reason);
            }
        };
        let (stop_sampling, sampling) = oneshot::channel();
        let mut sampled = None;
        if let Some(rows) = remembered(self.settings, HISTORY, History::open) {
            let queues = remembered(self.settings, QUEUES, QueueHistory::open);
            let queue_sampler = queues
                .clone()
                .map(|queues| QueueSampler::new(queues, Arc::clone(&gate), Arc::clone(&stats)));
            let sampler = Sampler {
                history: Arc::clone(&rows),
                stats,
                metrics,
                dir: (&self.settings.dir).into(),
                every: Duration::from_millis(self.settings.history_every_ms),
            };
            let server = self.settings.server_id.0.clone();
            let port = address.port();
            history.get_or_init(|| NodeHistory { rows, queues, server, port });
            sampled = Some(sampler.run(queue_sampler, sampling));
        }
        broker.open(&gate);
        // The sampler begins by reading the queues, which needs the open gate.
        let sampled = sampled.map(|sampled| self.runtime.spawn(sampled));
        if let Some(kafka) = &mut kafka {
            kafka.serve(&gate);
        }
        let maintenance = self.runtime.spawn(async move {
            tokio::join!(app.maintain_groups(), app.probe_leaders());
        });
        self.is_open.store(true, Ordering::SeqCst);
        service::report_ready(self.settings, self.environment);
        let took_ms = millis(started.elapsed());
        match self.settings.replicator {
            Replicator::Local => info!(%address, took_ms, "serving"),
            Replicator::Openraft => {
                info!(%address, took_ms, "node opened: /health reports when it is serving");
            }
        }
        announce::dashboard(self.settings, self.environment, address, is_https);

        let must_end = broker.must_end();
        let ended = self.runtime.block_on(async {
            tokio::select! {
                reason = must_end => Some(reason),
                () = stopped => None,
            }
        });
        maintenance.abort();
        // When one group has to restart, the others stop in order.
        let is_restart = self.settings.raft_groups > 1 && matches!(ended, Some(End::Restart(_)));
        if let Some(end) = ended.filter(|_| !is_restart) {
            // No last checkpoint: it would write what is damaged, or what is replaced at the next start.
            self.runtime.shutdown_background();
            return match end {
                End::Damage(reason) => Err(anyhow::anyhow!(reason)),
                End::Restart(_) => Ok(ExitCode::from(RESTART)),
            };
        }
        info!("stopping");
        let stopping = Instant::now();
        stop.send_replace(true);
        kafka.into_iter().for_each(Kafka::stop);
        broker.begin_stop();
        let draining = Instant::now();
        if let Err(error) = self.runtime.block_on(served) {
            warn!(%error, "the HTTP listener stopped unexpectedly");
        }
        if draining.elapsed() > REELECTION_MIN {
            broker.begin_stop();
        }
        drop(stop_sampling);
        if let Some(Err(error)) = sampled.map(|sampled| self.runtime.block_on(sampled)) {
            warn!(%error, "could not save the last minute of metrics history");
        }
        let stopped = broker.stop();
        // Handlers of dropped connections may still be there; they have nobody to answer.
        self.runtime.shutdown_background();
        // Said once more, on the FATAL line: the node may have met its failure long before.
        stopped.context("the node did not shut down cleanly")?;
        info!(took_ms = millis(stopping.elapsed()), "stopped");
        Ok(if is_restart { ExitCode::from(RESTART) } else { ExitCode::SUCCESS })
    }
}

/// A history. Only once the broker is open: before, the directory might have been another process's.
fn remembered<T>(
    settings: &Settings,
    name: &str,
    open: impl FnOnce(&Path, u32) -> std::io::Result<T>,
) -> Option<Arc<T>> {
    let path = Path::new(&settings.dir).join(name);
    let days = u32::try_from(settings.history_days).unwrap_or(u32::MAX);
    match open(&path, days) {
        Ok(rows) => Some(Arc::new(rows)),
        Err(error) => {
            let lost = if name == HISTORY { "node and queue" } else { "queue" };
            warn!("{lost} history is disabled: cannot open {}: {error}", path.display());
            None
        }
    }
}

async fn bind(settings: &Settings) -> anyhow::Result<TcpListener> {
    let (host, port) = (&*settings.bind_addr.0, settings.port);
    let port_number = u16::try_from(port).context("PORT is above 65535")?;
    let refused = || format!("cannot listen on QUEEN_BIND_ADDR={host} PORT={port}");
    bind_to(host, port_number).await.with_context(refused)
}

/// Listens on the first address of `host` that can be bound.
pub(crate) async fn bind_to(host: &str, port: u16) -> std::io::Result<TcpListener> {
    let mut last = None;
    for address in tokio::net::lookup_host((host, port)).await? {
        match listen(crate::listen::supported(address)) {
            Ok(listener) => return Ok(listener),
            Err(error) => last = Some(error),
        }
    }
    Err(last.unwrap_or_else(|| std::io::ErrorKind::AddrNotAvailable.into()))
}

/// Connections that may wait to be taken. Beyond it a burst of clients waits seconds for the system's retries.
const BACKLOG: u32 = 4096;

fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // A restart may listen where connections of the one before have not ended yet.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Limits of the listener that leave the logs their file descriptors, and the Kafka listener's share of the connections.
fn serve_options(settings: &Settings) -> (ServeOptions, u32) {
    let for_kafka = if settings.kafka_embedded { settings.kafka_connections_max } else { 0 };
    let wanted = u32::try_from(settings.connections_max + for_kafka).unwrap_or(u32::MAX);
    let is_member = settings.replicator != Replicator::Local;
    let all = descriptors::connections_max(wanted, settings.fd_cache, is_member);
    let for_kafka = u32::try_from(u64::from(all) * for_kafka / u64::from(wanted)).unwrap_or(0);
    let connections_max = all - for_kafka;
    let mut options = ServeOptions { connections_max, ..ServeOptions::default() };
    if settings.header_timeout_ms > 0 {
        options.head_timeout = Duration::from_millis(settings.header_timeout_ms);
        options.idle_timeout = options.head_timeout;
    }
    if settings.idle_timeout_ms > 0 {
        options.idle_timeout = Duration::from_millis(settings.idle_timeout_ms);
    }
    (options, for_kafka)
}

fn drain(settings: &Settings) -> Duration {
    if settings.replicator == Replicator::Local { SINGLE_DRAIN } else { MEMBER_DRAIN }
}

pub(crate) fn header_limits(settings: &Settings) -> HeaderLimits {
    let size = |value| usize::try_from(value).unwrap_or(usize::MAX);
    HeaderLimits::new(size(settings.headers_max), size(settings.header_bytes_max))
}

fn filter_options(settings: &Settings) -> queen_http::FilterOptions {
    let size = |value| usize::try_from(value).unwrap_or(usize::MAX);
    let mut options = queen_http::FilterOptions::default();
    options.limits.conditions = size(settings.where_conditions_max);
    options.limits.values = size(settings.where_values_max);
    options.groups_max = size(settings.filtered_groups_max);
    options
}

fn load_limits(settings: &Settings, environment: &Environment) -> LoadLimits {
    LoadLimits {
        memory_bytes: settings.memory_limit(),
        request_memory: queen_host::memory::for_requests(settings)
            .filter(|_| !environment.is_filled("QUEEN_MAX_BODY_BYTES")),
        heavy_reads_max: u32::try_from(settings.heavy_reads_max).unwrap_or(u32::MAX),
        parked_pops_max: u32::try_from(settings.parked_pops_max).unwrap_or(u32::MAX),
    }
}

/// The names that the node may be asked under: those that are set, and with them its cluster's.
fn hosts(settings: &Settings) -> Vec<String> {
    let own = settings.allowed_hosts.items();
    let mut hosts: Vec<String> = own.map(str::to_ascii_lowercase).collect();
    if !hosts.is_empty() {
        hosts.extend(peer_hosts(settings));
    }
    hosts
}

fn peer_hosts(settings: &Settings) -> impl Iterator<Item = String> {
    let peers = settings.peers.0.values().filter_map(|peer| peer.http.rsplit_once(':'));
    peers.map(|(name, _)| name.to_ascii_lowercase())
}

fn audience(settings: &Settings, environment: &Environment) -> Audience {
    // A list of hosts applies to browsers too.
    let checks_browsers = access::is_open_to_rebinding(settings) && hosts(settings).is_empty();
    Audience {
        is_this_machine_only: access::is_closed(settings, environment),
        browser_hosts: checks_browsers.then(|| peer_hosts(settings).collect()),
    }
}

fn app_options(
    settings: &Settings,
    stats: Arc<HttpStats>,
    metrics: &Arc<NodeMetrics>,
) -> AppOptions {
    let metrics = Arc::clone(metrics);
    let series = HttpMetrics::new(&*metrics.recorder());
    AppOptions {
        version: env!("CARGO_PKG_VERSION"),
        body_bytes_max: usize::try_from(settings.max_body_bytes).unwrap_or(usize::MAX),
        body_timeout: BODY_TIMEOUT,
        default_timeout: Duration::from_millis(settings.default_timeout_ms),
        statement_timeout: Duration::from_millis(settings.statement_timeout_ms),
        subscribe_default: SubscribeDefault::known(&settings.subscription_mode)
            .unwrap_or(SubscribeDefault::All),
        auth: None,
        tenancy_header: settings.tenancy_header,
        hosts: hosts(settings),
        partitions_max: PARTITIONS_MAX,
        timers: TimerLimits {
            payload_bytes_max: usize::try_from(settings.timer_payload_bytes_max)
                .unwrap_or(usize::MAX),
            horizon_s: i64::try_from(settings.timer_horizon_s).unwrap_or(i64::MAX),
            ops_max: usize::try_from(settings.timer_ops_max).unwrap_or(usize::MAX),
        },
        kv: KvLimits {
            value_bytes_max: usize::try_from(settings.kv_value_bytes_max).unwrap_or(usize::MAX),
            ops_max: usize::try_from(settings.kv_ops_max).unwrap_or(usize::MAX),
            keys_max: usize::try_from(settings.kv_keys_max).unwrap_or(usize::MAX),
        },
        kv_rates: (settings.tenancy_header || !settings.jwt_tenant_claim.is_empty())
            .then(|| Arc::new(kv_rates(settings))),
        stats,
        prometheus: Arc::new(move || metrics.render()),
        resident_bytes: Arc::new(resident_bytes),
        history: Arc::default(),
        metrics: Arc::new(series),
    }
}

fn kv_rates(settings: &Settings) -> KvRates {
    let rate = |per_second: u64, burst: u64| {
        let number = |value: u64| u32::try_from(value).unwrap_or(u32::MAX);
        Rate { per_second: number(per_second), burst: number(burst) }
    };
    KvRates::new(
        rate(settings.kv_read_rate, settings.kv_read_burst),
        rate(settings.kv_write_rate, settings.kv_write_burst),
    )
}

async fn upkeep(metrics: Arc<NodeMetrics>) {
    let mut ticks = tokio::time::interval(UPKEEP);
    loop {
        ticks.tick().await;
        metrics.upkeep();
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The two signals that ask for a stop.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn listen() -> std::io::Result<Self> {
        // By default this signal kills a process whose log file reaches `ulimit -f`. The handler stays installed.
        drop(signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()))?);
        let terminate = signal(SignalKind::terminate())?;
        Ok(Self { terminate, interrupt: signal(SignalKind::interrupt())? })
    }

    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }

    /// Completes with the first signal of an open node; all others end the process.
    fn watch(
        mut self,
        runtime: &Runtime,
        is_open: Arc<AtomicBool>,
    ) -> impl Future<Output = ()> + use<> {
        let (sender, receiver) = oneshot::channel();
        runtime.spawn(async move {
            let name = self.next().await;
            if !is_open.load(Ordering::SeqCst) {
                info!("received {name} while loading: exiting");
                exit(0);
            }
            info!("received {name}: shutting down; send a second signal to exit immediately");
            sender.send(()).unwrap_or_default();
            let name = self.next().await;
            warn!("received {name} again: exiting without a final checkpoint");
            exit(1);
        });
        async move {
            // A lost sender means a lost runtime: stop as well.
            receiver.await.unwrap_or_default();
        }
    }
}

#[expect(clippy::exit, reason = "the main thread is loading or stopping and cannot be asked")]
fn exit(code: i32) -> ! {
    queen_telemetry::logging::flush();
    std::process::exit(code)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpStream;
    use std::sync::mpsc;

    use super::*;

    struct FakeBroker(mpsc::Sender<&'static str>);

    impl Broker for FakeBroker {
        /// Stays closed: no test asks it.
        fn open(&self, _: &Gate) {}

        fn must_end(&self) -> impl Future<Output = End> + Send + 'static {
            std::future::pending()
        }

        fn begin_stop(&self) {
            self.0.send("stopping").unwrap();
        }

        fn stop(self) -> anyhow::Result<()> {
            self.0.send("stopped")?;
            Ok(())
        }
    }

    fn settings() -> Settings {
        let pairs = [("PORT", "0"), ("QUEEN_BIND_ADDR", "127.0.0.1"), ("QUEEN_HTTP_THREADS", "1")];
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Settings::read(&Environment::new(pairs).unwrap()).unwrap()
    }

    fn node(settings: &Settings) -> Node<'_> {
        let hooks = Hooks::default();
        let runtime = runtime::build(1, &hooks).unwrap();
        let auth = Auth::open(settings).unwrap();
        let environment = Box::leak(Box::new(Environment::new([]).unwrap()));
        Node {
            settings,
            environment,
            auth,
            hooks,
            reloads: Reloads::default(),
            runtime,
            is_open: Arc::default(),
        }
    }

    fn get(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).unwrap();
        let head = format!("GET {path} HTTP/1.1\r\nHost: q\r\nConnection: close\r\n\r\n");
        stream.write_all(head.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    #[test]
    fn a_node_answers_while_it_loads_and_stops_when_asked() {
        let settings = settings();
        let (sender, receiver) = mpsc::channel();
        let mut listening = None;
        let open = |boot: &Boot<'_>| {
            listening = Some(boot.address);
            let health = get(boot.address, "/health");
            assert!(health.starts_with("HTTP/1.1 503") && health.contains("settling"), "{health}");
            let metrics = get(boot.address, "/metrics/prometheus");
            assert!(metrics.contains("queen_uptime_seconds"), "{metrics}");
            Ok(FakeBroker(sender))
        };
        node(&settings).run(open, async {}).unwrap();
        assert_eq!(receiver.iter().collect::<Vec<_>>(), ["stopping", "stopped"]);
        assert!(TcpStream::connect(listening.unwrap()).is_err());
    }

    #[test]
    fn a_refused_start_is_its_reason() {
        let settings = settings();
        let open = |_: &Boot<'_>| Err::<FakeBroker, _>(anyhow::anyhow!("damaged record at byte 7"));
        let error = node(&settings).run(open, async {}).unwrap_err();
        assert_eq!(error.to_string(), "damaged record at byte 7");
    }

    #[test]
    fn a_port_in_use_is_named() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut settings = settings();
        settings.port = taken.local_addr().unwrap().port().into();
        let open = |_: &Boot<'_>| -> anyhow::Result<FakeBroker> { panic!("it never opens") };
        let error = node(&settings).run(open, async {}).unwrap_err();
        assert!(error.to_string().contains("PORT="), "{error}");
    }
}
