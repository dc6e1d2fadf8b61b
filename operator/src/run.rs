//! `queen-operator run`: acquires the Lease, then runs the controller until a signal arrives or the Lease is lost.

use std::convert::Infallible;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use futures_util::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::controller::{self, Action, Controller};
use kube::runtime::events::{Recorder, Reporter};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt};
use kube_lease_manager::LeaseManagerBuilder;
use tokio::net::{TcpListener, TcpSocket};
use tokio::signal::unix::{SignalKind, signal};
use tracing::{info, warn};

use crate::crd::QueenCluster;
use crate::install::NAMESPACE;
use crate::manifests::{INSTANCE, MANAGED_BY, MANAGER, POD_HOST};
use crate::metrics::{self, Metrics};
use crate::reconcile::{Context, reconcile};

const METRICS_PORT: u16 = 8080;
const LEASE_SECONDS: u64 = 30;
/// The Lease is renewed this long before it expires.
const LEASE_GRACE_SECONDS: u64 = 20;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Address for /metrics and /health [default: port 8080 on all IPv4 and IPv6 addresses]
    #[arg(long)]
    listen: Option<SocketAddr>,
    /// Namespace of the operator and its Lease
    #[arg(long, env = "POD_NAMESPACE", default_value = NAMESPACE)]
    lease_namespace: String,
    /// Name of this instance in the Lease and in events; unique among the instances
    #[arg(long, env = "POD_NAME")]
    identity: String,
    /// Log level: error, warn, info, debug or trace
    #[arg(long, default_value = "info")]
    log_level: tracing::Level,
    /// Pattern for the members' host names, for tests without cluster DNS
    #[arg(long, hide = true, default_value = POD_HOST)]
    pod_host: String,
}

pub(crate) async fn run(options: Options) -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_max_level(options.log_level).with_writer(std::io::stderr).init();
    let client = Client::try_default().await.context("cannot configure the Kubernetes client")?;
    let listener = listen(options.listen, METRICS_PORT).await?;
    let lease = LeaseManagerBuilder::new(client.clone(), MANAGER)
        .with_namespace(&options.lease_namespace)
        .with_identity(&options.identity)
        .with_duration(LEASE_SECONDS)
        .with_grace(LEASE_GRACE_SECONDS)
        .build();
    let lease = lease.await.with_context(|| {
        format!("cannot access the Lease {MANAGER} in namespace {}", options.lease_namespace)
    })?;
    let (mut is_holder, renewal) = lease.watch().await;
    let metrics = Arc::new(Metrics::default());
    let lead = async {
        info!(identity = options.identity, "waiting for the Lease");
        is_holder.wait_for(|holds| *holds).await?;
        info!("acquired the Lease");
        tokio::select! {
            () = control(client, &options, metrics.clone()) => Err(anyhow!("the controller stopped")),
            _ = is_holder.wait_for(|holds| !holds) => Err(anyhow!("lost the Lease")),
        }
    };
    let mut terminate = signal(SignalKind::terminate())?;
    // A reconciliation can be dropped at any point: the next one continues from the observed state.
    let result = tokio::select! {
        result = lead => result,
        result = metrics::serve(listener, metrics.clone()) => result.context("cannot serve metrics"),
        result = tokio::signal::ctrl_c() => result.context("cannot wait for a signal"),
        _ = terminate.recv() => Ok(()),
    };
    // Dropping the receiver releases the Lease.
    drop(is_holder);
    if !matches!(tokio::time::timeout(Duration::from_secs(5), renewal).await, Ok(Ok(Ok(_)))) {
        warn!("cannot release the Lease; it expires within {LEASE_SECONDS} s");
    }
    result
}

/// Without an address, it binds `[::]`, which on Linux accepts both families, or `0.0.0.0` on a kernel without IPv6.
async fn listen(given: Option<SocketAddr>, port: u16) -> anyhow::Result<TcpListener> {
    let address = given.unwrap_or_else(|| match TcpSocket::new_v6() {
        Ok(_) => (Ipv6Addr::UNSPECIFIED, port).into(),
        Err(_) => (Ipv4Addr::UNSPECIFIED, port).into(),
    });
    TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))
}

async fn control(client: Client, options: &Options, metrics: Arc<Metrics>) {
    let pods = watcher::Config::default().labels(&format!("{MANAGED_BY}={MANAGER}"));
    let cluster_of =
        |pod: Pod| Some(ObjectRef::new(pod.labels().get(INSTANCE)?).within(&pod.namespace()?));
    let clusters = Api::<QueenCluster>::all(client.clone());
    let controller = Controller::new(clusters, watcher::Config::default()).watches(
        Api::all(client.clone()),
        pods,
        cluster_of,
    );
    metrics.clusters.get_or_init(|| controller.store());
    let reporter =
        Reporter { controller: MANAGER.into(), instance: Some(options.identity.clone()) };
    let recorder = Recorder::new(client.clone(), reporter);
    let (pod_host, timers) = (options.pod_host.clone(), Mutex::default());
    let namespace = options.lease_namespace.clone();
    let context = Arc::new(Context {
        client,
        recorder,
        metrics: metrics.clone(),
        pod_host,
        namespace,
        timers,
    });
    let reconciler = |cluster: Arc<QueenCluster>, context: Arc<Context>| async move {
        Ok::<_, Infallible>(reconcile(&cluster, &context).await)
    };
    let results = controller.run(reconciler, |_, never, _| -> Action { match *never {} }, context);
    let report = |result| {
        if let Err(controller::Error::QueueError(error)) = result {
            metrics.count_reconciliation(false);
            warn!(%error, "cannot watch the clusters");
        }
        std::future::ready(())
    };
    results.for_each(report).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_default_listener_accepts_both_families() {
        let listener = listen(None, 0).await.unwrap();
        for host in ["127.0.0.1", "::1"] {
            tokio::net::TcpStream::connect((host, listener.local_addr().unwrap().port()))
                .await
                .unwrap();
        }
    }
}
