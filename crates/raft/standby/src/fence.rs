//! Stops a cluster from accepting writes after another one was promoted in its place.
//!
//! Of two clusters that accept writes, the one that was promoted later wins, and a primary loses to any promoted one. A promotion is
//! later than every entry that its cluster has copied, whatever the clocks say, so an outdated report cannot fence the winner.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use queen_model::Link;
use queen_state::State;
use tokio::time::{Instant, sleep};

use crate::Standby;
use crate::control::Control;
use crate::order::accepts_writes;
use crate::protocol::{HEARTBEAT, NodeStatus};

/// How long after its start a node waits for the other cluster before it accepts writes.
const ASK_MAX: Duration = Duration::from_secs(5);
const FENCE_MAX: Duration = Duration::from_secs(5);

/// What decides whether this node may plan writes.
#[derive(Default)]
pub(crate) struct Watch {
    /// A report of a later promotion, until the fence is committed.
    pub(crate) superseded_by: Option<NodeStatus>,
    /// Whether the source was last heard to be a primary with older data.
    pub(crate) has_older_primary: bool,
    /// Set from the start until the other cluster has answered or the time is up.
    asking: Option<Asking>,
}

#[derive(Default)]
struct Asking {
    /// The addresses that have answered, and those that were tried.
    answered: BTreeSet<String>,
    tried: BTreeSet<String>,
    has_leader_answered: bool,
    /// The standbys whose leader has answered.
    standbys: BTreeSet<u32>,
}

impl Watch {
    /// Returns whether this node is still asking. `id` is set for a cluster that this one holds its log for.
    pub(crate) fn answered(
        &mut self,
        theirs: &NodeStatus,
        id: Option<u32>,
        address: Option<&str>,
    ) -> bool {
        let Some(asking) = &mut self.asking else { return false };
        if let Some(address) = address {
            asking.answered.insert(address.to_owned());
            asking.tried.insert(address.to_owned());
            asking.has_leader_answered |= theirs.is_leader;
        }
        asking.standbys.extend(id.filter(|_| theirs.is_leader));
        true
    }

    /// Returns whether this node is still asking.
    pub(crate) fn failed(&mut self, address: &str) -> bool {
        self.asking.as_mut().map(|asking| asking.tried.insert(address.to_owned())).is_some()
    }

    /// Returns whether this node was still asking.
    pub(crate) fn stop_asking(&mut self) -> bool {
        self.asking.take().is_some()
    }
}

/// Whether the other cluster was promoted after this one, which accepts writes and has the link `own`.
pub(crate) fn supersedes(theirs: &NodeStatus, own: Option<&Link>) -> bool {
    let Some(id) = theirs.promoted_id else { return false };
    let Some(own) = own else { return true };
    id != own.id && theirs.promotion.is_some_and(|it| (it.at_us, id) > (own.since.0, own.id))
}

impl Standby {
    /// Call it before the core thread starts.
    pub(crate) fn begin_asking(&self) {
        self.peer.lock().fence.asking = Some(Asking::default());
    }

    /// Whether a leader whose state accepts writes must not plan them yet.
    pub(crate) fn must_wait(&self, state: &State) -> bool {
        let watch = &mut self.peer.lock().fence;
        let (link, sources) = (self.options.link(state), &self.options.sources);
        if watch.superseded_by.is_some_and(|theirs| supersedes(&theirs, link))
            || watch.has_older_primary && link.is_none()
        {
            return true;
        }
        let Some(asking) = &watch.asking else { return false };
        // The first start of a cluster does not wait for a standby that is not set up yet.
        let heard = if state.last_now().0 == 0 { &asking.tried } else { &asking.answered };
        let is_source_known =
            asking.has_leader_answered || sources.iter().all(|address| heard.contains(address));
        let holds = self.remote.get().filter(|_| !self.options.token.is_empty());
        let standbys = holds.map(|remote| remote.holds().ids()).unwrap_or_default();
        if is_source_known && standbys.iter().all(|id| asking.standbys.contains(id)) {
            watch.asking = None;
        }
        watch.asking.is_some()
    }

    fn pending_fence(&self) -> Option<NodeStatus> {
        let state = self.state.read();
        let (link, is_writer) =
            (self.options.link(&state), accepts_writes(self.options.role(&state)));
        let watch = &mut self.peer.lock().fence;
        watch.superseded_by.take_if(|theirs| !is_writer || !supersedes(theirs, link));
        watch.superseded_by
    }
}

/// Ends the wait of [`Standby::must_wait`] when its time is up.
pub(crate) async fn limit_asking(standby: Arc<Standby>) {
    sleep(ASK_MAX).await;
    if standby.peer.lock().fence.stop_asking() && standby.queue.is_asking() {
        tracing::warn!(
            "the other cluster did not respond within {ASK_MAX:?}: accepting writes without knowing whether it was promoted"
        );
    }
    standby.queue.wake();
}

/// Asks the leader for the fence, from whichever node heard of the promotion.
pub(crate) async fn run(standby: Arc<Standby>) {
    loop {
        standby.superseded.notified().await;
        while let Some(theirs) = standby.pending_fence() {
            let control = Control::Fence(Some(theirs));
            if let Err(error) = standby.control(&control, Instant::now() + FENCE_MAX).await {
                tracing::error!(
                    "the other cluster was promoted, and this one is not fenced yet: {}",
                    error.text
                );
                sleep(3 * HEARTBEAT).await;
            }
            // A follower needs a moment to apply the fence.
            sleep(HEARTBEAT).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use queen_model::LinkRole;
    use queen_record::ids::Micros;

    use queen_model::LogPosition;

    use super::*;
    use crate::protocol::Promotion;

    /// Promoted at time 50 and entry 9 of the cluster 2.
    fn promoted() -> Link {
        let (none, position) =
            (LogPosition::default(), LogPosition { index: 9, ..LogPosition::default() });
        Link {
            role: LinkRole::Promoted,
            id: 1,
            source: String::new(),
            since: Micros(50),
            position,
            copy: none,
            demotion: none,
            former_source: None,
        }
    }

    #[test]
    fn only_a_later_promotion_fences() {
        let theirs = |at_us| NodeStatus {
            promoted_id: Some(2),
            promotion: Some(Promotion { at_us, copied: 0 }),
            ..NodeStatus::default()
        };
        assert!(!supersedes(&NodeStatus::default(), None));
        assert!(supersedes(&theirs(1), None));
        assert!(!supersedes(&theirs(49), Some(&promoted())));
        assert!(supersedes(&theirs(51), Some(&promoted())));
    }
}
