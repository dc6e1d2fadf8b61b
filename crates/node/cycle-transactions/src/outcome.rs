//! Outcomes as bytes: what a node that did not carry a call out needs to answer it.
//!
//! ```text
//! transaction = acks u32, each: flags u8 (1 lease released, 2 dead-lettered, 4 no-op)
//!             | parts u32, each: verdicts u32, each: u8 0, offset u64, id 16 | u8 1, offset u64, created i64, id 16
//!               | u8 1, 32 zeros (left out by its batch)
//!               | u8 2 (version 15), id 16, due i64, duplicate u8, second key u8
//!                 | u8 3 (version 15), level u8, one of the others (in the former partition)
//!                 | u8 4 (version 16), level u8, one of the others (in the line)
//!             | keys | timers | opt cycle
//! acks        = runs u32, each: count u32 | u8 0, flags u8 as above | u8 1, blob error
//! cycle       = blob queue, opt settled: count u64, lease released u8
//! timers      = u32, each: u8 0 (set anew) or 1 (set), id 16, due i64 | u8 2 (cancelled), blob | u8 3 (absent)
//!               | u8 4 (due), blob
//! keys        = results u32, each:
//!               u8 0, lost u8 (0 none), opt blob value, version u64
//!             | u8 1, opt row | u8 2, rows, missing u32 x blob, cut u8 | u8 3, rows, cut u8
//! rows        = u32, each row = blob key, opt blob value, version u64, opt i64 expires, updated i64
//! ```
//!
//! Little-endian; a blob is its length as u32 and its bytes, an option a byte 0 or 1 and the value.

use std::iter::repeat_n;

use bytes::{Buf, BufMut, Bytes};
use queen_api::{AckDone, BatchSettled, CycleDone};
use queen_cycle_core::Round;
use queen_cycle_core::codec::{
    Read, Unread, blob, flag, list, option, put_blob, put_list, put_option, put_verdict, text,
    uuid, verdict,
};
use queen_model::{Entry, Outcome};
use queen_ops::job::StoredResult;
use queen_ops::kv::{KvLost, KvRead, KvResult};
use queen_ops::timer::TimerResult;
use queen_planner_ingest::push::PushVerdict;
use queen_record::ids::Micros;

use crate::TransactionOutcome;
use crate::acks::AckDoneItem;
use crate::transactions::FormerParts;

/// Tags of the outcomes that are remembered.
const KEYS: u16 = 6;
const TRANSACTION: u16 = 0xF001;
/// The tag of what is no outcome: every node counts its rows after the entry.
const DIGEST: u16 = 0xF002;
const TIMERS: u16 = 0xF003;
pub(super) const ACKS: u16 = 0xF004;
/// The largest outcome of acks, and the most results that one may stand for.
const ACKS_BYTES_MAX: usize = 64 << 10;
const ACKS_MAX: usize = 1 << 20;
/// Layouts of our own begin here.
const VERSION: u16 = 0x8000;

const LOST: [KvLost; 5] =
    [KvLost::Exists, KvLost::Absent, KvLost::Version, KvLost::Limit, KvLost::Type];

/// What a transaction did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Committed {
    pub(super) acks: Vec<AckDone>,
    pub(super) parts: Vec<Vec<PushVerdict>>,
    pub(super) kv: Vec<KvResult>,
    pub(super) timers: Vec<TimerResult>,
    pub(super) cycle: Option<Box<CycleDone>>,
}

impl Committed {
    /// This stored outcome, for a repetition with these parts. `None` if it lacks a verdict.
    pub(super) fn repeated(self, parts: &FormerParts) -> Option<Self> {
        Some(Self { parts: parts.load(self.parts)?, ..self })
    }
}

impl From<Committed> for TransactionOutcome {
    fn from(Committed { acks, parts, kv, timers, cycle }: Committed) -> Self {
        Self::Committed { acks, parts, kv, timers, cycle }
    }
}

/// The outcome of a call about keys.
pub(super) fn of_keys(results: &[KvResult]) -> Outcome {
    let mut out = Vec::new();
    put_results(&mut out, results);
    Outcome { tag: KEYS, version: VERSION, body: out.into() }
}

/// The outcome of a call about timers.
pub(super) fn of_timers(results: &[TimerResult]) -> Outcome {
    let mut out = Vec::new();
    put_timers(&mut out, results);
    Outcome { tag: TIMERS, version: VERSION, body: out.into() }
}

