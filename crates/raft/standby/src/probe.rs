//! Every node of a standby reports its position to every source node. That holds their logs, and shows which one to read from.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use queen_model::{LinkRole, LogPosition};
use queen_raft::remote::{Channel, Gap, Remote};
use queen_record::ids::EntryIndex;
use queen_state::Keyspace;
use tokio::time::{Instant, timeout};

use crate::Standby;
use crate::protocol::{self, NodeStatus, Position, Problem, Request, Response, SILENCE_MAX};

const REPORT_EVERY: Duration = Duration::from_secs(1);
/// How often the size of a gap is saved while it grows.
const SAVE_EVERY: Duration = Duration::from_secs(10);

/// What the source's nodes have responded.
#[derive(Default)]
pub(crate) struct Probes {
    /// The last response of each one that is connected.
    nodes: BTreeMap<String, NodeStatus>,
    pub(crate) answered: Option<Instant>,
    /// Set while no node that responds has the next entry, and until one does.
    pub(crate) gap: Option<Gap>,
    gap_saved: Option<Instant>,
}

impl Probes {
    /// The addresses, best first. The leader has each entry first.
    pub(crate) fn ranked(&self, addresses: &[String]) -> Vec<String> {
        let rank = |address: &String| {
            let status = self.nodes.get(address);
            status.map(|status| (status.is_leader, status.applied))
        };
        let mut ranked = addresses.to_vec();
        ranked.sort_by_key(|address| std::cmp::Reverse(rank(address)));
        ranked
    }

    /// The highest entry that any of them has applied.
    pub(crate) fn newest(&self) -> Option<u64> {
        self.nodes.values().map(|status| status.applied).max()
    }

    /// The time of that entry, if the node reports it.
    pub(crate) fn newest_time(&self) -> Option<i64> {
        self.nodes.values().map(|status| status.now_us).max().filter(|now| *now > 0)
    }

    /// The cluster version that the source is known to have used after its entry `index`.
    pub(crate) fn cluster_version_after(&self, index: u64) -> u32 {
        let reached = self.nodes.values().filter(|status| status.applied <= index);
        reached.map(|status| status.cluster_version).max().unwrap_or(0)
    }

    pub(crate) fn is_switching(&self) -> bool {
        self.nodes.values().any(|status| status.is_switching)
    }

    /// Records a response to a standby at `after`. Returns whether the gap is to be saved.
    fn record(&mut self, address: &str, status: NodeStatus, after: Option<u64>) -> bool {
        self.nodes.insert(address.to_owned(), status);
        self.answered = Some(Instant::now());
        let missing = self.nodes.values().map(|status| status.missing.unwrap_or(0)).min();
        let gap = after.zip(missing.filter(|missing| *missing > 0)).map(|(after, missing)| Gap {
            after,
            missing,
            source_applied: self.newest().unwrap_or(0),
            source_now_us: self.newest_time().unwrap_or(0),
        });
        let before = std::mem::replace(&mut self.gap, gap);
        let is_due = before.map(|gap| gap.after) != gap.map(|gap| gap.after)
            || gap.is_some() && self.gap_saved.is_none_or(|at| at.elapsed() >= SAVE_EVERY);
        if is_due {
            self.gap_saved = self.answered;
        }
        is_due
    }
}

pub(crate) async fn run(standby: Arc<Standby>, remote: Remote, address: String) {
    loop {
        let seen = standby.changes.count();
        let Some((id, _)) = position(&standby) else {
            drop(timeout(REPORT_EVERY, standby.changes.after(seen)).await);
            continue;
        };
        if let Err(problem) = report(&standby, &remote, (id, &address)).await {
            tracing::debug!("cannot report to the source: {}", problem.at(&address));
        }
        let reaches_source = {
            let mut probes = standby.probes.lock();
            probes.nodes.remove(&address);
            !probes.nodes.is_empty()
        };
        remote.set_reaches_source(reaches_source);
        drop(timeout(REPORT_EVERY, standby.changes.after(seen)).await);
    }
}

