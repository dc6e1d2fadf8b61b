//! Checks that a standby always holds a prefix of its source.
//!
//! Entry times rise strictly and a copy keeps its time, so a time identifies an entry in both clusters.
//! - J19: each entry that a standby node applies was applied by the source, and after the same previous entry.
//! - J20: after the same entry, the rows of both clusters are equal. The row of counters is excluded, because it has log positions.
//! - J21 (in `linked.rs`): once the faults end, switchovers, promotions and seeds complete, and the standby catches up.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use queen_broker::machine::Observer;
use queen_model::{Effect, Entry, LinkEffect};
use queen_qlog::Damage;
use queen_record::ids::Micros;
use queen_sim_judge::Judge;
use queen_state::{Keyspace, State};
use xxhash_rust::xxh3::xxh3_64;

use crate::history::Digest;

/// Rows are compared after one entry in this many.
const COMPARE_EVERY: u64 = 16;

/// What the nodes of both clusters have applied. Clones share it.
#[derive(Clone)]
pub(crate) struct History {
    judge: Judge,
    inner: Arc<Mutex<Inner>>,
}

#[derive(Default)]
struct Inner {
    /// By the time of an entry and that of the previous one.
    entries: BTreeMap<(Micros, Micros), Applied>,
    digests: BTreeMap<Micros, (u64, Digest)>,
}

#[derive(Default)]
struct Applied {
    by_source: bool,
    /// A node of the standby.
    by_standby: Option<u64>,
}

impl History {
    pub(crate) fn new(judge: Judge) -> Self {
        Self { judge, inner: Arc::default() }
    }

    /// The observer of a node that starts from `state`.
    pub(crate) fn observer(&self, node: u64, state: &State) -> Arc<dyn Observer> {
        Arc::new(NodeHistory {
            history: self.clone(),
            node,
            previous: Mutex::new(state.last_now()),
        })
    }

    /// J20.
    pub(crate) fn compare(&self, node: u64, state: &State) {
        let (time, mut digest) = (state.last_now(), state.digest());
        for (sum, _) in
            digest.iter_mut().zip(Keyspace::ALL).filter(|(_, table)| *table == Keyspace::Meta)
        {
            *sum = 0;
        }
        let (first, known) = *self.inner.lock().digests.entry(time).or_insert((node, digest));
        if first / super::SECOND_CLUSTER != node / super::SECOND_CLUSTER {
            self.judge.count("copies compared");
        }
        let differs = |at: &usize| known.get(*at) != digest.get(*at);
        if let Some(table) = (0..digest.len()).find(differs).and_then(|at| Keyspace::ALL.get(at)) {
            self.judge.violated(format!(
                "J20 nodes {first} and {node} differ in {table:?} after the entry of {time}"
            ));
        }
    }

    /// The newest entry.
    pub(crate) fn last(&self) -> Option<(Micros, Micros)> {
        self.inner.lock().entries.keys().next_back().copied()
    }

    /// Whether a standby node has applied it.
    pub(crate) fn is_copied(&self, entry: (Micros, Micros)) -> bool {
        self.inner.lock().entries.get(&entry).is_some_and(|applied| applied.by_standby.is_some())
    }

    /// J19.
    pub(crate) fn check(&self) {
        for ((time, previous), applied) in &self.inner.lock().entries {
            if let Some(node) = applied.by_standby.filter(|_| !applied.by_source) {
                self.judge.violated(format!("J19 node {node} applied the entry of {time} after that of {previous}, and no source did"));
            }
        }
    }

    fn applied(&self, node: u64, (time, previous): (Micros, Micros), is_copy: bool) {
        let inner = &mut *self.inner.lock();
        let applied = inner.entries.entry((time, previous)).or_default();
        if is_copy { applied.by_standby = Some(node) } else { applied.by_source = true }
    }
}

struct NodeHistory {
    history: History,
    node: u64,
    previous: Mutex<Micros>,
}

impl Observer for NodeHistory {
    fn applied(&self, state: &State, entry: &Entry) {
        let previous = std::mem::replace(&mut *self.previous.lock(), entry.now);
        if !queen_state::begins_following(entry) {
            let is_copy = entry
                .effects
                .iter()
                .any(|it| matches!(it, Effect::Link(LinkEffect::Mirrored { .. })));
            self.history.applied(self.node, (entry.now, previous), is_copy);
        }
        if xxh3_64(&entry.now.0.to_le_bytes()).is_multiple_of(COMPARE_EVERY) {
            self.history.compare(self.node, state);
        }
    }

    fn state_unlocked(&self, _: &Entry) {}

    /// The node's core reports damage.
    fn damaged(&self, _: &Damage) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use queen_sim_env::trace::Trace;

    #[tokio::test(start_paused = true)]
    async fn a_skipped_repeated_or_foreign_entry_is_a_violation() {
        let violations = |copied: &[(i64, i64)]| {
            let history = History::new(Judge::new(Trace::new(false)));
            for (node, entries) in [(1, &[(1, 0), (2, 1), (3, 2)][..]), (101, copied)] {
                for (time, previous) in entries {
                    history.applied(node, (Micros(*time), Micros(*previous)), node > 1);
                }
            }
            history.check();
            history.judge.violations().len()
        };
        assert_eq!(violations(&[(1, 0), (2, 1)]), 0);
        assert_eq!(violations(&[(1, 0), (3, 1)]), 1);
        assert_eq!(violations(&[(1, 0), (1, 1)]), 1);
        assert_eq!(violations(&[(1, 0), (9, 1)]), 1);
    }
}
