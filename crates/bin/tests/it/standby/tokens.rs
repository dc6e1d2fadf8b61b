//! Fencing tokens after a restore or a forced recovery.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::site::Site;
use crate::client::call_at;
use crate::cluster::trio::{until_taken, wait_healthy};
use crate::commands::run;
use crate::program::Program;
use crate::tls::name;
use crate::{queen, succeeds};

const GROUPS: [(&str, &str); 1] = [("QUEEN_RAFT_GROUPS", "2")];
const FIXTURE_KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";

fn lock(address: &str) -> u64 {
    let body = r#"[{"op":"acquire","name":"n","ttlSeconds":600}]"#;
    let granted = until_taken(address, "POST", "/api/v1/locks", body);
    let token = serde_json::from_str::<Value>(&granted).unwrap()["results"][0]["token"].as_u64();
    token.unwrap_or_else(|| panic!("{granted}"))
}

#[test]
fn every_restore_of_a_backup_issues_higher_tokens() {
    for settings in [&[][..], &GROUPS] {
        let home = tempfile::tempdir().unwrap();
        let backup = home.path().join("backup.tar");
        let node = Program::start(&home.path().join("first"), settings).unwrap();
        let key = r#"{"value":1,"forever":true}"#;
        until_taken(node.address(), "PUT", "/api/v1/kv/space/key", key);
        let taken = run(&node.url(), &["backup", "--to", name(&backup)], b"");
        assert_eq!(taken.code, Some(0), "{taken:?}");
        let mut last = lock(node.address());
        drop(node);
        for dir in ["second", "third"].map(|dir| home.path().join(dir)) {
            succeeds(&["restore", "--from", name(&backup), "--to", name(&dir)]);
            let node = Program::start(&dir, settings).unwrap();
            let token = lock(node.address());
            assert!(token > last && token < 1 << 53, "{token} after {last}");
            let stale = json!([{"op": "release", "name": "n", "token": last}]).to_string();
            let (_, refused) = call_at(node.address(), "", ("POST", "/api/v1/locks", &stale));
            assert!(refused.contains(r#""released":false"#), "{refused}");
            // The jump is in the log.
            node.kill();
            let node = Program::start(&dir, settings).unwrap();
            let put = until_taken(node.address(), "PUT", "/api/v1/kv/space/key", key);
            assert!(serde_json::from_str::<Value>(&put).unwrap()["version"].as_u64() > Some(token));
            last = token;
        }
    }
}

#[test]
fn a_plain_copy_issues_higher_tokens_once_it_is_marked() {
    let home = tempfile::tempdir().unwrap();
    let (dir, copy) = (home.path().join("data"), home.path().join("copy"));
    Program::start(&dir, &[]).unwrap().stop();
    assert!(Command::new("cp").arg("-a").args([&dir, &copy]).status().unwrap().success());
    let node = Program::start(&dir, &[]).unwrap();
    let before = lock(node.address());
    for wrong in [&*dir, home.path(), &home.path().join("absent")] {
        assert_eq!(queen(&["mark-restored", name(wrong)], &[]).status.code(), Some(1), "{wrong:?}");
    }
    succeeds(&["mark-restored", name(&copy)]);
    succeeds(&["doctor", name(&copy)]);
    assert!(lock(Program::start(&copy, &[]).unwrap().address()) > before);
}

#[test]
fn a_forced_recovery_issues_higher_tokens() {
    let mut site = Site::new(0, 3, &[]);
    site.start_healthy();
    site.push(0..1);
    site.wait_messages(1);
    site.kill(0);
    wait_healthy(&site.http(1));
    let before = lock(&site.http(1));
    site.kill(1);
    site.kill(2);
    site.set("QUEEN_RAFT_FORCE_RECOVER", "1");
    site.restart(0);
    assert!(lock(&site.http(0)) > before);
}

#[test]
fn tokens_jump_in_the_backups_of_every_release() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures");
    for release in std::fs::read_dir(fixtures).unwrap() {
        let release = release.unwrap().path();
        let home = tempfile::tempdir().unwrap();
        let (archive, dir) = (release.join("backup.tar.gz"), home.path().join("d"));
        let mut unpack = Command::new("tar");
        assert!(unpack.arg("-xzf").arg(archive).current_dir(&home).status().unwrap().success());
        succeeds(&["restore", "--from", name(&home.path().join("backup.tar")), "--to", name(&dir)]);
        let node = Program::start(&dir, &[("QUEEN_ENCRYPTION_KEY", FIXTURE_KEY)]).unwrap();
        assert!(lock(node.address()) > 1 << 32, "{}", release.display());
    }
}
