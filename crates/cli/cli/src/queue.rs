//! `queen queue`: creates, configures, inspects and deletes a queue.

mod options;

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::activity::Activity;
use crate::confirm::Confirmation;
use crate::failure::Failure;
use crate::names::{self, Subscription};
use crate::node::{Call, Connection, Node};
use crate::output::{Output, print_line};
use crate::table::{Column, Table};
use crate::{counted, group, note, queues};
use options::Options;

const PROPERTIES: &[Column] = &[Column::Text("PROPERTY"), Column::Text("VALUE")];
const OPTIONS: &[Column] = &[Column::Text("OPTION"), Column::Text("VALUE")];

/// The arguments of `queen queue`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen queue create mail --preset jobs
  queen queue create orders --lease-time 30s --retry-limit 5 --retry-delay 2s
  queen queue configure orders --completed-retention 7d --set retryJitter=0.2
  queen queue info orders
  queen queue delete orders

`queen queues` lists all queues.")]
pub struct Args {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a queue; fails if it exists.
    Create {
        /// Queue name.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        queue: String,
        #[command(flatten)]
        options: Options,
    },
    /// Change options of an existing queue, and keep the others.
    Configure {
        /// Queue name.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        queue: String,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        options: Options,
    },
    /// Show a queue's message counts, options and consumer groups.
    Info {
        /// Queue name.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        queue: String,
        /// Print the result as a JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Delete a queue with its messages, dead letters and cursors.
    Delete {
        /// Queue name.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        queue: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Detail {
    name: String,
    created_at: String,
    retained_bytes: i64,
    pub(crate) totals: Totals,
    #[serde(flatten)]
    config: Config,
    retry_policy: Option<Value>,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Totals {
    pub(crate) total: u64,
    pending: u64,
    processing: u64,
    completed: u64,
    dead_letter: u64,
}

#[derive(Debug, Deserialize, Serialize)]
struct Config {
    namespace: String,
    task: String,
    options: Map<String, Value>,
}

impl Config {
    /// Everything that `--set` accepts, with its value.
    fn settings(&self) -> Map<String, Value> {
        let mut settings = self.options.clone();
        settings.insert("namespace".to_owned(), self.namespace.clone().into());
        settings.insert("task".to_owned(), self.task.clone().into());
        settings
    }
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    match &args.action {
        Action::Create { queue, options } => create(&node, queue, options),
        Action::Configure { queue, confirmation, options } => {
            configure(&node, queue, options, confirmation)
        }
        Action::Info { queue, json } => info(&node, queue, *json),
        Action::Delete { queue, confirmation } => delete(&node, queue, confirmation),
    }
}

pub(crate) fn detail(node: &Node, queue: &str) -> Result<Detail, Failure> {
    node.call(&detail_call(queue)).map_err(|error| queues::missing(node, error, queue))?.read()
}

/// `None` if the queue exists, but the node is too busy to describe it.
fn detail_if_served(node: &Node, queue: &str) -> Result<Option<Detail>, Failure> {
    match names::if_served(node.call(&detail_call(queue))) {
        Ok(Some(reply)) => reply.read().map(Some),
        Ok(None) => names::require_queue(node, queue).map(|()| None),
        Err(error) => Err(queues::missing(node, error, queue)),
    }
}

/// Whether retention removes what every group has consumed; `None` if the node does not tell.
pub(crate) fn removes_consumed(node: &Node, queue: &str) -> Result<Option<bool>, Failure> {
    let reply = names::if_permitted(node.call(&detail_call(queue)));
    let Some(reply) = names::if_served(reply)?.flatten() else { return Ok(None) };
    let options = reply.read::<Detail>()?.config.settings();
    let is_set = |name: &str| options.get(name).and_then(Value::as_i64) > Some(0);
    let is_enabled = options.get("retentionEnabled") == Some(&Value::Bool(true));
    Ok(Some(
        is_set("consumedRetentionSeconds") || is_enabled && is_set("completedRetentionSeconds"),
    ))
}

fn detail_call(queue: &str) -> Call {
    Call::get(&["api", "v1", "resources", "queues", queue]).query("limit", 1)
}

/// Sends options, and returns all settings of the queue afterwards.
fn apply(
    node: &Node,
    queue: &str,
    options: &Map<String, Value>,
) -> Result<Map<String, Value>, Failure> {
    let call =
        Call::post(&["api", "v1", "configure"], &json!({"queue": queue, "options": options}))
            .map(Call::repeatable);
    Ok(node.call(&call?)?.read::<Config>()?.settings())
}

/// Names the first of `changes` that is not a setting. The node would only warn about it.
fn unknown_option(changes: &Map<String, Value>, settings: &Map<String, Value>) -> Option<String> {
    let name = changes.keys().find(|name| !settings.contains_key(*name))?;
    let advice = names::did_you_mean(name, settings.keys().map(String::as_str))
        .unwrap_or_else(|| "`queen queue info` lists the options".to_owned());
    Some(format!("unknown option {name}: {advice}"))
}

fn create(node: &Node, queue: &str, options: &Options) -> Result<(), Failure> {
    let options = options.to_json()?;
    if names::queue_exists(node, queue)? {
        return Err(Failure::said(format!(
            "queue {queue} already exists: change its options with `queen queue configure`"
        )));
    }
    let settings = apply(node, queue, &options)?;
    print_line(&format!("created queue {queue}"))?;
    match unknown_option(&options, &settings) {
        Some(error) => Err(Failure::said(format!("the queue was created without the {error}"))),
        None => Ok(()),
    }
}

fn configure(
    node: &Node,
    queue: &str,
    options: &Options,
    confirmation: &Confirmation,
) -> Result<(), Failure> {
    let changes = options.to_json()?;
    if changes.is_empty() {
        return Err(Failure::said("no option was given: see `queen queue configure --help`"));
    }
    let Some(Detail { config, totals, .. }) = detail_if_served(node, queue)? else {
        return configure_unseen(node, queue, &changes, confirmation);
    };
    let before = config.settings();
    if let Some(error) = unknown_option(&changes, &before) {
        return Err(Failure::said(error));
    }
    let deletions = queen_apply::new_deletions(&before, &changes);
    if !deletions.is_empty() && totals.total > 0 {
        confirmation.ask(&format!(
            "{} would be permanently deleted from queue {queue}, which holds {}",
            deletions.join(" and "),
            counted(totals.total, "message")
        ))?;
    }
    let after = apply(node, queue, &changes)?;
    print_line(&format!("configured queue {queue}"))?;
    for risk in queen_apply::other_risks(&before, &after) {
        note(&format!("warning: {risk}"));
    }
    for (name, new) in &after {
        match before.get(name) {
            Some(old) if old != new => print_line(&format!("{name}: {old} -> {new}"))?,
            _ if changes.contains_key(name) => print_line(&format!("{name}: {new} (unchanged)"))?,
            _ => {}
        }
    }
    Ok(())
}

/// Changes options without knowing the current ones. A shorter retention can be what relieves the node.
fn configure_unseen(
    node: &Node,
    queue: &str,
    changes: &Map<String, Value>,
    confirmation: &Confirmation,
) -> Result<(), Failure> {
    let retention_on = Map::from_iter([("retentionEnabled".to_owned(), Value::Bool(true))]);
    if changes.get("retentionEnabled") == Some(&Value::Bool(true))
        || !queen_apply::new_deletions(&retention_on, changes).is_empty()
    {
        confirmation.ask(&format!(
            "the new retention may permanently delete messages from queue {queue}, and the node is too busy to count them"
        ))?;
    }
    let after = apply(node, queue, changes)?;
    print_line(&format!("configured queue {queue}"))?;
    for (name, new) in after.iter().filter(|(name, _)| changes.contains_key(*name)) {
        print_line(&format!("{name}: {new}"))?;
    }
    match unknown_option(changes, &after) {
        Some(error) => Err(Failure::said(format!("the queue was configured without the {error}"))),
        None => Ok(()),
    }
}

fn groups_of(node: &Node, queue: &str) -> Result<Vec<Subscription>, Failure> {
    let mut groups = names::subscriptions(node)?;
    groups.retain(|row| row.queue_name == queue);
    Ok(groups)
}

fn info(node: &Node, queue: &str, json: bool) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Info<'a, G> {
        #[serde(flatten)]
        detail: &'a Detail,
        partitions: u64,
        groups: Vec<G>,
    }
    let detail = detail(node, queue)?;
    let summary = names::queues(node)?.into_iter().find(|row| row.name == queue);
    let partitions = summary.ok_or_else(|| names::no_queue(node, queue))?.partitions;
    let groups = groups_of(node, queue)?;
    let activity = Activity::fetch(node)?;
    let mut output = Output::new();
    if json {
        let groups = groups.iter().map(|row| activity.attach(row, &row.name, queue)).collect();
        output.json_of(&Info { detail: &detail, partitions, groups })?;
        return output.flush();
    }
    let mut properties = Table::new(PROPERTIES);
    properties.row(&[&"name", &detail.name]);
    properties.row(&[&"created", &detail.created_at]);
    properties.row(&[&"partitions", &partitions]);
    properties.row(&[&"messages", &detail.totals.total]);
    properties.row(&[&"pending", &detail.totals.pending.saturating_sub(detail.totals.processing)]);
    properties.row(&[&"processing", &detail.totals.processing]);
    properties.row(&[&"finished", &detail.totals.completed]);
    properties.row(&[&"dead letters", &detail.totals.dead_letter]);
    properties.row(&[&"retained bytes", &detail.retained_bytes]);
    // The `retryDelay` option shows 1000 when it is not set.
    if let Some(delay_ms) = detail.retry_policy.as_ref().and_then(|policy| policy.get("delayMs")) {
        properties.row(&[&"effective retry delay", &format!("{delay_ms} ms")]);
    }
    let mut options = Table::new(OPTIONS);
    for (name, value) in &detail.config.settings() {
        options.row(&[name, value]);
    }
    output.table(&properties, "")?;
    output.line("")?;
    output.table(&options, "no options")?;
    output.line("")?;
    output.table(&group::table(&groups, &activity), "no consumer groups")?;
    output.flush()?;
    for warning in &detail.warnings {
        note(&format!("warning: {warning}"));
    }
    Ok(())
}

fn delete(node: &Node, queue: &str, confirmation: &Confirmation) -> Result<(), Failure> {
    // A timer creates its queue only when it fires.
    let timers = Call::get(&["api", "v1", "timers", queue]).query("limit", 1);
    let has_timers = || node.call(&timers).ok()?.read::<Value>().ok()?.pointer("/rows/0").map(drop);
    let detail =
        detail_if_served(node, queue).or_else(|it| has_timers().map(|()| None).ok_or(it))?;
    let contents = match (detail, names::subscriptions_if_served(node)?) {
        (Some(Detail { totals, .. }), Some(groups)) => {
            let groups = groups.iter().filter(|row| row.queue_name == queue);
            format!(
                "{} ({} unconsumed), {} and {}",
                counted(totals.total, "message"),
                totals.pending,
                counted(totals.dead_letter, "dead letter"),
                counted(groups.count() as u64, "consumer group")
            )
        }
        _ => "all its messages, dead letters and consumer groups".to_owned(),
    };
    confirmation.ask(&format!("queue {queue} would be permanently deleted with {contents}, and its timers would be cancelled"))?;
    node.call(&Call::delete(&["api", "v1", "resources", "queues", queue]))?;
    print_line(&format!("deleted queue {queue} with {contents}"))
}
