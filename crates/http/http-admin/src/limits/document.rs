//! Delivery limits as JSON. An unknown or repeated field is an error, because ignoring it would leave something unlimited.

use std::collections::BTreeMap;

use queen_http_core::error::ApiError;
use queen_http_core::read;
use queen_http_core::warning::{quoted, with_suggestion};
use queen_model::{DeliveryLimits, KeyLimits, Limit, LimitField, LimitsPatch, Share};
use serde::de::{Deserializer, Error, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

/// Far more than the largest limits that can be stored need.
const BODY_BYTES_MAX: usize = 4 << 20;
/// Enough to replace every stored key with another. It bounds the work of the core thread.
const PATCHED_KEYS_MAX: usize = 20_000;
const LIMIT_FIELDS: [&str; 4] = ["ratePerSecond", "burst", "maxInFlight", "maxBacklog"];

/// A rate, a concurrency and a backlog. What is absent is not limited.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RateAndConcurrency {
    /// Delivered messages per second. It may be a fraction.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<f64>)]
    rate_per_second: Option<serde_json::Number>,
    /// Messages that may be delivered at once after an idle period. Default: one second's worth, and at least 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    burst: Option<u32>,
    /// Leased partitions. An unordered one counts once for each lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_in_flight: Option<u32>,
    /// Pushes are refused beyond so many messages that the slowest group has not consumed. Not with `consumerGroup`.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_backlog: Option<u64>,
}

impl RateAndConcurrency {
    fn of(limit: &Limit) -> Self {
        // Rust writes a whole number without a fraction, as users do.
        let rate_per_second = limit.rate_per_second.and_then(|rate| rate.to_string().parse().ok());
        Self {
            rate_per_second,
            burst: limit.burst,
            max_in_flight: limit.max_in_flight,
            max_backlog: limit.max_backlog,
        }
    }
}

#[derive(Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum ShareName {
    Messages,
    Time,
}

/// The limits of each customer key.
#[derive(Serialize, ToSchema)]
pub(crate) struct PerKeyLimits {
    /// A partition's key is its name up to the first separator. Default: the whole name.
    #[serde(skip_serializing_if = "Option::is_none")]
    separator: Option<String>,
    /// What keys share by weight: `messages`, or the workers' `time`. Responses omit the default, `messages`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(inline)]
    share: Option<ShareName>,
    #[serde(flatten)]
    limit: RateAndConcurrency,
}

/// The limits of one customer key. They replace those of `perKey`, field by field.
#[derive(Serialize, ToSchema)]
pub(crate) struct NamedKeyLimits {
    /// Its share among keys of the same priority, 1 to 10,000. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    weight: Option<u32>,
    /// A higher one goes first. Default: 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    priority: Option<i32>,
    #[serde(flatten)]
    limit: RateAndConcurrency,
}

/// The limits of a consumer group. Those at the top are for all customer keys together.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LimitsDocument {
    #[serde(flatten)]
    limit: RateAndConcurrency,
    #[serde(skip_serializing_if = "Option::is_none")]
    per_key: Option<PerKeyLimits>,
    /// Up to 10,000 keys with settings of their own.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    keys: BTreeMap<String, NamedKeyLimits>,
}

impl LimitsDocument {
    pub(super) fn of(limits: &DeliveryLimits) -> Self {
        let named = |key: &KeyLimits| NamedKeyLimits {
            weight: key.weight,
            priority: key.priority,
            limit: RateAndConcurrency::of(&key.limit),
        };
        let share = (limits.share == Share::Time).then_some(ShareName::Time);
        let has_per_key =
            share.is_some() || limits.separator.is_some() || limits.per_key != Limit::default();
        Self {
            limit: RateAndConcurrency::of(&limits.total),
            per_key: has_per_key.then(|| PerKeyLimits {
                separator: limits.separator.clone(),
                share,
                limit: RateAndConcurrency::of(&limits.per_key),
            }),
            keys: limits.keys.iter().map(|(name, key)| (name.clone(), named(key))).collect(),
        }
    }
}

/// The members of an object, whose values are not parsed yet.
struct Members<'a>(BTreeMap<String, &'a RawValue>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Self(BTreeMap::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'de>>(mut self, mut map: M) -> Result<Self, M::Error> {
        while let Some((name, value)) = map.next_entry::<String, _>()? {
            if self.0.contains_key(&name) {
                return Err(Error::custom(format_args!("{} appears twice", quoted(&name))));
            }
            self.0.insert(name, value);
        }
        Ok(self)
    }
}

/// An object of the document. `path` is what its fields' names start with.
struct Section<'a> {
    path: String,
    members: BTreeMap<String, &'a RawValue>,
}

