//! `queen cluster add`, `remove` and `replace`: the procedures of `docs/cluster-membership.md` with their safety checks.

use queen_input::durations;

use super::procedure::{Addresses, Procedure};
use super::view::{Member, View};
use super::{node_id, view_with_leader};
use crate::confirm::Confirmation;
use crate::failure::Failure;
use crate::node::Node;
use crate::note;
use crate::output::print_line;

#[derive(Debug, clap::Args)]
pub(super) struct Add {
    /// The new node's ID (its `QUEEN_RAFT_NODE_ID`).
    #[arg(value_parser = node_id())]
    id: u64,
    /// Its Raft address, as the other nodes reach it.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    raft: String,
    /// Its HTTP address, as the other nodes reach it.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    http: String,
    #[command(flatten)]
    join: Join,
}

#[derive(Debug, clap::Args)]
pub(super) struct Remove {
    /// Node ID.
    #[arg(value_parser = node_id())]
    pub(super) id: u64,
    #[command(flatten)]
    leave: Leave,
    /// Give up after this time.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = durations::positive_seconds)]
    timeout: u64,
}

#[derive(Debug, clap::Args)]
pub(super) struct Replace {
    /// Node ID.
    #[arg(value_parser = node_id())]
    pub(super) id: u64,
    /// The replacement's Raft address; defaults to the current one.
    #[arg(long, value_name = "HOST:PORT", requires = "http", value_parser = address)]
    raft: Option<String>,
    /// The replacement's HTTP address; defaults to the current one.
    #[arg(long, value_name = "HOST:PORT", requires = "raft", value_parser = address)]
    http: Option<String>,
    #[command(flatten)]
    leave: Leave,
    #[command(flatten)]
    join: Join,
}

#[derive(Debug, clap::Args)]
struct Join {
    /// Do not check from this machine that the node is running and empty.
    #[arg(long)]
    no_probe: bool,
    /// Give up after this time. Running the command again continues the procedure.
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = durations::positive_seconds)]
    timeout: u64,
}

#[derive(Debug, clap::Args)]
struct Leave {
    /// Continue although another voter is unhealthy, or the leader has no room to send a
    /// replacement its snapshot. The leader still requires a live majority.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

fn address(text: &str) -> Result<String, &'static str> {
    let is_host = |host: &str| {
        !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]".contains(c))
    };
    match text.rsplit_once(':') {
        Some((host, port)) if is_host(host) && matches!(port.parse::<u16>(), Ok(1..)) => {
            Ok(text.to_owned())
        }
        _ => Err("use HOST:PORT without a scheme, for example 10.0.0.14:7400"),
    }
}

fn addresses_of(member: &Member) -> Addresses {
    Addresses { raft: member.raft.clone(), http: member.http.clone() }
}

/// Rejects addresses that another member uses.
fn check_addresses(view: &View, id: u64, addresses: &Addresses) -> Result<(), Failure> {
    let Addresses { raft, http } = addresses;
    if raft == http {
        return Err(Failure::said(format!(
            "--raft and --http are both {raft}: they need different ports"
        )));
    }
    for other in view.members.iter().filter(|member| member.id != id) {
        if let Some(used) =
            [raft, http].into_iter().find(|it| [&other.raft, &other.http].contains(it))
        {
            return Err(Failure::said(format!(
                "{used} is an address of node {}: use another",
                other.id
            )));
        }
    }
    Ok(())
}

pub(super) fn add(args: &Add, node: &Node) -> Result<(), Failure> {
    let id = args.id;
    let addresses = Addresses { raft: args.raft.clone(), http: args.http.clone() };
    let view = view_with_leader(node)?;
    check_addresses(&view, id, &addresses)?;
    let member = view.member(id);
    if let Some(member) = member.filter(|member| addresses_of(member) != addresses) {
        return Err(Failure::said(format!(
            "node {id} is already a member at {} and {}: use another ID, or `queen cluster replace`",
            member.raft, member.http
        )));
    }
    if let Some(Member { voter: true, problem: Some(problem), .. }) = member
        && !view.change_in_flight
    {
        return Err(Failure::said(format!(
            "node {id} is already a voter, but is {problem}: restart it, or use `queen cluster replace`"
        )));
    }
    let resume =
        format!("run the command again to continue, or `queen cluster remove {id}` to undo it");
    let procedure = Procedure::new(node, args.join.timeout, resume);
    if member.is_none() {
        let start = start_instructions(id, &addresses);
        note(&format!("on node {id}: unless you have started it already, {start}"));
        add_learner(&procedure, id, &addresses, &args.join)?;
    } else if view.is_missing_in_a_group(id) {
        procedure.add_learner(id, &addresses)?;
    }
    promote(&procedure, id)
}