/// The outcome of a transaction.
pub(super) fn of_transaction(
    acks: &[AckDone],
    parts: &[Vec<PushVerdict>],
    kv: &[KvResult],
    timers: &[TimerResult],
    cycle: Option<&CycleDone>,
) -> Outcome {
    let mut out = Vec::new();
    put_list(&mut out, acks, |out, ack| put_ack(out, *ack));
    put_list(&mut out, parts, |out, part| put_list(out, part, put_verdict));
    put_results(&mut out, kv);
    put_timers(&mut out, timers);
    put_option(&mut out, cycle, |out, cycle| {
        put_blob(out, cycle.queue.as_bytes());
        put_option(out, cycle.settled.as_ref(), |out, settled| {
            out.put_u64_le(settled.count);
            out.put_u8(settled.released.into());
        });
    });
    Outcome { tag: TRANSACTION, version: VERSION, body: out.into() }
}

/// The outcome of acks, unless a second attempt gives the same results anyway, or they are too large to keep.
pub(super) fn of_acks(results: &[AckDoneItem]) -> Option<Outcome> {
    if !results.iter().flatten().any(|done| !done.noop) {
        return None;
    }
    let (runs, mut out) = (results.chunk_by(|a, b| a == b).collect::<Vec<_>>(), Vec::new());
    put_list(&mut out, &runs, |out, run| {
        let Some(result) = run.first().filter(|_| out.len() <= ACKS_BYTES_MAX) else { return };
        out.put_u32_le(u32::try_from(run.len()).unwrap_or(u32::MAX));
        out.put_u8(result.is_err().into());
        match result {
            Ok(done) => put_ack(out, *done),
            Err(error) => put_blob(out, error.as_bytes()),
        }
    });
    (out.len() <= ACKS_BYTES_MAX).then(|| Outcome { tag: ACKS, version: VERSION, body: out.into() })
}

/// The results of acks; nothing as in [`keys`].
pub(super) fn acks(outcome: &Outcome) -> Option<Vec<AckDoneItem>> {
    read(outcome, ACKS, |from| {
        let runs = list(from, |from| {
            let count = from.try_get_u32_le()? as usize;
            Ok((count, if flag(from)? { Err(text(from)?) } else { Ok(ack(from)?) }))
        })?;
        if runs.iter().map(|(count, _)| count).sum::<usize>() > ACKS_MAX {
            return Err(Unread);
        }
        Ok(runs.into_iter().flat_map(|(count, result)| repeat_n(result, count)).collect())
    })
}

fn put_ack(out: &mut Vec<u8>, ack: AckDone) {
    let flags = [ack.lease_released, ack.dead_lettered, ack.noop].into_iter().enumerate();
    out.put_u8(flags.map(|(at, is_set)| u8::from(is_set) << at).sum());
}

fn ack(from: &mut Bytes) -> Read<AckDone> {
    let flags = from.try_get_u8()?;
    let is_set = |at: u8| flags >> at & 1 == 1;
    Ok(AckDone { lease_released: is_set(0), dead_lettered: is_set(1), noop: is_set(2) })
}

/// Makes every node compute a digest of its state after this round's entry.
pub fn request_digest(round: &mut Round<'_>) {
    let id = round.draft.mint();
    round.draft.remember(id, Outcome { tag: DIGEST, version: VERSION, body: Bytes::new() });
}

/// Whether the rows are to be counted after this entry.
pub fn wants_digest(entry: &Entry) -> bool {
    entry.commands.iter().filter_map(|command| command.outcome.as_ref()).any(|o| o.tag == DIGEST)
}

/// The results of a call about keys; nothing when this is the outcome of something else, or of a newer build.
pub(super) fn keys(outcome: &Outcome) -> Option<Vec<KvResult>> {
    read(outcome, KEYS, results)
}

/// The results of a call about timers; nothing as in [`keys`].
pub(super) fn timers(outcome: &Outcome) -> Option<Vec<TimerResult>> {
    read(outcome, TIMERS, timers_of)
}

/// What a transaction did; nothing as in [`keys`].
pub(super) fn transaction(outcome: &Outcome) -> Option<Committed> {
    read(outcome, TRANSACTION, |from| {
        let acks = list(from, ack)?;
        let parts = list(from, |from| list(from, verdict))?;
        let kv = results(from)?;
        let timers = timers_of(from)?;
        let cycle = option(from, |from| {
            let queue = text(from)?;
            let settled = option(from, |from| {
                Ok(BatchSettled { count: from.try_get_u64_le()?, released: flag(from)? })
            })?;
            Ok(Box::new(CycleDone { queue, settled }))
        })?;
        Ok(Committed { acks, parts, kv, timers, cycle })
    })
}

/// The same from the body alone, as an idempotency key stores it. A new layout must keep reading these.
pub(super) fn transaction_body(body: Bytes) -> Option<Committed> {
    transaction(&Outcome { tag: TRANSACTION, version: VERSION, body })
}

fn read<T>(outcome: &Outcome, tag: u16, of: impl FnOnce(&mut Bytes) -> Read<T>) -> Option<T> {
    if outcome.tag != tag || outcome.version != VERSION {
        return None;
    }
    let mut from = outcome.body.clone();
    of(&mut from).ok().filter(|_| from.is_empty())
}

