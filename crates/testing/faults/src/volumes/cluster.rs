//! Three nodes on small volumes: snapshots near the disk limit, and the move to larger volumes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use queen_testkit::cluster::Cluster;
use queen_testkit::process::{Done, capture};
use queen_testkit::proxy::Proxy;
use queen_testkit::wait::{LIMIT, retry, until};

use super::ledger::Ledger;
use super::rig::{Kind, MIB, Volume};

/// Takes a scratch directory and the broker.
pub(super) type Case = fn(&Path, &Path) -> Result<String>;

pub(super) const SNAPSHOT_CASES: [(&str, Case); 4] = [
    ("slow snapshot", slow_snapshot),
    ("snapshot given up", snapshot_given_up),
    ("member without room", member_without_room),
    ("overflowed member", overflowed_member),
];

const SMALL_BYTES: u64 = 32 * MIB;
const LARGE_BYTES: u64 = 128 * MIB;
const COMMAND_LIMIT: Duration = Duration::from_mins(4);
/// Makes the nodes purge even a small log.
const SHORT_LOG: (&str, &str) = ("QUEEN_RAFT_LOG_KEEP", "8");

struct Site {
    cluster: Cluster,
    /// The three small ones come first.
    volumes: Vec<Volume>,
    base: PathBuf,
    binary: PathBuf,
}

impl Site {
    fn start(
        base: &Path,
        binary: &Path,
        kind: Kind,
        settings: &[(&str, &str)],
    ) -> Result<(Self, Ledger)> {
        let mut cluster = Cluster::new(base, binary)?;
        // The test kit turns the default disk limit off.
        cluster.set("QUEEN_RAFT_DISK_HIGH_PCT", "85");
        cluster.set_all(settings);
        let ledger = Ledger::new(cluster.addresses());
        let mut site =
            Self { cluster, volumes: Vec::new(), base: base.to_owned(), binary: binary.to_owned() };
        site.cluster.all().try_for_each(|node| site.mount(node, kind, SMALL_BYTES))?;
        site.cluster.start_all()?;
        Ok((site, ledger))
    }

    fn mount(&mut self, node: usize, kind: Kind, bytes: u64) -> Result<()> {
        let base = self.base.join(format!("disk{}", self.volumes.len()));
        fs::create_dir(&base)?;
        let volume = Volume::mount(&base, kind, bytes)?;
        self.cluster.move_data(node, volume.data());
        self.volumes.push(volume);
        Ok(())
    }

    fn start_on_large_volume(&mut self, node: usize) -> Result<()> {
        self.mount(node, Kind::Ext4, LARGE_BYTES)?;
        self.cluster.launch_with(node, &[("QUEEN_RAFT_JOIN", "true")])
    }

    /// Replaces a follower behind a slow link, until its snapshot is being sent. Returns the link,
    /// and the command that continues the replacement.
    fn begin_slow_replacement(&mut self, leader: usize) -> Result<(Proxy, String)> {
        let node = (leader + 1) % 3;
        let mut proxy = Proxy::slow(Duration::ZERO, Duration::ZERO, Some(2.0));
        let raft =
            proxy.listen(*self.cluster.raft_addresses().get(node).context("no such node")?)?;
        let http = self.cluster.options(node)?.address;
        let url = self.cluster.options(leader)?.url();
        self.cluster.stop(node)?;
        self.start_on_large_volume(node)?;
        let id = node + 1;
        let replace =
            format!("queen cluster replace {id} --raft {raft} --http {http} --url {url} --yes");
        until("the transfer runs", || {
            self.run(&format!("{replace} --timeout 2s"))?;
            Ok(self.cluster.node(leader)?.log().contains("snapshot: sending"))
        })?;
        Ok((proxy, replace))
    }

    fn small_volume(&self, node: usize) -> Result<&Volume> {
        self.volumes.get(node).context("no such node")
    }

    fn fill_to(&self, ledger: &mut Ledger, percent: u64) -> Result<()> {
        while self.small_volume(0)?.percent()? < percent {
            ensure!(ledger.push()?, "507 below {percent}%");
        }
        Ok(())
    }

    /// Runs a `queen` command line, and meanwhile restarts a node that exits to load a snapshot.
    fn run(&mut self, line: &str) -> Result<Done> {
        let mut command = Command::new(&self.binary);
        command.args(line.split_whitespace().skip(1));
        let running = std::thread::spawn(move || capture(&mut command, COMMAND_LIMIT));
        self.cluster.wait_for(line, 2 * COMMAND_LIMIT, |_| running.is_finished().then_some(()))?;
        running.join().ok().context("the command's thread panicked")?
    }

