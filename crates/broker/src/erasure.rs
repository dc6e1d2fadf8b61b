//! Erasures. Each is a row in the state, so any leader continues it.
//!
//! 1. The leader removes what the scope has in the state (`rows.rs`, `traces.rs`), and then the scope from the erasure's row.
//! 2. Every node that applies that row rewrites its log files and its store (`files.rs`).
//! 3. Nodes report the highest row version that their files are clean of: followers to their leader, and the leader of a standby
//!    to its source. When all have reached a row's version, the leader marks it as done. It also
//!    waits for the clusters that only the log names, such as a former source.
//!
//! Progress is not stored. A node that restarts looks at its files again, which also covers a snapshot that it has received.

pub(crate) mod files;
pub(crate) mod rows;
mod traces;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use parking_lot::{Mutex, RwLock};
use queen_api::Expiry;
use queen_cycle::{Command, Reply};
use queen_lookup::Reader;
use queen_state::{ERASED_NAMESPACE, ERASURES_NAMESPACE, State};
use tokio::sync::oneshot;

use crate::damage::DamageReporter;
use crate::inbox::Inbox;
use crate::lifecycle::Lifecycle;
use crate::prepare::ClockIds;

/// Starts a follower's report: `PREFIX | node u64 | version u64 | reason`.
pub(crate) const PREFIX: &[u8] = b"\xfd\xff\xff\xfderased";

const EVERY: Duration = Duration::from_millis(100);
const REPORT_EVERY: Duration = Duration::from_millis(500);
/// An older report is ignored.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);
/// How long the status of a finished erasure is kept.
const DONE_KEPT_S: i64 = 90 * 86_400;

const STANDBY_BUSY: &str = "has not finished: the same request to it shows why";

/// How far a node or a standby has come.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    /// No file has a byte of an erasure whose row has at most this version.
    pub(crate) version: u64,
    /// What it does about the later ones.
    pub(crate) reason: String,
}

impl Report {
    fn new(version: u64, reason: &str) -> Self {
        Self { version, reason: reason.to_owned() }
    }

    /// The log is kept from a standby's last entry on, so an idle cluster needs another one. A
    /// standby that has its own standby needs one too, and cannot write it.
    fn may_need_entry(&self, slowest: u64) -> bool {
        self.reason.starts_with(files::HELD)
            || self.reason == STANDBY_BUSY && self.version == slowest
    }
}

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
        if let Some((node, rest)) = report.split_first_chunk()
            && let Some((version, reason)) = rest.split_first_chunk()
        {
            let report =
                Report::new(u64::from_le_bytes(*version), &String::from_utf8_lossy(reason));
            self.followers.lock().insert(u64::from_le_bytes(*node), (report, Instant::now()));
        }
    }

    /// The reports that this node answers for, by name: its own and the other clusters', and on a
    /// leader its followers'.
    pub(crate) fn reports(&self, lifecycle: &Lifecycle) -> Vec<(String, Report)> {
        let (mut own, since) = self.own.lock().clone();
        if own.reason.is_empty() {
            "has not begun".clone_into(&mut own.reason);
        }
        let view = lifecycle.cluster.get().map(queen_raft::Cluster::view);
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
                        Report::new(0, &report.reason)
                    }
                    Some((report, _)) => report.clone(),
                    None => Report::new(
                        0,
                        "has not reported yet: if it is down, start it or remove it from the cluster",
                    ),
                };
                reports.push((format!("node {}", member.node), report));
            }
        }
        for (name, version, is_following) in
            lifecycle.standby.get().into_iter().flat_map(|it| it.erased_by_standbys())
        {
            let reason = if is_following {
                STANDBY_BUSY
            } else {
                "is not following: if it is a standby or was demoted, start it or repair its link; if it is gone for good or was \
                 the source before a failover, save what you need, wipe the data directories of all its nodes, and then run \
                 `queen standby forget` with its name"
            };
            reports.push((format!("standby {name}"), Report::new(version, reason)));
        }
        reports
    }
}

/// What this job uses of the node.
pub(crate) struct Handles {
    pub(crate) state: Arc<RwLock<State>>,
    pub(crate) reader: Reader,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) damage: Arc<DamageReporter>,
    pub(crate) erasures: Arc<Erasures>,
    pub(crate) ids: ClockIds,
}

impl Handles {
    /// Sends a command and waits for its reply. `None` if it failed: a later pass or the next leader tries again.
    fn ask<T>(&self, command: impl FnOnce(Reply<T>) -> Command) -> Option<T> {
        let (reply, response) = oneshot::channel();
        self.inbox.send_now(command(reply)).ok()?;
        response
            .blocking_recv()
            .ok()?
            .inspect_err(|error| tracing::debug!("an erasure will retry: {error}"))
            .ok()
    }
}

/// Runs until the sender of `stopped` is dropped.
pub(crate) fn run(handles: &Handles, stopped: &Receiver<()>) {
    let mut reported = Instant::now();
    while stopped.recv_timeout(EVERY) == Err(RecvTimeoutError::Timeout)
        && handles.lifecycle.failed.lock().is_none()
    {
        let all: Vec<_> = handles
            .state
            .read()
            .erasures()
            .map(|(row, it)| (row.key().to_owned(), row.version(), it))
            .collect();
        let (begun, removed): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|(.., it)| it.partitions.is_some());
        let is_planning = handles.lifecycle.is_planning();
        for (id, _, erasure) in begun.into_iter().filter(|_| is_planning) {
            rows::remove(handles, (id, erasure), stopped);
        }
        if removed.is_empty() {
            continue;
        }
        let reports = handles.erasures.reports(&handles.lifecycle);
        let Some((name, slowest)) = reports.iter().min_by_key(|(_, it)| it.version) else {
            continue;
        };
        let is_due = reported.elapsed() >= REPORT_EVERY;
        if is_due {
            reported = Instant::now();
        }
        if is_planning {
            let done = removed.into_iter().filter(|(_, version, _)| *version <= slowest.version);
            let ops = done.take(rows::ROWS_PER_STEP).flat_map(|(id, _, erasure)| {
                let put = rows::put(
                    (ERASED_NAMESPACE, id.clone()),
                    erasure.to_bytes(),
                    Expiry::After(DONE_KEPT_S),
                    None,
                );
                [put, rows::delete((ERASURES_NAMESPACE, id))]
            });
            let ops: Vec<_> = ops.collect();
            if !ops.is_empty() {
                handles.ask(|reply| rows::command(ops, reply));
            } else if is_due && reports.iter().any(|(_, it)| it.may_need_entry(slowest.version)) {
                handles.ask(|reply| Command::Trim(Vec::new(), reply));
            }
        } else if !handles.lifecycle.is_leading() {
            let is_own = reports.first().is_some_and(|(first, _)| first == name);
            let reason = if is_own {
                slowest.reason.clone()
            } else {
                format!("waits for {name}, which {}", slowest.reason)
            };
            if is_due {
                report(handles, &Report { reason, version: slowest.version });
            }
        } else if let Some(standby) = handles.lifecycle.standby.get() {
            standby.set_erased(slowest.version);
        }
    }
}

/// Sends a follower's report to its leader. One that is lost is repeated.
fn report(handles: &Handles, report: &Report) {
    let Some(cluster) = handles.lifecycle.cluster.get() else { return };
    let numbers = [cluster.view().node, report.version].map(u64::to_le_bytes);
    let (remote, bytes) =
        (cluster.remote(), [PREFIX, numbers.as_flattened(), report.reason.as_bytes()].concat());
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
