//! The process that serves the cached image as the only file of a FUSE mount.
//!
//! It answers each line of its input with a number, and unmounts when the input ends.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{Write, stdin, stdout};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, bail};
use fuser::{
    Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyWrite,
    Request, WriteFlags,
};

use super::cache::CachedImage;
use super::{DEVICE_DIR, DEVICE_FILE, IMAGE, IMAGE_BYTES, LIMIT, MOUNT_DIR};
use queen_testkit::process::must;
use queen_testkit::rng::Rng;

const FILE: INodeNo = INodeNo(2);
/// Attributes never change.
const TTL: Duration = Duration::from_hours(24);

/// Serves the image in the directory `base` until the input ends.
pub fn serve(base: &Path) -> anyhow::Result<()> {
    let image = File::options().read(true).write(true).open(base.join(IMAGE))?;
    let server = Server(Arc::new(Mutex::new(CachedImage::new(image))));
    let session = fuser::spawn_mount(server.clone(), base.join(DEVICE_DIR), &Config::default())
        .context("cannot mount through FUSE")?;
    // Dropping it would unmount without `--lazy`, and fail while the loop device closes.
    std::mem::forget(session);
    let served = stdin().lines().try_for_each(|request| {
        writeln!(stdout(), "{}", server.answer(&request?)?)?;
        anyhow::Ok(())
    });
    let disk = base.join(MOUNT_DIR);
    let unmounted = must(Command::new("umount").arg(&disk), LIMIT);
    if unmounted.is_err() {
        // It is busy or was never mounted. The first error is the one to report.
        drop(detach(&disk));
    }
    served.and(unmounted).and(detach(&base.join(DEVICE_DIR)))
}

fn detach(mount_point: &Path) -> anyhow::Result<()> {
    must(Command::new("umount").arg("--lazy").arg(mount_point), LIMIT).map(drop)
}

#[derive(Clone)]
struct Server(Arc<Mutex<CachedImage>>);

impl Server {
    fn image(&self) -> MutexGuard<'_, CachedImage> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn answer(&self, request: &str) -> anyhow::Result<u64> {
        Ok(match request.split(' ').collect::<Vec<_>>().as_slice() {
            ["ready"] => 0,
            ["cut", kept, seed] => {
                self.image().cut_power(kept.parse()?, &mut Rng::new(seed.parse()?))?
            }
            ["find", text] => self.image().unflushed(text.as_bytes())?,
            ["fail", text] => self.image().fail_writes_of(text.as_bytes()),
            _ => bail!("unknown request {request:?}"),
        })
    }
}

fn attributes(ino: INodeNo) -> FileAttr {
    let is_file = ino == FILE;
    FileAttr {
        ino,
        size: if is_file { IMAGE_BYTES } else { 0 },
        blocks: 0,
        atime: UNIX_EPOCH,
        mtime: UNIX_EPOCH,
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind: if is_file { FileType::RegularFile } else { FileType::Directory },
        perm: 0o700,
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        flags: 0,
        blksize: 4096,
    }
}

impl Filesystem for Server {
    fn lookup(&self, _: &Request, _: INodeNo, name: &OsStr, reply: ReplyEntry) {
        if name == DEVICE_FILE {
            reply.entry(&TTL, &attributes(FILE), Generation(0));
        } else {
            reply.error(Errno::ENOENT);
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&TTL, &attributes(ino));
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        // No page cache between the loop device and the image.
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.image().read(offset, size as usize) {
            Ok(bytes) => reply.data(&bytes),
            Err(_) => reply.error(Errno::EIO),
        }
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        match (self.image().write(offset, data), u32::try_from(data.len())) {
            (Ok(()), Ok(len)) => reply.written(len),
            _ => reply.error(Errno::EIO),
        }
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        match self.image().flush() {
            Ok(()) => reply.ok(),
            Err(_) => reply.error(Errno::EIO),
        }
    }
}
