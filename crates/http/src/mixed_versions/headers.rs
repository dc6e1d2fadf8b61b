//! Finds message headers in a request body. A leader of an earlier release would drop them.

use bytes::Bytes;
use queen_api::offload::offload;
use queen_http_core::read::without_bom;
use serde::Deserialize;
use serde::de::{Deserializer, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::binary::BinaryTransaction;

/// Whether the route stores messages that can have headers.
pub(super) fn applies_to(path: &str) -> bool {
    path.starts_with("/api/v1/transaction")
        || matches!(
            path,
            "/api/v1/push" | "/api/v1/timers" | "/api/v1/ephemeral/push" | "/streams/v1/cycle"
        )
}

/// False for an invalid body, which the leader reports. The leader also refuses binary frames with headers.
pub(super) fn are_in(body: &Bytes) -> bool {
    let Ok(body) = without_bom(body.clone()) else { return false };
    let json = BinaryTransaction::head_of(&body).unwrap_or(&body);
    offload(json.len(), || match json.trim_ascii_start() {
        [b'[', ..] => serde_json::from_slice(json).is_ok_and(|Any(found)| found),
        _ => serde_json::from_slice(json).is_ok_and(|part: Part<'_>| part.has_headers()),
    })
}

/// A body, or one of its operations or messages.
#[derive(Deserialize)]
struct Part<'a> {
    #[serde(borrow)]
    headers: Option<&'a RawValue>,
    items: Option<Any>,
    messages: Option<Any>,
    operations: Option<Any>,
    push_items: Option<Any>,
    timers: Option<Any>,
}

impl Part<'_> {
    fn has_headers(self) -> bool {
        let lists = [self.items, self.messages, self.operations, self.push_items, self.timers];
        self.headers.is_some_and(|headers| headers.get().contains('"'))
            || lists.into_iter().flatten().any(|Any(found)| found)
    }
}

/// Whether an element of a list has headers.
struct Any(bool);

impl<'de> Deserialize<'de> for Any {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(false))
    }
}

impl<'de> Visitor<'de> for Any {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while let Some(part) = list.next_element::<Part<'de>>()? {
            self.0 |= part.has_headers();
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_found_in_every_list_but_not_in_payloads() {
        for (body, expected) in [
            (r#"{"items":[{"payload":1},{"headers":{"a":"b"}}]}"#, true),
            (r#"{"operations":[{"type":"push","items":[{"headers":{"a":"b"}}]}]}"#, true),
            (r#"{"operations":[],"timers":[{"headers":{"a":"b"}}]}"#, true),
            (r#"{"push_items":[{"headers":{"a":"b"}}]}"#, true),
            (r#"[{"op":"schedule","headers":{"a":"b"}}]"#, true),
            (r#"{"items":[{"payload":{"headers":{"a":"b"}}}]}"#, false),
            (r#"{"items":[{"headers":{}},{"headers":null}]}"#, false),
        ] {
            assert_eq!(are_in(&body.into()), expected, "{body}");
        }
    }
}
