//! Message headers: names with text values, stored as one block.
//!
//! ```text
//! block = count u16 | (name length u8 | name | value length u16 | value)*
//! ```
//!
//! Names ascend, and a block has at least one. A message without headers has no block, which the types here hold as no bytes.

use std::sync::Arc;

use crate::le::Reader;

/// The longest name, in bytes.
pub const NAME_BYTES_MAX: usize = 64;
/// The largest block, in bytes.
pub const BLOCK_BYTES_MAX: usize = 65_535;
/// Clients cannot set names with this prefix. [`crate::job`] has the headers that use it.
pub const RESERVED_PREFIX: &str = "queen-";

/// Whether only the broker may set a header.
pub fn is_reserved(name: &str) -> bool {
    name.starts_with(RESERVED_PREFIX)
}

/// The size of a block's count.
const COUNT_BYTES: usize = 2;

/// Why headers are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// The name is invalid. A long one is shortened.
    #[error("the name {0:?} must be 1 to 64 bytes of a-z, 0-9, '.', '_' and '-'")]
    Name(String),
    /// The name starts with [`RESERVED_PREFIX`].
    #[error("the name {0:?} starts with \"queen-\", which is reserved")]
    Reserved(String),
    /// The name is given twice.
    #[error("the name {0:?} is repeated")]
    Repeated(String),
    /// There are too many headers.
    #[error("a message has more than {0} headers (QUEEN_MAX_HEADERS)")]
    TooMany(usize),
    /// The block is too large.
    #[error("the headers of a message take more than {0} bytes (QUEEN_MAX_HEADER_BYTES)")]
    TooLarge(usize),
    /// The bytes are not a block.
    #[error("the block {0}")]
    Malformed(&'static str),
}

/// Whether a name has 1 to 64 bytes of `a-z`, `0-9`, `.`, `_` and `-`.
#[must_use]
pub fn is_valid_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b'-'))
}

fn check_name(name: &str) -> Result<(), HeaderError> {
    if is_valid_name(name) {
        return Ok(());
    }
    Err(HeaderError::Name(name.chars().take(NAME_BYTES_MAX + 1).collect()))
}

fn check_unreserved(name: &str) -> Result<(), HeaderError> {
    if is_reserved(name) {
        return Err(HeaderError::Reserved(name.to_owned()));
    }
    Ok(())
}

/// What a client may put into one message. Stored messages are not checked again, so the limits can be lowered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeaderLimits {
    /// The number of headers.
    pub count_max: usize,
    /// The size of the block.
    pub bytes_max: usize,
}

impl Default for HeaderLimits {
    fn default() -> Self {
        Self::new(64, 8192)
    }
}

impl HeaderLimits {
    /// The limits of the format.
    pub const WIDEST: Self = Self::new(usize::MAX, BLOCK_BYTES_MAX);

    /// The arguments are the fields of the same names.
    #[must_use]
    pub const fn new(count_max: usize, bytes_max: usize) -> Self {
        Self { count_max, bytes_max }
    }

    /// Checks a block that a client sent.
    ///
    /// # Errors
    /// It exceeds a limit, or has a reserved name.
    pub fn check(self, block: HeaderBlock<'_>) -> Result<(), HeaderError> {
        self.check_size(block.len(), block.0.len())?;
        block.iter().try_for_each(|(name, _)| check_unreserved(name))
    }

    fn check_size(self, count: usize, bytes: usize) -> Result<(), HeaderError> {
        let bytes_max = self.bytes_max.min(BLOCK_BYTES_MAX);
        if count > self.count_max {
            return Err(HeaderError::TooMany(self.count_max));
        }
        if bytes > bytes_max { Err(HeaderError::TooLarge(bytes_max)) } else { Ok(()) }
    }
}

/// The headers of a message, borrowed. The default is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeaderBlock<'a>(&'a [u8]);

