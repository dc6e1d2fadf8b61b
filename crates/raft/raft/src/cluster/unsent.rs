//! Gives the lead away when another member or a client needs what this one cannot read: the bytes are damaged, or the disk
//! refuses. A voter that has them serves them from its own directory.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use openraft::entry::RaftEntry;
use queen_model::Entry;
use queen_record::ids::{EntryIndex, Micros, PartitionId};
use tokio::time::Instant;

use super::member::{Cluster, View};
use super::runtime::Stopped;
use super::store::Shared;
use super::timing::Timing;
use super::types::{Command, LogEntry, LogId, Payload, Raft};

/// Where two members cannot read the same, the lead would go to and fro: each gives it away once in this time.
const REST: Duration = Duration::from_mins(10);

/// The same for what clients ask for: they ask the next leader at once, and wait while the lead passes.
const PASSED_REST: Duration = Duration::from_secs(30);
/// How long the next leader has to take over, and how often that is looked at.
const PASSED_WITHIN: Duration = Duration::from_secs(2);
const PASSED_LOOK: Duration = Duration::from_millis(10);

/// What a member cannot give another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unsent {
    /// An entry of its log.
    Entry(EntryIndex),
    /// A copy of its directory.
    Copy,
}

impl fmt::Display for Unsent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Entry(index) => write!(f, "entry {index}"),
            Self::Copy => f.write_str("a copy of the directory"),
        }
    }
}

/// The time of a placeholder. Planned entries have positive times.
const PLACEHOLDER_TIME: Micros = Micros(i64::MIN);

/// Stands in for an unreadable entry between the log reader and the replication stream, which removes it.
pub(crate) fn placeholder(id: LogId) -> LogEntry {
    let entry = Entry {
        now: PLACEHOLDER_TIME,
        pid_base: PartitionId(0),
        kv_version_base: 0,
        commands: Vec::new(),
        effects: Vec::new(),
    };
    LogEntry::new(id, Payload::Normal(Command(Arc::new(entry))))
}

pub(crate) fn is_placeholder(entry: &LogEntry) -> bool {
    matches!(&entry.payload, Payload::Normal(command) if command.0.now == PLACEHOLDER_TIME)
}

pub(crate) struct Giver {
    pub(crate) node: u64,
    pub(crate) raft: Raft,
    pub(crate) store: Arc<Shared>,
    pub(crate) timing: Timing,
}

/// What was missing lately: since when, and in which term the lead was given away for it.
#[derive(Default)]
struct Given(BTreeMap<Unsent, (Instant, Option<u64>)>);

/// What is to be done about something that is missing.
#[derive(Debug, PartialEq, Eq)]
enum Answer {
    /// Entries before it are on their way, and would be lost with the lead.
    Wait,
    Give,
    /// It came back from a member that could not read it either.
    Keep,
}

impl Given {
    fn answer(&mut self, what: Unsent, term: u64) -> Answer {
        self.0.retain(|_, (at, _)| at.elapsed() < REST);
        let is_new = !self.0.contains_key(&what);
        let (_, given) = self.0.entry(what).or_insert_with(|| (Instant::now(), None));
        if is_new && what != Unsent::Copy {
            return Answer::Wait;
        }
        if *given.get_or_insert(term) == term { Answer::Give } else { Answer::Keep }
    }
}

impl Giver {
    /// Gives the lead away when it has to, until the node stops.
    pub(crate) async fn run(self, stopped: Stopped) {
        let mut unsent = self.store.unsent.subscribe();
        let (mut given, mut told) = (Given::default(), None);
        loop {
            tokio::select! {
                biased;
                () = stopped.wait() => return,
                changed = unsent.changed() => if changed.is_err() { return },
            }
            let Some(what) = *unsent.borrow_and_update() else { continue };
            let view = View::of(self.node, &self.raft, &self.store);
            if !view.is_leader {
                continue;
            }
            let next = match given.answer(what, view.term) {
                Answer::Wait => continue,
                Answer::Give => match what {
                    Unsent::Entry(index) => view.successor(index, self.timing, &self.store),
                    Unsent::Copy => view.successor(EntryIndex(0), self.timing, &self.store),
                },
                Answer::Keep => None,
            };
            if told.replace((what, next)) != Some((what, next)) {
                tell(what, next);
            }
            if let Some(next) = next {
                // A library that has ended leads nobody.
                drop(self.raft.trigger().transfer_leader(next).await);
            }
        }
    }
}

impl Cluster {
    /// Gives the lead to another voter, because a client needs what cannot be read here. Completes once this member does not
    /// lead, or with `false` when it goes on leading: no other voter answers, or the lead has just come back.
    pub async fn pass_on(&self) -> bool {
        // Whoever comes meanwhile waits for the same.
        let mut last = self.passed_on.lock().await;
        let view = self.view();
        if !view.is_leader {
            return true;
        }
        if last.is_some_and(|at| at.elapsed() < PASSED_REST) {
            return false;
        }
        let Some(next) = view.successor(EntryIndex(0), self.caller.timing, &self.caller.store)
        else {
            return false;
        };
        *last = Some(Instant::now());
        tracing::warn!(
            "data requested by a client is unreadable on this node: transferring leadership to node {next}, which \
             may have an intact copy"
        );
        // A library that has ended leads nobody.
        drop(self.raft.trigger().transfer_leader(next).await);
        let passed = async {
            while self.view().is_leader {
                tokio::time::sleep(PASSED_LOOK).await;
            }
        };
        tokio::time::timeout(PASSED_WITHIN, passed).await.is_ok()
    }
}

fn tell(what: Unsent, next: Option<u64>) {
    if let Some(next) = next {
        tracing::error!(
            "another node needs {what}, which is unreadable on this node: transferring leadership to node {next} to send it"
        );
    } else {
        tracing::error!(
            "another node needs {what}, which is unreadable on this node, and no reachable voter has an intact \
             copy: that node cannot catch up until one does"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_lead_goes_once_for_each_thing_and_not_before_the_rest_is_sent() {
        let mut given = Given::default();
        let entry = |index| Unsent::Entry(EntryIndex(index));
        assert_eq!(given.answer(entry(5), 1), Answer::Wait);
        assert_eq!(given.answer(entry(5), 1), Answer::Give);
        // Nobody took it.
        assert_eq!(given.answer(entry(5), 1), Answer::Give);
        // Whoever took it could not read another one.
        assert_eq!(given.answer(entry(9), 3), Answer::Wait);
        assert_eq!(given.answer(entry(9), 3), Answer::Give);
        // Nor the same one.
        assert_eq!(given.answer(entry(5), 5), Answer::Keep);
        assert_eq!(given.answer(Unsent::Copy, 5), Answer::Give);
        tokio::time::advance(REST).await;
        assert_eq!(given.answer(entry(5), 5), Answer::Wait);
        assert_eq!(given.answer(entry(5), 5), Answer::Give);
    }
}
