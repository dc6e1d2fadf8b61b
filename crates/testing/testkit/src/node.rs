//! One broker process with its own data directory, address and log.

use std::ffi::OsString;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use rustix::process::Signal;
use serde_json::Value;

use crate::http::{Answer, Client};
use crate::ports::Ports;
use crate::process::{Running, tail};
use crate::tls;
use crate::wait::{LIMIT, poll};

/// The settings that make a test independent of how full the host's disk is.
pub const DISK_MARKS: [(&str, &str); 2] = [(HIGH_MARK, "100"), ("QUEEN_RAFT_DISK_LOW_PCT", "100")];
const HIGH_MARK: &str = "QUEEN_RAFT_DISK_HIGH_PCT";
const HEALTH_LIMIT: Duration = Duration::from_secs(5);
/// Lines of a log in an error message.
const LINES_SHOWN: usize = 40;

/// How to start a node. Its ports stay reserved as long as a copy of these options exists.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    pub binary: PathBuf,
    /// A command that is given the binary as its last argument and executes it.
    pub wrapper: Vec<OsString>,
    pub directory: PathBuf,
    /// With an unspecified IP address, the node chooses its listen address.
    pub address: SocketAddr,
    /// The node's output is appended to this file.
    pub log: PathBuf,
    /// The environment. A later entry overrides an earlier one. An empty `QUEEN_BIND_ADDR` unsets it.
    pub settings: Vec<(String, String)>,
    /// The CA of the node's certificate, if it serves https.
    pub ca: Option<PathBuf>,
    pub ports: Option<Arc<Ports>>,
}

impl NodeOptions {
    /// A node with default settings and reserved ports, and its files in `base`.
    pub fn below(base: &Path, binary: &Path) -> Result<Self> {
        let ports = Arc::new(Ports::reserve()?);
        let options = Self::at(ports.http(), base, binary);
        Ok(Self { ports: Some(ports), ..options })
    }

    /// The same at a given address.
    pub fn at(address: SocketAddr, base: &Path, binary: &Path) -> Self {
        let (directory, log) = (base.join("data"), base.join("node.log"));
        let (wrapper, settings, ca, ports) = Default::default();
        Self { binary: binary.into(), wrapper, directory, address, log, settings, ca, ports }
    }

    #[must_use]
    pub fn set(self, name: &str, value: &str) -> Self {
        self.with(&[(name, value)])
    }

    #[must_use]
    pub fn with(mut self, settings: &[(&str, &str)]) -> Self {
        self.settings.extend(settings.iter().map(|&(name, value)| (name.into(), value.into())));
        self
    }

    pub fn url(&self) -> String {
        format!("{}://{}", if self.ca.is_some() { "https" } else { "http" }, self.address)
    }

