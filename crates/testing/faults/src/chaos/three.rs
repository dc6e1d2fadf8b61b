//! Three real nodes that are one broker, and everything that can happen to them.
//!
//! Each runs in a network namespace of its own. A run without network faults can also use loopback.
//! The load and the rules are those of one node; its clients go to another member when one does not answer.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use queen_device::Device;
use queen_testkit::cluster::{Cluster, MEMBERS};
use queen_testkit::history::{Delivered, Verdict};
use queen_testkit::network::Network;
use queen_testkit::process::must;
use queen_testkit::rng::Rng;
use queen_testkit::scratch::Scratch;
use queen_testkit::tally::Tally;
use queen_testkit::wait::pause;
use rustix::process::Signal;

use super::load::{self, Load, Shared};
use super::nemesis::{Kind, Nemesis};
use super::{ChaosOptions, SHOWN_MAX, pick, stalls};

/// After this time a leader does not take a member for one that answers.
const SILENT: Duration = Duration::from_millis(1_500);
/// How often the lead is given up until a certain member has it.
const TURNS_MAX: usize = 30;
/// Which files a node's logs have is its own business.
const OWN_ROW: &str = "meta row=logs ";
/// Begins the last line of a dump.
const ROWS_END: &str = "\nrows: meta ";
const DUMP_LIMIT: Duration = Duration::from_mins(2);

/// Runs it; counts one for violations, one for crashes, and one for stalls that nothing explains.
pub(super) fn run(binary: &Path, options: &ChaosOptions) -> Result<Tally> {
    println!("chaos: three nodes, seed {}, {} s", options.seed, options.seconds);
    let network = Network::new(MEMBERS)
        .inspect_err(|reason| println!("cannot create network namespaces: {reason:#}"))
        .ok();
    match &network {
        Some(inside) => inside.hub().run(|| run_in(binary, options, network.as_ref()))?,
        None => run_in(binary, options, None),
    }
}

