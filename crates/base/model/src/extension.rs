//! Effects that were added from cluster version 8 on, and their encoding.
//!
//! | kind | body |
//! | --- | --- |
//! | 0x8100 | partition u64, group, ranges (first u64, last u64, count u32), opt (offset u64, attempt u32, time i64, error, held bool) |
//! | 0x8101 | partition u64, group, holder |
//! | 0x8102 | tenant, queue, opt group, opt partition, opt i64 since |
//! | 0x8110 | partition u64, group, first u64, last u64, reason u8 |
//! | 0x8111 | partition u64, dead letter id, opt trace id, opt producer subject, header block (a blob, empty for none) |
//! | 0x8112 | partition u64, original offset u64, copy offset u64, copy's message id |
//! | 0x8120 to 0x8123 | see `open_transaction.rs` |
//! | 0x8130 | see `cleanup.rs` |
//! | 0x8170, 0x8171 | see `filter.rs` |
//! | 0x8150 to 0x8152 | see `timer.rs` |
//! | 0x8180 | partition u64, group, settled messages (first u64, last u64, reason u8), end of the window u64; version 9 |
//! | 0x8181 | partition u64, offset u64; version 9 |
//! | 0x8182 | partition u64, group, offset u64; version 9 |
//! | 0x8183 | partition u64, offset u64, groups; version 9 |
//! | 0x8190 | partition u64; version 10 |
//! | 0x8191 | as 0x8102, then the prefix; version 10 |
//! | 0x81c0 | time i64, step i64, lead i64; version 12 |
//! | 0x81c1 | partition u64, group, changes (see `span.rs`); version 12 |
//! | 0x81d0 | partition u64; version 14 |
//! | 0x81e0 | partition u64, traits u8; version 15, or 16 for a line or `sets_level` |
//! | 0x81e1 to 0x81e5 | see `batch.rs`; version 15 |
//! | 0x81f0 | partition u64, kind; version 16 |

use std::sync::Arc;

use queen_record::ids::{Micros, Offset, PartitionId, Tenant, Uuid};

use crate::PartitionTraits;
use crate::batch::{self, BatchEffect};
use crate::cleanup::{COMPACTION, Compaction};
use crate::codec::{DecodeError, Put, Take, length};
use crate::filter::{EVALUATED, Evaluated, FILTER_SET, FilterSet};
use crate::open_transaction::{self, OpenTransactionId, TransactionEffect};
use crate::timer::{self, TimerEffect};
use crate::{Ahead, DeliveryEffect, Effect, Failure, Failures};
use crate::{MessageMetadata, PassReason, PassedRange, PauseScope, SharedCopy, SpanChanges};

/// The tenant under which the broker stores its own keys. Clients cannot use it, and the `kv` switch does not apply to it.
pub const INTERNAL_TENANT: Tenant = Tenant(Uuid(*b"queen placement\0"));

pub(crate) const FIRST_KIND: u16 = 0x8100;
pub(crate) const LAST_KIND: u16 = 0x81ff;
const CURSOR_FAILURES: u16 = 0x8100;
const LEASE_HOLDER: u16 = 0x8101;
const PAUSE: u16 = 0x8102;
const CURSOR_PASSED: u16 = 0x8110;
const LETTER_METADATA: u16 = 0x8111;
const SHARED_COPY: u16 = 0x8112;
const CURSOR_AHEAD: u16 = 0x8180;
const SUPERSEDED: u16 = 0x8181;
const MATCHES_DROPPED: u16 = 0x8182;
const CANCELLED: u16 = 0x8183;
const PURGED: u16 = 0x8190;
const READ_BY_OFFSET: u16 = 0x81d0;
const TRAITS: u16 = 0x81e0;
const KIND: u16 = 0x81f0;
const PREFIX_PAUSE: u16 = 0x8191;
const CLOCK_DOUBT: u16 = 0x81c0;
const CURSOR_SPANS: u16 = 0x81c1;

/// The encoded size of a [`crate::FailedRange`].
const RANGE_LEN: usize = 20;
/// The same of a [`PassedRange`].
const PASSED_LEN: usize = 17;

