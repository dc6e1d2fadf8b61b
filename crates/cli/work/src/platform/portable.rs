//! The fallback for Unix systems without subreapers and `/proc`, such as macOS. It uses only process groups.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use rustix::process::{Pid, test_kill_process_group};

use super::{Platform, Process};

pub(crate) struct Portable;

impl Platform for Portable {
    fn executable() -> io::Result<PathBuf> {
        std::env::current_exe()
    }

    /// Only the first argument has that name here.
    fn name_supervisor() -> io::Result<()> {
        Ok(())
    }

    fn adopt_orphans() -> io::Result<()> {
        Ok(())
    }

    fn descendants(_: &BTreeSet<i32>) -> io::Result<Vec<Process>> {
        Ok(Vec::new())
    }

    /// macOS reports `EPERM` for a group of zombies.
    fn has_unlisted(group: Pid) -> bool {
        test_kill_process_group(group).is_ok()
    }
}
