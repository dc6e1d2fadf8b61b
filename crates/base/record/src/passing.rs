//! The records of a log file, verified while its bytes pass by in pieces of any size. Nothing of them is kept.

use crate::hash::Checksum;
use crate::header::HEADER_LEN;
use crate::record::{CHECKED_FROM, LEN_FIELD, LEN_MAX, LEN_MIN};

/// What has passed of a file.
pub struct Passing {
    at: u64,
    /// Where the record starts that passes now.
    start: u64,
    /// Its length and checksum, as far as they are there.
    head: [u8; CHECKED_FROM],
    filled: usize,
    /// Bytes of it that are still to come.
    left: u64,
    sum: Checksum,
    /// Whether only zeros may follow: they were written ahead.
    is_behind: bool,
    is_over: bool,
}

impl Default for Passing {
    fn default() -> Self {
        Self {
            at: 0,
            start: HEADER_LEN as u64,
            head: [0; CHECKED_FROM],
            filled: 0,
            left: 0,
            sum: Checksum::new(),
            is_behind: false,
            is_over: false,
        }
    }
}

impl Passing {
    /// One that has no question any more.
    #[must_use]
    pub fn over() -> Self {
        Self { is_over: true, ..Self::default() }
    }

    /// Takes the next bytes.
    ///
    /// # Errors
    /// Where a record starts that is damaged. What passes behind it says nothing.
    pub fn add(&mut self, mut bytes: &[u8]) -> Result<(), u64> {
        while !bytes.is_empty() && !self.is_over {
            let want = if self.at < HEADER_LEN as u64 {
                HEADER_LEN as u64 - self.at
            } else if self.is_behind {
                u64::MAX
            } else if self.filled < CHECKED_FROM {
                (CHECKED_FROM - self.filled) as u64
            } else {
                self.left
            };
            let len = usize::try_from(want).unwrap_or(usize::MAX).min(bytes.len());
            let (taken, rest) = bytes.split_at(len);
            if self.at >= HEADER_LEN as u64 {
                self.take(taken)?;
            }
            self.at += len as u64;
            if self.at > self.start && self.filled == CHECKED_FROM && self.left == 0 {
                self.finish()?;
            }
            bytes = rest;
        }
        Ok(())
    }

    fn take(&mut self, taken: &[u8]) -> Result<(), u64> {
        if self.is_behind {
            return if taken.iter().all(|byte| *byte == 0) { Ok(()) } else { Err(self.start) };
        }
        if self.filled == CHECKED_FROM {
            self.sum.update(taken);
            self.left -= taken.len() as u64;
            return Ok(());
        }
        for (slot, byte) in self.head.iter_mut().skip(self.filled).zip(taken) {
            *slot = *byte;
        }
        self.filled += taken.len();
        if self.filled < CHECKED_FROM {
            return Ok(());
        }
        if self.head == [0; CHECKED_FROM] {
            self.is_behind = true;
            return Ok(());
        }
        let len = self.head.first_chunk::<LEN_FIELD>().map_or(0, |raw| u32::from_le_bytes(*raw));
        if !(LEN_MIN..=LEN_MAX).contains(&len) {
            return Err(self.start);
        }
        self.left = u64::from(len) - (CHECKED_FROM - LEN_FIELD) as u64;
        self.sum = Checksum::new();
        Ok(())
    }

    fn finish(&mut self) -> Result<(), u64> {
        if self.is_behind {
            return Ok(());
        }
        let stored = self.head.last_chunk::<8>().map(|raw| u64::from_le_bytes(*raw));
        if stored != Some(self.sum.value()) {
            return Err(self.start);
        }
        (self.start, self.filled) = (self.at, 0);
        Ok(())
    }

    /// Says that nothing follows.
    ///
    /// # Errors
    /// As [`Passing::add`]: the file ends within a record.
    pub fn end(&self) -> Result<(), u64> {
        let head = self.head.get(..self.filled).unwrap_or_default();
        let is_over = self.is_behind || head.iter().all(|byte| *byte == 0);
        if is_over { Ok(()) } else { Err(self.start) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::header::FileHeader;
    use crate::ids::{EntryIndex, Micros, Offset, PartitionId, TxHash};
    use crate::record::MessageRecord;

    fn file() -> (Vec<u8>, Vec<u64>) {
        let mut bytes = FileHeader { number: 1, first_seq: EntryIndex(1) }.encode().to_vec();
        let mut starts = Vec::new();
        for at in 0..4 {
            starts.push(bytes.len() as u64);
            let record = MessageRecord {
                seq: EntryIndex(at + 1),
                partition: PartitionId(3),
                base: Offset(at),
                created: Micros(5),
                compressed: false,
                hashes: &[TxHash([7; 16])],
                payload: &[9; 11],
            };
            record.encode(&mut bytes).unwrap();
        }
        (bytes, starts)
    }

    fn pass(bytes: &[u8], piece: usize) -> Result<(), u64> {
        let mut passing = Passing::default();
        bytes.chunks(piece).try_for_each(|piece| passing.add(piece))?;
        passing.end()
    }

    #[test]
    fn every_changed_byte_is_found_in_its_record_whatever_the_pieces() {
        let (good, starts) = file();
        let mut ahead = good.clone();
        ahead.resize(good.len() + 50, 0);
        for piece in [1, 7, 32, 33, 4096] {
            assert_eq!(pass(&good, piece), Ok(()));
            assert_eq!(pass(&ahead, piece), Ok(()), "zeros ahead");
            for at in HEADER_LEN..good.len() {
                let mut bad = good.clone();
                bad[at] ^= 0x10;
                let start = *starts.iter().rfind(|start| **start <= at as u64).unwrap();
                assert_eq!(pass(&bad, piece), Err(start), "byte {at} in pieces of {piece}");
                let is_whole = starts.contains(&(at as u64));
                assert_eq!(pass(&good[..at], piece).is_ok(), is_whole, "{at} bytes");
            }
            let mut behind = ahead.clone();
            behind[good.len() + 40] = 1;
            assert_eq!(pass(&behind, piece), Err(good.len() as u64));
        }
    }
}
