//! Erasures, backups, reclaim and compaction of the store together, under pushes and acks.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use queen_testkit::node::{Node, NodeOptions};
use queen_testkit::process::must;
use queen_testkit::rng::Rng;
use queen_testkit::wait::{LIMIT, until};
use serde_json::Value;

use super::rig::{Erased, Kind, MIB, Session, Volume, noise, under_load};

/// Up to this usage, with a small store, everything must succeed.
const ROOMY_PERCENT: u64 = 70;
/// Pushes fill a volume this far, and another program's file the rest.
const PUSHED_PERCENT_MAX: u64 = 80;
/// The shares of the volume that the deleted queue takes, and the deleted keys.
const JUNK_PERCENT: u64 = 8;
const KEYS_PERCENT_ROOMY: u64 = 1;
const KEYS_PERCENT_FULL: u64 = 8;
const KEY_BYTES: usize = 900;
/// The partitions of the two erasures.
const ERASED: [&str; 2] = ["first-erased-customer/", "second-erased-customer/"];

/// What a seed chooses.
#[derive(Debug)]
struct Shape {
    kind: Kind,
    mib: u64,
    queues: u64,
    payload_bytes: usize,
    shards: u64,
    groups: u64,
}

impl Shape {
    fn draw(rng: &mut Rng) -> Self {
        Self {
            kind: if rng.chance(50) { Kind::Tmpfs } else { Kind::Ext4 },
            mib: rng.within(32, 48),
            queues: rng.within(1, 8),
            payload_bytes: 10 << (2 * rng.within(0, 4)),
            shards: rng.below(3),
            groups: if rng.chance(25) { 2 } else { 1 },
        }
    }

    /// Pushes to the queues `<prefix>0` and up until the volume is `percent` full.
    fn fill(
        &self,
        at: (&mut Session, &Volume),
        rng: &mut Rng,
        prefix: &str,
        percent: u64,
    ) -> Result<()> {
        let (session, volume) = at;
        let count = (64_000 / (self.payload_bytes + 250)).max(1);
        while volume.percent()? < percent {
            let queue = format!("{prefix}{}", rng.below(self.queues));
            let message = |_| (format!("c{}", rng.below(40)), noise(rng, self.payload_bytes));
            ensure!(session.push(&queue, (0..count).map(message))?, "507 below {percent}%");
        }
        Ok(())
    }
}

pub(super) fn run(base: &Path, binary: &Path, percent: u64, seed: u64) -> Result<String> {
    let rng = &mut Rng::stream(seed, percent);
    let shape = Shape::draw(rng);
    let is_roomy = percent <= ROOMY_PERCENT;
    let volume = Volume::mount(base, shape.kind, shape.mib * MIB)?;
    let options = volume.node(base, binary)?.set("QUEEN_QLOG_SHARDS", &shape.shards.to_string());
    let options = options.set("QUEEN_RAFT_GROUPS", &shape.groups.to_string());
    let node = Node::start(&options)?;
    let mut session = Session::new(&options);

    let keys_percent = if is_roomy { KEYS_PERCENT_ROOMY } else { KEYS_PERCENT_FULL };
    let key_count = volume.usage()?.1 / 100 * keys_percent / KEY_BYTES as u64;
    let keys = session.put_keys(rng, key_count, KEY_BYTES)?;
    let start = volume.percent()? + 2 * keys_percent;
    Shape { queues: 1, ..shape }.fill(
        (&mut session, &volume),
        rng,
        "junk",
        start + JUNK_PERCENT,
    )?;
    for (step, prefix) in [2, 1].into_iter().zip(ERASED) {
        let messages = (0..20).map(|number| (format!("{prefix}{number}"), noise(rng, 50)));
        ensure!(session.push("q0", messages)?, "507 while filling");
        shape.fill((&mut session, &volume), rng, "q", percent.min(PUSHED_PERCENT_MAX) - step)?;
    }
    let kept = session.count("q0")? - 40;
    volume.fill_to(percent)?;

    let (jobs, seen) = under_load((&volume, &options), "q0", || {
        let (stop, stopped) = channel();
        std::thread::scope(|scope| {
            let options = &options;
            let backups = scope.spawn(move || take_backups(base, options, &stopped));
            let erased = remove_data(&mut session, (&volume, &node), &keys);
            drop(stop);
            let Ok(backups) = backups.join() else { bail!("the backups panicked") };
            Ok((erased?, backups?))
        })
    })?;
    let (erased, (backups, refused_backups)) = jobs;
    ensure!(seen.acks > 0, "nothing was acknowledged");
    ensure!(percent < 90 || seen.refused > 0, "the disk limit is not in effect");
    if is_roomy {
        let store_bytes = options.directory.join("store/data.mdb").metadata()?.len();
        ensure!(store_bytes * 20 < volume.usage()?.1, "the store has {store_bytes} bytes");
        ensure!(erased.iter().all(|it| *it == Erased::Done), "{erased:?}");
        ensure!(refused_backups == 0, "{refused_backups} backups got 507");
        ensure!(seen.refused == 0, "{} of {} pushes got 507", seen.refused, seen.pushes);
    }
    let compactions = node.log().matches("store compacted").count();
    node.stop()?;
    for (prefix, _) in ERASED.iter().zip(&erased).filter(|(_, it)| **it == Erased::Done) {
        let found = volume.find(prefix)?;
        ensure!(found.is_none(), "{prefix} is erased, but still in {found:?}");
    }
    let node = Node::start(&options)?;
    ensure!(Session::new(&options).count("q0")? == kept, "q0 has lost messages");
    node.stop()?;
    for (number, backup) in backups.iter().enumerate() {
        check_backup(&base.join(format!("restored-{number}")), &options, backup, kept)?;
    }
    Ok(format!(
        "{shape:?}: at most {}% used; {} of {} pushes and {refused_backups} of {} backups refused; \
         {} acks; {compactions} compactions; {erased:?}",
        seen.highest_percent,
        seen.refused,
        seen.pushes,
        backups.len() + refused_backups,
        seen.acks
    ))
}