/// An effect that needs cluster version 8, or the later one that it names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExtensionEffect {
    /// Sets the failures of a cursor. It follows the cursor's `CursorSet`, which clears them.
    CursorFailures {
        /// The partition.
        id: PartitionId,
        /// Group name.
        group: Arc<str>,
        /// The failures.
        failures: Arc<Failures>,
    },
    /// Names the consumer that has a cursor's lease. It follows the cursor's `CursorSet`, which clears the name.
    LeaseHolder {
        /// The partition.
        id: PartitionId,
        /// Group name.
        group: Arc<str>,
        /// A description for operators.
        holder: Arc<str>,
    },
    /// Pauses or resumes deliveries. Repeating it changes nothing.
    Pause {
        /// The tenant.
        tenant: Tenant,
        /// Queue name.
        queue: String,
        /// What is paused or resumed.
        scope: PauseScope,
        /// The time of the pause; `None` resumes.
        since: Option<Micros>,
    },
    /// Records messages that a group did not complete. Offsets above its cursor are ignored, and so is a group without one.
    CursorPassed {
        /// The partition.
        id: PartitionId,
        /// Group name.
        group: Arc<str>,
        /// The messages.
        range: PassedRange,
    },
    /// Completes a dead letter. It follows the letter's `DlqInsert` in the same entry.
    LetterMetadata {
        /// The partition.
        id: PartitionId,
        /// The dead letter.
        letter: Uuid,
        /// The optional fields of its message.
        metadata: MessageMetadata,
    },
    /// Records that a message was replayed to all groups. It follows the copy's `Append`.
    SharedCopy {
        /// The partition.
        id: PartitionId,
        /// The message that failed.
        original: Offset,
        /// Its copy.
        copy: SharedCopy,
    },
    /// Changes a transaction that stays open over several entries.
    Transaction(OpenTransactionId, TransactionEffect),
    /// Removes superseded messages and expired tombstones.
    Compaction(Box<Compaction>),
    /// Sets the filter of a group.
    FilterSet(Box<FilterSet>),
    /// Records which messages match the filter of a group.
    Evaluated(Box<Evaluated>),
    /// Changes a timer.
    Timer {
        /// The tenant.
        tenant: Tenant,
        /// Queue name.
        queue: String,
        /// The timer's key.
        key: String,
        /// The change.
        effect: Box<TimerEffect>,
    },
    /// Replaces what a cursor knows about the messages ahead of it. Needs cluster version 9.
    CursorAhead {
        /// The partition.
        id: PartitionId,
        /// Group name.
        group: Arc<str>,
        /// The new state. A `CursorSet` does not clear it.
        ahead: Arc<Ahead>,
    },
    /// Marks the replayed copy of a message that a newer one had replaced. Needs cluster version 9.
    Superseded {
        /// The partition.
        id: PartitionId,
        /// The copy, which an earlier effect of the entry has appended.
        offset: Offset,
    },
    /// Forgets the results of a group's filter from an offset on. Needs cluster version 9.
    MatchesDropped {
        /// The partition.
        id: PartitionId,
        /// Group name.
        group: Arc<str>,
        /// The first message to be evaluated again.
        from: Offset,
    },
    /// Makes a message a gap, and records that it was cancelled. Needs cluster version 9.
    Cancelled {
        /// The partition.
        id: PartitionId,
        /// The message.
        offset: Offset,
        /// The groups that have settled it, and keep their status.
        settled_by: Vec<Arc<str>>,
    },
    /// Records that a purge has covered every offset below the log start. Needs
    /// cluster version 10.
    Purged {
        /// The partition.
        id: PartitionId,
    },
    /// Records that a client reads the partition by offset. Needs cluster version 14.
    ReadByOffset {
        /// The partition.
        id: PartitionId,
    },
    /// Adds to the traits of a partition, as [`PartitionTraits::with`] does. Needs cluster version 15.
    Traits {
        /// The partition.
        id: PartitionId,
        /// Those of its new messages.
        traits: PartitionTraits,
    },
    /// Gives a partition the kind of its jobs, unless it has one. A new name gets a number in the
    /// partition's queue, if that has room for it. Needs cluster version 16.
    Kind {
        /// The partition.
        id: PartitionId,
        /// The name of the kind.
        name: Arc<str>,
    },
    /// Changes a batch of jobs. Needs cluster version 15.
    Batch(Box<BatchEffect>),
    /// Begins, changes or ends a period in which entry time may be behind the real time. Needs
    /// cluster version 12.
    ClockDoubt {
        /// The time of its entry.
        now: Micros,
        /// How far the times that were stored in the period have turned out to be behind.
        step_us: i64,
        /// How far the doubted clock is still ahead. 0 ends the period.
        lead_us: i64,
    },
    /// Changes the spans of a cursor. The cursor's `CursorSet` follows it, and has the last offset
    /// before the frontier as its position. Needs cluster version 12.
    CursorSpans {
        /// The partition.
        id: PartitionId,
        /// Group name.
        group: Arc<str>,
        /// The changes.
        changes: SpanChanges,
    },
}

