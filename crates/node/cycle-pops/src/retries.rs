//! Reads and dead-letters the messages that have reached `maxDeliveries` or have expired, and logs stuck and held
//! partitions.

use queen_cycle_core::{ClaimData, Round, Table};
use queen_lookup::{Known, Lookup, LookupError};
use queen_model::{OnRetriesExhausted, RetryState};
use queen_planner::consume::{AckQuestion, DeadMessage, Exhausted, Expired, FILED_FROM_AT_ONCE};
use queen_planner_ingest::overlay::QueueView;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Partition, State};

/// Log lines about single partitions in one second, at most.
const LINES_PER_SECOND: u32 = 10;

/// The exhausted messages that are being read, and the rate of the log lines.
#[derive(Default)]
pub struct Retries {
    /// The messages that are being read, by ticket.
    reading: Table<u64, GivingUp>,
    log_rate: LogRate,
}

/// Messages that are read so that they can be given up.
pub enum GivingUp {
    /// It has reached `maxDeliveries`.
    Exhausted(Exhausted),
    /// They are past their expiry.
    Expired(Expired),
}

/// The current second, and the lines logged in it.
#[derive(Default)]
struct LogRate {
    logged: (i64, u32),
}

impl LogRate {
    fn may_log(&mut self, now: Micros) -> bool {
        let second = now.0 / 1_000_000;
        self.logged = (second, if self.logged.0 == second { self.logged.1 + 1 } else { 1 });
        self.logged.1 <= LINES_PER_SECOND
    }
}

impl Retries {
    /// Takes the messages for which the lookup with this ticket was made, if there are any.
    pub fn take(&mut self, ticket: u64) -> Option<GivingUp> {
        self.reading.remove(&ticket)
    }

    /// Starts to read exhausted and expired messages.
    pub fn read_exhausted(&mut self, round: &mut Round<'_>) {
        while self.reading.len() < FILED_FROM_AT_ONCE
            && let Some(next) = round
                .engine
                .take_exhausted()
                .map(GivingUp::Exhausted)
                .or_else(|| round.engine.take_expired().map(GivingUp::Expired))
        {
            let (partition, offsets) = match &next {
                GivingUp::Exhausted(it) => (it.partition, vec![it.offset]),
                GivingUp::Expired(it) => (it.partition, it.offsets.clone()),
            };
            let Some((_, view)) = live_queue_of(round, partition) else { continue };
            let is_readable = round.state.partition(partition).is_some_and(|row| {
                offsets.iter().all(|it| (row.log_start()..row.next_offset()).contains(it))
            });
            if is_readable {
                let ticket = round.lookups.ticket();
                let question = AckQuestion::Messages { route: view.route, offsets };
                round.lookups.push(Lookup::Ack {
                    ack: (ticket, 0),
                    of: Known::of(round.state, partition),
                    question,
                });
                self.reading.insert(ticket, next);
            }
        }
    }

    /// Logs the partitions that this plan has put on hold.
    pub fn log_held(&mut self, round: &mut Round<'_>) {
        for ((partition, group), offset) in round.engine.take_newly_held() {
            if self.log_rate.may_log(round.now) {
                let (_, queue, group) = round.engine.names(group);
                tracing::warn!(
                    queue = &*queue,
                    partition =
                        round.state.partition(partition).map(|row| round.state.partition_name(row)),
                    group = &*group,
                    offset = offset.0,
                    "partition is held: a message has run out of retries. See its error with queen lag, then use queen unblock"
                );
            }
        }
    }

    /// The messages were read. After a failure, the next pop of their partition tries again.
    pub fn read(
        &mut self,
        round: &mut Round<'_>,
        of: &GivingUp,
        messages: Result<Vec<(Offset, DeadMessage)>, LookupError>,
    ) {
        let mut messages = messages.unwrap_or_else(|error| {
            round.lookups.failed(&error);
            Vec::new()
        });
        match of {
            GivingUp::Exhausted(exhausted) => self.give_up(round, exhausted, messages.pop()),
            GivingUp::Expired(expired) => {
                let Some((queue, _)) = live_queue_of(round, expired.partition) else { return };
                let state = round.state;
                let filed = messages.into_iter().map(|it| {
                    round.engine.dead_letter_expired(state, &mut round.draft, expired, it)
                });
                // Only in a line can a job be given up without those before it.
                let is_line = state.partition(expired.partition).is_some_and(Partition::is_line);
                let jobs =
                    filed.take_while(|is_filed| *is_filed || is_line).filter(|it| *it).count();
                tracing::debug!(queue, group = &*expired.group, jobs, "jobs have expired");
            }
        }
    }

    fn give_up(
        &mut self,
        round: &mut Round<'_>,
        exhausted: &Exhausted,
        message: Option<(Offset, DeadMessage)>,
    ) {
        let state = round.state;
        if let Some((offset, message)) = message
            && let Some((queue, view)) = live_queue_of(round, exhausted.partition)
            && round.engine.dead_letter_exhausted(state, &mut round.draft, exhausted, message)
            && !holds(state, exhausted.partition)
            && self.log_rate.may_log(round.now)
        {
            let partition =
                state.partition(exhausted.partition).map(|row| state.partition_name(row));
            let outcome = if view.files_dead_letters { "dead-lettered" } else { "dropped" };
            let group = &*exhausted.group;
            tracing::warn!(
                queue,
                partition,
                group,
                offset = offset.0,
                "message reached maxDeliveries and was {outcome}"
            );
        }
    }

    /// Logs a partition when it becomes stuck, and again each time its count of expired leases doubles.
    pub(super) fn log_if_stuck(&mut self, round: &mut Round<'_>, claim: &ClaimData) {
        if claim.attempt <= RetryState::STUCK_AFTER {
            return;
        }
        let expired_leases =
            round.engine.expired_leases_at((claim.partition, claim.group), claim.first);
        let is_due = expired_leases.is_multiple_of(RetryState::STUCK_AFTER)
            && (expired_leases / RetryState::STUCK_AFTER).is_power_of_two();
        if is_due && self.log_rate.may_log(round.now) {
            let (_, queue, group) = round.engine.names(claim.group);
            tracing::warn!(
                queue = &*queue,
                partition = &*claim.name,
                group = &*group,
                offset = claim.first.0,
                expired_leases,
                "partition is stuck: its leases expire without an ack. Check the consumer, raise leaseTime, or set maxDeliveries"
            );
        }
    }
}

fn live_queue_of<'s>(round: &Round<'s>, id: PartitionId) -> Option<(&'s str, QueueView)> {
    let tenant = round.state.queue_by_number(round.state.partition(id)?.queue)?.tenant;
    round.queue_of_partition(tenant, id)
}

fn holds(state: &State, id: PartitionId) -> bool {
    let queue = state.partition(id).and_then(|row| state.queue_by_number(row.queue));
    queue.is_some_and(|queue| queue.options.on_retries_exhausted == OnRetriesExhausted::Hold)
}