#[expect(clippy::too_many_lines, reason = "the phases of one run")]
fn run_in(binary: &Path, options: &ChaosOptions, network: Option<&Network>) -> Result<Tally> {
    let mut scratch = Scratch::new("chaos")?;
    let mut rng = Rng::new(options.seed);
    let mut cluster = match network {
        Some(network) => network.cluster(scratch.path(), binary)?,
        None => Cluster::new(scratch.path(), binary)?,
    };
    tune(&mut cluster, &mut rng);
    let tenants = place_tenants(&mut cluster, options.groups);
    let kinds = kinds(options, network)?;
    let needs_power =
        kinds.iter().any(|kind| matches!(kind, Kind::Power | Kind::PowerAll | Kind::Behind));
    let mut disks = Vec::new();
    if options.has_power_cuts && needs_power {
        println!("power cuts on {}", options.file_system.name());
        for at in 0..MEMBERS {
            let home = scratch.path().join(format!("node{}", at + 1));
            let disk = Device::new(&home, options.file_system)?;
            cluster.move_data(at, disk.root().join("data"));
            disks.push(disk);
        }
    }
    cluster.start_all()?;
    let shared = Arc::new(Shared::new(cluster.addresses(), load::CONSUMERS));
    let mut each: Vec<_> = tenants.into_iter().map(|id| Arc::new(shared.for_tenant(id))).collect();
    if each.is_empty() {
        each.push(Arc::clone(&shared));
    }
    each.iter().try_for_each(|shared| load::configure(shared))?;
    let loads: Vec<Load> =
        each.iter().zip(0..).map(|(shared, at)| Load::start(shared, options.seed ^ at)).collect();
    let mut nemesis = Nemesis {
        cluster: &mut cluster,
        network,
        disks,
        shared: &shared,
        rng: rng.clone(),
        faults: Vec::new(),
    };
    let until = Instant::now() + Duration::from_secs(options.seconds);
    let disturbed = disturb(&mut nemesis, &kinds, until);
    let calm_at = shared.now();
    for shared in &each {
        shared.is_calm.store(true, Ordering::SeqCst);
    }
    let settled =
        disturbed.and_then(|()| each.iter().try_for_each(|shared| settle(nemesis.cluster, shared)));
    for shared in &each {
        shared.is_over.store(true, Ordering::SeqCst);
    }
    let results = loads.into_iter().map(Load::join).collect::<Result<Vec<_>>>()?;
    let Nemesis { faults, disks, .. } = nemesis;
    let snapshots = cluster.snapshot_restarts;
    let judged = settled.and_then(|()| {
        let mut all = Verdict::default();
        for (shared, observed) in each.iter().zip(&results) {
            let read = if options.groups > 1 { read_after_transfers } else { read_everywhere };
            let log = read(&mut cluster, shared)?;
            let verdict = load::judge(shared, observed, &log.first)?;
            all.violations.extend(verdict.violations);
            all.violations.extend(log.differences);
            all.acknowledged += verdict.acknowledged;
            all.given_up += verdict.given_up;
            all.duplicates += verdict.duplicates;
            all.deliveries += verdict.deliveries;
        }
        compare_rows(cluster, binary)?;
        Ok(all)
    });
    let counts = faults.iter().fold(BTreeMap::<_, u64>::new(), |mut counts, fault| {
        *counts.entry(&fault.name).or_default() += 1;
        counts
    });
    let counts: Vec<String> =
        counts.iter().map(|(name, count)| format!("{name} {count}")).collect();
    println!("faults: {}, snapshots loaded {snapshots}", counts.join(", "));
    let verdict = match judged {
        Ok(judged) => judged,
        Err(reason) => {
            scratch.keep();
            println!("{reason:#}\nthe data is kept in {}", scratch.path().display());
            println!("crashes 1, seed {}", options.seed);
            return Ok(Tally::one(false));
        }
    };
    let stalls: Vec<_> = results
        .iter()
        .flat_map(|(histories, _)| stalls::find(histories, &faults, calm_at))
        .collect();
    for stall in &stalls {
        println!("stall: {stall}");
    }
    let unexplained = stalls.iter().filter(|stall| stall.by.is_empty()).count();
    report(&verdict, stalls.len(), unexplained, options);
    if !verdict.violations.is_empty() {
        scratch.keep();
        println!("the data is kept in {}", scratch.path().display());
    }
    drop(disks);
    ensure!(
        verdict.acknowledged as u64 >= 5 * options.seconds,
        "not judged: only {} pushes were acknowledged",
        verdict.acknowledged
    );
    let mut tally = Tally::one(verdict.violations.is_empty());
    tally.add(Tally::one(unexplained == 0));
    Ok(tally)
}

/// Pins one tenant to each of several groups. All use the same queue names and IDs.
fn place_tenants(cluster: &mut Cluster, groups: u16) -> Vec<String> {
    if groups == 1 {
        return Vec::new();
    }
    let tenants: Vec<_> =
        (0..groups).map(|at| format!("aaaaaaaa-0000-4000-8000-{at:012}")).collect();
    let pins: Vec<_> = tenants.iter().zip(0..groups).map(|(id, at)| format!("{id}={at}")).collect();
    cluster.set("QUEEN_RAFT_GROUPS", &groups.to_string());
    cluster.set("QUEEN_TENANT_GROUPS", &pins.join(","));
    cluster.set("QUEEN_TENANCY_HEADER", "true");
    cluster.set("QUEEN_KV_TRUSTED_PROXY", "true");
    tenants
}

fn report(verdict: &Verdict, stalls: usize, unexplained: usize, options: &ChaosOptions) {
    for violation in verdict.violations.iter().take(SHOWN_MAX) {
        println!("VIOLATION {violation}");
    }
    println!(
        "acknowledged pushes {}, given up {}, duplicates {}, deliveries {}, crashes 0, stalls {stalls}, of them \
         unexplained {unexplained}, violations {}, seed {}",
        verdict.acknowledged,
        verdict.given_up,
        verdict.duplicates,
        verdict.deliveries,
        verdict.violations.len(),
        options.seed
    );
}

