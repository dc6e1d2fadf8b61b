//! The fields that messages are made of. Integers are little-endian, and a blob, a string or a list starts with its length as a `u32`.
#![expect(
    clippy::missing_errors_doc,
    reason = "every reader fails in the ways that `WireError` lists"
)]

use bytes::{Buf, BufMut, Bytes};

/// Why a message cannot be decoded.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum WireError {
    /// It ends early.
    #[error("the message ends early")]
    Short,
    /// This many bytes follow its end.
    #[error("the message has {0} trailing bytes")]
    Long(usize),
    /// A field has a value that this version does not know.
    #[error("{what} {found} is unknown")]
    Unknown {
        /// The field.
        what: &'static str,
        /// Its value.
        found: u64,
    },
    /// An entry in it is invalid.
    #[error("cannot decode an entry: {0}")]
    Entry(String),
    /// A string in it is not UTF-8.
    #[error("a string is not UTF-8")]
    Text,
    /// A membership in it is invalid.
    #[error("invalid membership: {0}")]
    Membership(String),
}

type Result<T> = std::result::Result<T, WireError>;

/// Reads a byte.
pub fn u8_of(from: &mut Bytes) -> Result<u8> {
    from.try_get_u8().map_err(|_| WireError::Short)
}

/// Reads a `u32`.
pub fn u32_of(from: &mut Bytes) -> Result<u32> {
    from.try_get_u32_le().map_err(|_| WireError::Short)
}

/// Reads a `u64`.
pub fn u64_of(from: &mut Bytes) -> Result<u64> {
    from.try_get_u64_le().map_err(|_| WireError::Short)
}

/// Reads a byte that must be 0 or 1.
pub fn bool_of(from: &mut Bytes) -> Result<bool> {
    match u8_of(from)? {
        0 => Ok(false),
        1 => Ok(true),
        found => Err(WireError::Unknown { what: "flag", found: found.into() }),
    }
}

/// Appends bytes after their length.
pub fn put_blob(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32_le(length(bytes.len()));
    out.put_slice(bytes);
}

/// Reads what [`put_blob`] wrote, without copying.
pub fn blob_of(from: &mut Bytes) -> Result<Bytes> {
    let len = u32_of(from)? as usize;
    if len > from.len() {
        return Err(WireError::Short);
    }
    Ok(from.split_to(len))
}

/// Reads a blob that must be UTF-8.
pub fn text_of(from: &mut Bytes) -> Result<String> {
    let bytes = blob_of(from)?;
    String::from_utf8(bytes.to_vec()).map_err(|_| WireError::Text)
}

/// As many items as said; each has at least `least` bytes.
pub fn list<T>(
    from: &mut Bytes,
    least: usize,
    mut item: impl FnMut(&mut Bytes) -> Result<T>,
) -> Result<Vec<T>> {
    let count = u32_of(from)? as usize;
    if count > from.len() / least.max(1) {
        return Err(WireError::Short);
    }
    let mut items = Vec::with_capacity(count);
    for _ in 0..count {
        items.push(item(from)?);
    }
    Ok(items)
}

/// A length as it is sent. The size limit of a frame keeps it in range.
pub fn length(len: usize) -> u32 {
    u32::try_from(len).unwrap_or_else(|_| panic!("{len} bytes passed a limit of 4 GiB"))
}
