//! The basic inputs of the cycle.

use queen_lookup::Found;
use queen_planner::retention::Proposal;

use super::{
    AckCommand, ConfigureCommand, DeclareCommand, DeleteGroupCommand, DeleteLettersCommand,
    DeleteQueueCommand, ExtendCommand, FlagsCommand, KvCommand, PopCommand, PushCommand,
    RegisterCommand, ResubscribeCommand, SeekCommand, TimersCommand, TransactionCommand,
};

/// What arrives at the cycle.
#[derive(Debug)]
pub enum Input {
    /// A push.
    Push(PushCommand),
    /// A pop.
    Pop(PopCommand),
    /// A pop's caller is gone.
    Abandon(u64),
    /// An acknowledgment call.
    Ack(AckCommand),
    /// A transaction.
    Transaction(Box<TransactionCommand>),
    /// A call about keys.
    Kv(KvCommand),
    /// A call about timers.
    Timers(TimersCommand),
    /// A query to be registered.
    Register(RegisterCommand),
    /// An ephemeral queue to be declared, or declared no more.
    Declare(DeclareCommand),
    /// Switches to be turned.
    Flags(FlagsCommand),
    /// A lease extension.
    Extend(ExtendCommand),
    /// A queue to be made or changed.
    Configure(ConfigureCommand),
    /// A queue to be deleted.
    DeleteQueue(DeleteQueueCommand),
    /// A group to be deleted.
    DeleteGroup(DeleteGroupCommand),
    /// Dead letters to be removed.
    DeleteLetters(DeleteLettersCommand),
    /// A group's start to be set.
    Resubscribe(ResubscribeCommand),
    /// A group's cursors to be moved.
    Seek(SeekCommand),
    /// What retention may remove.
    Retention(Vec<Proposal>),
    /// An answer from the logs.
    Found(Found),
    /// Every node is to count its rows after the next entry.
    Digest,
    /// The node stops: parked pops are answered empty, and later ones at once.
    Stop,
    /// The replicator has something for the core.
    Progress,
}

impl Input {
    /// What it is, in a word.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Push(_) => "push",
            Self::Pop(_) => "pop",
            Self::Ack(_) => "ack",
            Self::Transaction(_) => "transaction",
            Self::Kv(_) => "kv",
            Self::Timers(_) => "timers",
            Self::Register(_) | Self::Declare(_) | Self::Configure(_) => "configure",
            Self::Flags(_) => "flags",
            Self::Extend(_) => "extend",
            Self::DeleteQueue(_) | Self::DeleteGroup(_) | Self::DeleteLetters(_) => "delete",
            Self::Resubscribe(_) | Self::Seek(_) => "seek",
            Self::Abandon(_)
            | Self::Retention(_)
            | Self::Found(_)
            | Self::Digest
            | Self::Stop
            | Self::Progress => "own",
        }
    }
}
