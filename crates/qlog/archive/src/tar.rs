//! The 512-byte head of a tar member, and what surrounds members.
//!
//! Only headers come from the `tar` crate. Its reader would follow long names and sparse files, which a backup never has.

use tar::{EntryType, Header};

use crate::error::ArchiveError;

/// Everything in a tar is a multiple of this.
pub(crate) const BLOCK: usize = 512;
/// Zeros at the end.
pub(crate) const END_LEN: u64 = 2 * BLOCK as u64;

/// Name and length of a member.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) name: String,
    pub(crate) len: u64,
}

const NAME_LEN: usize = 100;

/// The head of a regular file. Names of a data directory have far fewer than 100 bytes.
pub(crate) fn head(name: &str, len: u64, time_s: u64) -> [u8; BLOCK] {
    debug_assert!(name.len() < NAME_LEN, "a longer name would be cut");
    let mut header = Header::new_ustar();
    for (slot, byte) in header.as_old_mut().name.iter_mut().zip(name.bytes()) {
        *slot = byte;
    }
    header.set_entry_type(EntryType::Regular);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(len);
    header.set_mtime(time_s);
    header.set_cksum();
    *header.as_bytes()
}

/// Reads a head; `None` is the end of the archive.
///
/// # Errors
/// `Foreign`: no tar, or a member that is no regular file.
pub(crate) fn parse(block: &[u8; BLOCK]) -> Result<Option<Head>, ArchiveError> {
    if block.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    let foreign = |what: String| ArchiveError::Foreign(what);
    let header = Header::from_byte_slice(block);
    let mut expected = header.clone();
    expected.set_cksum();
    if header.cksum().ok() != expected.cksum().ok() {
        return Err(foreign("it is not a tar file, or is corrupt".to_owned()));
    }
    let name = String::from_utf8_lossy(&header.path_bytes()).into_owned();
    if !header.entry_type().is_file() {
        let kind = char::from(header.entry_type().as_byte()).escape_default();
        return Err(foreign(format!("{name:?} is a member of type {kind}, not a plain file")));
    }
    if header.as_ustar().is_some_and(|ustar| ustar.prefix.iter().any(|byte| *byte != 0)) {
        return Err(foreign(format!("the name {name:?} is too long")));
    }
    // A negative length in the binary form reads as a huge one.
    let len = header.entry_size().ok().filter(|len| i64::try_from(*len).is_ok());
    let len = len.ok_or_else(|| foreign(format!("{name:?} has an invalid length")))?;
    Ok(Some(Head { name, len }))
}

/// Zeros that follow a member of this length.
pub(crate) fn padding(len: u64) -> usize {
    let over = usize::try_from(len % BLOCK as u64).unwrap_or(0);
    if over == 0 { 0 } else { BLOCK - over }
}

/// Bytes of a member with its head and its padding.
pub(crate) fn member_bytes(len: u64) -> u64 {
    len.saturating_add((BLOCK + padding(len)) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_read_back() {
        for len in [0, 1, 511, 512, (1 << 33) - 1, 1 << 33, 1 << 50] {
            let found = parse(&head("qlog/q1/r00000001.qlog", len, 1_700_000_000)).unwrap();
            assert_eq!(found, Some(Head { name: "qlog/q1/r00000001.qlog".to_owned(), len }));
            assert_eq!(member_bytes(len) % 512, 0);
        }
        assert_eq!(parse(&[0; BLOCK]).unwrap(), None);
        let mut bad = head("ENCRYPTION", 5, 0);
        bad[130] ^= 1;
        assert!(parse(&bad).is_err());
    }

    fn with(change: impl Fn(&mut [u8; BLOCK])) -> Result<Option<Head>, ArchiveError> {
        let mut block = head("ENCRYPTION", 5, 0);
        change(&mut block);
        block[148..156].copy_from_slice(b"        ");
        let sum: u32 = block.iter().map(|byte| u32::from(*byte)).sum();
        block[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
        parse(&block)
    }

    #[test]
    fn members_that_are_no_plain_files_are_refused() {
        assert!(with(|_| {}).is_ok());
        for kind in *b"123456789xgLKS" {
            let error = with(|block| block[156] = kind).unwrap_err().to_string();
            assert!(error.contains("ENCRYPTION"), "{error}");
        }
        assert!(with(|block| block[345] = b'/').is_err());
        assert!(with(|block| block[124..136].copy_from_slice(b"-00000000000")).is_err());
        assert!(with(|block| block[124..136].copy_from_slice(&[0xff; 12])).is_err());
        assert!(with(|block| block[124..136].copy_from_slice(&[0; 12])).is_err());
    }
}
