//! Decides when the process must end for one of its Raft groups.
//!
//! A group loads a snapshot only at a start. If the process exited for each group, it would abort the other transfers, and a
//! supervisor would back off or give up. It therefore waits for the other groups' snapshots.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use queen_broker::{End, Node};
use queen_raft::SnapshotNeed;
use tokio::time::{Instant, sleep};

/// How long after the last transfer a group that is likely to need a snapshot may begin one. A leader retries after 5 s.
const BEGIN_MAX: Duration = Duration::from_secs(10);
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// Completes at once when a group is damaged, and otherwise when snapshots are staged and no more are expected.
pub(super) fn must_end(nodes: &[Node]) -> impl Future<Output = End> + Send + use<> {
    let needs: Vec<_> = nodes.iter().map(Node::snapshot_need_hook).collect();
    let has_groups = nodes.len() > 1;
    let ends = nodes.iter().map(Node::must_end).enumerate().map(|(group, end)| async move {
        match end.await {
            End::Damage(reason) if has_groups => {
                End::Damage(format!("Raft group {group}: {reason}"))
            }
            end => end,
        }
    });
    let mut ends: FuturesUnordered<_> = ends.collect();
    async move {
        let Some(first) = ends.next().await else { return std::future::pending().await };
        if matches!(first, End::Damage(_)) || !has_groups {
            return first;
        }
        tracing::info!("waiting for the snapshots of the other Raft groups before the exit");
        let mut damages = ends.filter(|end| std::future::ready(matches!(end, End::Damage(_))));
        let most = || needs.iter().map(|need| need()).max().unwrap_or(SnapshotNeed::None);
        tokio::select! {
            Some(damage) = damages.next() => damage,
            () = until_received(most) => first,
        }
    }
}

async fn until_received(need: impl Fn() -> SnapshotNeed) {
    let mut until = Instant::now() + BEGIN_MAX;
    loop {
        match need() {
            SnapshotNeed::Receiving => until = Instant::now() + BEGIN_MAX,
            SnapshotNeed::Likely if Instant::now() < until => {}
            _ => return,
        }
        sleep(CHECK_EVERY).await;
    }
}
