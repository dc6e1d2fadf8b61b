//! Whether the members have one state: digests of the same entry, which all ask each other for.
//!
//! - G1: a member whose rows are not those of a majority stops: it neither serves nor leads any more.
//! - G2: where no majority has the same rows, everybody says so and nobody stops.
//! - G3: digests of builds that store rows differently are not compared.

pub use queen_cluster_types::{Compared, Digested};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use queen_record::ids::EntryIndex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::network::{Caller, Peer, kind};
use super::runtime::Stopped;
use super::types::Raft;
use super::wire::{Wire, WireError, u64_of};

/// How long a member waits for the answer to one question.
const ASK_MAX: Duration = Duration::from_secs(2);
const ASK_EVERY: Duration = Duration::from_millis(250);
/// How long others are asked: a large state takes time to be counted.
const ASK_FOR: Duration = Duration::from_mins(5);
/// Own digests that others may still ask for.
const KEPT: usize = 4;
/// Tables of a state at most.
const TABLES_MAX: u64 = 64;

impl Wire for Digested {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.index.0);
        out.put_u64_le(self.format);
        out.put_u64_le(self.tables.len() as u64);
        self.tables.iter().for_each(|table| out.put_u64_le(*table));
    }

    fn read(from: &mut Bytes) -> Result<Self, WireError> {
        let (index, format, count) = (EntryIndex(u64_of(from)?), u64_of(from)?, u64_of(from)?);
        if count > TABLES_MAX {
            return Err(WireError::Unknown { what: "a number of tables", found: count });
        }
        let tables = (0..count).map(|_| u64_of(from)).collect::<Result<_, _>>()?;
        Ok(Self { index, format, tables })
    }
}

/// Digests that this member has made, and what came of the last comparison.
pub(crate) struct Digests {
    own: Mutex<VecDeque<Digested>>,
    /// The newest of its own.
    made: watch::Sender<Option<Digested>>,
    pub(crate) compared: watch::Sender<Option<Compared>>,
}

impl Default for Digests {
    fn default() -> Self {
        Self {
            own: Mutex::default(),
            made: watch::Sender::new(None),
            compared: watch::Sender::new(None),
        }
    }
}

impl Digests {
    pub(crate) fn add(&self, digest: Digested) {
        let mut own = self.own.lock();
        own.push_back(digest.clone());
        if own.len() > KEPT {
            own.pop_front();
        }
        self.made.send_replace(Some(digest));
    }

    pub(crate) fn of(&self, index: EntryIndex) -> Option<Digested> {
        self.own.lock().iter().find(|digest| digest.index == index).cloned()
    }
}

/// Compares each digest of this member with those of the others.
pub(crate) struct Comparer {
    pub(crate) node: u64,
    pub(crate) raft: Raft,
    pub(crate) caller: Caller,
    pub(crate) digests: Arc<Digests>,
    /// Told when this member's state is wrong.
    pub(crate) failed: Arc<dyn Fn(crate::Fatal) + Send + Sync>,
}

impl Comparer {
    /// Runs until the node stops.
    pub(crate) async fn run(self, stopped: Stopped) {
        tokio::select! {
            biased;
            () = stopped.wait() => {}
            () = self.compare_all() => {}
        }
    }

    async fn compare_all(&self) {
        let mut made = self.digests.made.subscribe();
        while made.changed().await.is_ok() {
            let own = made.borrow_and_update().clone();
            if let Some(own) = own
                && let Some(reason) = self.compare(&own, &made).await
            {
                (self.failed)(reason.into());
                return;
            }
        }
    }

