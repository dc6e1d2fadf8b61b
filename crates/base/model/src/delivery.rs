//! Effects that control redelivery, and their encoding. They need cluster version 7.
//!
//! | kind | body |
//! | --- | --- |
//! | 0x8001 | tenant, queue, explicit delay bool, backoff u32, delay cap u32, jitter u32, max deliveries u32 |
//! | 0x8002 | partition u64, group, opt i64 not before, opt u64 redeliver until, opt u64 final delivery, expired leases u32 |
//! | 0x8003 | partition u64, offset u64, group |
//! | 0x8004 | as 0x8001, then onRetriesExhausted u8, preset u8; needs cluster version 8 |
//! | 0x8005 | as 0x8004, then compaction bool, tombstone retention u32, compaction lag u32, retention bytes i64 |
//! | 0x8006 | as 0x8002, then delayed offset u64, delays u32; needs cluster version 10 |
//! | 0x8007 | as 0x8005, then consumed retention i32; needs cluster version 11 |
//! | 0x8008 | as 0x8007, then timeline bool, declared groups only bool; needs cluster version 11 |
//! | 0x8009 | as 0x8008, for a queue with `unorderedSpread`; needs cluster version 12 |

use queen_record::ids::{Micros, Offset, PartitionId, Tenant};

use crate::cleanup::CleanupOptions;
use crate::codec::{DecodeError, Put, Take};
use crate::extension::ExtensionEffect;
use crate::options::QueueOptions;
use crate::retry::RetryState;

pub(crate) const QUEUE_RETRY: u16 = 0x8001;
const CURSOR_RETRY: u16 = 0x8002;
const ADDRESS: u16 = 0x8003;
const QUEUE_RETRY_8: u16 = 0x8004;
const QUEUE_CLEANUP: u16 = 0x8005;
pub(crate) const CURSOR_DELAYS: u16 = 0x8006;
const QUEUE_CONSUMED: u16 = 0x8007;
const QUEUE_SWITCHES: u16 = 0x8008;
pub(crate) const QUEUE_UNORDERED: u16 = 0x8009;

/// A change to when, or to which group, messages are delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryEffect {
    /// Replaces the extended options of a queue.
    QueueRetry {
        /// The tenant.
        tenant: Tenant,
        /// Queue name.
        queue: String,
        /// The result of [`QueueOptions::extended`].
        options: Box<QueueOptions>,
    },
    /// Sets the retry state of a cursor. It follows the cursor's `CursorSet`, which clears that state.
    CursorRetry {
        /// The partition.
        id: PartitionId,
        /// Group name.
        group: String,
        /// The new state.
        state: RetryState,
    },
    /// Restricts a message to one group. It follows the message's `Append`.
    Address {
        /// The partition.
        id: PartitionId,
        /// The message.
        offset: Offset,
        /// The only group that receives it.
        group: String,
    },
    /// An effect of a later cluster version.
    Extension(ExtensionEffect),
}

