//! Answers written into one byte buffer, without a tree.

use std::io;

use bytes::Bytes;
use queen_record::ids::{Micros, Uuid};
use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};

use crate::time;

/// A JSON text under construction.
///
/// Shape: commas are set by looking at the last byte, which is sound because no complete JSON value ends
/// with `{`, `[` or `:`. Brackets are the caller's.
pub struct Json(Vec<u8>);

/// Writes byte strings as they are: they hold stored JSON.
struct Verbatim;

impl Formatter for Verbatim {
    fn write_byte_array<W: ?Sized + io::Write>(
        &mut self,
        out: &mut W,
        json: &[u8],
    ) -> io::Result<()> {
        out.write_all(if json.is_empty() { b"null" } else { json })
    }
}

impl Json {
    /// Serializes a value.
    pub fn of(value: &impl Serialize) -> serde_json::Result<Self> {
        let mut json = Self::new();
        value.serialize(&mut Serializer::with_formatter(&mut json.0, Verbatim))?;
        // The response budget counts the length, not the capacity.
        json.0.shrink_to(4096);
        Ok(json)
    }

    /// Appends the fields of a struct to the open object.
    pub fn fields(&mut self, value: &impl Serialize) {
        match Self::of(value).as_ref().map(Self::as_slice) {
            Ok([b'{', fields @ .., b'}']) => self.next().0.extend_from_slice(fields),
            _ => unreachable!("a response struct serializes to an object"),
        }
    }

    #[inline]
    pub fn with_capacity(bytes: usize) -> Self {
        Self(Vec::with_capacity(bytes))
    }

    #[inline]
    pub fn new() -> Self {
        Self::with_capacity(512)
    }

    /// Appends the text as it is.
    #[inline]
    pub fn raw(&mut self, text: &str) -> &mut Self {
        self.0.extend_from_slice(text.as_bytes());
        self
    }

    /// Appends bytes of complete JSON as they are; nothing renders `null`.
    #[inline]
    pub fn verbatim(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend_from_slice(if bytes.is_empty() { b"null" } else { bytes });
        self
    }

    /// Appends a part of the text so far once more.
    #[inline]
    pub fn repeat(&mut self, part: std::ops::Range<usize>) -> &mut Self {
        self.0.extend_from_within(part);
        self
    }

    /// Starts the next element of an array or the next field of an object.
    #[inline]
    pub fn next(&mut self) -> &mut Self {
        if !matches!(self.0.last(), None | Some(b'{' | b'[' | b':')) {
            self.0.push(b',');
        }
        self
    }

    /// Starts a field; `name` needs no escape.
    #[inline]
    pub fn field(&mut self, name: &str) -> &mut Self {
        self.next();
        self.0.push(b'"');
        self.raw(name).raw("\":")
    }

    #[inline]
    pub fn bool(&mut self, value: bool) -> &mut Self {
        self.raw(if value { "true" } else { "false" })
    }

    #[inline]
    pub fn null(&mut self) -> &mut Self {
        self.raw("null")
    }

    pub fn u64(&mut self, mut value: u64) -> &mut Self {
        let start = self.0.len();
        loop {
            self.0.push(b'0' + u8::try_from(value % 10).unwrap_or(0));
            value /= 10;
            if value == 0 {
                break;
            }
        }
        if let Some(digits) = self.0.get_mut(start..) {
            digits.reverse();
        }
        self
    }

    #[inline]
    pub fn string(&mut self, text: &str) -> &mut Self {
        self.0.push(b'"');
        self.escaped(text);
        self.0.push(b'"');
        self
    }

