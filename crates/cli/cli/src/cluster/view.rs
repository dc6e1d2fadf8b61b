//! The members of a cluster and their health.
//!
//! The leader's view has the replication lag, but shows a failed node as live for a few more seconds. It is therefore
//! combined with the state that each member reports now.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::groups::Group;
use super::report::MemberReport;
use crate::failure::Failure;
use crate::node::{Call, Node, Reply};

/// The timeout of each of the two requests.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// The node that is asked for its ID may be one that hangs.
const ID_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct View {
    /// `leader`, or `follower` if no leader responded.
    source: String,
    pub(super) leader: Option<u64>,
    pub(super) term: u64,
    pub(super) voters: Vec<u64>,
    pub(super) change_in_flight: bool,
    promote_max_lag: u64,
    #[serde(default, skip_serializing)]
    committed_index: u64,
    pub(super) members: Vec<Member>,
    /// The node at `--url`.
    #[serde(skip)]
    pub(super) contacted: Option<u64>,
    /// Empty if there is one Raft group. Otherwise the fields above are those of group 0, with the worst state of any group.
    #[serde(skip_deserializing, skip_serializing_if = "Vec::is_empty")]
    pub(super) groups: Vec<Group>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Member {
    #[serde(rename = "nodeId")]
    pub(super) id: u64,
    pub(super) voter: bool,
    pub(super) raft: String,
    pub(super) http: String,
    live: bool,
    /// The last entry that the leader knows it has.
    #[serde(skip_serializing)]
    matched: Option<u64>,
    /// Log entries behind the leader.
    pub(super) lag: Option<u64>,
    #[serde(default)]
    pub(super) report: MemberReport,
    #[serde(skip_deserializing)]
    pub(super) version: Option<String>,
    /// Why the member is not healthy.
    #[serde(skip_deserializing)]
    pub(super) problem: Option<String>,
    /// Why the member's `/health` fails. It may replicate all the same, so this does not prevent a membership change.
    #[serde(skip)]
    refusal: Option<String>,
    /// Whether the member reports that it serves with a leader.
    #[serde(skip)]
    is_serving: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    node_id: u64,
    state: String,
    reason: Option<String>,
    version: Option<String>,
}

/// The ID of the node at one URL. `None` if it has failed, or is not part of a cluster.
pub(super) fn node_id(node: &Node) -> Option<u64> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Status {
        node_id: u64,
    }
    let reply = node.call(&Call::get(&["api", "v1", "raft", "status"]).within(ID_TIMEOUT)).ok()?;
    Some(reply.read::<Status>().ok()?.node_id)
}

impl View {
    fn requests() -> [Call; 2] {
        [&["api", "v1", "system", "raft", "membership"][..], &["api", "v1", "raft", "members"]]
            .map(|route| Call::get(route).within(READ_TIMEOUT))
    }

    pub(super) fn fetch(node: &Node) -> Result<Self, Failure> {
        #[derive(Deserialize)]
        struct Reports {
            #[serde(rename = "self")]
            contacted: u64,
            members: Vec<Report>,
        }
        let [membership, reports] = Self::requests();
        let mut view = Self::parse(&node.call(&membership)?)?;
        let Reports { contacted, members: reports } = node.call(&reports)?.read()?;
        view.contacted = Some(contacted);
        let lag_max = view.has_leader().then_some(view.promote_max_lag);
        for member in &mut view.members {
            let report = reports.iter().find(|report| report.node_id == member.id);
            member.version = report.and_then(|report| report.version.clone());
            member.problem = member.diagnose(report.map(|report| &*report.state), lag_max);
            member.refusal = report.and_then(|report| report.reason.clone());
            member.is_serving = member.refusal.is_none()
                && report.is_some_and(|report| matches!(&*report.state, "leader" | "follower"));
        }
        Ok(view)
    }

