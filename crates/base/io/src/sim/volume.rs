//! The capacity of a simulated disk. Files use it up by their lengths, for as long as they have a name.

use super::{Inner, Op, SimDisk, SimFault};
use crate::disk::Space;

#[derive(Clone, Copy)]
pub(super) struct Volume {
    capacity: u64,
    /// At least so many bytes are free. Files are counted again only when that is not enough.
    free: u64,
    refusals: u64,
}

impl SimDisk {
    /// From now on, a call that would take the files beyond so many bytes fails with ENOSPC.
    pub fn set_capacity(&self, bytes: u64) {
        let volume = &mut self.lock().volume;
        let refusals = volume.map_or(0, |volume| volume.refusals);
        *volume = Some(Volume { capacity: bytes, free: 0, refusals });
    }

    /// The bytes of all files. One with several names counts once.
    pub fn used_bytes(&self) -> u64 {
        self.lock().live.named_bytes()
    }

    /// The calls that have failed for lack of capacity.
    pub fn refusals(&self) -> u64 {
        self.lock().volume.map_or(0, |volume| volume.refusals)
    }
}

impl Inner {
    pub(super) fn volume_space(&self) -> Option<Space> {
        let capacity = self.volume?.capacity;
        let used = self.live.named_bytes();
        Some(Space { used, available: capacity.saturating_sub(used), files_percent: 0 })
    }

    /// Takes the space that a call needs, or returns its failure.
    pub(super) fn lacks_room(&mut self, op: &Op) -> Option<SimFault> {
        let volume = self.volume.as_mut()?;
        let (node, end) = match op {
            Op::Write { node, offset, bytes } => (node, offset + bytes.len() as u64),
            Op::SetLen { node, len } => (node, *len),
            _ => return None,
        };
        let growth = end.saturating_sub(self.live.file(*node)?.len());
        if growth > volume.free {
            volume.free = volume.capacity.saturating_sub(self.live.named_bytes());
        }
        let Some(free) = volume.free.checked_sub(growth) else {
            volume.refusals += 1;
            return Some(SimFault::Enospc);
        };
        volume.free = free;
        None
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::path::Path;

    use super::*;
    use crate::disk::{Disk, OpenMode};

    #[test]
    fn files_use_the_capacity_until_their_last_name_is_gone() {
        let disk = SimDisk::new();
        disk.set_capacity(100);
        let [a, b, link] = ["/a", "/b", "/link"].map(Path::new);
        disk.open(a, OpenMode::CreateNew).unwrap().write_all_at(&[1; 60], 0).unwrap();
        disk.link(a, link).unwrap();
        disk.remove_file(a).unwrap();
        let file = disk.open(b, OpenMode::CreateNew).unwrap();
        assert_eq!(file.write_all_at(&[1; 41], 0).unwrap_err().kind(), ErrorKind::StorageFull);
        file.set_len(40).unwrap();
        file.write_all_at(&[1; 40], 0).unwrap();
        assert_eq!(disk.space(b).unwrap().map(|space| space.available), Some(0));
        disk.remove_file(link).unwrap();
        file.write_all_at(&[1; 100], 0).unwrap();
        assert_eq!((disk.used_bytes(), disk.refusals()), (100, 1));
    }

    #[test]
    fn a_file_that_a_rename_replaces_no_longer_counts() {
        let disk = SimDisk::new();
        let [a, b] = ["/a", "/b"].map(Path::new);
        let [kept, replaced] = [a, b].map(|path| disk.open(path, OpenMode::CreateNew).unwrap());
        kept.set_len(10).unwrap();
        replaced.set_len(20).unwrap();
        disk.rename(a, b).unwrap();
        replaced.set_len(30).unwrap();
        kept.set_len(5).unwrap();
        assert_eq!(disk.used_bytes(), 5);
        assert_eq!(disk.lock().live.pruned().named_bytes(), 5);
    }
}
