//! Builds and recognizes the partition names that the broker chooses. No other file spells them.
//!
//! | name | partition |
//! | --- | --- |
//! | `spread-LEVEL-KIND` | A line: the unordered jobs of one kind at one level. |
//! | `spread-N` | Unordered plain messages, and jobs from before cluster version 16. `N` follows from the job's ID, plus a million for each level. |
//! | `spread-one-HASH` | The jobs of one unique or debounce name, or one failure job. |
//! | `spread-schedule-HASH` | The jobs of one schedule at the normal level. |
//! | `spread-schedule-high-HASH`, `spread-schedule-low-HASH` | The same at another level. |
//!
//! A customer key and the queue's separator can precede each of them. Stored jobs have these names,
//! and the libraries derive `spread-N` too, so they must not change.
//!
//! An application may have chosen a name that looks like that of a line. Only the partition's trait
//! says whether it is one.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::fmt::Display;

use queen_record::hash::tx_hash;

use crate::{Priority, Refusal};

/// What the number of each level adds to the number of a spread partition.
const LEVEL_STEP: u32 = 1_000_000;
/// The spread partitions of one customer key.
pub(crate) const KEY_PARTITIONS: u32 = 64;
/// The spread partitions of the jobs without a key.
pub(crate) const KEYLESS_PARTITIONS: u32 = 1024;
/// The hexadecimal digits of a hash.
const HASH_DIGITS: usize = 32;

/// The name of a line has the hash of a kind that takes more bytes than this.
const KIND_BYTES_MAX: usize = 96;

const SPREAD: &str = "spread-";
const ONE: &str = "spread-one-";
const SCHEDULE: &str = "spread-schedule-";
const SCHEDULE_HIGH: &str = "spread-schedule-high-";
const SCHEDULE_LOW: &str = "spread-schedule-low-";

/// The start of a customer's partition names. The default is that of jobs without a customer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyPrefix<'a> {
    /// The customer key.
    pub key: &'a str,
    /// The separator of the queue.
    pub separator: &'a str,
}

impl KeyPrefix<'_> {
    /// The whole name of a partition that the application has named.
    pub fn before(self, name: &str) -> String {
        [self.key, self.separator, name].concat()
    }

    fn before_chosen(self, stem: &str, end: &str) -> String {
        [self.key, self.separator, stem, end].concat()
    }
}

/// The name of a partition. The constructors of the names that the broker chooses return their text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionName<'a>(&'a str);

impl<'a> PartitionName<'a> {
    /// The start of every name that the broker chooses for a job without a customer key. A
    /// customer key, or a name that an application has chosen, can start with it too.
    pub const KEYLESS_PREFIX: &'static str = SPREAD;

    /// The unordered partition of a job, by the 32-bit FNV-1a hash of its ID.
    pub fn spread(prefix: KeyPrefix<'_>, id: &str, level: Priority) -> String {
        let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        let hash = id.bytes().fold(0x811c_9dc5, step);
        let count = if prefix.key.is_empty() { KEYLESS_PARTITIONS } else { KEY_PARTITIONS };
        prefix.before_chosen(SPREAD, &number_at((hash ^ hash >> 16) % count, level).to_string())
    }

    /// The line of a kind at one level.
    pub fn line(prefix: KeyPrefix<'_>, kind: &str, level: Priority) -> String {
        let KeyPrefix { key, separator } = prefix;
        [key, separator, SPREAD, level.name(), "-", &escaped_kind(kind)].concat()
    }

    /// The partition of the unique name, debounce name or failure job that has this hash.
    pub fn of_one(prefix: KeyPrefix<'_>, hash: u128) -> String {
        prefix.before_chosen(ONE, &format!("{hash:032x}"))
    }

    /// The partition of the schedule that has this hash.
    pub fn of_schedule(prefix: KeyPrefix<'_>, hash: u128, level: Priority) -> String {
        let stem = match level {
            Priority::Normal => SCHEDULE,
            Priority::High => SCHEDULE_HIGH,
            Priority::Low => SCHEDULE_LOW,
        };
        prefix.before_chosen(stem, &format!("{hash:032x}"))
    }

