//! The layers: who may know whom, and that every dependency is declared once.

use std::collections::BTreeSet;

use anyhow::Context;
use serde_json::Value;

use super::files::SourceFile;
use super::{Finding, array};

/// Each crate and the layers directly below it, lowest first. It may also use what those may use.
const LAYERS: &[(&str, &[&str])] = &[
    ("record", &[]),
    ("model", &["record"]),
    ("filter", &[]),
    ("internal-tables", &["model"]),
    ("state", &["filter", "internal-tables"]),
    ("ops", &["state"]),
    ("planner-ingest", &["ops"]),
    ("planner-ack", &["model"]),
    ("scheduler", &["ops"]),
    ("planner", &["planner-ingest", "planner-ack", "scheduler"]),
    ("ephemeral", &["model"]),
    ("members", &[]),
    ("cluster-types", &["model"]),
    ("time", &["record"]),
    ("shell", &[]),
    ("transfer", &["model", "time"]),
    ("api", &["cluster-types", "ephemeral", "ops", "transfer"]),
    ("auth", &[]),
    ("access", &["api", "auth"]),
    ("io", &[]),
    ("groups", &["access", "io"]),
    ("tls", &[]),
    ("memory", &[]),
    ("space", &["io"]),
    ("archive", &["io"]),
    ("qlog", &["record", "space"]),
    ("store", &["memory", "space", "state"]),
    ("cipher", &["io", "state"]),
    ("clock", &["io", "model"]),
    ("history", &["io"]),
    ("reclaim", &["planner", "qlog"]),
    ("raft-net", &["cluster-types", "tls"]),
    ("raft-snapshot", &["archive", "members", "qlog", "raft-net"]),
    ("raft", &["memory", "raft-snapshot"]),
    ("standby", &["raft", "state"]),
    ("kafka-wire", &[]),
    ("lookup", &["api", "cipher", "kafka-wire", "planner", "qlog"]),
    ("tallies", &["api", "planner"]),
    ("cycle-core", &["clock", "lookup", "tallies"]),
    ("cycle-jobs", &["cycle-core", "time"]),
    ("cycle-pops", &["cycle-jobs"]),
    ("cycle-transactions", &["cycle-pops"]),
    ("cycle", &["cycle-transactions"]),
    ("views", &["clock", "lookup"]),
    ("views-jobs", &["views"]),
    ("service", &["cycle", "reclaim", "views-jobs"]),
    ("broker", &["raft", "service", "standby", "store"]),
    ("doctor", &["broker"]),
    ("relayout", &["doctor"]),
    ("dash", &["history"]),
    ("traffic", &["api", "history"]),
    ("http-core", &["groups", "shell", "time", "tls", "traffic"]),
    ("http-state", &["http-core"]),
    ("http-admin", &["archive", "http-core"]),
    ("findings", &["api", "shell"]),
    ("http-monitor", &["findings", "http-admin"]),
    ("http", &["dash", "http-monitor", "http-state"]),
    ("kafka-coordinator", &["kafka-wire"]),
    ("kafka", &["access", "kafka-coordinator", "tls"]),
    ("config", &["auth", "cipher", "groups", "qlog", "tls"]),
    ("host", &["api", "config", "memory"]),
    ("telemetry", &["clock", "host", "traffic"]),
    ("client-connection", &[]),
    ("client", &["client-connection"]),
    ("work", &["client", "time", "tls"]),
    ("apply", &["filter", "transfer"]),
    ("check", &["shell"]),
    ("input", &[]),
    ("terminal", &["input"]),
    ("cli-node", &["client", "record", "shell", "terminal", "tls"]),
    ("cli", &["apply", "archive", "check", "cli-node", "kafka-wire", "work"]),
    ("offline", &["cli", "config", "relayout"]),
    ("setup", &["config", "shell"]),
    ("rollout", &[]),
    ("deploy", &["rollout", "setup", "time"]),
    ("bin", &["deploy", "http", "kafka", "offline", "telemetry"]),
    ("sim-env", &["raft", "store"]),
    ("sim-judge", &["sim-env"]),
    ("sim-node", &["doctor", "sim-judge"]),
    ("sim", &["sim-node"]),
    ("transcript", &["service"]),
    ("testkit", &[]),
    ("device", &["testkit"]),
    ("faults", &["device", "testkit"]),
    ("deployment", &["testkit"]),
    ("manual", &["testkit"]),
    ("tidy", &["testkit"]),
    ("conformance", &["testkit"]),
    ("bench", &["client", "kafka-wire", "testkit", "tls"]),
    // No layer lists it, so only tests can depend on it.
    ("unify", &["tls"]),
];

