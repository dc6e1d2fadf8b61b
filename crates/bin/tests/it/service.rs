//! Readiness, SIGHUP and the settings file of a service. `cargo xtask deploy` tests the units.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;

use queen_testkit::node::{Node, NodeOptions};
use queen_testkit::ports::Ports;
use queen_testkit::process::Running;
use queen_testkit::scratch::Scratch;
use queen_testkit::wait::{LIMIT, until};
use queen_tls::testing::{Authority, LOOPBACK};
use rustix::fs::{Mode, OFlags};
use rustix::process::Signal;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use crate::program::{Program, options, wait_for_line};
use crate::tls::name;

/// Stands in for systemd.
struct Supervisor {
    socket: UnixDatagram,
    home: Scratch,
}

impl Supervisor {
    fn new() -> Self {
        let home = Scratch::new("service").unwrap();
        let socket = UnixDatagram::bind(home.path().join("notify")).unwrap();
        socket.set_nonblocking(true).unwrap();
        fs::create_dir(home.path().join("queen")).unwrap();
        Self { socket, home }
    }

    fn path(&self, file: &str) -> String {
        name(&self.home.path().join(file)).to_owned()
    }

    fn launch(&self, settings: &[(&str, &str)]) -> Node {
        // The test itself may have a terminal.
        let options = wrapped(self.home.path(), &["setsid"])
            .set("NOTIFY_SOCKET", &self.path("notify"))
            .set("RUNTIME_DIRECTORY", &self.path("queen"));
        Node::launch(&options.with(settings)).unwrap()
    }

    fn is_told_ready(&self) -> bool {
        let mut message = [0; 64];
        self.socket.recv(&mut message).is_ok() && message.starts_with(b"READY=1")
    }

    fn start(&self, settings: &[(&str, &str)]) -> Node {
        let mut node = self.launch(settings);
        node.wait("readiness", |_| self.is_told_ready().then_some(())).unwrap();
        node
    }
}

fn wrapped(home: &Path, wrapper: &[&str]) -> NodeOptions {
    NodeOptions { wrapper: wrapper.iter().map(Into::into).collect(), ..options(home, &[]) }
}

#[test]
fn a_ready_node_has_written_its_settings_and_a_refused_one_is_never_ready() {
    let supervisor = Supervisor::new();
    let _node = supervisor
        .start(&[("QUEEN_MAX_BODY_BYTES", "54321"), ("QUEEN_LINK_SOURCE_TOKEN", "s3cr3t")]);
    let settings = fs::read_to_string(supervisor.path("queen/settings")).unwrap();
    assert!(settings.contains("54321") && !settings.contains("s3cr3t"), "{settings}");
    // The directory is in use.
    assert_eq!(supervisor.launch(&[]).wait_end().unwrap().code(), Some(1));
    assert!(!supervisor.is_told_ready());
}

#[test]
fn a_member_is_ready_and_survives_sighup_without_any_other_node() {
    let ports = [(); 3].map(|()| Ports::reserve().unwrap());
    let peer = |id: usize| format!("{id}={}/{}", ports[id].raft(), ports[id].http());
    let peers = [peer(1), peer(2)].join(",");
    let source = ports[0].raft().to_string();
    let member = [("QUEEN_RAFT_REPLICATOR", "openraft"), ("QUEEN_RAFT_PEERS", &peers)];
    // A seed node never finishes loading here.
    let seed = [
        ("QUEEN_LINK_SEED", "1"),
        ("QUEEN_LINK_SOURCE", &source),
        ("QUEEN_LINK_SOURCE_TOKEN", "t"),
    ];
    for role in [&[][..], &[("QUEEN_RAFT_JOIN", "true")], &seed] {
        let supervisor = Supervisor::new();
        let mut node = supervisor.start(&[&member, role].concat());
        node.signal(Signal::HUP).unwrap();
        wait_for_line(&mut node, "received SIGHUP");
        node.stop().unwrap();
    }
}

