//! Removes a byte-order mark and converts UTF-16 to UTF-8. Invalid UTF-16 is an error, never a replacement character.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Chain, Cursor, Read};

const UTF8: &[u8] = b"\xef\xbb\xbf";
const UTF16_LE: &[u8] = b"\xff\xfe";
const UTF16_BE: &[u8] = b"\xfe\xff";

/// An input as UTF-8.
pub struct Decoded<R>(Decoder<R>);

enum Decoder<R> {
    /// With the bytes that were read in search of a mark.
    Utf8(Chain<Cursor<Vec<u8>>, BufReader<R>>),
    Utf16(Utf16<R>),
}

impl<R: Read> Read for Decoded<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.0 {
            Decoder::Utf8(input) => input.read(buffer),
            Decoder::Utf16(input) => input.read(buffer),
        }
    }
}

pub fn to_utf8<R: Read>(input: R) -> io::Result<Decoded<R>> {
    let mut input = BufReader::new(input);
    let mut start = Vec::new();
    // Reads only while a mark is possible, so that a short first line of a slow input is not held back.
    while [UTF8, UTF16_LE, UTF16_BE]
        .iter()
        .any(|mark| mark.len() > start.len() && mark.starts_with(&start))
    {
        let Some(byte) = input.fill_buf()?.first() else { break };
        if start.is_empty() && byte.is_ascii() {
            break;
        }
        start.push(*byte);
        input.consume(1);
    }
    Ok(Decoded(match &*start {
        UTF8 => Decoder::Utf8(Cursor::default().chain(input)),
        UTF16_LE | UTF16_BE => Decoder::Utf16(Utf16 {
            input,
            is_big_endian: start == UTF16_BE,
            decoded: VecDeque::new(),
        }),
        _ => Decoder::Utf8(Cursor::new(start).chain(input)),
    }))
}

struct Utf16<R> {
    input: BufReader<R>,
    is_big_endian: bool,
    decoded: VecDeque<u8>,
}

impl<R: Read> Utf16<R> {
    fn convert(&self, bytes: [u8; 2]) -> u16 {
        let unit = u16::from_le_bytes(bytes);
        if self.is_big_endian { unit.swap_bytes() } else { unit }
    }

    fn read_unit(&mut self) -> io::Result<u16> {
        let mut bytes = [0; 2];
        match self.input.read_exact(&mut bytes) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(invalid()),
            result => result.map(|()| self.convert(bytes)),
        }
    }

    /// Decodes one character. It may wait for input, and it may fail.
    fn decode_one(&mut self) -> io::Result<()> {
        let first = self.read_unit()?;
        let second = if (0xd800..0xdc00).contains(&first) { Some(self.read_unit()?) } else { None };
        for character in char::decode_utf16([first].into_iter().chain(second)) {
            self.push(character.map_err(|_| invalid())?);
        }
        Ok(())
    }

    /// Decodes buffered characters up to the first invalid or incomplete one.
    fn decode_buffered(&mut self) {
        let units = self.input.buffer().as_chunks().0.iter().map(|bytes| self.convert(*bytes));
        let characters: Vec<char> = char::decode_utf16(units).map_while(Result::ok).collect();
        for character in characters {
            self.input.consume(2 * character.len_utf16());
            self.push(character);
        }
    }

    fn push(&mut self, character: char) {
        self.decoded.extend(character.encode_utf8(&mut [0; 4]).bytes());
    }
}

impl<R: Read> Read for Utf16<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.decoded.is_empty() && !self.input.fill_buf()?.is_empty() {
            self.decode_one()?;
            self.decode_buffered();
        }
        self.decoded.read(buffer)
    }
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "invalid or truncated UTF-16")
}
