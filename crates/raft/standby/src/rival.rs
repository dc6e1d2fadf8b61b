//! Stops a cluster that was meant to be a standby, and has started as a second primary.
//!
//! Both clusters of a pair can have `QUEEN_LINK_SOURCE`, so the settings do not say which one is
//! meant. The one with the older data goes on.

use queen_state::State;

use crate::protocol::NodeStatus;

/// Why the other one does not.
pub(crate) const REASON: &str = "QUEEN_LINK_SOURCE names a primary that has older data, but this \
    cluster has started as a primary too. To make it a standby, empty the directories of all its \
    nodes, and start them with QUEEN_LINK_STANDBY=true or QUEEN_LINK_SEED. To keep it as a separate \
    cluster, unset QUEEN_LINK_SOURCE";

/// When the oldest queue of a cluster that has never been linked was created.
pub(crate) fn oldest_queue_us(state: &State) -> Option<i64> {
    let queues = state.link().is_none().then(|| state.catalog().all_queues());
    queues?.map(|queue| queue.created.0).min()
}

/// Whether the leader of the source is a primary with older data than this cluster.
pub(crate) fn is_older_primary(theirs: &NodeStatus, own_oldest_us: Option<i64>) -> bool {
    let has_older_data =
        theirs.oldest_queue_us.is_some_and(|theirs| own_oldest_us.is_none_or(|own| theirs < own));
    theirs.accepts_writes && theirs.id.is_none() && has_older_data
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_primaries_at_most_one_stops() {
        let primary = |oldest_queue_us| NodeStatus {
            accepts_writes: true,
            oldest_queue_us,
            ..NodeStatus::default()
        };
        let stops = |own, theirs| is_older_primary(&primary(theirs), own);
        assert!(stops(None, Some(1)) && stops(Some(2), Some(1)));
        assert!(!stops(Some(1), None) && !stops(Some(1), Some(2)) && !stops(None, None));
        assert!(!is_older_primary(&NodeStatus { accepts_writes: false, ..primary(Some(1)) }, None));
    }
}
