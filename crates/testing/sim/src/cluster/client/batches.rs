//! Batches that write some of a few keys and read the others, all or nothing.

use queen_broker::api::{KvOp, KvOutcome, KvRead, KvResult};
use queen_record::ids::Tenant;
use queen_sim_judge::Seen;
use queen_state::State;

use super::{Client, text};
use crate::client::keys;
use crate::history::NAMESPACE;

/// The keys.
const KEYS: [&str; 4] = ["batch a", "batch b", "batch c", "batch d"];

/// What a node holds of them.
pub(crate) fn batch_keys(state: &State) -> Vec<Seen> {
    let seen = |key: &str| {
        let row = state.kv(Tenant::DEFAULT, NAMESPACE, key);
        (key.to_owned(), row.map(|row| (text(row.value()), row.version())))
    };
    KEYS.into_iter().map(seen).collect()
}

impl Client {
    /// Writes and reads two to four keys at once until the run ends.
    pub(crate) async fn batch(mut self) {
        while !self.world.is_over() {
            self.pause().await;
            self.one_batch().await;
        }
    }

    async fn one_batch(&mut self) {
        let mut call = self.repeated();
        self.made += 1;
        let name = format!("{} of {}", self.made, self.number);
        let written = 1 + self.rng.below(3);
        let mut ops: Vec<KvOp> = Vec::new();
        let mut writes: Vec<String> = Vec::new();
        for (left, key) in (1..=KEYS.len() as u64).rev().zip(KEYS) {
            // As many of those that are left as are still to be written.
            if self.rng.below(left) < written - writes.len() as u64 {
                ops.push(keys::put(key, &name));
                writes.push(key.to_owned());
            } else if self.rng.below(4) > 0 {
                ops.push(keys::get(key));
            }
        }
        let now_us = self.world.watchers.trace.now_us();
        self.judge().batches(|batches| batches.begins(&name, writes, now_us));
        match self.repeat_keys("a batch", &mut call, 400, &ops).await {
            Some(KvOutcome::Done(results)) => self.answered(&name, &ops, &results),
            Some(KvOutcome::Refused(refused)) => {
                self.judge().violated(format!("J14 batch {name} is refused: {refused:?}"));
            }
            None => {}
        }
    }

    fn answered(&self, name: &str, ops: &[KvOp], results: &[KvResult]) {
        let (mut first, mut reads) = (u64::MAX, Vec::new());
        for (op, result) in ops.iter().zip(results) {
            match result {
                KvResult::Judged { done: Ok(()), version, .. } => first = first.min(*version),
                KvResult::Got(found) => {
                    let read =
                        |row: &KvRead| (text(row.value.as_deref().unwrap_or(b"")), row.version);
                    reads.push((op.key().to_owned(), found.as_ref().map(read)));
                }
                other => self.judge().violated(format!("J14 batch {name} was answered {other:?}")),
            }
        }
        let now_us = self.world.watchers.trace.now_us();
        self.judge().batches(|batches| batches.answered(name, first, reads, now_us));
        self.judge().count("batches of keys");
    }
}
