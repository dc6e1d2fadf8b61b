//! What is pushed and taken in each step.

use std::collections::VecDeque;

use queen_model::OptionChanges;

use super::model::Model;
use super::node::{Aging, Item};
use super::{PERIOD_DAYS, STEPS_PER_DAY};
use crate::rng::Rng;

const DAY_S: i32 = 86_400;
/// The last steps of each day have no pushes.
const NIGHT_STEPS: u32 = 7;
/// The groups of `filtered`.
const FILTERS: [(&str, &str); 3] = [
    ("half", "partition in ('p0', 'p1', 'p2')"),
    ("some", "partition = 'p3' and transactionId !prefix 't-1'"),
    ("none", "headers.kind exists"),
];
/// The partitions of `devices`, and their groups.
const DEVICES: [&str; 6] = ["p0", "p1", "p2", "p3", "p4", "p5"];

/// How long a queue's messages live.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Life {
    /// Seconds.
    Age(i32),
    /// Seconds, once every group is done with them.
    Done(i32),
    /// For ever.
    Kept,
    /// For ever, but the queue is deleted every few days.
    Reborn(u32),
}

/// How a queue's partitions are named.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Names {
    Fixed,
    /// New ones each day.
    Daily,
    /// One for each message.
    Unique,
}

/// A queue.
pub(super) struct QueueSpec {
    pub(super) name: &'static str,
    pub(super) life: Life,
    /// Messages in a step.
    pub(super) messages: u32,
    /// Steps between two of them.
    pub(super) every: u32,
    pub(super) names: Names,
    pub(super) dedup_window_s: i32,
}

const fn queue(name: &'static str, life: Life, messages: u32, every: u32) -> QueueSpec {
    QueueSpec { name, life, messages, every, names: Names::Fixed, dedup_window_s: 600 }
}

/// All of them.
pub(super) const QUEUES: [QueueSpec; 13] = [
    queue("hour", Life::Age(3_600), 24, 1),
    queue("day", Life::Age(DAY_S), 16, 1),
    queue("week", Life::Age(7 * DAY_S), 16, 1),
    queue("done", Life::Done(3_600), 20, 1),
    queue("kept", Life::Kept, 2, 3),
    // Days of silence, then a burst.
    queue("idle", Life::Age(DAY_S), 200, STEPS_PER_DAY * PERIOD_DAYS),
    queue("reborn", Life::Reborn(5), 8, 1),
    QueueSpec { names: Names::Daily, ..queue("daily", Life::Age(DAY_S), 8, 1) },
    // One in a hundred is stuck for a period.
    QueueSpec { names: Names::Unique, ..queue("orders", Life::Done(3_600), 20, 1) },
    // One of its groups stops for half of each period.
    queue("stopped", Life::Done(3_600), 10, 1),
    QueueSpec { dedup_window_s: 3 * DAY_S, ..queue("retried", Life::Age(3_600), 10, 1) },
    // All of its groups have filters, and none of them matches two of its partitions.
    queue("filtered", Life::Done(3_600), 10, 1),
    // Each partition has a group of its own. One of them is offline for half of each period.
    queue("devices", Life::Done(3_600), 10, 1),
];

impl QueueSpec {
    pub(super) fn options(&self) -> OptionChanges {
        let base = OptionChanges::default()
            .retention_enabled(true)
            .dedup_window_seconds(self.dedup_window_s);
        match self.life {
            Life::Age(seconds) => base.retention_seconds(seconds),
            // As the node's default leaves a queue.
            Life::Done(seconds) if matches!(self.name, "orders" | "filtered" | "devices") => {
                base.retention_enabled(false).consumed_retention_seconds(seconds)
            }
            Life::Done(seconds) => base.completed_retention_seconds(seconds),
            Life::Kept | Life::Reborn(_) => base,
        }
    }
}

