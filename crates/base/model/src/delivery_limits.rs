//! Limits on the deliveries to a consumer group, and their encoding.
//!
//! ```text
//! version u8 | limit | opt separator | limit | keys: name, limit, opt u32 weight, opt i32 priority
//! limit: opt f64 rate, opt u32 burst, opt u32 maxInFlight; from version 2 also opt u64 maxBacklog
//! version 3 ends with share u8, which is 1 for time
//! chunk: keys, as in version 2
//! ```

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::codec::{DecodeError, Put, Take, length};
use crate::{Line, PartitionTraits};

const VERSION: u8 = 1;
/// Of limits with a `maxBacklog`, which need cluster version 9.
const VERSION_CAPPED: u8 = 2;
/// Of limits that share time, which need cluster version 12.
const VERSION_SHARED: u8 = 3;
const SHARE_TIME: u8 = 1;
const RATES: RangeInclusive<f64> = 1e-6..=1e9;
const WEIGHTS: RangeInclusive<u32> = 1..=10_000;
const SEPARATOR_BYTES_MAX: usize = 16;
const KEYS_MAX: usize = 10_000;
/// The encoded size of a key without a name or any limit.
const KEY_LEN_MIN: usize = 9;

/// A rate, a concurrency and a backlog. What is `None` is not limited.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Limit {
    /// Delivered messages per second.
    pub rate_per_second: Option<f64>,
    /// Messages that may be delivered at once after an idle period. The default is one second's worth.
    pub burst: Option<u32>,
    /// Leased partitions.
    pub max_in_flight: Option<u32>,
    /// Messages that the slowest group has not consumed. Only the limits of a queue have it, not those of a group.
    pub max_backlog: Option<u64>,
}

impl Limit {
    /// One without a `max_backlog`.
    pub fn new(
        rate_per_second: Option<f64>,
        burst: Option<u32>,
        max_in_flight: Option<u32>,
    ) -> Self {
        Self { rate_per_second, burst, max_in_flight, max_backlog: None }
    }

    /// The capacity of the token bucket, if there is a rate. It holds at least one message.
    pub fn capacity(&self) -> Option<f64> {
        self.rate_per_second.map(|rate| self.burst.map_or(rate.max(1.0), f64::from))
    }

    /// Takes what is not set from `other`. A burst belongs to its rate, so it is not inherited by another rate.
    fn or(self, other: Self) -> Self {
        Self {
            rate_per_second: self.rate_per_second.or(other.rate_per_second),
            burst: self.burst.or(other.burst.filter(|_| self.rate_per_second.is_none())),
            max_in_flight: self.max_in_flight.or(other.max_in_flight),
            max_backlog: self.max_backlog.or(other.max_backlog),
        }
    }

    fn check(&self, path: &str) -> Result<(), String> {
        let problem = match *self {
            Self { rate_per_second: Some(rate), .. } if !RATES.contains(&rate) => {
                "ratePerSecond must be from 0.000001 to 1000000000; to stop deliveries, pause them"
            }
            Self { burst: Some(0), .. } => "burst must be at least 1",
            Self { burst: Some(_), rate_per_second: None, .. } => "burst needs a ratePerSecond",
            Self { max_in_flight: Some(0), .. } => {
                "maxInFlight must be at least 1; to stop deliveries, pause them"
            }
            _ => return Ok(()),
        };
        Err(format!("{path}{problem}"))
    }

    fn put(&self, out: &mut Vec<u8>, version: u8) {
        out.put_opt_u64(self.rate_per_second.map(f64::to_bits));
        put_opt_u32(out, self.burst);
        put_opt_u32(out, self.max_in_flight);
        if version >= VERSION_CAPPED {
            out.put_opt_u64(self.max_backlog);
        }
    }

    fn take(body: &mut Take<'_>, version: u8) -> Result<Self, DecodeError> {
        Ok(Self {
            rate_per_second: body.option("rate", |body| body.u64("rate"))?.map(f64::from_bits),
            burst: body.option("burst", |body| body.u32("burst"))?,
            max_in_flight: body.option("maxInFlight", |body| body.u32("maxInFlight"))?,
            max_backlog: match version {
                VERSION_CAPPED.. => body.option("maxBacklog", |body| body.u64("maxBacklog"))?,
                _ => None,
            },
        })
    }
}

