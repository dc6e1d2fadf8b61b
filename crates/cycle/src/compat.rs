//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.
#![expect(deprecated, reason = "this module implements the deprecated items")]

use std::sync::Arc;

use queen_api::compat::{acks, group_acks};
use queen_api::{
    AckItem, Acks, Configured, ConsumeRequest, Extended, KvOp, LeaseExtension, PartitionFilter,
    PopRequest, PositionSet, QueryCycle, QueueChange, TimerOp, TransactionAck,
};
use queen_lookup::{Found, Reader};
use queen_model::{OptionsPatch, RetryPatch};
use queen_planner::consume::DiskRoom;
use queen_planner::draft::Stamp;
use queen_planner::push::PushPart;
use queen_planner::retention::Proposal;
use queen_record::ids::{Tenant, Uuid};
use queen_state::State;

use super::{
    AckDoneItem, Command, Cycle, DeclareCommand, DeleteGroupCommand, DeleteLettersCommand,
    DeleteQueueCommand, FlagsCommand, KvCommand, Planned, PopGranted, PreparedTransaction,
    PushCommand, RegisterCommand, ReplayedLetter, Reply, RequestId, ResubscribeCommand,
    SeekCommand, TimerChanges, TransactionOutcome,
};

type Filter = Option<Arc<dyn PartitionFilter>>;

/// A call about timers.
#[deprecated(note = "use `Command::Timers`")]
#[derive(Debug)]
pub struct TimersCommand {
    /// Whose.
    pub tenant: Tenant,
    /// In order; no two name the same timer.
    pub ops: Vec<TimerOp>,
    /// The call, where it may arrive twice.
    pub request: Option<RequestId>,
    /// Where one result per operation goes.
    pub reply: Reply<Vec<queen_api::TimerResult>>,
}

/// What arrives at the cycle.
#[deprecated(note = "use `Command`")]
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

/// A pop to be served.
#[deprecated(note = "use `Command::Consume`")]
#[derive(Debug)]
pub struct PopCommand {
    /// Ascends with arrival; the caller names the pop by it when it gives up.
    pub token: u64,
    /// What is asked.
    pub request: PopRequest,
    /// Where the answer goes.
    pub reply: Reply<PopGranted>,
}

/// An acknowledgment call.
#[deprecated(note = "use `Command::Acknowledge`")]
#[derive(Debug)]
pub struct AckCommand {
    /// Whose.
    pub tenant: Tenant,
    /// Group name.
    pub group: String,
    /// The items.
    pub items: Vec<AckItem>,
    /// Where one answer per item goes.
    pub reply: Reply<Vec<AckDoneItem>>,
}

/// Extends the leases of an id.
#[deprecated(note = "use `Command::ExtendLease`")]
#[derive(Debug)]
pub struct ExtendCommand {
    /// Whose.
    pub tenant: Tenant,
    /// The lease id; `None` for a text that is no UUID.
    pub lease: Option<Uuid>,
    /// Seconds from now.
    pub seconds: i64,
    /// Where the answer goes.
    pub reply: Reply<Extended>,
}

/// Makes a queue or changes its options.
#[deprecated(note = "use `Command::ConfigureQueue`")]
#[derive(Debug)]
pub struct ConfigureCommand {
    /// Whose.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// What the call mentions.
    pub patch: OptionsPatch,
    /// Whether the rest goes back to its defaults.
    pub replace: bool,
    /// Where the answer goes.
    pub reply: Reply<Configured>,
}

/// A transaction to be planned.
#[deprecated(note = "use `Command::Commit`")]
#[derive(Debug)]
pub struct TransactionCommand {
    /// Whether the broker itself keeps something by it: then no switch holds it back.
    pub is_own: bool,
    /// Whose.
    pub tenant: Tenant,
    /// In order.
    pub acks: Vec<TransactionAck>,
    /// One per (queue, partition).
    pub parts: Vec<PushPart>,
    /// In order.
    pub positions: Vec<PositionSet>,
    /// In order; checked.
    pub kv: Vec<KvOp>,
    /// Carried out last.
    pub timers: Vec<TimerOp>,
    /// What it does for a query of a stream processor.
    pub cycle: Option<QueryCycle>,
    /// A dead letter that goes with it: its queue and id.
    pub letter: Option<(String, Uuid)>,
    /// The call, where it may arrive twice.
    pub request: Option<RequestId>,
    /// Where the outcome goes.
    pub reply: Reply<TransactionOutcome>,
}

impl TransactionCommand {
    /// A transaction that only pushes.
    pub fn of_pushes(
        tenant: Tenant,
        parts: Vec<PushPart>,
        reply: Reply<TransactionOutcome>,
    ) -> Self {
        let (acks, positions, kv, timers, cycle, letter, request) = Default::default();
        Self {
            is_own: false,
            tenant,
            acks,
            parts,
            positions,
            kv,
            timers,
            cycle,
            letter,
            request,
            reply,
        }
    }
}

impl From<Input> for Command {
    fn from(input: Input) -> Self {
        Self::Input(input)
    }
}

impl Cycle {
    /// While the disk is full, timers wait and no dead letter is stored.
    #[deprecated(note = "use `set_disk_room`")]
    pub fn hold_growth(&mut self, is_full: bool) {
        self.set_disk_room(DiskRoom::new(is_full));
    }

