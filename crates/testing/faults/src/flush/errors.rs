//! The cases with write errors: one in another program's file must not stop the node, and one in a log must.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::time::Instant;

use anyhow::{Context, ensure};
use queen_device::Device;
use queen_testkit::node::{Node, NodeOptions};

use super::load::{Pushes, WIDE, limit_dirty_data, node_on};
use super::single::{finish, power_cycle};
use super::{LIMIT, Rig};

const BAD_TEXT: &str = "unwritable";
/// What the node logs when `syncfs` reports the error of some file.
const WARNING: &str = "a write to a file on this volume failed";
const STORAGE_FAILED: i32 = 74;

/// An error from before the start is not even seen.
pub(super) fn old(rig: &Rig<'_>) -> anyhow::Result<String> {
    let mut device = rig.device()?;
    fail_another_file(&mut device)?;
    let options = node_on(rig, &device)?;
    let (node, mut pushes) = (Node::start(&options)?, Pushes::default());
    for _ in 0..5 {
        push_wide(&options, &mut pushes)?;
    }
    ensure!(warnings(&options)? == 0, "the node reported the old error");
    power_cycle(&mut device, Some(node))?;
    finish(rig, &options, &mut pushes)
}

/// A later error makes the node sync each log, once while it creates them and once while it appends.
pub(super) fn foreign(rig: &Rig<'_>) -> anyhow::Result<String> {
    let mut device = rig.device()?;
    let options = node_on(rig, &device)?;
    let (node, mut pushes) = (Node::start(&options)?, Pushes::default());
    for errors in 1..=2 {
        fail_another_file(&mut device)?;
        let until = Instant::now() + LIMIT;
        while warnings(&options)? < errors {
            ensure!(Instant::now() < until, "the node did not use syncfs, or saw no error");
            let payload = push_wide(&options, &mut pushes)?;
            ensure!(device.unflushed(&payload)? == 0, "a confirmed push was not flushed");
        }
    }
    power_cycle(&mut device, Some(node))?;
    finish(rig, &options, &mut pushes)
}

/// A push that the device fails is not confirmed, and the node exits. A restart without a reboot loses nothing, although the
/// page cache still shows the failed write.
pub(super) fn own(rig: &Rig<'_>) -> anyhow::Result<String> {
    let mut device = rig.device()?;
    let options = node_on(rig, &device)?.set("QUEEN_EXIT_ON_STORAGE_FAILURE", "true");
    let mut pushes = Pushes::default();
    for queues in [WIDE, 1] {
        let mut node = Node::start(&options)?;
        // These preallocate, so that the failed write changes no metadata.
        for _ in 0..3 {
            push_wide(&options, &mut pushes)?;
        }
        device.fail_writes_of(&pushes.next_payload())?;
        let pushed = pushes.push(options.address, queues);
        ensure!(device.fail_writes_of(BAD_TEXT)? > 0, "the device did not see the payload");
        ensure!(pushed.is_err(), "a push was confirmed although its write failed");
        let status = node.wait_end().context("the node did not exit after its log failed")?;
        ensure!(status.code() == Some(STORAGE_FAILED), "the node ended with {status}");
    }
    let node = Node::start(&options)?;
    push_wide(&options, &mut pushes)?;
    power_cycle(&mut device, Some(node))?;
    Ok(format!("exit code {STORAGE_FAILED}; {}", finish(rig, &options, &mut pushes)?))
}

fn push_wide(options: &NodeOptions, pushes: &mut Pushes) -> anyhow::Result<String> {
    limit_dirty_data()?;
    pushes.push(options.address, WIDE)
}

fn fail_another_file(device: &mut Device) -> anyhow::Result<()> {
    let mut file = File::create(device.root().join("neighbour"))?;
    file.write_all(&[0; 4096])?;
    file.sync_all()?;
    device.fail_writes_of(BAD_TEXT)?;
    file.write_all_at(BAD_TEXT.as_bytes(), 0)?;
    ensure!(file.sync_data().is_err(), "the injected error was not reported");
    Ok(())
}

fn warnings(options: &NodeOptions) -> anyhow::Result<usize> {
    Ok(fs::read_to_string(&options.log)?.matches(WARNING).count())
}
