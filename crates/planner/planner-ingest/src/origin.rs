//! Tells from a message's ID whether a one-time timer has pushed it, for deduplication.
//!
//! Nobody learns of a duplicate when a timer fires. So a delayed message repeats only another delayed
//! one, and not the order whose transactionId it shares. A debounced one repeats none, because each
//! burst must run. Neither does a job, whose duplicates were found when it was enqueued.
//!
//! The log returns only the ID and the time of an original. The last four bytes of the ID are
//! therefore taken from the hash of the transactionId, and are inverted for an accepted message.

use queen_record::hash::tx_hash;
use queen_record::ids::{TxHash, Uuid};

/// Starts the part of a debounced timer's key after its last slash.
const DEBOUNCE: &str = "debounce:";

/// What has pushed a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A one-time timer.
    Delayed,
    /// One whose message is never dropped: a debounced one, or a job that an enqueue has accepted.
    Accepted,
    /// A client, a recurring timer, or a timer that release 0.7.0 or earlier has set.
    Other,
}

impl Origin {
    /// The origin of a message with this ID and this hash of its transactionId.
    pub fn of(id: Uuid, hash: TxHash) -> Self {
        [Self::Delayed, Self::Accepted]
            .into_iter()
            .find(|origin| origin.mark(id, hash) == id)
            .unwrap_or(Self::Other)
    }

    /// The message ID of a one-time timer, made from a new ID.
    pub(crate) fn id_of_timer(id: Uuid, key: &str, transaction_id: &str, is_job: bool) -> Uuid {
        let is_debounced = key.rsplit('/').next().is_some_and(|name| name.starts_with(DEBOUNCE));
        let origin = if is_job || is_debounced { Self::Accepted } else { Self::Delayed };
        origin.mark(id, tx_hash(transaction_id))
    }

    /// Whether a due message of this origin is a duplicate of a stored one with the same hash.
    pub fn repeats(self, original: Uuid, hash: TxHash) -> bool {
        match self {
            Self::Delayed => Self::of(original, hash) == Self::Delayed,
            Self::Accepted => false,
            Self::Other => true,
        }
    }

    fn mark(self, mut id: Uuid, hash: TxHash) -> Uuid {
        for (byte, mark) in id.0.iter_mut().zip(hash.0).skip(12) {
            *byte = if self == Self::Accepted { !mark } else { mark };
        }
        id
    }
}
