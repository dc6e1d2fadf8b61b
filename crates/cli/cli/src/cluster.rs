//! `queen cluster`: shows the members of a cluster, changes the membership, and moves the leadership.

mod groups;
mod membership;
mod procedure;
mod report;
mod view;
mod wait;

use std::time::{Duration, Instant};

use clap::Subcommand;
use clap::builder::{NonEmptyStringValueParser, RangedU64ValueParser};
use queen_input::durations;

use crate::failure::Failure;
use crate::node::{Connection, Node};
use crate::output::{Output, print_line};
use crate::table::Column::{Number, Text};
use crate::table::{Table, or_dash};
use crate::{note, retry};
use procedure::Procedure;
use view::View;

/// Longer than a failover takes with the default settings.
const ELECTION_WAIT: Duration = Duration::from_secs(4);

const NO_LEADER: &str = "the cluster has no leader: restart the nodes that are down, and see \"A majority is down\" in docs/cluster-recovery.md";

/// The arguments of `queen cluster`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen cluster status
  queen cluster wait
  queen cluster add 4 --raft 10.0.0.14:7400 --http 10.0.0.14:6632
  queen cluster replace 3
  queen cluster transfer-leader

Point --url at any healthy member, or list several. With authentication enabled, these commands need the admin role. An interrupted
command continues when it is run again.")]
pub struct Args {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show each member's role, health and lag. The exit code is 1 unless all are healthy.
    Status {
        /// Print the result as a JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Wait until the next node of a rolling restart may be stopped.
    Wait(wait::Wait),
    /// Print the number of the Raft group that holds a tenant.
    Locate {
        /// A tenant's UUID, or its name in the tenant claim of a token.
        #[arg(default_value = "00000000-0000-0000-0000-000000000001", value_parser = NonEmptyStringValueParser::new())]
        tenant: String,
    },
    /// Add an empty node as a learner, wait until it has caught up, and promote it to a voter.
    Add(membership::Add),
    /// Remove a member, if the other voters are healthy.
    Remove(membership::Remove),
    /// Remove a failed member, wait until it restarts on an empty directory, and add it again.
    Replace(membership::Replace),
    /// Make another voter the leader, for example before maintenance.
    TransferLeader {
        /// The new leader; defaults to the healthy follower with the least lag.
        #[arg(value_parser = node_id())]
        id: Option<u64>,
        /// Give up after this time.
        #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = durations::positive_seconds)]
        timeout: u64,
    },
}

fn node_id() -> RangedU64ValueParser {
    clap::value_parser!(u64).range(1..)
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let mut node = Node::of_any_release(&args.connection)?;
    if !matches!(args.action, Action::Status { .. } | Action::Wait(_) | Action::Locate { .. }) {
        crate::standby::require_one_cluster(&node)?;
    }
    // A node that leaves cannot report the result, so only the others of the list are used. Each is
    // asked for its ID, because the client can move to the leader at any time.
    if let Action::Remove(membership::Remove { id, .. })
    | Action::Replace(membership::Replace { id, .. }) = &args.action
        && node.is_list()
        && let Some(others) = node.without(|one| view::node_id(one) == Some(*id))?
    {
        node = others;
    }
    match &args.action {
        Action::Status { json } => status(&node, *json),
        Action::Wait(args) => wait::run(args, &node),
        Action::Locate { tenant } => groups::locate(&node, tenant),
        Action::Add(args) => membership::add(args, &node),
        Action::Remove(args) => membership::remove(args, &node),
        Action::Replace(args) => membership::replace(args, &node),
        Action::TransferLeader { id, timeout } => transfer_leader(&node, *id, *timeout),
    }
}

/// The URL of each member's HTTP address.
pub(crate) fn member_urls(node: &Node) -> Result<Vec<String>, Failure> {
    Ok(View::fetch(node)?.members.iter().map(|member| node.url_of(&member.http)).collect())
}

fn view_with_leader(node: &Node) -> Result<View, Failure> {
    let started = Instant::now();
    loop {
        let view = View::fetch(node)?;
        if view.has_leader() {
            return Ok(view);
        }
        if started.elapsed() >= ELECTION_WAIT {
            return Err(Failure::said(NO_LEADER));
        }
        retry::pause(ELECTION_WAIT / 20);
    }
}

fn status(node: &Node, json: bool) -> Result<(), Failure> {
    let mut view = View::fetch(node)?;
    let is_cut_off = view.include_refusals();
    let mut output = Output::new();
    if json {
        output.json_of(&view)?;
    } else {
        let table = Table::of(&view.members, |member| {
            let role = if view.leads_any(member.id) {
                "leader"
            } else if member.voter {
                "voter"
            } else {
                "learner"
            };
            [
                Number("NODE").with(member.id),
                Text("ROLE").with(role),
                Text("HEALTH").with(member.problem.as_deref().unwrap_or("healthy")),
                Number("LAG").with(or_dash(member.lag)),
                Text("VERSION").with(or_dash(member.version.as_ref())),
                Text("RAFT").with(&member.raft),
                Text("HTTP").with(&member.http),
                Number("DISK").with(or_dash(member.report.disk())),
                Number("FREE").with(or_dash(member.report.free())),
                Number("CLOCK").with(or_dash(member.report.clock())),
                Number("SYNC").with(or_dash(member.report.sync())),
            ]
        });
        output.table(&table, "no members")?;
        if !view.groups.is_empty() {
            groups::print(&view.groups, &mut output)?;
        }
    }
    output.flush()?;
    if is_cut_off {
        note(
            "the node at --url cannot reach the leader, so this is only its own view: use another node for the leader's",
        );
    }
    for member in view.members.iter().filter(|member| member.report.has_wrong_clock()) {
        note(&format!(
            "the clock of node {} differs from the cluster's time: check NTP",
            member.id
        ));
    }
    if let Some(shortage) = view.disk_shortage() {
        note(&shortage);
    }
    for member in view.members.iter().filter(|member| member.has_overflowed()) {
        note(&membership::overflow_advice(node, &view, member));
    }
    if view.change_in_flight {
        note("a membership change is in progress; if it was interrupted, run its command again");
    }
    if !view.has_leader() && !is_cut_off {
        return Err(Failure::said(NO_LEADER));
    }
    let health = node.health();
    if let Some(count) = health.as_ref().ok().map(|it| it.expiry_suspended).filter(|it| *it > 0) {
        let queues = crate::counted(count, "queue");
        note(&format!("expiry is suspended for {queues} after a restore: see `queen usage`"));
    }
    // An older node reports why it does not serve only in its `/health`.
    let problem = match view.problems(|_| true) {
        Some(problems) => Some(problems),
        None => health?.reason.map(|reason| format!("the node at --url reports: {reason}")),
    };
    problem
        .map_or(Ok(()), |problem| Err(Failure::said(format!("the cluster is degraded: {problem}"))))
}

fn transfer_leader(node: &Node, id: Option<u64>, timeout_s: u64) -> Result<(), Failure> {
    let view = view_with_leader(node)?;
    let target = match id {
        Some(id) => view.member(id).filter(|member| member.voter).ok_or_else(|| {
            Failure::said(format!("node {id} is not a voter: choose one of {}", view.voter_list()))
        })?,
        None => view.best_voter(view.leader).ok_or_else(|| {
            Failure::said("no other voter is healthy: run `queen cluster status` for details")
        })?,
    };
    let id = target.id;
    if let Some(problem) = &target.problem {
        return Err(Failure::said(format!("node {id} is {problem}: choose a healthy voter")));
    }
    if view.leader == Some(id) && view.groups.iter().all(|it| it.view.leader == Some(id)) {
        return print_line(&format!("node {id} is already the leader"));
    }
    let resume = "run `queen cluster status` to see which node leads".to_owned();
    let view = Procedure::new(node, timeout_s, resume).transfer_leader(id)?;
    print_line(&format!("node {id} is the leader in term {}", view.term))
}
