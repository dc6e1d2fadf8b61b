//! JSON payloads given as arguments or input lines.

use serde_json::value::{RawValue, to_raw_value};

/// Validates JSON and keeps its text, so that no number loses precision. With `is_text`, encodes a string instead.
pub fn parse(text: &str, is_text: bool) -> serde_json::Result<Box<RawValue>> {
    if is_text { to_raw_value(text) } else { RawValue::from_string(text.trim().to_owned()) }
}

/// A syntax error without its position.
pub fn reason(error: &serde_json::Error) -> String {
    error.to_string().split(" at line ").next().unwrap_or_default().to_owned()
}

/// A syntax error with its column. The parser's line is shown only for text of several lines.
pub fn describe(error: &serde_json::Error) -> String {
    match (error.line(), error.column()) {
        (1, column @ 1..) => format!("{} at column {column}", reason(error)),
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