    /// Makes each member's own reason for not serving its problem.
    ///
    /// Returns whether the cluster has a leader that only the contacted node lacks. The other members then speak for themselves.
    pub(super) fn include_refusals(&mut self) -> bool {
        let is_cut_off = !self.has_leader()
            && self.members.iter().any(|member| member.is_serving)
            && self.members.iter().any(|it| Some(it.id) == self.contacted && it.refusal.is_some());
        let state =
            if is_cut_off || self.has_leader() { "not serving" } else { "without a leader" };
        for member in &mut self.members {
            if member.live && member.report.snapshot.is_some() {
                // Its own reason is only that it is behind.
                continue;
            }
            if let Some(reason) = &member.refusal {
                member.problem = Some(format!("{state}: {reason}"));
            } else if is_cut_off && member.is_serving {
                member.problem = None;
            }
        }
        is_cut_off
    }

    /// Reads the `membership` field of a response. The members' own reports are not included.
    pub(super) fn parse(reply: &Reply) -> Result<Self, Failure> {
        #[derive(Deserialize)]
        struct Response {
            membership: Option<View>,
            #[serde(default)]
            groups: Vec<Part>,
            error: Option<String>,
        }
        #[derive(Deserialize)]
        struct Part {
            group: usize,
            body: Response,
        }
        let view_of = |body: Response| {
            let reason = body.error.unwrap_or_else(|| "the response has no membership".to_owned());
            body.membership.ok_or_else(|| Failure::said(reason))
        };
        let mut response = reply.read::<Response>()?;
        let parts = std::mem::take(&mut response.groups).into_iter();
        let groups = parts.map(|part| Ok(Group { group: part.group, view: view_of(part.body)? }));
        let groups = groups.collect::<Result<Vec<_>, Failure>>()?;
        let mut view = view_of(response)?;
        for group in &groups {
            view.include(group);
        }
        view.groups = groups;
        Ok(view)
    }

    /// Combines one group's view with this one. Groups with different members count as a change in flight.
    fn include(&mut self, Group { group, view }: &Group) {
        if !view.has_leader() {
            self.source.clone_from(&view.source);
        }
        let ids = |view: &Self| view.members.iter().map(|member| member.id).collect::<Vec<_>>();
        self.change_in_flight |=
            view.change_in_flight || view.voters != self.voters || ids(view) != ids(self);
        for theirs in &view.members {
            if let Some(own) = self.members.iter_mut().find(|own| own.id == theirs.id) {
                own.live &= theirs.live;
                own.report.include(&theirs.report);
                own.lag = own.lag.zip(theirs.lag).map(|(a, b)| a.max(b));
                continue;
            }
            // Left over from an interrupted removal. Commands take group 0's address.
            let base = theirs.raft.rsplit_once(':').and_then(|(host, port)| {
                Some(format!("{host}:{}", port.parse::<usize>().ok()?.checked_sub(*group)?))
            });
            self.members.push(Member { raft: base.unwrap_or_default(), ..theirs.clone() });
        }
    }

    /// Whether a member leads the cluster, or at least one of its Raft groups.
    pub(super) fn leads_any(&self, id: u64) -> bool {
        (self.has_leader() && self.leader == Some(id))
            || self.groups.iter().any(|it| it.view.leads_any(id))
    }

    /// Whether some Raft group lacks a node, as after an interrupted change.
    pub(super) fn is_missing_in_a_group(&self, id: u64) -> bool {
        self.groups.iter().any(|group| group.view.member(id).is_none())
    }

    pub(super) fn has_leader(&self) -> bool {
        self.source == "leader"
    }