pub(super) fn remove(args: &Remove, node: &Node) -> Result<(), Failure> {
    let id = args.id;
    let view = view_with_leader(node)?;
    let Some(member) = view.member(id) else {
        return print_line(&format!("node {id} is not a member; voters: {}", view.voter_list()));
    };
    check_removal(node, &view, member, &args.leave, "removed")?;
    let procedure = Procedure::new(node, args.timeout, "run the command again to continue".into());
    let view = leave(&procedure, &view, id, &args.leave)?;
    print_line(&format!("removed node {id}; voters: {}", view.voter_list()))?;
    note(&format!("on node {id}: stop queen, and do not start it on its old data directory again"));
    warn_about_size(&view);
    Ok(())
}

pub(super) fn replace(args: &Replace, node: &Node) -> Result<(), Failure> {
    let id = args.id;
    let view = view_with_leader(node)?;
    let member = view.member(id);
    let given =
        args.raft.clone().zip(args.http.clone()).map(|(raft, http)| Addresses { raft, http });
    let addresses = given.or_else(|| member.map(addresses_of)).ok_or_else(|| {
        Failure::said(format!(
            "node {id} is not a member: to continue an interrupted replacement, give --raft and --http"
        ))
    })?;
    check_addresses(&view, id, &addresses)?;
    let is_in_place = member.is_some_and(|member| addresses_of(member) == addresses);
    let is_healthy = member.is_some_and(|member| member.problem.is_none());
    let is_voter = member.is_some_and(|member| member.voter);
    // Repeating a finished replacement must not remove the new node.
    if is_in_place && is_healthy && is_voter && !view.change_in_flight {
        note(&format!(
            "nothing was changed: to replace node {id} although it is healthy, stop it first"
        ));
        if let Some(obstacle) = snapshot_obstacle(&view, id) {
            note(&format!("warning: do not stop node {id} yet, because {obstacle}"));
        }
        return print_line(&format!("node {id} is a healthy voter; voters: {}", view.voter_list()));
    }
    let is_joining = is_in_place && (is_healthy || !is_voter);
    let outgoing = member.filter(|_| !is_joining);
    if let Some(member) = outgoing {
        if let Some(obstacle) = snapshot_obstacle(&view, id).filter(|_| !args.leave.force) {
            return Err(Failure::said(format!(
                "node {id} was not removed, because {obstacle}. If node {id} is lost, `queen cluster remove {id}` still removes it"
            )));
        }
        check_removal(
            node,
            &view,
            member,
            &args.leave,
            "removed until its replacement has caught up",
        )?;
    }
    let Addresses { raft, http } = &addresses;
    let resume = format!("continue with `queen cluster replace {id} --raft {raft} --http {http}`");
    note(&format!("if this is interrupted, {resume}"));
    let procedure = Procedure::new(node, args.join.timeout, resume);
    if outgoing.is_some() {
        let view = leave(&procedure, &view, id, &args.leave)?;
        note(&format!("removed node {id}; voters: {}", view.voter_list()));
    }
    if !is_joining {
        let start = start_instructions(id, &addresses);
        let clear = if member.is_some_and(Member::has_overflowed) {
            "empty its data directory or move it to another volume"
        } else {
            "move its data directory aside"
        };
        note(&format!("on node {id}: stop queen, {clear}, and {start}"));
        add_learner(&procedure, id, &addresses, &args.join)?;
    } else if view.is_missing_in_a_group(id) {
        procedure.add_learner(id, &addresses)?;
    }
    promote(&procedure, id)
}

/// How to bring back a member whose volume has overflowed.
pub(super) fn overflow_advice(node: &Node, view: &View, member: &Member) -> String {
    let id = member.id;
    let grow = format!(
        "node {id} has run out of space: grow its volume, and restart it if it has stopped"
    );
    // Its data may be needed unless the other voters are sound.
    let is_spare =
        member.voter && view.has_leader() && view.problems(|it| it.voter && it.id != id).is_none();
    let Some(other) = view.best_voter(Some(id)).filter(|_| is_spare) else { return grow };
    format!(
        "{grow}. Or, if the data that `queen usage` shows fits that volume, rebuild the node:\n  \
         1. run `queen cluster replace {id} --url {}`\n  \
         2. once that has removed node {id}, stop the node and empty its data directory\n  \
         3. start it with QUEEN_RAFT_JOIN=true, and again if it exits with code 75",
        node.url_of(&other.http)
    )
}

