//! `queen erase`: erases partitions of one queue, or a key in every queue.

use std::collections::BTreeMap;

use clap::builder::NonEmptyStringValueParser;
use queen_shell::command_line;
use serde::Deserialize;

use super::{Counts, Removal, Request, keyless, show_erasure};
use crate::failure::Failure;
use crate::node::{Call, Connection, Node};
use crate::output::print_line;
use crate::scope::ScopeArgs;
use crate::{counted, limits, names, note};

const UNKNOWN_SEPARATOR: &str =
    "it does not exist, but has timers or results, and its separator is not known";

/// The arguments of `queen erase`.
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("partitions").required(true)))]
pub struct Erase {
    /// Queue name.
    #[arg(required_unless_present = "all_queues", value_parser = NonEmptyStringValueParser::new())]
    queue: Option<String>,
    #[command(flatten)]
    scope: ScopeArgs,
    /// Every partition.
    #[arg(long, group = "partitions")]
    all: bool,
    /// Erase the customer key in every queue whose separator is known.
    #[arg(long, requires = "key", conflicts_with_all = ["queue", "partition", "prefix", "all"])]
    all_queues: bool,
    #[command(flatten)]
    removal: Removal,
    /// Wait until the erasure is done.
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
}

pub(super) fn run(args: &Erase) -> Result<(), Failure> {
    let node = Node::new(&args.removal.connection)?;
    let Some(queue) = &args.queue else { return erase_everywhere(&node, args) };
    if args.scope.key.is_some() {
        keyless::warn(&node, queue, "erase")?;
    }
    let request = args.request(&node, queue);
    if !request.confirm(&args.removal, "erase")? {
        return Ok(());
    }
    follow(&node, &begin(&request, "")?, args.wait)
}

impl Erase {
    fn request<'a>(&'a self, node: &'a Node, queue: &'a str) -> Request<'a> {
        Request { node, queue, partitions: &self.scope, route: "erasures", cancels_timers: false }
    }
}

/// A queue without a partition of the key is erased too: it can still have results, or old bytes.
fn erase_everywhere(node: &Node, args: &Erase) -> Result<(), Failure> {
    let key = args.scope.key.as_deref().unwrap_or_default();
    let queues = queues_with_keys(node, &args.removal.connection, key)?;
    queues.iter().try_for_each(|queue| keyless::warn(node, queue, "erase"))?;
    let Removal { dry_run, confirmation, .. } = &args.removal;
    if *dry_run || !confirmation.yes {
        for queue in &queues {
            let counts = args.request(node, queue).count().map_err(|it| explained(it, queue))?;
            print_line(&format!("would erase {counts} of queue {queue}"))?;
        }
    }
    if *dry_run {
        return Ok(());
    }
    let count = counted(queues.len() as u64, "queue");
    confirmation.ask(&format!("this erases key {key} in {count}, for all groups and for good"))?;
    // All erasures begin before the first wait.
    let mut ids = Vec::new();
    for queue in &queues {
        let begun = begin(&args.request(node, queue), &format!(" of queue {queue}"));
        ids.push(begun.map_err(|failure| {
            let context = format!("{queue} and later ones remain, so run the command again");
            explained(failure, &context)
        })?);
    }
    ids.iter().try_for_each(|id| follow(node, id, args.wait))
}

fn explained(failure: Failure, queue: &str) -> Failure {
    match failure {
        Failure::Said(text) => Failure::said(format!("queue {queue}: {text}")),
        Failure::ReaderGone => failure,
    }
}

/// The queues in which `key` can name partitions. It reports the others.
fn queues_with_keys(
    node: &Node,
    connection: &Connection,
    key: &str,
) -> Result<Vec<String>, Failure> {
    // The absent ones are read first, so that one which a timer creates in between is not missed.
    let mut separators = BTreeMap::new();
    for AbsentQueue { name, separator } in absent_queues(node)? {
        separators.insert(name, separator.ok_or(UNKNOWN_SEPARATOR));
    }
    for queue in names::queues(node)? {
        let separator = limits::separator(node, &queue.name)?;
        separators.insert(queue.name, separator.ok_or("it has no separator"));
    }
    let mut queues = Vec::new();
    for (queue, separator) in separators {
        match separator {
            Err(reason) => {
                note(&format!(
                    "skipping queue {queue}: {reason}. {}",
                    advice(connection, &queue, key)
                ));
            }
            Ok(separator) if key.contains(&separator) => {
                note(&format!("skipping queue {queue}: the key has its separator {separator:?}"));
            }
            Ok(_) => queues.push(queue),
        }
    }
    if names::is_limited(node) {
        note("warning: the token has grants, so queues that it may not see are left out");
    }
    if queues.is_empty() {
        return Err(Failure::said(format!("no queue can have the key {key}: nothing was erased")));
    }
    Ok(queues)
}

/// A queue that does not exist, but has timers or results.
#[derive(Deserialize)]
struct AbsentQueue {
    name: String,
    separator: Option<String>,
}

fn absent_queues(node: &Node) -> Result<Vec<AbsentQueue>, Failure> {
    #[derive(Deserialize)]
    struct Listed {
        queues: Vec<AbsentQueue>,
    }
    Ok(node.call(&Call::get(&["api", "v1", "absent-queues"]))?.read::<Listed>()?.queues)
}

/// The commands for a queue in which only the operator knows how the partitions are named.
fn advice(connection: &Connection, queue: &str, key: &str) -> String {
    let command = |flag, value: &str| {
        connection.in_command(&command_line("erase", &[(flag, Some(value))], queue))
    };
    format!(
        "If a slash ends the key in its partition names, run `{}`. If the key is a whole name, run `{}`",
        command("prefix", &format!("{key}/")),
        command("partition", key),
    )
}

/// Returns the erasure's ID. `place` ends the line about its counts.
fn begin(request: &Request<'_>, place: &str) -> Result<String, Failure> {
    #[derive(Deserialize)]
    struct Begun {
        id: String,
        #[serde(flatten)]
        counts: Counts,
    }
    let Begun { id, counts } = request.send()?;
    note(&format!("erasing {counts}{place}"));
    Ok(id)
}

fn follow(node: &Node, id: &str, waits: bool) -> Result<(), Failure> {
    show_erasure(node, id, waits).map_err(|failure| match failure {
        Failure::Said(text) => {
            Failure::said(format!("erasure {id} continues, but its status cannot be read: {text}"))
        }
        Failure::ReaderGone => failure,
    })
}
