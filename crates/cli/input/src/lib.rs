//! Reads messages from a stream: JSON Lines, indented JSON, a JSON array, CSV or plain text.
//!
//! ```text
//!   bytes -> encoding (to UTF-8) -> lines -> json | csv | text -> batches
//!                                -> array
//! ```
//!
//! Memory is bounded by one batch and one message. Input that could mean two things is an error.
//!
//! It also parses the durations in arguments. The items serve the commands.
#![forbid(unsafe_code)]
#![expect(missing_docs, clippy::missing_errors_doc, reason = "the items serve only the commands")]
#![expect(clippy::should_implement_trait, reason = "a reader's `next` can fail")]

mod array;
mod csv;
pub mod durations;
mod encoding;
pub mod field;
mod json;
mod lines;
pub mod payload;
mod spellings;
mod suggest;
mod totals;

use std::io::{self, BufReader, Read};

use serde_json::value::RawValue;

pub use self::csv::{CsvArgs, column_named};
pub use self::encoding::{Decoded, to_utf8};
pub use self::lines::{Line, LineReader};
pub use self::spellings::Spellings;
pub use self::suggest::did_you_mean;
use lines::Lines;

/// Bytes that are read at once.
const BUFFER_BYTES: usize = 1024 * 1024;
/// Payload bytes of a batch of several messages, far below the limit of a request.
const BATCH_BYTES: usize = 8 * 1024 * 1024;
/// The largest request that a node accepts, less the fields around a payload.
const MESSAGE_BYTES_MAX: usize = 63 * 1024 * 1024;

type Input<'a> = BufReader<Decoded<Box<dyn Read + 'a>>>;

/// How the input is divided into messages.
#[derive(Clone, Copy, Debug)]
pub enum Format<'a> {
    /// As `Json`, except that an array of several lines is refused as ambiguous.
    Auto,
    /// One message for each JSON document.
    Json,
    /// One message for each element of a JSON array.
    Array,
    /// One JSON object for each row.
    Csv(&'a CsvArgs),
    /// One JSON string for each line.
    Text,
}

/// One message.
#[derive(Debug)]
pub struct Row {
    /// The line on which it starts, from 1.
    pub line: u64,
    pub payload: Box<RawValue>,
}

/// Why the input cannot be read further.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    #[error("line {line} {problem}")]
    Invalid { line: u64, problem: String },
    #[error("cannot read the input: {0}")]
    Io(#[from] io::Error),
}

impl InputError {
    /// `problem` continues a sentence that starts with "line N".
    pub fn at(line: u64, problem: impl Into<String>) -> Self {
        Self::Invalid { line, problem: problem.into() }
    }

    /// A failed read. Decoding errors belong to the current line.
    fn of_read(line: u64, error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::InvalidData => Self::at(line, format!("cannot be decoded: {error}")),
            _ => Self::Io(error),
        }
    }

    fn not_utf8(line: u64) -> Self {
        Self::at(line, "is not UTF-8: save the file as UTF-8 text, or convert it with iconv")
    }

    fn too_long(line: u64) -> Self {
        Self::longer_than(line, MESSAGE_BYTES_MAX)
    }

    fn longer_than(line: u64, bytes: usize) -> Self {
        Self::at(line, format!("starts a message of more than {bytes} bytes"))
    }
}

/// The result of reading a little more input.
#[derive(Debug)]
enum Step {
    Row(Row),
    /// The input so far completes no message.
    Pending,
    End,
}

trait Parser {
    fn step(&mut self) -> Result<Step, InputError>;

    /// Whether buffered input is available for the next step.
    fn is_ready(&self) -> bool;
}

struct Text<'a>(Lines<'a>);

impl Parser for Text<'_> {
    fn step(&mut self) -> Result<Step, InputError> {
        let Some(line) = self.0.next()? else { return Ok(Step::End) };
        let payload = payload::parse(&line.text, true)
            .map_err(|error| InputError::at(line.number, format!("cannot be encoded: {error}")))?;
        Ok(Step::Row(Row { line: line.number, payload }))
    }

    fn is_ready(&self) -> bool {
        self.0.is_ready()
    }
}

/// The messages of an input, in batches.
pub struct Batches<'a> {
    parser: Box<dyn Parser + 'a>,
    /// A step that was read but belongs after the previous batch.
    deferred: Option<Result<Step, InputError>>,
}

