//! Finds and signals the descendants of this process.
//!
//! A process can leave its process group and its session, but not its ancestry: an orphan is reparented to its nearest
//! ancestor that is a subreaper (see `PR_SET_CHILD_SUBREAPER` in prctl(2)). Parents are read from `/proc/PID/stat`,
//! because many kernels lack `/proc/PID/task/TID/children`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process, set_child_subreaper};

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) id: Pid,
    pub(super) name: String,
    parent: i32,
    pub(super) group: i32,
}

impl Process {
    /// Parses `PID (NAME) STATE PARENT GROUP ...`. The name can contain anything, including parentheses.
    fn parse(stat: &str) -> Option<Self> {
        let (id, rest) = stat.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;
        let mut fields = rest.split(' ').skip(1);
        Some(Self {
            id: Pid::from_raw(id.parse().ok()?)?,
            name: name.to_owned(),
            parent: fields.next()?.parse().ok()?,
            group: fields.next()?.parse().ok()?,
        })
    }

    /// Call it right after the scan: the kernel assigns IDs cyclically, so this one is not reused so soon.
    pub(super) fn signal(&self, signal: Signal) -> Result<(), Errno> {
        match kill_process(self.id, signal) {
            Err(Errno::SRCH) => Ok(()),
            result => result,
        }
    }
}

/// Makes this process the parent of its orphaned descendants, and checks that it can find them.
pub(super) fn adopt_orphans() -> io::Result<()> {
    let id = getpid();
    if !fs::read_link("/proc/self").is_ok_and(|link| link == Path::new(&id.to_string())) {
        return Err(io::Error::other("/proc is not mounted for this PID namespace"));
    }
    Ok(set_child_subreaper(Some(id))?)
}

/// All descendants, including zombies, except for the processes in `except` and their descendants. A process that
/// starts during the scan can be missed.
pub(super) fn descendants(except: &BTreeSet<i32>) -> io::Result<Vec<Process>> {
    let mut children: BTreeMap<i32, Vec<Process>> = BTreeMap::new();
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        // A process that has ended since the listing has no file.
        if entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit)
            && let Ok(stat) = fs::read(entry.path().join("stat"))
            && let Some(process) = Process::parse(&String::from_utf8_lossy(&stat))
            && !except.contains(&process.id.as_raw_pid())
        {
            children.entry(process.parent).or_default().push(process);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_fake_the_parent() {
        let process = Process::parse("12 (a) S 1 1 (b) R 34 56 56 0 -1").unwrap();
        assert_eq!((&*process.name, process.parent, process.group), ("a) S 1 1 (b", 34, 56));
    }
}
