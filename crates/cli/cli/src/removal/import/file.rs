//! Reads and checks the lines of an export, in the encodings and line endings of `queen push`.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use queen_transfer::{End, Header, Item, Kind};

use crate::failure::Failure;
use crate::input::{Line, LineReader};
use crate::{backup, payload};

/// Four times what a node accepts by default. A line is held in memory several times.
const LINE_BYTES_MAX: usize = 256 << 20;
/// The first line is sent as one request, of which a node accepts so much by default.
const HEADER_BYTES_MAX: usize = 64 << 20;
const TAIL_BYTES: u16 = 4096;
const CUT_OFF: &str = "the export has no last line, so it is incomplete";

pub(super) struct ExportFile {
    lines: LineReader<Box<dyn Read + Send>>,
    /// The line that was read last.
    pub(super) line: Line,
}

impl ExportFile {
    /// Reads the first line. Also returns the last one if the input is a regular file.
    pub(super) fn open(path: &Path) -> Result<(Self, Header, Option<End>), Failure> {
        if path == Path::new("-") {
            return Self::new(Box::new(io::stdin())).map(|(file, header)| (file, header, None));
        }
        let input = backup::open(path)?;
        let tail = tail(&input).map_err(backup::said(path, "cannot be read"))?;
        let (file, header) = Self::new(Box::new(input))?;
        let end = tail.map(|tail| last_line(&tail).map_or_else(|| Self::find_end(path), Ok));
        Ok((file, header, end.transpose()?))
    }

    fn new(input: Box<dyn Read + Send>) -> Result<(Self, Header), Failure> {
        let mut lines = LineReader::open(input, HEADER_BYTES_MAX)?;
        let line = next(&mut lines)?.ok_or_else(|| Failure::said("the input is empty"))?;
        lines.set_bytes_max(LINE_BYTES_MAX);
        let file = Self { lines, line };
        // The parser would copy a string into its error.
        if file.text().starts_with('"') {
            return Err(file.invalid(&"this is not an export: it starts with a string"));
        }
        let header = serde_json::from_str(file.text())
            .map_err(|error| file.malformed("this is not an export: ", &error))?;
        Ok((file, header))
    }

    /// Reads a file that seems to lack its last line, to name the first thing that is wrong.
    fn find_end(path: &Path) -> Result<End, Failure> {
        let (mut file, _) = Self::new(Box::new(backup::open(path)?))?;
        while file.item()?.is_some() {}
        let end = serde_json::from_str(file.text()).map_err(|error| file.malformed("", &error))?;
        file.finish().map(|()| end)
    }

    /// The current line without the white space around it.
    pub(super) fn text(&self) -> &str {
        trimmed(&self.line)
    }

    pub(super) fn invalid(&self, problem: &dyn Display) -> Failure {
        Failure::said(format!("line {}: {problem}", self.line.number))
    }

    fn malformed(&self, prefix: &str, error: &serde_json::Error) -> Failure {
        match (self.line.reject_nul(), error.is_eof()) {
            (Err(error), _) => error.into(),
            (_, true) if self.line.ending.is_empty() => self.invalid(&CUT_OFF),
            (_, true) => self.invalid(
                &"the JSON does not end on this line: the line is cut off, or the file is indented and needs `jq -c .`",
            ),
            _ => self.invalid(&format_args!("{prefix}{}", payload::describe(error))),
        }
    }

    /// Reads and checks the next item; `None` at the last line.
    pub(super) fn item(&mut self) -> Result<Option<Item>, Failure> {
        self.line = next(&mut self.lines)?.ok_or_else(|| Failure::said(CUT_OFF))?;
        let error = match serde_json::from_str::<Item>(self.text()) {
            Ok(item) => return item.check().map(|_| Some(item)).map_err(|it| self.invalid(&it)),
            Err(error) => error,
        };
        match Kind::of(self.text().as_bytes()) {
            Ok(Kind::End) => Ok(None),
            Ok(Kind::Export) => {
                Err(self.invalid(&format_args!("another export begins: {CUT_OFF}")))
            }
            Ok(Kind::More) => Err(self
                .invalid(&"this ends a page of the API: leave it out, and append the next page")),
            Ok(_) => Err(self.malformed("", &error)),
            Err(error) => Err(self.malformed("", &error)),
        }
    }

    /// Checks that nothing follows the last line.
    pub(super) fn finish(&mut self) -> Result<(), Failure> {
        let Some(line) = next(&mut self.lines)? else { return Ok(()) };
        self.line = line;
        Err(self.invalid(&"this follows the last line: remove it, or import each export by itself"))
    }
}

/// Files that were joined have a byte-order mark at the start of each.
fn trimmed(line: &Line) -> &str {
    line.text.trim_start_matches('\u{feff}').trim()
}

/// The next line that is not blank.
fn next(lines: &mut LineReader<impl Read>) -> Result<Option<Line>, Failure> {
    loop {
        match lines.next()? {
            Some(line) if trimmed(&line).is_empty() => {}
            line => return Ok(line),
        }
    }
}

/// The last bytes of a regular file.
fn tail(file: &File) -> io::Result<Option<Vec<u8>>> {
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Ok(None);
    }
    let mut tail = vec![0; TAIL_BYTES.into()];
    let read = file.read_at(&mut tail, metadata.len().saturating_sub(TAIL_BYTES.into()))?;
    tail.truncate(read);
    Ok(Some(tail))
}

fn last_line(tail: &[u8]) -> Option<End> {
    // The line is ASCII, so UTF-16 differs only by its zeros.
    let text: Vec<u8> = tail.iter().copied().filter(|byte| *byte != 0).collect();
    let line = text.trim_ascii_end().rsplit(|byte| b"\r\n".contains(byte)).next()?;
    serde_json::from_slice(line).ok().filter(|end: &End| end.kind == Kind::End)
}
