//! Acks that wait for another request's entry, so that they cost no sync of their own.
//!
//! A rider is an ack with the pop that follows it. It is not planned while it waits, so nothing
//! depends on it, and its response follows its entry like any other (C1).

use std::collections::VecDeque;

use queen_api::{AckStatus, Acks, PopRequest, PopTarget};
use queen_cycle_core::Round;
use queen_record::ids::Micros;

use super::Command;

/// The longest wait.
const WAIT_US: i64 = 5000;
/// So many acks share the cost of a sync well enough.
const ACKS_MAX: usize = 64;
/// The wait must not be the reason why a lease expires.
const LEASE_LEFT_S: i64 = 1;

struct Rider {
    since: Micros,
    ack: Command,
    pop: Command,
}

/// The riders that wait, oldest first.
#[derive(Default)]
pub(super) struct Riders {
    waiting: Vec<Rider>,
    acks: usize,
}

impl Riders {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn next_due(&self) -> Option<Micros> {
        self.waiting.first().map(|first| Micros(first.since.0 + WAIT_US))
    }

    /// Keeps `command` and the first of `rest` if they are a rider. Otherwise returns `command`.
    pub(super) fn admit(
        &mut self,
        round: &mut Round<'_>,
        command: Command,
        rest: &mut VecDeque<Command>,
    ) -> Option<Command> {
        if let (Command::Ack(acks, _), Some(Command::Pop(_, pop, _))) = (&command, rest.front())
            && pop.may_wait
            && self.acks + acks.items.len() <= ACKS_MAX
            && !makes_entry(round)
            && delays_nothing(round, acks, pop)
            && let Some(pop) = rest.pop_front()
        {
            self.acks += acks.items.len();
            self.waiting.push(Rider { since: round.now, ack: command, pop });
            return None;
        }
        Some(command)
    }

    /// Whether the riders must join this plan.
    pub(super) fn are_due(&self, round: &Round<'_>) -> bool {
        self.waiting.first().is_some_and(|first| {
            !(0..WAIT_US).contains(&(round.now.0 - first.since.0)) || makes_entry(round)
        })
    }

    /// Takes the commands of all riders. Their wait does not count as time of their jobs.
    pub(super) fn take(&mut self, now: Micros) -> impl Iterator<Item = Command> + use<> {
        std::mem::take(self).waiting.into_iter().flat_map(move |Rider { since, mut ack, pop }| {
            if let Command::Ack(acks, _) = &mut ack {
                let waited_us = u32::try_from(now.0 - since.0).unwrap_or(0);
                for item in &mut acks.items {
                    item.waited_us = item.waited_us.saturating_add(waited_us);
                }
            }
            [ack, pop]
        })
    }
}

fn makes_entry(round: &Round<'_>) -> bool {
    !round.draft.is_empty() || round.engine.has_rows_to_write()
}

/// Whether every ack completes a job, and no job would start earlier without the wait.
fn delays_nothing(round: &mut Round<'_>, acks: &Acks, pop: &PopRequest) -> bool {
    let state = round.state;

    let PopTarget::Queue(name) = &pop.target else { return false };
    let Some(queue) = state.queue(pop.tenant, name) else { return false };
    if (acks.tenant, &acks.group) != (pop.tenant, &pop.group) || queue.group(&pop.group).is_none() {
        return false;
    }
    let group = round.engine.group(pop.tenant, name, &pop.group);
    let until = round.now.plus_seconds(LEASE_LEFT_S);
    round.engine.load(state, round.overlay, group).ready == 0
        && round.engine.allows_spare_leases(state, group)
        && acks.items.iter().all(|item| {
            item.status == AckStatus::Completed
                && item.lease.is_some()
                && item.partition_id.is_some_and(|id| {
                    round.engine.holds_up_nothing(state, round.overlay, (id, group), until)
                })
        })
}
