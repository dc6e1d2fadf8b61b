//! Removes a byte-order mark and converts UTF-16 to UTF-8. Invalid UTF-16 is an error, never a replacement character.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Chain, Cursor, Read};

use encoding_rs::{DecoderResult, Encoding, UTF_8};

const MARKS: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];
/// Of one step of the decoder.
const DECODED_BYTES_MAX: usize = 8192;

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
    while MARKS.iter().any(|mark| mark.len() > start.len() && mark.starts_with(&start)) {
        let Some(byte) = input.fill_buf()?.first() else { break };
        if start.is_empty() && byte.is_ascii() {
            break;
        }
        start.push(*byte);
        input.consume(1);
    }
    Ok(Decoded(match Encoding::for_bom(&start) {
        None => Decoder::Utf8(Cursor::new(start).chain(input)),
        Some((encoding, _)) if encoding == UTF_8 => Decoder::Utf8(Cursor::default().chain(input)),
        Some((encoding, _)) => Decoder::Utf16(Utf16 {
            input,
            decoder: encoding.new_decoder_without_bom_handling(),
            decoded: VecDeque::new(),
            state: State::Reading,
        }),
    }))
}

struct Utf16<R> {
    input: BufReader<R>,
    decoder: encoding_rs::Decoder,
    decoded: VecDeque<u8>,
    state: State,
}

/// What follows the text that has been decoded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Reading,
    Ended,
    Invalid,
}

impl<R: Read> Read for Utf16<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoded.is_empty() && self.state == State::Reading {
            let bytes = self.input.fill_buf()?;
            let is_last = bytes.is_empty();
            let mut text = String::with_capacity(DECODED_BYTES_MAX);
            let (result, count) =
                self.decoder.decode_to_string_without_replacement(bytes, &mut text, is_last);
            self.input.consume(count);
            self.decoded = text.into_bytes().into();
            self.state = match result {
                DecoderResult::Malformed(..) => State::Invalid,
                DecoderResult::InputEmpty if is_last => State::Ended,
                DecoderResult::InputEmpty | DecoderResult::OutputFull => State::Reading,
            };
        }
        if self.decoded.is_empty() && self.state == State::Invalid {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid or truncated UTF-16"));
        }
        self.decoded.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives one byte at a time, like a slow pipe.
    struct Trickle<'a>(&'a [u8]);

    impl Read for Trickle<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            (&mut self.0).take(1).read(buffer)
        }
    }

    /// The text up to any error, and whether there was none.
    fn decode(input: impl Read) -> (String, bool) {
        let mut bytes = Vec::new();
        let is_valid = to_utf8(input).unwrap().read_to_end(&mut bytes).is_ok();
        (String::from_utf8(bytes).unwrap(), is_valid)
    }

    #[test]
    fn invalid_utf16_fails_after_the_text_before_it() {
        let cases: [(&[u8], &str, bool); 9] = [
            (b"\xef\xbb\xbfa", "a", true),
            (b"\xff\xfe", "", true),
            (b"\xff\xfea\0\x3d\xd8\x00\xde", "a\u{1f600}", true),
            (b"\xfe\xff\0a\xd8\x3d\xde\x00", "a\u{1f600}", true),
            (b"\xff\xfe\xff\xfea\0", "\u{feff}a", true),
            (b"\xff\xfea\0b", "a", false),
            (b"\xff\xfea\0\x3d\xd8", "a", false),
            (b"\xff\xfea\0\x3d\xd8b\0", "a", false),
            (b"\xfe\xff\0a\xde\x00\0b", "a", false),
        ];
        for (input, text, is_valid) in cases {
            assert_eq!(decode(input), (text.to_owned(), is_valid), "{input:?}");
            assert_eq!(decode(Trickle(input)), (text.to_owned(), is_valid), "{input:?}");
        }
    }

    #[test]
    fn a_text_that_grows_beyond_the_buffer_is_whole() {
        let text = "\u{20ac}\u{1f600}".repeat(DECODED_BYTES_MAX);
        let marked = format!("\u{feff}{text}");
        let input: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(decode(&input[..]), (text, true));
    }
}
