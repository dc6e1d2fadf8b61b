//! Everything that the cycle accepts.
//!
//! [`Input`] and its commands are exhaustive public types, so they cannot grow. New commands are variants of [`Command`].

use std::sync::Arc;

use queen_api::{PartitionFilter, QuietClaim, QuietClaimed};
use queen_model::RetryPatch;
use queen_record::ids::Uuid;

use super::{
    AckCommand, ConfigureCommand, ExtendCommand, Input, PopCommand, ReplayedLetter, Reply,
    TransactionCommand,
};

/// A request or event for the cycle.
#[derive(Debug)]
#[non_exhaustive]
pub enum Command {
    /// Configures a queue, including its retry options.
    Configure(Box<ConfigureCommand>, RetryPatch),
    /// Acknowledgments, with the redelivery delay in milliseconds that each asks for.
    Ack(AckCommand, Vec<Option<u32>>),
    /// Acknowledgments and their delays, under the id of a request that may arrive twice.
    AckOnce(AckCommand, Vec<Option<u32>>, Uuid),
    /// A transaction, with the redelivery delay that each of its acknowledgments asks for.
    Transaction(Box<TransactionCommand>, Vec<Option<u32>>),
    /// A transaction that pushes copies of dead letters.
    Replay(Box<TransactionCommand>, Vec<ReplayedLetter>),
    /// Leases partitions that a stream query has read to the end.
    Claim(QuietClaim, Reply<Option<QuietClaimed>>),
    /// A pop that, if it selects queues by label, takes only from those that the filter allows.
    Pop(Box<PopCommand>, Arc<dyn PartitionFilter>),
    /// Extends a lease on the partitions that the filter allows.
    Extend(ExtendCommand, Arc<dyn PartitionFilter>),
    /// Ends a lease whose response was not delivered, without counting an attempt.
    GiveBack(Uuid),
    /// One of the basic inputs.
    Input(Input),
}

impl From<Input> for Command {
    fn from(input: Input) -> Self {
        Self::Input(input)
    }
}

impl Command {
    /// The label of the command in metrics and log lines.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Configure(..) => "configure",
            Self::Ack(..) | Self::AckOnce(..) => "ack",
            Self::Pop(..) => "pop",
            Self::Extend(..) => "extend",
            Self::Claim(..) => "claim",
            Self::GiveBack(_) => "own",
            Self::Transaction(..) | Self::Replay(..) => "transaction",
            Self::Input(input) => input.kind(),
        }
    }
}
