//! What travels with a job: its header `kind`, and the headers that only the broker sets.
//!
//! No other file names these headers. [`JobHeaders`] reads and edits them, and
//! [`JobHeadersBuilder`] writes those of a new job. Each accessor looks up only the headers that it
//! needs, and allocates nothing.
//!
//! An import stores any text in these headers. An accessor that returns a number or an ID treats a
//! malformed value as absent, but one that starts with `is_`, `has_` or `awaits_` asks only whether
//! the header is present.

mod result;
#[cfg(test)]
mod tests;

use std::borrow::{Borrow, Cow};
use std::collections::BTreeMap;

pub use result::{BatchCounts, BatchEnd, BatchResult};

use crate::hash::KindHash;
use crate::headers::{
    HeaderBlock, HeaderError, HeaderLimits, Headers, HeadersBuilder, is_reserved,
};
use crate::ids::{Micros, Uuid};

/// The name of the job's kind. Clients see it, and may set it.
const KIND: &str = "kind";

// The others need cluster version 15, and clients see them only in an export.

/// The consumer group to which the next four apply, or the only one that gets a failure job.
const GROUP: &str = "queen-group";
/// The kind of the job that follows a dead letter of this one.
const ON_FAILURE: &str = "queen-on-failure";
/// The milliseconds within which the job must start, once it is ready.
const EXPIRY: &str = "queen-expiry";
/// The milliseconds for which a job with an expiry had been ready when its timer appended it.
/// It needs cluster version 16.
const LATE: &str = "queen-late";
/// The ID of the batch of which the job is a part.
const PART_OF: &str = "queen-part-of";
/// When a delayed job was enqueued, in microseconds.
const ENQUEUED: &str = "queen-enqueued";
/// The ID of the batch whose finishing job this is.
const FINISHES: &str = "queen-finishes";
/// How that batch has finished, as a [`BatchResult`] writes it.
const RESULT: &str = "queen-result";
/// The ID of the dead letter whose failure job this is.
const LETTER: &str = "queen-letter";
/// The kind of that dead letter.
const FAILED_KIND: &str = "queen-failed-kind";
/// Its error text, in the stored form, which is encrypted if its queue is.
const ERROR: &str = "queen-error";
/// Present if it has expired.
const EXPIRED: &str = "queen-expired";

const MILLI_US: i64 = 1000;

/// A form in which the headers of a message are held.
pub trait HeaderSource<'a>: Copy {
    /// The value of one header.
    fn header(self, name: &str) -> Option<&'a str>;
}

impl<'a> HeaderSource<'a> for HeaderBlock<'a> {
    #[inline]
    fn header(self, name: &str) -> Option<&'a str> {
        self.get(name)
    }
}

impl<'a, S: Borrow<str> + Ord> HeaderSource<'a> for &'a BTreeMap<S, S> {
    fn header(self, name: &str) -> Option<&'a str> {
        self.get(name).map(S::borrow)
    }
}

/// The headers of a message, read as those of a job. A plain message has none of its fields.
#[derive(Clone, Copy, Debug)]
pub struct JobHeaders<S>(S);

/// The dead letter that has led to a failure job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailureCause<'a> {
    /// The ID of the dead letter.
    pub letter: Uuid,
    /// The kind of the failed job. It is empty if that job had none.
    pub kind: &'a str,
    /// The error text. See [`JobHeaders::error`].
    pub error: &'a str,
    /// Whether the failed job has expired.
    pub is_expired: bool,
}

/// A fact that a pop tells the worker of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobField<'a> {
    /// When the job was enqueued, if it was delayed.
    Enqueued(Micros),
    /// Why the failure job exists.
    Failure(FailureCause<'a>),
    /// The ID of the part's batch, exactly as it is stored.
    PartOf(&'a str),
    /// How the batch of the finishing job has ended.
    Result(BatchResult),
}

impl<'a> HeaderBlock<'a> {
    /// Reads these headers as those of a job.
    #[must_use]
    #[inline]
    pub fn job(self) -> JobHeaders<HeaderBlock<'a>> {
        JobHeaders(self)
    }
}

