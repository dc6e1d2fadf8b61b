//! One reconciliation: observe, apply the objects, decide, take one step, and report.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use kube::api::{Patch, PatchParams};
use kube::runtime::controller::Action;
use kube::runtime::events::{Event, EventType, Recorder};
use kube::{Client, Resource, ResourceExt};
use queen_rollout::{Decision, Phase, Progress, decide, layout};
use serde_json::json;
use tracing::{info, warn};

use crate::crd::{QueenCluster, Status};
use crate::manifests::{MANAGER, Manifests};
use crate::metrics::Metrics;
use crate::observe::{Snapshot, observe, set_of};
use crate::report;
use crate::steps::{Actor, describe, is_refusal};

const PROBE_INTERVAL: Duration = Duration::from_mins(1);
const PROBE_RETRY: Duration = Duration::from_secs(3);
/// The limit for one reconciliation, so that a request without a response cannot stop a cluster's management.
const TIMEOUT: Duration = Duration::from_mins(2);
/// Bytes of a message at most. An event's note is limited to 1024 bytes.
const MESSAGE_MAX: usize = 1000;

/// What all reconciliations share.
pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) recorder: Recorder,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) pod_host: String,
    /// The operator's own.
    pub(crate) namespace: String,
    /// By the cluster's UID.
    pub(crate) timers: Mutex<BTreeMap<String, Timers>>,
}

/// Measurements of a cluster that the operator can lose without harm.
#[derive(Default)]
pub(crate) struct Timers {
    progress: Progress,
    /// When the next probe is due, and whether the last one succeeded.
    probe: Option<(Instant, bool)>,
}

impl Context {
    fn timers(&self) -> MutexGuard<'_, BTreeMap<String, Timers>> {
        self.timers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn publish(&self, cluster: &QueenCluster, type_: EventType, reason: &str, note: &str) {
        info!(cluster = cluster.key(), reason, "{note}");
        // The recorder merges events with the same action into a series that keeps the first note.
        let action = note.get(..note.floor_char_boundary(128)).unwrap_or(reason).to_owned();
        let note = Some(note.to_owned());
        let event = Event { type_, reason: reason.into(), note, action, secondary: None };
        if let Err(error) = self.recorder.publish(&event, &cluster.object_ref(&())).await {
            warn!(cluster = cluster.key(), %error, "cannot publish an event");
        }
    }
}

/// Reconciles a cluster and returns when to do so again.
pub(crate) async fn reconcile(cached: &QueenCluster, context: &Context) -> Action {
    let uid = cached.uid().unwrap_or_default();
    let mut timers = context.timers().remove(&uid).unwrap_or_default();
    let attempt = tokio::time::timeout(TIMEOUT, Box::pin(attempt(cached, context, &mut timers)));
    let result = attempt.await.context("the reconciliation timed out").flatten();
    context.metrics.count_reconciliation(result.is_ok());
    let delay = match result {
        Ok(None) => return Action::await_change(),
        Ok(Some(delay)) => delay,
        Err(error) => {
            warn!(cluster = cached.key(), error = describe(&error), "cannot reconcile");
            Duration::from_secs(5)
        }
    };
    context.timers().insert(uid, timers);
    Action::requeue(delay)
}

