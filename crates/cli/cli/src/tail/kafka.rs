//! The decoded form of a Kafka record, as text and as JSON.

use std::borrow::Cow;
use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use queen_kafka_wire::envelope::Record;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::escape;

/// The start of the year 10000, which RFC 3339 cannot represent.
const MILLIS_END: u64 = 253_402_300_800_000;

/// A record. Its `Display` form is one line that is safe for a terminal.
#[derive(Debug, Serialize)]
pub(super) struct Decoded<'a> {
    key: Option<Field<'a>>,
    value: Option<Field<'a>>,
    headers: Vec<Header<'a>>,
    timestamp: Option<i64>,
}

#[derive(Debug, Serialize)]
struct Header<'a> {
    name: &'a str,
    value: Option<Field<'a>>,
}

/// A key, a value or a header value.
#[derive(Debug, Serialize)]
#[serde(tag = "encoding", content = "data", rename_all = "lowercase")]
enum Field<'a> {
    Json(&'a RawValue),
    Text(&'a str),
    Base64(String),
}

impl<'a> Field<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => serde_json::from_str(text).map_or(Self::Text(text), Self::Json),
            Err(_) => Self::Base64(STANDARD.encode(bytes)),
        }
    }
}

impl<'a> Decoded<'a> {
    pub(super) fn new(record: &'a Record<'_>) -> Self {
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| Header { name, value: value.as_deref().map(Field::new) });
        Self {
            key: record.key.as_deref().map(Field::new),
            value: record.value.as_deref().map(Field::new),
            headers: headers.collect(),
            timestamp: record.timestamp,
        }
    }
}

impl fmt::Display for Decoded<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key={} value={}", show(self.key.as_ref()), show(self.value.as_ref()))?;
        for Header { name, value } in &self.headers {
            write!(f, " header[{}]={}", quote(name), show(value.as_ref()))?;
        }
        let Some(timestamp) = self.timestamp else { return Ok(()) };
        match u64::try_from(timestamp) {
            Ok(millis) if millis < MILLIS_END => {
                let time = UNIX_EPOCH + Duration::from_millis(millis);
                write!(f, " time={}", humantime::format_rfc3339_millis(time))
            }
            _ => write!(f, " time={timestamp}ms"),
        }
    }
}

fn show<'a>(field: Option<&Field<'a>>) -> Cow<'a, str> {
    match field {
        None => "null".into(),
        // Unquoted, these would look like a missing value and like text.
        Some(Field::Json(json)) if json.get() == "null" || json.get().starts_with('"') => {
            quote(json.get()).into()
        }
        Some(Field::Json(json)) => escape::json(json.get()),
        Some(Field::Text(text)) => quote(text).into(),
        Some(Field::Base64(encoded)) => format!("base64:{encoded}").into(),
    }
}

fn quote(text: &str) -> String {
    escape::json(&Value::from(text).to_string()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_value_has_its_own_form() {
        let check = |value: Option<&[u8]>, expected: &str| {
            let record = Record { value: value.map(Cow::from), ..Record::default() };
            assert_eq!(Decoded::new(&record).to_string(), format!("key=null value={expected}"));
        };
        check(None, "null");
        check(Some(b""), r#""""#);
        check(Some(b"null"), r#""null""#);
        check(Some(b"paid"), r#""paid""#);
        check(Some(br#""paid""#), r#""\"paid\"""#);
        check(Some(b"{\"n\":\n12345678901234567890123}"), r#"{"n": 12345678901234567890123}"#);
        check(Some(b"\xff\x00"), "base64:/wA=");
        check(Some("\u{1b}[2J\t\u{9b}\u{202e}".as_bytes()), r#""\u001b[2J\t\u009b\u202e""#);
        check(Some("[\"\u{9b}\"]".as_bytes()), r#"["\u009b"]"#);
    }

    #[test]
    fn headers_keep_their_order_and_repeats() {
        let envelope = br#"{"h":[{"k":"a\n","v":"/w=="},{"k":"a\n","v":null}],"k":"dS0x","t":1500,"v":"WzFd"}"#;
        let record = Record::from_envelope(envelope).unwrap();
        let decoded = Decoded::new(&record);
        assert_eq!(
            decoded.to_string(),
            r#"key="u-1" value=[1] header["a\n"]=base64:/w== header["a\n"]=null time=1970-01-01T00:00:01.500Z"#
        );
        let expected = serde_json::json!({
            "key": {"encoding": "text", "data": "u-1"},
            "value": {"encoding": "json", "data": [1]},
            "headers": [
                {"name": "a\n", "value": {"encoding": "base64", "data": "/w=="}},
                {"name": "a\n", "value": null},
            ],
            "timestamp": 1500,
        });
        assert_eq!(serde_json::to_value(&decoded).unwrap(), expected);
    }

    #[test]
    fn a_time_out_of_range_is_a_number() {
        for timestamp in [i64::MIN, -5, 253_402_300_800_000, i64::MAX] {
            let record = Record { timestamp: Some(timestamp), ..Record::default() };
            assert!(Decoded::new(&record).to_string().ends_with(&format!(" time={timestamp}ms")));
        }
    }
}
