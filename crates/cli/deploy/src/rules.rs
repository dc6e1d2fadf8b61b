//! The decisions of a rollout. It must be able to repair a broken cluster, and must not break a
//! working one. `all` is the status of every host of the installation.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::status::{Baseline, Condition, Member, Status};

/// Longer than clients avoid a node that has failed, and than a node takes to measure its memory
/// and its disk.
pub(crate) const STEADY: Duration = Duration::from_secs(6);
/// How long a refusal or an election may last before it counts. Catching up takes memory.
pub(crate) const GRACE: Duration = Duration::from_secs(15);

/// Sorts the hosts: those that do not serve, then an interrupted change, then from worst to best.
pub(crate) fn order(host: &Status) -> impl Ord + use<> {
    (host.baseline().condition.serves(), host.unconfirmed.is_none(), host.condition.rank(), host.id)
}

/// The members as the serving nodes see them. The view of any other node may be old.
fn members(all: &[Status]) -> impl Iterator<Item = &Member> {
    all.iter().filter(|host| host.condition.serves()).flat_map(|host| &host.members)
}

/// Whether the cluster works, and the host has yet to be added to it.
pub(crate) fn is_outsider(host: &Status, all: &[Status]) -> bool {
    let is_listed = members(all).any(|member| member.node_id == host.id);
    members(all).next().is_some() && !is_listed && !host.condition.serves()
}

/// Whether no working majority needs the host's node.
pub(crate) fn may_stop(host: &Status, all: &[Status]) -> bool {
    let knows_voters = members(all).next().is_some();
    let voters: BTreeSet<u32> = if knows_voters {
        members(all).filter(|member| member.voter).map(|member| member.node_id).collect()
    } else {
        all.iter().map(|host| host.id).collect()
    };
    if host.condition == Condition::Stopped || !voters.contains(&host.id) || voters.len() == 1 {
        return true;
    }
    let majority = voters.len() / 2 + 1;
    if !all.iter().any(|host| host.condition.serves()) {
        // The nodes that do not respond may be a working majority.
        let is_unknown = |host: &&Status| matches!(host.condition, Condition::Unknown(_));
        return !is_unknown(&host) || all.iter().filter(is_unknown).count() < majority;
    }
    let serves = |id: u32| match all.iter().find(|host| host.id == id).map(|it| &it.condition) {
        None | Some(Condition::Unknown(_)) => members(all).any(|it| it.node_id == id && it.serving),
        Some(condition) => condition.serves(),
    };
    let others = voters.iter().filter(|id| **id != host.id && serves(**id)).count();
    others >= majority && (knows_voters || others == voters.len() - 1)
}

/// Whether a change has harmed a node that was serving.
pub(crate) fn is_worse(before: &Condition, now: &Condition) -> bool {
    before.serves() && now.rank() < before.rank()
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Wait,
    Keep,
    PutBack,
}

/// Decides on a change, given for how long the node has been in its present condition.
pub(crate) fn verdict(before: &Condition, now: &Condition, lasted: Duration) -> Verdict {
    if !before.serves() {
        // It may need the next host for a majority.
        Verdict::Keep
    } else if !is_worse(before, now) {
        if lasted >= STEADY { Verdict::Keep } else { Verdict::Wait }
    } else if now.serves() && lasted >= GRACE {
        Verdict::PutBack
    } else {
        // A node that does not serve may be catching up, until the timeout.
        Verdict::Wait
    }
}

/// Whether the cluster version cannot rise, or have risen, above that of the previous program.
///
/// The reported version is no proof: it can rise at any moment, and a single node reports it late.
pub(crate) fn may_put_program_back(before: &Baseline, host: &Status, all: &[Status]) -> bool {
    let Some(previous) = before.supported_version else { return false };
    let is_no_newer = |host: &Status| host.supported_version.is_some_and(|it| it <= previous);
    is_no_newer(host) || all.iter().any(|other| other.condition.serves() && is_no_newer(other))
}

