//! Pushes and their results.

use std::borrow::Cow;

use bytes::Bytes;
use queen_model::Refusal;
use queen_ops::enqueue::{Home, JobTerms, TimerVerdict};
use queen_record::frame::any_has_headers;
use queen_record::headers::{HeaderBlock, HeaderLimits};
use queen_record::ids::{Offset, Uuid};

/// The partition of a message that names none.
pub const PARTITION_DEFAULT: &str = "Default";

/// One message of a push, borrowed from the request.
#[derive(Clone, Copy, Debug, Default)]
pub struct NewMessage<'a> {
    /// Queue name, not empty.
    pub queue: &'a str,
    /// Partition name, already defaulted to [`PARTITION_DEFAULT`].
    pub partition: &'a str,
    /// The caller's key; `None` takes the message id's text.
    pub transaction_id: Option<&'a str>,
    /// The JSON value's bytes, stored as they are.
    pub payload: &'a [u8],
    /// The validated token's subject.
    pub producer_sub: Option<&'a str>,
    /// Stored with the message; only transactions carry one.
    pub trace_id: Option<Uuid>,
    /// The front end has checked them against its limits.
    pub headers: HeaderBlock<'a>,
    /// Replaces the ID that the broker would make.
    pub message_id: Option<Uuid>,
    /// In a transaction or a cycle: the stored message that gives it its IDs, its payload and further headers.
    pub link: Option<&'a Link>,
    /// In an enqueue or a transaction: what makes it a job.
    pub job: Option<&'a JobTerms>,
}

/// Names a stored message that is to be copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// Its queue and partition; `None` if they no longer exist.
    pub source: Option<(String, String)>,
    /// Its offset.
    pub offset: Offset,
    /// Its `transactionId`, which must match.
    pub transaction_id: String,
    /// The group with which the caller must be allowed to consume it.
    pub group: String,
    /// The limits for its headers together with those of the link.
    pub header_limits: HeaderLimits,
}

impl Link {
    /// A link in queue mode, with the default limits.
    pub fn new(source: Option<(String, String)>, offset: Offset, transaction_id: String) -> Self {
        Self {
            source,
            offset,
            transaction_id,
            group: crate::QUEUE_MODE.to_owned(),
            header_limits: HeaderLimits::default(),
        }
    }
}

impl<'a> NewMessage<'a> {
    /// The partition that its status is about.
    pub fn partition_of(&self, status: &PushStatus) -> Cow<'a, str> {
        match (status, self.job.and_then(|job| job.homes.as_deref())) {
            (PushStatus::Elsewhere(home, _), Some(homes)) => homes.name(*home),
            _ => self.partition.into(),
        }
    }

    /// The bytes of its payload and its headers.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.payload.len() + self.headers.as_bytes().len()
    }
}

/// Messages that the caller framed, for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FramedGroup {
    /// Queue name, not empty.
    pub queue: String,
    /// Partition name.
    pub partition: String,
    /// Frames with no flag but that of headers, one after the other, each checked: ids, texts, payloads that are JSON.
    pub frames: Bytes,
    /// The same as the caller compressed it: one zstd frame with its content size.
    pub packed: Bytes,
}

/// What a push brings.
#[derive(Clone, Copy, Debug)]
pub enum Pushes<'a> {
    /// Messages that the broker frames.
    Items(&'a [NewMessage<'a>]),
    /// Messages that the caller framed; the subject is stamped on each.
    Framed(&'a [FramedGroup], Option<&'a str>),
}

impl Pushes<'_> {
    /// Bytes of its messages, with something for each.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Items(items) => items.iter().map(|item| item.bytes() + 128).sum(),
            Self::Framed(groups, _) => groups.iter().map(|group| group.frames.len()).sum(),
        }
    }

    /// Whether a message has headers.
    #[must_use]
    pub fn has_headers(&self) -> bool {
        match self {
            Self::Items(items) => items.iter().any(|item| !item.headers.is_empty()),
            Self::Framed(groups, _) => groups.iter().any(|group| any_has_headers(&group.frames)),
        }
    }

    /// Whether there is nothing to store.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Items(items) => items.is_empty(),
            Self::Framed(groups, _) => groups.is_empty(),
        }
    }
}

/// What [`crate::subjects::Topics::push_batches`] does with the batches that fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchAction {
    /// Stores them.
    Store,
    /// Stores them as uncommitted messages of an open transaction.
    AddTo(queen_model::OpenTransactionId),
    /// Stores nothing.
    Check,
}

/// The offset of a batch's first message, which is `None` after [`BatchAction::Check`].
pub type BatchAnswer = Result<Option<Offset>, Refusal>;

/// The verdict on one item, in input order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushAnswer {
    /// The new message's id, or the original's for a duplicate.
    pub message_id: Uuid,
    /// What happened.
    pub status: PushStatus,
}

/// What happened to one pushed item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushStatus {
    /// Stored at this offset.
    Queued(Offset),
    /// Not stored: the original stands at this offset.
    Duplicate(Offset),
    /// A job that is a timer, or that repeats one.
    Timer(TimerVerdict),
    /// The status of a job that is, or repeats one, in another partition than it was placed in.
    Elsewhere(Home, Box<PushStatus>),
    /// A part that its batch has had before, or no longer takes. It has no original, because a
    /// batch knows only the identities of its parts.
    LeftOut,
    /// Refused, nothing stored.
    Refused(Refusal),
}

impl PushStatus {
    /// The status within [`NewMessage::partition_of`]. It is never [`PushStatus::Elsewhere`].
    pub fn there(&self) -> &Self {
        if let Self::Elsewhere(_, status) = self { status.there() } else { self }
    }
}
