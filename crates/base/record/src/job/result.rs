//! How a batch has ended, in the form that travels with its finishing job.

use std::fmt;

/// The parts of a batch, by their first endings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchCounts {
    /// All parts.
    pub total: u64,
    /// Those that their group has completed.
    pub completed: u64,
    /// Those that have become dead letters, or were dropped.
    pub failed: u64,
    /// Those that were cancelled, removed or skipped.
    pub cancelled: u64,
}

impl BatchCounts {
    /// The parts that have not ended.
    #[must_use]
    pub fn pending(self) -> u64 {
        self.total.saturating_sub(self.completed + self.failed + self.cancelled)
    }
}

/// Why a batch has finished. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchEnd {
    /// It was sealed, and every part has ended.
    Done = 0,
    /// Its deadline has passed.
    Deadline = 1,
    /// It was cancelled.
    Cancelled = 2,
}

impl BatchEnd {
    const ALL: [Self; 3] = [Self::Done, Self::Deadline, Self::Cancelled];

    /// The reason with this number.
    #[must_use]
    pub fn numbered(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }

    /// The name in responses.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Deadline => "deadline",
            Self::Cancelled => "cancelled",
        }
    }
}

/// What a finishing job is told. Its text is the reason and the four counts, between spaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchResult {
    /// Why it runs.
    pub reason: BatchEnd,
    /// The counts at that moment.
    pub counts: BatchCounts,
}

impl BatchResult {
    /// Reads its text.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (name, numbers) = text.split_once(' ')?;
        let reason = BatchEnd::ALL.into_iter().find(|it| it.name() == name)?;
        let mut numbers = numbers.split(' ').map(|it| it.parse::<u32>().ok().map(u64::from));
        let mut next = || numbers.next().flatten();
        let counts =
            BatchCounts { total: next()?, completed: next()?, failed: next()?, cancelled: next()? };
        Some(Self { reason, counts })
    }
}

impl fmt::Display for BatchResult {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let BatchCounts { total, completed, failed, cancelled } = self.counts;
        write!(out, "{} {total} {completed} {failed} {cancelled}", self.reason.name())
    }
}
