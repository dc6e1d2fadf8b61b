//! The kit's cluster, for tests: every failure is a panic, and no member is restarted unless the test does it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::Duration;

use queen_testkit::cluster::Cluster;
use queen_testkit::scratch::Scratch;
use queen_testkit::wait::poll;
use rustix::process::Signal;
use serde_json::Value;

use crate::client::{call_at, parse};
use crate::logs::assert_logged;
use crate::program::{self, QUEEN};

const WAIT_MAX: Duration = Duration::from_mins(1);

/// Waits until a condition holds. `otherwise` describes a failure.
#[track_caller]
pub(crate) fn wait(mut holds: impl FnMut() -> bool, otherwise: impl Fn() -> String) {
    assert!(poll(WAIT_MAX, || holds().then_some(())).is_some(), "{}", otherwise());
}

/// The same with a fixed description of the failure.
#[track_caller]
pub(crate) fn wait_or(failure: &str, holds: impl FnMut() -> bool) {
    wait(holds, || failure.to_owned());
}

/// The same when the caller's line describes the failure.
#[track_caller]
pub(crate) fn eventually(holds: impl FnMut() -> bool) {
    wait(holds, || "timed out".to_owned());
}

#[track_caller]
pub(crate) fn wait_healthy(address: &str) {
    let health = || call_at(address, "", ("GET", "/health", ""));
    wait(|| health().0 == 200, || health().1);
}

/// Repeats an idempotent request while the response is 503, and requires success.
#[track_caller]
pub(crate) fn until_taken(address: &str, method: &str, path: &str, body: &str) -> String {
    let send = || call_at(address, "", (method, path, body));
    let (status, answer) =
        poll(WAIT_MAX, || Some(send()).filter(|it| it.0 != 503)).unwrap_or_else(send);
    assert!((200..300).contains(&status), "{method} {path}: {status} {answer}");
    answer
}

/// A cluster, usually of three nodes.
pub(crate) struct Trio {
    pub(crate) cluster: Cluster,
    _home: Scratch,
}

impl Trio {
    /// Three nodes that were never started.
    pub(crate) fn new(settings: &[(&str, &str)]) -> Self {
        Self::of_size(3, settings)
    }

    pub(crate) fn of_size(size: usize, settings: &[(&str, &str)]) -> Self {
        let home = Scratch::new("cluster").unwrap();
        let mut cluster = Cluster::of_size(home.path(), QUEEN.as_ref(), size).unwrap();
        cluster.set_all(settings);
        Self { cluster, _home: home }
    }

    /// A new cluster of three, with a leader.
    pub(crate) fn start(settings: &[(&str, &str)]) -> Self {
        let mut trio = Self::new(settings);
        trio.restart_stopped();
        trio.wait_for_version();
        trio.leader();
        trio
    }

    /// The same, after [`super::item`] 0 was pushed through node 0.
    pub(crate) fn with_message(settings: &[(&str, &str)]) -> Self {
        let trio = Self::start(settings);
        super::push(&trio, 0, 0);
        trio
    }

    pub(crate) fn dir(&self, node: usize) -> PathBuf {
        self.cluster.options(node).unwrap().directory.clone()
    }

    pub(crate) fn http(&self, node: usize) -> String {
        self.cluster.addresses()[node].to_string()
    }

    pub(crate) fn url(&self, node: usize) -> String {
        format!("http://{}", self.http(node))
    }

    pub(crate) fn raft(&self, node: usize) -> String {
        self.cluster.raft_addresses()[node].to_string()
    }

    /// One of the running nodes.
    pub(crate) fn any_running(&self, choice: usize) -> usize {
        (0..3).map(|add| (choice + add) % 3).find(|node| self.cluster.get(*node).is_some()).unwrap()
    }

    pub(crate) fn restart(&mut self, node: usize) {
        self.restart_with(node, &[]);
    }

    /// Starts a stopped node with more settings, and waits until it has opened its data.
    pub(crate) fn restart_with(&mut self, node: usize, settings: &[(&str, &str)]) {
        assert!(self.cluster.get(node).is_none(), "node {node} is running");
        self.cluster.launch_with(node, settings).unwrap();
        self.cluster.node(node).unwrap().wait_open().unwrap();
    }

