//! Transactions: everything is validated first, and carried out only if all of it holds.
//!
//! The lookups that a transaction needs are collected over all of its operations. When their results
//! have arrived, it is validated again from the start, because other commands were planned meanwhile.

mod commit;
mod former;
mod judge;
mod order;
mod prepared;
mod pushes;
mod room;

use queen_api::{CallError, RefusalKind, Rollback, TransactionStep};
use queen_cycle_core::{Reply, Round, Table};
use queen_cycle_jobs::batches::BatchCalls;
use queen_cycle_jobs::enqueues::{self, JudgedPart};
use queen_lookup::{Lookup, LookupError};
use queen_model::OpenTransactionId;
use queen_ops::kv::{KvAction, KvOp, KvResult};
use queen_planner::consume::{AckFacts, BundleStep, GroupAcks};
use queen_planner_ingest::push::{PushFacts, PushPart};
use queen_state::QUEUE_MODE;

use crate::acks::{self, AckFact, AckGroup};
use crate::participants::Participants;
use crate::requests::Arrival;
use crate::transaction_outcome::TransactionOutcome;
use crate::{flags, idempotency, outcome};
use commit::carry_out_transaction;
pub(super) use former::FormerParts;
use judge::judge_transaction;
pub use prepared::{Identity, KafkaCommit, Links, PreparedTransaction, Purpose};
use room::Admission;
pub use room::Writes;

/// The result of a lookup, for one part of a write.
pub enum Fact {
    /// What its acks need.
    Ack(AckFact),
    /// The stored messages that its pushes may repeat.
    Push(Result<PushFacts, LookupError>),
}

/// The transactions that wait for the log, by ticket.
#[derive(Default)]
pub(super) struct Transactions(Table<u64, PendingTransaction>);

/// A transaction that is not answered yet.
struct PendingTransaction {
    /// Its `acks` have moved to `groups`, and its `parts` to `parts`.
    prepared: PreparedTransaction,
    ack_count: usize,
    groups: Vec<(AckGroup, AckFacts)>,
    parts: Vec<(PushPart, PushFacts)>,
    /// Where the messages of the request's other transactions are, for some positions.
    position_facts: Table<usize, AckFacts>,
    admission: Admission,
    /// Answers of the log that are still to come.
    open: usize,
    asked_at: Option<u64>,
    failed: Option<CallError>,
    reply: Reply<TransactionOutcome>,
}

impl PendingTransaction {
    fn has_writes(&self) -> bool {
        let changes_key = |op: &KvOp| op.is_write() && !matches!(op.action, KvAction::Check { .. });
        !(self.parts.is_empty()
            && self.prepared.timers.is_empty()
            && self.prepared.positions.is_empty())
            || self.prepared.purpose.stream().is_some()
            || self.prepared.kv.iter().any(changes_key)
    }

    /// The open transaction that its pushes and positions are added to.
    fn adds_to(&self) -> Option<OpenTransactionId> {
        let (id, step) = self.prepared.purpose.step()?;
        (*step == TransactionStep::Add).then_some(*id)
    }
}

/// The decisions on the pushes. A replay has none, because its copies are no duplicates.
#[derive(Default)]
struct Duplicates {
    parts: Vec<JudgedPart>,
    batches: BatchCalls,
}

/// What judging came to.
enum Judged {
    /// Carried out as given here.
    Holds(Vec<(GroupAcks, AckFacts)>, Vec<BundleStep>, Duplicates),
    Ends(TransactionOutcome),
    NeedLog(Vec<Lookup>),
    NoRoom,
}

impl Transactions {
    pub(super) fn tickets(&self) -> impl Iterator<Item = u64> {
        self.0.keys().copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, ticket: u64) -> bool {
        self.0.contains_key(&ticket)
    }

