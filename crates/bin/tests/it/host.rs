//! The program on an unfriendly host: a broken log destination, few descriptors, little memory, foreign files.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Read};
use std::net::TcpStream;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{ChildStderr, Command, Stdio};
use std::time::{Duration, Instant};

use queen_testkit::http::metric;
use queen_testkit::node::opened_at;
use queen_testkit::process::Running;
use queen_testkit::wait::LIMIT;
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use serde_json::json;

use crate::client::{Client, call_at, send_raw};
use crate::cluster::trio::wait;
use crate::logs::assert_logged;
use crate::program::{Program, options};
use crate::{queen, succeeds};

const PUSH: &str = r#"{"items":[{"queue":"q","payload":1}]}"#;
const LONG_POLL: &str = "/api/v1/pop/queue/idle?wait=true&timeout=60000";

/// A node whose log the test reads, or does not.
struct Node {
    child: Running,
    address: String,
}

impl Node {
    /// Starts a node with an open-file limit of 1024.
    fn start(dir: &Path, level: &str) -> (Self, BufReader<ChildStderr>) {
        Self::start_with(dir, level, &[])
    }

    fn start_with(
        dir: &Path,
        level: &str,
        more: &[(&str, &str)],
    ) -> (Self, BufReader<ChildStderr>) {
        let mut options = options(dir, &[("LOG_LEVEL", level)]).with(more);
        options.directory = dir.into();
        options.wrapper =
            ["/bin/sh", "-c", r#"ulimit -n 1024 && exec "$0""#].map(Into::into).into();
        let mut child = Running::start(options.command().stderr(Stdio::piped())).unwrap();
        let mut log = BufReader::new(child.child().stderr.take().unwrap());
        let address = log.by_ref().lines().find_map(|line| opened_at(&line.ok()?));
        (Self { child, address: address.unwrap() }, log)
    }

    /// Logs 2 MB at level debug, which is more than the pipe and the queue hold.
    fn overflow_log(&self) {
        let (mut client, path) = (Client::new(&self.address), format!("/{}", "x".repeat(20_000)));
        for _ in 0..50 {
            assert_eq!(client.send("GET", &path, "").0, 404);
        }
        wait_for_metric(&self.address, "queen_log_dropped_lines_total", 1.0);
    }

    /// Stops the node and returns the rest of its log.
    fn stop(mut self, log: impl Read) -> String {
        self.child.signal(Signal::TERM).unwrap();
        let log = std::io::read_to_string(log).unwrap();
        assert!(self.child.wait(LIMIT).unwrap().success());
        log
    }
}

fn wait_for_metric(address: &str, series: &str, least: f64) {
    let value =
        || metric(&call_at(address, "", ("GET", "/metrics/prometheus", "")).1, series).unwrap();
    wait(|| value() >= least, || format!("{series} is {}", value()));
}

fn long_poll(address: &str) -> TcpStream {
    send_raw(address, format!("GET {LONG_POLL} HTTP/1.1\r\nHost: q\r\n\r\n").as_bytes())
}

#[test]
fn a_node_whose_log_failed_exits_with_74_only_if_asked_to() {
    for is_asked in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let settings = is_asked.then_some(("QUEEN_EXIT_ON_STORAGE_FAILURE", "true"));
        let (mut node, log) = Node::start_with(dir.path(), "info", settings.as_slice());
        // The log of a new queue cannot be created.
        std::fs::rename(dir.path().join("qlog"), dir.path().join("away")).unwrap();
        assert_eq!(Client::new(&node.address).send("POST", "/api/v1/push", PUSH).0, 503);
        if !is_asked {
            assert_eq!(Client::new(&node.address).send("GET", "/health", "").0, 503);
            node.child.signal(Signal::TERM).unwrap();
        }
        let status = node.child.wait(LIMIT).unwrap();
        let log = std::io::read_to_string(log).unwrap();
        assert_eq!(status.code(), Some(if is_asked { 74 } else { 1 }), "{log}");
        assert_eq!(log.contains("the process exits after a storage failure"), is_asked, "{log}");
    }
}

#[test]
fn a_closed_or_unread_log_neither_stops_nor_stalls_a_node() {
    for is_open in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (node, log) = Node::start(dir.path(), "debug");
        let _unread = is_open.then_some(log);
        node.overflow_log();
        assert_eq!(Client::new(&node.address).send("POST", "/api/v1/push", PUSH).0, 201);
        node.stop(std::io::empty());
    }
}

#[test]
fn a_log_reader_that_returns_gets_the_last_lines_and_the_count() {
    let dir = tempfile::tempdir().unwrap();
    let (node, log) = Node::start(dir.path(), "debug");
    node.overflow_log();
    let log = node.stop(log);
    assert_logged(&log, "WARN", &["log lines were dropped", "lines="]);
    assert_logged(&log, "INFO", &["stopped"]);
}