    /// The command that runs the node.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.binary);
        if let Some((program, arguments)) = self.wrapper.split_first() {
            command = Command::new(program);
            command.args(arguments).arg(&self.binary);
        }
        let ip = Some(self.address.ip()).filter(|ip| !ip.is_unspecified());
        // A test that sets the high mark gets the broker's default for the low one.
        let has_mark = self.settings.iter().any(|(name, _)| name == HIGH_MARK);
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("PORT", self.address.port().to_string())
            .envs(ip.map(|ip| ("QUEEN_BIND_ADDR", ip.to_string())))
            .envs(DISK_MARKS.into_iter().filter(|_| !has_mark))
            .env("QUEEN_RAFT_DIR", &self.directory)
            .envs(self.settings.iter().cloned());
        if command.get_envs().any(|it| it == ("QUEEN_BIND_ADDR".as_ref(), Some("".as_ref()))) {
            command.env_remove("QUEEN_BIND_ADDR");
        }
        command
    }

    /// The value of a series of the node's metrics.
    pub fn metric(&self, series: &str) -> Result<f64> {
        let page = self.ask("GET", "/metrics/prometheus", &Value::Null, Duration::from_mins(1))?;
        crate::http::metric(&page.text(), series).with_context(|| format!("no series {series}"))
    }

    /// Sends one request on a new connection. A null body is sent as an empty one.
    pub fn ask(&self, method: &str, path: &str, body: &Value, limit: Duration) -> Result<Answer> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        match &self.ca {
            Some(ca) => tls::call(ca, (method, &format!("{}{path}", self.url()), &body), limit),
            None => Ok(Client::new(self.address, limit).call(method, path, body.as_bytes())?),
        }
    }

    pub fn health(&self) -> Result<Health> {
        let answer = self.ask("GET", "/health", &Value::Null, HEALTH_LIMIT)?;
        Ok(Health::parse(answer.status, &answer.json()))
    }

    /// A field of the node's `raft/state.json`, or null.
    pub fn raft_state(&self, pointer: &str) -> Result<Value> {
        let path = self.directory.join("raft/state.json");
        let text = fs::read(&path).with_context(|| path.display().to_string())?;
        let state: Value = serde_json::from_slice(&text).context("state.json is not valid JSON")?;
        Ok(state.pointer(pointer).cloned().unwrap_or_default())
    }

    /// The last entry that the node has purged, or 0.
    pub fn purged(&self) -> Result<u64> {
        Ok(self.raft_state("/purged/index")?.as_u64().unwrap_or_default())
    }

    pub fn log_tail(&self) -> String {
        tail(&self.log_from(0), LINES_SHOWN).to_owned()
    }

    /// The complete lines of the log from a byte offset on.
    fn log_from(&self, offset: usize) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(bytes.get(offset..).unwrap_or_default());
        text.rsplit_once('\n').map_or("", |(lines, _)| lines).to_owned()
    }
}

/// The response to `GET /health`. With several Raft groups, the entry counts are totals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Health {
    pub is_serving: bool,
    pub is_leader: bool,
    pub term: u64,
    pub applied: u64,
    pub commit: u64,
}

impl Health {
    pub fn parse(status: u16, body: &Value) -> Self {
        let raft = body.get("raft").unwrap_or(&Value::Null);
        let number = |of: &Value, name| of.get(name).and_then(Value::as_u64).unwrap_or_default();
        let total = |name| match raft.get("groups").and_then(Value::as_array) {
            Some(groups) => groups.iter().map(|group| number(group, name)).sum(),
            None => number(raft, name),
        };
        Self {
            is_serving: status == 200,
            is_leader: raft.get("role").is_some_and(|role| role == "leader"),
            term: number(raft, "term"),
            applied: total("applied"),
            commit: total("commit"),
        }
    }

    /// Whether the node serves as the leader.
    pub fn leads(&self) -> bool {
        self.is_serving && self.is_leader
    }

    /// Whether all nodes serve and have applied the same entries.
    pub fn are_equal(all: &[Self]) -> bool {
        let applied = all.first().map(|first| first.applied);
        all.iter().all(|it| it.is_serving && Some(it.applied) == applied && it.commit == it.applied)
    }
}

/// A running node, killed when dropped. Its errors, and a panic of its owner, show the end of its log.
#[derive(Debug)]
pub struct Node {
    options: NodeOptions,
    process: Running,
    /// Where the log of this process starts.
    log_offset: usize,
}

impl Node {
    /// Starts a node and waits until it serves.
    pub fn start(options: &NodeOptions) -> Result<Self> {
        let mut node = Self::launch(options)?;
        node.wait_serving()?;
        Ok(node)
    }

    /// Starts a node without waiting.
    pub fn launch(options: &NodeOptions) -> Result<Self> {
        Self::launch_command(options, &mut options.command())
    }

    /// Starts another server in the place of the broker.
    pub fn launch_command(options: &NodeOptions, command: &mut Command) -> Result<Self> {
        let log_offset = fs::metadata(&options.log).map_or(0, |file| file.len()).try_into()?;
        Ok(Self {
            options: options.clone(),
            process: Running::logged(command, &options.log)?,
            log_offset,
        })
    }

    /// Waits until `GET /health` returns 200.
    pub fn wait_serving(&mut self) -> Result<()> {
        self.wait("a healthy node", |node| node.options.health().ok()?.is_serving.then_some(()))
    }

    /// Waits until the node has opened its data, and returns its address. A cluster member may not serve yet.
    pub fn wait_open(&mut self) -> Result<String> {
        self.wait("the node to open", |node| node.log().lines().find_map(opened_at))
    }