/// Decides in which log an effect is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EffectOwner<'a> {
    queue: Option<(Tenant, &'a str)>,
    partition: PartitionId,
}

impl<'a> EffectOwner<'a> {
    /// The queue, if the effect is stored in the queue's own log.
    pub fn queue(self) -> Option<(Tenant, &'a str)> {
        self.queue
    }

    /// Otherwise, the partition whose log stores it.
    pub fn partition(self) -> PartitionId {
        self.partition
    }

    fn of_queue(tenant: Tenant, queue: &'a str) -> Self {
        Self { queue: Some((tenant, queue)), partition: PartitionId(0) }
    }

    fn of_partition(partition: PartitionId) -> Self {
        Self { queue: None, partition }
    }
}

impl From<ExtensionEffect> for Effect {
    fn from(effect: ExtensionEffect) -> Self {
        Self::Delivery(DeliveryEffect::Extension(effect))
    }
}

impl ExtensionEffect {
    /// Whether the effect is stored in any log that its entry writes to, instead of that of its [`Self::owner`].
    pub fn is_stored_anywhere(&self) -> bool {
        matches!(self, Self::Timer { .. } | Self::Batch(_))
    }

    /// What the effect belongs to. It must agree with the route that the planner gives the effect.
    pub fn owner(&self) -> EffectOwner<'_> {
        match self {
            Self::CursorPassed { id, .. }
            | Self::LetterMetadata { id, .. }
            | Self::SharedCopy { id, .. }
            | Self::CursorFailures { id, .. }
            | Self::LeaseHolder { id, .. }
            | Self::CursorAhead { id, .. }
            | Self::CursorSpans { id, .. }
            | Self::Superseded { id, .. }
            | Self::MatchesDropped { id, .. }
            | Self::Cancelled { id, .. }
            | Self::Purged { id }
            | Self::ReadByOffset { id }
            | Self::Traits { id, .. }
            | Self::Kind { id, .. }
            | Self::Transaction(_, TransactionEffect::Append { id, .. }) => {
                EffectOwner::of_partition(*id)
            }
            Self::Compaction(step) => EffectOwner::of_partition(step.id),
            Self::FilterSet(set) => EffectOwner::of_queue(set.tenant, &set.queue),
            Self::Evaluated(result) => EffectOwner::of_partition(result.id),
            // No partition has this number, so these are stored in the system log.
            Self::Transaction(..)
            | Self::Timer { .. }
            | Self::Batch(_)
            | Self::ClockDoubt { .. } => EffectOwner::of_partition(PartitionId(0)),
            Self::Pause { tenant, queue, .. } => EffectOwner::of_queue(*tenant, queue),
        }
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::CursorFailures { .. } => "cursor failures",
            Self::LeaseHolder { .. } => "lease holder",
            Self::Pause { .. } => "pause",
            Self::CursorPassed { .. } => "passed messages",
            Self::LetterMetadata { .. } => "dead letter metadata",
            Self::SharedCopy { .. } => "replayed copy",
            Self::Transaction(_, effect) => effect.name(),
            Self::Compaction(_) => "compaction",
            Self::FilterSet(_) => "filter",
            Self::Evaluated(_) => "filter matches",
            Self::Timer { effect, .. } => effect.name(),
            Self::CursorAhead { .. } => "messages ahead of a cursor",
            Self::Superseded { .. } => "superseded copy",
            Self::MatchesDropped { .. } => "dropped filter matches",
            Self::Cancelled { .. } => "cancelled message",
            Self::Purged { .. } => "purge",
            Self::ReadByOffset { .. } => "read by offset",
            Self::Traits { .. } => "partition traits",
            Self::Kind { .. } => "kind of a partition",
            Self::Batch(_) => "batch",
            Self::ClockDoubt { .. } => "doubted clock",
            Self::CursorSpans { .. } => "spans of a cursor",
        }
    }

    pub(crate) fn kind(&self) -> u16 {
        match self {
            Self::CursorFailures { .. } => CURSOR_FAILURES,
            Self::LeaseHolder { .. } => LEASE_HOLDER,
            Self::Pause { scope: PauseScope { prefix: None, .. }, .. } => PAUSE,
            Self::Pause { .. } => PREFIX_PAUSE,
            Self::CursorPassed { .. } => CURSOR_PASSED,
            Self::LetterMetadata { .. } => LETTER_METADATA,
            Self::SharedCopy { .. } => SHARED_COPY,
            Self::Transaction(_, effect) => effect.kind(),
            Self::Compaction(_) => COMPACTION,
            Self::FilterSet(_) => FILTER_SET,
            Self::Evaluated(_) => EVALUATED,
            Self::Timer { effect, .. } => effect.kind(),
            Self::CursorAhead { .. } => CURSOR_AHEAD,
            Self::Superseded { .. } => SUPERSEDED,
            Self::MatchesDropped { .. } => MATCHES_DROPPED,
            Self::Cancelled { .. } => CANCELLED,
            Self::Purged { .. } => PURGED,
            Self::ReadByOffset { .. } => READ_BY_OFFSET,
            Self::Traits { .. } => TRAITS,
            Self::Kind { .. } => KIND,
            Self::Batch(effect) => effect.kind(),
            Self::ClockDoubt { .. } => CLOCK_DOUBT,
            Self::CursorSpans { .. } => CURSOR_SPANS,
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::CursorFailures { id, group, failures } => {
                out.put_u64(id.0);
                out.put_text(group);
                failures_to_bytes(failures, out);
            }
            Self::LeaseHolder { id, group, holder } => {
                out.put_u64(id.0);
                out.put_text(group);
                out.put_text(holder);
            }
            Self::Pause { tenant, queue, scope, since } => {
                out.put_tenant(*tenant);
                out.put_text(queue);
                out.put_opt_text(scope.group.as_deref());
                out.put_opt_text(scope.partition.as_deref());
                out.put_opt_i64(since.map(|time| time.0));
                if let Some(prefix) = &scope.prefix {
                    out.put_text(prefix);
                }
            }
            Self::CursorPassed { id, group, range } => {
                out.put_u64(id.0);
                out.put_text(group);
                put_passed(out, range);
            }
            Self::CursorAhead { id, group, ahead } => {
                out.put_u64(id.0);
                out.put_text(group);
                out.put_u32(length(ahead.settled.len()));
                ahead.settled.iter().for_each(|range| put_passed(out, range));
                out.put_u64(ahead.window_end.0);
            }
            Self::Superseded { id, offset } => {
                out.put_u64(id.0);
                out.put_u64(offset.0);
            }
            Self::MatchesDropped { id, group, from } => {
                out.put_u64(id.0);
                out.put_text(group);
                out.put_u64(from.0);
            }
            Self::Cancelled { id, offset, settled_by } => {
                out.put_u64(id.0);
                out.put_u64(offset.0);
                out.put_u32(length(settled_by.len()));
                for group in settled_by {
                    out.put_text(group);
                }
            }
            Self::CursorSpans { id, group, changes } => {
                out.put_u64(id.0);
                out.put_text(group);
                changes.encode(out);
            }
            Self::Purged { id } | Self::ReadByOffset { id } => out.put_u64(id.0),
            Self::Traits { id, traits } => {
                out.put_u64(id.0);
                out.push(traits.to_byte());
            }
            Self::Kind { id, name } => {
                out.put_u64(id.0);
                out.put_text(name);
            }
            Self::ClockDoubt { now, step_us, lead_us } => {
                out.put_i64(now.0);
                out.put_i64(*step_us);
                out.put_i64(*lead_us);
            }
            Self::LetterMetadata { id, letter, metadata } => {
                out.put_u64(id.0);
                out.put_uuid(*letter);
                out.put_opt_uuid(metadata.trace_id);
                out.put_opt_text(metadata.producer_sub.as_deref());
                out.put_blob(metadata.headers.block().as_bytes());
            }
            Self::SharedCopy { id, original, copy } => {
                out.put_u64(id.0);
                out.put_u64(original.0);
                out.put_u64(copy.offset.0);
                out.put_uuid(copy.message_id);
            }
            Self::Compaction(step) => step.encode(out),
            Self::Batch(effect) => effect.encode(out),
            Self::FilterSet(set) => set.encode(out),
            Self::Evaluated(result) => result.encode(out),
            Self::Timer { tenant, queue, key, effect } => {
                out.put_tenant(*tenant);
                out.put_text(queue);
                out.put_text(key);
                effect.encode(out);
            }
            Self::Transaction(id, effect) => {
                out.put_u64(id.0);
                effect.encode(out);
            }
        }
    }

    pub(crate) fn decode(kind: u16, body: &mut Take<'_>) -> Result<Self, DecodeError> {
        let name = |body: &mut Take<'_>| body.text("name").map(str::to_owned);
        Ok(match kind {
            CURSOR_FAILURES => Self::CursorFailures {
                id: PartitionId(body.u64("partition id")?),
                group: body.text("group")?.into(),
                failures: Arc::new(take_failures(body)?),
            },
            LEASE_HOLDER => Self::LeaseHolder {
                id: PartitionId(body.u64("partition id")?),
                group: body.text("group")?.into(),
                holder: body.text("holder")?.into(),
            },
            PAUSE | PREFIX_PAUSE => take_pause(body, kind == PREFIX_PAUSE)?,
            CURSOR_PASSED => Self::CursorPassed {
                id: PartitionId(body.u64("partition id")?),
                group: body.text("group")?.into(),
                range: take_passed(body)?,
            },
            CURSOR_AHEAD => Self::CursorAhead {
                id: PartitionId(body.u64("partition id")?),
                group: body.text("group")?.into(),
                ahead: Arc::new(Ahead {
                    settled: body.list("settled messages", PASSED_LEN, take_passed)?,
                    window_end: Offset(body.u64("end of the window")?),
                }),
            },
            SUPERSEDED => Self::Superseded {
                id: PartitionId(body.u64("partition id")?),
                offset: Offset(body.u64("offset")?),
            },
            MATCHES_DROPPED => Self::MatchesDropped {
                id: PartitionId(body.u64("partition id")?),
                group: body.text("group")?.into(),
                from: Offset(body.u64("offset")?),
            },
            CANCELLED => Self::Cancelled {
                id: PartitionId(body.u64("partition id")?),
                offset: Offset(body.u64("offset")?),
                settled_by: body.list("groups", 1, |body| body.text("group").map(Arc::from))?,
            },
            CURSOR_SPANS => Self::CursorSpans {
                id: PartitionId(body.u64("partition id")?),
                group: body.text("group")?.into(),
                changes: SpanChanges::decode(body)?,
            },
            TRAITS => Self::Traits {
                id: PartitionId(body.u64("partition id")?),
                traits: PartitionTraits::take(body)?,
            },
            KIND => Self::Kind {
                id: PartitionId(body.u64("partition id")?),
                name: body.text("kind")?.into(),
            },
            batch::OPEN..=batch::REMOVE => Self::Batch(Box::new(BatchEffect::decode(kind, body)?)),
            READ_BY_OFFSET => Self::ReadByOffset { id: PartitionId(body.u64("partition id")?) },
            PURGED => Self::Purged { id: PartitionId(body.u64("partition id")?) },
            CLOCK_DOUBT => Self::ClockDoubt {
                now: Micros(body.i64("time")?),
                step_us: body.i64("step")?,
                lead_us: body.i64("lead")?,
            },
            LETTER_METADATA => Self::LetterMetadata {
                id: PartitionId(body.u64("partition id")?),
                letter: body.uuid("dead letter id")?,
                metadata: MessageMetadata::new(
                    body.option("trace id", |body| body.uuid("trace id"))?,
                    body.option("producer", name)?,
                )
                .with_headers(body.headers()?),
            },
            SHARED_COPY => Self::SharedCopy {
                id: PartitionId(body.u64("partition id")?),
                original: Offset(body.u64("original offset")?),
                copy: SharedCopy::new(Offset(body.u64("copy offset")?), body.uuid("message id")?),
            },
            timer::OPTIONS..=timer::RELATIVE => Self::Timer {
                tenant: body.tenant()?,
                queue: name(body)?,
                key: name(body)?,
                effect: Box::new(TimerEffect::decode(kind, body)?),
            },
            FILTER_SET => Self::FilterSet(Box::new(FilterSet::decode(body)?)),
            EVALUATED => Self::Evaluated(Box::new(Evaluated::decode(body)?)),
            COMPACTION => Self::Compaction(Box::new(Compaction::decode(body)?)),
            open_transaction::FIRST_KIND..=open_transaction::LAST_KIND => Self::Transaction(
                OpenTransactionId(body.u64("transaction")?),
                TransactionEffect::decode(kind, body)?,
            ),
            _ => return Err(DecodeError::Unknown { what: "effect kind", found: kind.into() }),
        })
    }
}