/// Erases once on the full volume, and once while reclaim and compaction give space back.
fn remove_data(
    session: &mut Session,
    (volume, node): (&Volume, &Node),
    keys: &[String],
) -> Result<[Erased; 2]> {
    let [first, second] = ERASED;
    let id = session.begin_erasure("q0", first)?;
    let first = session.await_erasure(&id)?;
    let before = volume.percent()?;
    session.must("DELETE", "resources/queues/junk0", &Value::Null)?;
    session.delete_keys(keys)?;
    let id = session.begin_erasure("q0", second)?;
    until("reclaim frees space", || Ok(volume.percent()? + JUNK_PERCENT / 2 <= before))?;
    let second = session.await_erasure(&id)?;
    ensure!(node.log().contains("space reclaimed"), "nothing was reclaimed");
    Ok([first, second])
}

/// Takes backups at growing intervals. Returns those that succeeded, and the number that got 507.
fn take_backups(
    base: &Path,
    node: &NodeOptions,
    stopped: &Receiver<()>,
) -> Result<(Vec<PathBuf>, usize)> {
    let (mut taken, mut refused) = (Vec::new(), 0);
    let mut interval = Duration::from_millis(1500);
    while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
        let answer = node.ask("POST", "/api/v1/backup", &Value::Null, LIMIT)?;
        match answer.status {
            200 => {
                let path = base.join(format!("backup-{}.tar", taken.len()));
                std::fs::write(&path, answer.body)?;
                taken.push(path);
            }
            507 => refused += 1,
            status => bail!("a backup got {status}: {}", answer.text()),
        }
        interval = interval * 3 / 2;
    }
    Ok((taken, refused))
}

/// Restores a backup, and requires the messages that were not erased.
fn check_backup(base: &Path, like: &NodeOptions, backup: &Path, kept: u64) -> Result<()> {
    std::fs::create_dir(base)?;
    let options = NodeOptions { directory: base.join("data"), ..like.clone() };
    let mut restore = Command::new(&options.binary);
    restore.env_clear().args(["restore", "--from"]).arg(backup).arg("--to").arg(&options.directory);
    must(&mut restore, LIMIT)?;
    let node = Node::start(&options)?;
    let count = Session::new(&options).count("q0")?;
    ensure!((kept..=kept + 40).contains(&count), "a backup has {count} messages, not {kept}");
    node.stop()?;
    Ok(std::fs::remove_dir_all(base)?)
}
