//! Retries in the cycle: reads and dead-letters messages that reached `maxDeliveries`, and logs stuck and held partitions.

use queen_lookup::{Known, Lookup, LookupError};
use queen_model::{OnRetriesExhausted, Preset, RetryState};
use queen_planner::consume::{AckQuestion, DeadMessage, Exhausted, FILED_FROM_AT_ONCE};
use queen_planner_ingest::draft::Draft;
use queen_planner_ingest::overlay::QueueView;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::State;

use super::{ClaimData, Context, Cycle, Table};

/// Log lines about single partitions in one second, at most.
const LINES_PER_SECOND: u32 = 10;

/// The node's settings.
#[derive(Clone, Copy, Default)]
struct Defaults {
    delay_ms: u32,
    preset: Preset,
    retention_s: i32,
    timeline: bool,
    raft_groups: usize,
    is_memory_short: bool,
    fill_step: Option<usize>,
}

#[derive(Default)]
pub(super) struct Retries {
    defaults: Defaults,
    /// Exhausted messages that are being read, by ticket.
    reading: Table<u64, Exhausted>,
}

/// The current second, and the lines logged in it.
#[derive(Default)]
pub(super) struct LogRate {
    logged: (i64, u32),
}

impl LogRate {
    fn may_log(&mut self, now: Micros) -> bool {
        let second = now.0 / 1_000_000;
        self.logged = (second, if self.logged.0 == second { self.logged.1 + 1 } else { 1 });
        self.logged.1 <= LINES_PER_SECOND
    }
}

impl Cycle {
    /// Sets the retry delay of queues that have none of their own.
    pub fn set_default_retry_delay(&mut self, delay_ms: u32) {
        self.retries.defaults.delay_ms = delay_ms;
    }

    /// Sets the number of Raft groups that share this node's memory.
    pub fn set_raft_groups(&mut self, count: usize) {
        self.retries.defaults.raft_groups = count;
    }

    /// While memory is short, schedulers take no more keys than they need to serve their groups.
    pub fn set_memory_short(&mut self, is_short: bool) {
        self.retries.defaults.is_memory_short = is_short;
    }

    /// For tests: lets so few partitions of limited groups join their keys in one plan.
    pub fn set_fill_step(&mut self, partitions: Option<usize>) {
        self.retries.defaults.fill_step = partitions;
    }

    /// Sets the preset of queues that are created from now on.
    pub fn set_default_preset(&mut self, preset: Preset) {
        self.retries.defaults.preset = preset;
    }

    /// Sets `timeline` for new queues.
    pub fn set_default_timeline(&mut self, is_on: bool) {
        self.retries.defaults.timeline = is_on;
    }

    /// Sets `consumedRetentionSeconds` for new queues.
    pub fn set_default_retention(&mut self, seconds: i32) {
        self.retries.defaults.retention_s = seconds;
    }
}

impl Retries {
    pub(super) fn after_role_change(&self) -> Self {
        Self { defaults: self.defaults, ..Self::default() }
    }

    pub(super) fn take(&mut self, ticket: u64) -> Option<Exhausted> {
        self.reading.remove(&ticket)
    }

    /// Passes the node's settings on to this plan.
    pub(super) fn apply_defaults(&self, cx: &mut Context) {
        let Defaults { delay_ms, preset, retention_s, timeline, raft_groups, .. } = self.defaults;
        cx.engine.set_memory_short(self.defaults.is_memory_short);
        cx.engine.set_fill_step(self.defaults.fill_step);
        cx.engine.set_raft_groups(raft_groups);
        cx.engine.set_default_retry_delay_ms(delay_ms);
        cx.overlay.set_default_timeline(timeline);
        cx.overlay.set_default_retention(retention_s);
        cx.overlay.set_default_preset(preset);
    }

    /// Starts to read exhausted messages.
    pub(super) fn read_exhausted(&mut self, cx: &mut Context, state: &State) {
        while self.reading.len() < FILED_FROM_AT_ONCE
            && let Some(exhausted) = cx.engine.take_exhausted()
        {
            let Exhausted { partition, offset, .. } = exhausted;
            let Some((_, view)) = live_queue_of(cx, state, partition) else { continue };
            let is_readable = state
                .partition(partition)
                .is_some_and(|row| (row.log_start()..row.next_offset()).contains(&offset));
            if is_readable {
                let ticket = cx.lookups.ticket();
                let question = AckQuestion::Messages { route: view.route, offsets: vec![offset] };
                cx.lookups.push(Lookup::Ack {
                    ack: (ticket, 0),
                    of: Known::of(state, partition),
                    question,
                });
                self.reading.insert(ticket, exhausted);
            }
        }
    }
}

pub(super) fn log_held(cx: &mut Context, state: &State, now: Micros) {
    for ((partition, group), offset) in cx.engine.take_newly_held() {
        if cx.log_rate.may_log(now) {
            let (_, queue, group) = cx.engine.names(group);
            tracing::warn!(
                queue = &*queue,
                partition = state.partition(partition).map(|row| state.partition_name(row)),
                group = &*group,
                offset = offset.0,
                "partition is held: a message has run out of retries. See its error with queen lag, then use queen unblock"
            );
        }
    }
}

/// An exhausted message was read. After a failure, the next pop of its partition tries again.
pub(super) fn exhausted_read(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    exhausted: &Exhausted,
    messages: Result<Vec<(Offset, DeadMessage)>, LookupError>,
) {
    let message = match messages {
        Ok(mut messages) => messages.pop(),
        Err(error) => {
            cx.lookups.failed(&error);
            None
        }
    };
    if let Some((offset, message)) = message
        && let Some((queue, view)) = live_queue_of(cx, state, exhausted.partition)
        && cx.engine.dead_letter_exhausted(state, draft, exhausted, message)
        && !holds(state, exhausted.partition)
        && cx.log_rate.may_log(draft.now())
    {
        let partition = state.partition(exhausted.partition).map(|row| state.partition_name(row));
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
pub(super) fn log_if_stuck(cx: &mut Context, claim: &ClaimData, now: Micros) {
    if claim.attempt <= RetryState::STUCK_AFTER {
        return;
    }
    let expired_leases = cx.engine.expired_leases_at((claim.partition, claim.group), claim.first);
    let is_due = expired_leases.is_multiple_of(RetryState::STUCK_AFTER)
        && (expired_leases / RetryState::STUCK_AFTER).is_power_of_two();
    if is_due && cx.log_rate.may_log(now) {
        let (_, queue, group) = cx.engine.names(claim.group);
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

fn live_queue_of<'s>(
    cx: &Context,
    state: &'s State,
    id: PartitionId,
) -> Option<(&'s str, QueueView)> {
    let tenant = state.queue_by_number(state.partition(id)?.queue)?.tenant;
    cx.queue_of_partition(state, tenant, id)
}

fn holds(state: &State, id: PartitionId) -> bool {
    let queue = state.partition(id).and_then(|row| state.queue_by_number(row.queue));
    queue.is_some_and(|queue| queue.options.on_retries_exhausted == OnRetriesExhausted::Hold)
}
