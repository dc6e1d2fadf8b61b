//! The entry point of this crate. It passes each write to its planner, with the others that it needs.

use queen_api::{Acks, BatchAction, Imported};
use queen_clock::Calendar;
use queen_cycle_core::{Reply, Round};
use queen_cycle_jobs::batches::{BatchCommand, Batches};
use queen_cycle_jobs::failure_jobs;
use queen_cycle_jobs::notes::JobNotes;
use queen_cycle_jobs::timers::Timers;
use queen_cycle_pops::Scans;
use queen_model::{Entry, Flags};
use queen_ops::timer::TimerResult;
use queen_planner_ingest::push::PushPart;
use queen_record::ids::{Micros, Tenant};
use queen_state::State;

use crate::acks::{AckDoneItem, PendingAcks};
use crate::import::{self, ImportStep};
use crate::kv::{self, KvCommand};
use crate::open_transactions::OpenTransactions;
use crate::participants::Participants;
use crate::pushes::{PartAnswer, PushReply, Pushes, Senders};
use crate::replay::MarkedCopies;
use crate::requests::Requests;
use crate::streams::{RegisterCommand, Streams};
use crate::timer_calls::{self, TimerChanges};
use crate::transaction_outcome::TransactionOutcome;
use crate::transactions::{Fact, PreparedTransaction, Transactions};

/// The planners of all writes.
pub struct Writer {
    pushes: Pushes,
    acks: PendingAcks,
    transactions: Transactions,
    requests: Requests,
    timers: Timers,
    batches: Batches,
    open_transactions: OpenTransactions,
    job_notes: JobNotes,
    streams: Streams,
    marked_copies: MarkedCopies,
}

/// The commands.
impl Writer {
    /// Stores messages.
    pub fn push(&mut self, round: &mut Round<'_>, parts: Vec<PushPart>, reply: PushReply) {
        let (pushes, mut senders) = self.for_push();
        pushes.push(round, &mut senders, parts, reply);
    }

    /// Stores or checks messages of which each part is one Kafka batch.
    pub fn push_batches(
        &mut self,
        round: &mut Round<'_>,
        parts: Vec<PushPart>,
        action: BatchAction,
        reply: Reply<Vec<PartAnswer>>,
    ) {
        let (pushes, mut senders) = self.for_push();
        pushes.push_batches(round, &mut senders, parts, action, reply);
    }

    /// Settles messages.
    pub fn ack(&mut self, round: &mut Round<'_>, acks: Acks, reply: Reply<Vec<AckDoneItem>>) {
        self.acks.ack(round, &self.requests, acks, reply);
    }

    /// Plans all of a transaction, or nothing.
    pub fn transaction(
        &mut self,
        round: &mut Round<'_>,
        scans: &mut Scans,
        prepared: PreparedTransaction,
        reply: Reply<TransactionOutcome>,
    ) {
        let (transactions, mut participants) = self.for_transaction(scans);
        transactions.transaction(round, &mut participants, prepared, reply);
    }

    /// Plans a step of an import.
    pub fn import(
        &mut self,
        round: &mut Round<'_>,
        scans: &mut Scans,
        step: ImportStep,
        reply: Reply<Imported>,
    ) {
        let (_, mut participants) = self.for_transaction(scans);
        import::import(round, &mut participants, step, reply);
    }

    /// Reads and writes keys.
    pub fn kv(&mut self, round: &mut Round<'_>, command: KvCommand) {
        kv::kv(round, &mut self.requests, command);
    }

    /// Sets and cancels timers.
    pub fn set_timers(
        &mut self,
        round: &mut Round<'_>,
        changes: TimerChanges,
        reply: Reply<Vec<TimerResult>>,
    ) {
        timer_calls::set(round, &mut self.timers, &mut self.requests, changes, reply);
    }

    /// Cancels or forgets batches of jobs.
    pub fn change_batches(
        &mut self,
        round: &mut Round<'_>,
        command: BatchCommand,
        reply: Reply<()>,
    ) {
        self.batches.command(round, &mut self.timers, command, reply);
    }

    /// Removes the batches and the failure jobs of a queue that this plan deletes. Their timers
    /// would create it again.
    pub fn drop_queue(&mut self, round: &mut Round<'_>, tenant: Tenant, queue: &str) {
        self.batches.remove_in(round, &mut self.timers, tenant, queue);
        self.timers.remove_own_in(round, tenant, queue);
    }

    /// Registers a stream query.
    pub fn register_query(&mut self, round: &mut Round<'_>, command: RegisterCommand) {
        self.streams.register(round, command);
    }

    /// Continues the write that has made a lookup. `at` is the part of the write that needs it.
    pub fn found(
        &mut self,
        round: &mut Round<'_>,
        scans: &mut Scans,
        ticket: u64,
        at: usize,
        fact: Fact,
    ) {
        match fact {
            fact if self.transactions.contains(ticket) => {
                let (transactions, mut participants) = self.for_transaction(scans);
                transactions.transaction_fact(round, &mut participants, ticket, at, fact);
            }
            Fact::Push(facts) => {
                let (pushes, mut senders) = self.for_push();
                pushes.originals_found(round, &mut senders, ticket, at, facts);
            }
            Fact::Ack(fact) => self.acks.ack_fact(round, ticket, at, fact),
        }
    }

