//! Blocks of side files that were read last.
//!
//! Partitions that wait together were often written together, so one block tells of many of them, one after the other.

use bytes::Bytes;
use parking_lot::Mutex;

use crate::handles::Key;

/// Blocks that are kept, of about 4 KiB each.
const KEPT: usize = 32;

/// Where a block is, and its checksum: a file that was cut may be written and sealed anew under the same key.
type Range = (u64, u64, u64);

/// A few blocks, each verified when it was read.
#[derive(Default)]
pub(crate) struct RecentBlocks {
    kept: Mutex<Kept>,
}

#[derive(Default)]
struct Kept {
    blocks: Vec<Block>,
    /// Counts look-ups.
    now: u64,
}

struct Block {
    file: Key,
    range: Range,
    used: u64,
    bytes: Bytes,
}

impl RecentBlocks {
    /// The block with this range of the file, if it is kept.
    pub(crate) fn get(&self, file: Key, range: Range) -> Option<Bytes> {
        let mut kept = self.kept.lock();
        kept.now += 1;
        let now = kept.now;
        let block =
            kept.blocks.iter_mut().find(|block| block.range == range && block.file == file)?;
        block.used = now;
        Some(block.bytes.clone())
    }

    /// Keeps a verified block, in place of the one that was not used for longest.
    pub(crate) fn put(&self, file: Key, range: Range, bytes: Bytes) {
        let mut kept = self.kept.lock();
        let block = Block { file, range, used: kept.now, bytes };
        if kept.blocks.len() < KEPT {
            kept.blocks.push(block);
        } else if let Some(oldest) = kept.blocks.iter_mut().min_by_key(|block| block.used) {
            *oldest = block;
        }
    }
}

#[cfg(test)]
mod tests {
    use queen_record::ids::LogId;

    use super::*;
    use crate::names::Ext;

    #[test]
    fn what_was_used_last_stays() {
        let blocks = RecentBlocks::default();
        let file = |epoch| (LogId(1), 1, Ext::Index, epoch);
        let range = |at: u64| (at, at + 8, 0);
        let bytes = |at: u64| Bytes::copy_from_slice(&at.to_le_bytes());
        for at in 0..KEPT as u64 {
            blocks.put(file(0), range(at), bytes(at));
        }
        assert_eq!(blocks.get(file(0), range(0)), Some(bytes(0)));
        // Another file that has the name now, and the same one written anew.
        assert_eq!(blocks.get(file(1), range(0)), None);
        assert_eq!(blocks.get(file(0), (0, 8, 1)), None);
        for at in 100..100 + KEPT as u64 - 1 {
            blocks.put(file(0), range(at), bytes(at));
        }
        assert_eq!(blocks.get(file(0), range(0)), Some(bytes(0)));
        assert_eq!(blocks.get(file(0), range(1)), None);
    }
}