/// The traffic of one node.
pub(super) struct Traffic {
    rng: Rng,
    step: u32,
    numbers: u64,
    /// Messages of each step of the last day that the slow group has yet to take.
    owed: VecDeque<u32>,
    /// The paused partitions of `orders`, each with the step at which it is resumed.
    stuck: VecDeque<(u32, String)>,
}

impl Traffic {
    pub(super) fn new(rng: Rng) -> Self {
        Self { rng, step: 0, numbers: 0, owed: VecDeque::new(), stuck: VecDeque::new() }
    }

    pub(super) fn step(&mut self, node: &mut Aging, model: &mut Model) -> Result<(), String> {
        self.step += 1;
        if self.step == 1 {
            for (group, filter) in FILTERS {
                node.declare("filtered", group, filter)?;
            }
        }
        let day = self.step / STEPS_PER_DAY;
        let mut items = Vec::new();
        for spec in &QUEUES {
            if let Life::Reborn(days) = spec.life
                && self.step.is_multiple_of(days * STEPS_PER_DAY)
            {
                node.delete_queue(spec.name)?;
                model.delete(spec.name);
                node.configure(spec.name, spec.options())?;
            }
            if self.step.is_multiple_of(spec.every) && !self.is_night() {
                items.extend((0..spec.messages).map(|_| self.item(spec, day)));
            }
        }
        node.push(&items, model)?;
        for item in items.iter().filter(|item| item.queue == "orders") {
            if self.rng.below(100) == 0 {
                node.pause("orders", &item.partition, true)?;
                self.stuck
                    .push_back((self.step + PERIOD_DAYS * STEPS_PER_DAY, item.partition.clone()));
            }
        }
        while let Some((_, partition)) = self.stuck.pop_front_if(|(until, _)| *until <= self.step) {
            node.pause("orders", &partition, false)?;
        }
        self.take(node, model)
    }

    fn is_night(&self) -> bool {
        self.step % STEPS_PER_DAY >= STEPS_PER_DAY - NIGHT_STEPS
    }

    fn item(&mut self, spec: &QueueSpec, day: u32) -> Item {
        self.numbers += 1;
        let place = self.rng.below(6);
        let partition = match spec.names {
            Names::Fixed => format!("p{place}"),
            Names::Daily => format!("{day}-{place}"),
            Names::Unique => format!("order-{}", self.numbers),
        };
        let len = 100 + self.rng.below(900);
        Item {
            queue: spec.name,
            life: spec.life,
            partition,
            transaction_id: format!("t-{:x}", self.numbers),
            payload: self.rng.bytes(usize::try_from(len).unwrap_or(0)),
        }
    }

    /// One group takes everything at once; another one takes a day later what was pushed.
    fn take(&mut self, node: &mut Aging, model: &mut Model) -> Result<(), String> {
        for queue in ["hour", "day", "done", "daily", "orders", "stopped"] {
            node.take(queue, "fast", 1000, model)?;
        }
        node.take("orders", "second", 1000, model)?;
        for (group, _) in FILTERS {
            node.take("filtered", group, 1000, model)?;
        }
        model.all_taken("filtered", node.now());
        let is_first_half = self.step / STEPS_PER_DAY % PERIOD_DAYS < PERIOD_DAYS / 2;
        for device in DEVICES.into_iter().skip(usize::from(!is_first_half)) {
            node.take_own("devices", device, model)?;
        }
        if is_first_half {
            node.take("stopped", "second", 1000, model)?;
        }
        // The slow group is registered from the first step on, and takes nothing for a day.
        let pushed = QUEUES.iter().find(|spec| spec.name == "done").map_or(0, |spec| spec.messages);
        self.owed.push_back(if self.is_night() { 0 } else { pushed });
        let due = if self.owed.len() > STEPS_PER_DAY as usize {
            self.owed.pop_front().unwrap_or(0)
        } else {
            0
        };
        if self.step == 1 {
            node.take("done", "slow", 1, model)?;
            if let Some(first) = self.owed.front_mut() {
                *first -= 1;
            }
        }
        if due > 0 {
            node.take("done", "slow", due, model)?;
        }
        Ok(())
    }
}
