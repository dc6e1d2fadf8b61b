//! Bodies of the routes of ephemeral queues, read and checked.

use std::borrow::Cow;

use queen_api::AckStatus;
use queen_api::ephemeral::{GivenOptions, Verdict, join_headers};
use queen_http_core::ack_status::Report;
use queen_http_core::error::ApiError;
use queen_http_core::fields;
use queen_http_core::headers::{RequestHeaders, check_block};
use queen_http_core::read::{self, Fields, Integer, List, Object, Raw, Text};
use queen_http_core::shared::ITEMS_MAX;
use queen_model::FullPolicy;
use queen_record::headers::HeaderLimits;
use serde::de::{Error, MapAccess};
use utoipa::ToSchema;

use crate::schemas::EphemeralOptionsRequest;

/// Messages of one push at most.
const MESSAGES_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 512;

/// Refuses what is no name of a queue, a partition or a group.
pub(super) fn check_name(what: &str, name: &str) -> Result<(), ApiError> {
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control) {
        return Ok(());
    }
    let text = format!(
        "{what} must be 1 to {NAME_BYTES_MAX} bytes long and contain no control characters"
    );
    Err(ApiError::bad_request(text))
}

// A push.
#[derive(Debug, Default, ToSchema)]
pub(crate) struct EphemeralPushRequest<'a> {
    #[schema(value_type = String)]
    pub(super) queue: Option<Text<'a>>,
    pub(super) partition: Option<Text<'a>>,
    #[schema(value_type = Vec<EphemeralItem<'static>>)]
    messages: Option<List<Object<EphemeralItem<'a>>, MESSAGES_MAX>>,
}

impl<'a> EphemeralPushRequest<'a> {
    pub(super) fn read(body: &'a [u8]) -> Result<Self, ApiError> {
        let read = read::body::<Object<Self>>(body)?.0;
        if read.messages.as_ref().is_some_and(|messages| messages.is_too_long) {
            let text = format!(
                "too many messages: the limit is {MESSAGES_MAX} per push; split the request"
            );
            return Err(ApiError::bad_request(text));
        }
        Ok(read)
    }

    /// The payloads, each with its headers.
    pub(super) fn payloads(&self, limits: HeaderLimits) -> Result<Vec<Cow<'a, [u8]>>, ApiError> {
        let messages = self.messages.as_ref().map(|messages| &*messages.items).unwrap_or_default();
        let payload = |Object(message): &Object<EphemeralItem<'a>>| {
            let headers = message.headers.as_ref().map(|it| it.0.block()).unwrap_or_default();
            check_block(limits, headers)?;
            Ok(join_headers(message.payload.map_or("null", |it| it.0).as_bytes(), headers))
        };
        messages.iter().map(payload).collect()
    }
}

fields!(EphemeralPushRequest<'de>, "an object with \"queue\" and \"messages\"", {
    "queue" => queue,
    "partition" => partition,
    "messages" => messages [required],
});

// A message: its payload. `null` is one, so it is not read as an option.
#[derive(Debug, Default, ToSchema)]
pub(crate) struct EphemeralItem<'a> {
    #[schema(value_type = serde_json::Value)]
    payload: Option<Raw<'a>>,
    headers: Option<RequestHeaders>,
}

fields!(EphemeralItem<'de>, "a message with \"payload\"", {
    "payload" => payload as Some [required],
    "headers" => headers,
});

// Acknowledgments.
#[derive(Debug, Default, ToSchema)]
pub(crate) struct EphemeralAckRequest<'a> {
    #[schema(value_type = String)]
    pub(super) queue: Option<Text<'a>>,
    pub(super) group: Option<Text<'a>>,
    #[serde(rename = "acks")]
    #[schema(value_type = Vec<EphemeralAck<'static>>)]
    items: Option<List<Object<EphemeralAck<'a>>, ITEMS_MAX>>,
    #[serde(rename = "status")]
    #[schema(value_type = Option<String>)]
    report: Report,
}

impl<'a> EphemeralAckRequest<'a> {
    pub(super) fn read(body: &'a [u8]) -> Result<Self, ApiError> {
        let read = read::body::<Object<Self>>(body)?.0;
        if read.items.as_ref().is_some_and(|acks| acks.is_too_long) {
            return Err(ApiError::too_many("acks", ITEMS_MAX));
        }
        Ok(read)
    }