#[test]
fn a_refused_start_exits_with_1_when_the_log_is_full_or_closed() {
    for script in [r#""$0" 2>/dev/full"#, r#""$0" 2>&-"#] {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script, env!("CARGO_BIN_EXE_queen")]).env("PORT", "x");
        assert_eq!(command.status().unwrap().code(), Some(1), "{script}");
    }
}

#[test]
fn probes_and_pushes_get_past_900_long_polls() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let (node, log) = Node::start(dir.path(), "info");
    let _polls: Vec<_> = (0..900).map(|_| long_poll(&node.address)).collect();
    Client::new(&node.address).get("/health");
    assert_eq!(Client::new(&node.address).send("POST", "/api/v1/push", PUSH).0, 201);
    wait_for_metric(&node.address, "queen_parked_long_polls", 640.0);
    assert_logged(&node.stop(log), "WARN", &["connection limit reached", "limit=640"]);
}

#[test]
fn parked_pops_and_idle_connections_can_be_limited() {
    let limits = [("QUEEN_MAX_PARKED_POPS", "1"), ("QUEEN_HTTP_HEADER_READ_TIMEOUT_MS", "1000")];
    let node = Program::fresh(&limits);
    let _parked = long_poll(node.address());
    wait_for_metric(node.address(), "queen_parked_long_polls", 1.0);
    let second = long_poll(node.address());
    second.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    assert!(std::io::read_to_string(second).unwrap().starts_with("HTTP/1.1 204"));
}

#[test]
fn consumers_and_deletes_continue_under_memory_pressure() {
    let dir = tempfile::tempdir().unwrap();
    Program::start(dir.path(), &[]).unwrap().ask("POST", "/api/v1/push", PUSH);
    let node = Program::start(dir.path(), &[("QUEEN_MEMORY_LIMIT_BYTES", "100000")]).unwrap();
    let put = r#"[{"op":"put","ns":"n","key":"k","value":1,"ttlSeconds":9}]"#;
    let transaction = r#"{"operations":[{"type":"push","items":[{"queue":"q","payload":1}]}]}"#;
    for (method, path, body) in [
        ("POST", "/api/v1/push", PUSH),
        ("POST", "/api/v1/kv", put),
        ("POST", "/api/v1/transaction", transaction),
        ("GET", "/api/v1/messages", ""),
    ] {
        let (status, text) = node.call(method, path, body);
        assert!(status == 503 && text.contains("memory_pressure"), "{path}: {status} {text}");
    }
    let mut client = Client::new(node.address());
    let message = &client.get("/api/v1/pop/queue/q")["messages"][0];
    assert_eq!(client.post("/api/v1/ack", message)[0]["success"], true);
    client.post("/api/v1/locks", &json!([{"op": "acquire", "name": "l", "ttlSeconds": 9}]));
    client.post("/api/v1/kv", &json!([{"op": "delete", "ns": "n", "key": "k"}]));
    node.ask("DELETE", "/api/v1/resources/queues/q", "");
    client.get("/health");
    wait_for_metric(node.address(), "queen_memory_pressure", 2.0);
}

#[test]
#[cfg(target_os = "linux")]
fn a_small_request_with_large_links_stays_within_the_memory_limit() {
    const LIMIT_BYTES: u64 = 256 << 20;
    // Without compression, copies are made faster than they are written.
    let limit = LIMIT_BYTES.to_string();
    let node = Program::fresh(&[
        ("QUEEN_MEMORY_LIMIT_BYTES", &limit),
        ("QUEEN_RAFT_QLOG_ZSTD_LEVEL", "0"),
    ]);
    let item = json!({"queue": "q", "partition": "p", "transactionId": "t", "payload": "x".repeat(2 << 20)});
    node.post("/api/v1/push", &json!({"items": [item]}));
    let from = json!({"queue": "q", "partition": "p", "offset": 0, "transactionId": "t"});
    let link =
        |n| json!({"type": "link", "queue": "out", "partition": format!("p{n}"), "from": from});
    let transactions: Vec<_> = (0..160).map(|n| json!({"operations": [link(n)]})).collect();
    let outcomes = node.post("/api/v1/transaction/batch", &json!({"transactions": transactions}));
    for outcome in outcomes.as_array().unwrap() {
        assert_eq!(outcome["body"]["success"], true, "{outcome}");
    }
    assert_eq!(node.get("/api/v1/resources/queues/out")["totals"]["total"], 160);
    let peak = node.peak_resident_bytes();
    assert!(peak < LIMIT_BYTES, "{peak}");
}