fn put_timers(out: &mut Vec<u8>, results: &[TimerResult]) {
    put_list(out, results, |out, timer| match timer {
        TimerResult::Set { is_new, id, due } => {
            out.put_u8((*is_new).into());
            out.put_slice(&id.0);
            out.put_i64_le(due.0);
        }
        TimerResult::Cancelled { transaction_id } => {
            out.put_u8(2);
            put_blob(out, transaction_id.as_bytes());
        }
        TimerResult::Absent => out.put_u8(3),
        TimerResult::Due { transaction_id } => {
            out.put_u8(4);
            put_blob(out, transaction_id.as_bytes());
        }
    });
}

fn timers_of(from: &mut Bytes) -> Read<Vec<TimerResult>> {
    list(from, |from| {
        Ok(match from.try_get_u8()? {
            is_new @ (0 | 1) => TimerResult::Set {
                is_new: is_new == 1,
                id: uuid(from)?,
                due: Micros(from.try_get_i64_le()?),
            },
            2 => TimerResult::Cancelled { transaction_id: text(from)? },
            3 => TimerResult::Absent,
            4 => TimerResult::Due { transaction_id: text(from)? },
            _ => return Err(Unread),
        })
    })
}

fn put_results(out: &mut Vec<u8>, results: &[KvResult]) {
    put_list(out, results, |out, result| match result {
        KvResult::Judged { done, value, version } => {
            out.put_u8(0);
            let lost = done.err().and_then(|lost| LOST.iter().position(|known| *known == lost));
            out.put_u8(lost.map_or(0, |at| u8::try_from(at + 1).unwrap_or(0)));
            // An erasure could not find this copy of a job's result.
            let value = value.as_ref().filter(|value| StoredResult::read(value).is_none());
            put_option(out, value, |out, value| put_blob(out, value));
            out.put_u64_le(*version);
        }
        KvResult::Got(row) => {
            out.put_u8(1);
            put_option(out, row.as_ref(), put_row);
        }
        KvResult::Many { rows, missing, is_cut } => {
            out.put_u8(2);
            put_list(out, rows, put_row);
            put_list(out, missing, |out, key| put_blob(out, key.as_bytes()));
            out.put_u8((*is_cut).into());
        }
        KvResult::Page { rows, is_cut } => {
            out.put_u8(3);
            put_list(out, rows, put_row);
            out.put_u8((*is_cut).into());
        }
    });
}

fn results(from: &mut Bytes) -> Read<Vec<KvResult>> {
    list(from, |from| {
        Ok(match from.try_get_u8()? {
            0 => {
                let lost = usize::from(from.try_get_u8()?);
                let done = match lost.checked_sub(1) {
                    None => Ok(()),
                    Some(at) => Err(*LOST.get(at).ok_or(Unread)?),
                };
                let value = option(from, blob)?;
                KvResult::Judged { done, value, version: from.try_get_u64_le()? }
            }
            1 => KvResult::Got(option(from, row)?),
            2 => KvResult::Many {
                rows: list(from, row)?,
                missing: list(from, text)?,
                is_cut: flag(from)?,
            },
            3 => KvResult::Page { rows: list(from, row)?, is_cut: flag(from)? },
            _ => return Err(Unread),
        })
    })
}

fn put_row(out: &mut Vec<u8>, row: &KvRead) {
    put_blob(out, row.key.as_bytes());
    put_option(out, row.value.as_ref(), |out, value| put_blob(out, value));
    out.put_u64_le(row.version);
    put_option(out, row.expires.as_ref(), |out, at| out.put_i64_le(at.0));
    out.put_i64_le(row.updated.0);
}

fn row(from: &mut Bytes) -> Read<KvRead> {
    Ok(KvRead {
        key: text(from)?,
        value: option(from, blob)?,
        version: from.try_get_u64_le()?,
        expires: option(from, |from| Ok(Micros(from.try_get_i64_le()?)))?,
        updated: Micros(from.try_get_i64_le()?),
    })
}

#[cfg(test)]
mod tests {
    use queen_planner_ingest::overlay::Original;
    use queen_record::ids::{Offset, Uuid};

    use super::*;

