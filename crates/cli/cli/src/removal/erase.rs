//! `queen erase`: erases partitions of one queue, or a key in every queue.

use clap::builder::NonEmptyStringValueParser;
use serde::Deserialize;

use super::{Counts, Removal, Request, show_erasure};
use crate::failure::Failure;
use crate::node::Node;
use crate::output::print_line;
use crate::scope::ScopeArgs;
use crate::{counted, limits, names, note};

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
    /// Erase the customer key in every queue that has a separator.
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
    let queues = queues_with_keys(node, key)?;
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
fn queues_with_keys(node: &Node, key: &str) -> Result<Vec<String>, Failure> {
    let mut all: Vec<String> = names::queues(node)?.into_iter().map(|it| it.name).collect();
    all.sort();
    let mut queues = Vec::new();
    for queue in all {
        match limits::separator(node, &queue)? {
            None => note(&format!("skipping queue {queue}: it has no separator")),
            Some(separator) if key.contains(&separator) => {
                note(&format!("skipping queue {queue}: the key has its separator {separator:?}"));
            }
            Some(_) => queues.push(queue),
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