impl DeliveryEffect {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::QueueRetry { .. } => "queue retry options",
            Self::CursorRetry { .. } => "cursor retry state",
            Self::Address { .. } => "message address",
            Self::Extension(effect) => effect.name(),
        }
    }

    pub(crate) fn kind(&self) -> u16 {
        match self {
            Self::QueueRetry { options, .. } if options.unordered_spread => QUEUE_UNORDERED,
            Self::QueueRetry { options, .. }
                if options.timeline || options.declared_groups_only =>
            {
                QUEUE_SWITCHES
            }
            Self::QueueRetry { options, .. } if options.cleanup.consumed_retention_seconds != 0 => {
                QUEUE_CONSUMED
            }
            Self::QueueRetry { options, .. } if options.cleanup != CleanupOptions::DEFAULT => {
                QUEUE_CLEANUP
            }
            Self::QueueRetry { options, .. } if options.choices() != [0; 2] => QUEUE_RETRY_8,
            Self::QueueRetry { .. } => QUEUE_RETRY,
            Self::CursorRetry { state, .. } if state.delays > 0 => CURSOR_DELAYS,
            Self::CursorRetry { .. } => CURSOR_RETRY,
            Self::Address { .. } => ADDRESS,
            Self::Extension(effect) => effect.kind(),
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::QueueRetry { tenant, queue, options } => {
                out.put_tenant(*tenant);
                out.put_text(queue);
                out.put_bool(options.is_delay_explicit);
                out.put_u32(options.retry_backoff);
                out.put_u32(options.retry_delay_max_ms);
                out.put_u32(options.retry_jitter);
                out.put_u32(options.max_deliveries);
                if self.kind() != QUEUE_RETRY {
                    out.extend(options.choices());
                }
                if matches!(
                    self.kind(),
                    QUEUE_CLEANUP | QUEUE_CONSUMED | QUEUE_SWITCHES | QUEUE_UNORDERED
                ) {
                    options.cleanup.encode(out);
                }
                if matches!(self.kind(), QUEUE_CONSUMED | QUEUE_SWITCHES | QUEUE_UNORDERED) {
                    out.put_i32(options.cleanup.consumed_retention_seconds);
                }
                if self.kind() >= QUEUE_SWITCHES {
                    out.put_bool(options.timeline);
                    out.put_bool(options.declared_groups_only);
                }
            }
            Self::CursorRetry { id, group, state } => {
                out.put_u64(id.0);
                out.put_text(group);
                put_retry_state(state, state.delays > 0, out);
            }
            Self::Address { id, offset, group } => {
                out.put_u64(id.0);
                out.put_u64(offset.0);
                out.put_text(group);
            }
            Self::Extension(effect) => effect.encode(out),
        }
    }

    pub(crate) fn decode(kind: u16, body: &mut Take<'_>) -> Result<Self, DecodeError> {
        let offset = |body: &mut Take<'_>| body.u64("offset").map(Offset);
        Ok(match kind {
            QUEUE_RETRY | QUEUE_RETRY_8 | QUEUE_CLEANUP | QUEUE_CONSUMED | QUEUE_SWITCHES
            | QUEUE_UNORDERED => Self::QueueRetry {
                tenant: body.tenant()?,
                queue: body.text("queue")?.to_owned(),
                options: Box::new(decode_options(kind, body)?),
            },
            CURSOR_RETRY | CURSOR_DELAYS => Self::CursorRetry {
                id: PartitionId(body.u64("partition id")?),
                group: body.text("group")?.to_owned(),
                state: take_retry_state(kind == CURSOR_DELAYS, body)?,
            },
            ADDRESS => Self::Address {
                id: PartitionId(body.u64("partition id")?),
                offset: offset(body)?,
                group: body.text("group")?.to_owned(),
            },
            _ => Self::Extension(ExtensionEffect::decode(kind, body)?),
        })
    }
}

pub(crate) fn put_retry_state(state: &RetryState, has_delays: bool, out: &mut Vec<u8>) {
    out.put_opt_i64(state.not_before.map(|time| time.0));
    out.put_opt_u64(state.redeliver_until.map(|offset| offset.0));
    out.put_opt_u64(state.final_delivery.map(|offset| offset.0));
    out.put_u32(state.expired_leases);
    if has_delays {
        out.put_u64(state.delayed.0);
        out.put_u32(state.delays);
    }
}

pub(crate) fn take_retry_state(
    has_delays: bool,
    body: &mut Take<'_>,
) -> Result<RetryState, DecodeError> {
    let offset = |body: &mut Take<'_>| body.u64("offset").map(Offset);
    Ok(RetryState {
        not_before: body.option("not before", |body| body.i64("time").map(Micros))?,
        redeliver_until: body.option("redeliver until", offset)?,
        final_delivery: body.option("final delivery", offset)?,
        expired_leases: body.u32("expired leases")?,
        delayed: if has_delays { offset(body)? } else { Offset(0) },
        delays: if has_delays { body.u32("delays")? } else { 0 },
        trial: None,
    })
}

fn decode_options(kind: u16, body: &mut Take<'_>) -> Result<QueueOptions, DecodeError> {
    let mut options = QueueOptions {
        is_delay_explicit: body.bool("explicit delay")?,
        retry_backoff: body.u32("retryBackoff")?,
        retry_delay_max_ms: body.u32("retryDelayMax")?,
        retry_jitter: body.u32("retryJitter")?,
        max_deliveries: body.u32("maxDeliveries")?,
        unordered_spread: kind == QUEUE_UNORDERED,
        ..QueueOptions::default()
    };
    if kind == QUEUE_RETRY {
        return Ok(options);
    }
    let choices = [body.u8("onRetriesExhausted")?, body.u8("preset")?];
    if matches!(kind, QUEUE_CLEANUP | QUEUE_CONSUMED | QUEUE_SWITCHES | QUEUE_UNORDERED) {
        options.cleanup = CleanupOptions::decode(body)?;
    }
    if matches!(kind, QUEUE_CONSUMED | QUEUE_SWITCHES | QUEUE_UNORDERED) {
        options.cleanup.consumed_retention_seconds = body.i32("consumedRetentionSeconds")?;
    }
    if kind >= QUEUE_SWITCHES {
        options.timeline = body.bool("timeline")?;
        options.declared_groups_only = body.bool("declaredGroupsOnly")?;
    }
    let found = u16::from_le_bytes(choices).into();
    options.with_choices(choices).ok_or(DecodeError::Unknown { what: "option value", found })
}