impl Headers {
    /// Reads these headers as those of a job.
    #[must_use]
    #[inline]
    pub fn job(&self) -> JobHeaders<HeaderBlock<'_>> {
        self.block().job()
    }
}

impl<'a, S: HeaderSource<'a>> JobHeaders<S> {
    /// Reads headers in any form. A block has the shorter [`HeaderBlock::job`].
    pub fn of(headers: S) -> Self {
        Self(headers)
    }

    /// The name of the job's kind. `None` for a plain message.
    pub fn kind(self) -> Option<&'a str> {
        self.0.header(KIND)
    }

    /// The consumer group to which the job's failure kind, expiry and batch apply. For a failure
    /// job, it is the only group that receives the job.
    pub fn group(self) -> Option<&'a str> {
        self.0.header(GROUP)
    }

    /// The kind of the job that follows a dead letter of this one.
    pub fn on_failure(self) -> Option<&'a str> {
        self.0.header(ON_FAILURE)
    }

    /// Whether the job has an expiry.
    pub fn has_expiry(self) -> bool {
        self.has(EXPIRY)
    }

    /// The time within which the job must start, once it is ready.
    pub fn expiry_us(self) -> Option<i64> {
        self.duration_us(EXPIRY)
    }

    /// The time for which a job with an expiry had been ready when its timer appended it.
    pub fn late_us(self) -> Option<i64> {
        self.duration_us(LATE)
    }

    /// When a delayed job was enqueued.
    pub fn enqueued(self) -> Option<Micros> {
        parse_time(self.0.header(ENQUEUED)?)
    }

    /// The ID of the batch of which the job is a part.
    pub fn part_of(self) -> Option<Uuid> {
        Uuid::parse(self.0.header(PART_OF)?)
    }

    /// The ID of the batch whose finishing job this is.
    pub fn finishes(self) -> Option<Uuid> {
        Uuid::parse(self.0.header(FINISHES)?)
    }

    /// The ID of the batch of a part, or else that of a finishing job.
    pub fn batch(self) -> Option<Uuid> {
        Uuid::parse(self.0.header(PART_OF).or_else(|| self.0.header(FINISHES))?)
    }

    /// Whether this is a finishing job that does not have the result of its batch yet.
    pub fn awaits_batch(self) -> bool {
        self.has(FINISHES) && !self.has(RESULT)
    }

    /// How the batch of a finishing job has ended.
    pub fn result(self) -> Option<BatchResult> {
        BatchResult::parse(self.0.header(RESULT)?)
    }

    /// Whether the job follows a dead letter.
    pub fn is_failure_job(self) -> bool {
        self.has(LETTER)
    }

    /// The dead letter that the job follows.
    pub fn failure(self) -> Option<FailureCause<'a>> {
        self.failure_of(self.0.header(LETTER)?)
    }

    /// The error text of a failure job. Where its queue is encrypted, so is the stored text.
    pub fn error(self) -> Option<&'a str> {
        self.0.header(ERROR)
    }

    fn has(self, name: &str) -> bool {
        self.0.header(name).is_some()
    }

    fn duration_us(self, name: &str) -> Option<i64> {
        Some(self.0.header(name)?.parse::<i64>().ok()?.saturating_mul(MILLI_US))
    }

    fn failure_of(self, letter: &str) -> Option<FailureCause<'a>> {
        Some(FailureCause {
            letter: Uuid::parse(letter)?,
            kind: self.0.header(FAILED_KIND).unwrap_or_default(),
            error: self.error().unwrap_or_default(),
            is_expired: self.has(EXPIRED),
        })
    }
}

fn parse_time(text: &str) -> Option<Micros> {
    text.parse().ok().map(Micros)
}

