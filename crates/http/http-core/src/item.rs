//! A message as a push, a transaction or a stream cycle gives it.

use std::borrow::Cow;

use queen_api::NewMessage;
use queen_model::TRANSACTION_ID_BYTES_MAX;
use queen_record::ids::Uuid;
use serde::de::{Error, MapAccess};
use utoipa::ToSchema;

use crate::error::ApiError;
use crate::headers::RequestHeaders;
use crate::read::{Fields, Raw, Text, unknown};
use crate::shared::PARTITION_DEFAULT;

// A message as a request gives it.
#[derive(Debug, Default, ToSchema)]
pub struct PushRequestItem<'a> {
    #[schema(value_type = String)]
    queue: Option<Text<'a>>,
    partition: Option<Text<'a>>,
    #[serde(rename = "transactionId")]
    pub transaction_id: Option<Text<'a>>,
    /// Any JSON value, including `null`.
    #[schema(value_type = serde_json::Value)]
    payload: Option<Raw<'a>>,
    /// Older name of `payload`, accepted in transactions.
    #[serde(skip)]
    data: Option<Raw<'a>>,
    #[serde(rename = "traceId")]
    trace_id: Option<Raw<'a>>,
    headers: Option<RequestHeaders>,
}

impl<'de> Fields<'de> for PushRequestItem<'de> {
    const NAME: &'static str = "an item with \"queue\" and \"payload\"";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        match name {
            "queue" => self.queue = map.next_value()?,
            "partition" => self.partition = map.next_value()?,
            "transactionId" => self.transaction_id = map.next_value()?,
            "payload" => self.payload = Some(map.next_value()?),
            "data" => self.data = Some(map.next_value()?),
            "traceId" => self.trace_id = map.next_value()?,
            "headers" => self.headers = map.next_value()?,
            _ => unknown(name, &["partition", "transactionId", "headers"], map)?,
        }
        Ok(())
    }

    fn check<E: Error>(&self) -> Result<(), E> {
        if filled(self.queue.as_ref()).is_none() {
            return Err(E::missing_field("queue"));
        }
        if self.payload.is_none() {
            return Err(E::missing_field("payload"));
        }
        check_id(self.transaction_id.as_ref())
    }
}

/// Refuses a transactionId that no message can carry.
pub fn check_id<E: Error>(id: Option<&Text<'_>>) -> Result<(), E> {
    match filled(id) {
        Some(id) if id.len() > TRANSACTION_ID_BYTES_MAX => Err(E::custom(format_args!(
            "transactionId is longer than {TRANSACTION_ID_BYTES_MAX} bytes"
        ))),
        _ => Ok(()),
    }
}

/// The same for a request that names a message.
pub fn check_named_id(id: &str) -> Result<(), ApiError> {
    if id.len() > TRANSACTION_ID_BYTES_MAX {
        let text = format!("transactionId is longer than {TRANSACTION_ID_BYTES_MAX} bytes");
        return Err(ApiError::bad_request(text));
    }
    Ok(())
}

impl PushRequestItem<'_> {
    /// The message of a push, by nobody: a trace id is taken and dropped.
    #[inline]
    pub fn of_push(&self) -> NewMessage<'_> {
        NewMessage {
            queue: filled(self.queue.as_ref()).unwrap_or_default(),
            partition: filled(self.partition.as_ref()).unwrap_or(PARTITION_DEFAULT),
            transaction_id: filled(self.transaction_id.as_ref()),
            payload: self.payload.map_or("", |payload| payload.0).as_bytes(),
            headers: self.headers.as_ref().map(|headers| headers.0.block()).unwrap_or_default(),
            ..NewMessage::default()
        }
    }

    /// The destination and the headers of a link; `None` without a queue.
    pub fn of_link(&self) -> Option<NewMessage<'_>> {
        Some(NewMessage { payload: b"null", ..self.of_push() }).filter(|it| !it.queue.is_empty())
    }

    /// Whether a transaction can store it: it has a queue and a payload.
    pub fn is_whole(&self) -> bool {
        filled(self.queue.as_ref()).is_some() && (self.payload.is_some() || self.data.is_some())
    }

    /// The message of a transaction: a trace id that is a UUID is stored; `None` without queue or payload.
    pub fn of_transaction(&self) -> Option<NewMessage<'_>> {
        if !self.is_whole() {
            return None;
        }
        let payload = self.payload.or(self.data)?;
        let trace = self.trace_id.and_then(|raw| serde_json::from_str::<Text<'_>>(raw.0).ok());
        let trace_id = trace.and_then(|text| Uuid::parse(&text.0));
        Some(NewMessage { payload: payload.0.as_bytes(), trace_id, ..self.of_push() })
    }
}

/// A text that is there and not empty.
#[inline]
pub fn filled<'a>(text: Option<&'a Text<'_>>) -> Option<&'a str> {
    text.map(|text| -> &'a Cow<'_, str> { &text.0 })
        .map(AsRef::as_ref)
        .filter(|text| !text.is_empty())
}