const FAILURE_PLAIN: u8 = 0;
const FAILURE_HELD: u8 = 1;
const FAILURE_WAITS_FOR_ROOM: u8 = 2;
const FAILURE_WAITS_FOR_DISK: u8 = 3;
const FAILURE_LACKS_HANDLER: u8 = 4;

/// Appends the encoding that the log and the checkpoint share.
pub fn failures_to_bytes(failures: &Failures, out: &mut Vec<u8>) {
    out.put_u32(length(failures.counts.ranges().len()));
    for range in failures.counts.ranges() {
        out.put_u64(range.first.0);
        out.put_u64(range.last.0);
        out.put_u32(range.count);
    }
    out.put_bool(failures.last.is_some());
    if let Some(last) = &failures.last {
        out.put_u64(last.offset.0);
        out.put_u32(last.attempt);
        out.put_i64(last.at.0);
        out.put_text(&last.error);
        out.put_u8(match (last.is_held, last.waits_for_room) {
            (true, _) => FAILURE_HELD,
            (false, true) => FAILURE_WAITS_FOR_ROOM,
            (false, false) if last.waits_for_disk => FAILURE_WAITS_FOR_DISK,
            (false, false) if last.lacks_handler => FAILURE_LACKS_HANDLER,
            (false, false) => FAILURE_PLAIN,
        });
    }
}