/// Returns the delay until the next reconciliation, or `None` if the cluster has been deleted.
async fn attempt(
    cached: &QueenCluster,
    context: &Context,
    timers: &mut Timers,
) -> anyhow::Result<Option<Duration>> {
    let client = &context.client;
    // The cached status may predate the previous step.
    let cluster = cached.api::<QueenCluster>(client).get_opt(&cached.name_any()).await;
    let cluster = cluster.context("cannot read the QueenCluster")?;
    let Some(cluster) = cluster.filter(|it| it.metadata.deletion_timestamp.is_none()) else {
        return Ok(None);
    };
    let observed = observe(client, &cluster, &context.pod_host, &mut timers.progress).await;
    let (mut snapshot, tls) = observed.context("cannot read the cluster's objects")?;
    let manifests = Manifests { cluster: &cluster, pod_host: &context.pod_host, tls: &tls };
    if let Some(layout) = layout(&snapshot.observed) {
        match (Actor { client, manifests, snapshot: &snapshot })
            .apply_all(&layout, &context.namespace)
            .await
        {
            Ok(set) => snapshot.observed.set = Some(set_of(&set)),
            Err(error) if is_refusal(&error) => snapshot.observed.obstacle = Some(describe(&error)),
            Err(error) => return Err(error),
        }
    }
    let old = cluster.status.clone().unwrap_or_default();
    let probe_time = probe(&cluster, &mut snapshot, timers).await;
    let mut decision = decide(&snapshot.observed);
    if let Some(hint) = snapshot.hints.first().filter(|_| decision.phase != Phase::Blocked) {
        decision.message = format!("{}; {hint}", decision.message);
    } else if let Some(error) =
        snapshot.view_error.as_ref().filter(|_| decision.phase != Phase::Blocked)
    {
        decision.message = format!("{} ({error})", decision.message);
    }
    let has_stepped =
        take(&Actor { client, manifests, snapshot: &snapshot }, context, &mut decision).await;
    decision.message.truncate(decision.message.floor_char_boundary(MESSAGE_MAX));
    let probe_time = probe_time.or_else(|| old.last_probe_time.clone());
    let status = report::status(&cluster, &snapshot, &decision, probe_time);
    if report::differs(&old, &status) {
        write_status(&cluster, client, &status).await?;
    }
    let is_new = old.phase != status.phase;
    match decision.phase {
        Phase::Blocked | Phase::Degraded if is_new || old.message != status.message => {
            context.publish(&cluster, EventType::Warning, &status.phase, &status.message).await;
        }
        Phase::Ready if is_new => {
            context.publish(&cluster, EventType::Normal, &status.phase, &status.message).await;
        }
        _ => {}
    }
    Ok(Some(match decision.phase {
        _ if has_stepped => Duration::from_millis(200),
        Phase::Ready => Duration::from_secs(10),
        Phase::Blocked => Duration::from_secs(5),
        _ => Duration::from_secs(1),
    }))
}

/// Sets `commits`, and runs the periodic probe if it is due. Returns the time of the probe if it ran.
async fn probe(
    cluster: &QueenCluster,
    snapshot: &mut Snapshot,
    timers: &mut Timers,
) -> Option<String> {
    let Some(contact) = snapshot.contact else {
        timers.probe = None;
        return None;
    };
    if snapshot.observed.is_paused {
        snapshot.observed.commits = cluster.status.as_ref().is_some_and(|status| status.commits);
        return None;
    }
    if let Some((_, commits)) = timers.probe.filter(|(due, _)| *due > Instant::now()) {
        snapshot.observed.commits = commits;
        return None;
    }
    let result = snapshot.nodes.probe(contact).await;
    if let Err(error) = &result {
        warn!(cluster = cluster.key(), error = describe(error), "the probe failed");
    }
    snapshot.observed.commits = result.is_ok();
    let interval = if result.is_ok() { PROBE_INTERVAL } else { PROBE_RETRY };
    timers.probe = Some((Instant::now() + interval, result.is_ok()));
    Some(report::now())
}

/// Takes the decision's step, if it has one, and returns whether that succeeded. A failure is added to the decision.
async fn take(actor: &Actor<'_>, context: &Context, decision: &mut Decision) -> bool {
    let Some(step) = &decision.step else { return false };
    let cluster = actor.manifests.cluster;
    let result = actor.take(step).await;
    context.metrics.count_step(step.name(), result.is_ok());
    let Err(error) = result else {
        context.publish(cluster, EventType::Normal, step.name(), &decision.message).await;
        return true;
    };
    decision.message = format!("{} failed: {}", decision.message, describe(&error));
    warn!(cluster = cluster.key(), "{}", decision.message);
    if is_refusal(&error) {
        decision.phase = Phase::Blocked;
    }
    false
}

async fn write_status(
    cluster: &QueenCluster,
    client: &Client,
    status: &Status,
) -> anyhow::Result<()> {
    // Every field is present, and a null removes the stored one.
    let patch = Patch::Merge(json!({"metadata": {"uid": cluster.uid()}, "status": status}));
    let params = PatchParams { field_manager: Some(MANAGER.into()), ..PatchParams::default() };
    let api = cluster.api::<QueenCluster>(client);
    let written = api.patch_status(&cluster.name_any(), &params, &patch).await;
    written.map(drop).context("cannot write the status")
}
