//! Plans transactions, and the pushes, acks and changes of keys that they combine.
//!
//! Each of those can also be a call of its own. A replay of dead letters, a step of an import and a
//! cycle of a stream processor are transactions too. `queen-cycle-jobs` decides about the jobs among
//! the pushes.
//!
//! [`Writer`] is the entry point. A write that needs facts from the logs asks for them, and is
//! planned in a later round, when they have arrived.
#![forbid(unsafe_code)]

mod acks;
mod flags;
mod idempotency;
mod import;
mod kv;
mod open_transactions;
mod outcome;
mod participants;
mod pushes;
mod replay;
mod requests;
mod spare_parts;
mod streams;
mod timer_calls;
mod transaction_outcome;
mod transactions;
mod writer;

pub use acks::{AckDoneItem, AckFact};
pub use flags::{FlagsCommand, set_flags};
pub use import::ImportStep;
pub use kv::{KvCommand, delete_kafka_rows};
pub use outcome::{request_digest, wants_digest};
pub use pushes::{PartAnswer, PushReply, Pushed};
pub use replay::{ReplayedLetter, remove_letter};
pub use spare_parts::take_spare_parts;
pub use streams::{RegisterCommand, StreamCycle, claim_quiet, default_group_of_query};
pub use timer_calls::TimerChanges;
pub use transaction_outcome::{Missing, TransactionOutcome};
pub use transactions::{Fact, Identity, KafkaCommit, Links, PreparedTransaction, Purpose, Writes};
pub use writer::Writer;