    /// The same for all stopped nodes at once.
    pub(crate) fn restart_stopped(&mut self) {
        self.cluster.launch_all().unwrap();
        for node in self.cluster.all() {
            self.cluster.node(node).unwrap().wait_open().unwrap();
        }
    }

    /// The same, and waits until all are healthy.
    pub(crate) fn start_healthy(&mut self) {
        self.restart_stopped();
        self.cluster.all().for_each(|node| wait_healthy(&self.http(node)));
        self.wait_for_version();
    }

    /// A new cluster rises above the floor only when every member has responded. A standby has the version of its source.
    fn wait_for_version(&self) {
        for node in self.cluster.all() {
            let is_settled = || {
                let raft = self.health(node).1["raft"].take();
                raft["clusterVersion"] == queen_model::KINDS_VERSION
                    || raft["link"]["role"] == "standby"
            };
            wait(is_settled, || format!("node {node}: {:?}", self.health(node)));
        }
    }

    /// Requires that a stopped node refuses to start with these settings, and returns its log.
    pub(crate) fn refused_start(&self, node: usize, settings: &[(&str, &str)]) -> String {
        program::open(&self.cluster.options(node).unwrap().clone().with(settings)).unwrap_err()
    }

    pub(crate) fn kill(&mut self, node: usize) {
        self.cluster.kill(node);
    }

    pub(crate) fn kill_all(&mut self) {
        self.cluster.kill_all();
    }

    /// Kills a node and starts it with more settings.
    pub(crate) fn crash_and_restart(&mut self, node: usize, settings: &[(&str, &str)]) {
        self.kill(node);
        self.restart_with(node, settings);
    }

    /// Kills a node and deletes its data.
    pub(crate) fn wipe(&mut self, node: usize) {
        self.kill(node);
        std::fs::remove_dir_all(self.dir(node)).unwrap();
    }

    pub(crate) fn signal(&self, node: usize, signal: Signal) {
        program::send_signal(self.cluster.get(node).unwrap(), signal);
    }

    pub(crate) fn wait_for_line(&mut self, node: usize, text: &str) {
        program::wait_for_line(self.cluster.node(node).unwrap(), text);
    }

    /// Everything that a running node has logged so far.
    pub(crate) fn logged(&self, node: usize) -> String {
        self.cluster.get(node).unwrap().log()
    }

    /// Waits for a line with the first of `parts`, and asserts its level and the other parts.
    pub(crate) fn expect_log(&mut self, node: usize, level: &str, parts: &[&str]) {
        self.wait_for_line(node, parts[0]);
        assert_logged(&self.logged(node), level, parts);
    }

    /// Waits until a node ends, and returns its exit code and its log.
    pub(crate) fn wait_for_end(&mut self, node: usize) -> (Option<i32>, String) {
        let mut node = self.cluster.take(node).unwrap();
        (node.wait_end().unwrap().code(), node.log())
    }

    /// Requires that a node exits to load a snapshot, and returns its log.
    pub(crate) fn wait_for_snapshot(&mut self, node: usize) -> String {
        let (code, log) = self.wait_for_end(node);
        assert_eq!(code, Some(75), "{log}");
        log
    }

    /// Stops a node, requires exit code 0, and returns its log.
    pub(crate) fn terminate(&mut self, node: usize) -> String {
        self.signal(node, Signal::TERM);
        let (code, log) = self.wait_for_end(node);
        assert_eq!(code, Some(0), "{log}");
        log
    }

    /// The same for all running nodes. Their directories stay until the result is dropped.
    pub(crate) fn stop(mut self) -> Self {
        self.cluster.all().try_for_each(|node| self.cluster.stop(node)).unwrap();
        self
    }

    pub(crate) fn purged(&self, node: usize) -> u64 {
        self.cluster.options(node).unwrap().purged().unwrap()
    }

    pub(crate) fn applied(&self, node: usize) -> u64 {
        self.cluster.health(node).unwrap().applied
    }

    /// Bytes of all files of a node's logs.
    pub(crate) fn log_bytes(&self, node: usize) -> u64 {
        let len = |path: &Path| path.metadata().map_or(0, |file| file.len());
        crate::dirs::paths(&self.dir(node).join("qlog")).iter().map(|path| len(path)).sum()
    }