    pub(super) fn transaction(
        &mut self,
        round: &mut Round<'_>,
        participants: &mut Participants<'_>,
        mut prepared: PreparedTransaction,
        reply: Reply<TransactionOutcome>,
    ) {
        match participants.requests.arrives(prepared.identity.request()) {
            Arrival::New => {}
            Arrival::Unsure(error) => return answer_transaction(round, reply, Err(error)),
            Arrival::Done(done) => {
                let first = outcome::transaction(&done);
                let first = first.and_then(|it| it.repeated(&prepared.former_parts));
                let answer = first.map(Into::into).ok_or(CallError::Forgotten);
                return answer_transaction(round, reply, answer);
            }
        }
        let acks = std::mem::take(&mut prepared.acks);
        let ack_count = acks.len();
        let acks = acks.into_iter().map(|ack| (Some(ack.group), ack.item));
        let (mut groups, strays) = acks::group_items(prepared.tenant, acks);
        for group in &mut groups {
            group.give_up_unknown_kinds(round, QUEUE_MODE);
        }
        let stray = || rolled_back(RefusalKind::BadRequest, acks::NO_PARTITION_ID);
        if let Some(outcome) = prepared
            .links
            .failure
            .take()
            .map(TransactionOutcome::RolledBack)
            .or_else(|| (!strays.is_empty()).then(stray))
        {
            // What a committed transaction names may have been deleted since.
            if let Some(answer) = idempotency::check_key(round, &prepared) {
                return answer_transaction(round, reply, answer);
            }
            participants.requests.ended(prepared.identity.request());
            return answer_transaction(round, reply, Ok(outcome));
        }
        let parts = std::mem::take(&mut prepared.parts);
        let pending = PendingTransaction {
            ack_count,
            groups: groups.into_iter().map(|group| (group, AckFacts::default())).collect(),
            parts: parts.into_iter().map(|part| (part, PushFacts::default())).collect(),
            position_facts: Table::default(),
            admission: Admission::new(prepared.writes),
            prepared,
            open: 0,
            asked_at: None,
            failed: None,
            reply,
        };
        let ticket = round.lookups.ticket();
        self.decide_transaction(round, participants, ticket, pending);
    }

