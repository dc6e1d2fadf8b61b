//! A line as the `where` of a group, and the rest as a payload. A filter that parses is read back from its stored form, and
//! decides as it does for the same payload in another spelling.
#![no_main]

use std::convert::Infallible;

use libfuzzer_sys::fuzz_target;
use queen_filter::{Filter, Limits, Subject};
use serde_json::Value;

struct Fields;

impl Subject for Fields {
    fn queue(&self) -> &str {
        "q"
    }

    fn partition(&self) -> &str {
        "p"
    }

    fn transaction_id(&self) -> &str {
        "t"
    }

    fn header(&self, name: &str) -> Option<&str> {
        (name == "type").then_some("a")
    }
}

fuzz_target!(|bytes: &[u8]| {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let (source, payload) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let Ok(source) = std::str::from_utf8(source) else { return };
    let filter = match Filter::parse(source, Limits::default()) {
        Ok(filter) => filter,
        Err(error) => return assert!(error.to_string().starts_with("where"), "{error}"),
    };
    assert_eq!(Filter::parse(&filter.to_json(), Limits::NONE).as_ref(), Ok(&filter));
    if !source.trim().starts_with('[') {
        assert_eq!(Filter::parse(&filter.to_string(), Limits::NONE).as_ref(), Ok(&filter));
    }
    let matches = |payload: &[u8]| filter.matches(&Fields, || Ok::<_, Infallible>(payload));
    let found = matches(payload);
    // This drops repeated keys and needless escapes. It may round a fraction differently, so those are left out.
    if let Ok(value) = serde_json::from_slice::<Value>(payload)
        && !has_fraction(&value)
    {
        assert_eq!(matches(value.to_string().as_bytes()), found);
    }
});

fn has_fraction(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_fraction),
        Value::Object(members) => members.values().any(has_fraction),
        other => other.is_f64(),
    }
}
