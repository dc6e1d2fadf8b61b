//! The disk space that consumers may use, and what becomes of a failed message without it.
//!
//! - S1: a dead letter is admitted by its stored size, whether or not pushes are refused.
//! - S2: a message whose dead letter has no room is retried with backoff, beyond `retryLimit` and
//!   `maxDeliveries`. So is one that would be dropped while pushes are refused, because the refusal
//!   may be why it fails.

use std::collections::VecDeque;

use queen_record::ids::EntryIndex;

use super::letters::stored_bytes;
use crate::ack::{Decided, Reason, Step};
use crate::consume::{AckFacts, DeadMessage, PartitionAcks};

/// What the volumes of a majority had room for at their last measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskRoom {
    /// Whether pushes are refused.
    pub is_full: bool,
    /// The bytes that dead letters may add.
    pub letter_bytes: u64,
    /// The bytes that commits may add although pushes are refused.
    pub commit_bytes: u64,
    /// The measurement includes the entries up to this one.
    pub measured: EntryIndex,
}

impl DiskRoom {
    /// Room for nothing if the disk is full, and for everything otherwise.
    pub fn new(is_full: bool) -> Self {
        let bytes = if is_full { 0 } else { u64::MAX };
        Self { is_full, letter_bytes: bytes, commit_bytes: bytes, measured: EntryIndex(u64::MAX) }
    }
}

impl Default for DiskRoom {
    fn default() -> Self {
        Self::new(false)
    }
}

/// The measured room, less what has been admitted since.
#[derive(Debug, Default)]
pub struct DiskLedger {
    room: DiskRoom,
    /// The bytes of the current plan.
    planned: u64,
    /// Those of the proposed entries that the measurement does not include, and their sum.
    unmeasured: VecDeque<(EntryIndex, u64)>,
    unmeasured_bytes: u64,
}

impl DiskLedger {
    /// Takes a new measurement.
    pub fn set_room(&mut self, room: DiskRoom) {
        self.room = room;
        while let Some((_, bytes)) = self.unmeasured.pop_front_if(|it| it.0 <= room.measured) {
            self.unmeasured_bytes -= bytes;
        }
    }

    /// Records bytes that the current plan adds.
    pub fn spend(&mut self, bytes: u64) {
        self.planned += bytes;
    }

    /// The current plan has become the entry at `index`.
    pub fn proposed(&mut self, index: EntryIndex) {
        let bytes = std::mem::take(&mut self.planned);
        if bytes > 0 && index > self.room.measured {
            self.unmeasured.push_back((index, bytes));
            self.unmeasured_bytes += bytes;
        }
    }

    /// Whether pushes are refused.
    pub fn is_full(&self) -> bool {
        self.room.is_full
    }

    /// Whether a commit may add so many bytes although pushes are refused.
    pub fn fits_commit(&self, bytes: u64) -> bool {
        bytes < self.left_of(self.room.commit_bytes)
    }

    /// Whether a message may become a dead letter.
    pub fn fits_letter(&self, message: &DeadMessage) -> bool {
        stored_bytes(message.letter_bytes()) <= self.letter_room().bytes
    }

    /// Whether a message may become a dead letter, or be dropped if it is `None` (S2).
    pub(crate) fn can_give_up(&self, message: Option<&DeadMessage>) -> bool {
        message.map_or(!self.is_full(), |message| self.fits_letter(message))
    }

    pub(crate) fn letter_room(&self) -> LetterRoom {
        LetterRoom { bytes: self.left_of(self.room.letter_bytes), is_full: self.is_full() }
    }

    fn left_of(&self, measured: u64) -> u64 {
        measured.saturating_sub(self.unmeasured_bytes + self.planned)
    }
}

/// The room for the messages that one call gives up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LetterRoom {
    bytes: u64,
    is_full: bool,
}

impl LetterRoom {
    pub(crate) fn less(self, bytes: u64) -> Self {
        Self { bytes: self.bytes.saturating_sub(bytes), ..self }
    }

    /// Whether S2 applies to a decision, as far as its messages have been read.
    pub(crate) fn refuses(self, decided: &Decided, call: &PartitionAcks, facts: &AckFacts) -> bool {
        let drops = |step: &Step| {
            matches!(step, Step::Pass(_, Reason::Dropped) | Step::Alone(_, Reason::Dropped))
        };
        self.is_full && decided.steps.iter().any(drops)
            || facts.stored_letter_bytes(call, &decided.decision) > self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_count_until_a_measurement_includes_their_entry() {
        let room = |index| DiskRoom {
            letter_bytes: 100,
            measured: EntryIndex(index),
            ..DiskRoom::new(true)
        };
        let mut ledger = DiskLedger::default();
        ledger.set_room(room(4));
        for index in [5, 6] {
            ledger.spend(30);
            ledger.proposed(EntryIndex(index));
        }
        ledger.spend(1);
        for (measured, left) in [(4, 39), (5, 69), (6, 99)] {
            ledger.set_room(room(measured));
            assert_eq!(ledger.letter_room().bytes, left);
        }
    }
}
