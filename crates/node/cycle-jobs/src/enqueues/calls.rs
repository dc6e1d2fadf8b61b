//! The rows by which a repeated enqueue gets its first result (J3).
//!
//! Most jobs need none, because deduplication finds their messages, whose IDs name their calls. The
//! rows are those of the idempotency keys of transactions, and share their memory. A row has the result
//! relative to the job's former partition, which is the same in every cluster version.

use bytes::Bytes;
use queen_api::IdempotencyKey;
use queen_cycle_core::{Round, bytes_of_outcomes, codec};
use queen_model::Refusal;
use queen_ops::enqueue::{Home, JobCall, JobTerms};
use queen_planner_ingest::push::PushVerdict;
use queen_state::internal::{IdempotencyTable, InternalTable, OutcomeKey, StoredOutcome};

use super::Fate;

/// How long a row is kept for a call without a key, or once its owner's rows take half of their
/// memory. Neither a node nor a library with its default deadline repeats a request for longer.
const KEPT_BRIEFLY_S: i64 = 300;

fn key_of(call: JobCall) -> OutcomeKey {
    OutcomeKey { owner: call.owner, digest: call.digest }
}

/// Whether deduplication could not find the job of a call. A unique job with an ID of its own could
/// be found only among all earlier jobs with that ID.
pub(super) fn needs_row(job: &JobTerms, queue_deduplicates: bool) -> bool {
    job.call.is_some_and(|call| {
        job.timer.is_some() || !(job.is_deduplicated || queue_deduplicates && call.owns_id)
    })
}

/// The result that a row has for the job's call.
pub(super) fn first_result(
    round: &Round<'_>,
    job: &JobTerms,
    needs_row: bool,
) -> Option<PushVerdict> {
    let call = job.call?;
    let decode = |stored: StoredOutcome<'_>| {
        let verdict = codec::verdict(&mut Bytes::copy_from_slice(stored.outcome)).ok()?;
        Some(verdict.moved(Home::Former, job.home()))
    };
    if needs_row {
        return decode(round.row::<IdempotencyTable>(key_of(call))?.value()?);
    }
    // Only a duplicate has a row. While that is in flight, the job is a duplicate again.
    let has_rows = round.state.kv_totals(call.owner).rows > 0;
    decode(has_rows.then(|| round.state.value::<IdempotencyTable>(key_of(call)))??)
}

/// For how long a row keeps the result of a job; `None` if it gets no row.
pub(super) fn remembered_s(
    round: &Round<'_>,
    job: &JobTerms,
    fate: &Fate,
    needs_row: bool,
) -> Result<Option<i64>, Refusal> {
    let is_duplicate = match fate {
        Fate::Pushed | Fate::Timer if needs_row => false,
        Fate::SameAs(_) | Fate::Duplicate(_) => true,
        _ => return Ok(None),
    };
    let Some(call) = job.call else { return Ok(None) };
    let used = bytes_of_outcomes(round.state, call.owner);
    let has_room = used < call.bytes_max / 2 && !call.is_internal;
    if has_room {
        Ok(Some(IdempotencyKey::WINDOW_SECONDS))
    } else if is_duplicate {
        // A duplicate has stored nothing, so its repetition may be judged again.
        Ok(None)
    } else if used < call.bytes_max {
        Ok(Some(KEPT_BRIEFLY_S))
    } else {
        Err(Refusal::NoRoomForKeys(call.bytes_max))
    }
}

pub(super) fn remember(round: &mut Round<'_>, call: JobCall, verdict: &PushVerdict, seconds: i64) {
    let mut outcome = Vec::new();
    codec::put_verdict(&mut outcome, verdict);
    let stored = StoredOutcome { request: call.digest.0, outcome: &outcome };
    round.change_rows([IdempotencyTable::put(key_of(call), &stored).kept_for(seconds)]);
}