    /// Ids, and what is said of each.
    pub(super) fn verdicts(&self) -> Vec<(&str, Verdict)> {
        let acks = self.items.as_ref().map(|acks| &*acks.items).unwrap_or_default();
        let verdict = |ack: &EphemeralAck<'_>| {
            let status = ack.report.clone().or_batch(&self.report).status();
            if status == AckStatus::Completed { Verdict::Completed } else { Verdict::Failed }
        };
        let ids =
            acks.iter().map(|Object(ack)| (ack.id.as_ref().map_or("", |id| &*id.0), verdict(ack)));
        ids.collect()
    }
}

impl<'de> Fields<'de> for EphemeralAckRequest<'de> {
    const NAME: &'static str = "an object with \"queue\" and \"acks\"";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        match name {
            "queue" => self.queue = map.next_value()?,
            "group" => self.group = map.next_value()?,
            "acks" => self.items = map.next_value()?,
            _ => report_field(&mut self.report, name, map)?,
        }
        Ok(())
    }

    fn check<E: Error>(&self) -> Result<(), E> {
        if self.items.is_none() { Err(E::missing_field("acks")) } else { Ok(()) }
    }
}

/// Reads a field that may report the result. An ephemeral queue has no dead letters, and accepts no unknown status.
fn report_field<'de, A: MapAccess<'de>>(
    report: &mut Report,
    name: &str,
    map: &mut A,
) -> Result<(), A::Error> {
    match name {
        "error" => report.note_error(map.next_value()?),
        _ if Report::reads(name) => report.field(name, map)?,
        _ => read::unknown(name, &[], map)?,
    }
    if report.unknown_word().is_some() || report.stated() == Some(AckStatus::DeadLetter) {
        return Err(A::Error::custom("status must be completed, failed or retry"));
    }
    Ok(())
}

/// `status` is `completed` (the default), `failed` or `retry`.
#[derive(Debug, Default, ToSchema)]
pub(crate) struct EphemeralAck<'a> {
    #[schema(value_type = String)]
    id: Option<Text<'a>>,
    #[serde(rename = "status")]
    #[schema(value_type = Option<String>)]
    report: Report,
}

impl<'de> Fields<'de> for EphemeralAck<'de> {
    const NAME: &'static str = "an acknowledgment with \"id\"";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        match name {
            "id" => self.id = map.next_value()?,
            _ => report_field(&mut self.report, name, map)?,
        }
        Ok(())
    }

    fn check<E: Error>(&self) -> Result<(), E> {
        if self.id.is_none() { Err(E::missing_field("id")) } else { Ok(()) }
    }
}

// A queue with its options, if any are given.
#[derive(Debug, Default, ToSchema)]
pub(crate) struct EphemeralQueueRequest<'a> {
    #[schema(value_type = String)]
    pub(super) queue: Option<Text<'a>>,
    #[schema(value_type = Option<EphemeralOptionsRequest>)]
    options: Option<Object<Options>>,
}

impl EphemeralQueueRequest<'_> {
    pub(super) fn given(&self) -> GivenOptions {
        self.options.as_ref().map(|Object(options)| options.0).unwrap_or_default()
    }
}

fields!(EphemeralQueueRequest<'de>, "an object with \"queue\"", {
    "queue" => queue,
    "options" => options,
});

#[derive(Debug, Default)]
struct Options(GivenOptions);

impl<'de> Fields<'de> for Options {
    const NAME: &'static str = "an object with options";

    /// Each of them bounds something: one that is not known is not passed over.
    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        let given = &mut self.0;
        let number = match name {
            "maxBytes" => &mut given.bytes_max,
            "maxLength" => &mut given.length_max,
            "ttlSeconds" => &mut given.ttl_s,
            "leaseSeconds" => &mut given.lease_s,
            "retryLimit" => &mut given.retry_limit,
            "policy" => {
                let policy: Option<Text<'de>> = map.next_value()?;
                given.policy = match policy.as_ref().map(|policy| &*policy.0) {
                    None => None,
                    Some("reject") => Some(FullPolicy::Reject),
                    Some("dropOldest") => Some(FullPolicy::DropOldest),
                    Some(_) => return Err(A::Error::custom("policy must be reject or dropOldest")),
                };
                return Ok(());
            }
            "windowBuffer" => {
                let window: Option<Object<WindowRequest>> = map.next_value()?;
                given.window = window.and_then(|Object(window)| Some((window.ms?, window.count)));
                return Ok(());
            }
            other => return Err(unknown(other)),
        };
        *number = integer(map)?;
        Ok(())
    }
}

#[derive(Debug, Default, ToSchema)]
pub(crate) struct WindowRequest {
    #[schema(value_type = i64)]
    ms: Option<i64>,
    count: Option<i64>,
}