    /// A string whose bytes should be UTF-8; what is not is replaced.
    pub fn text(&mut self, bytes: &[u8]) -> &mut Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => self.string(text),
            Err(_) => self.string(&String::from_utf8_lossy(bytes)),
        }
    }

    pub fn uuid(&mut self, id: &Uuid) -> &mut Self {
        self.0.push(b'"');
        self.0.extend_from_slice(&id.text());
        self.0.push(b'"');
        self
    }

    /// A time with milliseconds.
    pub fn iso3(&mut self, at: Micros) -> &mut Self {
        self.0.push(b'"');
        time::iso3(&mut self.0, at);
        self.0.push(b'"');
        self
    }

    /// A time with an offset.
    pub fn iso_offset(&mut self, at: Micros) -> &mut Self {
        self.0.push(b'"');
        time::iso_offset(&mut self.0, at);
        self.0.push(b'"');
        self
    }

    /// The value, or `null`.
    pub fn option<T>(
        &mut self,
        value: Option<T>,
        render: impl FnOnce(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        match value {
            Some(value) => render(self, value),
            None => self.null(),
        }
    }

    pub fn bytes(self) -> Bytes {
        Bytes::from(self.0)
    }

    #[inline]
    pub fn as_slice(&self) -> &[u8] {
        &self.0
    }

    /// Copies runs that need no escape in one piece.
    fn escaped(&mut self, text: &str) {
        const HEX: &[u8; 16] = b"0123456789abcdef";
        let mut rest = text.as_bytes();
        // Most have none, and that is seen many bytes at a time.
        if !rest.iter().fold(false, |any, byte| any | needs_escape(*byte)) {
            self.0.extend_from_slice(rest);
            return;
        }
        while let Some(at) = rest.iter().position(|byte| needs_escape(*byte)) {
            let (run, tail) = rest.split_at(at);
            self.0.extend_from_slice(run);
            let Some((byte, tail)) = tail.split_first() else { break };
            match byte {
                b'"' => self.0.extend_from_slice(b"\\\""),
                b'\\' => self.0.extend_from_slice(b"\\\\"),
                b'\n' => self.0.extend_from_slice(b"\\n"),
                b'\r' => self.0.extend_from_slice(b"\\r"),
                b'\t' => self.0.extend_from_slice(b"\\t"),
                byte => {
                    self.0.extend_from_slice(b"\\u00");
                    for nibble in [byte >> 4, byte & 15] {
                        self.0.push(HEX.get(usize::from(nibble)).copied().unwrap_or(b'0'));
                    }
                }
            }
            rest = tail;
        }
        self.0.extend_from_slice(rest);
    }
}

fn needs_escape(byte: u8) -> bool {
    byte < 0x20 || byte == b'"' || byte == b'\\'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_and_elements_get_their_commas() {
        let mut json = Json::new();
        json.raw("{").field("a").u64(0).field("b").raw("[");
        json.next().u64(u64::MAX).next().null().raw("]").field("c").verbatim(b"").raw("}");
        let text = String::from_utf8(json.bytes().to_vec()).unwrap();
        assert_eq!(text, r#"{"a":0,"b":[18446744073709551615,null],"c":null}"#);
    }

    #[test]
    fn ratios_have_two_digits_behind_the_point() {
        for (part, whole, text) in [
            (0, 0, "0"),
            (3, 1, "3"),
            (1, 2, "0.5"),
            (1, 3, "0.33"),
            (7, 100, "0.07"),
            (10, 4, "2.5"),
        ] {
            let json = Json::of(&crate::wire::Decimal::ratio(part, whole)).unwrap();
            assert_eq!(json.as_slice(), text.as_bytes());
        }
    }

    proptest::proptest! {
        #[test]
        fn a_string_reads_back(text in proptest::prelude::any::<String>()) {
            let mut json = Json::new();
            json.string(&text);
            let back: String = serde_json::from_slice(json.as_slice()).unwrap();
            proptest::prop_assert_eq!(back, text);
        }

        #[test]
        fn a_number_reads_back(number in proptest::prelude::any::<u64>()) {
            let mut json = Json::new();
            json.u64(number);
            let expected = number.to_string();
            proptest::prop_assert_eq!(json.as_slice(), expected.as_bytes());
        }
    }
}
