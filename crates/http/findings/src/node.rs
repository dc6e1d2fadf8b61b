//! The findings about nodes, their cluster and its standby link.

use std::collections::BTreeSet;

use queen_api::{FollowerState, Health, LinkStatus, Member, Members, MemoryPressure, OtherCluster};

use crate::Severity::{Critical, Info, Warning};
use crate::words::{capitalized, quoted};
use crate::{Code, Finding};

const CLUSTER_STATUS: &str = "queen cluster status";

/// What a node knows about itself, over all its Raft groups.
pub struct NodeEvidence {
    /// `None` for a single node.
    pub id: Option<u64>,
    /// Its health.
    pub health: Health,
    /// Whether a read has found damaged data.
    pub has_met_damage: bool,
    /// Whether it refuses pushes because a disk is full.
    pub is_storage_full: bool,
    /// How close it is to its memory limit.
    pub memory: MemoryPressure,
    /// Whether writes would be faster with one shared log.
    pub advises_shared_logs: bool,
}

/// The findings of a node about itself.
pub fn of_node(node: NodeEvidence) -> Vec<Finding> {
    let (health, node_id) = (node.health, node.id);
    let name = node_id.map_or("the node".to_owned(), |id| format!("node {id}"));
    let mut findings = Vec::new();
    let is_damaged = health.damage.is_some() || node.has_met_damage;
    if let Some(refused) = &health.refused {
        let cause = format!("A log entry cannot be applied on {name}: {}", refused.error);
        let next = "Keep its data directory, and see docs/cluster-recovery.md.";
        findings.push(Finding::new(
            Code::ApplyFailure,
            Critical,
            [&cause, "It has stopped.", next],
        ));
    } else if !health.serving && !is_damaged {
        let cause = format!("{} is not serving.", capitalized(&name));
        let effect = format!("Its health check fails: {}", health.reason.unwrap_or_default());
        let next = "If this does not end by itself, read the node's log.";
        // The other members serve while one of them catches up.
        let severity =
            if health.is_clustered && health.role != "leader" { Warning } else { Critical };
        findings.push(Finding::new(Code::NodeUnavailable, severity, [&cause, &effect, next]));
    }
    if node.is_storage_full {
        let cause = match node_id {
            Some(id) => format!("The disk of node {id} is full, or those of a majority are."),
            None => "The disk is full.".to_owned(),
        };
        let effect = "Pushes are refused. Pops and acks still work.";
        let next = "Enlarge the volume, or see what holds the space.";
        let finding = Finding::new(Code::DiskFull, Critical, [&cause, effect, next]);
        findings.push(finding.with_command("queen usage"));
    }
    if is_damaged {
        let cause = format!("Corrupt data was detected on {name}.");
        let effect = "That data is never served, so reads of it fail.";
        let next = "The node's log names the file. Check the disk, and replace the node or restore a backup.";
        findings.push(Finding::new(Code::Damage, Critical, [&cause, effect, next]));
    }
    if node.memory != MemoryPressure::None {
        let cause = format!("Memory is short on {name}.");
        let (severity, effect) = if node.memory == MemoryPressure::Hard {
            (Critical, "Pushes and listings are refused.")
        } else {
            (Warning, "Listings are refused.")
        };
        let texts = [&*cause, effect, "Give the node more memory, or see what holds it."];
        findings
            .push(Finding::new(Code::MemoryPressure, severity, texts).with_command("queen usage"));
    }
    for finding in &mut findings {
        finding.node_id = node_id;
    }
    if node.advises_shared_logs {
        let texts = [
            "Each round of writes syncs the logs of many queues.",
            "Writes are slower than with one shared log.",
            "Read how to change the layout.",
        ];
        findings.push(
            Finding::new(Code::SharedLogs, Info, texts).with_command("queen relayout --help"),
        );
    }
    findings
}

/// A node without a leader is also unavailable, and Raft groups share their link.
pub fn drop_repeats(findings: &mut Vec<Finding>) {
    let has_leader = findings.iter().all(|it| it.code != Code::NoLeader);
    let mut causes = BTreeSet::new();
    findings.retain(|it| {
        (has_leader || it.code != Code::NodeUnavailable) && causes.insert(it.cause.clone())
    });
}

