//! The files of each run. The program's tests start nodes from them.

mod credentials;
mod kept;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use clap::Parser;
use tempfile::TempDir;

use super::*;
use crate::authority::DAY_S;

const NOW_S: u64 = 1_800_000_000;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    init: Init,
    #[arg(long)]
    port: Option<u16>,
    #[arg(long)]
    data_dir: Option<String>,
}

fn run(out: &TempDir, arguments: &str, day: u64) -> Result<String, String> {
    let words = ["init", "--out", out.path().to_str().unwrap()].into_iter();
    let Line { init, port, data_dir } = Line::try_parse_from(words.chain(arguments.split(' ')))
        .map_err(|error| error.to_string())?;
    init.run_at(&Flags { config: None, port, data_dir }, NOW_S + day * DAY_S)
        .map_err(|error| format!("{error:#}"))
}

fn installation(hosts: &str) -> TempDir {
    let out = TempDir::new().unwrap();
    run(&out, &format!("--hosts {hosts} --compose --image queen"), 0).unwrap();
    out
}

fn files(dir: impl AsRef<Path>) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(&dir).unwrap().map(Result::unwrap) {
        let (name, path) = (entry.file_name().into_string().unwrap(), entry.path());
        assert_eq!(entry.metadata().unwrap().permissions().mode() & 0o077, 0, "{path:?}");
        if path.is_dir() {
            all.extend(
                files(path).into_iter().map(|(file, text)| (format!("{name}/{file}"), text)),
            );
        } else {
            all.insert(name, fs::read_to_string(path).unwrap());
        }
    }
    all
}

fn edit(out: &TempDir, name: &str, from: &str, to: &str) {
    let path = out.path().join(name);
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.contains(from), "{text}");
    fs::write(path, format!("\u{feff}{}", text.replace(from, to).replace('\n', "\r\n"))).unwrap();
}

fn read(out: &TempDir, name: &str) -> String {
    fs::read_to_string(out.path().join(name)).unwrap_or_default()
}

fn write(out: &TempDir, name: &str, text: &str) {
    directory::Directory::open(out.path()).unwrap().write(name, text).unwrap();
}

fn token_in(out: &TempDir, name: &str) -> String {
    token::find(&read(out, name)).last().unwrap().to_owned()
}

/// The claims that a new token must keep.
fn rights(out: &TempDir, name: &str) -> serde_json::Value {
    let mut claims = token::claims(&token_in(out, name)).unwrap();
    claims.retain(|name, _| !["jti", "iat", "exp"].contains(&&**name));
    claims.into()
}

fn revoke(out: &TempDir, name: &str) -> String {
    format!("--revoke {}", out.path().join(name).display())
}

#[test]
fn each_private_key_is_in_one_file() {
    let out = installation("a,b,c");
    run(&out, "--add-host d", 1).unwrap();
    let all = files(&out);
    let keys: BTreeMap<_, _> = all
        .iter()
        .filter_map(|(name, text)| Some((text.split_once("BEGIN PRIVATE KEY")?.1, &**name)))
        .collect();
    let mut names: Vec<_> = keys.into_values().collect();
    names.sort_unstable();
    assert_eq!(
        names.join(" "),
        "authority/ca.key hosts/a/node.pem hosts/b/node.pem hosts/c/node.pem hosts/d/node.pem"
    );
    assert_ne!(all["hosts/a/jwt.secret"], files(installation("a"))["hosts/a/jwt.secret"]);
}

#[test]
fn bad_arguments_write_nothing() {
    for (arguments, reason) in [
        ("--hosts a,b", "two hosts"),
        ("--hosts a,b,A", "already"),
        ("--hosts a,,c", "DNS name"),
        ("--hosts ../a", "DNS name"),
        ("--hosts a:6632", "DNS name"),
        ("--hosts a;reboot", "DNS name"),
        ("--hosts 10.0.1", "DNS name"),
        ("--hosts 0.0.0.0", "cannot connect"),
        ("--hosts localhost,b,c", "loopback"),
        ("--hosts a --port 443", "at least 1024"),
        ("--hosts a --raft-port 80", "at least 1024"),
        ("--hosts a --raft-port 6632", "not be the Raft port"),
        ("--hosts a --name https://mq", "DNS name"),
        ("--hosts a --image queen", "--compose"),
        ("--renew --image queen", "--upgrade"),
        ("--renew --raft-port 7500", "cannot be used with"),
        ("--upgrade --name mq", "cannot be used with"),
        ("--hosts a --memory 4", "128MiB"),
        ("--hosts a --memory 4G", "--memory"),
        ("--hosts a --data-dir data", "absolute"),
        ("--hosts a --data-dir /tmp/queen", "below /tmp"),
        ("--hosts a --data-dir /srv --backup-dir /srv/b", "contain each other"),
        ("--hosts a --compose --image $(id)", "--image"),
        ("--hosts a --renew", "cannot be used with"),
        ("--renew --memory 1GiB", "cannot be used with"),
        ("--renew --port 2000", "only to a new"),
        ("--renew", "from `queen init`"),
    ] {
        let out = TempDir::new().unwrap();
        let error = run(&out, arguments, 0).unwrap_err();
        assert!(error.contains(reason) && files(&out).is_empty(), "{arguments}: {error}");
    }
}

