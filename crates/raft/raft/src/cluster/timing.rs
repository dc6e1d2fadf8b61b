//! Every interval and timeout of consensus, derived from the two settings, and openraft's configuration.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

use super::start::ClusterOptions;

/// The lower bound of [`Timing::idle_max`]: several progress frames fit in it.
const IDLE_MIN: Duration = Duration::from_secs(2);
/// The lower bound of [`Timing::recent`].
const RECENT_MIN: Duration = Duration::from_secs(1);
/// A vote needs two syncs and a round trip within the election timeout.
const ELECTION_ADVISED_MIN: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    /// Interval between heartbeats.
    pub(crate) heartbeat: Duration,
    /// Timeout of a heartbeat and of a vote request.
    pub(crate) election: Duration,
}

impl Timing {
    pub(crate) fn new(options: &ClusterOptions) -> Self {
        Self::from_settings(options.heartbeat, options.election)
    }

    /// Logs a warning for values that would cause needless elections.
    fn from_settings(heartbeat: Duration, election: Duration) -> Self {
        if election < ELECTION_ADVISED_MIN {
            tracing::warn!(
                "QUEEN_RAFT_ELECTION_MS is {election:?}, which may be too short to elect a leader: use at least {ELECTION_ADVISED_MIN:?} and four round trips"
            );
        }
        let election = election.max(Duration::from_millis(2));
        let heartbeat_max = election / 2;
        if heartbeat > heartbeat_max {
            tracing::warn!(
                "QUEEN_RAFT_HEARTBEAT_MS is {heartbeat:?}, more than half of QUEEN_RAFT_ELECTION_MS: using {heartbeat_max:?}"
            );
        }
        Self { heartbeat: heartbeat.clamp(Duration::from_millis(1), heartbeat_max), election }
    }

    /// Silence after which followers replace their leader, and a leader without a quorum stops accepting entries.
    pub(crate) fn lease(self) -> Duration {
        self.election * 3 / 2
    }

    /// A follower that responded within this time has missed no heartbeat, or only for a moment.
    pub(crate) fn recent(self) -> Duration {
        RECENT_MIN.max(2 * self.heartbeat)
    }

    /// Time without progress after which a connection is given up.
    pub(crate) fn idle_max(self) -> Duration {
        IDLE_MIN.max(2 * self.election)
    }

    pub(crate) fn config(self) -> Config {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Config {
            cluster_name: "queen".to_owned(),
            // openraft also uses its heartbeat interval as the heartbeat's timeout, which would limit the round trip to one
            // interval. So this is the timeout, and `monitor.rs` triggers the heartbeats.
            heartbeat_interval: millis(self.election) - 1,
            enable_heartbeat: false,
            // The maximum is also the leader lease. openraft waits for a lease plus a timeout; `failover.rs` is faster.
            election_timeout_min: millis(self.election),
            election_timeout_max: millis(self.lease()),
            max_payload_entries: 256,
            broadcast_submitted_on_append: Some(true),
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            // A restarted leader that leads again without an election would propose other entries under the same ids.
            enable_leader_restore: Some(false),
            // `failover.rs` enables them (V4).
            enable_elect: false,
            enable_pre_vote: Some(true),
            quorum_loss_probe_interval: Some(2 * millis(self.lease())),
            ..Config::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heartbeat_interval_is_at_most_half_the_election_timeout() {
        let ms = Duration::from_millis;
        for (heartbeat, election, expected) in [(100, 1000, 100), (2000, 1000, 500), (0, 0, 1)] {
            assert_eq!(Timing::from_settings(ms(heartbeat), ms(election)).heartbeat, ms(expected));
        }
    }

    #[test]
    fn openraft_accepts_the_configuration_over_the_range_of_the_setting() {
        for election in [2, 3, 150, 1000, 600_000].map(Duration::from_millis) {
            let checked = Timing { heartbeat: election / 10, election }.config().validate();
            assert!(checked.is_ok(), "{election:?}: {checked:?}");
        }
    }
}
