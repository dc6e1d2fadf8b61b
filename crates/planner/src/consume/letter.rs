//! Turns the messages that an ack gives up into dead letters.

use std::collections::BTreeMap;

use bytes::Bytes;
use queen_model::{
    DlqInsert, EXTENSION_VERSION, Effect, ExtensionEffect, MessageMetadata, Refusal,
};
use queen_record::ids::{Offset, PartitionId, Uuid};
use queen_state::State;

use super::{AckFacts, Engine, PartKey, PartitionAcks};
use crate::ack::AckDecision;
use crate::draft::{Draft, Route};
use crate::limits::{cut_reason, shorten};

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

/// The metadata of messages that were read to become dead letters, by the ticket of the request that asked for them.
pub(super) type Metadata = BTreeMap<u64, BTreeMap<(PartitionId, Offset), MessageMetadata>>;

impl AckFacts {
    /// About how many bytes the dead letters of these messages take, but for their reasons.
    fn letters_bytes(&self) -> usize {
        let bytes = |message: &DeadMessage| {
            LETTER_BYTES + message.payload.len() + message.transaction_id.len()
        };
        self.messages.values().map(bytes).sum()
    }
}

/// Refuses to file more at once than one command may write. One message is always filed: it was pushed with one command too.
pub(super) fn check_letters<'a>(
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

impl Engine {
    /// Adds what [`DeadMessage`] does not have to the messages that were read for a request.
    pub fn note_metadata(
        &mut self,
        ticket: u64,
        id: PartitionId,
        found: Vec<(Offset, MessageMetadata)>,
    ) {
        for (offset, metadata) in found {
            self.metadata.entry(ticket).or_default().insert((id, offset), metadata);
        }
    }

    /// Forgets the metadata of the requests that have been decided.
    pub fn retain_metadata(&mut self, is_pending: impl Fn(u64) -> bool) {
        self.metadata.retain(|ticket, _| is_pending(*ticket));
    }

    /// Adds the dead letters of a decision to the draft.
    pub(super) fn file(
        &self,
        state: &State,
        draft: &mut Draft<'_>,
        key: PartKey,
        (call, facts, decision): (&PartitionAcks, &AckFacts, &AckDecision),
    ) {
        let group = self.state_of(key.1);
        let Some(part) = self.parts.get(&key) else { return };
        let any_error = call.items.iter().find_map(|item| item.error.as_deref());
        // Otherwise one long error would be multiplied by the size of the batch.
        let share = (SHARED_ERROR_BYTES_MAX / decision.dead.len().max(1)).max(LETTER_BYTES);
        let any_error =
            any_error.filter(|_| !decision.dead.is_empty()).map(|error| shorten(error, share));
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
            draft.add(Effect::DlqInsert(letter), Route::Queue(part.route), bytes);
            if self.cluster_version >= EXTENSION_VERSION
                && let Some(metadata) =
                    self.metadata.values().find_map(|read| read.get(&(key.0, *offset)))
            {
                let bytes = 64
                    + metadata.producer_sub.as_ref().map_or(0, String::len)
                    + metadata.headers.block().as_bytes().len();
                let effect = ExtensionEffect::LetterMetadata {
                    id: key.0,
                    letter: id,
                    metadata: metadata.clone(),
                };
                draft.add(effect.into(), Route::Partition(part.route, key.0), bytes);
            }
        }
        debug_assert!(state.partition(key.0).is_some(), "a dead letter has a partition");
    }
}
