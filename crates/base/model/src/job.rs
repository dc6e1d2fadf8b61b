//! What the broker stores about jobs besides their messages.

use queen_record::headers::HeaderBlock;

use crate::codec::{DecodeError, Take};
use crate::partition_name::{KEY_PARTITIONS, KEYLESS_PARTITIONS};

/// How urgent a job is among those of its customer. The numbers are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Priority {
    /// The default.
    #[default]
    Normal = 0,
    /// Mostly before the others.
    High = 1,
    /// Mostly after the others.
    Low = 2,
}

impl Priority {
    /// All levels, by their numbers.
    pub const ALL: [Self; 3] = [Self::Normal, Self::High, Self::Low];

    /// The name in requests and exports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Normal => "normal",
            Self::High => "high",
            Self::Low => "low",
        }
    }

    /// The level with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|level| level.name() == name)
    }

    /// The level with this number.
    #[inline]
    pub fn numbered(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }
}

/// Whose jobs a line has. A line is the one partition with the unordered jobs of a customer, a kind
/// and a level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Line {
    /// Those of one customer.
    OfCustomer,
    /// Those without a customer key. They are not one customer.
    Keyless,
}

/// Properties that an enqueue gives to a partition. They last as long as the partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionTraits {
    /// Every group receives only the newest waiting message.
    pub conflates: bool,
    /// Some of its jobs may have an expiry, so a pop must look at their headers.
    pub expires: bool,
    /// The level of its jobs.
    pub priority: Priority,
    /// Set if it is a line. Needs [`crate::Feature::Lines`].
    pub line: Option<Line>,
    /// Whether `priority` replaces the partition's level even if it is the normal one. Only new
    /// messages have this, and never a partition. Needs [`crate::Feature::Lines`].
    pub sets_level: bool,
}

impl PartitionTraits {
    /// Those of a partition that has these, and gets messages with `newer`. The partition of a
    /// unique job takes the level of its newest job.
    #[must_use]
    pub fn with(self, newer: Self) -> Self {
        let sets_level = newer.sets_level || newer.conflates || newer.priority != Priority::Normal;
        Self {
            conflates: self.conflates || newer.conflates,
            expires: self.expires || newer.expires,
            priority: if sets_level { newer.priority } else { self.priority },
            line: self.line.or(newer.line),
            sets_level: self.sets_level || newer.sets_level,
        }
    }

    /// Whether the partition is a line.
    #[inline]
    pub fn is_line(self) -> bool {
        self.line.is_some()
    }

    /// The factor of each bound that applies to one partition. A line has the bounds of all the
    /// spread partitions that would otherwise hold its jobs.
    #[inline]
    pub fn width(self) -> u32 {
        match self.line {
            None => 1,
            Some(Line::OfCustomer) => KEY_PARTITIONS,
            Some(Line::Keyless) => KEYLESS_PARTITIONS,
        }
    }

    /// The stored form. From the lowest bit on, it has `conflates`, `expires`, two bits for the
    /// level, two for the line, and `sets_level`.
    pub fn to_byte(self) -> u8 {
        let line = match self.line {
            None => 0,
            Some(Line::OfCustomer) => 1,
            Some(Line::Keyless) => 2,
        };
        u8::from(self.conflates)
            | u8::from(self.expires) << 1
            | (self.priority as u8) << 2
            | line << 4
            | u8::from(self.sets_level) << 6
    }

    /// `None` if the byte has a trait that this build does not know.
    pub fn from_byte(byte: u8) -> Option<Self> {
        Some(Self::from_known_byte(byte)).filter(|traits| traits.to_byte() == byte)
    }

    /// Reads a result of [`PartitionTraits::to_byte`].
    #[inline]
    pub fn from_known_byte(byte: u8) -> Self {
        Self {
            conflates: byte & 1 != 0,
            expires: byte & 2 != 0,
            priority: Priority::numbered(byte >> 2 & 3).unwrap_or_default(),
            line: match byte >> 4 & 3 {
                0 => None,
                1 => Some(Line::OfCustomer),
                _ => Some(Line::Keyless),
            },
            sets_level: byte & 64 != 0,
        }
    }

    pub(crate) fn take(body: &mut Take<'_>) -> Result<Self, DecodeError> {
        let (at, what) = (body.at(), "partition traits");
        let byte = body.u8(what)?;
        Self::from_byte(byte).ok_or_else(|| DecodeError::Invalid {
            what,
            at,
            detail: byte.to_string(),
        })
    }
}

/// The ID of a Celery task, if `id` is one that the transport has made from it.
pub fn celery_task_of(id: &str) -> Option<&str> {
    let (task, unique) = id.rsplit_once(':')?;
    (unique.len() == 32 && unique.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(task)
}

/// The time within which a job must start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// Its whole length, from when the job became ready.
    pub length_us: i64,
    /// The part of it that had passed when the job was appended.
    late_us: i64,
}

impl Expiry {
    /// The expiry that a job has for a consumer group.
    pub fn of(headers: HeaderBlock<'_>, group: &str) -> Option<Self> {
        let job = headers.job();
        let length_us = job.expiry_us().filter(|_| job.group() == Some(group))?;
        Some(Self { length_us, late_us: job.late_us().unwrap_or(0) })
    }

    /// The time that is left `age_us` after the job's append. It is negative if the job has expired.
    pub fn left_us(self, age_us: i64) -> i64 {
        self.length_us.saturating_sub(self.late_us).saturating_sub(age_us)
    }
}
