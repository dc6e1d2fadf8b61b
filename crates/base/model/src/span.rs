//! The spans of a cursor in an unordered partition, and the encoding of their changes.
//!
//! ```text
//! changes: counted from u64 | tripped bool | ends of removed spans u64 | spans
//! span:    first u64 | end u64 | opt lease | retries u32 | opt attempt offset u64 | attempts u32
//!          | retry | opt failures, as in 0x8100 | opt holder
//! retry:   0, or 1 and the retry state, as in 0x8006. A trial has 2 (allowed) or 3 (spent) for the 1.
//! lease:   id | last offset u64 | expires i64 | acquired i64 | conflated bool
//! ```

use std::sync::Arc;

use queen_record::ids::{Micros, Offset};

use crate::codec::{DecodeError, Put, Take, length};
use crate::delivery::{put_retry_state, take_retry_state};
use crate::extension::take_failures;
use crate::{Failures, Lease, RetryState, failures_to_bytes};

/// The encoded size of a span without its optional fields.
const SPAN_LEN_MIN: usize = 29;

/// A range of a partition that a group has claimed and not settled, with a cursor of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// The first offset that its cursor has not passed.
    pub first: Offset,
    /// The offset after its last. It never changes, and identifies the span.
    pub end: Offset,
    /// Its lease, which may have expired.
    pub lease: Option<Lease>,
    /// The `failed` acks of its first message.
    pub retries: u32,
    /// The first message of its last delivery.
    pub attempt_offset: Option<Offset>,
    /// How often that was delivered.
    pub attempts: u32,
    /// What it records about deliveries that did not complete.
    pub retry: RetryState,
    /// The failures of its messages.
    pub failures: Option<Arc<Failures>>,
    /// The consumer that took the lease.
    pub holder: Option<Arc<str>>,
}

/// The circuit breaker that keeps a partition whose jobs all fail from starting new ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Breaker {
    /// Jobs below this offset have been followed by a success, and do not count.
    pub counted_from: Offset,
    /// Whether a job was given up while too many were failing, and none has succeeded since.
    pub is_tripped: bool,
}

/// A job that a partition has started although its breaker was open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trial {
    /// It may be delivered once more.
    Allowed,
    /// If it has failed, it waits while too many older jobs are failing.
    Spent,
}

/// What one entry changes in the spans of a cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpanChanges {
    /// The new state of the breaker.
    pub breaker: Breaker,
    /// The ends of the spans that are removed first.
    pub ended: Vec<Offset>,
    /// The spans that are added or replaced.
    pub set: Vec<Span>,
}

impl SpanChanges {
    /// About how many bytes its encoding takes.
    pub fn bytes(&self) -> usize {
        let of = |span: &Span| {
            let failures = span.failures.as_deref().map_or(0, Failures::bytes);
            128 + failures + span.holder.as_deref().map_or(0, str::len)
        };
        24 + size_of_val(&*self.ended) + self.set.iter().map(of).sum::<usize>()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64(self.breaker.counted_from.0);
        out.put_bool(self.breaker.is_tripped);
        out.put_u32(length(self.ended.len()));
        self.ended.iter().for_each(|end| out.put_u64(end.0));
        out.put_u32(length(self.set.len()));
        self.set.iter().for_each(|span| span.encode(out));
    }

    pub(crate) fn decode(body: &mut Take<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            breaker: Breaker { counted_from: offset(body)?, is_tripped: body.bool("tripped")? },
            ended: body.list("ended spans", size_of::<Offset>(), offset)?,
            set: body.list("spans", SPAN_LEN_MIN, Span::decode)?,
        })
    }
}