/// Reads what [`failures_to_bytes`] wrote at the start of `bytes`, and returns how many bytes it took.
///
/// # Errors
/// The bytes are short or invalid.
pub fn failures_from_bytes(bytes: &[u8]) -> Result<(Failures, usize), DecodeError> {
    let mut take = Take::new(bytes);
    Ok((take_failures(&mut take)?, take.at()))
}

fn take_pause(body: &mut Take<'_>, has_prefix: bool) -> Result<ExtensionEffect, DecodeError> {
    let name = |body: &mut Take<'_>| body.text("name").map(str::to_owned);
    let tenant = body.tenant()?;
    let queue = body.text("queue")?.to_owned();
    let mut scope = PauseScope::new(body.option("group", name)?, body.option("partition", name)?);
    let since = body.option("since", |body| body.i64("time").map(Micros))?;
    scope.prefix = has_prefix.then(|| name(body)).transpose()?;
    Ok(ExtensionEffect::Pause { tenant, queue, scope, since })
}

pub(crate) fn take_failures(body: &mut Take<'_>) -> Result<Failures, DecodeError> {
    let mut failures = Failures::default();
    body.list("failed ranges", RANGE_LEN, |body| {
        let (first, last) = (Offset(body.u64("first offset")?), Offset(body.u64("last offset")?));
        failures.counts.push(first, last, body.u32("failures")?);
        Ok(())
    })?;
    failures.last = body.option("last failure", |body| {
        let (offset, attempt) = (Offset(body.u64("offset")?), body.u32("attempt")?);
        let (at, error) = (Micros(body.i64("time")?), body.text("error")?.into());
        let mut failure = Failure::new(offset, attempt, at, error);
        match body.u8("kind of a failure")? {
            FAILURE_PLAIN => {}
            FAILURE_HELD => failure.is_held = true,
            FAILURE_WAITS_FOR_ROOM => failure.waits_for_room = true,
            FAILURE_WAITS_FOR_DISK => failure.waits_for_disk = true,
            FAILURE_LACKS_HANDLER => failure.lacks_handler = true,
            found => {
                return Err(DecodeError::Unknown {
                    what: "kind of a failure",
                    found: found.into(),
                });
            }
        }
        Ok(failure)
    })?;
    Ok(failures)
}

fn put_passed(out: &mut Vec<u8>, range: &PassedRange) {
    out.put_u64(range.first.0);
    out.put_u64(range.last.0);
    out.put_u8(range.reason as u8);
}

fn take_passed(body: &mut Take<'_>) -> Result<PassedRange, DecodeError> {
    let (first, last) = (Offset(body.u64("first offset")?), Offset(body.u64("last offset")?));
    let found = body.u8("reason")?;
    let unknown = DecodeError::Unknown { what: "reason", found: found.into() };
    Ok(PassedRange { first, last, reason: PassReason::numbered(found).ok_or(unknown)? })
}
