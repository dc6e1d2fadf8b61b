//! A file system on a block device that loses its unflushed writes when the power is cut.
//!
//! ```text
//!   disk/  ->  loop device  ->  device/image, served through FUSE by another process  ->  disk.img
//! ```
//!
//! The loop driver turns each cache flush into an fsync of its backing file, so the [`server`] sees exactly the writes and
//! flushes that a disk would. It is a process of its own, because one that waits for its own FUSE server cannot be killed.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "every error fails the test")]

#[cfg(target_os = "linux")]
mod cache;
#[cfg(target_os = "linux")]
pub mod server;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, bail, ensure};

use queen_testkit::process::{Running, capture, must};

/// The subcommand with which the calling program must run the server.
pub const SERVER_COMMAND: &str = "serve-device";
const LIMIT: Duration = Duration::from_mins(2);
/// The image is sparse. Half an hour of chaos writes about 1 GB, and a snapshot as much again.
const IMAGE_BYTES: u64 = 4 << 30;
const IMAGE: &str = "disk.img";
/// Where the server is mounted, and its only file.
const DEVICE_DIR: &str = "device";
const DEVICE_FILE: &str = "image";
/// Where the file system under test is mounted.
const MOUNT_DIR: &str = "disk";

/// What the device is formatted with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    /// XFS.
    Xfs,
    /// ext4 with its journal.
    Ext4,
    /// ext4 without a journal, which is repaired after a power cut.
    Ext4NoJournal,
}

impl FileSystem {
    /// Every kind.
    pub const ALL: [Self; 3] = [Self::Xfs, Self::Ext4, Self::Ext4NoJournal];

    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Xfs => "xfs",
            Self::Ext4 => "ext4",
            Self::Ext4NoJournal => "ext4-nojournal",
        }
    }

    fn format(self, image: &Path) -> anyhow::Result<()> {
        let (program, options): (_, &[&str]) = match self {
            Self::Xfs => ("mkfs.xfs", &["-f"]),
            Self::Ext4 => ("mkfs.ext4", &["-F"]),
            Self::Ext4NoJournal => ("mkfs.ext4", &["-F", "-O", "^has_journal"]),
        };
        must(Command::new(program).arg("-q").args(options).arg(image), LIMIT).map(drop)
    }

    /// Background commits are rare, so that they hide no missing sync.
    fn mount_options(self) -> [&'static str; 4] {
        match self {
            // A loop device of the last mount may still be closing.
            Self::Xfs => ["-t", "xfs", "-o", "loop,nouuid"],
            Self::Ext4 => ["-t", "ext4", "-o", "loop,noinit_itable,commit=300"],
            Self::Ext4NoJournal => ["-t", "ext4", "-o", "loop,noinit_itable"],
        }
    }
}

impl FromStr for FileSystem {
    type Err = anyhow::Error;

    fn from_str(name: &str) -> anyhow::Result<Self> {
        let found = Self::ALL.into_iter().find(|kind| kind.name() == name);
        found.with_context(|| {
            format!("unknown file system {name:?}: use xfs, ext4 or ext4-nojournal")
        })
    }
}

/// Fails with the reason if this machine or user cannot make such a device.
pub fn check_available() -> anyhow::Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "a simulated disk needs root");
    for path in ["/dev/fuse", "/dev/loop-control"] {
        File::open(path).with_context(|| format!("a simulated disk needs {path}"))?;
    }
    // Root in a container may have the devices, but not the right to mount.
    must(Command::new("unshare").args(["--mount", "true"]), LIMIT)
        .context("a simulated disk needs the right to mount")?;
    Ok(())
}

/// A mounted file system whose power can be cut.
pub struct Device {
    base: PathBuf,
    kind: FileSystem,
    /// The server and its replies, while it runs.
    server: Option<(Running, BufReader<ChildStdout>)>,
}

impl Device {
    /// Formats an image in the directory `base`, and mounts it.
    pub fn new(base: &Path, kind: FileSystem) -> anyhow::Result<Self> {
        check_available()?;
        for name in [DEVICE_DIR, MOUNT_DIR] {
            fs::create_dir_all(base.join(name))?;
        }
        File::create(base.join(IMAGE))?.set_len(IMAGE_BYTES)?;
        kind.format(&base.join(IMAGE))?;
        let mut device = Self { base: base.into(), kind, server: None };
        device.mount()?;
        Ok(device)
    }

    /// The root of the file system.
    pub fn root(&self) -> PathBuf {
        self.base.join(MOUNT_DIR)
    }

    /// Cuts the power at once, and returns the number of blocks that were lost. Each unflushed block survives with a chance
    /// of `kept_percent`. Every request fails from now on, so no later sync can succeed.
    pub fn cut_power(&mut self, kept_percent: u64, seed: u64) -> anyhow::Result<u64> {
        self.ask(&format!("cut {kept_percent} {seed}"))
    }

    /// Mounts what a power cut left, as a boot would. Every process that used the file system must have ended.
    pub fn restore_power(&mut self) -> anyhow::Result<()> {
        self.unmount()?;
        if self.kind == FileSystem::Ext4NoJournal {
            let done =
                capture(Command::new("e2fsck").arg("-fy").arg(self.base.join(IMAGE)), LIMIT)?;
            // 1 means that errors were corrected.
            ensure!(matches!(done.status.code(), Some(0 | 1)), "e2fsck failed: {}", done.text);
        }
        self.mount()
    }

    /// The number of blocks in the device's cache that contain `text`.
    pub fn unflushed(&mut self, text: &str) -> anyhow::Result<u64> {
        self.ask(&format!("find {text}"))
    }

    /// From now on, every write that contains `text` fails. Returns the number of writes that have failed so far.
    pub fn fail_writes_of(&mut self, text: &str) -> anyhow::Result<u64> {
        self.ask(&format!("fail {text}"))
    }

    fn ask(&mut self, request: &str) -> anyhow::Result<u64> {
        let (server, replies) = self.server.as_mut().context("the device is not mounted")?;
        let requests = server.child().stdin.as_mut().context("the device has no input")?;
        requests.write_all(format!("{request}\n").as_bytes()).context("the device has stopped")?;
        let mut reply = String::new();
        replies.read_line(&mut reply)?;
        reply.trim().parse().with_context(|| format!("the device replied {reply:?} to {request:?}"))
    }

    fn mount(&mut self) -> anyhow::Result<()> {
        // This path still works after a build has replaced the program.
        let mut command = Command::new("/proc/self/exe");
        command.arg(SERVER_COMMAND).arg(&self.base).stdin(Stdio::piped()).stdout(Stdio::piped());
        // In its own process group it outlives Ctrl-C, and unmounts.
        let mut server = Running::start(command.process_group(0))?;
        let replies = server.child().stdout.take().context("the device has no output")?;
        self.server = Some((server, BufReader::new(replies)));
        self.ask("ready")?;
        let mut mount = Command::new("mount");
        mount.args(self.kind.mount_options()).arg(self.base.join(DEVICE_DIR).join(DEVICE_FILE));
        must(mount.arg(self.root()), LIMIT).map(drop)
    }

    /// The server unmounts everything when its input ends.
    fn unmount(&mut self) -> anyhow::Result<()> {
        let Some((mut server, mut replies)) = self.server.take() else { return Ok(()) };
        drop(server.child().stdin.take());
        if !server.wait(LIMIT)?.success() {
            bail!("cannot unmount the device: {}", std::io::read_to_string(&mut replies)?);
        }
        Ok(())
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        // After a failed test a node may still run. The mounts are then detached, and end with it.
        drop(self.unmount());
    }
}