    fn must(&mut self, line: &str) -> Result<String> {
        let done = self.run(line)?;
        ensure!(done.status.success(), "{line}\n{}", done.text);
        Ok(done.text)
    }

    fn finish(mut self, mut ledger: Ledger, snapshots: u64) -> Result<String> {
        self.cluster.wait_equal()?;
        let loaded = self.cluster.snapshot_restarts;
        ensure!(loaded == snapshots, "{loaded} snapshots were loaded instead of {snapshots}");
        let summary = ledger.audit()?;
        self.cluster.check_digests()?;
        self.cluster.stop_all()?;
        Ok(summary)
    }
}

/// Follows the guide, with its commands and the default settings.
pub(super) fn move_to_larger_volumes(
    base: &Path,
    binary: &Path,
    commands: &[&str],
) -> Result<String> {
    let [wait, check, replace] = *commands else {
        bail!("the guide no longer has three commands");
    };
    let (mut site, mut ledger) = Site::start(base, binary, Kind::Ext4, &[])?;
    while ledger.refused < 30 {
        ledger.push()?;
    }
    let leader = site.cluster.leader()?;
    let percent = site.small_volume(leader)?.percent()?;
    ledger.during(|| {
        for step in 1..=3 {
            let node = (leader + step) % 3;
            let other = site.cluster.options((node + 1) % 3)?.url();
            let adapt = |line: &str| {
                line.replace(" 3 ", &format!(" {} ", node + 1))
                    .replace("http://10.0.0.11:6632", &other)
            };
            if step == 1 {
                site.must(&adapt(wait))?;
            }
            // The last node may have run out of space, and so may not stop cleanly.
            let is_last = step == 3;
            if !is_last {
                let said = site.must(&adapt(check))?;
                ensure!(!said.contains("warning"), "{said}");
            }
            match site.cluster.stop(node) {
                Err(error) if is_last => println!("the last small node: {error:#}"),
                stopped => stopped?,
            }
            site.start_on_large_volume(node)?;
            site.must(&format!("{} --timeout 2m", adapt(replace)))?;
            if is_last {
                site.must(&adapt(wait))?;
            }
        }
        Ok(())
    })?;
    for _ in site.cluster.all() {
        ensure!(ledger.push()?, "507 on the larger volumes");
    }
    Ok(format!("from {percent}% full; {}", site.finish(ledger, 3)?))
}

/// The transfer takes longer than a member may stall, and the leader fills up meanwhile.
fn slow_snapshot(base: &Path, binary: &Path) -> Result<String> {
    let (mut site, mut ledger) = Site::start(base, binary, Kind::Tmpfs, &[SHORT_LOG])?;
    site.fill_to(&mut ledger, 70)?;
    let leader = site.cluster.leader()?;
    let (_proxy, replace) = site.begin_slow_replacement(leader)?;
    // On a busy host, the load alone would not reach the limit in time.
    site.small_volume(leader)?.fill_to(84)?;
    ledger.during(|| {
        let said = site.must(&format!("{replace} --timeout 3m"))?;
        let log = site.cluster.node(leader)?.log();
        ensure!(!log.contains("makes no progress"), "the transfer was taken for a stall\n{said}");
        ensure!(said.contains("receiving a snapshot ("), "no progress was shown\n{said}");
        Ok(())
    })?;
    site.finish(ledger, 1)
}

/// Another program fills the leader's volume during a transfer.
fn snapshot_given_up(base: &Path, binary: &Path) -> Result<String> {
    let (mut site, mut ledger) = Site::start(base, binary, Kind::Tmpfs, &[SHORT_LOG])?;
    site.fill_to(&mut ledger, 30)?;
    let leader = site.cluster.leader()?;
    let options = site.cluster.options(leader)?.clone();
    until("the log is purged", || Ok(options.purged()? > 0))?;
    let (_proxy, replace) = site.begin_slow_replacement(leader)?;
    site.small_volume(leader)?.fill_to(98)?;
    until("the leader gives it up", || {
        let log = site.cluster.node(leader)?.log();
        Ok(log.contains("will be retried: the leader's disk has only the reserve"))
    })?;
    until("its files are gone", || Ok(!options.directory.join("backup.staging").exists()))?;
    let other = (leader + 2) % 3 + 1;
    let said = site.must(&format!("queen cluster replace {other} --url {}", options.url()))?;
    ensure!(said.contains("MiB to send a snapshot"), "the guide's check gave no warning\n{said}");
    site.small_volume(leader)?.resize(LARGE_BYTES)?;
    site.must(&replace)?;
    site.finish(ledger, 1)
}

