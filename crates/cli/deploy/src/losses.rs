//! What an ordinary deployment must not paper over: lost data, a lost majority, and a plan that
//! lacks a member.

use anyhow::{Result, bail};
use queen_setup::Site;

use crate::restore;
use crate::status::{Condition, Member, Status};

const MAJORITY_LOST: &str = "\
    a majority of the hosts is down or empty, so the cluster has no leader. Bring them back with \
    their disks, and change nothing else. Only if those disks are lost for good, see \"Forced \
    recovery\" in docs/cluster-recovery.md, or restore a backup with --restore";

pub(crate) const UNPLANNED: &str = "see \"The plan lacks a member\" in docs/service.md";

/// Fails if the empty hosts would start a new broker, or could not join the old one.
pub(crate) fn check_empty_hosts(site: &Site, all: &[Status]) -> Result<()> {
    if all.iter().any(|host| host.condition.serves()) {
        return Ok(());
    }
    let (mut empty, mut has_backups) = (Vec::new(), false);
    for host in &site.hosts {
        if all.iter().any(|it| it.id == host.id && it.condition == Condition::Stopped) {
            let disk = restore::inspect(site, host)?;
            empty.extend(disk.is_empty.then_some(&*host.name));
            has_backups |= disk.has_backups;
        }
    }
    if !empty.is_empty() && lacks_majority(all, empty.len()) {
        bail!("{} would start empty, but {MAJORITY_LOST}", empty.join(" and "));
    }
    if has_backups && 2 * empty.len() > all.len() {
        let root = site.root.to_string_lossy();
        let root = queen_shell::quoted(&root);
        let survivors = if empty.len() < all.len() {
            " The other hosts may have newer data: see docs/cluster-recovery.md first."
        } else {
            ""
        };
        bail!(
            "{} would start empty, although there are backups in {}. No node was started.\
             {survivors} To get the data back, run `queen deploy {root} --restore`. To begin \
             without it, run `queen deploy {root} --start-empty`",
            empty.join(" and "),
            site.backup_dir
        );
    }
    Ok(())
}

/// The advice for a cluster that has worked, and most of whose hosts are gone.
pub(crate) fn majority_advice(all: &[Status]) -> Option<&'static str> {
    lacks_majority(all, 0).then_some(MAJORITY_LOST)
}

fn lacks_majority(all: &[Status], stopped_and_empty: usize) -> bool {
    let is_lost = |host: &&Status| host.condition != Condition::Stopped && !host.has_committed;
    all.iter().any(|host| host.has_committed)
        && !all.iter().any(|host| host.condition.serves())
        && 2 * (stopped_and_empty + all.iter().filter(is_lost).count()) > all.len()
}

/// The members that have no host in the plan. Only without a serving node does another's view count.
pub(crate) fn unplanned_members(all: &[Status]) -> Vec<&Member> {
    let knows = |host: &&Status| !host.members.is_empty();
    let view = all.iter().filter(knows).max_by_key(|host| host.condition.serves());
    let members = view.into_iter().flat_map(|host| &host.members);
    let is_own =
        |member: &Member| view.and_then(Status::own).is_some_and(|it| it.node_id == member.node_id);
    members.filter(|it| !is_own(it) && all.iter().all(|host| host.id != it.node_id)).collect()
}

/// Names one of [`unplanned_members`].
pub(crate) fn describe(member: &Member) -> String {
    let address = member.http.as_deref().unwrap_or("no address");
    format!(
        "node {} ({address}) is a member of the cluster, but is not in authority/plan.toml",
        member.node_id
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_that_has_worked_can_lose_its_majority() {
        // Survivor, unreachable, new or wiped, stopped.
        for (letters, empty, expected) in [
            ("VUU", 0, true),
            ("VNN", 0, true),
            ("VSS", 2, true),
            ("VUS", 1, true),
            ("VSS", 0, false),
            ("NSS", 2, false),
            ("VVUS", 1, false),
        ] {
            let host = |letter| Status {
                condition: match letter {
                    'S' => Condition::Stopped,
                    'U' => Condition::Unknown(String::new()),
                    _ => Condition::Failing(String::new()),
                },
                has_committed: letter == 'V',
                ..Status::default()
            };
            let all: Vec<_> = letters.chars().map(host).collect();
            assert_eq!(lacks_majority(&all, empty), expected, "{letters}");
        }
    }
}