/// What applies to one key.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct KeyLimits {
    /// Replaces the fields of [`DeliveryLimits::per_key`] that it sets.
    pub limit: Limit,
    /// Its share among keys of its priority. The default is 1.
    pub weight: Option<u32>,
    /// A higher one goes first. The default is 0.
    pub priority: Option<i32>,
}

impl KeyLimits {
    /// The arguments are the fields of the same names.
    pub fn new(limit: Limit, weight: Option<u32>, priority: Option<i32>) -> Self {
        Self { limit, weight, priority }
    }

    /// With the fields that it inherits from [`DeliveryLimits::per_key`].
    #[must_use]
    pub fn inheriting(self, per_key: Limit) -> Self {
        Self { limit: self.limit.or(per_key), ..self }
    }

    /// The part that limits deliveries; `None` if it has only a cap.
    pub fn without_cap(mut self) -> Option<Self> {
        (self.limit.max_backlog.take().is_none() || self != Self::default()).then_some(self)
    }
}

/// What the keys of one priority share by weight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Share {
    /// The delivered messages.
    #[default]
    Messages,
    /// The time for which workers hold leases.
    Time,
}

/// The limits of one consumer group on one queue.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DeliveryLimits {
    /// For all keys together.
    pub total: Limit,
    /// A partition's key is its name up to the first occurrence of this, or else the whole name.
    pub separator: Option<String>,
    /// For each key.
    pub per_key: Limit,
    /// Keys with settings of their own.
    pub keys: BTreeMap<String, KeyLimits>,
    /// What the keys share.
    pub share: Share,
}

/// The key under which a partition takes its turns, and is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionKey<'a> {
    /// The customer key, or else the whole name of the partition.
    pub name: &'a str,
    /// Whether the partition is a line whose name has no customer key. Its jobs are not those of
    /// one customer, so neither [`DeliveryLimits::per_key`] nor a delay of the key applies.
    pub is_keyless: bool,
}

