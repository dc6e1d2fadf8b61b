//! A walk, in rounds, over the partitions of the queues that have an option set.

use queen_model::{CleanupOptions, SINK_HOLD_MAX_SECONDS_DEFAULT};
use queen_record::ids::{Micros, PartitionId};
use queen_state::{Partition, Queue, QueueNumber, State};

/// Partitions that are examined under one hold of the state's lock.
const ROWS_PER_HOLD: usize = 256;

pub(super) struct Walk {
    pub(super) interval_us: i64,
    round_began: Micros,
    /// The queues that remain in this round. The last one is being walked.
    queues: Vec<QueueNumber>,
    next: PartitionId,
    /// Partitions that are visited again in this round.
    again: Vec<PartitionId>,
}

impl Walk {
    pub(super) fn new(interval_us: i64) -> Self {
        let (queues, again) = Default::default();
        Self { interval_us, round_began: Micros(i64::MIN), queues, next: PartitionId(0), again }
    }

    pub(super) fn reset(&mut self) {
        *self = Self::new(self.interval_us);
    }

    /// The walk would otherwise pause for as long as the clock has stepped back.
    pub(super) fn follow_clock(&mut self, now: Micros) {
        self.round_began = self.round_began.min(now);
    }

    pub(super) fn is_between_rounds(&self) -> bool {
        self.queues.is_empty() && self.again.is_empty()
    }

    pub(super) fn next_due(&self) -> Micros {
        let pause_us = if self.is_between_rounds() { self.interval_us } else { 0 };
        Micros(self.round_began.0.saturating_add(pause_us))
    }

    pub(super) fn visit_again(&mut self, id: PartitionId) {
        self.again.push(id);
    }

    /// Examines the next few partitions, and returns those that `is_due` selects, at most `max`.
    pub(super) fn next(
        &mut self,
        state: &State,
        (now, max): (Micros, usize),
        applies: fn(&CleanupOptions) -> bool,
        is_due: impl Fn(&Queue, PartitionId, &Partition) -> bool,
    ) -> Vec<PartitionId> {
        if self.is_between_rounds() && self.next_due() <= now {
            let queues =
                state.catalog().all_queues().filter(|queue| applies(&queue.options.cleanup));
            self.queues = queues.map(|queue| queue.number).collect();
            self.round_began = now;
        }
        let mut due = Vec::new();
        for _ in 0..ROWS_PER_HOLD {
            let Some(id) = (due.len() < max).then(|| self.advance(state)).flatten() else { break };
            if let Some(row) = state.partition(id)
                && let Some(queue) = state.queue_by_number(row.queue)
                && applies(&queue.options.cleanup)
                && is_due(queue, id, row)
            {
                due.push(id);
            }
        }
        due
    }

    fn advance(&mut self, state: &State) -> Option<PartitionId> {
        while let Some(number) = self.queues.last() {
            let queue = state.queue_by_number(*number);
            if let Some(id) = queue.and_then(|queue| queue.partitions_from(self.next).next()) {
                self.next = PartitionId(id.0 + 1);
                return Some(id);
            }
            self.queues.pop();
            self.next = PartitionId(0);
        }
        self.again.pop()
    }
}

/// The age below which `retentionSinkHold` keeps the messages of a queue; 0 without a hold.
pub(super) fn held_seconds(queue: &Queue) -> i64 {
    let options = &queue.options;
    match options.retention_sink_hold_max_seconds {
        _ if !options.retention_enabled || options.retention_sink_hold.is_empty() => 0,
        0 => SINK_HOLD_MAX_SECONDS_DEFAULT.into(),
        seconds => seconds.into(),
    }
}
