//! A worker in a filtered group. The group is created after the first pushes, so it needs a scan, and its filter changes once.
//!
//! - S1: it receives only messages that match the filter of their time.
//! - S2: a batch is a run of the partition's matches, and no match before it is outstanding.
//! - S3: in the end it has received every confirmed match, and its lag is 0.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use queen_broker::api::prelude::*;
use queen_broker::api::{AckStatus, Filter, FilterChange, FilterLimits, Subscribe, WantedFilter};
use queen_record::ids::Tenant;
use queen_state::State;
use tokio::time::{Instant, sleep};

use super::control::DRAIN_WITHIN;
use super::{CALL_MAX, Client, ack_items, held_of, leased_pop};

const QUEUE: &str = "filtered";
const GROUP: &str = "pickers";
/// The messages that are pushed before the group exists, before its filter changes, and in all.
const HISTORY: u64 = 24;
const CHANGE_AT: u64 = 96;
const MESSAGES: u64 = 192;

/// The payload is `n % 4`.
fn filter(is_changed: bool) -> WantedFilter {
    let source = if is_changed { "data in (1, 2)" } else { "data < 1" };
    let filter = Filter::parse(source, FilterLimits::default());
    WantedFilter::new(filter.unwrap_or_else(|error| unreachable!("{source}: {error}")))
}

#[derive(Default)]
struct Ledger {
    pushed: u64,
    has_group: bool,
    is_changed: bool,
    /// For each message: its partition, and whether it matches.
    sent: BTreeMap<u64, (String, bool)>,
    /// The confirmed matches that have not been received.
    owed: BTreeSet<u64>,
    /// The messages of a push that was not confirmed. They may be stored later, also after the change.
    uncertain: BTreeSet<u64>,
}

impl Client {
    /// Works until the run has ended and the group has no lag.
    pub(crate) async fn consume_filtered(mut self) {
        let (mut ledger, mut ended) = (Ledger::default(), None);
        loop {
            sleep(Duration::from_millis(50 + self.rng.below(200))).await;
            if self.world.is_over() {
                if !ledger.has_group || ledger.owed.is_empty() && self.on_leader(lag) == Some(0) {
                    return;
                }
                let waited = ended.get_or_insert_with(Instant::now).elapsed();
                if waited > DRAIN_WITHIN + self.world.clocks_apart() {
                    let owed = &ledger.owed;
                    return self.judge().violated(format!("S3 the filtered group lacks {owed:?}"));
                }
            } else if ledger.pushed >= CHANGE_AT && ledger.has_group && !ledger.is_changed {
                ledger.is_changed = self.change_filter().await;
                // Nothing is pushed, and no pop names a filter, while it is unknown which one the group has.
                continue;
            } else if ledger.pushed < MESSAGES && self.rng.below(3) == 0 {
                self.push_numbers(&mut ledger).await;
            }
            let has_queue = |state: &State| state.queue(Tenant::DEFAULT, QUEUE).is_some();
            if ledger.pushed >= HISTORY && self.on_leader(has_queue) == Some(true) {
                self.take_matches(&mut ledger).await;
            }
        }
    }

    async fn change_filter(&self) -> bool {
        let change = FilterChange::new(Tenant::DEFAULT, QUEUE.into(), GROUP.into(), filter(true));
        let is_new = self
            .call("a change of filter", |api| async move { api.set_filter(change, CALL_MAX).await })
            .await;
        self.require(is_new != Some(true), "S3 a filter was lost", GROUP);
        is_new.is_some()
    }

    async fn push_numbers(&mut self, ledger: &mut Ledger) {
        let (mut items, numbers) = (Vec::new(), ledger.pushed..ledger.pushed + 12);
        for n in numbers.clone() {
            let lane = self.rng.below(3).to_string();
            let matches = if ledger.is_changed { matches!(n % 4, 1 | 2) } else { n % 4 == 0 };
            ledger.sent.insert(n, (lane.clone(), matches));
            items.push((lane, format!("pick {n}"), (n % 4).to_string().into_bytes()));
        }
        ledger.pushed = numbers.end;
        if self.push_once(QUEUE, &items).await {
            ledger.owed.extend(numbers.filter(|n| ledger.sent.get(n).is_some_and(|it| it.1)));
        } else {
            ledger.uncertain.extend(numbers);
        }
    }

    async fn take_matches(&mut self, ledger: &mut Ledger) {
        let mut request = leased_pop(QUEUE, GROUP, 3, 2);
        request.subscribe = Subscribe::All;
        request.group_filter = (!ledger.has_group).then(|| filter(false));
        let Some(node) = self.leader().await else { return };
        let Some(consumed) = self.pop_on(&node, request).await else { return };
        ledger.has_group = true;
        for held in held_of(&consumed) {
            for (_, id) in &held.messages {
                let n = id.strip_prefix("pick ").and_then(|n| n.parse().ok()).unwrap_or(u64::MAX);
                if ledger.uncertain.contains(&n) {
                    self.require(n % 4 != 3, "S1 matches neither filter", id);
                    continue;
                }
                self.require(ledger.sent.get(&n).is_some_and(|it| it.1), "S1 does not match", id);
                let is_here = |it: &u64| ledger.sent.get(it).is_some_and(|it| it.0 == held.name);
                self.require(!ledger.owed.range(..n).any(is_here), "S2 skips a match", id);
                ledger.owed.remove(&n);
                self.judge().count("filter matches");
            }
            let count = held.messages.len() - usize::from(self.rng.below(4) == 0);
            let mut items = ack_items(&held, usize::MAX);
            items.iter_mut().skip(count).for_each(|item| item.status = AckStatus::Retry);
            self.ack(GROUP, items).await;
        }
    }
}

fn lag(state: &State) -> u64 {
    let queue = state.queue(Tenant::DEFAULT, QUEUE);
    let Some((queue, group)) = queue.and_then(|it| Some((it, it.group(GROUP)?))) else {
        return u64::MAX;
    };
    let pending = |id| {
        let done = state.cursor(id, group.number).map_or(-1, |cursor| cursor.committed);
        Some(state.group_backlog(GROUP, (id, state.partition(id)?), done, None).pending)
    };
    queue.partitions().filter_map(pending).sum()
}