impl<'a> HeaderBlock<'a> {
    /// Validates an encoded block.
    ///
    /// # Errors
    /// The bytes are not exactly one block with at least one header.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, HeaderError> {
        HeaderLimits::WIDEST.check_size(0, bytes.len())?;
        let mut reader = Reader::new(bytes);
        let count = reader.u16().filter(|count| *count > 0);
        let mut previous = "";
        for _ in 0..count.ok_or(HeaderError::Malformed("is empty"))? {
            let (name, _) = take_header(&mut reader)
                .ok_or(HeaderError::Malformed("is truncated, or is not UTF-8"))?;
            check_name(name)?;
            if name <= previous {
                return Err(HeaderError::Malformed("must have distinct names in ascending order"));
            }
            previous = name;
        }
        if !reader.rest().is_empty() {
            return Err(HeaderError::Malformed("has bytes after its last header"));
        }
        Ok(Self(bytes))
    }

    /// The encoded block; empty if there are no headers.
    #[must_use]
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// Whether there are no headers.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// The number of headers.
    #[must_use]
    pub fn len(self) -> usize {
        Reader::new(self.0).u16().map_or(0, usize::from)
    }

    /// The names and values, by ascending name.
    pub fn iter(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let mut reader = Reader::new(self.0.get(COUNT_BYTES..).unwrap_or_default());
        std::iter::from_fn(move || take_header(&mut reader))
    }

    /// The same without the reserved ones, which clients must not see.
    pub fn shown(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.iter().filter(|(name, _)| !is_reserved(name))
    }

    /// A copy that has the headers which `is_kept` selects, and `added` in place of any with the
    /// same names. Names may be reserved.
    ///
    /// # Errors
    /// A name is invalid or added twice, or the block would be too large for its format.
    pub(crate) fn edited(
        self,
        is_kept: impl Fn(&str) -> bool,
        added: &[(&str, &str)],
    ) -> Result<Headers, HeaderError> {
        let mut builder = HeadersBuilder::new(HeaderLimits::WIDEST);
        let kept =
            self.iter().filter(|(name, _)| is_kept(name) && added.iter().all(|it| it.0 != *name));
        for (name, value) in kept.chain(added.iter().copied()) {
            builder.add_any(name, value)?;
        }
        Ok(builder.finish())
    }

    /// A copy without some headers.
    pub fn without(self, is_removed: impl Fn(&str) -> bool) -> Headers {
        self.edited(|name| !is_removed(name), &[])
            .unwrap_or_else(|error| unreachable!("a part of a block is valid: {error}"))
    }

    /// The value of one header.
    #[must_use]
    pub fn get(self, name: &str) -> Option<&'a str> {
        self.iter().find(|(found, _)| *found == name).map(|(_, value)| value)
    }
}

fn take_header<'a>(reader: &mut Reader<'a>) -> Option<(&'a str, &'a str)> {
    let len = reader.u8()?;
    let name = std::str::from_utf8(reader.take(len.into())?).ok()?;
    let len = reader.u16()?;
    Some((name, std::str::from_utf8(reader.take(len.into())?).ok()?))
}

/// The headers of a message, owned. The default is none, and allocates nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Headers(Option<Arc<[u8]>>);

impl Headers {
    /// Borrows them.
    #[must_use]
    pub fn block(&self) -> HeaderBlock<'_> {
        HeaderBlock(self.0.as_deref().unwrap_or_default())
    }

    /// Whether there are no headers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

impl From<HeaderBlock<'_>> for Headers {
    #[inline]
    fn from(block: HeaderBlock<'_>) -> Self {
        Self((!block.is_empty()).then(|| block.0.into()))
    }
}

/// Collects a client's headers in any order.
#[derive(Debug)]
pub struct HeadersBuilder<S> {
    limits: HeaderLimits,
    sorted: Vec<(S, S)>,
    bytes: usize,
}

impl<S: AsRef<str>> HeadersBuilder<S> {
    /// Starts without headers.
    #[must_use]
    pub fn new(limits: HeaderLimits) -> Self {
        Self { limits, sorted: Vec::new(), bytes: COUNT_BYTES }
    }

    /// Adds a header.
    ///
    /// # Errors
    /// The name is invalid, reserved or repeated, or a limit would be exceeded. Nothing is added.
    pub fn add(&mut self, name: S, value: S) -> Result<(), HeaderError> {
        check_unreserved(name.as_ref())?;
        self.add_any(name, value)
    }

    /// Adds a header whose name may be reserved.
    ///
    /// # Errors
    /// As [`HeadersBuilder::add`].
    pub(crate) fn add_any(&mut self, name: S, value: S) -> Result<(), HeaderError> {
        let text = name.as_ref();
        check_name(text)?;
        let Err(at) = self.sorted.binary_search_by(|(other, _)| other.as_ref().cmp(text)) else {
            return Err(HeaderError::Repeated(text.to_owned()));
        };
        let bytes = self.bytes + 3 + text.len() + value.as_ref().len();
        // The broker's own headers do not count towards the limits of clients.
        let limits = if is_reserved(text) { HeaderLimits::WIDEST } else { self.limits };
        limits.check_size(self.sorted.len() + 1, bytes)?;
        self.bytes = bytes;
        self.sorted.insert(at, (name, value));
        Ok(())
    }

