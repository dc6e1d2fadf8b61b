//! Finds the descendants of this process on Linux.
//!
//! A process can leave its process group and its session, but not its ancestry: an orphan is reparented to its nearest
//! ancestor that is a subreaper (see `PR_SET_CHILD_SUBREAPER` in prctl(2)). Parents are read from `/proc/PID/stat`,
//! because many kernels lack `/proc/PID/task/TID/children`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::process::{Pid, getpid, set_child_subreaper};

use super::{Platform, Process};

pub(crate) struct Linux;

impl Platform for Linux {
    /// This link works even after an upgrade has replaced the file.
    fn executable() -> io::Result<PathBuf> {
        Ok("/proc/self/exe".into())
    }

    fn name_supervisor() -> io::Result<()> {
        Ok(rustix::thread::set_name(c"job-supervisor")?)
    }

    fn adopt_orphans() -> io::Result<()> {
        let id = getpid();
        if !fs::read_link("/proc/self").is_ok_and(|link| link == Path::new(&id.to_string())) {
            return Err(io::Error::other("/proc is not mounted for this PID namespace"));
        }
        Ok(set_child_subreaper(Some(id))?)
    }

    fn descendants(except: &BTreeSet<i32>) -> io::Result<Vec<Process>> {
        let mut children: BTreeMap<i32, Vec<Process>> = BTreeMap::new();
        for entry in fs::read_dir("/proc")? {
            let entry = entry?;
            // A process that has ended since the listing has no file.
            if entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit)
                && let Ok(stat) = fs::read(entry.path().join("stat"))
                && let Some((parent, process)) = parse(&String::from_utf8_lossy(&stat))
                && !except.contains(&process.id.as_raw_pid())
            {
                children.entry(parent).or_default().push(process);
            }
        }
        let (mut found, mut parents) = (Vec::new(), vec![getpid().as_raw_pid()]);
        while let Some(parent) = parents.pop() {
            for child in children.remove(&parent).unwrap_or_default() {
                parents.push(child.id.as_raw_pid());
                found.push(child);
            }
        }
        Ok(found)
    }

    fn has_unlisted(_: Pid) -> bool {
        false
    }
}

/// Parses `PID (NAME) STATE PARENT GROUP ...` into the parent and the process. The name can contain parentheses.
fn parse(stat: &str) -> Option<(i32, Process)> {
    let (id, rest) = stat.split_once(" (")?;
    let (name, rest) = rest.rsplit_once(") ")?;
    let mut fields = rest.split(' ').skip(1);
    let (parent, group) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    Some((parent, Process { id: Pid::from_raw(id.parse().ok()?)?, name: name.to_owned(), group }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_fake_the_parent() {
        let (parent, process) = parse("12 (a) S 1 1 (b) R 34 56 56 0 -1").unwrap();
        assert_eq!((&*process.name, parent, process.group), ("a) S 1 1 (b", 34, 56));
    }
}