    /// Waits until `look` returns a value. Fails if the process ends first.
    pub fn wait<T>(&mut self, what: &str, mut look: impl FnMut(&Self) -> Option<T>) -> Result<T> {
        let found = poll(LIMIT, || {
            // Checked first, so that the last look sees everything that the process did.
            let running = self.check_running();
            look(self).map(Ok).or(running.err().map(Err))
        });
        found
            .with_context(|| format!("timed out waiting for {what}\n{}", self.options.log_tail()))?
    }

    pub fn options(&self) -> &NodeOptions {
        &self.options
    }

    /// Everything that this process has logged so far.
    pub fn log(&self) -> String {
        self.options.log_from(self.log_offset)
    }

    pub fn id(&self) -> u32 {
        self.process.id()
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        self.process.signal(signal)
    }

    /// The exit status, if the process has ended.
    pub fn ended(&mut self) -> Result<Option<ExitStatus>> {
        self.process.ended()
    }

    /// Fails if the process has ended.
    pub fn check_running(&mut self) -> Result<()> {
        let ended = self.ended()?;
        ended.map_or(Ok(()), |status| {
            Err(anyhow!("the node ended with {status}\n{}", self.options.log_tail()))
        })
    }

    /// Waits until the process ends by itself.
    pub fn wait_end(&mut self) -> Result<ExitStatus> {
        self.process.wait(LIMIT).map_err(|error| anyhow!("{error:#}\n{}", self.options.log_tail()))
    }

    /// Ends the process as a crash would. Its log stays readable.
    pub fn crash(&mut self) {
        self.process.kill();
    }

    /// The same when the node is no longer needed.
    pub fn kill(self) {
        drop(self);
    }

    /// Sends SIGTERM and requires exit code 0.
    pub fn stop(mut self) -> Result<()> {
        self.check_running()?;
        self.signal(Signal::TERM)?;
        let status = self.wait_end()?;
        ensure!(status.success(), "the node stopped with {status}\n{}", self.options.log_tail());
        Ok(())
    }
}

impl Drop for Node {
    #[expect(clippy::print_stderr, reason = "explains a failed test")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- {}\n{}", self.options.log.display(), self.options.log_tail());
        }
    }
}

/// The address in the line, plain or JSON, that a node logs once it has opened.
pub fn opened_at(line: &str) -> Option<String> {
    let json = || line.split_once(r#""address":""#).filter(|_| line.contains(r#"serving""#));
    let (_, rest) = line.split_once("serving address=").or_else(json)?;
    rest.split([' ', '"']).next().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scratch::Scratch;

    #[test]
    fn a_node_gets_both_disk_marks_unless_it_has_its_own() {
        let marks = |settings: &[_]| {
            let options = NodeOptions::at(crate::server::ANY_PORT, ".".as_ref(), "queen".as_ref());
            let command = options.with(settings).command();
            let marks = command.get_envs().filter(|it| it.0.to_string_lossy().contains("_DISK_"));
            marks.map(|(_, value)| value.unwrap().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(marks(&[]), ["100", "100"]);
        assert_eq!(marks(&[(HIGH_MARK, "85")]), ["85"]);
        assert_eq!(marks(&[("QUEEN_RAFT_DISK_LOW_PCT", "7")]), ["100", "7"]);
    }

    #[test]
    fn a_failed_start_shows_the_log_and_a_restart_has_its_own() {
        let scratch = Scratch::new("node").unwrap();
        let mut options = NodeOptions::below(scratch.path(), Path::new("queen")).unwrap();
        options.wrapper = ["sh", "-c", r#"echo "$LINE" >&2; exit 3"#].map(Into::into).into();
        let error = Node::start(&options.clone().set("LINE", "FATAL: reason")).unwrap_err();
        assert_eq!(error.to_string(), "the node ended with exit status: 3\nFATAL: reason");
        let mut node = Node::launch(&options.set("LINE", "serving address=[::1]:7 ms=1")).unwrap();
        assert_eq!(node.wait_open().unwrap(), "[::1]:7");
        assert!(!node.log().contains("FATAL"));
    }
}
