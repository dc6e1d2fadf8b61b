//! Spreads the leaders: group N prefers the voter at position N modulo the number of voters.

use std::time::Duration;

use queen_api::{Member, Members};
use tokio::time::Instant;

use crate::app::App;

const INTERVAL: Duration = Duration::from_millis(500);
/// How long the preferred voter must have kept up before it gets the leadership.
const CURRENT_FOR: Duration = Duration::from_secs(10);
/// That time doubles with each transfer, up to this, so that an unstable node does not cause constant elections.
const BACKOFF_MAX: Duration = Duration::from_mins(5);
/// How long a leader that an operator chose stays, and how long the backoff is remembered.
const HOLD: Duration = Duration::from_mins(10);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// The preferred voter, if this node leads in its place and it is current.
fn successor(members: &Members, group: usize) -> Option<&Member> {
    let [voters] = &*members.voters else { return None };
    let mut voters = voters.clone();
    voters.sort_unstable();
    let preferred = *voters.get(group.checked_rem(voters.len())?)?;
    let member = members.members.iter().find(|member| member.node == preferred)?;
    let is_stable = members.leads && members.is_committed && !members.is_changing;
    let is_current = member.answered? <= members.live_within
        && members.last.saturating_sub(member.matched?) <= members.promote_lag_max;
    (is_stable && is_current && preferred != members.node).then_some(member)
}

impl App {
    /// Hands a group's leadership to its preferred voter whenever this node has it instead.
    pub(super) async fn balance(&self, group: usize) {
        let (Ok(api), Some(state)) = (self.gate.group(group), self.gate.state(group)) else {
            return;
        };
        if !api.cluster.health().is_clustered {
            return;
        }
        let (mut wait, mut transferred) = (CURRENT_FOR, Instant::now());
        let mut current: Option<(u64, Instant)> = None;
        loop {
            tokio::time::sleep(INTERVAL).await;
            if transferred.elapsed() >= HOLD {
                wait = CURRENT_FOR;
            }
            let members = api.cluster.members();
            let is_held = state.chosen.borrow().is_some_and(|at| at.elapsed() < HOLD);
            let target = members.as_ref().and_then(|members| successor(members, group));
            // A full node would hand the leadership back, and a new leader restarts a snapshot.
            let must_wait = |target: &Member| {
                api.monitoring.member_reports().iter().any(|report| {
                    report.node == target.node && report.is_full
                        || report.snapshot.as_ref().is_some_and(|it| it.phase == "transferring")
                })
            };
            let Some(target) = target.filter(|target| !is_held && !must_wait(target)) else {
                current = None;
                continue;
            };
            current = current.filter(|(node, _)| *node == target.node);
            if current.get_or_insert_with(|| (target.node, Instant::now())).1.elapsed() < wait {
                continue;
            }
            current = None;
            // A node that gave up the leadership because of damage still replicates, so only its health shows that.
            let health = self.member_health(&target.http).await;
            if !health.is_ok_and(|health| health.get("damage").is_none()) {
                continue;
            }
            tracing::info!(group, to = target.node, "moving the leadership to the preferred node");
            if let Err(error) = api.cluster.transfer_leadership(target.node, TRANSFER_TIMEOUT).await
            {
                tracing::warn!(group, "cannot move the leadership: {}", error.text);
            }
            (wait, transferred) = ((wait * 2).min(BACKOFF_MAX), Instant::now());
        }
    }
}