/// Why a replacement of node `id` would get no snapshot, and the remedy.
fn snapshot_obstacle(view: &View, id: u64) -> Option<String> {
    let successor = view.best_voter(Some(id)).filter(|_| view.leads_any(id));
    let sends = |it: &Member| successor.map_or(view.leads_any(it.id), |next| next.id == it.id);
    let sender = view.members.iter().find(|it| sends(it) && it.report.copy_missing_bytes > 0)?;
    Some(format!(
        "node {} lacks about {} MiB to send a snapshot: free space on its volume, or transfer the leadership to a voter with room",
        sender.id,
        sender.report.copy_missing_bytes.div_ceil(1 << 20)
    ))
}

/// Checks that the cluster can do without a member, and asks for confirmation.
fn check_removal(
    node: &Node,
    view: &View,
    member: &Member,
    args: &Leave,
    action: &str,
) -> Result<(), Failure> {
    let id = member.id;
    let remaining = view.voters.iter().filter(|voter| **voter != id).count();
    if remaining == 0 {
        return Err(Failure::said(format!("node {id} is the only voter: add another node first")));
    }
    if member.voter
        && !args.force
        && let Some(problems) = view.problems(|other| other.voter && other.id != id)
    {
        return Err(Failure::said(format!(
            "node {id} was not removed, because {problems}: restore the other voters first, or use --force"
        )));
    }
    if view.contacted == Some(id) {
        let example = view
            .best_voter(Some(id))
            .map(|other| format!(", such as {}", node.url_of(&other.http)));
        return Err(Failure::said(format!(
            "--url points to node {id}, which stops serving once it is removed: use another node{}",
            example.unwrap_or_default()
        )));
    }
    args.confirmation.ask(&format!(
        "node {id} ({}, {}) would be {action}, leaving {} that can tolerate {}",
        member.http,
        member.problem.as_deref().unwrap_or("healthy"),
        crate::counted(remaining as u64, "voter"),
        crate::counted((remaining as u64 - 1) / 2, "failure")
    ))
}

/// Removes a member. A leader hands over first, which avoids an election timeout.
fn leave(procedure: &Procedure<'_>, view: &View, id: u64, args: &Leave) -> Result<View, Failure> {
    if view.voters.contains(&id) && !args.force {
        procedure
            .wait_until_current("the other voters to catch up", |it| it.voter && it.id != id)?;
    }
    if view.leads_any(id)
        && !view.change_in_flight
        && let Some(successor) = view.best_voter(Some(id))
    {
        procedure.transfer_leader(successor.id)?;
        note(&format!("transferred the leadership to node {}", successor.id));
    }
    procedure.remove(id)
}

fn start_instructions(id: u64, addresses: &Addresses) -> String {
    let Addresses { raft, http } = addresses;
    format!(
        "start queen on an empty directory with QUEEN_RAFT_REPLICATOR=openraft QUEEN_RAFT_NODE_ID={id} \
         QUEEN_RAFT_JOIN=true and the cluster's QUEEN_RAFT_TOKEN, reachable at {raft} (QUEEN_RAFT_LISTEN) and {http} \
         (QUEEN_BIND_ADDR, PORT)"
    )
}

fn add_learner(
    procedure: &Procedure<'_>,
    id: u64,
    addresses: &Addresses,
    args: &Join,
) -> Result<(), Failure> {
    if !args.no_probe {
        procedure.wait_for_empty_node(id, &addresses.http)?;
    }
    procedure.add_learner(id, addresses)?;
    note(&format!(
        "added node {id} as a learner; if it exits with code 75 to load a snapshot, start it again"
    ));
    Ok(())
}

fn promote(procedure: &Procedure<'_>, id: u64) -> Result<(), Failure> {
    let view = procedure.promote(id)?;
    procedure.wait_until_current(&format!("node {id} to be healthy"), |member| member.id == id)?;
    print_line(&format!("node {id} is a healthy voter; voters: {}", view.voter_list()))?;
    warn_about_size(&view);
    Ok(())
}

fn warn_about_size(view: &View) {
    let count = view.voters.len();
    if count > 0 && count.is_multiple_of(2) {
        note(&format!(
            "warning: {count} voters tolerate no more failures than {}: use an odd number",
            count - 1
        ));
    }
}