impl<'a> Batches<'a> {
    pub fn open(input: impl Read + 'a, format: Format<'a>) -> Result<Self, InputError> {
        let input: Box<dyn Read + 'a> = Box::new(input);
        let input = BufReader::with_capacity(BUFFER_BYTES, to_utf8(input)?);
        let parser: Box<dyn Parser + 'a> = match format {
            Format::Auto => Box::new(json::Documents::new(Lines::new(input), false)),
            Format::Json => Box::new(json::Documents::new(Lines::new(input), true)),
            Format::Array => Box::new(array::Elements::new(input)),
            Format::Csv(args) => Box::new(csv::Rows::new(Lines::new(input).ending_at_cr(), args)),
            Format::Text => Box::new(Text(Lines::new(input))),
        };
        Ok(Self { parser, deferred: None })
    }

    /// Returns up to `count_max` messages, or `None` at the end. An error comes after all messages before it.
    ///
    /// Only the first message is waited for, so that a slow input is passed on as it arrives.
    pub fn next(&mut self, count_max: usize) -> Result<Option<Vec<Row>>, InputError> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while rows.is_empty() || (rows.len() < count_max && self.parser.is_ready()) {
            match self.deferred.take().unwrap_or_else(|| self.parser.step()) {
                Ok(Step::Pending) => {}
                Ok(Step::Row(row))
                    if rows.is_empty() || bytes + row.payload.get().len() <= BATCH_BYTES =>
                {
                    bytes += row.payload.get().len();
                    rows.push(row);
                }
                last if rows.is_empty() => return last.map(|_| None),
                other => {
                    self.deferred = Some(other);
                    break;
                }
            }
        }
        Ok(Some(rows))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each message as `line:payload`, followed by the error if there is one.
    pub(super) fn read(input: impl AsRef<[u8]>, format: Format<'_>) -> Vec<String> {
        let mut batches = Batches::open(input.as_ref(), format).unwrap();
        let mut found = Vec::new();
        loop {
            match batches.next(100) {
                Ok(Some(rows)) => {
                    found.extend(rows.iter().map(|row| format!("{}:{}", row.line, row.payload)));
                }
                Ok(None) => return found,
                Err(error) => return [found, vec![error.to_string()]].concat(),
            }
        }
    }

    #[track_caller]
    pub(super) fn assert_fails(input: impl AsRef<[u8]>, format: Format<'_>, expected: &str) {
        let found = read(input, format);
        assert!(found.last().is_some_and(|last| last.starts_with(expected)), "{found:?}");
    }

    /// An input that returns one part for each read.
    struct Parts(Vec<&'static [u8]>);

    impl Read for Parts {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            if self.0.is_empty() {
                return Ok(0);
            }
            self.0.remove(0).read(buffer)
        }
    }

    #[test]
    fn a_batch_does_not_wait_for_more_input() {
        let parts = Parts(vec![b"1\n2\r\n\n3", b"4\n[5,\n", b"6]\n", b"7"]);
        let mut batches = Batches::open(parts, Format::Json).unwrap();
        for expected in [&["1", "2"][..], &["34"], &["[5,6]"], &["7"]] {
            let rows = batches.next(100).unwrap().unwrap();
            assert_eq!(rows.iter().map(|row| row.payload.get()).collect::<Vec<_>>(), expected);
        }
        assert!(batches.next(100).unwrap().is_none());
    }

    #[test]
    fn a_batch_is_bounded_unless_it_is_one_message() {
        let (small, large) = ("1".repeat(BUFFER_BYTES / 4), "2".repeat(BATCH_BYTES + 1));
        let input = [&*small, &small, &large, &small].join("\n") + "\n";
        let mut batches = Batches::open(input.as_bytes(), Format::Auto).unwrap();
        let mut lines = Vec::new();
        while let Some(rows) = batches.next(100).unwrap() {
            let bytes: usize = rows.iter().map(|row| row.payload.get().len()).sum();
            assert!(bytes <= BATCH_BYTES || rows.len() == 1, "{bytes}");
            lines.extend(rows.iter().map(|row| row.line));
        }
        assert_eq!(lines, [1, 2, 3, 4]);
    }

    #[test]
    fn an_endless_line_is_an_error() {
        let mut batches = Batches::open(io::repeat(b'1'), Format::Text).unwrap();
        assert!(batches.next(1).unwrap_err().to_string().starts_with("line 1 starts a message"));
    }

    #[test]
    fn byte_order_marks_select_the_encoding() {
        let text = "\u{feff}\"é𝄞\"\r\n2\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
        let little: Vec<u8> = utf16(u16::to_le_bytes);
        for input in [text.as_bytes(), &little, &utf16(|unit| unit.swap_bytes().to_le_bytes())] {
            assert_eq!(read(input, Format::Auto), ["1:\"é𝄞\"", "2:2"]);
        }
        assert_fails(&little[..little.len() - 1], Format::Auto, "line 2 cannot be decoded");
        assert_fails(b"1\0\n\0", Format::Auto, "line 1 contains a NUL");
        assert_fails(b"1\n\"\xe9\"\n", Format::Auto, "line 2 is not UTF-8");
    }
}
