//! The cases of a single node: logs, checkpoints and backups.

use std::fs::{self, File};
use std::io::Write;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use queen_device::Device;
use queen_testkit::node::{Node, NodeOptions};
use queen_testkit::process::must;
use queen_testkit::rng::Rng;
use queen_testkit::wait::pause;

use super::load::{Pushes, WIDE, limit_dirty_data, node_on, syncs};
use super::{LIMIT, Rig};
use crate::has_used_log_thread;

/// Pushes that the node must have synced with `syncfs`, and the limit for all of them.
const VOLUME_PUSHES: u64 = 100;
const PUSHES_MAX: u64 = 2000;
const NARROW_PUSHES: u64 = 20;
/// Power cuts of a node that checkpoints all the time.
const RANDOM_CUTS: u64 = 6;

/// Loses the whole cache, kills the node and mounts what is left.
pub(super) fn power_cycle(device: &mut Device, node: Option<Node>) -> Result<()> {
    device.cut_power(0, 0)?;
    drop(node);
    device.restore_power()
}

/// Tests the test: a write that reached the device is lost unless it was flushed.
pub(super) fn device(rig: &Rig<'_>) -> Result<String> {
    let mut device = rig.device()?;
    let (path, source) = (device.root().join("file"), rig.base.join("source"));
    let [old, new] = ["flushed!", "volatile"].map(|text| text.repeat(512));
    let mut file = File::create(&path)?;
    file.write_all(old.as_bytes())?;
    file.sync_all()?;
    drop(file);
    fs::write(&source, new)?;
    let mut dd = Command::new("dd");
    dd.arg(format!("if={}", source.display())).arg(format!("of={}", path.display()));
    must(dd.args(["bs=4096", "oflag=direct", "conv=notrunc"]), LIMIT)?;
    ensure!(device.unflushed("volatile")? == 1, "the write is not in the device's cache");
    power_cycle(&mut device, None)?;
    ensure!(fs::read_to_string(&path)? == old, "the file does not have its flushed content");
    Ok("a direct write without a flush is lost".to_owned())
}

/// No confirmed push is in the device's cache, although another program's fsync falls into each of them.
///
/// That fsync leaves the file system's journal clean, so the node's own sync cannot count on a commit for its flush.
pub(super) fn logs(rig: &Rig<'_>) -> Result<String> {
    let mut device = rig.device()?;
    let options = node_on(rig, &device)?;
    let node = Node::start(&options)?;
    let (mut pushes, mut rng) = (Pushes::default(), Rng::new(rig.seed));
    let neighbour = File::create(device.root().join("neighbour"))?;
    let (mut took_us, mut count, mut by_volume, mut unflushed) = (0, 0, 0, 0);
    while count < PUSHES_MAX {
        limit_dirty_data()?;
        let syncs_before = syncs(options.address)?;
        let queues = match count / NARROW_PUSHES {
            0 => 1,
            1 => 8,
            _ => WIDE,
        };
        let (delay, started) = (Duration::from_micros(rng.within(0, took_us)), Instant::now());
        let payload = thread::scope(|scope| {
            let synced = scope.spawn(|| {
                pause(delay);
                neighbour.set_modified(SystemTime::now())?;
                neighbour.sync_all()
            });
            let payload = pushes.push(options.address, queues);
            took_us = u64::try_from(started.elapsed().as_micros())?;
            synced.join().ok().context("the neighbour panicked")??;
            payload
        })?;
        let is_unflushed = device.unflushed(&payload)? > 0;
        unflushed += u64::from(is_unflushed);
        count += 1;
        by_volume += u64::from(queues == WIDE && syncs(options.address)? - syncs_before < 8);
        // After a finding, go on to the next one, so that the power cut shows its consequence.
        if by_volume >= VOLUME_PUSHES && (unflushed == 0 || is_unflushed) {
            break;
        }
    }
    drop(neighbour);
    power_cycle(&mut device, Some(node))?;
    let summary = format!(
        "{unflushed} of {count} confirmed pushes were not flushed ({by_volume} used syncfs)"
    );
    let node = Node::start(&options).context(summary.clone())?;
    let messages = pushes.check(options.address).context(summary.clone())?;
    ensure!(unflushed == 0 && by_volume >= VOLUME_PUSHES, "{summary}");
    node.stop()?;
    rig.doctor(&options.directory)?;
    Ok(format!("{summary}; {messages} messages survived"))
}

/// The first push to a new data directory, to new queues and into new files survives.
pub(super) fn new_logs(rig: &Rig<'_>) -> Result<String> {
    let mut device = rig.device()?;
    let options = node_on(rig, &device)?.set("QUEEN_RAFT_SEGMENT_BYTES", "65536");
    let mut pushes = Pushes::default();
    // The last round fills more than one file.
    for (queues, count) in [(1, 1), (8, 1), (8 + WIDE, 1), (1, 400)] {
        let node = Node::start(&options)?;
        limit_dirty_data()?;
        (0..count).try_for_each(|_| pushes.push(options.address, queues).map(drop))?;
        power_cycle(&mut device, Some(node))?;
    }
    finish(rig, &options, &mut pushes)
}