/// The pure core: no clock, environment, thread or file, not even in tests of another layer.
const CORE: &[&str] = &[
    "record",
    "model",
    "filter",
    "internal-tables",
    "state",
    "ops",
    "planner-ingest",
    "planner-ack",
    "scheduler",
    "planner",
    "ephemeral",
];

/// What each core crate's `clippy.toml` must name.
const CORE_BANS: &[&str] = &[
    "std::collections::HashMap",
    "std::collections::HashSet",
    "std::time::Instant::now",
    "std::time::SystemTime::now",
    "std::env::var",
    "std::thread::spawn",
    "std::fs::File::open",
    "std::fs::read",
];

/// All checks of this file.
pub(super) fn check(metadata: &Value, files: &[SourceFile]) -> anyhow::Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for package in array(metadata, "packages")? {
        package_edges(package, &mut findings)?;
    }
    for file in files.iter().filter(|file| is_member_manifest(&file.name)) {
        declared_once(file, &mut findings);
    }
    core_bans(files, &mut findings);
    architecture(files, &mut findings);
    Ok(findings)
}

fn is_member_manifest(name: &str) -> bool {
    name.ends_with("/Cargo.toml") && !name.starts_with("fuzz/") && !name.starts_with("operator/")
}

/// `queen` is the program; the others carry their directory's name.
fn directory(package: &str) -> &str {
    if package == "queen" { "bin" } else { package.strip_prefix("queen-").unwrap_or(package) }
}

/// Whether `target` is one of `layers`, or below one of them.
fn reaches(layers: &[&str], target: &str) -> bool {
    layers.contains(&target)
        || LAYERS.iter().any(|(layer, below)| layers.contains(layer) && reaches(below, target))
}

fn package_edges(package: &Value, findings: &mut Vec<Finding>) -> anyhow::Result<()> {
    let text =
        |value: &Value, name: &str| value.get(name).and_then(Value::as_str).map(str::to_owned);
    let name = text(package, "name").context("a package without a name")?;
    let here = directory(&name);
    let (manifest, allowed) = if here == "xtask" {
        (
            "xtask/Cargo.toml".into(),
            Some(["conformance", "deployment", "device", "faults", "manual", "tidy"].as_slice()),
        )
    } else {
        let layer = LAYERS.iter().find(|(layer, _)| *layer == here);
        let path = text(package, "manifest_path").unwrap_or_default();
        let manifest = format!("crates/{}", path.rsplit("/crates/").next().unwrap_or_default());
        (manifest, layer.map(|(_, allowed)| *allowed))
    };
    let Some(allowed) = allowed else {
        findings.push(Finding::new(&manifest, 1, "a crate that the layer table does not have"));
        return Ok(());
    };
    for dependency in array(package, "dependencies")? {
        if dependency.get("path").is_none_or(Value::is_null) {
            continue;
        }
        let target = text(dependency, "name").context("a dependency without a name")?;
        let there = directory(&target);
        let is_wrong = match text(dependency, "kind").as_deref() {
            Some("dev") => CORE.contains(&here) && !CORE.contains(&there) && there != "unify",
            _ => !reaches(allowed, there),
        };
        if is_wrong {
            let text = format!("{here} must not know {there}: no such edge in the layer table");
            findings.push(Finding::new(&manifest, 1, text));
        }
    }
    Ok(())
}

/// Versions stand in the workspace's table only, and the workspace's lints hold everywhere.
fn declared_once(file: &SourceFile, findings: &mut Vec<Finding>) {
    let (mut section, mut has_lints) = (String::new(), false);
    for (number, line) in file.text.lines().enumerate() {
        let line = line.trim();
        if let Some(name) = line.strip_prefix('[') {
            name.trim_end_matches(']').clone_into(&mut section);
            continue;
        }
        has_lints |= section == "lints" && line == "workspace = true";
        let is_dependency =
            section.ends_with("dependencies") && line.contains('=') && !line.starts_with('#');
        if is_dependency && !line.contains("workspace = true") {
            let text = "a dependency that is not taken from the workspace's table";
            findings.push(Finding::new(&file.name, number + 1, text));
        }
        if section.contains("dependencies.") && line.starts_with("version") {
            let text = "a version outside the workspace's table";
            findings.push(Finding::new(&file.name, number + 1, text));
        }
    }
    if !has_lints {
        findings.push(Finding::new(&file.name, 1, "without the workspace's lints"));
    }
}