impl Span {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64(self.first.0);
        out.put_u64(self.end.0);
        out.put_bool(self.lease.is_some());
        if let Some(lease) = &self.lease {
            out.put_uuid(lease.worker);
            out.put_u64(lease.batch_end.0);
            out.put_i64(lease.expires.0);
            out.put_i64(lease.acquired.0);
            out.put_bool(lease.conflated);
        }
        out.put_u32(self.retries);
        out.put_opt_u64(self.attempt_offset.map(|offset| offset.0));
        out.put_u32(self.attempts);
        let has_retry_state = self.retry != RetryState::default();
        out.put_u8(match self.retry.trial {
            None => has_retry_state.into(),
            Some(Trial::Allowed) => 2,
            Some(Trial::Spent) => 3,
        });
        if has_retry_state {
            put_retry_state(&self.retry, true, out);
        }
        out.put_bool(self.failures.is_some());
        if let Some(failures) = &self.failures {
            failures_to_bytes(failures, out);
        }
        out.put_opt_text(self.holder.as_deref());
    }

    fn decode(body: &mut Take<'_>) -> Result<Self, DecodeError> {
        let lease = |body: &mut Take<'_>| {
            Ok(Lease {
                worker: body.uuid("lease")?,
                batch_end: offset(body)?,
                expires: Micros(body.i64("expiry")?),
                acquired: Micros(body.i64("time")?),
                conflated: body.bool("conflated")?,
            })
        };
        Ok(Self {
            first: offset(body)?,
            end: offset(body)?,
            lease: body.option("lease", lease)?,
            retries: body.u32("retries")?,
            attempt_offset: body.option("attempt offset", offset)?,
            attempts: body.u32("attempts")?,
            retry: retry_state(body)?,
            failures: body.option("failures", take_failures)?.map(Arc::new),
            holder: body.option("holder", |body| body.text("holder").map(Arc::from))?,
        })
    }
}

fn retry_state(body: &mut Take<'_>) -> Result<RetryState, DecodeError> {
    let trial = match body.u8("retry state")? {
        0 => return Ok(RetryState::default()),
        1 => None,
        2 => Some(Trial::Allowed),
        3 => Some(Trial::Spent),
        found => return Err(DecodeError::Unknown { what: "retry state", found: found.into() }),
    };
    Ok(RetryState { trial, ..take_retry_state(true, body)? })
}

fn offset(body: &mut Take<'_>) -> Result<Offset, DecodeError> {
    body.u64("offset").map(Offset)
}

#[cfg(test)]
mod tests {
    use queen_record::ids::Uuid;

    use super::*;
    use crate::Failure;

    #[test]
    fn changes_survive_their_encoding_and_a_prefix_is_refused() {
        let (worker, batch_end) = (Uuid([1; 16]), Offset(8));
        let last = Some(Failure::new(Offset(7), 2, Micros(3), "no".into()));
        let full = Span {
            first: Offset(7),
            end: Offset(9),
            lease: Some(Lease {
                worker,
                batch_end,
                expires: Micros(5),
                acquired: Micros(4),
                conflated: false,
            }),
            retries: 2,
            attempt_offset: Some(Offset(7)),
            attempts: 3,
            retry: RetryState { delays: 1, delayed: Offset(7), ..RetryState::default() },
            failures: Some(Arc::new(Failures { last, ..Failures::default() })),
            holder: Some("host".into()),
        };
        let trials = [Trial::Allowed, Trial::Spent].map(|trial| Span {
            retry: RetryState { trial: Some(trial), ..RetryState::default() },
            ..Span::default()
        });
        for span in [Span::default(), full].into_iter().chain(trials) {
            let breaker = Breaker { counted_from: Offset(6), is_tripped: true };
            let changes = SpanChanges { breaker, ended: vec![Offset(2)], set: vec![span] };
            let mut bytes = Vec::new();
            changes.encode(&mut bytes);
            let decode = |end: usize| SpanChanges::decode(&mut Take::new(&bytes[..end]));
            assert!(bytes.len() <= changes.bytes());
            assert_eq!(decode(bytes.len()), Ok(changes));
            assert!((0..bytes.len()).all(|end| decode(end).is_err()));
        }
    }
}