#[test]
fn a_refused_run_leaves_an_installation_as_it_is() {
    let out = installation("a,b,c");
    let refused = |arguments: &str, day, reason| {
        let before = files(&out);
        let error = run(&out, arguments, day).unwrap_err();
        assert!(error.contains(reason) && files(&out) == before, "{arguments}: {error}");
    };
    refused("--hosts a,b,c", 0, "not empty");
    refused("--add-host b", 0, "already");
    refused("--add-host d", 400, "--renew first");
    refused("--rotate-secret", 400, "--renew first");
    refused("--retire-secret", 0, "start with --rotate-secret");
    refused("--upgrade", 0, "with --image");
    refused(&revoke(&out, "ca.crt"), 0, "found no token");
    refused(&format!("--revoke {}", token_in(&out, "app.env")), 0, "takes a file");
    let other_run = directory::Directory::open(out.path()).unwrap();
    refused("--renew", 0, "in use");
    drop(other_run);
    edit(&out, "hosts/c/queen.toml", "port = 6632", "port = 7000");
    refused("--renew", 0, "another port");
    fs::write(out.path().join("hosts/c/queen.toml"), "jwt_role_admin = 'root'").unwrap();
    refused("--renew", 0, "keep the defaults");
    fs::write(out.path().join("hosts/c/jwt.secret"), "other").unwrap();
    refused("--renew", 0, "would refuse new tokens");
    fs::write(out.path().join("ca.crt"), &files(installation("a"))["ca.crt"]).unwrap();
    refused("--renew", 0, "is not the key");
    fs::remove_dir_all(out.path().join("hosts/b")).unwrap();
    refused("--renew", 0, "is missing");
}

#[test]
fn a_renewal_replaces_only_credentials() {
    let out = installation("a");
    let before = files(&out);
    assert!(run(&out, "--renew", 340).unwrap().contains("previous ones expire on 2028-01-15"));
    let after = files(&out);
    let changed: Vec<_> = after.keys().filter(|it| before[*it] != after[*it]).cloned().collect();
    assert_eq!(
        changed.join(" "),
        "app.env authority/plan.toml hosts/a/backup.env hosts/a/node.pem operator.env \
         prometheus/expiry.rules.yml prometheus/token"
    );
    assert!(after["prometheus/expiry.rules.yml"].contains(&(NOW_S + 705 * DAY_S).to_string()));

    assert!(run(&out, "--renew", 3000).unwrap().contains("the new ca.crt"));
    let last = files(&out);
    assert!(last["hosts/a/ca.crt"] == last["ca.crt"] && last["ca.crt"] != before["ca.crt"]);
    assert_eq!(last["authority/ca.key"], before["authority/ca.key"]);
}

#[test]
fn later_runs_keep_edits() {
    let out = installation("a,b,c");
    edit(&out, "hosts/a/queen.toml", "\"7d\"", "\"30d\" # For the auditors.");
    edit(&out, "app.env", "https://a:6632,https://b:6632,https://c:6632", "https://proxy");
    edit(&out, "authority/plan.toml", "[[hosts]]\nid = 3\nname = \"c\"\n", "");
    let report = run(&out, "--add-host fd00::4", 1).unwrap();
    assert!(report.contains("queen cluster add 4 --raft '[fd00::4]:7400'"), "{report}");
    run(&out, "--renew", 2).unwrap();
    let all = files(&out);
    for line in ["\"30d\" # For the auditors.", "raft_node_id = 4", "raft_join = true"] {
        assert!(all["hosts/fd00::4/queen.toml"].contains(line), "{line}");
    }
    assert!(all["app.env"].contains("QUEEN_URL=https://proxy\n"));
    assert!(all["operator.env"].contains("https://b:6632,https://[fd00::4]:6632\n"));
    assert!(all["hosts/fd00::4/backup.env"].contains("QUEEN_URL=https://[fd00::4]:6632\n"));
}

#[test]
fn a_new_host_gets_its_own_addresses() {
    let out = installation("a,b,c");
    let settings = read(&out, "hosts/a/queen.toml");
    let edited = format!("kafka_advertised_addr = \"a:9093\"\nbind_addr = \"a\"\n{settings}");
    write(&out, "hosts/a/queen.toml", &edited);
    run(&out, "--add-host d", 1).unwrap();
    let added = read(&out, "hosts/d/queen.toml");
    assert!(
        added.starts_with("kafka_advertised_addr = \"d:9093\"\nbind_addr = \"d\"\n"),
        "{added}"
    );
    assert_eq!(read(&out, "hosts/a/queen.toml"), edited);
}

#[test]
fn a_renewal_keeps_the_mode_of_a_file() {
    let out = installation("a");
    let (path, before) = (out.path().join("prometheus/token"), read(&out, "prometheus/token"));
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    run(&out, "--renew", 1).unwrap();
    assert_ne!(read(&out, "prometheus/token"), before);
    assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o640);
}