/// Confirmed pushes survive a cut while large requests of several clients keep entries in flight on the log thread.
pub(super) fn overlap(rig: &Rig<'_>) -> Result<String> {
    /// Enough for a large request.
    const QUEUES: usize = 44;
    let mut device = rig.device()?;
    let (options, mut rng) = (node_on(rig, &device)?, Rng::new(rig.seed));
    let mut clients: Vec<Pushes> = (0..4).map(Pushes::of_client).collect();
    for _ in 0..RANDOM_CUTS / 2 {
        let (mut node, address) = (Node::start(&options)?, options.address);
        clients.iter_mut().try_for_each(|pushes| pushes.push(address, QUEUES).map(drop))?;
        thread::scope(|scope| {
            for pushes in &mut clients {
                // The cut ends the pushes.
                scope.spawn(move || while pushes.push(address, QUEUES).is_ok() {});
            }
            let used = node.wait("an entry on the log thread", |node| {
                has_used_log_thread(node).is_ok_and(|used| used).then_some(())
            });
            pause(Duration::from_millis(rng.within(100, 500)));
            let cut = device.cut_power(rng.within(0, 1) * 50, rng.next());
            node.kill();
            used.and(cut)
        })?;
        device.restore_power()?;
    }
    let node = Node::start(&options)?;
    let checked = clients.iter_mut().map(|pushes| pushes.check(options.address));
    let messages = checked.sum::<Result<usize>>()?;
    node.stop()?;
    rig.doctor(&options.directory)?;
    Ok(format!("{messages} messages survived"))
}

/// The checkpoint of a clean stop survives unchanged, and so do confirmed pushes when a cut tears a checkpoint.
pub(super) fn checkpoints(rig: &Rig<'_>) -> Result<String> {
    let mut device = rig.device()?;
    let options = node_on(rig, &device)?;
    let (mut pushes, mut rng) = (Pushes::default(), Rng::new(rig.seed));
    let dump = || must(rig.tool(&["store", "dump"]).arg(&options.directory), LIMIT);
    for queues in [8, WIDE] {
        let node = Node::start(&options)?;
        pushes.push(options.address, queues)?;
        node.stop()?;
        let before = dump()?;
        power_cycle(&mut device, None)?;
        ensure!(dump()? == before, "the checkpoint changed in the power cut");
    }
    let options = options.clone().set("QUEEN_RAFT_DURABLE_EVERY_MS", "20");
    for _ in 0..RANDOM_CUTS {
        let node = Node::start(&options)?;
        pushes.push(options.address, WIDE)?;
        thread::scope(|scope| {
            scope.spawn(|| {
                // The cut ends the pushes.
                for queues in [1, 8, WIDE].into_iter().cycle() {
                    if pushes.push(options.address, queues).is_err() {
                        break;
                    }
                }
            });
            pause(Duration::from_millis(rng.within(50, 500)));
            let cut = device.cut_power(rng.within(0, 1) * 50, rng.next());
            node.kill();
            cut
        })?;
        device.restore_power()?;
    }
    finish(rig, &options, &mut pushes)
}

/// A backup and a restored directory are complete as soon as their command has ended.
pub(super) fn backups(rig: &Rig<'_>) -> Result<String> {
    let mut device = rig.device()?;
    // On another disk, so that its syncs do not flush this one.
    let source = NodeOptions::below(rig.base, rig.binary)?;
    let (source_node, mut pushes) = (Node::start(&source)?, Pushes::default());
    (0..20).try_for_each(|_| pushes.push(source.address, 8).map(drop))?;
    let mut summary = String::new();
    // A destination that is not empty is filled from a subdirectory.
    for (name, restored) in [("backup.tar", "restored"), ("backup", "mount-point")] {
        let backup = device.root().join(name);
        must(rig.tool(&["backup", "--url", &source.url(), "--to"]).arg(&backup), LIMIT)?;
        power_cycle(&mut device, None)?;
        let mut options = node_on(rig, &device)?;
        options.directory = device.root().join(restored);
        if restored == "mount-point" {
            fs::create_dir_all(options.directory.join("lost+found"))?;
            rustix::fs::sync();
        }
        let mut restore = rig.tool(&["restore", "--from"]);
        must(restore.arg(&backup).arg("--to").arg(&options.directory), LIMIT)?;
        power_cycle(&mut device, None)?;
        summary = finish(rig, &options, &mut pushes).context(name)?;
    }
    source_node.stop()?;
    Ok(format!("{summary}, from an archive and from a directory"))
}

/// Starts the node once more, and verifies its messages and its files.
pub(super) fn finish(rig: &Rig<'_>, options: &NodeOptions, pushes: &mut Pushes) -> Result<String> {
    let node = Node::start(options)?;
    let messages = pushes.check(options.address)?;
    node.stop()?;
    rig.doctor(&options.directory)?;
    Ok(format!("{messages} messages survived"))
}
