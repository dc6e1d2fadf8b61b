//! Starts and stops the Kafka listener, which has threads of its own.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use metrics::Recorder;
use queen_config::{Environment, Settings, kafka};
use queen_http::Gate;
use queen_kafka::{Address, Options, Security, Server};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use crate::runtime::{self, Hooks};

const THREADS_DEFAULT_MAX: u64 = 4;
/// The default of `QUEEN_KAFKA_INFLIGHT_BYTES` is at most this part of the memory limit.
const MEMORY_DIVISOR: u64 = 16;

/// The listener of a node that has `QUEEN_KAFKA_EMBEDDED`.
pub(crate) struct Kafka {
    runtime: Option<Runtime>,
    bound: Option<(TcpListener, Server)>,
    serving: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

/// What the listener shares with the HTTP server.
pub(crate) struct Parts<'a> {
    pub(crate) gate: Arc<Gate>,
    pub(crate) security: Security,
    pub(crate) connections_max: u32,
    pub(crate) hooks: &'a Hooks,
    pub(crate) recorder: &'a dyn Recorder,
}

impl Kafka {
    /// Binds the port, so that a wrong one costs no recovery. Connections wait until [`Kafka::serve`].
    ///
    /// # Errors
    /// The threads cannot be started, or the port cannot be bound.
    pub(crate) fn bind(
        settings: &Settings,
        environment: &Environment,
        parts: Parts<'_>,
    ) -> anyhow::Result<Self> {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let threads =
            settings.kafka_threads.0.unwrap_or((cores as u64 / 2).clamp(1, THREADS_DEFAULT_MAX));
        let runtime = runtime::build_named("queen-kafka", threads, parts.hooks);
        let runtime = runtime.context("QUEEN_KAFKA_THREADS: cannot start the threads")?;
        let (host, port) = kafka::listen_address(settings)?;
        let listener = runtime.block_on(crate::start::bind_to(&host, port));
        let listener =
            listener.with_context(|| format!("cannot listen on QUEEN_KAFKA_ADDR={host}:{port}"))?;
        let address = listener.local_addr().context("cannot get the Kafka listen address")?;
        info!(kafka = %address, advertised = settings.kafka_advertised_addr, "the Kafka port is bound");
        let mut options = options(settings, environment)?;
        options.connections_max = parts.connections_max as usize;
        let gate = parts.gate;
        let server = Server::new(
            options,
            parts.security,
            Box::new(move |tenant| gate.serving(tenant)),
            parts.recorder,
        );
        Ok(Self { runtime: Some(runtime), bound: Some((listener, server)), serving: None })
    }

    /// Call it once the gate is open.
    pub(crate) fn serve(&mut self, gate: &Gate) {
        if let (Some(runtime), Some((listener, mut server))) = (&self.runtime, self.bound.take()) {
            let forwarded = server.accept_forwarded();
            for broker in (0..).map_while(|group| gate.group(group).ok()) {
                broker.topics.set_kafka_listener(forwarded.clone());
            }
            let (stop, stopped) = oneshot::channel();
            let until = async { drop(stopped.await) };
            self.serving = Some((stop, runtime.spawn(server.serve(listener, until))));
        }
    }

    /// Closes the port, and waits for the requests in progress.
    pub(crate) fn stop(mut self) {
        if let (Some(runtime), Some((stop, served))) = (&self.runtime, self.serving.take()) {
            drop(stop);
            if let Err(error) = runtime.block_on(served) {
                warn!(%error, "the Kafka listener stopped unexpectedly");
            }
        }
    }
}

impl Drop for Kafka {
    /// A node that must end does not wait for reads in progress.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn options(settings: &Settings, environment: &Environment) -> anyhow::Result<Options> {
    let size = |value: u64| usize::try_from(value).unwrap_or(usize::MAX);
    let address = |(host, port)| Address { host, port };
    let memory =
        settings.memory_limit().filter(|_| !environment.is_filled("QUEEN_KAFKA_INFLIGHT_BYTES"));
    let options = Options {
        advertised: address(kafka::advertised_address(settings)?),
        peers: kafka::peer_addresses(settings)?
            .into_iter()
            .map(|(id, peer)| (id, address(peer)))
            .collect(),
        default_partitions: settings.kafka_default_partitions.try_into()?,
        auto_create: settings.kafka_auto_create,
        join_delay: Duration::from_millis(settings.kafka_join_delay_ms),
        group_members_max: size(settings.kafka_group_members_max),
        dedup_window_s: settings.kafka_dedup_window_s.try_into()?,
        request_bytes_max: size(settings.kafka_request_bytes_max),
        request_memory: queen_host::memory::for_requests(settings)
            .filter(|_| !environment.is_filled("QUEEN_KAFKA_MAX_REQUEST_BYTES")),
        inflight_bytes: size(
            settings
                .kafka_inflight_bytes
                .min(memory.map_or(u64::MAX, |bytes| bytes / MEMORY_DIVISOR)),
        ),
        fetch_bytes_max: size(settings.kafka_fetch_bytes_max),
        metadata_partitions_max: size(settings.kafka_metadata_partitions_max),
        frame_timeout: Duration::from_millis(settings.kafka_frame_timeout_ms),
        idle_timeout: Duration::from_millis(settings.kafka_idle_timeout_ms),
        header_limits: crate::start::header_limits(settings),
        write_timeout: Duration::from_millis(settings.statement_timeout_ms),
        ..Options::default()
    };
    Ok(options)
}