    /// Asks the others until all have answered, a newer digest is there, or it takes too long; why this member must stop, if
    /// it must.
    async fn compare(
        &self,
        own: &Digested,
        made: &watch::Receiver<Option<Digested>>,
    ) -> Option<String> {
        let (mut compared, mut others) = self.begin(own);
        let until = Instant::now() + ASK_FOR;
        loop {
            let mut silent = Vec::new();
            for (id, mut peer) in others {
                let asked = |out: &mut Vec<u8>| out.put_u64_le(own.index.0);
                match peer.call::<Option<Digested>>(kind::DIGEST, asked, ASK_MAX).await {
                    Ok(Some(found)) => drop(compared.members.insert(id, Some(found))),
                    Ok(None) | Err(_) => silent.push((id, peer)),
                }
            }
            others = silent;
            self.digests.compared.send_replace(Some(compared.clone()));
            if let Some(right) = compared.majority_against(own) {
                return Some(format!(
                    "the state of this node has diverged: after entry {} it differs from nodes {right:?}. It has \
                     stopped serving: replace it, see docs/cluster-membership.md",
                    own.index
                ));
            }
            let is_over = others.is_empty() || Instant::now() >= until;
            if is_over || made.has_changed().unwrap_or(true) {
                if !compared.agree() {
                    tracing::error!(
                        index = own.index.0,
                        "the members have different states, and no majority agrees: {:?}",
                        compared.members
                    );
                }
                return None;
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    fn begin(&self, own: &Digested) -> (Compared, Vec<(u64, Peer)>) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let (mut members, mut others) = (BTreeMap::new(), Vec::new());
        for (id, member) in membership.nodes() {
            members.insert(*id, (*id == self.node).then(|| own.clone()));
            if *id != self.node {
                others.push((*id, Peer::new(self.caller.clone(), *id, member.raft.clone())));
            }
        }
        let voters = membership.voter_ids().collect();
        (Compared { index: own.index, members, voters }, others)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[expect(clippy::unnecessary_wraps, reason = "as members answer it")]
    fn digest(format: u64, rows: u64) -> Option<Digested> {
        Some(Digested { index: EntryIndex(7), format, tables: vec![1, rows] })
    }

    fn compared(found: &[Option<Digested>]) -> Compared {
        Compared {
            index: EntryIndex(7),
            members: (1..).zip(found.iter().cloned()).collect(),
            voters: BTreeSet::from([1, 2, 3]),
        }
    }

    #[test]
    fn who_is_alone_with_its_rows_stops() {
        let against = |found: &[Option<Digested>]| {
            let own = found.first().cloned().flatten().unwrap_or_else(|| unreachable!());
            compared(found).majority_against(&own)
        };
        assert_eq!(against(&[digest(1, 1), digest(1, 2), digest(1, 2)]), Some(vec![2, 3]));
        assert_eq!(against(&[digest(1, 2), digest(1, 1), digest(1, 2)]), None);
        // No majority says so: one is silent, all differ, or one is no voter.
        assert_eq!(against(&[digest(1, 1), digest(1, 2), None]), None);
        assert_eq!(against(&[digest(1, 1), digest(1, 2), digest(1, 3)]), None);
        assert_eq!(against(&[digest(1, 1), digest(1, 2), None, digest(1, 2)]), None);
        // Another build stores its rows differently.
        assert_eq!(against(&[digest(1, 1), digest(2, 2), digest(2, 2)]), None);
    }

    #[test]
    fn members_agree_as_far_as_they_can_be_compared() {
        assert!(compared(&[digest(1, 1), digest(1, 1), None]).agree());
        assert!(compared(&[digest(1, 1), digest(2, 5), digest(1, 1)]).agree());
        assert!(!compared(&[digest(1, 1), digest(2, 5), digest(1, 2)]).agree());
        assert!(!compared(&[digest(1, 1), None]).is_complete());
    }

    #[test]
    fn a_digest_is_read_as_it_was_written() {
        let mut out = Vec::new();
        let sent = digest(3, 9);
        sent.put(&mut out);
        assert_eq!(Option::<Digested>::decode(out.into()), Ok(sent));
        let mut many = vec![0; 16];
        many.extend(u64::MAX.to_le_bytes());
        assert!(Digested::decode(many.into()).is_err());
    }
}
