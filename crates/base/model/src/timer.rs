//! The parts of timers that need cluster version 8, and their encoding. Each body starts with tenant, queue and key.
//!
//! | kind | rest of the body |
//! | --- | --- |
//! | 0x8150 | options: flags u8, with flag 1 cron and timezone, with flag 2 (version 15) traits u8, header block (empty for none) |
//! | 0x8151 | due i64, message id, transactionId |
//! | 0x8152 | nothing; version 12 |

use queen_record::headers::{HeaderBlock, Headers};
use queen_record::ids::{Micros, Uuid};

use crate::PartitionTraits;
use crate::codec::{DecodeError, Put, Take};

/// Starts the keys of the timers that hold failure jobs and finishing jobs. No client can name one.
pub const OWN_TIMER_PREFIX: char = '\0';

pub(crate) const OPTIONS: u16 = 0x8150;
pub(crate) const ADVANCE: u16 = 0x8151;
pub(crate) const RELATIVE: u16 = 0x8152;

const HAS_SCHEDULE: u8 = 1;
const IS_JOB: u8 = 2;

/// When a recurring timer fires. Only the leader evaluates it, and writes each due time to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimerSchedule {
    /// A cron expression.
    pub cron: String,
    /// An IANA time zone name.
    pub timezone: String,
}

impl TimerSchedule {
    /// The arguments are the fields of the same names.
    pub fn new(cron: String, timezone: String) -> Self {
        Self { cron, timezone }
    }
}

/// The optional parts of a timer. The default has none, and is not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimerOptions {
    /// Makes the timer recurring.
    pub schedule: Option<TimerSchedule>,
    /// The headers of each message that it pushes.
    pub headers: Headers,
    /// Set if an enqueue has accepted the timer. It has the traits that the timer gives to its
    /// partition. Needs cluster version 15.
    pub job: Option<PartitionTraits>,
}

impl TimerOptions {
    /// Whether it has nothing to store.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// About the length of the encoding.
    pub fn bytes(&self) -> usize {
        self.schedule.as_ref().map_or(0, |it| it.cron.len() + it.timezone.len())
            + self.headers.block().as_bytes().len()
    }

    /// Appends the encoding that the log and the checkpoint share.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(
            self.schedule.as_ref().map_or(0, |_| HAS_SCHEDULE) | self.job.map_or(0, |_| IS_JOB),
        );
        if let Some(schedule) = &self.schedule {
            out.put_text(&schedule.cron);
            out.put_text(&schedule.timezone);
        }
        out.extend(self.job.map(PartitionTraits::to_byte));
        out.put_blob(self.headers.block().as_bytes());
    }

    /// Reads what [`Self::encode`] wrote at the start of `bytes`, and returns how many bytes it took.
    ///
    /// # Errors
    /// The bytes are short or invalid.
    pub fn decode(bytes: &[u8]) -> Result<(Self, usize), DecodeError> {
        let mut take = Take::new(bytes);
        Ok((Self::take(&mut take)?, take.at()))
    }

    fn take(body: &mut Take<'_>) -> Result<Self, DecodeError> {
        let (at, what) = (body.at(), "timer options");
        let flags = body.u8(what)?;
        if flags & !(HAS_SCHEDULE | IS_JOB) != 0 {
            return Err(DecodeError::Invalid { what, at, detail: format!("flags {flags}") });
        }
        let mut schedule = None;
        if flags & HAS_SCHEDULE != 0 {
            let cron = body.text("cron")?.to_owned();
            schedule = Some(TimerSchedule::new(cron, body.text("timezone")?.to_owned()));
        }
        let job = (flags & IS_JOB != 0).then(|| PartitionTraits::take(body)).transpose()?;
        let at = body.at();
        let headers = match body.blob("headers")? {
            [] => HeaderBlock::default(),
            bytes => HeaderBlock::parse(bytes).map_err(|error| DecodeError::Invalid {
                what: "headers",
                at,
                detail: error.to_string(),
            })?,
        };
        Ok(Self { schedule, headers: headers.into(), job })
    }
}

/// A change to a timer that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimerEffect {
    /// Sets its options. It follows the timer's `TimerSet`, which clears them.
    Options(TimerOptions),
    /// Moves a recurring timer to its next occurrence. The same entry pushes the one before.
    Advance {
        /// The time of the occurrence.
        due: Micros,
        /// The id of its message.
        id: Uuid,
        /// The transactionId of its message.
        transaction_id: String,
    },
    /// Records that it was set with a delay while a clock was doubted. It follows the timer's
    /// other effects, which clear that. Needs cluster version 12.
    Relative,
}

impl TimerEffect {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Options(_) => "timer options",
            Self::Advance { .. } => "timer advance",
            Self::Relative => "relative timer",
        }
    }

    pub(crate) fn kind(&self) -> u16 {
        match self {
            Self::Options(_) => OPTIONS,
            Self::Advance { .. } => ADVANCE,
            Self::Relative => RELATIVE,
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Options(options) => options.encode(out),
            Self::Relative => {}
            Self::Advance { due, id, transaction_id } => {
                out.put_i64(due.0);
                out.put_uuid(*id);
                out.put_text(transaction_id);
            }
        }
    }

    pub(crate) fn decode(kind: u16, body: &mut Take<'_>) -> Result<Self, DecodeError> {
        if kind == OPTIONS {
            return TimerOptions::take(body).map(Self::Options);
        }
        if kind == RELATIVE {
            return Ok(Self::Relative);
        }
        Ok(Self::Advance {
            due: Micros(body.i64("due")?),
            id: body.uuid("message id")?,
            transaction_id: body.text("transactionId")?.to_owned(),
        })
    }
}