fn core_bans(files: &[SourceFile], findings: &mut Vec<Finding>) {
    for crate_name in CORE {
        let name = format!("/{crate_name}/clippy.toml");
        let Some(file) = files.iter().find(|file| file.name.ends_with(&name)) else {
            let name = format!("crates/*{name}");
            findings.push(Finding::new(&name, 0, "a core crate without its own ban list"));
            continue;
        };
        for ban in CORE_BANS.iter().filter(|ban| !file.text.contains(&format!("\"{ban}\""))) {
            findings.push(Finding::new(&file.name, 1, format!("{ban} is not banned")));
        }
    }
}

/// The code map has one item per crate, and no other: `- **name**: ...`.
fn architecture(files: &[SourceFile], findings: &mut Vec<Finding>) {
    let name = "ARCHITECTURE.md";
    let Some(page) = files.iter().find(|file| file.name == name) else {
        findings.push(Finding::new(name, 0, "missing"));
        return;
    };
    let mut missing: BTreeSet<&str> =
        files.iter().filter_map(|file| crate_of(&file.name)).collect();
    let (mut is_map, mut heading) = (false, 0);
    for (number, line) in page.text.lines().enumerate() {
        if line.starts_with("## ") {
            is_map = line.to_lowercase().contains("code map");
            heading = if is_map { number + 1 } else { heading };
        }
        let item = line.strip_prefix("- **").and_then(|rest| rest.split_once("**"));
        if let (true, Some((item, _))) = (is_map, item)
            && !missing.remove(item)
        {
            let text = format!("{item} is no crate, or is named twice");
            findings.push(Finding::new(name, number + 1, text));
        }
    }
    for lacking in missing {
        findings.push(Finding::new(name, heading, format!("the code map lacks {lacking}")));
    }
}

fn crate_of(name: &str) -> Option<&str> {
    name.strip_prefix("crates/")?.strip_suffix("/Cargo.toml")?.rsplit('/').next()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn package(name: &str, dependency: &str, kind: &Value) -> Vec<Finding> {
        let dependency = json!({"name": dependency, "path": "somewhere", "kind": kind});
        let metadata = json!({"packages": [{"name": name, "dependencies": [dependency]}]});
        let mut findings = check(&metadata, &[]).unwrap();
        findings.retain(|finding| finding.text.contains("must not know"));
        findings
    }

    #[test]
    fn edges_up_are_found_and_edges_down_are_not() {
        assert_eq!(package("queen-record", "queen-io", &Value::Null).len(), 1);
        assert_eq!(package("queen-http", "queen-qlog", &Value::Null).len(), 1);
        assert_eq!(package("queen-qlog", "queen-io", &Value::Null).len(), 0);
        assert_eq!(package("queen", "queen-http", &Value::Null).len(), 0);
        assert_eq!(package("queen", "queen-unify", &Value::Null).len(), 1);
        assert_eq!(package("xtask", "queen-record", &Value::Null).len(), 1);
    }

    #[test]
    fn front_ends_cannot_reach_the_planner_storage_or_consensus() {
        for (front, below) in ["http", "kafka", "api", "cli"].into_iter().flat_map(|front| {
            ["broker", "planner", "planner-ingest", "planner-ack", "raft", "qlog", "store"]
                .map(|below| (front, below))
        }) {
            assert!(!reaches(&[front], below), "{front} reaches {below}");
        }
    }

    #[test]
    fn development_edges_are_free_above_the_core_only() {
        assert_eq!(package("queen-raft", "queen-io", &json!("dev")).len(), 0);
        assert_eq!(package("queen-state", "queen-io", &json!("dev")).len(), 1);
    }

    #[test]
    fn a_version_in_a_member_is_found() {
        let text =
            "[lints]\nworkspace = true\n[dependencies]\nbytes = \"1\"\nlibc.workspace = true\n";
        let file = SourceFile { name: "crates/x/Cargo.toml".into(), text: text.into() };
        let mut findings = Vec::new();
        declared_once(&file, &mut findings);
        assert_eq!(findings.iter().map(|finding| finding.line).collect::<Vec<_>>(), [4]);
    }

    #[test]
    fn the_code_map_names_every_crate_and_no_other() {
        let file = |name: &str, text: &str| SourceFile { name: name.into(), text: text.into() };
        let map = "\n## Code map\n- **a**: x\n- **b**: y\n## Rest\n- **c**\n";
        let crates =
            ["crates/a/Cargo.toml", "crates/testing/d/Cargo.toml"].map(|name| file(name, ""));
        let files = [file("ARCHITECTURE.md", map)].into_iter().chain(crates).collect::<Vec<_>>();
        let mut findings = Vec::new();
        architecture(&files, &mut findings);
        assert_eq!(findings.iter().map(|finding| finding.line).collect::<Vec<_>>(), [4, 2]);
    }
}