    fn decide_transaction(
        &mut self,
        round: &mut Round<'_>,
        participants: &mut Participants<'_>,
        ticket: u64,
        mut pending: PendingTransaction,
    ) {
        // Checked again after each lookup, because a duplicate may have committed meanwhile.
        if let Some(answer) = idempotency::check_key(round, &pending.prepared) {
            round.hashes.decided(pending.asked_at);
            return answer_transaction(round, pending.reply, answer);
        }
        // Here, as something may be switched off while the log is asked.
        let allowed = flags::check_keys(round, pending.prepared.tenant, &pending.prepared.kv)
            .and(flags::check_timers(round, &pending.prepared.timers))
            .and(enqueues::check(round, participants.timers, pending.parts.iter().map(|it| &it.0)))
            .and_then(|()| {
                let PreparedTransaction { tenant, timers, .. } = &pending.prepared;
                participants.timers.check_changes(round, *tenant, timers)
            })
            .and_then(|()| {
                participants.timers.resolve(
                    round,
                    pending.prepared.tenant,
                    &mut pending.prepared.timers,
                )
            });
        if let Err(disabled) = allowed
            && !matches!(pending.prepared.purpose, Purpose::Internal)
        {
            participants.requests.ended(pending.prepared.identity.request());
            round.hashes.decided(pending.asked_at);
            return answer_transaction(round, pending.reply, Err(disabled));
        }
        let judged = judge_transaction(round, participants, ticket, &mut pending);
        let mut timer_scopes = Vec::new();
        let is_checkpoint = pending.prepared.purpose.checkpoint().is_some();
        let outcome = match judged {
            Judged::NeedLog(lookups) => {
                pending.open = lookups.len();
                if pending.asked_at.is_none() {
                    // The overlay holds every hash that comes later, so each is asked for at most once.
                    pending.asked_at = Some(round.hashes.keep_from(round.plans.applied()));
                }
                round.lookups.extend(lookups);
                self.0.insert(ticket, pending);
                return;
            }
            Judged::NoRoom => {
                participants.requests.ended(pending.prepared.identity.request());
                round.hashes.decided(pending.asked_at);
                return answer_transaction(round, pending.reply, Err(CallError::StorageFull));
            }
            Judged::Ends(outcome) => outcome,
            Judged::Holds(acks, steps, duplicates) => {
                if matches!(pending.prepared.identity, Identity::Key { .. }) {
                    timer_scopes = idempotency::timer_scopes(
                        round.state,
                        pending.prepared.tenant,
                        &pending.prepared.timers,
                    );
                }
                carry_out_transaction(round, participants, &mut pending, &acks, steps, &duplicates)
            }
        };
        if let TransactionOutcome::Committed { acks, parts, kv, timers, cycle } = &outcome {
            let encode = |kv: &[KvResult], timers: &[_]| {
                let parts = pending.prepared.former_parts.store(parts);
                outcome::of_transaction(acks, &parts, kv, timers, cycle.as_deref())
            };
            if let Identity::Key { key, .. } = pending.prepared.identity {
                let timers = idempotency::store_timer_ids(round, key, timers, timer_scopes);
                // A long job would fill the caller's room for outcomes with copies of its values.
                let stored = if is_checkpoint {
                    encode(&kv.iter().map(KvResult::without_values).collect::<Vec<_>>(), &timers)
                } else {
                    encode(kv, &timers)
                };
                idempotency::store_outcome(round, key, &stored);
            } else if let Some(request) = pending.prepared.identity.request() {
                round.draft.remember(request.id, encode(kv, timers));
            }
        } else {
            participants.requests.ended(pending.prepared.identity.request());
        }
        round.hashes.decided(pending.asked_at);
        answer_transaction(round, pending.reply, Ok(outcome));
    }

    /// A fact for a transaction arrived; with the last of them it is decided.
    pub(super) fn transaction_fact(
        &mut self,
        round: &mut Round<'_>,
        participants: &mut Participants<'_>,
        ticket: u64,
        at: usize,
        fact: Fact,
    ) {
        let Some(mut pending) = self.0.remove(&ticket) else { return };
        let added = match fact {
            Fact::Ack(AckFact::Messages(found)) if at >= room::FIRST_READ => {
                Some(pending.admission.add_read(at, found))
            }
            Fact::Ack(fact) => Some(fact.add_to(match pending.groups.get_mut(at) {
                Some((_, facts)) => facts,
                None => pending.position_facts.entry(at).or_default(),
            })),
            Fact::Push(found) => {
                pending.parts.get_mut(at).map(|(_, facts)| found.map(|it| facts.extend(it)))
            }
        };
        if let Some(Err(error)) = added {
            pending.failed = Some(round.lookups.failed(&error));
        }
        pending.open -= 1;
        if pending.open > 0 {
            self.0.insert(ticket, pending);
        } else if let Some(error) = pending.failed.take() {
            participants.requests.ended(pending.prepared.identity.request());
            round.hashes.decided(pending.asked_at);
            answer_transaction(round, pending.reply, Err(error));
        } else {
            self.decide_transaction(round, participants, ticket, pending);
        }
    }
}

fn answer_transaction(
    round: &mut Round<'_>,
    reply: Reply<TransactionOutcome>,
    outcome: Result<TransactionOutcome, CallError>,
) {
    let changes = matches!(outcome, Ok(TransactionOutcome::Committed { .. }));

    if changes {
        // Cursor rows join this plan when it is finished.
        round.respond_after_entry(reply, outcome);
    } else {
        round.respond(reply, outcome);
    }
}

fn rolled_back(reason: RefusalKind, error: &str) -> TransactionOutcome {
    let error = format!("transaction rolled back: {error}");
    TransactionOutcome::RolledBack(Rollback { reason, error })
}
