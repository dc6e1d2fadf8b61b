//! Erasures. Each is a row in the state, so any leader continues it.
//!
//! 1. The leader removes what the scope has in the state (`Service::remove_erased`), and then the scope from the erasure's row.
//! 2. Every node that applies that row rewrites its log files and its store (`files.rs`).
//! 3. Nodes report the highest row version that their files are clean of: followers to their leader, and the leader of a standby
//!    to its source. When all have reached a row's version, the leader marks it as done. It also
//!    waits for the clusters that only the log names, such as a former source.
//!
//! Progress is not stored. A node that restarts looks at its files again, which also covers a snapshot that it has received.

pub(crate) mod files;
mod report;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use queen_service::Service;
use queen_state::State;
use tokio::time::Instant;

use crate::jobs::{Idleness, Job, UNTIL_WOKEN};
use crate::lifecycle::Lifecycle;
use crate::local::LocalNode;
use crate::shared::Progress;
pub(crate) use report::PREFIX;
use report::{Report, Waiting};

const EVERY: Duration = Duration::from_millis(100);
const REPORT_EVERY: Duration = Duration::from_millis(500);
/// An older report is ignored.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);

/// What the threads of one node know about the erasures.
#[derive(Default)]
pub(crate) struct Erasures {
    own: Mutex<(Report, Option<Instant>)>,
    followers: Mutex<BTreeMap<u64, (Report, Instant)>>,
    pub(crate) store: Mutex<files::StoreRewrite>,
}

impl Erasures {
    /// Takes a follower's report. One that cannot be read counts as none.
    pub(crate) fn hear(&self, report: &[u8]) {
        if let Some((node, report)) = Report::decode(report) {
            self.followers.lock().insert(node, (report, Instant::now()));
        }
    }

    /// The reports that this node answers for, by name: its own and the other clusters', and on a
    /// leader its followers'.
    pub(crate) fn reports(&self, lifecycle: &Lifecycle) -> Vec<(String, Report)> {
        let (own, since) = self.own.lock().clone();
        let view = lifecycle.cluster.get().map(|cluster| cluster.view());
        let mut reports = vec![(
            view.as_ref().map_or_else(|| "this node".to_owned(), |it| format!("node {}", it.node)),
            own,
        )];
        if let Some(view) = view.filter(|_| lifecycle.is_leading()) {
            let followers = self.followers.lock();
            for member in view.members.iter().filter(|member| member.node != view.node) {
                let report = match followers
                    .get(&member.node)
                    .filter(|(_, at)| at.elapsed() < REPORT_AGE_MAX)
                {
                    // It may have received a snapshot since.
                    Some((report, at)) if since.is_some_and(|since| *at < since) => {
                        Report::new(0, report.waiting.clone())
                    }
                    Some((report, _)) => report.clone(),
                    None => Report::new(0, Waiting::NoReport),
                };
                reports.push((format!("node {}", member.node), report));
            }
        }
        for (name, version, is_following) in
            lifecycle.standby.get().into_iter().flat_map(|it| it.erased_by_standbys())
        {
            let waiting = if is_following { Waiting::BusyStandby } else { Waiting::SilentStandby };
            reports.push((format!("standby {name}"), Report::new(version, waiting)));
        }
        reports
    }
}

/// What this job uses of the node.
pub(crate) struct Handles {
    pub(crate) state: Arc<RwLock<State>>,
    pub(crate) service: Arc<Service<LocalNode>>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) erasures: Arc<Erasures>,
    pub(crate) progress: Arc<Progress>,
}

/// Carries out steps 1 and 3, in passes over all erasures.
pub(crate) struct Eraser {
    handles: Arc<Handles>,
    /// The pass that waits for a reply of the core. It returns the new `reported`.
    pass: Option<BoxFuture<'static, Instant>>,
    next_pass: Instant,
    /// When a report was last due.
    reported: Instant,
    idleness: Idleness,
}

impl Eraser {
    pub(crate) fn new(handles: Handles) -> Self {
        let now = Instant::now();
        Self {
            handles: Arc::new(handles),
            pass: None,
            next_pass: now + EVERY,
            reported: now,
            idleness: Idleness::default(),
        }
    }
}

impl Job for Eraser {
    fn step(&mut self, now: Instant, cx: &mut Context<'_>) -> Option<Duration> {
        if self.handles.lifecycle.has_failed() {
            return None;
        }
        if self.pass.is_none() && now < self.next_pass {
            return Some(self.next_pass - now);
        }
        let begin =
            || -> BoxFuture<'static, _> { Box::pin(pass(self.handles.clone(), self.reported)) };
        let polled = self.pass.get_or_insert_with(begin).as_mut().poll(cx);
        let std::task::Poll::Ready(reported) = polled else { return Some(UNTIL_WOKEN) };
        self.pass = None;
        self.reported = reported;
        self.next_pass = Instant::now() + EVERY;
        let is_idle = self.idleness.is_idle(&self.handles.progress.activity, cx)
            && self.handles.state.read().erasures().next().is_none();
        Some(if is_idle { UNTIL_WOKEN } else { EVERY })
    }
}

/// Whatever fails is tried again by the next pass, or by the next leader.
async fn pass(handles: Arc<Handles>, reported: Instant) -> Instant {
    let Handles { state, service, lifecycle, erasures, .. } = &*handles;
    let (begun, removed): (Vec<_>, Vec<_>) = {
        let state = state.read();
        state.erasures().partition(|row| row.erasure.partitions.is_some())
    };
    let is_planning = lifecycle.is_planning();
    for row in begun.into_iter().filter(|_| is_planning) {
        service.remove_erased(row.id, row.erasure).await;
    }
    if removed.is_empty() {
        return reported;
    }
    let reports = erasures.reports(lifecycle);
    let slowest = reports.iter().enumerate().min_by_key(|(_, (_, report))| report.version);
    let Some((position, (name, slowest))) = slowest else {
        unreachable!("the first report is the node's own")
    };
    let now = Instant::now();
    let is_due = now - reported >= REPORT_EVERY;
    if is_planning {
        let done = removed.into_iter().filter(|row| row.version <= slowest.version);
        let done: Vec<_> = done.map(|row| (row.id, row.erasure)).collect();
        if !done.is_empty() {
            service.finish_erasures(done).await;
        } else if is_due && reports.iter().any(|(_, it)| it.may_need_entry(slowest.version)) {
            service.write_empty_entry().await;
        }
    } else if lifecycle.is_leading() {
        lifecycle.standby.get().inspect(|standby| standby.set_erased(slowest.version));
    } else if is_due {
        let own = slowest.waiting.clone();
        let waiting = if position == 0 { own } else { Waiting::For(name.clone(), own.into()) };
        report(&handles, &Report::new(slowest.version, waiting));
    }
    if is_due { now } else { reported }
}

/// Sends a follower's report to its leader. One that is lost is repeated.
fn report(handles: &Handles, report: &Report) {
    let Some(cluster) = handles.lifecycle.cluster.get() else { return };
    let remote = cluster.remote();
    let bytes = report.encode(cluster.view().node);
    let ask = async move {
        drop(tokio::time::timeout(REPORT_AGE_MAX, remote.ask_leader(bytes.into())).await);
    };
    cluster.enter(|| {
        // A member that is stopping has no runtime.
        if tokio::runtime::Handle::try_current().is_ok() {
            cluster.remote().spawn(ask);
        }
    });
}