/// The requested faults. It is an error if this machine cannot inject one of them.
fn kinds(options: &ChaosOptions, network: Option<&Network>) -> Result<Vec<Kind>> {
    let all = Kind::value_variants().iter().copied();
    let names: Vec<String> = all.clone().map(Kind::name).collect();
    if let Some(unknown) = options.only.iter().find(|name| !names.contains(name)) {
        bail!("there is no fault {unknown:?}; there are {}", names.join(", "));
    }
    let lacks_disks =
        |kind| matches!(kind, Kind::Power | Kind::PowerAll) && !options.has_power_cuts;
    let is_wanted = |kind: &Kind| {
        if options.only.is_empty() {
            !lacks_disks(*kind)
        } else {
            options.only.contains(&kind.name())
        }
    };
    let has_strace =
        || Command::new("strace").arg("-V").output().is_ok_and(|done| done.status.success());
    let unmet = |kind: &Kind| {
        let need = match kind {
            Kind::Cut | Kind::CutOneWay if network.is_none() => "root, unshare and ip",
            Kind::Deaf if !network.is_some_and(Network::can_deafen) => "root and iptables",
            Kind::SlowDisk if !has_strace() => "strace",
            _ if lacks_disks(*kind) => "--power",
            _ => return None,
        };
        Some(format!("the fault {} needs {need}", kind.name()))
    };
    let kinds: Vec<Kind> = all.filter(is_wanted).collect();
    let unmet: Vec<String> = kinds.iter().filter_map(unmet).collect();
    ensure!(unmet.is_empty(), "{}; --only selects other faults", unmet.join("; "));
    Ok(kinds)
}

/// Settings that make the interesting moments frequent.
fn tune(cluster: &mut Cluster, rng: &mut Rng) {
    let mut set = |name: &str, values: &[&str]| cluster.set(name, pick(rng, values));
    set("QUEEN_RAFT_SEGMENT_BYTES", &["65536", "262144", "1048576"]);
    set("QUEEN_RAFT_DURABLE_EVERY_MS", &["20", "100", "500", "1000"]);
    set("QUEEN_RAFT_QLOG_PREALLOC_KB", &["0", "64", "1024"]);
    set("QUEEN_QLOG_PRECREATE", &["true", "false"]);
    set("QUEEN_RAFT_LOG_KEEP", &["8", "256", "4096"]);
    set("QUEEN_RAFT_PURGE_HOLD_S", &["1", "600"]);
    set("QUEEN_RAFT_LOG_CACHE_MB", &["1", "512"]);
}

/// Strikes until the time is over: every kind once in an order of its own, then again in another.
fn disturb(nemesis: &mut Nemesis<'_>, kinds: &[Kind], until: Instant) -> Result<()> {
    let mut order: Vec<Kind> = Vec::new();
    while Instant::now() < until {
        if order.is_empty() {
            order = kinds.to_vec();
            for last in (1..order.len()).rev() {
                order.swap(last, nemesis.rng.index(last + 1));
            }
        }
        nemesis.rest(200, 2_000)?;
        if let Some(kind) = order.pop() {
            nemesis.strike(kind)?;
        }
    }
    nemesis.heal()
}

/// Lets the pushers finish and the consumers drain.
pub(super) fn settle(cluster: &mut Cluster, shared: &Shared) -> Result<()> {
    cluster.wait("the load to settle", |_| shared.is_settled()).with_context(|| shared.state())
}

/// The log as members hold it.
pub(super) struct Logs {
    pub(super) first: Vec<(u64, Delivered)>,
    pub(super) differences: Vec<String>,
}

