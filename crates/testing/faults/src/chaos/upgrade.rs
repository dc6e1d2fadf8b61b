//! Upgrades of a cluster from a released build, under the load and the rules of `chaos`.
//!
//! In a rolling upgrade every mix of builds serves for a while: each build leads followers of the
//! other and sends one of them a snapshot.

mod full_stop;
mod standby;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use queen_testkit::cluster::{Cluster, MEMBERS};
use queen_testkit::scratch::Scratch;
use queen_testkit::tally::Tally;
use serde_json::Value;

use super::load::{self, Load, Shared};
use super::{SHOWN_MAX, three};

/// Entries that the cluster commits in each stage.
const STAGE_ENTRIES: u64 = 300;
/// Leader restarts before the attempt to elect a certain member is given up.
const ELECTIONS_MAX: usize = 30;
const REQUEST_LIMIT: Duration = Duration::from_secs(10);
/// The load pauses for a member that takes longer to catch up. On a busy host, installing a snapshot outlasts the
/// short hold of the log in [`SETTINGS`], so the member would need one snapshot after another.
const CATCH_UP: Duration = Duration::from_secs(15);
/// Files roll and entries are purged within seconds.
const SETTINGS: [(&str, &str); 4] = [
    ("QUEEN_RAFT_SEGMENT_BYTES", "262144"),
    ("QUEEN_RAFT_DURABLE_EVERY_MS", "200"),
    ("QUEEN_RAFT_LOG_KEEP", "512"),
    ("QUEEN_RAFT_PURGE_HOLD_S", "2"),
];

/// How a cluster gets from the old build to the new one.
#[derive(Clone, Copy, Debug)]
pub enum Way {
    /// Node by node, from the previous release.
    Rolling,
    /// From an older release, beside which a new node must refuse to run.
    FullStop,
}

/// Upgrades a cluster from `old` to `new`. After a failure its directories and logs are kept.
pub fn run(way: Way, old: &Path, new: &Path, seed: u64) -> anyhow::Result<Tally> {
    Scratch::keep_on_error("upgrade", |base| run_in(base, way, old, new, seed))
        .with_context(|| format!("the upgrade failed with seed {seed}"))?;
    Ok(Tally::one(true))
}

fn run_in(base: &Path, way: Way, old: &Path, new: &Path, seed: u64) -> anyhow::Result<()> {
    let mut cluster = Cluster::new(base, old)?;
    cluster.set_all(&SETTINGS);
    cluster.start_all()?;
    let old_version = raft_field(&cluster, 0, "kinds")?;
    let shared = Arc::new(Shared::new(cluster.addresses(), load::CONSUMERS));
    load::configure(&shared)?;
    let load = Load::start(&shared, seed);
    let rolled = match way {
        Way::Rolling => roll(&mut cluster, &shared, old, new),
        Way::FullStop => full_stop::run(&mut cluster, &shared, old, new),
    };
    shared.is_calm.store(true, Ordering::SeqCst);
    let settled = rolled.and_then(|()| three::settle(&mut cluster, &shared));
    shared.is_over.store(true, Ordering::SeqCst);
    let observed = load.join()?;
    settled?;

    let logs = three::read_everywhere(&mut cluster, &shared)?;
    let verdict = load::judge(&shared, &observed, &logs.first)?;
    let mut violations = [verdict.violations, logs.differences].concat();
    println!(
        "acknowledged pushes {}, deliveries {}, violations {}, seed {seed}",
        verdict.acknowledged,
        verdict.deliveries,
        violations.len()
    );
    violations.truncate(SHOWN_MAX);
    ensure!(violations.is_empty(), "{}", violations.join("\n"));
    ensure!(verdict.acknowledged > 0, "no push was acknowledged");
    three::compare_rows(cluster, new)?;
    // The first release has no standbys.
    if matches!(way, Way::FullStop) && old_version > 6 {
        standby::run(base, old, new).context("a source and its standby")?;
    }
    Ok(())
}

fn roll(cluster: &mut Cluster, load: &Shared, old: &Path, new: &Path) -> anyhow::Result<()> {
    let last = cluster.leader()?;
    let (first, second) = ((last + 1) % MEMBERS, (last + 2) % MEMBERS);
    let version = raft_field(cluster, last, "kinds")?;
    stage(cluster, load, "old build", last, version)?;

    restart(cluster, load, first, new)?;
    stage(cluster, load, "old leader, one new follower", last, version)?;
    stage(cluster, load, "new leader, two old followers", first, version)?;
    fall_behind(cluster, load, second)?;
    stage(cluster, load, "snapshot from a new leader to an old follower", first, version)?;

    restart(cluster, load, first, old)?;
    stage(cluster, load, "rolled back to the old build", last, version)?;

    restart(cluster, load, first, new)?;
    restart(cluster, load, second, new)?;
    stage(cluster, load, "old leader, two new followers", last, version)?;
    fall_behind(cluster, load, second)?;
    stage(cluster, load, "snapshot from an old leader to a new follower", last, version)?;

    cluster.stop(last)?;
    let leader = cluster.leader()?;
    commit_entries(cluster, load, leader)?;
    check_version(cluster, version).context("while the last old member is down")?;
    restart(cluster, load, last, old)?;
    stage(cluster, load, "new leader, one old follower", leader, version)?;

    restart(cluster, load, last, new)?;
    let newest = raft_field(cluster, last, "kinds")?;
    cluster.wait("the new cluster version", |cluster| check_version(cluster, newest).is_ok())?;
    stage(cluster, load, "new build", leader, newest)
}