impl<'a> JobHeaders<HeaderBlock<'a>> {
    /// Whether the header with this name is the one that [`JobHeaders::error`] reads.
    #[must_use]
    #[inline]
    pub fn is_error_header(name: &str) -> bool {
        name == ERROR
    }

    /// The digest by which deduplication tells jobs with the same ID apart.
    #[must_use]
    pub fn kind_hash(self) -> KindHash {
        let mut all = self.0.iter();
        let Some((_, kind)) = all.find(|(name, _)| *name == KIND) else { return KindHash::NONE };
        // The names ascend.
        if all.any(|(name, _)| name == PART_OF) {
            KindHash::of(kind).of_part()
        } else {
            KindHash::of(kind)
        }
    }

    /// The facts that a pop shows, in the order of their headers.
    #[inline]
    pub fn fields(self) -> impl Iterator<Item = JobField<'a>> {
        self.0.iter().filter_map(move |(name, value)| match name {
            ENQUEUED => parse_time(value).map(JobField::Enqueued),
            LETTER => self.failure_of(value).map(JobField::Failure),
            PART_OF => Some(JobField::PartOf(value)),
            RESULT => BatchResult::parse(value).map(JobField::Result),
            _ => None,
        })
    }

    /// A copy with the time at which a delayed job was enqueued.
    ///
    /// # Errors
    /// The block has no room for it.
    pub fn with_enqueued(self, time: Micros) -> Result<Headers, HeaderError> {
        self.with(ENQUEUED, &time.0.to_string())
    }

    /// A copy with the time for which the job has been ready before its append.
    ///
    /// # Errors
    /// The block has no room for it.
    pub fn with_late_ms(self, late_ms: i64) -> Result<Headers, HeaderError> {
        self.with(LATE, &late_ms.to_string())
    }

    /// A copy with another form of the error text.
    ///
    /// # Errors
    /// The block has no room for it.
    pub fn with_error(self, error: &str) -> Result<Headers, HeaderError> {
        self.with(ERROR, error)
    }

    /// A copy with the result of the job's batch. If the block has no room for that, the copy lacks
    /// the producer's headers, except for the kind.
    ///
    /// # Errors
    /// Even then there is no room.
    pub fn with_result(self, result: BatchResult) -> Result<Headers, HeaderError> {
        let text = result.to_string();
        let is_essential = |name: &str| name == KIND || is_reserved(name);
        self.with(RESULT, &text).or_else(|_| self.0.edited(is_essential, &[(RESULT, &text)]))
    }

    /// A copy for a replay, which is ready when it is stored and so has its whole expiry.
    #[must_use]
    pub fn without_lateness(self) -> Headers {
        self.0.without(|name| name == LATE)
    }

    /// A copy for another queue or partition. The failure kind, the expiry and the membership of a
    /// batch belong to the job's own place.
    #[must_use]
    pub fn for_other_place(self) -> Headers {
        self.0.without(|name| [ON_FAILURE, EXPIRY, PART_OF].contains(&name))
    }

    /// The headers of the failure job that follows a dead letter of this job. They include the
    /// producer's headers if the block has room for those.
    ///
    /// # Errors
    /// There is no room even without them.
    pub fn for_failure_job(self, failure: &NewFailure<'_>) -> Result<Headers, HeaderError> {
        let letter = failure.letter.to_string();
        let mut added = vec![
            (KIND, self.on_failure().unwrap_or_default()),
            (FAILED_KIND, self.kind().unwrap_or_default()),
            (GROUP, failure.group),
            (LETTER, &*letter),
            (ERROR, failure.error),
        ];
        added.extend(failure.is_expired.then_some((EXPIRED, "")));
        self.0
            .edited(|name| !is_reserved(name), &added)
            .or_else(|_| self.0.edited(|_| false, &added))
    }

    fn with(self, name: &str, value: &str) -> Result<Headers, HeaderError> {
        self.0.edited(|_| true, &[(name, value)])
    }
}