impl DeliveryLimits {
    /// The key of a partition with these traits.
    #[inline]
    pub fn partition_key<'a>(
        &self,
        partition: &'a str,
        traits: PartitionTraits,
    ) -> PartitionKey<'a> {
        // The name that the broker has chosen can contain the separator.
        let name =
            if traits.line == Some(Line::Keyless) { partition } else { self.key_of(partition) };
        PartitionKey { name, is_keyless: traits.is_line() && name.len() == partition.len() }
    }

    /// What applies to the key of a partition. A keyless line has limits only if `keys` names it.
    pub fn of_partition(&self, key: PartitionKey<'_>) -> KeyLimits {
        if key.is_keyless && !self.keys.contains_key(key.name) {
            return KeyLimits::default();
        }
        self.of_key(key.name)
    }

    /// The key of a partition that is not a [`Line::Keyless`].
    pub fn key_of<'a>(&self, partition: &'a str) -> &'a str {
        let end = match self.separator.as_deref() {
            None => None,
            // Preparing a search for a string costs more than the rest of a cap's check.
            Some(separator) => match separator.as_bytes() {
                [only] => partition.bytes().position(|byte| byte == *only),
                _ => partition.find(separator),
            },
        };
        end.and_then(|end| partition.get(..end)).unwrap_or(partition)
    }

    /// What applies to a key, including what it inherits.
    pub fn of_key(&self, key: &str) -> KeyLimits {
        self.keys.get(key).copied().unwrap_or_default().inheriting(self.per_key)
    }

    /// Names the fields of [`crate::OptionChanges::preset_limits`] that have other values here.
    pub fn missing_from_preset(&self, preset: &Self) -> Option<String> {
        let separator = preset.separator.as_ref().filter(|_| self.separator != preset.separator);
        let lacks_time = preset.share == Share::Time && self.share != Share::Time;
        let fields = [
            separator.map(|separator| format!("perKey.separator {separator:?}")),
            lacks_time.then(|| "perKey.share \"time\"".to_owned()),
        ];
        fields.into_iter().flatten().reduce(|first, second| format!("{first} and {second}"))
    }

    /// Whether anything has a `max_backlog`.
    pub fn has_caps(&self) -> bool {
        self.total.max_backlog.is_some() || self.caps_keys()
    }

    /// Whether any key has one.
    pub fn caps_keys(&self) -> bool {
        self.per_key.max_backlog.is_some()
            || self.keys.values().any(|key| key.limit.max_backlog.is_some())
    }

    /// The part that limits deliveries; `None` if there are only caps.
    pub fn without_caps(mut self) -> Option<Self> {
        if !self.has_caps() {
            return Some(self);
        }
        (self.total.max_backlog, self.per_key.max_backlog) = (None, None);
        self.keys.retain(|_, key| key.without_cap().map(|rest| *key = rest).is_some());
        Some(self).filter(|rest| *rest != Self::default())
    }

    /// Checks the ranges.
    ///
    /// # Errors
    /// A text that starts with the field's name in the HTTP API.
    pub fn check(&self) -> Result<(), String> {
        self.total.check("")?;
        self.per_key.check("perKey.")?;
        if self.separator.as_ref().is_some_and(|it| !(1..=SEPARATOR_BYTES_MAX).contains(&it.len()))
        {
            return Err(format!("perKey.separator must have 1 to {SEPARATOR_BYTES_MAX} bytes"));
        }
        Self::check_key_count(self.keys.len())?;
        for (name, own) in &self.keys {
            self.check_key(name, own.inheriting(self.per_key)).map_err(|problem| {
                let shown = name.get(..name.floor_char_boundary(64)).unwrap_or_default();
                format!("keys[{shown:?}]{problem}")
            })?;
        }
        Ok(())
    }

    fn check_key(&self, name: &str, key: KeyLimits) -> Result<(), String> {
        if self.key_of(name) != name {
            return Err(" contains the separator, so no partition has this key".to_owned());
        }
        if key.weight.is_some_and(|weight| !WEIGHTS.contains(&weight)) {
            return Err(format!(".weight must be from 1 to {}", WEIGHTS.end()));
        }
        key.limit.check(".")
    }

    /// The part of [`DeliveryLimits::check`] that needs all named keys.
    ///
    /// # Errors
    /// There are too many.
    pub fn check_key_count(count: usize) -> Result<(), String> {
        if count > KEYS_MAX {
            return Err(format!("keys can have at most {KEYS_MAX} entries"));
        }
        Ok(())
    }

    /// The stored form of some named keys. It starts with their number.
    pub fn chunk_to_bytes(keys: &[(&String, &KeyLimits)]) -> Vec<u8> {
        let mut out = Vec::new();
        put_keys(&mut out, keys.iter().copied(), VERSION_CAPPED);
        out
    }

    /// Reads what [`DeliveryLimits::chunk_to_bytes`] wrote.
    ///
    /// # Errors
    /// The bytes are not such a chunk.
    pub fn chunk_from_bytes(bytes: &[u8]) -> Result<Vec<(String, KeyLimits)>, DecodeError> {
        let mut body = Take::new(bytes);
        let keys = take_keys(&mut body, VERSION_CAPPED)?;
        body.end("named keys")?;
        Ok(keys)
    }

    /// The stored form, which also names the group. An empty name stands for every group.
    pub fn to_bytes(&self, group: &str) -> Vec<u8> {
        let version = match self.share {
            Share::Time => VERSION_SHARED,
            Share::Messages if self.has_caps() => VERSION_CAPPED,
            Share::Messages => VERSION,
        };
        let mut out = vec![version];
        out.put_text(group);
        self.total.put(&mut out, version);
        out.put_opt_text(self.separator.as_deref());
        self.per_key.put(&mut out, version);
        put_keys(&mut out, self.keys.iter(), version);
        out.extend((self.share == Share::Time).then_some(SHARE_TIME));
        out
    }

    /// Reads what [`DeliveryLimits::to_bytes`] wrote.
    ///
    /// # Errors
    /// The bytes are short or invalid.
    pub fn from_bytes(bytes: &[u8]) -> Result<(&str, Self), DecodeError> {
        let mut body = Take::new(bytes);
        let version = body.u8("version")?;
        if !(VERSION..=VERSION_SHARED).contains(&version) {
            return Err(DecodeError::Unknown { what: "version of limits", found: version.into() });
        }
        let (group, total) = (body.text("group")?, Limit::take(&mut body, version)?);
        let separator =
            body.option("separator", |body| body.text("separator").map(str::to_owned))?;
        let per_key = Limit::take(&mut body, version)?;
        let keys = take_keys(&mut body, version)?;
        let share = match (version == VERSION_SHARED).then(|| body.u8("share")).transpose()? {
            None => Share::Messages,
            Some(SHARE_TIME) => Share::Time,
            Some(found) => return Err(DecodeError::Unknown { what: "share", found: found.into() }),
        };
        body.end("limits")?;
        Ok((group, Self { total, separator, per_key, keys: keys.into_iter().collect(), share }))
    }
}