/// The link ID and the position in the source's log, while this cluster accepts no writes.
fn position(standby: &Standby) -> Option<(u32, Option<Position>)> {
    let state = standby.state.read();
    let link = standby.options.link(&state).filter(|link| link.refuses_writes())?;
    Some((link.id, (link.role == LinkRole::Standby).then_some(link.position.into())))
}

async fn report(
    standby: &Standby,
    remote: &Remote,
    (id, address): (u32, &str),
) -> Result<(), Problem> {
    let (dialer, node) = (remote.dialer(), Some(standby.node_status()));
    let mut channel = protocol::connect(&dialer, &standby.options, (id, address), node).await?;
    while let Some((_, after)) = position(standby) {
        let status =
            protocol::ask_status(&mut channel, &Request::Report(after), SILENCE_MAX).await?;
        record(standby, remote, (address, status), after).await;
        remote.set_reaches_source(true);
        if let Some(promoted) = status.promoted_id {
            release_former_standby(standby, remote, promoted);
        }
        compare_digests(standby, remote, &mut channel).await?;
        record(standby, remote, (address, standby.watch(&mut channel).await?), after).await;
    }
    Ok(())
}

async fn record(
    standby: &Standby,
    remote: &Remote,
    (address, status): (&str, NodeStatus),
    after: Option<Position>,
) {
    standby.hear(&status, Some(address));
    let after = after.map(|after| LogPosition::from(after).index);
    if standby.probes.lock().record(address, status, after) {
        let _turn = standby.gap_file.lock().await;
        let gap = standby.probes.lock().gap;
        if let Err(error) = remote.save_gap(gap).await {
            tracing::warn!("cannot save which source entries are missing: {error}");
        }
    }
}

/// Ends the hold for a cluster that this one now follows. A demoted cluster keeps the hold: the other one still needs the log,
/// and the report of its promotion may come from a node that has not yet applied its later demotion.
fn release_former_standby(standby: &Standby, remote: &Remote, id: u32) {
    // Under the lock, so that no promotion is applied between the check and the release.
    let state = standby.state.read();
    if standby.options.link(&state).is_some_and(|link| link.role == LinkRole::Standby) {
        remote.holds().release(id);
    }
}

/// Compares the states after the last entry that asked for a digest. The `Meta` table has each cluster's own indexes.
async fn compare_digests(
    standby: &Standby,
    remote: &Remote,
    channel: &mut Channel,
) -> Result<(), Problem> {
    let compared = standby.progress.lock().digest.map(|(index, _)| index);
    let Some((own, index)) = standby.queue.digest().filter(|(_, index)| Some(*index) != compared)
    else {
        return Ok(());
    };
    let Some(own) = remote.digest(EntryIndex(own)) else { return Ok(()) };
    let response = protocol::ask(channel, &Request::Digest(index), SILENCE_MAX).await?;
    let Response::Digest(Some((format, tables))) = response else { return Ok(()) };
    if format != own.format {
        return Ok(());
    }
    let sums = Keyspace::ALL.into_iter().zip(own.tables.iter().zip(&tables));
    let different = sums.filter(|(table, (own, theirs))| *table != Keyspace::Meta && own != theirs);
    let different: Vec<_> = different.map(|(table, _)| table.name()).collect();
    if !different.is_empty() {
        tracing::error!(
            index,
            tables = different.join(","),
            "the standby's state differs from its source's: seed it again"
        );
    }
    standby.progress.lock().digest = Some((index, different.is_empty()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_counts_only_for_the_entries_after_its_report() {
        let mut probes = Probes::default();
        let status = NodeStatus { applied: 50, cluster_version: 13, ..NodeStatus::default() };
        probes.record("source", status, None);
        assert_eq!([49, 50].map(|index| probes.cluster_version_after(index)), [0, 13]);
    }
}
