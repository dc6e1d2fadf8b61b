//! `queen limits` and `queen demand`.

use std::num::NonZeroU32;
use std::process::ExitCode;

use clap::builder::NonEmptyStringValueParser;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use crate::confirm::Confirmation;
use crate::failure::Failure;
use crate::node::{Call, CallError, Connection, Node};
use crate::output::{Output, print_line};
use crate::scope::ScopeArgs;
use crate::table::Column::Text;
use crate::table::Table;
use crate::{ended, note};

/// Commands about keys and their limits.
#[derive(Debug, clap::Subcommand)]
pub enum LimitsCommand {
    /// Limit the rate and the concurrency of deliveries, share them between customer keys, and cap backlogs.
    #[command(subcommand)]
    Limits(Action),
    /// Print how many workers of a group would have work: the partitions that can be delivered now.
    Demand(DemandArgs),
    /// List customer keys with their backlogs, limits and errors, starting with those that need a person.
    Keys(crate::keys::Args),
    /// Set queues, limits, filtered groups and recurring timers from a file.
    Apply(crate::apply::Args),
}

/// The subcommands of `queen limits`.
#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// Change the given limits, and keep the others.
    Set(Box<Set>),
    /// Print the limits that apply, as JSON.
    Get(Scope),
    /// List all limits.
    List(Listing),
    /// Remove the limits of a queue, of a group or of one customer key.
    Delete(Selection),
}

/// A queue, or one of its groups.
#[derive(Debug, clap::Args)]
pub struct Scope {
    /// Queue name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    /// Only this consumer group. Consumers without a group are `__QUEUE_MODE__`.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

/// The arguments of `queen demand`.
#[derive(Debug, clap::Args)]
pub struct DemandArgs {
    #[command(flatten)]
    scope: Scope,
    /// Where the group will start, if it has not popped yet.
    #[arg(long, value_parser = ["start", "end"], requires = "group")]
    from: Option<String>,
}

/// A scope, or one of its keys.
#[derive(Debug, clap::Args)]
pub struct Selection {
    #[command(flatten)]
    scope: Scope,
    /// Only this customer key.
    #[arg(long, value_name = "NAME")]
    key: Option<String>,
    /// Do not ask before a deletion. Only a terminal is asked.
    #[arg(long, short)]
    yes: bool,
}

/// A value of `--unset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Field {
    Rate,
    Burst,
    MaxInFlight,
    MaxBacklog,
    Separator,
    Share,
    Weight,
    Priority,
}

/// The arguments of `queen limits set`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  queen limits set calls --rate 100 --max-in-flight 50
  queen limits set calls --separator / --share time
  queen limits set calls --per-key --separator / --rate 5 --max-in-flight 2
  queen limits set calls --key acme --rate 50 --weight 3 --priority 1
  queen limits set calls --per-key --max-backlog 10000
  queen limits set calls --key acme --unset rate

A group that gets limits of its own starts with a copy of the queue's.")]
#[command(group(clap::ArgGroup::new("value").required(true).multiple(true)))]
pub struct Set {
    #[command(flatten)]
    scope: Scope,
    /// Only this customer key.
    #[arg(long, value_name = "NAME")]
    key: Option<String>,
    /// Remove these fields. A rate is removed with its burst.
    #[arg(long, value_name = "FIELD,...", group = "value", value_delimiter = ',')]
    unset: Vec<Field>,
    /// Set the limits of each customer key, instead of those of all together.
    #[arg(long, conflicts_with = "key")]
    per_key: bool,
    /// Delivered messages per second; may be a fraction.
    #[arg(long, value_name = "N", group = "value", value_parser = rate)]
    rate: Option<f64>,
    /// Messages at once after an idle period; the default is one second's worth.
    #[arg(long, value_name = "N", group = "value")]
    burst: Option<NonZeroU32>,
    /// Leased partitions. An unordered one counts once for each lease.
    #[arg(long, value_name = "N", group = "value")]
    max_in_flight: Option<NonZeroU32>,
    /// Unconsumed messages beyond which pushes are refused.
    #[arg(long, value_name = "N", group = "value", conflicts_with = "group")]
    max_backlog: Option<u64>,
    /// A partition's customer key is its name up to this text.
    #[arg(long, value_name = "TEXT", group = "value")]
    separator: Option<String>,
    /// What customer keys share by weight: the workers' time, or by default the messages.
    #[arg(long, group = "value", value_parser = ["time", "messages"], conflicts_with = "key")]
    share: Option<String>,
    /// The customer key's share among those of its priority.
    #[arg(long, value_name = "N", group = "value", requires = "key")]
    weight: Option<NonZeroU32>,
    /// A higher one goes first.
    #[arg(
        long,
        value_name = "N",
        group = "value",
        requires = "key",
        allow_negative_numbers = true
    )]
    priority: Option<i32>,
}