#[test]
fn sighup_reloads_the_certificate_and_the_raft_token() {
    let supervisor = Supervisor::new();
    let authority = Authority::new("ca").unwrap();
    let token = supervisor.path("token");
    let renew = |secret| {
        fs::write(&token, secret).unwrap();
        authority.issue(&LOOPBACK[1..]).unwrap().write(supervisor.home.path(), "node").unwrap()
    };
    let paths = renew("first");
    let mut node = supervisor.launch(&[
        ("QUEEN_TLS_CERT_FILE", name(&paths.certificate)),
        ("QUEEN_TLS_KEY_FILE", name(&paths.key)),
        ("QUEEN_TLS_RELOAD_INTERVAL_MS", "1h"),
        ("QUEEN_TLS_ALLOW_PLAINTEXT", "true"),
        ("QUEEN_RAFT_REPLICATOR", "openraft"),
        ("QUEEN_RAFT_LISTEN", "127.0.0.1:0"),
        ("QUEEN_RAFT_TOKEN_FILE", &token),
        ("QUEEN_RAFT_JOIN", "false"),
    ]);
    node.wait_open().unwrap();
    renew("second");
    node.signal(Signal::HUP).unwrap();
    wait_for_line(&mut node, "reloaded the TLS certificates");
    wait_for_line(&mut node, "reloaded the Raft tokens");
    node.stop().unwrap();
}

#[test]
fn a_node_ends_with_its_terminal_unless_it_runs_under_nohup() {
    for prefix in ["--default-signal=HUP", "nohup"] {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let screen = openpt(flags).unwrap();
        grantpt(&screen).and_then(|()| unlockpt(&screen)).unwrap();
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
        let terminal =
            rustix::fs::open(ptsname(&screen, Vec::new()).unwrap(), flags, Mode::empty());
        let home = Scratch::new("hangup").unwrap();
        let options = wrapped(home.path(), &["setsid", "--ctty", "env", prefix]);
        // As with `queen >log 2>&1`.
        let log = fs::File::create(&options.log).unwrap();
        let mut command = options.command();
        command.stdin(terminal.unwrap()).stdout(log.try_clone().unwrap()).stderr(log);
        let mut node = Running::start(&mut command).unwrap();
        until("the start", || Ok(options.log_tail().contains("serving address="))).unwrap();
        drop(screen);
        if prefix == "nohup" {
            node.signal(Signal::TERM).unwrap();
            assert!(node.wait(LIMIT).unwrap().success());
        } else {
            assert_eq!(node.wait(LIMIT).unwrap().signal(), Some(Signal::HUP.as_raw()));
        }
    }
}

#[test]
fn a_worker_reports_readiness_and_survives_sighup() {
    let supervisor = Supervisor::new();
    let node = Program::fresh(&[("QUEEN_DEFAULT_PRESET", "recommended")]);
    let done = supervisor.path("done");
    let mut command = crate::command(
        &["work", "q", "--group", "g", "--", "/bin/sh", "-c", r#": >"$0""#, &done],
        &[("QUEEN_URL", &node.url()), ("NOTIFY_SOCKET", &supervisor.path("notify"))],
    );
    let worker = Running::logged(&mut command, supervisor.path("log").as_ref()).unwrap();
    until("readiness", || Ok(supervisor.is_told_ready())).unwrap();
    worker.signal(Signal::HUP).unwrap();
    node.ask("POST", "/api/v1/push", r#"{"items":[{"queue":"q","payload":1}]}"#);
    until("the job", || Ok(Path::new(&done).exists())).unwrap();
}

#[test]
fn config_reads_the_certificates_only_with_verify() {
    let files = [("QUEEN_TLS_CERT_FILE", "/dev/null"), ("QUEEN_TLS_KEY_FILE", "/dev/null")];
    assert!(crate::queen(&["config"], &files).status.success());
    crate::assert_fails(&crate::queen(&["config", "--verify"], &files), "QUEEN_TLS_");
}
