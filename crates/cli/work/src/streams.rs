//! Checks standard output and standard error, which the programs inherit. If one is broken, every program that prints
//! fails, whatever its message.

use std::io::{self, IsTerminal};
use std::os::fd::{AsFd, BorrowedFd};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, OFlags, fcntl_getfl, fstat, fstatvfs};
use rustix::io::retry_on_intr;

/// Fails if the reader of a pipe or socket has gone, or if the terminal has hung up.
pub(super) fn check_open() -> Result<(), String> {
    check(|stream| {
        let mut polled = [PollFd::new(&stream, PollFlags::empty())];
        retry_on_intr(|| poll(&mut polled, Some(&Timespec::default())))?;
        // These conditions are reported without being requested. macOS can report `NVAL` for a working device.
        if polled.iter().any(|it| it.revents().intersects(PollFlags::ERR | PollFlags::HUP)) {
            return Err(io::Error::other("it is closed"));
        }
        Ok(())
    })
}

/// Also fails if a stream is open but accepts no data. That matters only once a program has failed, because it may print
/// nothing.
pub(super) fn check_writable() -> Result<(), String> {
    check_open()?;
    check(|stream| {
        if fcntl_getfl(stream)? & OFlags::RWMODE == OFlags::RDONLY {
            return Err(io::Error::other("it is not open for writing"));
        }
        match FileType::from_raw_mode(fstat(stream)?.st_mode) {
            FileType::RegularFile
                if fstatvfs(stream).is_ok_and(|disk| disk.f_blocks > 0 && disk.f_bavail == 0) =>
            {
                Err(io::Error::other("its file system is full"))
            }
            // A device such as /dev/full rejects even an empty write.
            FileType::CharacterDevice if !stream.is_terminal() => {
                rustix::io::write(stream, &[])?;
                Ok(())
            }
            _ => Ok(()),
        }
    })
}

fn check(test: impl Fn(BorrowedFd<'_>) -> io::Result<()>) -> Result<(), String> {
    test(io::stdout().as_fd())
        .map_err(|error| format!("cannot write to standard output: {error}"))?;
    test(io::stderr().as_fd()).map_err(|error| format!("cannot write to standard error: {error}"))
}
