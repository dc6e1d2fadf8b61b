//! The `headers` of a message, in requests and responses.

use std::fmt;

use queen_api::{NewMessage, TimerChange};
use queen_record::headers::HeaderError;
use queen_record::headers::{HeaderBlock, HeaderLimits, Headers, HeadersBuilder, is_reserved};
use serde::de::{Deserializer, Error, MapAccess, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use utoipa::ToSchema;

use crate::error::ApiError;
use crate::json::Json;
use crate::read::{Raw, Text};
use crate::warning::quoted;

/// Starts every error about headers. [`crate::read::body`] gives such an error the code `bad_request`.
pub(crate) const INVALID: &str = "invalid headers: ";

/// The headers in a request. They are valid, but not yet checked against the node's limits.
#[derive(Debug, Default, ToSchema)]
#[schema(value_type = std::collections::BTreeMap<String, String>, description = "Names with string values.")]
pub struct RequestHeaders(pub Headers);

impl<'de> Deserialize<'de> for RequestHeaders {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let raw = Raw::deserialize(deserializer)?.0;
        if !raw.starts_with('{') {
            return Err(Error::custom(format_args!(
                "{INVALID}expected an object with string values"
            )));
        }
        let read = serde_json::Deserializer::from_str(raw).deserialize_map(HeadersVisitor);
        let read = read.map_err(|error| error.to_string()).flatten();
        read.map(Self).map_err(|reason| Error::custom(format_args!("{INVALID}{reason}")))
    }
}

struct HeadersVisitor;

impl<'de> Visitor<'de> for HeadersVisitor {
    type Value = Result<Headers, String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut builder, mut added) = (HeadersBuilder::new(HeaderLimits::WIDEST), Ok(()));
        while let Some((Text(name), Raw(value))) = map.next_entry()? {
            added = added.and_then(|()| match serde_json::from_str(value) {
                Ok(Text(value)) => builder.add(name, value).map_err(|error| error.to_string()),
                Err(_) => Err(format!("the value of {} must be a string", quoted(&name))),
            });
        }
        Ok(added.map(|()| builder.finish()))
    }
}

/// Refuses headers that exceed the limits, or have a reserved name.
pub fn check_block(limits: HeaderLimits, headers: HeaderBlock<'_>) -> Result<(), ApiError> {
    limits.check(headers).map_err(invalid)
}

/// The response to invalid headers.
#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
pub fn invalid(error: HeaderError) -> ApiError {
    ApiError::bad_request(format!("{INVALID}{error}"))
}

/// [`check_block`] for each message.
pub fn check_items(limits: HeaderLimits, items: &[NewMessage<'_>]) -> Result<(), ApiError> {
    let mut blocks = items.iter().map(|item| item.headers).filter(|block| !block.is_empty());
    blocks.try_for_each(|block| check_block(limits, block))
}

/// [`check_block`] for each timer.
pub fn check_timers(limits: HeaderLimits, timers: &[TimerChange]) -> Result<(), ApiError> {
    let mut blocks = timers.iter().map(|it| it.options.headers.block()).filter(|it| !it.is_empty());
    blocks.try_for_each(|block| check_block(limits, block))
}

/// The headers in a response.
#[derive(ToSchema)]
#[schema(value_type = std::collections::BTreeMap<String, String>, description = "The message's headers. Omitted if it has none.")]
pub struct ShownHeaders<'a>(HeaderBlock<'a>);

impl<'a> ShownHeaders<'a> {
    /// `None` if there are none.
    pub fn of(headers: &'a Headers) -> Option<Self> {
        Self::of_block(headers.block())
    }

    /// `None` if there are none.
    pub fn of_block(block: HeaderBlock<'a>) -> Option<Self> {
        (!block.is_empty()).then_some(Self(block))
    }
}

impl Serialize for ShownHeaders<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.shown())
    }
}

/// Appends the field `headers`, unless there are none, and the fields for the broker's own.
#[inline]
pub fn write(json: &mut Json, headers: &Headers) {
    if !headers.is_empty() {
        json.field("headers").raw("{");
        // Valid names need no escapes.
        let mut has_own = false;
        for (name, value) in headers.block().iter() {
            if is_reserved(name) {
                has_own = true;
            } else {
                json.field(name).string(value);
            }
        }
        json.raw("}");
        if has_own {
            crate::job_fields::write(json, headers.block());
        }
    }
}
