//! Splits UTF-8 input into numbered lines of bounded length.

use std::io::{BufRead, BufReader, Read};

use super::encoding::{Decoded, to_utf8};
use super::{BUFFER_BYTES, InputError, MESSAGE_BYTES_MAX};

#[derive(Debug)]
pub struct Line {
    /// From 1.
    pub number: u64,
    /// Without the line ending.
    pub text: String,
    pub ending: &'static str,
}

impl Line {
    /// Rejects NUL characters, which in JSON or CSV indicate the wrong encoding.
    pub fn reject_nul(&self) -> Result<(), InputError> {
        if self.text.contains('\0') {
            return Err(InputError::at(
                self.number,
                "contains a NUL character: the file may be binary, UTF-32, or UTF-16 without a byte-order mark; \
                 save it as UTF-8 text",
            ));
        }
        Ok(())
    }
}

pub(super) type Lines<'a> = LineReader<Box<dyn Read + 'a>>;

pub struct LineReader<R> {
    input: BufReader<Decoded<R>>,
    number: u64,
    bytes_max: usize,
    /// Whether a carriage return ends a line without a line feed.
    ends_at_cr: bool,
}

impl<R: Read> LineReader<R> {
    pub(super) fn new(input: BufReader<Decoded<R>>) -> Self {
        Self { input, number: 0, bytes_max: MESSAGE_BYTES_MAX, ends_at_cr: false }
    }

    /// Reads lines of up to `bytes_max` bytes with any line ending.
    pub fn open(input: R, bytes_max: usize) -> Result<Self, InputError> {
        let input = BufReader::with_capacity(BUFFER_BYTES, to_utf8(input)?);
        Ok(Self { bytes_max, ..Self::new(input).ending_at_cr() })
    }

    /// Changes the limit for the next lines.
    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// Also accepts the line endings of "CSV (Macintosh)".
    pub(super) fn ending_at_cr(self) -> Self {
        Self { ends_at_cr: true, ..self }
    }

    fn find_end(&self) -> Option<usize> {
        let is_end = |byte: &u8| *byte == b'\n' || (self.ends_at_cr && *byte == b'\r');
        self.input.buffer().iter().position(is_end)
    }

    /// Whether a whole line is buffered.
    pub(super) fn is_ready(&self) -> bool {
        self.find_end().is_some()
    }

    fn fill(&mut self) -> Result<&[u8], InputError> {
        self.input.fill_buf().map_err(|error| InputError::of_read(self.number, error))
    }

    pub fn next(&mut self) -> Result<Option<Line>, InputError> {
        self.number += 1;
        // A long line is collected in pieces. One growing buffer would take twice the limit.
        let (mut pieces, mut bytes) = (Vec::new(), Vec::new());
        let mut end = None;
        while end.is_none() && !self.fill()?.is_empty() {
            if bytes.len() == BUFFER_BYTES {
                pieces.push(std::mem::replace(&mut bytes, Vec::with_capacity(BUFFER_BYTES)));
            }
            let (room, buffer) = (BUFFER_BYTES - bytes.len(), self.input.buffer());
            end = self.find_end().filter(|end| *end < room);
            let part = buffer.get(..end.map_or(room, |end| end + 1)).unwrap_or(buffer);
            bytes.extend_from_slice(part);
            self.input.consume(part.len());
            if pieces.len() * BUFFER_BYTES + bytes.len() > self.bytes_max + "\r\n".len() {
                return Err(InputError::longer_than(self.number, self.bytes_max));
            }
        }
        if !pieces.is_empty() {
            pieces.push(bytes);
            // With room for the line feed that may follow.
            bytes = Vec::with_capacity(pieces.iter().map(Vec::len).sum::<usize>() + 1);
            for piece in pieces {
                bytes.extend_from_slice(&piece);
            }
        }
        if bytes.is_empty() {
            return Ok(None);
        }
        if end.is_some() && bytes.ends_with(b"\r") && self.fill()?.starts_with(b"\n") {
            self.input.consume(1);
            bytes.push(b'\n');
        }
        let ending = ["\r\n", "\n", "\r"]
            .into_iter()
            .find(|ending| end.is_some() && bytes.ends_with(ending.as_bytes()))
            .unwrap_or_default();
        bytes.truncate(bytes.len() - ending.len());
        let text = String::from_utf8(bytes).map_err(|error| {
            // Latin-1 text can also end in the first byte of a UTF-8 character.
            if end.is_none() && error.utf8_error().error_len().is_none() {
                InputError::at(self.number, "is not UTF-8, or the input is cut off in a character")
            } else {
                InputError::not_utf8(self.number)
            }
        })?;
        Ok(Some(Line { number: self.number, text, ending }))
    }
}