    fn sample() -> Committed {
        let value = Some(Bytes::from_static(b"{\"a\":1}"));
        let row = |expires| KvRead {
            key: "k".to_owned(),
            value: value.clone(),
            version: 9,
            expires,
            updated: Micros(-5),
        };
        let judged = |done| KvResult::Judged { done, value: value.clone(), version: 3 };
        let mut kv = vec![judged(Ok(()))];
        kv.extend(LOST.map(|lost| judged(Err(lost))));
        kv.extend([
            KvResult::Judged { done: Ok(()), value: None, version: 0 },
            KvResult::Got(None),
            KvResult::Got(Some(row(Some(Micros(7))))),
            KvResult::Many { rows: vec![row(None)], missing: vec!["m".to_owned()], is_cut: true },
            KvResult::Page { rows: vec![KvRead { value: None, ..row(None) }], is_cut: false },
        ]);
        let original = Original { offset: Offset(4), created: Micros(8), id: Uuid([2; 16]) };
        let queued = PushVerdict::Queued { offset: Offset(5), id: Uuid([1; 16]) };
        Committed {
            acks: vec![
                AckDone::default(),
                AckDone { lease_released: true, dead_lettered: false, noop: true },
                AckDone { lease_released: false, dead_lettered: true, noop: false },
            ],
            parts: vec![vec![queued, PushVerdict::Duplicate(original)], Vec::new()],
            kv,
            timers: vec![
                TimerResult::Set { is_new: true, id: Uuid([3; 16]), due: Micros(9) },
                TimerResult::Set { is_new: false, id: Uuid([4; 16]), due: Micros(-9) },
                TimerResult::Cancelled { transaction_id: "t".to_owned() },
                TimerResult::Absent,
            ],
            cycle: Some(Box::new(CycleDone {
                queue: "in".to_owned(),
                settled: Some(BatchSettled { count: 12, released: true }),
            })),
        }
    }

    fn of(all: &Committed) -> Outcome {
        of_transaction(&all.acks, &all.parts, &all.kv, &all.timers, all.cycle.as_deref())
    }

    #[test]
    fn what_is_written_is_read() {
        let all = sample();
        let outcome = of(&all);
        assert_eq!(transaction(&outcome), Some(all.clone()));
        let without = Committed { cycle: None, ..all.clone() };
        assert_eq!(transaction(&of(&without)), Some(without));
        assert_eq!(keys(&outcome), None);
        assert_eq!(keys(&of_keys(&all.kv)), Some(all.kv));
        assert_eq!(timers(&of_timers(&all.timers)), Some(all.timers));
    }

    #[test]
    fn the_results_of_acks_are_kept_if_they_changed_something_and_are_small() {
        let (done, failed) = (Ok(AckDone::default()), Err("no".to_owned()));
        let results = [vec![done.clone(); 100_000], vec![failed.clone(); 2], vec![done.clone()]];
        let outcome = of_acks(&results.concat()).unwrap();
        assert_eq!(acks(&outcome), Some(results.concat()));
        for len in 0..outcome.body.len() {
            assert_eq!(acks(&Outcome { body: outcome.body.slice(..len), ..outcome.clone() }), None);
        }
        assert_eq!(acks(&of_acks(&vec![done.clone(); ACKS_MAX + 1]).unwrap()), None);
        assert_eq!(
            of_acks(&[failed.clone(), Ok(AckDone { noop: true, ..AckDone::default() })]),
            None
        );
        assert_eq!(of_acks(&vec![[done, failed]; 10_000].concat()), None);
    }

    #[test]
    fn a_part_that_is_left_out_is_stored_as_a_duplicate_without_an_original() {
        let mut out = Vec::new();
        put_verdict(&mut out, &PushVerdict::LeftOut);
        assert_eq!(out, [&[1][..], &[0; 32]].concat());
        let mut from = Bytes::from(out);
        assert_eq!(verdict(&mut from).unwrap(), PushVerdict::LeftOut);
        assert!(from.is_empty());
    }

    #[test]
    fn a_verdict_in_another_partition_has_a_tag_and_a_level() {
        use queen_model::Priority::{High, Low};
        use queen_ops::enqueue::Home;

        for (home, start) in [(Home::FormerAt(High), [3, 1, 1]), (Home::Line(Low), [4, 2, 1])] {
            let (mut out, there) = (Vec::new(), PushVerdict::LeftOut.moved(home, Home::Former));
            put_verdict(&mut out, &there);
            assert_eq!(out, [&start[..], &[0; 32]].concat());
            assert!(verdict(&mut [&start[..2], &out].concat().into()).is_err());
            assert_eq!(verdict(&mut out.into()).unwrap(), there);
        }
    }

    #[test]
    fn other_bytes_are_no_outcome() {
        let all = sample();
        let outcome = of(&all);
        for len in 0..outcome.body.len() {
            let body = outcome.body.slice(..len);
            assert_eq!(transaction(&Outcome { body, ..outcome.clone() }), None, "{len}");
        }
        let huge = Outcome { body: Bytes::from_static(&[255; 9]), ..outcome.clone() };
        assert_eq!(transaction(&huge), None);
        let mut body = outcome.body.to_vec();
        body.push(0);
        assert_eq!(transaction(&Outcome { body: body.into(), ..outcome.clone() }), None);
        assert_eq!(transaction(&Outcome { version: VERSION + 1, ..outcome }), None);
    }
}
