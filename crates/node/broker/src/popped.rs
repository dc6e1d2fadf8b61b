//! What a pop is answered with: the messages of its claims, or their records as they are stored.

use queen_api::{CallError, ClaimedMessages, FramedClaim, FramedRecord, PopAnswer};
use queen_cycle::{ClaimData, PopGranted};
use queen_lookup::{frames_of, stored_message};
use queen_qlog::StoredRecord;
use queen_record::frame::FrameReader;
use queen_record::ids::Offset;

use crate::shared::Shared;

pub(crate) fn answer_of(shared: &Shared, granted: PopGranted) -> Result<PopAnswer, CallError> {
    let _fatal = queen_api::panic::fatal();
    let PopGranted { lease, claims, conflates, chosen, .. } = granted;
    let claims: Vec<ClaimedMessages> =
        claims.into_iter().map(|claim| claim_of(shared, claim)).collect::<Result<_, _>>()?;
    let lease = lease.filter(|_| !claims.is_empty());
    Ok(PopAnswer { lease, claims, records: Vec::new(), conflates, chosen, ..PopAnswer::default() })
}

/// Hands stored records on as they are: their checksums were verified when they were read.
pub(crate) fn framed_answer_of(granted: PopGranted) -> PopAnswer {
    let PopGranted { lease, claims, conflates, chosen, .. } = granted;
    let lease = lease.filter(|_| !claims.is_empty());
    let records = claims.into_iter().map(|claim| FramedClaim {
        partition_id: claim.partition,
        partition: claim.name,
        attempt: claim.attempt,
        first: claim.first,
        last: Offset((claim.first.0 + claim.count as u64).saturating_sub(1)),
        records: claim.records.into_iter().map(framed_record).collect(),
    });
    PopAnswer {
        lease,
        claims: Vec::new(),
        records: records.collect(),
        conflates,
        chosen,
        ..PopAnswer::default()
    }
}

fn framed_record(record: StoredRecord) -> FramedRecord {
    let StoredRecord { base, created, count, compressed, payload, .. } = record;
    FramedRecord { base, created, count, compressed, payload }
}

/// Decodes the granted messages of a claim from their records.
fn claim_of(shared: &Shared, data: ClaimData) -> Result<ClaimedMessages, CallError> {
    let mut messages = Vec::with_capacity(data.count);
    let vault = shared.data.reader.vault();
    for record in &data.records {
        let undecodable = || {
            CallError::Internal(format!(
                "cannot decode the messages of partition {} at offset {}",
                data.partition, record.base
            ))
        };
        let frames = frames_of(record).ok_or_else(undecodable)?;
        for (offset, frame) in (record.base.0..).zip(FrameReader::new(&frames)) {
            if messages.len() == data.count {
                break;
            }
            let frame = frame.map_err(|_| undecodable())?;
            if offset < data.first.0 {
                continue;
            }
            let mut message = stored_message(Offset(offset), &frames, &frame, record.created);
            if frame.encrypted {
                // Opened before it was granted wherever queue or node said that it may be sealed: no other has it.
                let opened = vault.opened(frame.data, true).map_err(|error| {
                    let (partition, name) = (data.partition, &data.name);
                    CallError::Internal(format!(
                        "the message at offset {offset} of partition {partition} ({name}) cannot be read: {error}"
                    ))
                })?;
                message.data = opened.into_owned().into();
            }
            messages.push(message);
        }
    }
    if messages.len() != data.count {
        return Err(CallError::Internal(format!(
            "partition {} holds {} of {} granted messages",
            data.partition,
            messages.len(),
            data.count
        )));
    }
    Ok(ClaimedMessages {
        partition_id: data.partition,
        partition: data.name,
        attempt: data.attempt,
        messages,
    })
}
