//! Reads the primitive types of a request, in the classic and in the flexible encoding.

use bytes::{Buf, Bytes};

use crate::{ITEMS_MAX, varint};

/// The longest string. The classic encoding cannot express more, and a response may have to repeat it.
const STRING_BYTES_MAX: usize = i16::MAX as usize;
/// What an array item takes when it is decoded and handled, and the longest name that a handler copies.
const ITEM_BYTES: usize = 192;
const NAME_BYTES_MAX: usize = 256;

/// Why a request cannot be decoded. The connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// A field, a length or a count goes beyond the end.
    #[error("the request ends in the middle of a field")]
    Truncated,
    /// A negative length, or null where it is not allowed.
    #[error("the request has an invalid length")]
    Length,
    /// A string is not UTF-8, or is too long.
    #[error("the request has an invalid string")]
    Text,
    /// More items than [`ITEMS_MAX`], or than the limit of one array.
    #[error("the request has more than {0} items")]
    TooManyItems(usize),
    /// The request type or its version is not served.
    #[error("request type {key}, version {version} is not supported")]
    Unsupported {
        /// The API key.
        key: i16,
        /// The API version.
        version: i16,
    },
}

pub(crate) type Read<T> = Result<T, Malformed>;

pub(crate) struct Reader {
    rest: Bytes,
    pub(crate) version: i16,
    pub(crate) is_flexible: bool,
    items_left: usize,
    /// The length of the last string. The items that follow a topic's name may each be given a copy of it.
    name_bytes: usize,
    /// The sum for [`crate::request::Header::memory`].
    pub(crate) memory: usize,
    pub(crate) commit_epochs: Vec<i32>,
}

impl Reader {
    pub(crate) fn new(bytes: Bytes) -> Self {
        Self {
            rest: bytes,
            version: 0,
            is_flexible: false,
            items_left: ITEMS_MAX,
            name_bytes: 0,
            memory: 0,
            commit_epochs: Vec::new(),
        }
    }

    pub(crate) fn i8(&mut self) -> Read<i8> {
        self.rest.try_get_i8().map_err(|_| Malformed::Truncated)
    }

    pub(crate) fn bool(&mut self) -> Read<bool> {
        Ok(self.i8()? != 0)
    }

    pub(crate) fn i16(&mut self) -> Read<i16> {
        self.rest.try_get_i16().map_err(|_| Malformed::Truncated)
    }

    pub(crate) fn i32(&mut self) -> Read<i32> {
        self.rest.try_get_i32().map_err(|_| Malformed::Truncated)
    }

    pub(crate) fn i64(&mut self) -> Read<i64> {
        self.rest.try_get_i64().map_err(|_| Malformed::Truncated)
    }

    pub(crate) fn uuid(&mut self) -> Read<[u8; 16]> {
        self.rest.try_get_u128().map(u128::to_be_bytes).map_err(|_| Malformed::Truncated)
    }

    /// Reads a field that exists from `version` on.
    pub(crate) fn since<T>(
        &mut self,
        version: i16,
        read: impl FnOnce(&mut Self) -> Read<T>,
    ) -> Read<Option<T>> {
        (self.version >= version).then(|| read(self)).transpose()
    }

    fn varint(&mut self) -> Read<i64> {
        let mut rest = &*self.rest;
        let value = varint::unsigned(&mut rest).ok_or(Malformed::Truncated)?;
        self.rest.advance(self.rest.len() - rest.len());
        i64::try_from(value).map_err(|_| Malformed::Length)
    }

    /// A length or count, or `None` for null. Every item has at least one byte, so neither can exceed the bytes that remain.
    fn length(&mut self, classic: fn(&mut Self) -> Read<i64>) -> Read<Option<usize>> {
        match if self.is_flexible { self.varint()? - 1 } else { classic(self)? } {
            -1 => Ok(None),
            length => self.available(length).map(Some),
        }
    }

    fn available(&self, length: i64) -> Read<usize> {
        let length = usize::try_from(length).map_err(|_| Malformed::Length)?;
        if length > self.rest.len() { Err(Malformed::Truncated) } else { Ok(length) }
    }

    pub(crate) fn nullable_string(&mut self) -> Read<Option<String>> {
        let Some(length) = self.length(|from| from.i16().map(i64::from))? else { return Ok(None) };
        let bytes = self.rest.split_to(length);
        self.name_bytes = length.min(NAME_BYTES_MAX);
        let text = std::str::from_utf8(&bytes).ok().filter(|_| length <= STRING_BYTES_MAX);
        Ok(Some(text.ok_or(Malformed::Text)?.to_owned()))
    }

    pub(crate) fn string(&mut self) -> Read<String> {
        self.nullable_string()?.ok_or(Malformed::Length)
    }

    /// A slice of the frame. Null reads as empty.
    pub(crate) fn slice(&mut self) -> Read<Bytes> {
        let length = self.length(|from| from.i32().map(i64::from))?;
        Ok(self.rest.split_to(length.unwrap_or(0)))
    }

    /// Like [`Reader::slice`], for bytes that outlive the frame.
    pub(crate) fn copy(&mut self) -> Read<Bytes> {
        Ok(Bytes::copy_from_slice(&self.slice()?))
    }

    pub(crate) fn nullable_array<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Read<T>,
    ) -> Read<Option<Vec<T>>> {
        let Some(count) = self.length(|from| from.i32().map(i64::from))? else { return Ok(None) };
        let left = self.items_left.checked_sub(count);
        self.items_left = left.ok_or(Malformed::TooManyItems(ITEMS_MAX))?;
        self.memory += count * (ITEM_BYTES + 2 * self.name_bytes);
        // The vector grows with the items that are really there.
        (0..count).map(|_| item(self)).collect::<Read<_>>().map(Some)
    }

    pub(crate) fn array<T>(&mut self, item: impl FnMut(&mut Self) -> Read<T>) -> Read<Vec<T>> {
        self.nullable_array(item)?.ok_or(Malformed::Length)
    }

    /// An array of structures, each of which ends with tagged fields.
    pub(crate) fn nullable_structs<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Read<T>,
    ) -> Read<Option<Vec<T>>> {
        self.nullable_array(|from| item(from).and_then(|value| from.tags().map(|()| value)))
    }

    pub(crate) fn structs<T>(&mut self, item: impl FnMut(&mut Self) -> Read<T>) -> Read<Vec<T>> {
        self.nullable_structs(item)?.ok_or(Malformed::Length)
    }

    /// Skips tagged fields. The served versions define none that matters.
    pub(crate) fn tags(&mut self) -> Read<()> {
        if !self.is_flexible {
            return Ok(());
        }
        for _ in 0..self.varint()? {
            let (_tag, size) = (self.varint()?, self.varint()?);
            self.rest.advance(self.available(size)?);
        }
        Ok(())
    }
}
