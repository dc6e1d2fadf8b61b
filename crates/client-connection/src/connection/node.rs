//! Decides for which other node a client leaves one after a probe (rules R10 and R11).

use super::contact::Contact;
use super::leader::{Health, Status};
use crate::clock::Moment;
use crate::transport::VersionCheck;

/// What the client knows about the node at one URL.
#[derive(Default)]
pub(super) struct Node {
    last_status: Option<Status>,
    /// According to its last `/health`, or to a later response that only a leader can produce.
    pub(super) is_leader: bool,
    /// Since the last probe, one of its attempts was overdue or cut short.
    pub(super) is_suspect: bool,
    pub(super) contact: Contact,
    pub(super) passed_check: VersionCheck,
}

impl Node {
    pub(super) fn record(&mut self, status: Status) {
        self.is_leader = status.is_leader;
        self.last_status = Some(status);
    }

    fn has_link_role_of(&self, other: &Status) -> bool {
        match &self.last_status {
            Some(own) => own.link_role == other.link_role,
            None => matches!(&*other.link_role, "primary" | "promoted"),
        }
    }
}

/// The healthy nodes that have the link role of `node`, last first.
fn peers<'a>(
    node: &'a Node,
    healths: &'a [Health],
) -> impl Iterator<Item = (usize, &'a Status)> + 'a {
    let healthy = healths.iter().enumerate().rev().filter_map(|(at, it)| Some((at, it.status()?)));
    healthy.filter(|(_, other)| node.has_link_role_of(other))
}

/// If the node at `index` was a leader, returns a leader with a higher term.
pub(super) fn successor(nodes: &mut [Node], index: usize, healths: &[Health]) -> Option<usize> {
    let node = nodes.get_mut(index).filter(|node| node.is_leader)?;
    let term = node.last_status.as_ref().map_or(0, |own| own.term);
    let newer = peers(node, healths).filter(|(_, other)| other.is_leader && other.term > term);
    let (best, _) = newer.max_by_key(|(_, other)| other.term)?;
    node.contact.end_doubt();
    Some(best)
}

/// Ends the probe that `began`. If the node at `index` has failed it, returns the node to use.
pub(super) fn substitute(
    nodes: &mut [Node],
    index: usize,
    healths: &[Health],
    began: Moment,
) -> Option<usize> {
    let now = Moment::now();
    let is_silent = nodes.get_mut(index)?.contact.count_miss(began);
    let node = nodes.get(index)?;
    let has_failed = if node.is_leader {
        is_silent && node.contact.is_unreachable(now)
    } else {
        is_silent || matches!(healths.get(index), Some(Health::Failing))
    };
    let is_avoided = |at: usize| nodes.get(at).is_some_and(|it| it.contact.is_avoided(now));
    let usable = peers(node, healths).filter(|(_, other)| has_failed && other.knows_leader);
    let (best, _) = usable.max_by_key(|&(at, it)| (!is_avoided(at), it.is_leader, it.term))?;
    if is_silent {
        nodes.get_mut(index)?.contact.leave(now);
    }
    Some(best)
}
