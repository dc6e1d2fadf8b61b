//! A server process on a fresh directory: the broker, or the floor in its place.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use queen_testkit::http::metric;
use queen_testkit::node::{self, Health, NodeOptions};
pub(crate) use queen_testkit::scratch::Scratch;
use queen_testkit::wait::LIMIT;
use rustix::process::Signal;

use crate::http::{Client, Credentials};

/// A directory in `base`, which is kept if `QUEEN_BENCH_KEEP` is set.
pub(crate) fn scratch(base: &Path) -> Result<Scratch> {
    let mut scratch = Scratch::below(base, "bench")?;
    if std::env::var_os("QUEEN_BENCH_KEEP").is_some() {
        scratch.keep();
    }
    Ok(scratch)
}

/// What to start.
pub(crate) enum Program<'a> {
    /// The broker with settings.
    Broker { binary: &'a Path, settings: &'a [(String, String)] },
    /// This program's own floor.
    Floor,
    /// `redis-server`, with an fsync before every response.
    Redis { binary: &'a Path },
}

impl Program<'_> {
    pub(crate) fn binary(&self) -> &Path {
        match self {
            Self::Broker { binary, .. } | Self::Redis { binary } => binary,
            Self::Floor => Path::new("floor"),
        }
    }
}

/// A running server, killed when dropped.
pub(crate) struct Node {
    process: node::Node,
    pub(crate) port: u16,
    /// Whether it has the broker's metrics page.
    pub(crate) is_broker: bool,
    credentials: Option<Arc<Credentials>>,
}

impl Node {
    /// Starts a server over `scratch` and waits until it serves.
    pub(crate) async fn start(program: &Program<'_>, scratch: &Path) -> Result<Self> {
        Self::start_with(program, scratch, None).await
    }

    /// The same for a server whose settings require these credentials.
    pub(crate) async fn start_with(
        program: &Program<'_>,
        scratch: &Path,
        credentials: Option<Arc<Credentials>>,
    ) -> Result<Self> {
        let mut node = Self::launch(program, scratch)?;
        node.credentials = credentials;
        let until = Instant::now() + LIMIT;
        // Start times are measured, so this polls at a fixed, short interval.
        while !node.health().await.is_ok_and(|health| health.is_serving) {
            node.check_running()?;
            ensure!(
                Instant::now() < until,
                "the server does not serve\n{}",
                node.process.options().log_tail()
            );
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        Ok(node)
    }

    /// Starts a server without waiting.
    pub(crate) fn launch(program: &Program<'_>, scratch: &Path) -> Result<Self> {
        Self::launch_as(program, NodeOptions::below(scratch, program.binary())?)
    }

    /// The same with the address and settings of a cluster member.
    pub(crate) fn launch_as(program: &Program<'_>, mut options: NodeOptions) -> Result<Self> {
        let (port, scratch) = (options.address.port(), options.log.with_file_name(""));
        let mut command = match program {
            Program::Broker { settings, .. } => {
                options.settings.extend_from_slice(settings);
                options.command()
            }
            Program::Floor => {
                let mut command = Command::new(std::env::current_exe()?);
                command.args(["floor", &port.to_string()]).arg(scratch.join("floor.log"));
                command
            }
            Program::Redis { binary } => {
                let mut command = Command::new(binary);
                command
                    .args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--dir"])
                    .arg(scratch);
                command.args(["--appendonly", "yes", "--appendfsync", "always"]);
                // Its child process for log rewrites would outlive a kill, and its cost would not be counted.
                command.args(["--auto-aof-rewrite-percentage", "0", "--save", ""]);
                command
            }
        };
        crate::slow_sync::preload(&mut command);
        let process = node::Node::launch_command(&options, &mut command)?;
        let is_broker = !matches!(program, Program::Floor | Program::Redis { .. });
        Ok(Self { process, port, is_broker, credentials: None })
    }

    /// Opens a connection to it.
    pub(crate) async fn connect(&self) -> Result<Client> {
        Client::connect_with(self.port, self.credentials.clone()).await
    }

    pub(crate) async fn health(&self) -> Result<Health> {
        let mut client = self.connect().await?;
        let answer = client.get("/health").await?;
        Ok(Health::parse(answer.status, &serde_json::from_slice(answer.body).unwrap_or_default()))
    }

    pub(crate) fn url(&self) -> String {
        self.process.options().url()
    }

    /// Fails when it has ended by itself.
    pub(crate) fn check_running(&mut self) -> Result<()> {
        self.process.check_running()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn scratch(&self) -> &Path {
        self.process.options().log.parent().unwrap()
    }

    /// Ends it as a crash would.
    pub(crate) fn kill(&mut self) {
        self.process.crash();
    }

    /// Stops the server. A broker must exit with code 0.
    pub(crate) fn stop(self) -> Result<()> {
        if self.is_broker { self.process.stop() } else { Ok(()) }
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        self.process.signal(signal)
    }

    /// Counters of the metrics page, by name; labelled series are left out.
    pub(crate) async fn metrics(&self) -> Result<Metrics> {
        if !self.is_broker {
            return Ok(Metrics(String::new()));
        }
        let mut client = self.connect().await?;
        let answer = client.get("/metrics/prometheus").await?;
        Ok(Metrics::parse(std::str::from_utf8(answer.body)?))
    }

    /// Makes a queue.
    pub(crate) async fn configure(&self, queue: &str) -> Result<()> {
        self.configure_with(queue, "{}").await
    }

    /// The same with options, as a JSON object.
    pub(crate) async fn configure_with(&self, queue: &str, options: &str) -> Result<()> {
        if !self.is_broker {
            return Ok(());
        }
        self.connect().await?.configure(queue, options).await
    }
}

/// A reading of the metrics page.
pub(crate) struct Metrics(String);

impl Metrics {
    /// Reads the page.
    pub(crate) fn parse(text: &str) -> Self {
        Self(text.to_owned())
    }

    /// A series without labels; 0 when it is not there.
    pub(crate) fn value(&self, name: &str) -> f64 {
        metric(&self.0, name).unwrap_or_default()
    }
}
