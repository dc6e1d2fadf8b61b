//! The two pages at the start of an LMDB file, and the record that describes one tree.
//!
//! ```text
//! page header   16 bytes: number u64, pad u16, flags u16, lower u16, upper u16
//! meta, at 16   magic u32 | version u32 | address u64 | map size u64 | free tree 48 | main tree 48
//!               | last page u64 | commit u64
//! tree record   pad u32 | flags u16 | depth u16 | branch pages u64 | leaf pages u64 | overflow pages u64
//!               | rows u64 | root page u64
//! ```
//!
//! The pad of the free tree is the page size, its flags say that keys are numbers (8).

use queen_io::DiskFile;

use super::bytes::{u16_at, u32_at, u64_at};

const MAGIC: u32 = 0xBEEF_C0DE;
const VERSION: u32 = 1;
const META_FLAG: u16 = 0x08;
const NUMBER_KEYS: u16 = 0x08;
/// Root of an empty tree.
const NO_PAGE: u64 = u64::MAX;

/// The smallest page size of any supported system.
pub(crate) const PAGE_LEN_MIN: usize = 4096;
/// LMDB's own limit.
const PAGE_LEN_MAX: usize = 0x8000;

/// The page size of a file, which is that of the system that created it. For an impossible one this returns the smallest, and
/// [`Meta::decode`] then reports the damage.
pub(crate) fn page_len(file: &dyn DiskFile) -> std::io::Result<usize> {
    let mut field = [0; 4];
    file.read_at(&mut field, 40)?;
    let len = u32_at(&field, 0).unwrap_or(0) as usize;
    let is_possible = len.is_power_of_two() && (PAGE_LEN_MIN..=PAGE_LEN_MAX).contains(&len);
    Ok(if is_possible { len } else { PAGE_LEN_MIN })
}

/// Offset of the last page's number in a meta page. The commit number follows it.
const LAST_PAGE_AT: usize = 136;
/// Stands for the last page of a commit whose meta page does not say it.
pub(super) const LAST_PAGE_UNKNOWN: u64 = u64::MAX;

/// Length of a tree record.
pub(super) const TREE_LEN: usize = 48;

/// What a tree says of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tree {
    pub(super) pad: u32,
    pub(super) flags: u16,
    pub(super) depth: u16,
    pub(super) branch_pages: u64,
    pub(super) leaf_pages: u64,
    pub(super) overflow_pages: u64,
    pub(super) rows: u64,
    /// `None` for an empty tree.
    pub(super) root: Option<u64>,
}

impl Tree {
    pub(super) fn decode(bytes: &[u8], at: usize) -> Option<Self> {
        let root = u64_at(bytes, at + 40)?;
        Some(Self {
            pad: u32_at(bytes, at)?,
            flags: u16_at(bytes, at + 4)?,
            depth: u16_at(bytes, at + 6)?,
            branch_pages: u64_at(bytes, at + 8)?,
            leaf_pages: u64_at(bytes, at + 16)?,
            overflow_pages: u64_at(bytes, at + 24)?,
            rows: u64_at(bytes, at + 32)?,
            root: (root != NO_PAGE).then_some(root),
        })
    }
}

/// One meta page.
#[derive(Clone, Copy, Debug)]
pub(super) struct Meta {
    pub(super) free: Tree,
    pub(super) main: Tree,
    pub(super) last_page: u64,
    pub(super) commit: u64,
}

impl Meta {
    /// Reads the meta page with the number `number`; the error is the rest of a sentence.
    pub(super) fn decode(page: &[u8], number: u64) -> Result<Self, &'static str> {
        let field = |found: Option<u32>, want: u32| found == Some(want);
        if !field(u32_at(page, 16), MAGIC) {
            return Err("is not an LMDB file");
        }
        if !field(u32_at(page, 20), VERSION) {
            return Err("has an LMDB version that this build does not read");
        }
        if u64_at(page, 0) != Some(number) || u16_at(page, 10) != Some(META_FLAG) {
            return Err("has a damaged meta page");
        }
        let meta = (|| {
            Some(Self {
                free: Tree::decode(page, 40)?,
                main: Tree::decode(page, 88)?,
                last_page: u64_at(page, LAST_PAGE_AT)?,
                commit: u64_at(page, LAST_PAGE_AT + 8)?,
            })
        })();
        let meta = meta.ok_or("has a damaged meta page")?;
        if meta.free.pad as usize != page.len() {
            return Err("has a damaged page size");
        }
        let right = meta.free.flags == NUMBER_KEYS
            && (meta.main.flags, meta.main.pad) == (0, 0)
            && meta.commit & 1 == number;
        if right { Ok(meta) } else { Err("has a damaged meta page") }
    }
}

/// The two numbers that complete the meta page of an interrupted commit (rule I8).
#[derive(Clone, Copy, Debug)]
pub(crate) struct MetaRepair {
    pub(super) last_page: u64,
    pub(crate) commit: u64,
}

impl MetaRepair {
    /// Writes and syncs them. They lie in one sector, so a power loss leaves both or neither.
    pub(crate) fn write(self, file: &dyn DiskFile) -> std::io::Result<()> {
        let offset = (self.commit & 1) * page_len(file)? as u64 + LAST_PAGE_AT as u64;
        let numbers = [self.last_page, self.commit].map(u64::to_le_bytes);
        file.write_all_at(numbers.as_flattened(), offset)?;
        file.sync_data()
    }
}