#[test]
fn a_write_to_another_partition_ends_an_empty_fetch() {
    let node = Program::fresh(&[]);
    node.ask("POST", "/api/v1/push", PUSH);
    let body = json!({"entries":[{"queue":"q","partition":"quiet","offset":0}],"maxWaitMs":30_000});
    let (mut client, start) = (Client::new(node.address()), Instant::now());
    let fetch = std::thread::spawn(move || client.post("/api/v1/fetch", &body));
    while !fetch.is_finished() {
        assert!(start.elapsed() < Duration::from_secs(20));
        node.ask("POST", "/api/v1/push", PUSH);
    }
    assert_eq!(fetch.join().unwrap()["entries"][0]["records"], json!([]));
}

#[test]
fn offline_tools_accept_the_foreign_files_that_a_node_accepts() {
    let root = tempfile::tempdir().unwrap();
    let (dir, new) = (root.path().join("old"), root.path().join("new"));
    // Unlike `lost+found`, this cannot be listed by its decoded name even when the test runs as root.
    std::fs::create_dir_all(dir.join(OsStr::from_bytes(b"\xff"))).unwrap();
    symlink("nowhere", dir.join("dangling")).unwrap();
    symlink(root.path(), dir.join("raft")).unwrap();
    std::os::unix::net::UnixListener::bind(dir.join("socket")).unwrap();
    let node = Program::start(&dir, &[]).unwrap();
    node.ask("POST", "/api/v1/push", PUSH);
    node.stop();
    let (from, to) = (dir.to_str().unwrap(), new.to_str().unwrap());
    succeeds(&["doctor", from]);
    succeeds(&["store", "dump", from]);
    let report = succeeds(&["relayout", "--from", from, "--to", to, "--shards", "2"]);
    assert!(report.contains("dangling") && report.contains("not copied"), "{report}");

    let promote = ["promote-dir", from, "--node=1", "--raft=127.0.0.1:1", "--http=127.0.0.1:2"];
    assert!(crate::text(&queen(&promote, &[]).stderr).contains("move it away"));
    std::fs::remove_file(dir.join("raft")).unwrap();
    succeeds(&promote);
}

#[test]
fn a_restore_fills_a_new_volume_and_resumes_after_an_interruption() {
    let root = tempfile::tempdir().unwrap();
    let [source, volume, archive] =
        ["source", "volume", "b.tar"].map(|name| root.path().join(name));
    let node = Program::start(&source, &[]).unwrap();
    node.ask("POST", "/api/v1/push", PUSH);
    let (url, archive) = (node.url(), archive.to_str().unwrap());
    succeeds(&["backup", "--url", &url, "--to", archive]);
    std::fs::create_dir_all(volume.join("lost+found")).unwrap();
    let restore = ["restore", "--from", archive, "--to", volume.to_str().unwrap()];
    succeeds(&restore);

    std::fs::create_dir(volume.join("restore.moving")).unwrap();
    std::fs::rename(volume.join("qlog"), volume.join("restore.moving/qlog")).unwrap();
    assert!(Program::start(&volume, &[]).unwrap_err().contains("unfinished `queen restore`"));
    succeeds(&restore);
    assert_eq!(Program::start(&volume, &[]).unwrap().call("GET", "/api/v1/pop/queue/q", "").0, 200);
}

#[test]
fn an_idle_node_returns_the_memory_that_a_burst_has_freed() {
    // Partly used pages cannot be returned, and their number depends on how the requests interleave.
    assert!((0..4).any(|_| returns_memory_after_a_burst()), "26 MiB or more stay unused");
}

fn returns_memory_after_a_burst() -> bool {
    let node = Program::fresh(&[("QUEEN_HTTP_THREADS", "1")]);
    let payload = "x".repeat(256);
    let item = |n| format!(r#"{{"queue":"q","partition":"{n}","payload":"{payload}"}}"#);
    let items: Vec<_> = (0..1200).map(item).collect();
    // Each request size leaves pages of another size class in the heaps of the core and the log thread.
    let push_all_sizes = || {
        for count in (80..=items.len()).step_by(80) {
            let body = format!(r#"{{"items":[{}]}}"#, items[..count].join(","));
            node.ask("POST", "/api/v1/push", &body);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(push_all_sizes);
        }
    });
    let unused_mib = || {
        // Continuous scrapes would keep the node busy.
        queen_testkit::wait::pause(Duration::from_millis(300));
        node.metric(r#"queen_malloc_bytes{kind="free"}"#).unwrap() / 1_048_576.0
    };
    (0..50).any(|_| unused_mib() < 26.0)
}
