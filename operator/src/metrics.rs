//! The operator's Prometheus metrics, and the HTTP server for them and for `/health`.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::http::{StatusCode, header};
use axum::routing::get;
use kube::runtime::reflector::Store;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use queen_rollout::Phase;
use tokio::net::TcpListener;

use crate::crd::QueenCluster;

type Labels = Vec<(&'static str, String)>;

const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

#[derive(Default)]
pub(crate) struct Metrics {
    reconciliations: Family<Labels, Counter>,
    steps: Family<Labels, Counter>,
    /// The controller's cache, which exists once this instance holds the Lease.
    pub(crate) clusters: OnceLock<Store<QueenCluster>>,
}

fn result(is_ok: bool) -> (&'static str, String) {
    ("result", if is_ok { "ok" } else { "error" }.into())
}

impl Metrics {
    pub(crate) fn count_reconciliation(&self, is_ok: bool) {
        self.reconciliations.get_or_create(&vec![result(is_ok)]).inc();
    }

    pub(crate) fn count_step(&self, step: &str, is_ok: bool) {
        self.steps.get_or_create(&vec![("step", step.into()), result(is_ok)]).inc();
    }

    /// The gauges are built for each scrape, so the series of a deleted cluster disappear.
    fn render(&self) -> Result<String, std::fmt::Error> {
        let leader: Gauge = Gauge::default();
        leader.set(self.clusters.get().is_some().into());
        let (phases, commits) = <(Family<Labels, Gauge>, Family<Labels, Gauge>)>::default();
        for cluster in self.clusters.get().map(Store::state).unwrap_or_default() {
            let Some(status) = &cluster.status else { continue };
            let name = ("queencluster", cluster.key());
            for phase in Phase::ALL.map(|phase| phase.to_string()) {
                let value = (phase == status.phase).into();
                phases.get_or_create(&vec![name.clone(), ("phase", phase)]).set(value);
            }
            commits.get_or_create(&vec![name]).set(status.commits.into());
        }
        let mut registry = Registry::with_prefix("queen_operator");
        registry.register("leader", "Whether this instance holds the Lease", leader);
        registry.register("reconciliations", "Reconciliations", self.reconciliations.clone());
        registry.register("steps", "Steps taken", self.steps.clone());
        registry.register("cluster_phase", "1 for the current phase of a cluster", phases);
        registry.register("cluster_commits", "Whether a cluster commits writes", commits);
        let mut text = String::new();
        encode(&mut text, &registry).map(|()| text)
    }
}

pub(crate) async fn serve(listener: TcpListener, metrics: Arc<Metrics>) -> std::io::Result<()> {
    let scrape = move || {
        let text = metrics.render().map_err(|_| StatusCode::INTERNAL_SERVER_ERROR);
        std::future::ready(text.map(|text| ([(header::CONTENT_TYPE, CONTENT_TYPE)], text)))
    };
    let routes = Router::new().route("/metrics", get(scrape)).route("/health", get("ok\n"));
    axum::serve(listener, routes).await
}