/// Reads the whole log of every member: a member that leads reads its own files.
pub(super) fn read_everywhere(cluster: &mut Cluster, shared: &Shared) -> Result<Logs> {
    let mut logs: Vec<Option<Vec<(u64, Delivered)>>> = vec![None; MEMBERS];
    for _ in 0..TURNS_MAX {
        cluster.wait_equal()?;
        let leader = cluster.leader()?;
        if let Some(place) = logs.get_mut(leader).filter(|log| log.is_none()) {
            let mut log = load::read_all(shared, &format!("audit-{leader}"))?;
            log.sort_by_key(|(partition, message)| (*partition, message.offset));
            *place = Some(log);
        }
        let Some(wanted) = logs.iter().position(Option::is_none) else { break };
        // Who does not answer is not handed the lead.
        let other = (0..MEMBERS).find(|at| *at != leader && *at != wanted).context("no third")?;
        cluster.signal(other, Signal::STOP)?;
        pause(SILENT);
        cluster.stop(leader)?;
        cluster.signal(other, Signal::CONT)?;
        cluster.launch(leader)?;
    }
    compare_logs(logs)
}

/// The same with several Raft groups, whose leaders a restart would not bring to one member.
fn read_after_transfers(cluster: &mut Cluster, shared: &Shared) -> Result<Logs> {
    let mut logs = Vec::new();
    for at in 0..MEMBERS {
        cluster.transfer_leader(at)?;
        cluster.wait_equal()?;
        let mut log = load::read_all(shared, &format!("audit-{at}"))?;
        log.sort_by_key(|(partition, message)| (*partition, message.offset));
        logs.push(Some(log));
    }
    compare_logs(logs)
}

fn compare_logs(logs: Vec<Option<Vec<(u64, Delivered)>>>) -> Result<Logs> {
    let mut logs = logs.into_iter().enumerate();
    let (_, first) = logs.next().context("no members")?;
    let first = first.context("node 1 never led")?;
    let mut differences = Vec::new();
    for (at, log) in logs {
        let log = log.with_context(|| format!("node {} never led", at + 1))?;
        let same = first.iter().zip(&log).take_while(|(one, other)| one == other).count();
        if same < first.len().max(log.len()) {
            let (one, other) = (first.get(same), log.get(same));
            differences.push(format!("nodes 1 and {} differ: {one:?}, {other:?}", at + 1));
        }
    }
    Ok(Logs { first, differences })
}

/// Stops all members and compares what their checkpoints hold, row by row, after `queen doctor` read every byte.
pub(super) fn compare_rows(mut cluster: Cluster, binary: &Path) -> Result<()> {
    cluster.wait_equal()?;
    cluster.stop_all()?;
    let mut first: Option<String> = None;
    for at in 0..MEMBERS {
        let directory = cluster.options(at)?.directory.clone();
        must(Command::new(binary).arg("doctor").arg(&directory), DUMP_LIMIT)?;
        let groups = (1..).map(|group| directory.join(format!("groups/g{group}")));
        let mut rows = String::new();
        for directory in [directory.clone()].into_iter().chain(groups.take_while(|it| it.exists()))
        {
            let dump =
                must(Command::new(binary).args(["store", "dump"]).arg(&directory), DUMP_LIMIT)?;
            ensure!(dump.contains(ROWS_END), "{}: the dump has no end", directory.display());
            rows.push_str(&dump);
        }
        rows = rows.lines().filter(|row| !row.starts_with(OWN_ROW)).collect::<Vec<_>>().join("\n");
        match &first {
            None => first = Some(rows),
            Some(first) => {
                let other = first.lines().zip(rows.lines()).find(|(one, other)| one != other);
                ensure!(*first == rows, "the rows of nodes 1 and {} differ: {other:?}", at + 1);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_that_cannot_be_injected_fails_the_run() {
        let without_network = |only: &[&str]| {
            let only = only.iter().map(ToString::to_string).collect();
            kinds(&ChaosOptions { only, has_power_cuts: false, ..ChaosOptions::default() }, None)
        };
        let error = without_network(&[]).unwrap_err().to_string();
        assert!(
            error.contains("deaf needs root and iptables") && !error.contains("power"),
            "{error}"
        );
        assert!(without_network(&["kill", "power"]).unwrap_err().to_string().contains("--power"));
        assert_eq!(without_network(&["kill"]).unwrap(), [Kind::Kill]);
    }
}