    /// Encodes the headers.
    #[must_use]
    #[expect(clippy::cast_possible_truncation, reason = "`add` has checked every length")]
    pub fn finish(self) -> Headers {
        if self.sorted.is_empty() {
            return Headers::default();
        }
        let mut block = Vec::with_capacity(self.bytes);
        block.extend_from_slice(&(self.sorted.len() as u16).to_le_bytes());
        for (name, value) in &self.sorted {
            let (name, value) = (name.as_ref(), value.as_ref());
            block.push(name.len() as u8);
            block.extend_from_slice(name.as_bytes());
            block.extend_from_slice(&(value.len() as u16).to_le_bytes());
            block.extend_from_slice(value.as_bytes());
        }
        Headers(Some(block.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compress::{PayloadCompressor, content_size, decompress, has_headers};
    use crate::frame::{Frame, FrameReader};
    use crate::ids::Uuid;

    const BLOCK: &[u8] = b"\x02\x00\x01a\x00\x00\x04type\x02\x00\xc3\xa9";

    #[test]
    fn the_stored_form_is_fixed() {
        let mut builder = HeadersBuilder::new(HeaderLimits::default());
        builder.add("type", "é").unwrap();
        builder.add("a", "").unwrap();
        let headers = builder.finish();
        let mut frame = Frame::new(Uuid([7; 16]), "t", b"{}");
        (frame.headers, frame.producer_sub) = (headers.block(), Some("p"));
        let mut out = Vec::new();
        frame.encode(&mut out).unwrap();
        let head = [&[42, 0, 0, 0, 10][..], &[7; 16], b"\x01\x00t\x01\x00p\x0f\x00"].concat();
        assert_eq!(out, [&head, BLOCK, b"{}"].concat());
        let read = FrameReader::new(&out).next().unwrap().unwrap();
        assert_eq!(read, frame);
        assert_eq!((read.headers.get("type"), read.headers.get("b")), (Some("é"), None));
    }

    #[test]
    fn only_one_encoding_is_valid() {
        for len in 0..BLOCK.len() {
            assert!(HeaderBlock::parse(&BLOCK[..len]).is_err(), "{len} bytes");
        }
        for block in [
            &b"\x00\x00"[..],
            b"\x01\x00\x01a\x00\x00x",
            b"\x01\x00\x01A\x00\x00",
            b"\x01\x00\x00\x00\x00",
            b"\x01\x00\x01a\x01\x00\xff",
            b"\x02\x00\x01b\x00\x00\x01a\x00\x00",
            b"\x02\x00\x01a\x00\x00\x01a\x00\x00",
        ] {
            assert!(HeaderBlock::parse(block).is_err(), "{block:?}");
        }
    }

    #[test]
    fn a_refused_header_leaves_room_for_others() {
        let mut builder = HeadersBuilder::new(HeaderLimits::new(2, 11));
        builder.add("a", "").unwrap();
        assert_eq!(builder.add("b", "12"), Err(HeaderError::TooLarge(11)));
        builder.add("b", "1").unwrap();
        assert_eq!(builder.add("c", ""), Err(HeaderError::TooMany(2)));
        assert_eq!(builder.finish().block().as_bytes().len(), 11);
    }

    #[test]
    fn a_compressed_record_shows_that_it_has_headers() {
        // The zstd header of the larger payload has a window descriptor.
        for (len, block) in [(600, None), (600, Some(BLOCK)), (4 << 20, Some(BLOCK))] {
            let (data, mut frames) = (vec![b'1'; len], Vec::new());
            let mut frame = Frame::new(Uuid([7; 16]), "t", &data);
            frame.encode(&mut frames).unwrap();
            frame.headers = block.map(|it| HeaderBlock::parse(it).unwrap()).unwrap_or_default();
            frame.encode(&mut frames).unwrap();
            let packed = PayloadCompressor::new(1).unwrap().compress_frames(&frames).unwrap();
            assert_eq!(has_headers(&packed, true), block.is_some());
            assert_eq!(has_headers(&frames, false), block.is_some());
            assert_eq!(content_size(&packed).unwrap(), frames.len() as u64);
            assert_eq!(decompress(&packed).unwrap(), frames);
        }
    }
}
