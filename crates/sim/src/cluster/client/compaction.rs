//! A producer and a consumer of a compacted queue, and the leader's cleaner.
//!
//! - K1: on every node and at any time, the messages that remain give each key the value that all messages give it.
//! - K2: a node's log has every message that remains, with the same payload as the other nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use queen_broker::api::{Acks, QueueChange};
use queen_broker::cleanup::Task;
use queen_broker::cycle::{Command, PushCommand};
use queen_model::EXTENSION_VERSION;
use queen_qlog::ReadLimit;
use queen_record::ids::{Offset, Tenant};
use queen_state::State;
use tokio::time::sleep;

use super::{Client, LiveNode, ack_items, prepared};
use crate::compaction::{self, QUEUE};
use crate::oracle::messages_of;

const GROUP: &str = "restorers";

/// The payload of every offset that any node has had.
type Ledger = BTreeMap<u64, Vec<u8>>;

impl Client {
    /// Works until the run ends.
    pub(crate) async fn compact(mut self) {
        let (mut ledger, mut cleaner, mut is_configured) =
            (Ledger::new(), compaction::cleaner(), false);
        while !self.world.is_over() {
            sleep(Duration::from_millis(20 + self.rng.below(200))).await;
            if !is_configured {
                let request =
                    QueueChange::new(Tenant::DEFAULT, QUEUE.to_owned(), compaction::options());
                let command = |_: &LiveNode, reply| Ok(Command::ConfigureQueue(request, reply));
                is_configured = self.on_leader(State::catalogue) >= Some(EXTENSION_VERSION)
                    && self.call("a configure", command).await.is_some();
                continue;
            }
            match self.rng.below(6) {
                0 => self.push_keyed().await,
                1 => self.read_keyed().await,
                _ => {}
            }
            if let Some(node) = self.world.any() {
                self.check_compacted(&node, &mut ledger);
            }
            // The ledger must have each message before it can be removed.
            let leader = self.world.leader().filter(|it| self.check_compacted(it, &mut ledger));
            let Some(leader) = leader else { continue };
            let now = leader.state.read().last_now();
            let task = compaction::step(&mut cleaner, (&leader.state, &leader.qlog), now);
            drop(leader);
            let Ok(Some(Task::Compact(step))) = task else { continue };
            let removes = !step.removals.is_empty();
            match self.call("a compaction", |_, reply| Ok(Command::Compact(step, reply))).await {
                Some(result) => {
                    if removes && result.is_some() {
                        self.judge().count("compactions");
                    }
                    cleaner.compacted(result, now);
                }
                None => cleaner.reset(),
            }
        }
    }

    async fn push_keyed(&mut self) {
        let item = |_| {
            self.made += 1;
            ("lane".to_owned(), format!("change {}", self.made), compaction::record(&mut self.rng))
        };
        let items: Vec<_> = (0..4).map(item).collect();
        let command = |node: &LiveNode, reply| {
            Ok(Command::Push(PushCommand { parts: prepared(node, QUEUE, &items)?.parts, reply }))
        };
        self.call("a push", command).await;
    }

    /// Leaves some leases to expire.
    async fn read_keyed(&mut self) {
        let Some((claims, _)) = self.pop_from(QUEUE, GROUP).await else { return };
        for held in claims {
            if self.rng.below(4) > 0 {
                let items = ack_items(&held, held.messages.len());
                let acks = Acks::new(Tenant::DEFAULT, GROUP.to_owned(), items);
                self.call("an ack", |_, reply| Ok(Command::Acknowledge(acks, reply))).await;
            }
        }
    }

    /// Adds a node's messages to the ledger, and checks the rules. Returns `false` if its disk cannot be read.
    fn check_compacted(&self, node: &LiveNode, ledger: &mut Ledger) -> bool {
        let state = node.state.read();
        let Some(queue) = state.queue(Tenant::DEFAULT, QUEUE) else { return true };
        let Some(id) = queue.partitions().next() else { return true };
        let end = state.partition(id).map_or(0, |row| row.next_offset().0);
        let all = ReadLimit { messages: u32::MAX, bytes: u64::MAX };
        let log = node.qlog.log_of(queue.route, Some(id));
        let Ok(records) = node.qlog.read_sparse(log, id, Offset(0), all) else { return false };
        let found: BTreeMap<_, _> = messages_of(&records).into_iter().flatten().collect();
        let name = format!("node {}", node.node);
        for offset in 0..end {
            let is_sound = match found.get(&offset) {
                Some(it) => {
                    *ledger.entry(offset).or_insert_with(|| it.payload.clone()) == it.payload
                }
                None => state.is_released(id, Offset(offset)),
            };
            self.require(is_sound, "K2 a message is missing or differs", &name);
        }
        if (0..end).any(|offset| !found.contains_key(&offset)) {
            self.judge().count("compacted logs read");
        }
        let messages = ledger.range(..end).map(|(at, it)| (&**it, state.is_gap(id, Offset(*at))));
        // A client that starts on an old log cannot know the messages that are gone.
        let is_known = ledger.range(..end).count() as u64 == end;
        self.require(
            !is_known || compaction::keeps_values(messages),
            "K1 compaction changed a value",
            &name,
        );
        true
    }
}
