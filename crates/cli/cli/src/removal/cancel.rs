//! `queen cancel`: cancels one job or one batch by its ID.

use clap::builder::NonEmptyStringValueParser;
use queen_model::Whereabouts;
use serde::Deserialize;
use serde_json::json;

use crate::batch::Batch;
use crate::confirm::Confirmation;
use crate::failure::Failure;
use crate::node::{Call, CallError, Connection, ENQUEUE_VERSION, Node};
use crate::output::print_line;
use crate::scope::ScopeArgs;
use crate::{counted, retry};

/// The arguments of `queen cancel`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen cancel exports --id export-7 --key acme
  queen cancel orders --id order-1 --partition acme/7
  queen cancel imports --batch --kind import.done --id archive-7 --key acme

Without --key or --partition, the whole queue is searched. If several partitions have the ID, nothing is cancelled.
A batch has the queue, kind, ID and customer key of its finishing job, which `queen job` shows for each of its parts.")]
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
    /// Cancel the batch that this job finishes, with its pending parts. The finishing job still runs.
    #[arg(long, requires = "kind", conflicts_with = "partition")]
    batch: bool,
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
    #[serde(default)]
    elsewhere: u64,
    completed_by: Vec<String>,
    held_by: Vec<String>,
}

pub(super) fn run(args: &Cancel) -> Result<(), Failure> {
    let Cancel { queue, partition, key, id, kind, batch, confirmation, connection } = args;
    let node = Node::new(connection)?;
    if *batch {
        return cancel_batch(args, &node);
    }
    if kind.is_some() {
        node.require_cluster(ENQUEUE_VERSION, "--kind")?;
    } else if partition.is_none() {
        node.require_version("a search for the job")?;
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

fn cancel_batch(args: &Cancel, node: &Node) -> Result<(), Failure> {
    let Cancel { queue, key, id, kind, confirmation, .. } = args;
    node.require_cluster(ENQUEUE_VERSION, "--batch")?;
    let scope = ScopeArgs { key: key.clone(), partition: None, prefix: None };
    let place = scope.describe(queue, None);
    confirmation.ask(&format!("this cancels batch {id} in {place}, with all its pending parts"))?;
    let body = scope.in_body(json!({"queue": queue, "kind": kind, "transactionId": id}));
    let call = Call::post(&["api", "v1", "jobs", "batch", "cancel"], &body)?.repeatable();
    let reply = retry::patiently(|| node.call(&call)).map_err(|error| {
        if error.code.as_deref() != Some("batch_not_found") {
            return error.into();
        }
        Failure::said(format!(
            "no batch {id} in {place}: --kind and --key must be those of its finishing job"
        ))
    })?;
    print_line(&reply.read::<Batch>()?.after_cancel())
}

impl Cancelled {
    fn line(&self) -> String {
        let whereabouts = self.partition.as_deref().map(Whereabouts::of);
        let (message, timer) = match whereabouts {
            None | Some(Whereabouts::Partition(_)) => ("message", "timer"),
            Some(_) => ("job", "delayed job"),
        };
        let messages = counted(self.offsets.len() as u64 + self.elsewhere, message);
        let what = match (self.timers, self.offsets.is_empty()) {
            (0, _) => messages,
            (timers, true) => counted(timers, timer),
            (timers, false) => format!("{messages} and {}", counted(timers, timer)),
        };
        let place = whereabouts.and_then(|it| match it {
            Whereabouts::Partition(name) => Some(format!(" in partition {name}")),
            Whereabouts::Customer(key) => Some(format!(" of customer {key}")),
            Whereabouts::Anywhere => None,
        });
        let groups =
            [("already completed by", &self.completed_by), ("being handled by", &self.held_by)];
        let groups = groups.iter().filter(|(_, names)| !names.is_empty());
        let groups = groups.map(|(what, names)| format!("; {what} {}", names.join(", ")));
        format!("cancelled {what}{}", place.into_iter().chain(groups).collect::<String>())
    }
}
