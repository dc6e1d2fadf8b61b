//! What a start prints on a terminal.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::sync::mpsc::channel;
use std::time::Duration;

use queen_testkit::node::DISK_MARKS;
use queen_testkit::process::Running;
use queen_testkit::scratch::Scratch;
use rustix::fs::{Mode, OFlags};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use crate::client::call_at;

/// The user's end of a new terminal, and the program's.
fn open() -> (File, File) {
    let screen = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&screen).and_then(|()| unlockpt(&screen)).unwrap();
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let terminal = rustix::fs::open(ptsname(&screen, Vec::new()).unwrap(), flags, Mode::empty());
    (screen.into(), terminal.unwrap().into())
}

/// Runs a command on a terminal, with a line typed ahead. Returns what the terminal shows.
pub(crate) fn answer(url: &str, arguments: &[&str], line: &str) -> String {
    let (mut screen, terminal) = open();
    writeln!(screen, "{line}").unwrap();
    let mut command = crate::command(arguments, &[("QUEEN_URL", url)]);
    command.stdin(terminal.try_clone().unwrap()).stdout(terminal.try_clone().unwrap());
    let _running = Running::start(command.stderr(terminal)).unwrap();
    drop(command);
    // Reading fails once the program has ended.
    BufReader::new(screen).lines().map_while(Result::ok).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_start_on_a_terminal_prints_the_changed_settings_and_a_link() {
    let (screen, terminal) = open();
    let home = Scratch::new("terminal").unwrap();
    let directory = home.path().join("data");
    let variables = [
        ("QUEEN_BIND_ADDR", "127.0.0.1"),
        ("JWT_ENABLED", "true"),
        ("JWT_SECRET", "not for the screen, and long enough to sign"),
        ("QUEEN_LOG_JSON", "false"),
    ];
    let mut command =
        crate::command(&["--port", "0", "--data-dir", directory.to_str().unwrap()], &variables);
    let _node = Running::start(command.envs(DISK_MARKS).stderr(terminal)).unwrap();

    let (sender, lines) = channel();
    let mut shown = BufReader::new(screen).lines().map_while(Result::ok);
    std::thread::spawn(move || shown.try_for_each(|line| sender.send(line)));
    let mut text = String::new();
    let address = loop {
        let line = lines.recv_timeout(Duration::from_mins(1)).expect(&text);
        text.push_str(&line);
        if let Some((_, address)) = line.split_once("the dashboard is at http://") {
            break address.trim_end_matches('/').to_owned();
        }
    };
    assert_eq!(call_at(&address, "", ("GET", "/", "")).0, 200);
    for changed in ["QUEEN_BIND_ADDR=127.0.0.1", "PORT=0", "QUEEN_RAFT_DIR=", "JWT_SECRET="] {
        assert!(text.contains(changed), "{changed}: {text}");
    }
    assert!(!text.contains("not for the screen") && !text.contains("QUEEN_LOG_JSON"), "{text}");
    assert!(text.len() < 2500, "{text}");
}