    pub(super) fn member(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The healthy voter with the least lag, other than `excluded`. A full one comes last.
    pub(super) fn best_voter(&self, excluded: Option<u64>) -> Option<&Member> {
        self.members
            .iter()
            .filter(|member| {
                let is_healthy = member.problem.is_none() && member.refusal.is_none();
                member.voter && is_healthy && Some(member.id) != excluded
            })
            .min_by_key(|member| (member.report.disk_full, member.lag))
    }

    /// Describes the unhealthy members among those that `include` selects.
    pub(super) fn problems(&self, include: impl Fn(&Member) -> bool) -> Option<String> {
        let problems: Vec<String> = (self.members.iter().filter(|member| include(member)))
            .filter_map(|member| {
                Some(format!("node {} is {}", member.id, member.problem.as_ref()?))
            })
            .collect();
        (!problems.is_empty()).then(|| problems.join(", "))
    }

    /// What the full disks mean for clients, if there are any.
    pub(super) fn disk_shortage(&self) -> Option<String> {
        let is_full = |member: &&Member| member.report.disk_full;
        let full: Vec<String> =
            self.members.iter().filter(is_full).map(|it| format!("node {}", it.id)).collect();
        let has_room =
            |it: &&Member| it.voter && it.live && it.report.snapshot.is_none() && !is_full(it);
        let effect = if self.members.iter().filter(is_full).any(|it| self.leads_any(it.id))
            || self.members.iter().filter(has_room).count() <= self.voters.len() / 2
        {
            "Every node refuses pushes"
        } else {
            "A full node refuses its own clients' pushes, and stops if other writes fill its disk"
        };
        (self.has_leader() && !full.is_empty()).then(|| {
            format!(
                "over the disk limit: {}. {effect}: free space or grow the volume",
                full.join(", ")
            )
        })
    }

    /// A warning if the voters with room are a majority now, and are none without one of them.
    pub(super) fn stop_warning(&self) -> Option<String> {
        let voters = self.members.iter().filter(|member| member.voter);
        let (full, roomy): (Vec<_>, Vec<_>) = voters.partition(|member| member.report.disk_full);
        let names = |members: &[&Member], separator| {
            members.iter().map(|it| format!("node {}", it.id)).collect::<Vec<_>>().join(separator)
        };
        (!full.is_empty() && roomy.len() == self.voters.len() / 2 + 1).then(|| {
            format!(
                "over the disk limit: {}. While {} is stopped, every node refuses pushes: free space or grow the volume first",
                names(&full, ", "),
                names(&roomy, " or ")
            )
        })
    }

    /// Each Raft group's own view.
    fn of_groups(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.groups.iter().skip(1).map(|group| &group.view))
    }

    /// The commit index of each Raft group.
    pub(super) fn commit_indexes(&self) -> Vec<u64> {
        self.of_groups().map(|view| view.committed_index).collect()
    }

    /// Describes a selected member that has not reached these earlier commit indexes. A small lag
    /// is no substitute, because a few entries can be gigabytes.
    pub(super) fn behind(
        &self,
        indexes: &[u64],
        include: impl Fn(&Member) -> bool,
    ) -> Option<String> {
        self.of_groups().zip(indexes).enumerate().find_map(|(group, (view, &index))| {
            let member = view.members.iter().find(|it| include(it) && it.matched < Some(index))?;
            let matched = member.matched.unwrap_or(0);
            let place =
                if self.groups.is_empty() { String::new() } else { format!(" in group {group}") };
            Some(format!("node {} is at entry {matched} of {index}{place}", member.id))
        })
    }

    pub(super) fn voter_list(&self) -> String {
        self.voters.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
    }
}

impl Member {
    /// Whether it has stopped on a full volume, or has no room for the snapshot that it needs.
    pub(super) fn has_overflowed(&self) -> bool {
        self.report.snapshot.as_ref().is_some_and(|snapshot| snapshot.missing_bytes > 0)
            || self.refusal.as_ref().is_some_and(|it| it.contains("No space left on device"))
    }

    /// `lag_max` is absent if there is no leader to measure the lag.
    fn diagnose(&self, state: Option<&str>, lag_max: Option<u64>) -> Option<String> {
        if let Some(snapshot) = &self.report.snapshot
            && (snapshot.phase != "waiting" || self.live)
        {
            return Some(snapshot.description.clone());
        }
        match (state, lag_max, self.lag) {
            (None | Some("unreachable"), ..) => Some("unreachable".to_owned()),
            (_, None, _) => Some("without a leader".to_owned()),
            (Some(state), ..) if self.voter && !matches!(state, "leader" | "follower") => {
                Some(format!("not voting (state {state})"))
            }
            _ if !self.live => Some("not responding to the leader".to_owned()),
            (.., None) => Some("not receiving the log yet".to_owned()),
            (_, Some(max), Some(lag)) if lag > max => Some(format!("{lag} entries behind")),
            _ => None,
        }
    }
}
