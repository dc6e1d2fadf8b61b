//! Upgrades a service of the last release while it runs: first its nodes, one by one, and then its
//! library, with both libraries side by side for a while.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use queen_conformance::broker::ok;
use queen_conformance::driver::{Driver, Library};
use queen_conformance::upgrade::{self as busy, Versions};
use queen_testkit::wait::until;
use serde_json::{Value, json};

use super::scenarios::{leader, urls};
use super::{python, typescript};
use crate::baseline::{self, LAST};
use crate::cluster::Cluster;
use crate::json::{items, text};
use crate::shell::{self, Scratch};
use crate::test::Tally;

/// The number of the recurring job.
const TICK: u64 = 0;
const HOUR: u64 = 3600;

pub(crate) fn run(old: &Path, new: &Path) -> Result<Tally> {
    let released = baseline::source(LAST)?;
    Scratch::keep_on_error("upgrade", |base| upgrade(base, released.path(), old, new))?;
    Ok(Tally::one(true))
}

/// The same with services in Python and TypeScript that are busy, and lose responses.
pub(crate) fn run_busy(old: &Path, new: &Path) -> Result<Tally> {
    let released = baseline::libraries(LAST)?;
    let current = shell::root().join("clients/python");
    let python = |library: &Path| python::driver_in(library, "sync");
    let versions = |name, old: Command, new: Command| Versions {
        old: Library { name, command: old },
        new: Library { name, command: new },
    };
    let libraries = [
        versions("python", python(&released.join("python"))?, python(&current)?),
        versions(
            "typescript",
            typescript::driver_in(&released.join("typescript")),
            typescript::driver_in(&typescript::built()?.0),
        ),
    ];
    Scratch::keep_on_error("busy-upgrade", |base| busy::run(base, old, new, &libraries))?;
    Ok(Tally::one(true))
}

/// Starts the service on the Python library of a source tree.
fn start(tree: &Path, cluster: &Cluster, files: &Path) -> Result<Driver> {
    let mut command = python::test_environment()?.command();
    python::search_first(&mut command, &tree.join("clients/python/src"))?;
    command.arg(shell::root().join("clients/python/tests/upgraded_service.py"));
    Driver::start(&Library { name: "python", command }, &urls(&cluster.addresses()), files)
}

fn call(
    service: &mut Driver,
    op: &str,
    (job, tenant): (u64, &str),
    delay: Option<u64>,
) -> Result<Value> {
    let done = service.call(json!({"op": op, "job": job, "tenant": tenant, "delay": delay}))?;
    Ok(done.get("value").cloned().unwrap_or_default())
}

fn find_result(service: &mut Driver, job: (u64, &str)) -> Result<()> {
    let value = call(service, "result", job, None)?;
    ensure!(value == job.0, "the result of {job:?} is {value}");
    Ok(())
}

/// The number and the ID of each job that the services have started.
fn starts(services: &mut [Driver; 2]) -> Result<Vec<(u64, String)>> {
    services.iter_mut().try_for_each(Driver::read)?;
    let events = services.iter().flat_map(|service| service.of("start"));
    Ok(events.filter_map(|it| Some((it.get("n")?.as_u64()?, text(it, "/id").to_owned()))).collect())
}

fn wait_for_ticks(services: &mut [Driver; 2]) -> Result<()> {
    let mut ticks = || anyhow::Ok(starts(services)?.iter().filter(|it| it.0 == TICK).count());
    let before = ticks()?;
    until("two more occurrences", || Ok(ticks()? >= before + 2))
}

fn upgrade(base: &Path, released: &Path, old: &Path, new: &Path) -> Result<()> {
    let mut cluster = Cluster::new(base, old)?;
    cluster.start_all()?;
    let mut first = start(released, &cluster, &base.join("old"))?;
    let key = call(&mut first, "schedule", (TICK, "acme"), None)?;
    let paused = json!({"queue": "work", "key": "paused"});
    ok(&mut leader(&mut cluster)?, "pause", Some(paused.clone()))?;
    call(&mut first, "enqueue", (1, "paused"), None)?;
    call(&mut first, "enqueue", (2, "acme"), Some(HOUR))?;
    call(&mut first, "debounce", (3, "acme"), None)?;
    call(&mut first, "debounce", (100, "globex"), None)?;
    for (at, job) in cluster.all().zip(4..) {
        cluster.stop(at)?;
        new.clone_into(&mut cluster.members().get_mut(at).context("no such member")?.binary);
        cluster.launch(at)?;
        cluster.node(at)?.wait_serving()?;
        call(&mut first, "enqueue", (job, "acme"), None)?;
        find_result(&mut first, (job, "acme"))?;
    }
    let mut broker = leader(&mut cluster)?;
    busy::wait_for_newest_version(&cluster)?;

    let mut services = [first, start(&shell::root(), &cluster, &base.join("new"))?];
    // Each library replaces the other's timers, repeats its IDs, and finds its results.
    for (at, job) in [(1, 7), (0, 8), (1, 9)] {
        let [first, second] = &mut services;
        let (one, other) = if at == 0 { (first, second) } else { (second, first) };
        ensure!(call(one, "schedule", (TICK, "acme"), None)? == key, "the timer key has changed");
        call(one, "debounce", (if job == 9 { 10 } else { 100 }, "globex"), None)?;
        call(one, "enqueue", (job, "acme"), None)?;
        call(other, "enqueue", (job, "acme"), None)?;
        find_result(other, (job, "acme"))?;
        wait_for_ticks(&mut services)?;
    }
    let [first, second] = &mut services;
    first.stop()?;
    call(second, "enqueue", (1, "paused"), None)?;
    call(second, "enqueue", (2, "acme"), Some(HOUR))?;

    ok(&mut broker, "resume", Some(paused))?;
    let timers = ok(&mut broker, "timers/work", None)?;
    ensure!(items(&timers, "/rows").len() == 4, "the timers are {timers}");
    for timer_key in items(&timers, "/rows").iter().map(|it| text(it, "/timerKey")) {
        let op = if key == timer_key { "cancel" } else { "run" };
        ok(
            &mut broker,
            "timers",
            Some(json!([{"op": op, "queue": "work", "timerKey": timer_key}])),
        )?;
    }
    [(1, "paused"), (2, "acme"), (4, "acme")]
        .into_iter()
        .try_for_each(|job| find_result(second, job))?;
    [3, 10].into_iter().try_for_each(|job| second.event("start", job).map(drop))?;
    second.stop()?;

    let (ticks, jobs): (Vec<_>, Vec<_>) =
        starts(&mut services)?.into_iter().partition(|it| it.0 == TICK);
    let mut jobs: Vec<_> = jobs.into_iter().map(|it| it.0).collect();
    jobs.sort_unstable();
    ensure!(jobs.iter().copied().eq(1..=10), "these jobs ran: {jobs:?}");
    let times: BTreeSet<_> = ticks.iter().filter_map(|it| Some(it.1.rsplit_once('@')?.1)).collect();
    ensure!(times.len() == ticks.len(), "an occurrence ran twice: {ticks:?}");
    cluster.stop_all()
}
