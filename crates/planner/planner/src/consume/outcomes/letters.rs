//! Turns the messages that an ack gives up into dead letters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use queen_model::{DlqInsert, Effect, ExtensionEffect, MessageMetadata, Refusal};
use queen_planner_ingest::draft::{Draft, Route};
use queen_planner_ingest::limits::{cut_reason, shorten};
use queen_record::ids::{Offset, PartitionId, Uuid};

use super::DiskLedger;
use crate::ack::AckDecision;
use crate::consume::{AckFacts, CursorKey, GroupName, Part, PartKey, PartitionAcks, cursor_key};

/// The expired jobs of one cursor that are read, and become dead letters, together.
const EXPIRED_RUN_MAX: usize = 512;

/// A message that has reached `maxDeliveries` for a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Exhausted {
    /// The partition.
    pub partition: PartitionId,
    /// Group name.
    pub group: Arc<str>,
    /// The message.
    pub offset: Offset,
}

/// Jobs that a pop has found to be past their expiry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expired {
    /// The partition.
    pub partition: PartitionId,
    /// Group name.
    pub group: Arc<str>,
    /// The jobs, ascending.
    pub offsets: Vec<Offset>,
}

/// A dead letter of this plan whose kind names a failure job.
#[derive(Debug)]
pub struct FailedJob {
    /// The dead letter.
    pub letter: DlqInsert,
    /// The optional fields of its message.
    pub metadata: MessageMetadata,
    /// Whether it has expired.
    pub is_expired: bool,
}

/// A message as a dead letter keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadMessage {
    /// Its id.
    pub id: Uuid,
    /// Its transactionId.
    pub transaction_id: String,
    /// Its payload as the log has it.
    pub payload: Bytes,
    /// Whether that is an encrypted envelope.
    pub encrypted: bool,
}

/// Messages on their way to becoming dead letters.
#[derive(Default)]
pub(crate) struct Letters {
    /// Those that may have reached `maxDeliveries`.
    exhausted: BTreeSet<Exhausted>,
    /// The metadata of those that were read, by the ticket of the request that asked for them.
    metadata: BTreeMap<u64, BTreeMap<(PartitionId, Offset), MessageMetadata>>,
    /// Those at which a partition was stopped, for the log.
    newly_held: Vec<(CursorKey, Offset)>,
    /// Those that have yet to be read, by partition and group.
    expired: BTreeMap<(PartitionId, Arc<str>), BTreeSet<Offset>>,
    /// Those that have yet to get their failure jobs.
    pub(crate) failed: Vec<FailedJob>,
}

/// A decision that makes dead letters, with the part as it was before.
pub(crate) struct Filing<'a> {
    pub(crate) key: PartKey,
    pub(crate) group: &'a GroupName,
    pub(crate) part: &'a Part,
    pub(crate) call: &'a PartitionAcks,
    pub(crate) facts: &'a AckFacts,
    pub(crate) decision: &'a AckDecision,
    pub(crate) is_expiry: bool,
}

impl Letters {
    /// Queues the message of a final delivery that has ended, if the part has one.
    pub(crate) fn queue_if_final(&mut self, key: PartKey, group: &GroupName, part: &Part) {
        let partition = key.0;
        let exhausted = |offset| Exhausted { partition, group: group.name.clone(), offset };
        self.exhausted.extend(part.retry.final_delivery.map(exhausted));
    }

    /// Queues expired jobs. Returns whether their cursor has a whole run of them queued.
    pub(crate) fn queue_expired(
        &mut self,
        id: PartitionId,
        group: Arc<str>,
        offsets: Vec<Offset>,
    ) -> bool {
        let queued = self.expired.entry((id, group)).or_default();
        queued.extend(offsets);
        queued.len() >= EXPIRED_RUN_MAX
    }

    /// The next run of expired jobs.
    pub(crate) fn take_expired(&mut self) -> Option<Expired> {
        let mut first = self.expired.first_entry()?;
        let (partition, group) = first.key().clone();
        let offsets =
            std::iter::from_fn(|| first.get_mut().pop_first()).take(EXPIRED_RUN_MAX).collect();
        if first.get().is_empty() {
            first.remove();
        }
        Some(Expired { partition, group, offsets })
    }

    pub(crate) fn forget_exhausted(&mut self, message: &Exhausted) {
        self.exhausted.remove(message);
    }

    pub(crate) fn take_exhausted(&mut self) -> Option<Exhausted> {
        self.exhausted.pop_first()
    }

    pub(crate) fn note_held(&mut self, key: PartKey, offset: Offset) {
        self.newly_held.push((cursor_key(key), offset));
    }

    pub(crate) fn take_held(&mut self) -> Vec<(CursorKey, Offset)> {
        std::mem::take(&mut self.newly_held)
    }

    pub(crate) fn note_metadata(
        &mut self,
        ticket: u64,
        id: PartitionId,
        found: Vec<(Offset, MessageMetadata)>,
    ) {
        for (offset, metadata) in found {
            self.metadata.entry(ticket).or_default().insert((id, offset), metadata);
        }
    }

