//! The Go library in `clients/go`: its driver, tests and lints, and its use from another module.

use std::collections::BTreeMap;
use std::fs;
use std::path::{self, Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use queen_testkit::wait::until;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::node::{Node, NodeOptions};
use crate::python::Python;
use crate::shell::{self, Running, Scratch, must};
use crate::test::Tally;
use crate::{demo, kafka};

const LIMIT: Duration = Duration::from_mins(10);
const REPOSITORY: &str = "queen.invalid/queen";
const STATICCHECK: &str = "honnef.co/go/tools/cmd/staticcheck@v0.8.2";

fn directory() -> PathBuf {
    shell::root().join("clients/go")
}

fn go(arguments: &[&str]) -> Result<Command> {
    let mut go = Command::new(kafka::go()?);
    go.args(arguments).current_dir(directory());
    Ok(go)
}

/// Builds one of the programs in `internal`.
pub(crate) fn built(name: &str) -> Result<PathBuf> {
    let program = shell::target()?.join(format!("go-{name}"));
    shell::once(&format!("go-{name}"), || {
        let mut build = go(&["build", "-buildvcs=false", "-o"])?;
        must(build.arg(&program).arg(format!("./internal/{name}")), LIMIT).map(drop)
    })?;
    Ok(program)
}

/// The documentation of a package, as text.
pub(crate) fn reference(package: &str) -> Result<String> {
    // `go doc` would mix the progress of downloads into the text.
    must(&mut go(&["mod", "download"])?, LIMIT)?;
    must(&mut go(&["doc", "-all", package])?, LIMIT)
}

pub(super) fn driver() -> Result<Vec<(&'static str, Command)>> {
    Ok(vec![("go", Command::new(built("driver")?))])
}

/// Runs the tests and the examples with the race detector.
pub(crate) fn tests(binary: &Path) -> Result<Tally> {
    let scratch = Scratch::new("go")?;
    let options = NodeOptions::below(scratch.path(), binary)?;
    let node = Node::start(&options)?;
    let mut test = go(&["test", "-race", "-count=1", "-v", "."])?;
    test.env("CGO_ENABLED", "1").env("CC", "cc").env("QUEEN_URL", options.url());
    test.env("QUEEN_BIN", path::absolute(binary)?);
    let output = must(&mut test, LIMIT)?;
    node.stop()?;
    check_quotations()?;
    Ok(Tally {
        passed: output.matches("--- PASS").count() as u64,
        failed: output.matches("--- SKIP").count() as u64,
    })
}

/// The README may show only code that has been run.
fn check_quotations() -> Result<()> {
    let unindented =
        |text: &str| text.lines().flat_map(|line| [line.trim(), "\n"]).collect::<String>();
    let examples = unindented(&fs::read_to_string(directory().join("example_test.go"))?);
    for rest in fs::read_to_string(directory().join("README.md"))?.split("```go\n").skip(1) {
        let block = rest.split("```").next().unwrap_or_default();
        ensure!(examples.contains(&unindented(block)), "no example has the quoted code:\n{block}");
    }
    Ok(())
}

pub(super) fn check() -> Result<()> {
    let root = must(&mut go(&["env", "GOROOT"])?, LIMIT)?;
    let mut modules = vec![directory()];
    modules.extend(cfg!(target_os = "linux").then(|| shell::root().join("tests/fleet")));
    let mut gofmt = Command::new(Path::new(root.trim()).join("bin/gofmt"));
    let unformatted = must(gofmt.arg("-l").args(&modules), LIMIT)?;
    ensure!(unformatted.is_empty(), "run gofmt -w on:\n{unformatted}");
    for module in &modules {
        must(go(&["vet", "./..."])?.current_dir(module), LIMIT)?;
        must(go(&["run", STATICCHECK, "./..."])?.current_dir(module), LIMIT)?;
    }
    Ok(())
}

/// A new module installs the library from a git repository, and processes the flights while the leader is killed.
pub(crate) fn package(binary: &Path, python: &Python) -> Result<Tally> {
    Scratch::keep_on_error("go-package", |base| {
        let program = installed(base)?;
        let (flights, count) = demo::unpack(python, base, None)?;
        let mut cluster = Cluster::new(&base.join("cluster"), &path::absolute(binary)?)?;
        cluster.start_all()?;
        let urls: Vec<_> = cluster.addresses().iter().map(|it| format!("http://{it}")).collect();
        let (handled, log) = (base.join("handled.jsonl"), base.join("flights.log"));
        let mut command = Command::new(program);
        command.arg(flights).arg(&handled).env("QUEEN_URL", urls.join(","));
        let mut running = Running::logged(&mut command, &log)?;
        let lines = || fs::read_to_string(&handled).unwrap_or_default().lines().count();
        until("the first flights", || Ok(lines() >= count / 10))?;
        let leader = cluster.leader()?;
        cluster.kill(leader);
        ensure!(lines() < count, "the program had finished before the kill");
        let status = running.wait(LIMIT)?;
        ensure!(status.success(), "{}", shell::tail(&fs::read_to_string(log)?, 30));
        check_order(&fs::read_to_string(handled)?, count)
    })?;
    Ok(Tally::one(true))
}

/// Returns the program of a module that has the library as the README says.
fn installed(base: &Path) -> Result<PathBuf> {
    let (repository, project) = (base.join("queen"), base.join("project"));
    fs::create_dir_all(repository.join("clients"))?;
    fs::create_dir(&project)?;
    must(Command::new("cp").arg("-R").arg(directory()).arg(repository.join("clients")), LIMIT)?;
    let identity = ["-c", "user.name=test", "-c", "user.email=test@queen.invalid"];
    for arguments in
        [&["init", "-q"][..], &["add", "."], &["commit", "-q", "-m", "Add the library"]]
    {
        must(Command::new("git").args(identity).args(arguments).current_dir(&repository), LIMIT)?;
    }
    fs::copy(directory().join("internal/flights/main.go"), project.join("main.go"))?;
    let required = format!("-require={REPOSITORY}.git/clients/go@HEAD");
    for arguments in
        [&["mod", "init", "flights"][..], &["mod", "edit", &required], &["mod", "tidy"], &["build"]]
    {
        let mut command = go(arguments)?;
        command
            .current_dir(&project)
            .env("GOPRIVATE", "queen.invalid")
            .env("GOFLAGS", "-modcacherw");
        // The cache would keep its clone of the repository of an earlier run.
        command.env("GOMODCACHE", base.join("modules")).env("GIT_CONFIG_COUNT", "1");
        command.env("GIT_CONFIG_KEY_0", format!("url.file://{}.insteadOf", repository.display()));
        must(command.env("GIT_CONFIG_VALUE_0", format!("https://{REPOSITORY}")), LIMIT)?;
    }
    Ok(project.join("flights"))
}

/// Each line has an aircraft and the number of a flight. A flight may be repeated, but none may be skipped or overtaken.
fn check_order(handled: &str, count: usize) -> Result<()> {
    let mut aircraft = BTreeMap::<String, Vec<u64>>::new();
    for line in handled.lines() {
        let row: Value = serde_json::from_str(line)?;
        let number = row.get(1).and_then(Value::as_u64).context("no number")?;
        aircraft.entry(row.get(0).context("no aircraft")?.to_string()).or_default().push(number);
    }
    aircraft.values_mut().for_each(Vec::dedup);
    let is_ordered = aircraft.values().all(|numbers| numbers.is_sorted());
    let total: usize = aircraft.values().map(Vec::len).sum();
    ensure!(is_ordered && total == count, "{total} of {count} flights; in order: {is_ordered}");
    Ok(())
}
