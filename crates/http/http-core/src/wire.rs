//! The scalar types of responses, and responses made of serde types.

use hyper::StatusCode;
use queen_record::ids::{Micros, Uuid};
use serde::{Serialize, Serializer};
use utoipa::openapi::{Object, RefOr, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

use crate::budget::Room;
use crate::error::{self, Handled};
use crate::json::Json;

pub fn ok(body: &impl Serialize) -> Handled {
    with_status(StatusCode::OK, body)
}

pub fn with_status(status: StatusCode, body: &impl Serialize) -> Handled {
    Ok(error::json(status, Json::of(body)?))
}

/// A 200 response whose part of the response budget is reserved already.
pub fn ok_in(room: Option<Room>, body: &impl Serialize) -> Handled {
    Ok(error::ok_in(room, Json::of(body)?))
}

/// Stored JSON, which [`Json::of`] copies byte for byte. No bytes are `null`.
#[derive(ToSchema)]
#[schema(value_type = Value, description = "Any JSON value.")]
pub struct Payload<'a>(pub &'a [u8]);

impl Serialize for Payload<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// A UUID.
#[derive(ToSchema)]
#[schema(value_type = String, format = "uuid")]
pub struct Id(pub Uuid);

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// An integer as a string of digits.
#[derive(ToSchema)]
#[schema(value_type = String, pattern = "^[0-9]+$")]
pub struct Digits(pub u64);

impl Serialize for Digits {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// A partition ID.
#[derive(ToSchema)]
#[serde(untagged)]
pub enum PartitionNumber {
    Text(Digits),
    Number(u64),
    Uuid(Id),
}

macro_rules! time {
    ($name:ident, $format:ident, $description:literal) => {
        #[doc = $description]
        #[derive(Debug, ToSchema)]
        #[schema(value_type = String, format = DateTime)]
        pub struct $name(pub Micros);

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let mut text = Vec::with_capacity(32);
                queen_time::$format(&mut text, self.0);
                serializer.serialize_str(&String::from_utf8_lossy(&text))
            }
        }
    };
}

time!(TimeSeconds, iso0, "A UTC time in whole seconds.");
time!(TimeMillis, iso3, "A UTC time with milliseconds.");
time!(TimeMicros, iso6, "A UTC time with microseconds.");
time!(TimeOffset, iso_offset, "A time with the offset `+00:00`.");

/// A decimal number.
#[derive(ToSchema)]
#[schema(value_type = f64)]
pub struct Decimal(String);

impl Decimal {
    /// Always with two decimal places.
    pub fn hundredths(count: u128) -> Self {
        Self(format!("{}.{:02}", count / 100, count % 100))
    }

    pub fn thousandths(count: u32) -> Self {
        Self((f64::from(count) / 1000.0).to_string())
    }

    /// The quotient, cut to at most two decimal places. A divisor of 0 counts as 1.
    pub fn ratio(part: u64, whole: u64) -> Self {
        let Self(text) = Self::hundredths(u128::from(part) * 100 / u128::from(whole.max(1)));
        Self(text.trim_end_matches('0').trim_end_matches('.').to_owned())
    }
}

impl Serialize for Decimal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Payload(self.0.as_bytes()).serialize(serializer)
    }
}

/// A field that clients expect and that is always `null` here.
#[derive(Serialize)]
pub struct Null;

impl PartialSchema for Null {
    fn schema() -> RefOr<Schema> {
        Object::with_type(Type::Null).into()
    }
}

impl ToSchema for Null {}

#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub struct ErrorResponse {
    error: String,
    code: Option<String>,
    reason: Option<String>,
    detail: Option<String>,
    message: Option<String>,
    path: Option<String>,
    leader: Option<String>,
    ok: Option<bool>,
    success: Option<bool>,
}