impl<'a> Section<'a> {
    fn new(name: &str, raw: &'a RawValue) -> Result<Self, String> {
        let Members(members) =
            serde_json::from_str(raw.get()).map_err(|error| format!("{name}: {error}"))?;
        Ok(Self { path: format!("{name}."), members })
    }

    /// Refuses any field besides these and those of a limit.
    fn with_only(self, own: &[&str]) -> Result<Self, String> {
        let known = || own.iter().copied().chain(LIMIT_FIELDS);
        match self.members.keys().find(|name| known().all(|known| known != *name)) {
            Some(name) => {
                Err(format!("unknown field {}{}", self.path, with_suggestion(name, known())))
            }
            None => Ok(self),
        }
    }

    /// `None` if the field is absent.
    fn field<T: Deserialize<'a>>(&self, name: &str, expected: &str) -> Result<Option<T>, String> {
        let value = self.members.get(name).map(|raw| serde_json::from_str(raw.get()));
        value.transpose().map_err(|_| format!("{}{name} must be {expected}", self.path))
    }

    fn limit_fields(&self) -> Result<Vec<LimitField>, String> {
        const COUNT: &str = "an integer from 1 to 4294967295";
        let fields = [
            self.field("ratePerSecond", "a number")?.map(LimitField::Rate),
            self.field("burst", COUNT)?.map(LimitField::Burst),
            self.field("maxInFlight", COUNT)?.map(LimitField::MaxInFlight),
            self.field("maxBacklog", "an integer from 0")?.map(LimitField::MaxBacklog),
            self.field("weight", "an integer from 1 to 10000")?.map(LimitField::Weight),
            self.field("priority", "a 32-bit integer")?.map(LimitField::Priority),
        ];
        Ok(fields.into_iter().flatten().collect())
    }
}

/// Reads whole limits, in which a null field is the same as an absent one.
pub(super) fn read(body: &[u8]) -> Result<DeliveryLimits, ApiError> {
    let patch = read_patch(body)?;
    let mut limits = patch.apply(DeliveryLimits::default());
    for (name, fields) in patch.keys {
        // This is a patch that was sent with the wrong method, and would remove all other keys.
        if fields.is_none() {
            return Err(refused(&format!("keys[{}] must be an object", quoted(&name))));
        }
        limits.keys.entry(name).or_default();
    }
    limits.check().map_err(|problem| refused(&problem))?;
    Ok(limits)
}

/// Reads a JSON merge patch (RFC 7396).
pub(super) fn read_patch(body: &[u8]) -> Result<LimitsPatch, ApiError> {
    if body.len() > BODY_BYTES_MAX {
        return Err(ApiError::body_too_large(BODY_BYTES_MAX));
    }
    let Members(members) = read::body(body)?;
    patch_of(Section { path: String::new(), members }).map_err(|problem| refused(&problem))
}

fn refused(problem: &str) -> ApiError {
    ApiError::bad_request(format!("{problem}. Nothing was changed"))
}

fn patch_of(top: Section<'_>) -> Result<LimitsPatch, String> {
    let (top, mut patch) = (top.with_only(&["perKey", "keys"])?, LimitsPatch::default());
    patch.total = top.limit_fields()?;
    match top.field("perKey", "an object")? {
        Some(Some(raw)) => {
            let per_key = Section::new("perKey", raw)?.with_only(&["separator", "share"])?;
            patch.separator = per_key.field("separator", "a string")?;
            patch.share =
                per_key.field("share", r#""messages" or "time""#)?.map(|name| match name {
                    Some(ShareName::Time) => Share::Time,
                    Some(ShareName::Messages) | None => Share::Messages,
                });
            patch.per_key = per_key.limit_fields()?;
        }
        Some(None) => {
            patch.separator = Some(None);
            patch.share = Some(Share::Messages);
            patch.per_key = LimitField::all_of(&Limit::default());
        }
        None => {}
    }
    let keys = top.field("keys", "an object")?;
    patch.clears_keys = matches!(keys, Some(None));
    if let Some(raw) = keys.flatten() {
        let members = Section::new("keys", raw)?.members;
        if members.len() > PATCHED_KEYS_MAX {
            return Err(format!("keys can have at most {} entries", PATCHED_KEYS_MAX / 2));
        }
        for (name, raw) in members {
            let fields = (raw.get() != "null").then(|| {
                let key = Section::new(&format!("keys[{}]", quoted(&name)), raw)?;
                key.with_only(&["weight", "priority"])?.limit_fields()
            });
            patch.keys.insert(name, fields.transpose()?);
        }
    }
    Ok(patch)
}