    fn for_push(&mut self) -> (&mut Pushes, Senders<'_>) {
        let senders =
            Senders { timers: &mut self.timers, open_transactions: &mut self.open_transactions };
        (&mut self.pushes, senders)
    }

    fn for_transaction<'a>(
        &'a mut self,
        scans: &'a mut Scans,
    ) -> (&'a mut Transactions, Participants<'a>) {
        let participants = Participants {
            requests: &mut self.requests,
            timers: &mut self.timers,
            batches: &mut self.batches,
            open_transactions: &mut self.open_transactions,
            job_notes: &mut self.job_notes,
            streams: &mut self.streams,
            marked_copies: &mut self.marked_copies,
            scans,
        };
        (&mut self.transactions, participants)
    }
}

/// The work that no command asks for.
impl Writer {
    /// Corrects the due times of some recurring timers, if entry time has moved against the clock.
    pub fn realign_timers(&mut self, round: &mut Round<'_>) {
        self.timers.realign(round);
    }

    /// Finishes, cancels and forgets the batches that are due.
    pub fn tend_batches(&mut self, round: &mut Round<'_>) {
        self.batches.step(round, &mut self.timers);
    }

    /// Enqueues the failure jobs of this plan's dead letters.
    pub fn enqueue_failure_jobs(&mut self, round: &mut Round<'_>) {
        failure_jobs::enqueue(round, &mut self.timers);
    }

    /// Pushes the messages of the timers that are due.
    pub fn fire_timers(&mut self, round: &mut Round<'_>) {
        if let Some(due) = self.timers.take_due(round) {
            let (pushes, mut senders) = self.for_push();
            pushes.push_timers(round, &mut senders, due);
        }
    }

    /// Aborts the open transactions whose deadline has passed.
    pub fn time_out_transactions(&mut self, round: &mut Round<'_>) {
        self.open_transactions.time_out(round);
    }

    /// Aborts every open transaction, because a restore may have lost some of its records.
    pub fn abort_transactions(&mut self, round: &mut Round<'_>) {
        self.open_transactions.abort_all(round);
    }

    /// The progress and the checkpoints of jobs.
    pub fn job_notes(&mut self) -> &mut JobNotes {
        &mut self.job_notes
    }

    /// Whether another plan should follow at once, for [`Writer::realign_timers`].
    pub fn has_work(&self, calendar: Option<Calendar>, applied: u64) -> bool {
        self.timers.must_realign(calendar, applied)
    }

    /// When a plan is due for a timer, a deadline or a sweep.
    pub fn next_due(&self, flags: Flags) -> Option<Micros> {
        let all = [
            self.timers.next_due(flags),
            self.batches.next_due(),
            self.open_transactions.due(),
            self.job_notes.sweep_due(),
        ];
        all.into_iter().flatten().min()
    }
}

/// The life cycle.
impl Writer {
    /// The planners of a node that starts on this state.
    pub fn new(state: &State) -> Self {
        Self {
            pushes: Pushes::default(),
            acks: PendingAcks::default(),
            transactions: Transactions::default(),
            requests: Requests::default(),
            timers: Timers::new(state),
            batches: Batches::new(state),
            open_transactions: OpenTransactions::new(state),
            job_notes: JobNotes::new(state),
            streams: Streams::default(),
            marked_copies: MarkedCopies::default(),
        }
    }

    /// Forgets the writes under way, and keeps the outcomes of those that are applied.
    #[must_use]
    pub fn after_role_change(&mut self, state: &State) -> Self {
        self.requests.begin_anew();
        Self { requests: std::mem::take(&mut self.requests), ..Self::new(state) }
    }

    /// The entry of a plan is applied to `state`.
    pub fn applied(&mut self, state: &State, plan: u64, entry: &Entry) {
        self.timers.applied(state, plan, entry);
        self.batches.applied(state, plan);
        self.job_notes.applied(state, plan);
        self.streams.applied(plan);
        self.marked_copies.applied(plan);
        self.open_transactions.applied(state, plan);
        self.requests.applied(entry);
    }

    /// An entry of another node is applied. Its requests may be repeated on this node.
    pub fn followed(&mut self, entry: &Entry) {
        self.requests.applied(entry);
    }

    /// Forgets old outcomes. `now` is from a clock of this node.
    pub fn expire_outcomes(&mut self, now: Micros) {
        self.requests.clock(now);
    }

    /// Sets the memory for the outcomes of requests.
    pub fn set_outcome_bytes_max(&mut self, bytes: usize) {
        self.requests.set_bytes_max(bytes);
    }

    /// Whether no write waits for the log.
    pub fn is_idle(&self) -> bool {
        self.pushes.is_empty() && self.acks.is_empty() && self.transactions.is_empty()
    }

    /// The lowest ticket of an ack or a transaction that waits for the log.
    pub fn first_waiting_ack(&self) -> Option<u64> {
        self.acks.tickets().chain(self.transactions.tickets()).min()
    }

    /// Whether the ack or the transaction with this ticket waits for the log.
    pub fn is_ack_waiting(&self, ticket: u64) -> bool {
        self.acks.contains(ticket) || self.transactions.contains(ticket)
    }
}
