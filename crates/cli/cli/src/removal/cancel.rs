//! `queen cancel`: cancels one job by its ID.

use clap::builder::NonEmptyStringValueParser;
use serde::Deserialize;
use serde_json::json;

use crate::confirm::Confirmation;
use crate::counted;
use crate::failure::Failure;
use crate::node::{Call, CallError, Connection, ENQUEUE_VERSION, Node};
use crate::output::print_line;
use crate::scope::ScopeArgs;

/// The arguments of `queen cancel`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen cancel exports --id export-7 --key acme
  queen cancel orders --id order-1 --partition acme/7

Without --key or --partition, the whole queue is searched. If several partitions have the ID, nothing is cancelled.")]
pub struct Cancel {
    /// Queue name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    /// The job's partition.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    partition: Option<String>,
    /// Search only the partitions of this customer key.
    #[arg(long, conflicts_with = "partition", value_parser = NonEmptyStringValueParser::new())]
    key: Option<String>,
    /// The job's transactionId.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    id: String,
    /// Only the job of this kind. Without it, the jobs of all kinds with the ID are cancelled.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    kind: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Cancelled {
    partition: Option<String>,
    #[serde(default)]
    timers: u64,
    offsets: Vec<u64>,
    completed_by: Vec<String>,
    held_by: Vec<String>,
}

pub(super) fn run(args: &Cancel) -> Result<(), Failure> {
    let Cancel { queue, partition, key, id, kind, confirmation, connection } = args;
    let node = Node::new(connection)?;
    if kind.is_some() {
        node.require_cluster(ENQUEUE_VERSION, "--kind")?;
    } else if partition.is_none() {
        node.require_jobs("a search for the job")?;
    }
    let scope = ScopeArgs { key: key.clone(), partition: partition.clone(), prefix: None };
    let place = scope.describe(queue, None);
    let mut body = scope.in_body(json!({"queue": queue, "transactionId": id}));
    if let Some((fields, kind)) = body.as_object_mut().zip(kind.as_deref()) {
        fields.insert("kind".into(), kind.into());
    }
    let job =
        kind.as_ref().map_or_else(|| format!("job {id}"), |kind| format!("the {kind} job {id}"));
    confirmation.ask(&format!("this cancels {job} in {place} for all groups"))?;
    let search = Call::post(&["api", "v1", "jobs", "cancel"], &body)?;
    let direct = Call::post(&["api", "v1", "cancel"], &body)?.repeatable();
    let is_missing = |error: &CallError| error.code.as_deref() == Some("message_not_found");
    // A node under memory pressure refuses a search, but not a direct cancel.
    let reply =
        match scope.partition.as_ref().filter(|_| kind.is_none()).map(|_| node.call(&direct)) {
            None => node.call(&search),
            Some(Err(error)) if is_missing(&error) => node.call(&search),
            Some(reply) => reply,
        };
    print_line(&reply.map_err(CallError::into_write_failure)?.read::<Cancelled>()?.line())
}

impl Cancelled {
    fn line(&self) -> String {
        let messages = counted(self.offsets.len() as u64, "message");
        let what = match (self.timers, self.offsets.is_empty()) {
            (0, _) => messages,
            (timers, true) => counted(timers, "timer"),
            (timers, false) => format!("{messages} and {}", counted(timers, "timer")),
        };
        let place = self.partition.as_ref().map(|name| format!(" in partition {name}"));
        let groups =
            [("already completed by", &self.completed_by), ("being handled by", &self.held_by)];
        let groups = groups.iter().filter(|(_, names)| !names.is_empty());
        let groups = groups.map(|(what, names)| format!("; {what} {}", names.join(", ")));
        format!("cancelled {what}{}", place.into_iter().chain(groups).collect::<String>())
    }
}