/// A dead letter for which [`JobHeaders::for_failure_job`] makes a failure job.
#[derive(Clone, Copy, Debug)]
pub struct NewFailure<'a> {
    /// The ID of the dead letter.
    pub letter: Uuid,
    /// The consumer group that has given the job up.
    pub group: &'a str,
    /// The error text, in its stored form.
    pub error: &'a str,
    /// Whether the job has expired.
    pub is_expired: bool,
}

/// An export holds all headers of a message in a map, including the broker's own.
impl JobHeaders<&BTreeMap<String, String>> {
    /// The error text of a failure job, for a caller that encrypts or decrypts it.
    pub fn error_mut(headers: &mut BTreeMap<String, String>) -> Option<&mut String> {
        headers.get_mut(ERROR)
    }

    /// The block that an import stores.
    ///
    /// # Errors
    /// A name is invalid, or the block would be too large for its format.
    pub fn encode(self) -> Result<Headers, HeaderError> {
        let mut builder = HeadersBuilder::new(HeaderLimits::WIDEST);
        for (name, value) in self.0 {
            builder.add_any(name, value)?;
        }
        Ok(builder.finish())
    }
}

/// Collects the headers of a new job.
#[derive(Debug)]
pub struct JobHeadersBuilder<'a>(HeadersBuilder<Cow<'a, str>>);

impl<'a> JobHeadersBuilder<'a> {
    /// Starts with the producer's headers and the kind, which replaces a header of that name.
    ///
    /// # Errors
    /// They exceed the limits, or one has a reserved name.
    #[inline]
    pub fn new(
        kind: &'a str,
        given: HeaderBlock<'a>,
        limits: HeaderLimits,
    ) -> Result<Self, HeaderError> {
        let mut all = HeadersBuilder::new(limits);
        for (name, value) in given.iter().filter(|(name, _)| *name != KIND) {
            all.add(Cow::Borrowed(name), Cow::Borrowed(value))?;
        }
        all.add(Cow::Borrowed(KIND), Cow::Borrowed(kind))?;
        Ok(Self(all))
    }

    /// Sets [`JobHeaders::group`].
    ///
    /// # Errors
    /// It is set already, or the block has no room for it.
    pub fn group(&mut self, group: &'a str) -> Result<(), HeaderError> {
        self.add(GROUP, group.into())
    }

    /// Sets [`JobHeaders::on_failure`].
    ///
    /// # Errors
    /// As [`JobHeadersBuilder::group`].
    pub fn on_failure(&mut self, kind: &'a str) -> Result<(), HeaderError> {
        self.add(ON_FAILURE, kind.into())
    }

    /// Sets [`JobHeaders::expiry_us`], which is stored in whole milliseconds.
    ///
    /// # Errors
    /// As [`JobHeadersBuilder::group`].
    pub fn expiry_ms(&mut self, expiry_ms: i64) -> Result<(), HeaderError> {
        self.add(EXPIRY, expiry_ms.to_string().into())
    }

    /// Sets [`JobHeaders::part_of`].
    ///
    /// # Errors
    /// As [`JobHeadersBuilder::group`].
    pub fn part_of(&mut self, batch: Uuid) -> Result<(), HeaderError> {
        self.add(PART_OF, batch.to_string().into())
    }

    /// Sets [`JobHeaders::finishes`].
    ///
    /// # Errors
    /// As [`JobHeadersBuilder::group`].
    pub fn finishes(&mut self, batch: Uuid) -> Result<(), HeaderError> {
        self.add(FINISHES, batch.to_string().into())
    }

    /// Encodes the headers.
    #[must_use]
    #[inline]
    pub fn finish(self) -> Headers {
        self.0.finish()
    }

    fn add(&mut self, name: &'static str, value: Cow<'a, str>) -> Result<(), HeaderError> {
        self.0.add_any(name.into(), value)
    }
}
