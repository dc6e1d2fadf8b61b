//! A producer and a consumer of a compacted queue, which the leader's retention job compacts.
//!
//! - K1: on every node and at any time, the messages that remain give each key the value that all messages give it.
//! - K2: a node's log has every message that remains, with the same payload as the other nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use queen_broker::api::PushStatus;
use queen_qlog::ReadLimit;
use queen_record::ids::{Offset, Tenant};
use tokio::time::sleep;

use super::{Client, ack_items};
use crate::cluster::node::LiveNode;
use crate::compaction::{self, QUEUE};
use crate::oracle::messages_of;

const GROUP: &str = "restorers";

/// The payload of every offset that any node has had.
type Ledger = BTreeMap<u64, Vec<u8>>;

impl Client {
    /// Works until the run ends.
    pub(crate) async fn compact(mut self) {
        let mut ledger = Ledger::new();
        let mut is_configured = false;
        while !self.world.is_over() {
            sleep(Duration::from_millis(20 + self.rng.below(200))).await;
            if !is_configured {
                is_configured = self.configure(QUEUE, compaction::options()).await;
                continue;
            }
            match self.rng.below(6) {
                0 => self.push_keyed(&mut ledger).await,
                1 => self.read_keyed().await,
                _ => {}
            }
            if let Some(node) = self.world.any() {
                self.check_compacted(&node, &mut ledger);
            }
            if let Some(leader) = self.world.leader() {
                self.check_compacted(&leader, &mut ledger);
            }
        }
    }

    async fn push_keyed(&mut self, ledger: &mut Ledger) {
        let item = |_| {
            self.made += 1;
            ("lane".to_owned(), format!("change {}", self.made), compaction::record(&mut self.rng))
        };
        let items: Vec<_> = (0..4).map(item).collect();
        // The ledger needs each message before it is removed.
        let answers = self.send_push(QUEUE, &items).await.unwrap_or_default();
        for (answer, (.., payload)) in answers.into_iter().zip(items) {
            if let PushStatus::Queued(offset) = answer.status {
                ledger.entry(offset.0).or_insert(payload);
            }
        }
    }

    /// Leaves some leases to expire.
    async fn read_keyed(&mut self) {
        let Some((claims, _)) = self.pop_from(QUEUE, GROUP).await else { return };
        for held in claims {
            if self.rng.below(4) > 0 {
                self.ack(GROUP, ack_items(&held, usize::MAX)).await;
            }
        }
    }

    /// Adds a node's messages to the ledger, and checks the rules.
    fn check_compacted(&self, node: &LiveNode, ledger: &mut Ledger) {
        let state = node.state.read();
        let Some(queue) = state.queue(Tenant::DEFAULT, QUEUE) else { return };
        let Some(id) = queue.partitions().next() else { return };
        let end = state.partition(id).map_or(0, |row| row.next_offset().0);
        let all = ReadLimit { messages: u32::MAX, bytes: u64::MAX };
        let log = node.qlog.log_of(queue.route, Some(id));
        let Ok(records) = node.qlog.read_sparse(log, id, Offset(0), all) else { return };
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
        if (0..end).any(|offset| state.removals().is_gap(id, Offset(offset))) {
            self.judge().count("compactions");
        }
        let messages =
            ledger.range(..end).map(|(at, it)| (&**it, state.removals().is_gap(id, Offset(*at))));
        // A client that starts on an old log cannot know the messages that are gone.
        let is_known = ledger.range(..end).count() as u64 == end;
        self.require(
            !is_known || compaction::keeps_values(messages),
            "K1 compaction changed a value",
            &name,
        );
    }
}
