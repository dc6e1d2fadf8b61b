//! Holds writes during a switchover, so that a client that lists both clusters sees no error.
//!
//! Such a client tries each URL once per call, and avoids a URL for some seconds after a 503. Therefore:
//! - The source announces its demotion, and the standby stops refusing writes. It holds them, and serves them once it is promoted.
//! - The demoted source holds writes until the promotion, and until clients no longer avoid the standby. It then refuses them.

use std::time::Duration;

use queen_cluster_types::{ClusterRole, WriteHold};
use queen_model::{Link, LinkEffect, LinkRole};
use tokio::time::{Instant, sleep};

use crate::Standby;
use crate::protocol::NodeStatus;

/// How long writes wait for a promotion.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The time for the announcement to reach the standby, and for a write that it has just refused to reach the source.
const ANNOUNCEMENT: Duration = Duration::from_millis(200);
/// A client notes a refusal somewhat later than the node that sent it.
const CLIENT_DELAY: Duration = Duration::from_millis(200);

/// The times of this node's part in a switchover.
#[derive(Default)]
pub(crate) struct Pause {
    announced: Option<Instant>,
    demoted: Option<Instant>,
    /// When this node last refused a write.
    refused: Option<Instant>,
    other_promoted: Option<Instant>,
    other_refused: Option<Instant>,
}

impl Pause {
    pub(crate) fn is_switching(&self) -> bool {
        self.announced.max(self.demoted).is_some_and(|at| at.elapsed() < PAUSE_MAX)
    }

    pub(crate) fn refused_ms(&self) -> Option<u64> {
        self.refused.map(|at| crate::status::millis(at.elapsed()))
    }

    /// This node has applied a change of the role.
    pub(crate) fn applied(&mut self, effect: &LinkEffect, is_fenced: bool) {
        match effect {
            LinkEffect::Demote { .. } if !is_fenced => {
                (self.demoted, self.other_promoted) = (Some(Instant::now()), None);
            }
            LinkEffect::Follow { .. } => {
                self.other_promoted.get_or_insert_with(Instant::now);
            }
            _ => (self.announced, self.demoted) = (None, None),
        }
    }

    pub(crate) fn hear(&mut self, theirs: &NodeStatus, own: Option<&Link>) {
        let now = Instant::now();
        let refused = theirs.refused_ms.and_then(|ms| now.checked_sub(Duration::from_millis(ms)));
        self.other_refused = self.other_refused.max(refused);
        let Some(own) = own.filter(|own| own.role == LinkRole::Demoted) else { return };
        let is_later = theirs.promotion.map_or(theirs.is_leader, |it| it.at_us > own.since.0);
        if theirs.promoted_id.is_some() && is_later {
            self.other_promoted.get_or_insert(now);
        }
    }

    /// Whether a former source still holds writes.
    fn holds(&self, client_retry: Duration) -> bool {
        let Some(demoted) = self.demoted else { return false };
        let Some(promoted) = self.other_promoted else { return demoted.elapsed() < PAUSE_MAX };
        // Another standby of this cluster may go on refusing.
        let refused = self.other_refused.map(|refused| refused.min(promoted));
        refused.is_some_and(|at| at.elapsed() < client_retry + CLIENT_DELAY)
    }
}

impl Standby {
    /// What to do with a write that was refused because of the cluster's role, and has been held for `held` since.
    pub fn write_hold(&self, held: Duration) -> WriteHold {
        let role = self.options.role(&self.state.read());
        let is_source_switching = role == ClusterRole::Standby && self.probes.lock().is_switching();
        let (pause, retry) = (&mut self.peer.lock().pause, self.options.client_retry);
        let hold = match role {
            _ if held > 2 * PAUSE_MAX + retry => WriteHold::Refuse,
            // The leader is asking the other cluster, or the role has changed since the refusal.
            ClusterRole::Primary | ClusterRole::Promoted => WriteHold::Retry,
            _ if is_source_switching || pause.holds(retry) => WriteHold::Wait,
            _ => WriteHold::Refuse,
        };
        if hold == WriteHold::Refuse {
            pause.refused = Some(Instant::now());
        }
        hold
    }

    /// Whether this node applied the demotion of a switchover within the last `age`.
    pub fn was_demoted_within(&self, age: Duration) -> bool {
        self.peer.lock().pause.demoted.is_some_and(|at| at.elapsed() <= age)
    }

    /// Tells the standbys that a demotion follows.
    pub(crate) async fn announce_demotion(&self) {
        self.peer.lock().pause.announced = Some(Instant::now());
        self.changes.announce();
        sleep(ANNOUNCEMENT).await;
    }
}

#[cfg(test)]
mod tests {
    use queen_model::LogPosition;
    use queen_record::ids::Micros;
    use tokio::time::advance;

    use super::*;

    const RETRY: Duration = Duration::from_secs(5);

    #[tokio::test(start_paused = true)]
    async fn a_source_holds_writes_until_clients_try_the_standby_again() {
        let mut pause = Pause::default();
        pause.applied(&LinkEffect::Demote { id: 1 }, true);
        assert!(!pause.holds(RETRY), "a fence has no pause");
        pause.applied(&LinkEffect::Demote { id: 1 }, false);
        assert!(pause.holds(RETRY));
        advance(PAUSE_MAX).await;
        assert!(!pause.holds(RETRY), "no promotion came");

        pause.applied(&LinkEffect::Demote { id: 1 }, false);
        let (source, position) = (String::new(), LogPosition::default());
        pause.applied(&LinkEffect::Follow { id: 1, source, since: Micros(0), position }, false);
        assert!(!pause.holds(RETRY), "the standby refused nothing");
        pause.hear(&NodeStatus { refused_ms: Some(3000), ..NodeStatus::default() }, None);
        advance(Duration::from_secs(2)).await;
        assert!(pause.holds(RETRY));
        advance(CLIENT_DELAY).await;
        assert!(!pause.holds(RETRY));
    }
}