/// JSON would turn an infinite rate into null, which means no limit.
fn rate(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|rate: &f64| rate.is_finite()).ok_or("expected a number")
}

/// The arguments of `queen limits list`.
#[derive(Debug, clap::Args)]
pub struct Listing {
    /// Only this queue.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl LimitsCommand {
    /// Runs the command; a failure is one line on standard error.
    pub fn run(&self) -> ExitCode {
        let done = match self {
            Self::Limits(Action::Set(args)) => set(args),
            Self::Limits(Action::Get(scope)) => get(scope),
            Self::Limits(Action::List(args)) => list(args),
            Self::Limits(Action::Delete(args)) => delete(args),
            Self::Demand(args) => demand(args),
            Self::Keys(args) => crate::keys::run(args),
            Self::Apply(args) => crate::apply::run(args),
        };
        ended(done.map(|()| ExitCode::SUCCESS))
    }
}

impl Scope {
    fn call(&self, call: impl FnOnce(&[&str]) -> Result<Call, Failure>) -> Result<Call, Failure> {
        Ok(call(&["api", "v1", "limits", &self.queue])?
            .query_some("consumerGroup", self.group.as_ref()))
    }

    fn read(&self) -> Result<Call, Failure> {
        self.call(|path| Ok(Call::get(path)))
    }

    /// The limits that apply. A missing queue has none.
    fn current(&self, node: &Node) -> Result<Map<String, Value>, Failure> {
        match node.call(&self.read()?) {
            Err(error) if error.is_missing() => Ok(Map::new()),
            reply => reply?.read(),
        }
    }

    /// Sends a merge patch, and prints the resulting limits.
    fn patch(&self, node: &Node, patch: &Map<String, Value>) -> Result<(), Failure> {
        let reply = node.call(&self.call(|path| Call::patch(path, patch))?);
        print_json(reply.map_err(CallError::into_write_failure)?.read()?)
    }
}

fn print_json(document: &RawValue) -> Result<(), Failure> {
    let mut output = Output::new();
    output.json(document)?;
    output.flush()
}

/// The object under a name, which is created if necessary.
fn section<'a>(
    parent: &'a mut Map<String, Value>,
    name: &str,
) -> Result<&'a mut Map<String, Value>, Failure> {
    let section = parent.entry(name).or_insert_with(|| json!({})).as_object_mut();
    section.ok_or_else(|| Failure::said("the node returned limits in an unknown format"))
}

fn set(args: &Set) -> Result<(), Failure> {
    let mut patch = Map::new();
    for (field, name, value) in [
        (Field::Rate, "ratePerSecond", json!(args.rate)),
        (Field::Burst, "burst", json!(args.burst)),
        (Field::MaxInFlight, "maxInFlight", json!(args.max_in_flight)),
        (Field::MaxBacklog, "maxBacklog", json!(args.max_backlog)),
        (Field::Separator, "separator", json!(args.separator)),
        (Field::Share, "share", json!(args.share)),
        (Field::Weight, "weight", json!(args.weight)),
        (Field::Priority, "priority", json!(args.priority)),
    ] {
        let is_unset = args.unset.contains(&field);
        if is_unset && !value.is_null() {
            return Err(Failure::said(format!("{name} cannot be both set and unset")));
        }
        let loses_rate = field == Field::Burst && args.unset.contains(&Field::Rate);
        if value.is_null() && !is_unset && !loses_rate {
            continue;
        }
        let target = match &args.key {
            None if matches!(field, Field::Weight | Field::Priority) => {
                return Err(Failure::said(format!("--unset {name} needs --key")));
            }
            Some(_) if field == Field::Share => {
                return Err(Failure::said("--unset share applies to all keys: omit --key"));
            }
            _ if args.per_key || matches!(field, Field::Separator | Field::Share) => {
                section(&mut patch, "perKey")?
            }
            Some(key) => section(section(&mut patch, "keys")?, key)?,
            None => &mut patch,
        };
        target.insert(name.to_owned(), value);
    }
    let node = Node::new(&args.scope.connection)?;
    if let Some(new) = &args.separator
        && let Some(old) = section(&mut args.scope.current(&node)?, "perKey")?.get("separator")
        && old != new
    {
        note(&format!(
            "warning: the separator was {old}: the limits and caps of keys now cover other partitions"
        ));
    }
    args.scope.patch(&node, &patch)
}

fn get(scope: &Scope) -> Result<(), Failure> {
    print_json(Node::new(&scope.connection)?.call(&scope.read()?)?.read()?)
}