impl<'de> Fields<'de> for WindowRequest {
    const NAME: &'static str = "an object with \"ms\" and \"count\"";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        match name {
            "ms" => self.ms = integer(map)?,
            "count" => self.count = integer(map)?,
            other => return Err(unknown(other)),
        }
        Ok(())
    }

    fn check<E: Error>(&self) -> Result<(), E> {
        if self.ms.is_none() { Err(E::missing_field("ms")) } else { Ok(()) }
    }
}

fn integer<'de, A: MapAccess<'de>>(map: &mut A) -> Result<Option<i64>, A::Error> {
    let value: Option<Integer> = map.next_value()?;
    Ok(value.map(|value| value.0))
}

fn unknown<E: Error>(name: &str) -> E {
    let shown: String = name.chars().take(40).collect();
    E::custom(format_args!("unknown option {shown:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(options: &str) -> Result<GivenOptions, ()> {
        let body = format!(r#"{{"queue":"q","options":{options}}}"#);
        let read = read::body::<Object<EphemeralQueueRequest<'_>>>(body.as_bytes());
        read.map(|Object(named)| named.given()).map_err(|_| ())
    }

    #[test]
    fn options_are_read_or_refused() {
        let all = r#"{"maxBytes":1,"maxLength":2,"policy":"dropOldest","ttlSeconds":3,"leaseSeconds":4,"retryLimit":5,"windowBuffer":{"ms":6,"count":7}}"#;
        let expected = GivenOptions {
            bytes_max: Some(1),
            length_max: Some(2),
            policy: Some(FullPolicy::DropOldest),
            ttl_s: Some(3),
            lease_s: Some(4),
            retry_limit: Some(5),
            window: Some((6, Some(7))),
        };
        assert_eq!(given(all), Ok(expected));
        for nothing in ["null", "{}", r#"{"maxBytes":null,"windowBuffer":null,"policy":null}"#] {
            assert_eq!(given(nothing), Ok(GivenOptions::default()), "{nothing}");
        }
        for wrong in [
            r#"{"maxByte":1}"#,
            r#"{"maxBytes":1.5}"#,
            r#"{"maxBytes":"1"}"#,
            r#"{"ttlSeconds":true}"#,
            r#"{"policy":"drop"}"#,
            r#"{"windowBuffer":{}}"#,
            r#"{"windowBuffer":{"ms":1,"size":2}}"#,
            r#"{"windowBuffer":5}"#,
            "[]",
        ] {
            assert_eq!(given(wrong), Err(()), "{wrong}");
        }
    }

    #[test]
    fn names_and_words_that_cannot_be_meant_are_refused() {
        for name in ["a", "a/b c", &"x".repeat(512), "é"] {
            assert!(check_name("queue", name).is_ok(), "{name}");
        }
        for name in ["", "a\nb", "\u{7f}", &"x".repeat(513)] {
            assert!(check_name("queue", name).is_err(), "{name:?}");
        }
        for acks in [r"[{}]", r#"[{"id":1}]"#, r#"[{"id":"a","status":"done"}]"#, "{}"] {
            let body = format!(r#"{{"queue":"q","acks":{acks}}}"#);
            assert!(EphemeralAckRequest::read(body.as_bytes()).is_err(), "{acks}");
        }
        let body = br#"{"acks":[{"id":"a"},{"id":"b","status":"Failed","error":{"x":1}}]}"#;
        let acks = EphemeralAckRequest::read(body).unwrap();
        assert_eq!(acks.verdicts(), [("a", Verdict::Completed), ("b", Verdict::Failed)]);
    }

    #[test]
    fn payloads_are_taken_as_they_are() {
        let body = br#"{"messages":[{"payload": { "a" :1.0e2 }},{"x":1,"payload":null}]}"#;
        let push = EphemeralPushRequest::read(body).unwrap();
        assert_eq!(
            push.payloads(HeaderLimits::default()).unwrap(),
            [br#"{ "a" :1.0e2 }"#.as_slice(), b"null"]
        );
        let many = |count| {
            format!(r#"{{"messages":[{}{{"payload":1}}]}}"#, "{\"payload\":1},".repeat(count))
        };
        assert_eq!(
            EphemeralPushRequest::read(many(9_999).as_bytes())
                .unwrap()
                .payloads(HeaderLimits::default())
                .unwrap()
                .len(),
            10_000
        );
        assert!(EphemeralPushRequest::read(many(10_000).as_bytes()).is_err());
        for wrong in [r"{}", r#"{"messages":[{}]}"#, r#"{"messages":[1]}"#, "[]"] {
            assert!(EphemeralPushRequest::read(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