    /// Plans what arrived.
    #[deprecated(note = "use `plan_commands`")]
    pub fn plan(
        &mut self,
        state: &State,
        reader: &Reader,
        stamp: Stamp<'_>,
        inputs: impl Iterator<Item = Input>,
    ) -> Planned {
        self.plan_commands(state, reader, stamp, inputs.map(Command::Input))
    }
}

/// Replaces a deprecated variant.
pub(super) fn upgrade(command: Command) -> Command {
    match command {
        Command::Input(input) => match input {
            Input::Pop(command) => consume(command, None),
            Input::Ack(command) => acknowledge(command, Vec::new()),
            Input::Extend(command) => extend(command, None),
            Input::Transaction(command) => commit(*command, Vec::new(), Vec::new()),
            Input::Configure(command) => configure(command, RetryPatch::default()),
            Input::Push(it) => Command::Push(it),
            Input::Abandon(it) => Command::Abandon(it),
            Input::Kv(it) => Command::Kv(it),
            Input::Timers(TimersCommand { tenant, ops, request, reply }) => {
                let changes = ops.into_iter().map(Into::into).collect();
                Command::Timers(TimerChanges::new(tenant, changes, request), reply)
            }
            Input::Register(it) => Command::Register(it),
            Input::Declare(it) => Command::Declare(it),
            Input::Flags(it) => Command::Flags(it),
            Input::DeleteQueue(it) => Command::DeleteQueue(it),
            Input::DeleteGroup(it) => Command::DeleteGroup(it),
            Input::DeleteLetters(it) => Command::DeleteLetters(it),
            Input::Resubscribe(it) => Command::Resubscribe(it),
            Input::Seek(it) => Command::Seek(it),
            Input::Retention(it) => Command::Retention(it),
            Input::Found(it) => Command::Found(it),
            Input::Digest => Command::Digest,
            Input::Stop => Command::Stop,
            Input::Progress => Command::Progress,
        },
        Command::Pop(command, filter) => consume(*command, Some(filter)),
        Command::Ack(command, delays) => acknowledge(command, delays),
        Command::Extend(command, filter) => extend(command, Some(filter)),
        Command::Transaction(command, delays) => commit(*command, delays, Vec::new()),
        Command::Replay(command, letters) => commit(*command, Vec::new(), letters),
        Command::Configure(command, retry) => configure(*command, retry),
        current => current,
    }
}

fn consume(PopCommand { token, request, reply }: PopCommand, filter: Filter) -> Command {
    let mut request = ConsumeRequest::from(request);
    request.filter = filter;
    Command::Consume(token, request, reply)
}

fn acknowledge(command: AckCommand, delays: Vec<Option<u32>>) -> Command {
    let AckCommand { tenant, group, items, reply } = command;
    Command::Acknowledge(Acks::new(tenant, group, acks(items, delays)), reply)
}

fn extend(command: ExtendCommand, filter: Filter) -> Command {
    let lease = command.lease.map(|lease| lease.to_string()).unwrap_or_default();
    let mut request = LeaseExtension::new(command.tenant, lease, command.seconds);
    request.filter = filter;
    Command::ExtendLease(request, command.reply)
}

fn commit(
    command: TransactionCommand,
    delays: Vec<Option<u32>>,
    mut letters: Vec<ReplayedLetter>,
) -> Command {
    let TransactionCommand { is_own, tenant, parts, positions, kv, timers, cycle, request, .. } =
        command;
    let acks = group_acks(command.acks, delays);
    letters.extend(command.letter.map(|(queue, id)| ReplayedLetter { queue, id, only_for: None }));
    let transaction = PreparedTransaction {
        is_own,
        tenant,
        acks,
        parts,
        positions,
        kv,
        timers: timers.into_iter().map(Into::into).collect(),
        cycle,
        letters,
        request,
        ..PreparedTransaction::new(tenant, Vec::new())
    };
    Command::Commit(Box::new(transaction), command.reply)
}

fn configure(command: ConfigureCommand, retry: RetryPatch) -> Command {
    let mut request =
        QueueChange::new(command.tenant, command.queue, (command.patch, retry).into());
    request.replace = command.replace;
    Command::ConfigureQueue(request, command.reply)
}

/// [`Command::kind`] of a deprecated variant.
pub(super) fn kind(command: &Command) -> &'static str {
    use Command::Input as Basic;
    match command {
        Basic(Input::Push(_)) => "push",
        Basic(Input::Pop(_)) | Command::Pop(..) => "pop",
        Basic(Input::Ack(_)) | Command::Ack(..) => "ack",
        Basic(Input::Extend(_)) | Command::Extend(..) => "extend",
        Basic(Input::Transaction(_)) | Command::Transaction(..) | Command::Replay(..) => {
            "transaction"
        }
        Basic(Input::Kv(_)) => "kv",
        Basic(Input::Timers(_)) => "timers",
        Basic(Input::Register(_) | Input::Declare(_) | Input::Configure(_))
        | Command::Configure(..) => "configure",
        Basic(Input::Flags(_)) => "flags",
        Basic(Input::DeleteQueue(_) | Input::DeleteGroup(_) | Input::DeleteLetters(_)) => "delete",
        Basic(Input::Resubscribe(_) | Input::Seek(_)) => "seek",
        _ => "own",
    }
}
