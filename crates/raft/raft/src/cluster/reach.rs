//! Decides when a member is cut off from its cluster, so that it refuses requests instead of letting them wait.
//!
//! A follower needs two connections of its own to the leader, to its Raft port and to its HTTP port. The leader's heartbeats
//! prove neither. A failed probe counts only if the leader is heard afterwards: otherwise the leader may be gone, and requests
//! should wait for the election.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Why a member cannot get a request to a leader, and why waiting would not help.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CutOff {
    /// It cannot follow a new leader until its disk has stored the vote.
    DiskBlocked,
    /// It hears the leader, but its own connections to the leader fail. The text names the port and the error.
    Unreachable(String),
    /// It has had no leader for much longer than an election takes.
    NoLeader,
}

impl fmt::Display for CutOff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DiskBlocked => {
                "this node's disk is not completing writes, so it cannot follow the leader: check the disk"
            }
            Self::Unreachable(text) => text,
            Self::NoLeader => {
                "no leader: a majority of the voters is down, or this node is cut off from it; use another node or retry later"
            }
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Port {
    Raft,
    Http,
}

/// The probes that are failing, by port.
#[derive(Default)]
pub(crate) struct Probes(Mutex<BTreeMap<Port, Failing>>);

/// Consecutive failed probes.
struct Failing {
    /// The leader and its term.
    leader: (u64, u64),
    /// When the first one began and ended.
    first: (Instant, Instant),
    error: String,
}

impl Probes {
    /// Records a probe that took `took` and has just ended.
    pub(crate) fn record(
        &self,
        port: Port,
        leader: (u64, u64),
        took: Duration,
        result: Result<(), String>,
    ) {
        let (mut failing, now) = (self.0.lock(), Instant::now());
        let before = failing.remove(&port).filter(|before| before.leader == leader);
        if let Err(error) = result {
            let first = before.map_or((now.checked_sub(took).unwrap_or(now), now), |it| it.first);
            failing.insert(port, Failing { leader, first, error });
        }
    }

    /// Describes a port of `leader` whose probes failed for at least `least` of the time in which the leader was `heard`.
    pub(crate) fn broken(
        &self,
        leader: (u64, u64),
        heard: &Range<Instant>,
        least: Duration,
    ) -> Option<String> {
        let failing = self.0.lock();
        let (port, Failing { error, .. }) = failing.iter().find(|(_, failing)| {
            let (began, ended) = failing.first;
            failing.leader == leader && heard.end > ended.max(began.max(heard.start) + least)
        })?;
        let port = if *port == Port::Raft { "Raft" } else { "HTTP" };
        Some(format!(
            "this node hears the leader, node {}, but cannot connect to its {port} port: {error}",
            leader.0
        ))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_port_is_broken_once_the_leader_is_heard_after_lasting_failures() {
        let (probes, leader) = (Probes::default(), (2, 7));
        let fail = || probes.record(Port::Http, leader, Duration::ZERO, Err("refused".to_owned()));
        let before = Instant::now();
        fail();
        advance(SECOND / 2).await;
        assert_eq!(probes.broken(leader, &(before..Instant::now()), SECOND), None);
        advance(SECOND).await;
        fail();
        assert_eq!(
            probes.broken(leader, &(before..before), SECOND),
            None,
            "the leader may be gone"
        );
        let just_now = Instant::now()..Instant::now();
        assert_eq!(probes.broken(leader, &just_now, SECOND), None, "a partition has just healed");
        assert_eq!(probes.broken((2, 8), &(before..Instant::now()), SECOND), None);
        probes.record(Port::Raft, leader, Duration::ZERO, Ok(()));
        let text = probes.broken(leader, &(before..Instant::now()), SECOND).unwrap();
        assert!(text.ends_with("node 2, but cannot connect to its HTTP port: refused"), "{text}");
        probes.record(Port::Http, leader, Duration::ZERO, Ok(()));
        assert_eq!(probes.broken(leader, &(before..Instant::now()), SECOND), None);
    }
}
