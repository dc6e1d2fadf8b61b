//! What a node cannot rely on, given the file system of its data directory.

use std::path::Path;

use queen_io::{Disk, RealDisk};

const IN_MEMORY: &str = "keeps files only in memory, so a reboot loses all data";
const REMOTE: &str = "may not make syncs durable or keep a second node out of the directory";
const COPY_ON_WRITE: &str =
    "cannot reserve space in a file, so a node on a full volume may be unable to start";

/// The magic numbers of `statfs(2)`, each with the name of its file system and the risk.
const RISKS: [(u32, &str, &str); 10] = [
    (0x0102_1994, "tmpfs", IN_MEMORY),
    (0x8584_58f6, "ramfs", IN_MEMORY),
    (0x6969, "NFS", REMOTE),
    (0x517b, "SMB", REMOTE),
    (0xff53_4d42, "SMB", REMOTE),
    (0xfe53_4d42, "SMB", REMOTE),
    (0x0102_1997, "9p", REMOTE),
    (0x00c3_6400, "CephFS", REMOTE),
    (0x6573_5546, "FUSE", REMOTE),
    (0x2fc1_2fc1, "ZFS", COPY_ON_WRITE),
];

/// Logs at most one warning. A directory that cannot be examined is reported by the first use of it.
pub(super) fn warn(dir: &Path) {
    let has_size = !matches!(RealDisk.space(dir), Ok(None));
    if let Some(risks) = risks(magic(dir), has_size) {
        tracing::warn!(dir = %dir.display(), "unsuitable file system: {risks}; use XFS or ext4");
    }
}

fn risks(magic: Option<u32>, has_size: bool) -> Option<String> {
    let known = RISKS.iter().find(|(number, ..)| Some(*number) == magic);
    let known = known.map(|(_, name, risk)| format!("{name} {risk}"));
    let unbounded = "the volume reports no size, so pushes are not rejected before it is full";
    let risks: Vec<String> =
        known.into_iter().chain((!has_size).then(|| unbounded.into())).collect();
    (!risks.is_empty()).then(|| risks.join("; "))
}

#[cfg(target_os = "linux")]
fn magic(dir: &Path) -> Option<u32> {
    u32::try_from(rustix::fs::statfs(dir).ok()?.f_type).ok()
}

#[cfg(not(target_os = "linux"))]
fn magic(_: &Path) -> Option<u32> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_risk_is_named() {
        let (ext4, tmpfs, nfs) = (Some(0xef53), Some(0x0102_1994), Some(0x6969));
        assert_eq!(risks(ext4, true), None);
        assert!(risks(nfs, true).unwrap().starts_with("NFS may not"));
        assert!(risks(None, false).unwrap().starts_with("the volume reports no size"));
        let both = risks(tmpfs, false).unwrap();
        assert!(both.starts_with("tmpfs keeps") && both.contains("no size"), "{both}");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_magic_number_is_that_of_the_kernel() {
        assert_eq!(magic(Path::new("/proc")), Some(0x9fa0));
    }
}