/// Whether the node obeys its host's credentials. A stopped one reads them when it starts.
pub(crate) fn has_loaded_credentials(host: &Status, has_new_secret: bool) -> bool {
    let loaded = host.own().and_then(|own| own.revocations).unwrap_or_default();
    let has_secret = host.accepts_token || !has_new_secret;
    host.condition == Condition::Stopped || (has_secret && loaded >= host.revoked.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn condition(letter: char) -> Condition {
        match letter {
            'A' => Condition::Admitting,
            'R' => Condition::Refusing(String::new()),
            'L' => Condition::Locked(String::new()),
            'F' => Condition::Failing(String::new()),
            'U' => Condition::Unknown(String::new()),
            _ => Condition::Stopped,
        }
    }

    /// A host for the initial of each condition. The first `voters` IDs are the members.
    fn hosts(letters: &str, voters: u32) -> Vec<Status> {
        let member = |node_id| Member { node_id, voter: true, ..Member::default() };
        let host = |(id, letter)| Status {
            id,
            condition: condition(letter),
            members: (1..=voters).filter(|_| "ARF".contains(letter)).map(member).collect(),
            ..Status::default()
        };
        (1..).zip(letters.chars()).map(host).collect()
    }

    #[test]
    fn unhealthy_hosts_go_first_and_then_an_interrupted_change() {
        let mut all = hosts("AARFS", 5);
        all[1].unconfirmed = Some(all[1].baseline());
        all.sort_by_key(order);
        assert_eq!(all.iter().map(|host| host.id).collect::<Vec<_>>(), [5, 4, 2, 3, 1]);
    }

    #[test]
    fn a_voter_stops_only_if_no_working_majority_needs_it() {
        for (letters, voters, expected) in [
            ("A", 0, "y"),
            ("AF", 1, "yy"),
            ("AA", 2, "nn"),
            ("ARR", 3, "yyy"),
            ("AAS", 3, "nny"),
            ("AAU", 3, "nny"),
            ("AFS", 3, "nny"),
            ("AAAF", 3, "yyyy"),
            ("AAAF", 4, "nnny"),
            ("AAAAU", 5, "yyyyy"),
            ("AAA", 5, "nnn"),
            ("FFU", 3, "yyy"),
            ("UUF", 3, "nny"),
            ("LLL", 3, "yyy"),
            ("LLLLF", 3, "nnnny"),
        ] {
            let all = hosts(letters, voters);
            let found = all.iter().map(|host| if may_stop(host, &all) { 'y' } else { 'n' });
            assert_eq!(found.collect::<String>(), expected, "{letters} with {voters} voters");
        }
    }

    #[test]
    fn only_a_working_cluster_has_outsiders() {
        for (letters, expected) in [("AAAF", true), ("FFFF", false), ("AAF", false)] {
            let all = hosts(letters, 3);
            assert_eq!(is_outsider(all.last().unwrap(), &all), expected, "{letters}");
        }
    }

    #[test]
    fn a_change_is_put_back_if_the_node_stays_worse() {
        for (before, now, seconds, expected) in [
            ('A', 'A', 1, Verdict::Wait),
            ('A', 'A', 6, Verdict::Keep),
            ('A', 'R', 6, Verdict::Wait),
            ('A', 'R', 15, Verdict::PutBack),
            ('A', 'L', 15, Verdict::PutBack),
            ('A', 'F', 60, Verdict::Wait),
            ('R', 'R', 6, Verdict::Keep),
            ('S', 'F', 0, Verdict::Keep),
        ] {
            let found = verdict(&condition(before), &condition(now), Duration::from_secs(seconds));
            assert_eq!(found, expected, "{before} to {now} for {seconds} s");
        }
    }

    #[test]
    fn a_program_goes_back_only_while_the_cluster_version_cannot_rise() {
        let before = Baseline { condition: Condition::Admitting, supported_version: Some(11) };
        for (letters, versions, expected) in [
            ("RAA", &[Some(12), Some(12), Some(11)][..], true),
            ("RAA", &[Some(12), Some(12), Some(12)], false),
            ("RAF", &[Some(12), Some(12), Some(11)], false),
            ("R", &[Some(11)], true),
            ("R", &[Some(12)], false),
            ("S", &[None], false),
        ] {
            let mut all = hosts(letters, 3);
            for (host, version) in all.iter_mut().zip(versions) {
                host.supported_version = *version;
            }
            assert_eq!(may_put_program_back(&before, &all[0], &all), expected, "{versions:?}");
        }
    }

    #[test]
    fn a_running_node_must_confirm_its_credentials() {
        let mut host = hosts("A", 1).remove(0);
        host.revoked.insert("token 0".to_owned());
        assert!(!has_loaded_credentials(&host, false));
        host.members[0].revocations = Some(1);
        assert!(has_loaded_credentials(&host, false));
        assert!(!has_loaded_credentials(&host, true));
    }
}
