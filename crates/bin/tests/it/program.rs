//! The kit's node, for tests: every failure is a panic, and the node shows its log.

use std::net::TcpStream;
use std::path::Path;
use std::process::ExitStatus;

use queen_testkit::node::{Node, NodeOptions};
use queen_testkit::scratch::Scratch;
use rustix::process::{Pid, Signal, WaitOptions, waitpid};
use serde_json::Value;

use crate::client::{call_at, parse};

pub(crate) const QUEEN: &str = env!("CARGO_BIN_EXE_queen");

/// A node that has opened its data. It is killed when dropped.
#[derive(Debug)]
pub(crate) struct Program {
    node: Node,
    address: String,
    /// Holds the log, and the data of a [fresh](Program::fresh) node.
    home: Scratch,
}

impl Program {
    /// Starts a node on a directory. If it refuses to start, returns its log.
    pub(crate) fn start(dir: &Path, settings: &[(&str, &str)]) -> Result<Self, String> {
        let home = Scratch::new("node").unwrap();
        let options = NodeOptions { directory: dir.into(), ..options(home.path(), settings) };
        open(&options).map(|(node, address)| Self { node, address, home })
    }

    /// Starts a node on an empty directory of its own.
    pub(crate) fn fresh(settings: &[(&str, &str)]) -> Self {
        Self::in_home(Scratch::new("node").unwrap(), settings)
    }

    fn in_home(home: Scratch, settings: &[(&str, &str)]) -> Self {
        let (node, address) =
            open(&options(home.path(), settings)).unwrap_or_else(|log| panic!("{log}"));
        Self { node, address, home }
    }

    /// Stops a fresh node, and starts it with these settings.
    pub(crate) fn restarted(self, settings: &[(&str, &str)]) -> Self {
        self.restarted_after(settings, |_| {})
    }

    /// The same, with a change of its data directory in between.
    pub(crate) fn restarted_after(
        self,
        settings: &[(&str, &str)],
        change: impl FnOnce(&Path),
    ) -> Self {
        let dir = self.data_dir();
        self.node.stop().unwrap();
        change(&dir);
        Self::in_home(self.home, settings)
    }

    /// The same after a crash.
    pub(crate) fn crashed_and_restarted(self, settings: &[(&str, &str)]) -> Self {
        self.node.kill();
        Self::in_home(self.home, settings)
    }

    /// The data directory of a fresh node.
    pub(crate) fn data_dir(&self) -> std::path::PathBuf {
        self.home.path().join("data")
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Sends a request, and returns the status and the body.
    pub(crate) fn call(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        self.call_as("", method, path, body)
    }

    /// The same with headers, each a whole line.
    pub(crate) fn call_as(
        &self,
        headers: &str,
        method: &str,
        path: &str,
        body: &str,
    ) -> (u16, String) {
        call_at(&self.address, headers, (method, path, body))
    }

    /// Sends a request that must succeed.
    #[track_caller]
    pub(crate) fn ask(&self, method: &str, path: &str, body: &str) -> String {
        let (status, answer) = self.call(method, path, body);
        assert!((200..300).contains(&status), "{method} {path}: {status} {answer}");
        answer
    }

    /// The same for a JSON response.
    #[track_caller]
    pub(crate) fn json(&self, method: &str, path: &str, body: &str) -> Value {
        parse(&self.ask(method, path, body))
    }

    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Value {
        self.json("GET", path, "")
    }

    #[track_caller]
    pub(crate) fn post(&self, path: &str, body: &Value) -> Value {
        self.json("POST", path, &body.to_string())
    }

    /// The current value of a series.
    pub(crate) fn metric(&self, series: &str) -> Option<f64> {
        queen_testkit::http::metric(&self.ask("GET", "/metrics/prometheus", ""), series)
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn peak_resident_bytes(&self) -> u64 {
        self.memory("VmHWM:")
    }

    /// Its resident memory, without mapped files.
    #[cfg(target_os = "linux")]
    pub(crate) fn anonymous_bytes(&self) -> u64 {
        self.memory("RssAnon:")
    }

    #[cfg(target_os = "linux")]
    fn memory(&self, field: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.node.id())).unwrap();
        let value = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
        value.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
    }

