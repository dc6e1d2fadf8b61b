//! JSON Lines, and documents that are indented over several lines. Each document starts on a new line.

use serde_json::value::RawValue;

use super::lines::{Line, Lines};
use super::{InputError, MESSAGE_BYTES_MAX, Parser, Row, Step};
use crate::payload;

/// Tracks strings and brackets to find the end of a value. `serde_json` validates the value afterwards.
#[derive(Debug, Default)]
pub(super) struct Nesting {
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

impl Nesting {
    pub(super) fn feed(&mut self, byte: u8) {
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'\\' if self.in_string => self.is_escaped = true,
            b'"' => self.in_string = !self.in_string,
            b'{' | b'[' if !self.in_string => self.depth += 1,
            b'}' | b']' if !self.in_string => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.depth == 0 && !self.in_string
    }
}

/// Validates a value that starts on `line`, and removes the white space between its tokens.
pub(super) fn compact(text: &str, line: u64) -> Result<Row, InputError> {
    let invalid = |error| syntax_error(line, &error);
    serde_json::from_str::<&RawValue>(text).map_err(invalid)?;
    let mut nesting = Nesting::default();
    let mut text = text.to_owned();
    text.retain(|character| {
        nesting.feed(u8::try_from(character).unwrap_or(u8::MAX));
        nesting.in_string || !character.is_ascii_whitespace()
    });
    Ok(Row { line, payload: RawValue::from_string(text).map_err(invalid)? })
}

fn syntax_error(start: u64, error: &serde_json::Error) -> InputError {
    let line = start + error.line().saturating_sub(1) as u64;
    let reason = payload::reason(error);
    InputError::at(
        start,
        format!("starts a value that is not valid JSON ({reason} on line {line})"),
    )
}

/// The text around a byte position.
fn excerpt(text: &str, position: usize) -> &str {
    const RADIUS: usize = 16;
    let start = text.floor_char_boundary(position.saturating_sub(RADIUS));
    text.get(start..text.ceil_char_boundary(position + RADIUS)).unwrap_or_default()
}

/// A document whose first line is incomplete.
struct Partial {
    line: u64,
    line_count: u64,
    text: String,
    nesting: Nesting,
    /// The error of the first line on its own.
    line_error: InputError,
}

pub(super) struct Documents<'a> {
    lines: Lines<'a>,
    accepts_indented_arrays: bool,
    partial: Option<Partial>,
}

impl<'a> Documents<'a> {
    pub(super) fn new(lines: Lines<'a>, accepts_indented_arrays: bool) -> Self {
        Self { lines, accepts_indented_arrays, partial: None }
    }

    fn start(&mut self, line: &Line) -> Result<Step, InputError> {
        // Concatenated files have a byte-order mark at the start of each.
        let text = line.text.trim_start_matches('\u{feff}').trim();
        if text.is_empty() {
            return Ok(Step::Pending);
        }
        let error = match payload::parse(text, false) {
            Ok(payload) => return Ok(Step::Row(Row { line: line.number, payload })),
            Err(error) => error,
        };
        line.reject_nul()?;
        let advice = if text.contains('\r') {
            "convert the CR line endings to LF"
        } else if text.starts_with(['{', '[']) {
            "correct the line, or use --text to push lines as strings"
        } else {
            "use --format csv for CSV, or --text to push lines as strings"
        };
        let (reason, excerpt) = (payload::describe(&error), excerpt(text, error.column()));
        let problem = format!("is not valid JSON ({reason}) near `{excerpt}`: {advice}");
        let line_error = InputError::at(line.number, problem);
        let mut nesting = Nesting::default();
        text.bytes().for_each(|byte| nesting.feed(byte));
        if !error.is_eof() || nesting.in_string || nesting.is_closed() {
            return Err(line_error);
        }
        if text.starts_with('[') && !self.accepts_indented_arrays {
            return Err(InputError::at(
                line.number,
                "starts a JSON array that does not end on that line: use --format array to push each element, or \
                 --format json to push the array as one message",
            ));
        }
        let text = text.to_owned();
        self.partial =
            Some(Partial { line: line.number, line_count: 1, text, nesting, line_error });
        Ok(Step::Pending)
    }

    fn extend(&mut self, mut partial: Partial, line: &Line) -> Result<Step, InputError> {
        partial.text.push('\n');
        partial.text.push_str(&line.text);
        partial.line_count += 1;
        line.text.bytes().for_each(|byte| partial.nesting.feed(byte));
        if partial.text.len() > MESSAGE_BYTES_MAX {
            return Err(InputError::too_long(partial.line));
        }
        // Checking at doubling intervals finds an unclosed bracket early, in linear time overall.
        if (partial.line_count.is_power_of_two() || partial.nesting.in_string)
            && let Err(error) = serde_json::from_str::<&RawValue>(&partial.text)
            && !error.is_eof()
        {
            // If the next line is a document by itself, this is JSON Lines with a truncated line.
            let is_truncated = partial.line_count == 2 && payload::parse(&line.text, false).is_ok();
            return Err(if is_truncated {
                partial.line_error
            } else {
                syntax_error(partial.line, &error)
            });
        }
        if partial.nesting.is_closed() {
            return compact(&partial.text, partial.line).map(Step::Row);
        }
        self.partial = Some(partial);
        Ok(Step::Pending)
    }
}

impl Parser for Documents<'_> {
    fn step(&mut self) -> Result<Step, InputError> {
        match (self.partial.take(), self.lines.next()?) {
            (None, None) => Ok(Step::End),
            (None, Some(line)) => self.start(&line),
            (Some(partial), Some(line)) => self.extend(partial, &line),
            (Some(partial), None) if partial.line_count == 1 => Err(partial.line_error),
            (Some(partial), None) => compact(&partial.text, partial.line).map(Step::Row),
        }
    }

    fn is_ready(&self) -> bool {
        self.lines.is_ready()
    }
}

#[cfg(test)]
mod tests {
    use crate::Format::{Auto, Json};
    use crate::tests::{assert_fails, read};

    #[test]
    fn indented_documents_are_compacted() {
        let input = "{\n  \"a\": \"} \\\" é\",\n\n  \"n\": [1e400]\n}\n\n{\"b\": 2}\n[1, 2]";
        assert_eq!(
            read(input, Auto),
            [r#"1:{"a":"} \" é","n":[1e400]}"#, r#"7:{"b": 2}"#, "8:[1, 2]"]
        );
    }

    #[test]
    fn an_indented_array_needs_a_format() {
        assert_fails("[\n 1\n]", Auto, "line 1 starts a JSON array");
        assert_eq!(read("[\n 1\n]", Json), ["1:[1]"]);
    }

    #[test]
    fn errors_name_their_line() {
        assert_fails("1\n{\"a\":1\n{\"a\":2}\n", Auto, "line 2 is not valid JSON (EOF");
        assert_fails("1\n{\"a\":\"b\n", Auto, "line 2 is not valid JSON (EOF");
        assert_fails("{\n\"a\":1 2\n}", Auto, "line 1 starts a value that is not valid JSON");
        assert_fails("{\n\"a\":1\n} 2\n", Auto, "line 1 starts a value that is not valid JSON");
        assert!(read("1\n{\n\"a\":1,\n\"b\" 2\n}", Auto)[1].ends_with("on line 4)"));
    }
}