    /// Takes any name, whoever has chosen it.
    #[inline]
    pub fn new(name: &'a str) -> Self {
        Self(name)
    }

    /// Whether it is `spread-N` or `KEY/spread-N`. No other separator counts.
    pub fn is_spread(self) -> bool {
        self.spread_prefix().is_some()
    }

    /// For `spread-N` or `KEY/spread-N`, the text before `spread-` as a prefix.
    pub fn prefix_of_spread(self) -> Option<KeyPrefix<'a>> {
        let key = self.spread_prefix()?.strip_suffix('/');
        Some(key.map(|key| KeyPrefix { key, separator: "/" }).unwrap_or_default())
    }

    /// Whether it has the form of a line's name, under any separator.
    pub fn looks_like_line(self) -> bool {
        self.line_fields().is_some()
    }

    /// If it has the form of a line's name, the text before `spread-`. That is the customer key
    /// with its separator.
    pub fn prefix_of_line(self) -> Option<&'a str> {
        self.line_fields().map(|(prefix, _)| prefix)
    }

    /// Whether it is `spread-N`, without a key.
    pub fn is_keyless_spread(self) -> bool {
        self.spread_prefix() == Some("")
    }

    /// The name without its last digits, if it then ends with `spread-`. Unlike
    /// [`PartitionName::is_spread`], this accepts any text before that, and a missing number.
    pub fn stem(self) -> Option<&'a str> {
        Some(self.without_number()).filter(|stem| stem.ends_with(SPREAD))
    }

    /// Whether its [`PartitionName::stem`] is that of spread partitions: `spread-` or `KEY/spread-`.
    pub fn has_spread_stem(self) -> bool {
        prefix_of_spread_stem(self.without_number()).is_some()
    }

    /// The partition that has the same jobs at this level. `None` unless the name is like that of
    /// a line, or has a [`PartitionName::stem`] and a number. The queue may have any separator.
    pub fn at_level(self, level: Priority) -> Option<String> {
        if let Some((prefix, kind)) = self.line_fields() {
            return Some([prefix, SPREAD, level.name(), "-", kind].concat());
        }
        let stem = self.stem()?;
        let number: u32 = self.0.get(stem.len()..)?.parse().ok()?;
        Some(format!("{stem}{}", number_at(number, level)))
    }

    /// Each result of [`PartitionName::at_level`] that differs from this name, with its level.
    pub fn other_levels(self) -> impl Iterator<Item = (Priority, String)> {
        Priority::ALL.into_iter().filter_map(move |level| {
            Some((level, self.at_level(level).filter(|name| name != self.0)?))
        })
    }

    /// Whether the broker keeps this partition for the jobs of one unique name, debounce name or
    /// schedule. Any other message there would replace those jobs, or hold them up.
    pub fn is_kept(self) -> bool {
        self.kept_prefix().is_some()
    }

    /// Checks a partition that a push or an enqueue has named.
    ///
    /// # Errors
    /// [`PartitionName::is_kept`] holds.
    #[inline]
    pub fn check_not_kept(self) -> Result<(), Refusal> {
        if self.is_kept() { Err(self.refusal()) } else { Ok(()) }
    }

    /// Its customer key with the separator, in a queue that has this separator.
    pub fn key_prefix(self, separator: &'a str) -> KeyPrefix<'a> {
        let key = self.0.split_once(separator).map(|(key, _)| key);
        key.map(|key| KeyPrefix { key, separator }).unwrap_or_default()
    }

    #[cold]
    fn refusal(self) -> Refusal {
        Refusal::BadRequest(format!(
            "invalid partition {:?}: the broker keeps this name for a unique, debounced or \
             scheduled job, so choose another",
            self.0
        ))
    }

    /// For a line, the text before `spread-`, and the escaped kind.
    fn line_fields(self) -> Option<(&'a str, &'a str)> {
        let (prefix, rest) = self.0.rsplit_once(SPREAD)?;
        let (level, kind) = rest.split_once('-')?;
        let is_line = Priority::named(level).is_some() && !kind.is_empty() && !kind.contains('/');
        is_line.then_some((prefix, kind))
    }

    fn without_number(self) -> &'a str {
        self.0.trim_end_matches(|it: char| it.is_ascii_digit())
    }

    /// For `spread-N`, an empty text. For `KEY/spread-N`, the key and its slash.
    fn spread_prefix(self) -> Option<&'a str> {
        let stem = self.without_number();
        prefix_of_spread_stem(stem).filter(|_| stem.len() < self.0.len())
    }

    /// For a kept partition, the text before the name that the broker has chosen. That is the
    /// customer key with its separator.
    fn kept_prefix(self) -> Option<&'a str> {
        const STEMS: [&str; 4] = [ONE, SCHEDULE, SCHEDULE_HIGH, SCHEDULE_LOW];
        let (stem, hash) = self.0.split_at_checked(self.0.len().checked_sub(HASH_DIGITS)?)?;
        let prefix = STEMS.iter().find_map(|it| stem.strip_suffix(it))?;
        hash.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f')).then_some(prefix)
    }
}

