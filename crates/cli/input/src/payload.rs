//! JSON payloads given as arguments or input lines.

use serde_json::value::{RawValue, to_raw_value};

/// Validates JSON and keeps its text, so that no number loses precision. With `is_text`, encodes a string instead.
pub fn parse(text: &str, is_text: bool) -> serde_json::Result<Box<RawValue>> {
    if is_text { to_raw_value(text) } else { RawValue::from_string(text.trim().to_owned()) }
}

/// A parser's error can quote a whole value of the input. So many of its bytes are shown at each end.
const ERROR_END_BYTES: usize = 300;

/// A syntax error without its position.
pub fn reason(error: &serde_json::Error) -> String {
    let position = format!(" at line {} column {}", error.line(), error.column());
    let text = error.to_string();
    let text = text.strip_suffix(&position).unwrap_or(&text);
    if text.len() <= 2 * ERROR_END_BYTES {
        return text.to_owned();
    }
    let (start, _) = text.split_at(text.floor_char_boundary(ERROR_END_BYTES));
    let (_, end) = text.split_at(text.ceil_char_boundary(text.len() - ERROR_END_BYTES));
    format!("{start}...{end}")
}

/// A syntax error with its column. The parser's line is shown only for text of several lines.
pub fn describe(error: &serde_json::Error) -> String {
    match (error.line(), error.column()) {
        (0, _) => reason(error),
        (1, column @ 1..) => format!("{} at column {column}", reason(error)),
        (line, column) => format!("{} at line {line} column {column}", reason(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_quotes_only_the_ends_of_a_long_value() {
        let text = format!("\"{} at line 7\"", "é".repeat(100_000));
        let error = describe(&serde_json::from_str::<u8>(&text).unwrap_err());
        assert!(error.len() < 700 && error.contains("expected u8 at column"), "{error}");
    }

    #[test]
    fn a_payload_is_unchanged_json_or_a_string() {
        let check = |given, is_text, expected: &str| {
            assert_eq!(parse(given, is_text).unwrap().get(), expected);
        };
        check(" {\"a\" : 1e400}\r", false, "{\"a\" : 1e400}");
        check("null", false, "null");
        check(" a\t\"b\"", true, r#"" a\t\"b\"""#);
        check("", true, r#""""#);
        let error = |text| describe(&parse(text, false).unwrap_err());
        assert_eq!(error("{\"a\":"), "EOF while parsing a value at column 5");
        assert_eq!(error("1 2"), "trailing characters at column 3");
    }
}
