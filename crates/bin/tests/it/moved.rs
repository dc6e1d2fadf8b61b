//! A data directory whose path leads elsewhere while a node or a command works in it.

use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::Signal;

use crate::client::Client;
use crate::cluster::trio::eventually;
use crate::dirs::{copy, files};
use crate::program::{Program, QUEEN};

const PUSH: &str = r#"{"items":[{"queue":"q","payload":1}]}"#;
const MOVED: &str = "no longer leads to the directory that this process opened";

fn store_one_message(dir: &Path) {
    let node = Program::start(dir, &[]).unwrap();
    node.ask("POST", "/api/v1/push", PUSH);
    node.stop();
}

#[test]
fn a_node_changes_nothing_in_a_directory_that_takes_the_place_of_its_own() {
    let root = tempfile::tempdir().unwrap();
    let [volume, mount, hidden] = ["volume", "mount", "hidden"].map(|it| root.path().join(it));
    store_one_message(&volume.join("data"));
    let dir = mount.join("data");
    let node = Program::start(&dir, &[]).unwrap();
    node.signal(Signal::STOP);
    fs::rename(&mount, hidden).unwrap();
    fs::rename(volume, &mount).unwrap();
    let before = files(&dir);
    node.signal(Signal::CONT);

    assert_eq!(node.call("POST", "/api/v1/push", PUSH).0, 503);
    let (status, health) = node.call("GET", "/health", "");
    assert!(status == 503 && health.contains(MOVED), "{health}");
    node.signal(Signal::TERM);
    let (_, log) = node.end();
    assert!(log.contains(dir.to_str().unwrap()) && !log.contains("/proc/self/fd"), "{log}");
    assert!(files(&dir) == before, "{log}");

    let node = Program::start(&dir, &[]).unwrap();
    let pop = "/api/v1/pop/queue/q?autoAck=true";
    assert_eq!(Client::new(node.address()).drain(pop).len(), 1);
}

#[test]
fn a_write_to_an_open_log_is_not_confirmed_after_a_rename() {
    let node = Program::fresh(&[]);
    node.ask("POST", "/api/v1/push", PUSH);
    fs::rename(node.data_dir(), node.data_dir().with_file_name("away")).unwrap();
    assert_eq!(node.call("POST", "/api/v1/push", PUSH).0, 503);
}

#[test]
fn an_idle_node_stops_when_its_link_or_a_directory_of_a_group_is_swapped() {
    for swapped in ["link", "link/groups/g1", "link/store"] {
        let root = tempfile::tempdir().unwrap();
        let [data, link, away, swapped] =
            ["data", "link", "away", swapped].map(|it| root.path().join(it));
        fs::create_dir(&data).unwrap();
        symlink(data, &link).unwrap();
        let settings = [("QUEEN_RAFT_GROUPS", "2"), ("QUEEN_EXIT_ON_STORAGE_FAILURE", "true")];
        let node = Program::start(&link, &settings).unwrap();
        node.signal(Signal::STOP);
        fs::rename(&swapped, &away).unwrap();
        copy(&away.canonicalize().unwrap(), &swapped);
        let before = files(&swapped);
        node.signal(Signal::CONT);

        let (status, log) = node.end();
        assert_eq!(status.code(), Some(74), "{log}");
        assert!(log.contains(MOVED) && log.contains(swapped.to_str().unwrap()), "{log}");
        assert!(files(&swapped) == before, "{log}");
    }
}

#[test]
fn a_restore_changes_nothing_in_a_directory_that_takes_the_place_of_its_own() {
    let root = tempfile::tempdir().unwrap();
    let node = Program::fresh(&[]);
    let backup = Command::new(QUEEN).args(["backup", "--url", &node.url(), "--to", "-"]).output();
    let dir = root.path().join("data");
    let staging = dir.join("restore.unpacking");
    fs::create_dir_all(dir.join("lost+found")).unwrap();
    let mut restore = Command::new(QUEEN);
    restore
        .args(["restore", "--from", "-", "--to"])
        .arg(&dir)
        .stdin(Stdio::piped())
        .stderr(Stdio::piped());
    let mut restore = restore.spawn().unwrap();
    eventually(|| staging.exists());
    fs::rename(&dir, root.path().join("hidden")).unwrap();
    fs::create_dir_all(&staging).unwrap();

    let backup = backup.unwrap();
    assert!(backup.status.success(), "{backup:?}");
    // The command may stop before it has read everything.
    drop(restore.stdin.take().unwrap().write_all(&backup.stdout));
    let done = restore.wait_with_output().unwrap();
    assert!(!done.status.success() && files(&dir).is_empty(), "{done:?}");
}
