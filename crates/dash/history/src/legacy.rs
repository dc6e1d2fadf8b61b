//! Imports the history files of the first release. Their rows are encoded as they are today.
//!
//! ```text
//! local.db  slots of 512 bytes: 420 for minutes, 104 for quarter hours, 87,600 for hours
//!           slot   [xxh3 of the rest u64][minute u32][row][zeros]
//! dash.db   blocks; a later one replaces an earlier one with the same step and minute
//!           block  [xxh3 of the rest u64][length of the rows u32][step u32][minute u32][rows]
//! ```

use std::fs::File;
use std::io::{BufReader, Read};
use std::iter::repeat_n;

use bytes::Buf;
use redb::Error;
use xxhash_rust::xxh3::xxh3_64;

use crate::store::Table;

const SLOT_BYTES: u64 = 512;
const HEAD_BYTES: u64 = 20;
const BLOCK_BYTES_MAX: u64 = 1 << 20;

/// Skips empty and damaged slots.
pub(crate) fn import_node(file: &File, table: &mut Table<'_>) -> Result<bool, Error> {
    let (mut file, mut is_whole) = (BufReader::new(file), true);
    for step in repeat_n(1, 420).chain(repeat_n(15, 104)).chain(repeat_n(60, 87_600)) {
        let mut slot = Vec::new();
        if !append(&mut file, SLOT_BYTES, &mut slot)? {
            return Ok(is_whole && slot.is_empty());
        }
        if let Some(mut row) = verified(&slot) {
            table.insert((step, row.get_u32_le()), row)?;
        } else {
            is_whole &= slot.iter().all(|byte| *byte == 0);
        }
    }
    Ok(is_whole)
}

/// Stops at the first damaged block.
pub(crate) fn import_queues(file: &File, table: &mut Table<'_>) -> Result<bool, Error> {
    let (mut file, mut block) = (BufReader::new(file), Vec::new());
    while append(&mut file, HEAD_BYTES, &mut block)? {
        let len = u64::from(block.split_at(8).1.get_u32_le());
        if len > BLOCK_BYTES_MAX || !append(&mut file, len, &mut block)? {
            break;
        }
        let Some(mut rows) = verified(&block) else { break };
        rows.advance(4);
        table.insert((rows.get_u32_le(), rows.get_u32_le()), rows)?;
        block.clear();
    }
    Ok(block.is_empty())
}

/// Reads `len` more bytes, and returns whether the file had them.
fn append(file: &mut impl Read, len: u64, out: &mut Vec<u8>) -> Result<bool, Error> {
    Ok(file.take(len).read_to_end(out)? as u64 == len)
}

fn verified(mut bytes: &[u8]) -> Option<&[u8]> {
    (bytes.get_u64_le() == xxh3_64(bytes)).then_some(bytes)
}