/// A kind as the name of its line has it. The result contains no `spread-`, and no punctuation that
/// a grant or a usual separator gives a meaning. Two kinds have the same only if their hashes do.
fn escaped_kind(kind: &str) -> Cow<'_, str> {
    let is_kept = |it: char| !it.is_ascii() || it.is_ascii_alphanumeric() || "._-".contains(it);
    let mut escaped = Cow::Borrowed(kind);
    if !kind.chars().all(is_kept) || kind.contains(SPREAD) {
        let escape = |it: char| {
            if is_kept(it) { it.to_string() } else { format!("%{:02X}", u32::from(it)) }
        };
        escaped = kind.chars().map(escape).collect::<String>().replace(SPREAD, "spread%2D").into();
    }
    if escaped.len() > KIND_BYTES_MAX {
        escaped = format!("~{:032x}", u128::from_le_bytes(tx_hash(kind).0)).into();
    }
    escaped
}

/// For `spread-`, an empty text. For `KEY/spread-`, the key and its slash.
fn prefix_of_spread_stem(stem: &str) -> Option<&str> {
    stem.strip_suffix(SPREAD).filter(|prefix| prefix.is_empty() || prefix.ends_with('/'))
}

/// The number of the spread partition that has the same jobs at this level.
fn number_at(number: u32, level: Priority) -> u32 {
    number % LEVEL_STEP + level as u32 * LEVEL_STEP
}

/// What a person calls the place of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whereabouts<'a> {
    /// The application has chosen this partition.
    Partition(&'a str),
    /// The broker has chosen one of this customer's partitions.
    Customer(&'a str),
    /// The broker has chosen the partition, and the job has no customer.
    Anywhere,
}

impl<'a> Whereabouts<'a> {
    /// Reads the name of a partition.
    pub fn of(partition: &'a str) -> Self {
        let (key, last) = partition.rsplit_once('/').unwrap_or(("", partition));
        let last = PartitionName::new(last);
        let prefix = last.prefix_of_line().or_else(|| last.kept_prefix());
        if !last.is_spread() && prefix != Some("") {
            Self::Partition(partition)
        } else if key.is_empty() {
            Self::Anywhere
        } else {
            Self::Customer(key)
        }
    }

    /// Such as `customer acme` or `partition orders`, with the name in the form that `show` gives it.
    pub fn phrase<T: Display>(self, show: impl FnOnce(&'a str) -> T) -> Option<String> {
        match self {
            Self::Partition(name) => Some(format!("partition {}", show(name))),
            Self::Customer(key) => Some(format!("customer {}", show(key))),
            Self::Anywhere => None,
        }
    }
}
