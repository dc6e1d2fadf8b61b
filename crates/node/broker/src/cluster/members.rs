//! The membership as callers see it, and changes of it.

use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use queen_api::{
    ClusterStats, Compared, Member, MemberReport, Members, MembersChange, MembersError, Place,
    SnapshotReport,
};
use queen_cycle::Command;
use queen_raft::{Change, MemberView, NotChanged, View};
use queen_record::hash::checksum;

use super::{leader, place, standing};
use crate::shared::Shared;

/// What the node knows of its cluster; `None` for a node alone.
pub(crate) fn members(shared: &Shared) -> Option<Members> {
    let cluster = shared.node.lifecycle.cluster.get()?;
    let serves = place(&shared.node.lifecycle) == Place::Here;
    let view = cluster.view();
    let leads = serves && view.is_leader;
    let applied = shared.progress.applied.load(Ordering::Relaxed);
    let has_failed = shared.node.lifecycle.failed.lock().is_some();
    let stats = shared.data.reader.qlog().stats();
    Some(Members {
        node: view.node,
        role: if has_failed { "stopped" } else { standing(shared, applied).role },
        leads,
        leader: leader(shared, &view, leads),
        term: view.term,
        cluster_id: cluster_id(&view),
        membership: view.membership_index.map(|index| index.0),
        is_committed: view.is_committed,
        is_changing: cluster.is_changing(),
        last: view.last.0,
        committed: view.committed.0.max(applied),
        applied,
        durable: shared.progress.durable.load(Ordering::Relaxed),
        logs: (stats.files, stats.bytes),
        heard: view.heard,
        live_within: cluster.live_within(),
        promote_lag_max: cluster.promote_lag_max(),
        members: view.members.iter().map(|member| known(member, leads)).collect(),
        voters: view.voters,
    })
}

/// Replication and network statistics; `None` for a single node.
pub(crate) fn stats(shared: &Shared) -> Option<ClusterStats> {
    shared.node.lifecycle.cluster.get().map(|cluster| ClusterStats {
        commit_stall: cluster.commit_stall(),
        leader_changes: cluster.leader_changes(),
        traffic: cluster.traffic(),
        peers: cluster.peers(),
    })
}

/// The latest report of each live member.
pub(crate) fn reports(shared: &Shared) -> Vec<MemberReport> {
    let Some(cluster) = shared.node.lifecycle.cluster.get() else { return Vec::new() };
    let view = cluster.members();
    let clock = &shared.data.clock;
    let trusted_us = clock.calendar(clock.monotonic_us()).trusted.0;
    let shown = |member: &queen_members::Member| {
        let report = member.report.as_ref();
        let snapshot = member.snapshot.as_ref().map(|snapshot| SnapshotReport {
            phase: snapshot.phase.name(),
            description: snapshot.to_string(),
            done_bytes: snapshot.received_bytes,
            total_bytes: snapshot.total_bytes,
            missing_bytes: snapshot.missing_bytes,
        });
        (report.is_some() || snapshot.is_some()).then(|| MemberReport {
            node: member.node,
            age: member.age,
            used_percent: member.space().map(|space| space.used_percent),
            free_bytes: member.space().map(|space| space.free_bytes),
            is_full: member.is_full(),
            clock_offset_ms: member.wall_us().map(|it| it.saturating_sub(trusted_us) / 1000),
            sync_us: report.map(|report| report.sync_us).filter(|time| *time > 0),
            copy_missing_bytes: report.map_or(0, |report| report.copy_missing_bytes),
            snapshot,
        })
    };
    view.members.iter().filter_map(shown).collect()
}

/// A member, with the figures that only a leader has.
fn known(member: &MemberView, leads: bool) -> Member {
    Member {
        node: member.node,
        is_voter: member.is_voter,
        raft: member.at.raft.clone(),
        http: member.at.http.clone(),
        matched: member.matched.filter(|_| leads).map(|index| index.0),
        answered: member.answered.filter(|_| leads),
    }
}

/// A number that changes with the voters and their addresses.
fn cluster_id(view: &View) -> String {
    let mut voters = String::new();
    for member in view.members.iter().filter(|member| member.is_voter) {
        // Writing to a string cannot fail.
        write!(voters, "{}={};", member.node, member.at.raft).unwrap_or_default();
    }
    format!("{:016x}", checksum(voters.as_bytes()))
}

fn unsupported() -> MembersError {
    let text = "this node is not a cluster member (QUEEN_RAFT_REPLICATOR=openraft)";
    MembersError { code: "unsupported", text: text.to_owned() }
}

/// Has all members count their rows after the next entry, and waits for what they find.
pub(crate) async fn compare_members(
    shared: &Shared,
    limit: Duration,
) -> Result<Compared, MembersError> {
    let cluster = shared.node.lifecycle.cluster.get().ok_or_else(unsupported)?;
    let mut compared = cluster.compared();
    let before = shared.progress.applied.load(Ordering::Acquire);
    let error = |code, text: &str| MembersError { code, text: text.to_owned() };
    if shared.node.lifecycle.is_standby() {
        return Err(error(
            "standby",
            "request the digest on the source: a standby then compares its members too",
        ));
    }
    if shared.node.inbox.send_now(Command::Digest).is_err() {
        return Err(error("no_leader", "this node is no longer accepting requests: retry"));
    }
    let is_new = |found: &Option<Compared>| found.as_ref().is_some_and(|it| it.index.0 > before);
    let is_over = |found: &Option<Compared>| {
        is_new(found) && found.as_ref().is_some_and(Compared::is_complete)
    };
    // What has come until then is the answer.
    drop(tokio::time::timeout(limit, compared.wait_for(is_over)).await);
    let found = compared.borrow().clone();
    let late =
        || error("timeout", "the rows were not counted in time: retry with a larger timeoutMs");
    found.filter(|found| found.index.0 > before).ok_or_else(late)
}

/// Carries a change out. It goes on when the caller leaves: half of one is worse than one that nobody waits for.
pub(crate) async fn change_members(
    shared: &Arc<Shared>,
    change: MembersChange,
    limit: Duration,
) -> Result<(), MembersError> {
    if shared.node.lifecycle.cluster.get().is_none() {
        return Err(unsupported());
    }
    let shared = shared.clone();
    let changing = tokio::spawn(async move {
        match shared.node.lifecycle.cluster.get() {
            Some(cluster) => cluster.change(change_of(change), limit).await,
            None => Ok(()),
        }
    });
    match changing.await {
        Ok(changed) => changed.map_err(|NotChanged { code, text }| MembersError { code, text }),
        Err(error) => {
            let text = format!("the change was interrupted: {error}; check the membership");
            Err(MembersError { code: "internal", text })
        }
    }
}

/// Makes a voter the leader.
pub(crate) async fn transfer_leadership(
    shared: &Shared,
    to: u64,
    limit: Duration,
) -> Result<(), MembersError> {
    let cluster = shared.node.lifecycle.cluster.get().ok_or_else(unsupported)?;
    let transferred = cluster.transfer_leadership(to, limit).await;
    transferred.map_err(|NotChanged { code, text }| MembersError { code, text })
}

fn change_of(change: MembersChange) -> Change {
    match change {
        MembersChange::AddLearner { node, raft, http } => {
            Change::AddLearner { id: node, at: queen_raft::Member::at(raft, http) }
        }
        MembersChange::Promote { nodes, force } => Change::Promote { ids: nodes, force },
        MembersChange::SetVoters { nodes, force } => Change::SetVoters { voters: nodes, force },
        MembersChange::Remove { node } => Change::Remove { id: node },
    }
}