/// `is_live` tells whether the leader has recently heard from another member.
pub fn of_cluster(members: &Members, is_live: impl Fn(&Member) -> bool) -> Option<Finding> {
    if members.leader.is_none() {
        let texts = [
            "The cluster has no leader.",
            "Writes are unavailable until a majority of the nodes is running.",
            "Restart the unreachable nodes, and change nothing else.",
        ];
        return Some(Finding::new(Code::NoLeader, Critical, texts).with_command(CLUSTER_STATUS));
    }
    let voters = || members.members.iter().filter(|member| member.is_voter);
    let away = voters().filter(|it| it.node != members.node && !is_live(it)).count();
    // Only the leader observes the others.
    if away == 0 || !members.leads {
        return None;
    }
    let all = voters().count();
    let cause =
        format!("{away} of {all} nodes {} unreachable.", if away == 1 { "is" } else { "are" });
    let effect = if all - away <= all / 2 + 1 {
        "One more failure will stop all writes."
    } else {
        "The cluster still has a quorum."
    };
    let texts = [&*cause, effect, "Restart or replace the unreachable nodes."];
    Some(Finding::new(Code::NodesUnreachable, Critical, texts).with_command(CLUSTER_STATUS))
}

/// The findings about the link to another cluster.
pub fn of_link(link: &LinkStatus) -> Vec<Finding> {
    const UNPROTECTED: &str = "A failover would lose every write since copying stopped.";
    const SEED: &str = "Seed the standby again.";
    let mut found = Vec::new();
    let mut add = |code, severity, texts: [&str; 3]| {
        found.push(Finding::new(code, severity, texts).with_command("queen standby status"));
    };
    let breakage = |missing: u64| match missing {
        0 => "it has another history".to_owned(),
        _ => format!("the source has purged entries that it needs ({missing})"),
    };
    if let Some(fence) = link.fence {
        let why = if fence.is_manual {
            "an operator has fenced it"
        } else {
            "the other cluster was promoted"
        };
        let lost =
            fence.uncopied.map(|it| format!(" The other cluster lacks its last {it} entries."));
        let effect = format!("It refuses writes.{}", lost.unwrap_or_default());
        let cause = format!("This cluster is fenced: {why}.");
        add(
            Code::LinkFenced,
            Critical,
            [&cause, &effect, "Seed this cluster again, or unfence it."],
        );
    }
    match link.other {
        Some(OtherCluster::Writable) => {
            let (cause, next) = ("Both clusters accept writes.", "Stop or fence one of them.");
            add(Code::LinkSplitBrain, Critical, [cause, "Their data diverges.", next]);
        }
        Some(_) => {
            let next = "Back it up, and seed it again to make it a standby.";
            let effect = "This cluster has no standby.";
            add(Code::LinkOtherFenced, Warning, ["The other cluster is fenced.", effect, next]);
        }
        None => {}
    }
    for (name, missing) in link.readers.iter().filter_map(|it| Some((&it.name, it.missing?))) {
        let cause =
            format!("The link to standby {} is broken: {}.", quoted(name), breakage(missing));
        add(Code::LinkBroken, Critical, [&cause, UNPROTECTED, SEED]);
    }
    if let Some(follower) = link.follower.as_ref().filter(|_| link.fence.is_none()) {
        let why = follower.error.as_ref().map_or(".".to_owned(), |error| format!(": {error}"));
        if let Some(missing @ 1..) = follower.missing {
            let cause = format!("The link to the source is broken: {}.", breakage(missing));
            add(Code::LinkBroken, Critical, [&cause, UNPROTECTED, SEED]);
        } else if follower.state == FollowerState::Halted {
            add(
                Code::LinkHalted,
                Critical,
                [&format!("The standby has halted{why}"), UNPROTECTED, SEED],
            );
        } else if follower.state == FollowerState::Waiting {
            let cause = format!("The standby is not copying{why}");
            add(
                Code::LinkWaiting,
                Warning,
                [&cause, UNPROTECTED, "Check the source and the network."],
            );
        }
        if matches!(follower.digest, Some((_, false))) {
            let next = "Keep a backup of both clusters, and seed the standby again.";
            let effect = "A failover would serve other data.";
            add(
                Code::LinkDiffers,
                Critical,
                ["The standby differs from its source.", effect, next],
            );
        }
    }
    if !link.is_holding && link.readers.iter().any(|reader| reader.missing.is_none()) {
        let texts = [
            "The log is not held for the standby.",
            "A standby that is behind may need a new seed.",
            "Check that the standby is running, and that this disk has room.",
        ];
        add(Code::LinkNotHeld, Warning, texts);
    }
    found
}