    /// The bytes that it has read from files, including those in the page cache.
    #[cfg(target_os = "linux")]
    pub(crate) fn read_bytes(&self) -> u64 {
        let io = std::fs::read_to_string(format!("/proc/{}/io", self.node.id())).unwrap();
        io.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        send_signal(&self.node, signal);
    }

    /// Sends SIGSTOP, and waits until every thread has stopped.
    pub(crate) fn pause(&self) {
        self.signal(Signal::STOP);
        let runs = |task: std::fs::DirEntry| {
            std::fs::read_to_string(task.path().join("stat"))
                .is_ok_and(|stat| !stat.contains(") T "))
        };
        let tasks =
            || std::fs::read_dir(format!("/proc/{}/task", self.node.id())).into_iter().flatten();
        crate::cluster::trio::eventually(|| !tasks().flatten().any(runs));
    }

    pub(crate) fn wait_for_line(&mut self, text: &str) {
        wait_for_line(&mut self.node, text);
    }

    /// Everything that it has logged so far.
    pub(crate) fn logged(&self) -> String {
        self.node.log()
    }

    /// Stops it, requires exit code 0, and returns its log.
    #[track_caller]
    pub(crate) fn stop(self) -> String {
        self.signal(Signal::TERM);
        let (status, log) = self.end();
        assert!(status.success(), "{log}");
        log
    }

    /// Kills it, and returns its log.
    pub(crate) fn kill(mut self) -> String {
        self.node.crash();
        self.node.log()
    }

    /// Waits until it ends, and returns its log.
    pub(crate) fn end(mut self) -> (ExitStatus, String) {
        (self.node.wait_end().unwrap(), self.node.log())
    }
}

/// The options of a node on a port that the kernel chooses. Most tests need retries without a
/// delay, so it has the preset `none` unless the settings name another, or an empty one.
pub(crate) fn options(home: &Path, settings: &[(&str, &str)]) -> NodeOptions {
    let options = NodeOptions::at(([127, 0, 0, 1], 0).into(), home, QUEEN.as_ref());
    options.with(&[("QUEEN_DEFAULT_PRESET", "none")]).with(settings)
}

/// Starts a node, and returns it with its address. If it refuses to start, returns its log.
pub(crate) fn open(options: &NodeOptions) -> Result<(Node, String), String> {
    let mut node = Node::launch(options).unwrap();
    let address = node.wait_open().map_err(|_| node.log())?;
    Ok((node, address))
}

/// Runs a node that is expected to refuse its directory.
pub(crate) fn refused(dir: &Path, settings: &[(&str, &str)]) -> std::process::Output {
    NodeOptions { directory: dir.into(), ..options(dir, settings) }.command().output().unwrap()
}

pub(crate) fn wait_for_line(node: &mut Node, text: &str) {
    node.wait(text, |node| node.log().contains(text).then_some(())).unwrap();
}

pub(crate) fn send_signal(node: &Node, signal: Signal) {
    node.signal(signal).unwrap();
    if signal == Signal::STOP {
        // The threads of the process run on until each has taken the signal.
        waitpid(Pid::from_raw(node.id().cast_signed()), WaitOptions::UNTRACED).unwrap();
    }
}

/// Closes a connection now. A drop alone does not, while another test's child process still has a copy of the descriptor.
pub(crate) fn close(stream: &TcpStream) {
    stream.shutdown(std::net::Shutdown::Both).unwrap();
}

/// The text of a field in a JSON answer: the first of its name.
pub(crate) fn field<'a>(answer: &'a str, name: &str) -> &'a str {
    let (_, rest) = answer
        .split_once(&format!("\"{name}\":\""))
        .unwrap_or_else(|| panic!("{name} in {answer}"));
    rest.split('"').next().unwrap()
}
