//! `queen standby`: shows the link between a standby cluster and its source, and changes their roles.

mod link;
mod status;
mod switchover;

use std::time::Duration;

use clap::Subcommand;
use queen_input::durations;

use crate::confirm::Confirmation;
use crate::failure::Failure;
use crate::node::{Call, Connection, Node};
use crate::note;
use crate::output::print_line;
use link::{Group, Link, Role};

/// The arguments of `queen standby`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen standby status --url http://standby:6632
  queen standby switchover --url http://primary:6632 --to http://standby:6632
  queen standby promote --url http://standby:6632
  queen standby fence --url http://former-primary:6632

Use switchover while both clusters run: it loses nothing. Use promote when the source is lost. With authentication
enabled, these commands need the admin role. See docs/standby.md.")]
pub struct Args {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the cluster's role, its lag and its standbys. The exit code is 1 if the link has a problem.
    Status {
        /// Print the result as a JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Make a standby accept writes, or abort the switchover of a demoted cluster.
    Promote(Promote),
    /// Make a cluster reject writes, and print the token with which its standby is promoted.
    Demote(Change),
    /// Swap the roles of the cluster at --url and its standby, without losing a write.
    Switchover(switchover::Args),
    /// Make a former source reject writes, even if no standby reads from it.
    Fence(Change),
    /// Make a fenced cluster accept writes again. The other cluster then fences itself.
    Unfence(Change),
    /// Remove a standby that is gone for good from the list of its source.
    Forget(Forget),
}

#[derive(Debug, clap::Args)]
struct Forget {
    /// The standby's name in `queen standby status`.
    name: String,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, clap::Args)]
struct Promote {
    /// The output of `queen standby demote`. Without it, writes that the standby has not copied are lost.
    #[arg(long, value_name = "TOKEN")]
    demotion_token: Option<String>,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, clap::Args)]
struct Change {
    /// Give up after this time.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = durations::positive_seconds)]
    timeout: u64,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Change {
    fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }

    fn send(&self, node: &Node, call: &Call, done: &str) -> Result<(), Failure> {
        link::change(node, call, self.timeout()).map_err(|failed| failed.into_failure("change"))?;
        print_line(done)
    }
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    if !matches!(args.action, Action::Status { .. }) {
        require_one_cluster(&node)?;
    }
    match &args.action {
        Action::Status { json } => status::print(&node, *json),
        Action::Promote(promotion) => promote(&node, promotion),
        Action::Demote(change) => demote(&node, change),
        Action::Switchover(switchover) => switchover::run(&node, &args.connection, switchover),
        Action::Fence(change) => {
            change.confirmation.ask("the cluster will reject all writes")?;
            change.send(&node, &link::change_call("fence"), "the cluster accepts no writes")
        }
        Action::Unfence(change) => {
            change.confirmation.ask(
                "this cluster will accept writes, and the other one will fence itself; writes that only the other one has are not copied",
            )?;
            change.send(&node, &link::change_call("unfence"), "the cluster accepts writes")
        }
        Action::Forget(Forget { name, change }) => {
            change
                .confirmation
                .ask("the source will no longer report this standby or keep its log for it")?;
            let call = link::change_call("forget").query("name", name);
            change.send(&node, &call, "the standby is removed from the list")
        }
    }
}

/// A client's list of URLs often names a primary and its standby. A change of members or roles must not go to whichever of the
/// two responds.
pub(crate) fn require_one_cluster(node: &Node) -> Result<(), Failure> {
    if !node.is_list() {
        return Ok(());
    }
    let is_linked = |group: &Group| {
        group.role != Role::Primary
            || !group.readers.is_empty()
            || !group.configured_source.is_empty()
    };
    if !Link::fetch(node)?.groups.iter().any(is_linked) {
        return Ok(());
    }
    let members = crate::cluster::member_urls(node)?;
    match node.urls().find(|url| *url != node.url() && !members.iter().any(|it| it == url)) {
        None => Ok(()),
        Some(url) => Err(Failure::said(format!(
            "{url} is not a member of the cluster at {}, which is linked to another cluster: list only members of the \
             cluster to change, or give one URL; nothing was changed",
            node.url()
        ))),
    }
}

fn promote(node: &Node, args: &Promote) -> Result<(), Failure> {
    let token = args.demotion_token.as_deref();
    if token.is_none()
        && let Some(effect) = risk(&Link::fetch(node)?)
    {
        if args.change.confirmation.yes {
            note(&format!("warning: {effect}"));
        }
        args.change.confirmation.ask(&effect)?;
    }
    link::promote(node, token, args.change.timeout())?
        .map_err(|failed| failed.into_failure("promotion"))?;
    print_line("the cluster is promoted and accepts writes")
}

/// What a promotion without a token may cost; `None` if it changes nothing.
fn risk(link: &Link) -> Option<String> {
    if link.has(Role::Standby) {
        let standbys = link.groups.iter().filter(|group| group.role == Role::Standby);
        let lags: Vec<_> = standbys.map(|group| group.labelled(&lag(group))).collect();
        return Some(format!(
            "writes that this standby has not copied will be lost ({}), and the source accepts writes until it hears of the promotion",
            lags.join("; ")
        ));
    }
    // The promotion of a fenced cluster is refused.
    link.groups.iter().any(|group| group.role == Role::Demoted && group.fenced.is_none()).then(|| {
        "this aborts the switchover: if the standby was promoted, it will fence itself, and its writes are not copied".to_owned()
    })
}

fn lag(group: &Group) -> String {
    let follower = group.follower.as_ref();
    if let Some((follower, missing)) = follower.and_then(|it| Some((it, it.missing_entries?))) {
        return format!(
            "the link is broken: it was {} behind, and the source has purged {missing} of these entries",
            follower.lag()
        );
    }
    match follower.and_then(|follower| Some((follower, follower.last_answer_ms?))) {
        Some((follower, age_ms)) => {
            format!(
                "it was {} behind when the source last responded, {age_ms} ms ago",
                follower.lag()
            )
        }
        None => {
            "its lag is unknown, because its leader has had no response from the source".to_owned()
        }
    }
}

fn demote(node: &Node, args: &Change) -> Result<(), Failure> {
    args.confirmation.ask("the cluster will reject all writes until its standby is promoted")?;
    let link::Demoted { token, is_fenced } =
        link::demote(node, args.timeout())?.map_err(|failed| failed.into_failure("demotion"))?;
    note(if is_fenced {
        "the cluster is fenced, and already rejects writes: run `queen standby status`"
    } else {
        "the cluster is demoted: run `queen standby promote --demotion-token TOKEN` on its standby, with this token"
    });
    print_line(&token)
}