/// The others purge their logs as if it were dead, and it catches up once it has room.
fn member_without_room(base: &Path, binary: &Path) -> Result<String> {
    let (mut site, mut ledger) =
        Site::start(base, binary, Kind::Tmpfs, &[SHORT_LOG, ("QUEEN_RAFT_MEMBER_HOLD_S", "10")])?;
    site.fill_to(&mut ledger, 55)?;
    let leader = site.cluster.leader()?;
    let node = (leader + 1) % 3;
    let options = site.cluster.options(leader)?.clone();
    let mut purge_more = |what: &str| {
        let applied = options.health()?.applied;
        for _ in 0..20 {
            ensure!(ledger.push()?, "507 at 55% full");
        }
        until(what, || Ok(options.purged()? > applied))
    };
    site.cluster.stop(node)?;
    purge_more("the leader purges without the member")?;
    site.cluster.launch(node)?;
    let refusals = |cluster: &Cluster| {
        cluster.get(node).map_or(0, |it| it.log().matches("snapshot: rejected").count())
    };
    site.cluster
        .wait_for("three refused snapshots", LIMIT, |it| (refusals(it) >= 3).then_some(()))?;
    let copies = site.cluster.node(leader)?.log().matches("backup staged").count();
    purge_more("the leader purges although the member has returned")?;
    ensure!(copies < 3, "the leader has copied its store for every attempt");
    let status = format!("queen cluster status --url {}", options.url());
    retry(|| {
        let shown = site.run(&status)?.text;
        ensure!(shown.contains("its volume lacks"), "the missing space is not shown\n{shown}");
        Ok(())
    })?;
    site.small_volume(node)?.resize(LARGE_BYTES)?;
    site.finish(ledger, 1)
}

/// The smallest member runs out of space, the queue is deleted, and the printed advice is followed.
fn overflowed_member(base: &Path, binary: &Path) -> Result<String> {
    let (mut site, mut ledger) =
        Site::start(base, binary, Kind::Tmpfs, &[SHORT_LOG, ("QUEEN_RAFT_MEMBER_HOLD_S", "5")])?;
    let leader = site.cluster.leader()?;
    let node = (leader + 1) % 3;
    for other in site.cluster.all().filter(|other| *other != node) {
        site.small_volume(other)?.resize(LARGE_BYTES)?;
    }
    let options = site.cluster.options(leader)?.clone();
    let mut filler = Ledger::new(vec![options.address]);
    while site.small_volume(leader)?.percent()? < 30 {
        ensure!(filler.push()? || filler.refused < 100, "507 although a majority has room");
    }
    let advised = |site: &mut Site| {
        retry(|| {
            let shown = site.run(&format!("queen cluster status --url {}", options.url()))?.text;
            let command = shown.split('`').find(|it| it.starts_with("queen cluster replace"));
            command.map(str::to_owned).with_context(|| format!("no advice\n{shown}"))
        })
    };
    advised(&mut site)?;
    site.cluster.kill(node);
    let applied = options.health()?.applied;
    site.must(&format!("queen queue delete q --yes --url {}", options.url()))?;
    for _ in 0..20 {
        ensure!(ledger.push()?, "507 after the deletion");
    }
    until("the leader frees the space", || {
        Ok(options.purged()? > applied && site.small_volume(leader)?.percent()? < 15)
    })?;
    site.cluster.launch(node)?;
    let logged = format!("run `queen cluster replace {}`", node + 1);
    until("the member logs the advice", || Ok(site.cluster.node(node)?.log().contains(&logged)))?;
    let replace = advised(&mut site)?;
    let said = site.run(&format!("{replace} --yes --timeout 5s"))?.text;
    ensure!(said.contains("removed node") && said.contains("empty its data"), "{said}");
    site.cluster.kill(node);
    fs::remove_dir_all(site.small_volume(node)?.data())?;
    site.cluster.launch_with(node, &[("QUEEN_RAFT_JOIN", "true")])?;
    let resume = said.split('`').nth(1).context("no command to continue with")?;
    site.must(&format!("{resume} --yes --url {}", options.url()))?;
    site.finish(ledger, 1)
}
