//! Plans writes: pushes, acks, transactions, keys, timers, replays and imports.
//!
//! [`Writer`] is the entry point. A write that needs facts from the logs asks for them, and is
//! planned in a later round, when they have arrived.
#![forbid(unsafe_code)]

mod acks;
mod batches;
pub mod codec;
mod duplicates;
mod failure_jobs;
mod flags;
mod idempotency;
mod import;
mod job_notes;
mod jobs;
mod kv;
mod open_transactions;
mod outcome;
mod participants;
mod pushes;
mod replay;
mod requests;
mod spare_parts;
mod streams;
mod timers;
mod transaction_outcome;
mod transactions;
mod unknown_kinds;
mod writer;

pub use acks::{AckDoneItem, AckFact};
pub use batches::{BatchCommand, ImportedBatches, ImportedPart};
pub use duplicates::note_leaders;
pub use flags::{FlagsCommand, set_flags};
pub use import::ImportStep;
pub use job_notes::JobNotes;
pub use kv::{KvCommand, delete_kafka_rows};
pub use outcome::{request_digest, wants_digest};
pub use pushes::{PartAnswer, PushReply, Pushed};
pub use replay::{ReplayedLetter, remove_letter};
pub use spare_parts::take_spare_parts;
pub use streams::{RegisterCommand, claim_quiet, default_group_of_query};
pub use timers::TimerChanges;
pub use transaction_outcome::{Missing, TransactionOutcome};
pub use transactions::{Fact, PreparedTransaction, Writes};
pub use writer::Writer;