fn put_keys<'a>(
    out: &mut Vec<u8>,
    keys: impl ExactSizeIterator<Item = (&'a String, &'a KeyLimits)>,
    version: u8,
) {
    out.put_u32(length(keys.len()));
    for (name, key) in keys {
        out.put_text(name);
        key.limit.put(out, version);
        put_opt_u32(out, key.weight);
        put_opt_u32(out, key.priority.map(i32::cast_unsigned));
    }
}

fn take_keys(body: &mut Take<'_>, version: u8) -> Result<Vec<(String, KeyLimits)>, DecodeError> {
    body.list("keys", KEY_LEN_MIN, |body| {
        let (name, limit) = (body.text("key")?.to_owned(), Limit::take(body, version)?);
        let weight = body.option("weight", |body| body.u32("weight"))?;
        let priority = body.option("priority", |body| body.i32("priority"))?;
        Ok((name, KeyLimits { limit, weight, priority }))
    })
}

fn put_opt_u32(out: &mut Vec<u8>, value: Option<u32>) {
    out.put_bool(value.is_some());
    if let Some(value) = value {
        out.put_u32(value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> DeliveryLimits {
        let own_rate = KeyLimits::new(Limit::new(Some(50.0), None, None), Some(3), Some(-1));
        let own_burst = KeyLimits::new(Limit::new(None, Some(1), None), None, None);
        DeliveryLimits {
            total: Limit::new(Some(0.5), None, Some(50)),
            separator: Some("::".to_owned()),
            per_key: Limit::new(Some(5.0), Some(9), Some(2)),
            keys: [("a".to_owned(), own_rate), ("b".to_owned(), own_burst)].into(),
            share: Share::Messages,
        }
    }

    #[test]
    fn limits_survive_their_encoding_and_a_prefix_is_refused() {
        for limits in [sample(), DeliveryLimits { share: Share::Time, ..sample() }] {
            let bytes = limits.to_bytes("g");
            assert_eq!(DeliveryLimits::from_bytes(&bytes), Ok(("g", limits)));
            assert!((0..bytes.len()).all(|end| DeliveryLimits::from_bytes(&bytes[..end]).is_err()));
        }
    }

    #[test]
    fn only_limits_with_a_cap_have_the_second_version() {
        let (mut capped, mut key) = (sample(), KeyLimits::default());
        key.limit.max_backlog = Some(7);
        capped.keys.insert("c".to_owned(), key);
        let bytes = capped.to_bytes("");
        assert_eq!((sample().to_bytes("")[0], bytes[0]), (VERSION, VERSION_CAPPED));
        assert_eq!(DeliveryLimits::from_bytes(&bytes), Ok(("", capped.clone())));
        assert_eq!(capped.without_caps(), Some(sample()));
        assert_eq!(
            DeliveryLimits { total: key.limit, ..DeliveryLimits::default() }.without_caps(),
            None
        );
    }

    #[test]
    fn a_key_inherits_each_field_but_not_the_burst_of_another_rate() {
        let limits = sample();
        assert_eq!(["a::1::2", "a:1", "::1"].map(|it| limits.key_of(it)), ["a", "a:1", ""]);
        assert_eq!(limits.of_key("a").limit, Limit::new(Some(50.0), None, Some(2)));
        assert_eq!(limits.of_key("b").limit, Limit::new(Some(5.0), Some(1), Some(2)));
        assert_eq!(limits.of_key("c").limit, limits.per_key);
        assert_eq!((limits.total.capacity(), limits.check()), (Some(1.0), Ok(())));
    }
}