    pub(crate) fn call(&self, node: usize, method: &str, path: &str, body: &str) -> (u16, String) {
        call_at(&self.http(node), "", (method, path, body))
    }

    pub(crate) fn call_json(
        &self,
        node: usize,
        method: &str,
        path: &str,
        body: &str,
    ) -> (u16, Value) {
        let (status, body) = self.call(node, method, path, body);
        (status, if body.is_empty() { Value::Null } else { parse(&body) })
    }

    /// See [`until_taken`].
    #[track_caller]
    pub(crate) fn ask_until_taken(
        &self,
        node: usize,
        method: &str,
        path: &str,
        body: &str,
    ) -> String {
        until_taken(&self.http(node), method, path, body)
    }

    /// The same for a JSON response.
    #[track_caller]
    pub(crate) fn json(&self, node: usize, method: &str, path: &str, body: &str) -> Value {
        parse(&self.ask_until_taken(node, method, path, body))
    }

    pub(crate) fn health(&self, node: usize) -> (u16, Value) {
        self.call_json(node, "GET", "/health", "")
    }

    #[track_caller]
    pub(crate) fn wait_for_health(&self, node: usize, status: u16) {
        wait(|| self.health(node).0 == status, || format!("node {node}: {:?}", self.health(node)));
    }

    /// Waits until exactly one running node serves as the leader.
    pub(crate) fn leader(&self) -> usize {
        let only_leader = || {
            let mut leaders =
                self.cluster.running().filter(|node| self.cluster.health(*node).unwrap().leads());
            leaders.next().filter(|_| leaders.next().is_none())
        };
        poll(WAIT_MAX, only_leader).unwrap_or_else(|| panic!("there is no leader"))
    }

    /// The [leader](Trio::leader), and then the two nodes that follow it in number.
    pub(crate) fn leader_first(&self) -> [usize; 3] {
        let leader = self.leader();
        [leader, (leader + 1) % 3, (leader + 2) % 3]
    }

    /// Waits until all nodes have applied the same entries.
    #[track_caller]
    pub(crate) fn wait_until_equal(&self) {
        let healths = || self.cluster.all().map(|node| self.health(node)).collect::<Vec<_>>();
        wait(|| self.cluster.is_equal(), || format!("the nodes differ: {:?}", healths()));
    }
}

/// A thread that writes numbered messages, one after the other, until it is finished or dropped.
pub(crate) struct Writer {
    confirmed: Arc<AtomicU64>,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    /// `write` returns whether the message was confirmed. If not, it gets the same number again.
    pub(crate) fn start(first: u64, mut write: impl FnMut(u64) -> bool + Send + 'static) -> Self {
        let (confirmed, is_stopped) =
            (Arc::new(AtomicU64::new(first)), Arc::<AtomicBool>::default());
        let (next, is_over) = (confirmed.clone(), is_stopped.clone());
        let thread = std::thread::spawn(move || {
            while !is_over.load(SeqCst) {
                next.fetch_add(write(next.load(SeqCst)).into(), SeqCst);
            }
        });
        Self { confirmed, is_stopped, thread: Some(thread) }
    }

    /// Pushes [`super::item`] through these nodes in turn.
    pub(crate) fn through(addresses: Vec<String>, first: u64) -> Self {
        let mut addresses = addresses.into_iter().cycle();
        Self::start(first, move |number| {
            until_taken(&addresses.next().unwrap(), "POST", "/api/v1/push", &super::item(number));
            true
        })
    }

    /// Waits for more than ten further writes, or for a failure that [`Writer::finish`] reports.
    #[track_caller]
    pub(crate) fn advance(&self) {
        let before = self.confirmed.load(SeqCst);
        eventually(|| {
            self.confirmed.load(SeqCst) > before + 10 || self.thread.as_ref().unwrap().is_finished()
        });
    }

    /// The number after the last confirmed one.
    pub(crate) fn finish(mut self) -> u64 {
        self.is_stopped.store(true, SeqCst);
        self.thread.take().unwrap().join().unwrap();
        self.confirmed.load(SeqCst)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.is_stopped.store(true, SeqCst);
    }
}