/// Lets the cluster work under `leader`, then checks the digests and the cluster version.
fn stage(
    cluster: &mut Cluster,
    load: &Shared,
    name: &str,
    leader: usize,
    version: u64,
) -> anyhow::Result<()> {
    lead(cluster, load, leader)
        .and_then(|()| cluster.check_digests())
        .and_then(|()| check_version(cluster, version))
        .with_context(|| format!("stage \"{name}\""))?;
    println!("{name}: digests agree, cluster version {version}");
    Ok(())
}

/// Restarts leaders until `wanted` has led for the length of a stage.
fn lead(cluster: &mut Cluster, load: &Shared, wanted: usize) -> anyhow::Result<()> {
    for _ in 0..ELECTIONS_MAX {
        let leader = cluster.leader()?;
        if leader == wanted {
            let term = cluster.health(leader)?.term;
            commit_entries(cluster, load, leader)?;
            if cluster.health(leader)?.term == term {
                return Ok(());
            }
        } else {
            // With the third member behind, only the wanted one can win.
            let third = (0..MEMBERS).find(|at| *at != leader && *at != wanted);
            let third = third.context("no third member")?;
            cluster.stop(third)?;
            let commit = cluster.health(leader)?.commit;
            wait_applied(cluster, load, commit + 10)?;
            cluster.stop(leader)?;
            cluster.launch(third)?;
            cluster.leader()?;
            cluster.launch(leader)?;
            wait_applied(cluster, load, commit + 10)?;
        }
    }
    bail!("node {} does not become and stay the leader", wanted + 1)
}

fn restart(cluster: &mut Cluster, load: &Shared, at: usize, binary: &Path) -> anyhow::Result<()> {
    cluster.stop(at)?;
    set_binary(cluster, at, binary)?;
    cluster.launch(at)?;
    catch_up(cluster, load)
}

fn set_binary(cluster: &mut Cluster, at: usize, binary: &Path) -> anyhow::Result<()> {
    binary.clone_into(&mut cluster.members().get_mut(at).context("no such member")?.binary);
    Ok(())
}

/// Keeps a follower down until the leader has purged entries that it lacks, so that it needs a snapshot.
fn fall_behind(cluster: &mut Cluster, load: &Shared, at: usize) -> anyhow::Result<()> {
    cluster.stop(at)?;
    let leader = cluster.leader()?;
    let missed = cluster.health(leader)?.commit + 100;
    let options = cluster.options(leader)?.clone();
    cluster.wait("a purge past the stopped member", |_| {
        options.purged().is_ok_and(|it| it > missed)
    })?;
    cluster.launch(at)?;
    catch_up(cluster, load)
}

fn catch_up(cluster: &mut Cluster, load: &Shared) -> anyhow::Result<()> {
    let leader = cluster.leader()?;
    wait_applied(cluster, load, cluster.health(leader)?.commit)
}

fn commit_entries(cluster: &mut Cluster, load: &Shared, leader: usize) -> anyhow::Result<()> {
    wait_applied(cluster, load, cluster.health(leader)?.commit + STAGE_ENTRIES)
}

fn wait_applied(cluster: &mut Cluster, load: &Shared, index: u64) -> anyhow::Result<()> {
    let started = Instant::now();
    let waited = cluster.wait(&format!("entry {index} on every running member"), |cluster| {
        let has_entry =
            |at| cluster.health(at).is_ok_and(|it| it.is_serving && it.applied >= index);
        load.set_paused(started.elapsed() > CATCH_UP && cluster.running().any(has_entry));
        cluster.running().all(has_entry)
    });
    load.set_paused(false);
    waited
}

fn check_version(cluster: &Cluster, expected: u64) -> anyhow::Result<()> {
    for at in cluster.running() {
        let found = raft_field(cluster, at, "clusterVersion")?;
        ensure!(found == expected, "node {} has cluster version {found}, not {expected}", at + 1);
    }
    Ok(())
}

fn raft_field(cluster: &Cluster, at: usize, name: &str) -> anyhow::Result<u64> {
    let health = cluster.options(at)?.ask("GET", "/health", &Value::Null, REQUEST_LIMIT)?.json();
    let field = health.pointer(&format!("/raft/{name}")).and_then(Value::as_u64);
    field.with_context(|| format!("no {name} in {health}"))
}