fn delete(Selection { scope, key, yes }: &Selection) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Deleted {
        deleted: bool,
    }
    let node = Node::new(&scope.connection)?;
    let name = ScopeArgs::default().describe(&scope.queue, scope.group.as_deref());
    let confirmation = Confirmation { yes: *yes };
    if let Some(key) = key {
        let removed = section(&mut node.call(&scope.read()?)?.read()?, "keys")?.remove(key);
        let removed =
            removed.ok_or_else(|| Failure::said(format!("key {key} has no limits of its own")))?;
        confirmation.ask_or_warn(&format!("this removes the limits of key {key}: {removed}"))?;
        return scope.patch(&node, &Map::from_iter([("keys".to_owned(), json!({key: null}))]));
    }
    let listed = stored(&node, Some(&scope.queue))?;
    let own = listed.limits.into_iter().find(|row| row.consumer_group == scope.group);
    let removed = match own {
        None if listed.truncated => Some(node.call(&scope.read()?)?.read()?),
        own => own.map(|row| row.limits),
    };
    if let Some(removed) = removed {
        confirmation.ask_or_warn(&format!(
            "this removes all limits of {name}: {removed}. `queen limits set --unset` removes single ones"
        ))?;
    }
    let reply = node.call(&scope.call(|path| Ok(Call::delete(path)))?);
    let is_deleted = reply.map_err(CallError::into_write_failure)?.read::<Deleted>()?.deleted;
    print_line(&if is_deleted {
        format!("removed the limits of {name}")
    } else {
        format!("{name} had no limits of its own")
    })
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    queue: String,
    consumer_group: Option<String>,
    limits: Value,
}

#[derive(Deserialize)]
struct Rows {
    limits: Vec<Row>,
    truncated: bool,
}

fn stored(node: &Node, queue: Option<&String>) -> Result<Rows, Failure> {
    node.call(&Call::get(&["api", "v1", "limits"]).query_some("queue", queue))?.read()
}

/// The separator of a queue's keys. Those of its groups do not count for a scope.
pub(crate) fn separator(node: &Node, queue: &String) -> Result<Option<String>, Failure> {
    let own = stored(node, Some(queue))?.limits.into_iter().find(|it| it.consumer_group.is_none());
    Ok(own.and_then(|row| Some(row.limits.pointer("/perKey/separator")?.as_str()?.to_owned())))
}

fn list(args: &Listing) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    let listed = stored(&node, args.queue.as_ref())?;
    let mut lines = Vec::new();
    for row in &listed.limits {
        lines.push((row, "(all)", &row.limits));
        lines.extend(row.limits.get("perKey").map(|limits| (row, "(each)", limits)));
        let keys = row.limits.get("keys").and_then(Value::as_object).into_iter().flatten();
        lines.extend(keys.map(|(key, limits)| (row, key.as_str(), limits)));
    }
    if lines.is_empty() {
        crate::names::warn_if_missing(&node, args.queue.as_deref(), None);
    }
    let table = Table::of(&lines, |(row, key, limits)| {
        let field = |name| limits.get(name).map_or_else(|| "-".to_owned(), Value::to_string);
        [
            Text("QUEUE").with(&row.queue),
            Text("GROUP").with(row.consumer_group.as_deref().unwrap_or("(each)")),
            Text("KEY").with(key),
            Text("SEPARATOR").with(field("separator")),
            Text("RATE").with(field("ratePerSecond")),
            Text("BURST").with(field("burst")),
            Text("IN FLIGHT").with(field("maxInFlight")),
            Text("WEIGHT").with(field("weight")),
            Text("PRIORITY").with(field("priority")),
            Text("BACKLOG").with(field("maxBacklog")),
            Text("SHARE").with(limits["share"].as_str().unwrap_or("-")),
        ]
    });
    let mut output = Output::new();
    output.table(&table, "nothing is limited")?;
    output.flush()?;
    if listed.truncated {
        note("the list is truncated: select a queue");
    }
    Ok(())
}

fn demand(DemandArgs { scope, from }: &DemandArgs) -> Result<(), Failure> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Demand {
        deliverable_partitions: u64,
    }
    let call = Call::get(&["api", "v1", "resources", "queues", &scope.queue, "demand"]);
    let call = call.query_some("consumerGroup", scope.group.as_ref());
    let call = call.query_some(
        "subscriptionMode",
        from.as_ref().map(|it| if it == "start" { "all" } else { "new" }),
    );
    let demand: Demand = Node::new(&scope.connection)?.call(&call)?.read()?;
    print_line(&demand.deliverable_partitions.to_string())
}