    pub(crate) fn retain_metadata(&mut self, is_pending: impl Fn(u64) -> bool) {
        self.metadata.retain(|ticket, _| is_pending(*ticket));
    }

    /// Adds the dead letters of a decision to the draft, and their size to `disk`.
    pub(crate) fn file(
        &mut self,
        draft: &mut Draft<'_>,
        disk: &mut DiskLedger,
        filing: &Filing<'_>,
    ) {
        let Filing { key, group, part, call, facts, decision, is_expiry } = *filing;
        let any_error = shared_error(call, decision);
        let failed = draft.now();
        for (offset, item) in &decision.dead {
            let Some(message) = facts.messages.get(offset) else { continue };
            let error = call.items.get(*item).and_then(|item| item.error.as_deref());
            let error = cut_reason(error.or(any_error.as_deref()).unwrap_or("Retries exhausted"));
            let letter = DlqInsert {
                id: draft.mint(),
                tenant: group.tenant,
                queue: group.queue.to_string(),
                partition: key.0,
                group: group.name.to_string(),
                offset: offset.0.cast_signed(),
                message_id: Some(message.id),
                transaction_id: message.transaction_id.clone(),
                payload: message.payload.clone(),
                encrypted: message.encrypted,
                error,
                retries: part.failures_of(*offset, decision),
                failed,
            };
            let texts = letter.transaction_id.len() + letter.error.len();
            let bytes = LETTER_BYTES + letter.payload.len() + texts;
            let id = letter.id;
            let metadata = self.metadata.values().find_map(|read| read.get(&(key.0, *offset)));
            if let Some(metadata) = metadata.filter(|it| {
                let job = it.headers.job();
                job.on_failure().is_some() && job.group() == Some(&group.name)
            }) {
                self.failed.push(FailedJob {
                    letter: letter.clone(),
                    metadata: metadata.clone(),
                    is_expired: is_expiry,
                });
                disk.spend(stored_bytes(bytes));
            }
            draft.add(Effect::DlqInsert(letter), Route::Queue(part.route), bytes);
            disk.spend(stored_bytes(bytes));
            if let Some(metadata) = metadata {
                let bytes = 64
                    + metadata.producer_sub.as_ref().map_or(0, String::len)
                    + metadata.headers.block().as_bytes().len();
                let effect = ExtensionEffect::LetterMetadata {
                    id: key.0,
                    letter: id,
                    metadata: metadata.clone(),
                };
                draft.add(effect.into(), Route::Partition(part.route, key.0), bytes);
                disk.spend(stored_bytes(bytes));
            }
        }
    }
}

impl AckFacts {
    /// About how many bytes the dead letters of these messages take, but for their reasons.
    fn letters_bytes(&self) -> usize {
        self.messages.values().map(DeadMessage::letter_bytes).sum()
    }

    /// The disk space for the dead letters of a decision. Unread messages count as empty.
    pub(crate) fn stored_letter_bytes(&self, call: &PartitionAcks, decision: &AckDecision) -> u64 {
        if decision.dead.is_empty() {
            return 0;
        }
        let shared = shared_error(call, decision);
        let bytes = |(offset, item): &(Offset, usize)| {
            let error =
                call.items.get(*item).and_then(|item| item.error.as_ref()).or(shared.as_ref());
            self.messages.get(offset).map_or(LETTER_BYTES, DeadMessage::letter_bytes)
                + error.map_or(0, String::len)
        };
        stored_bytes(decision.dead.iter().map(bytes).sum())
    }
}

impl DeadMessage {
    /// About how many bytes its dead letter has, without the error.
    pub(super) fn letter_bytes(&self) -> usize {
        LETTER_BYTES + self.payload.len() + self.transaction_id.len()
    }
}

/// A dead letter is written uncompressed to the log, to the store, and again when the store merges.
pub(super) fn stored_bytes(letter_bytes: usize) -> u64 {
    3 * letter_bytes as u64
}

/// The error for the dead letters of items that have none.
fn shared_error(call: &PartitionAcks, decision: &AckDecision) -> Option<String> {
    let error = call.items.iter().find_map(|item| item.error.as_deref())?;
    // Otherwise one long error would be multiplied by the size of the batch.
    Some(shorten(error, (SHARED_ERROR_BYTES_MAX / decision.dead.len().max(1)).max(LETTER_BYTES)))
}

/// Refuses to file more at once than one command may write. One message is always filed: it was pushed with one command too.
pub(crate) fn check_letters<'a>(
    facts: impl Iterator<Item = &'a AckFacts> + Clone,
    max: usize,
) -> Result<(), Refusal> {
    let bytes = facts.clone().map(AckFacts::letters_bytes).sum();
    if bytes > max && facts.map(|facts| facts.messages.len()).sum::<usize>() > 1 {
        return Err(Refusal::TooLarge { bytes, max });
    }
    Ok(())
}

/// What a dead letter takes beside its texts.
const LETTER_BYTES: usize = 200;
/// What the copies of one item's error take in the dead letters of items that have none.
const SHARED_ERROR_BYTES_MAX: usize = 1 << 20;
