//! `queen cancel`, `purge`, `erase`, `erasure` and `quota`, and the scope that they share with `queen export`.

mod cancel;
mod erase;
mod export;
mod import;
mod keyless;

use std::process::ExitCode;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::confirm::Confirmation;
use crate::failure::Failure;
use crate::node::{Call, CallError, Connection, Node};
use crate::output::print_line;
use crate::scope::ScopeArgs;
use crate::{counted, ended, note, retry};
pub use export::Export;

const POLL_EVERY: Duration = Duration::from_millis(500);

/// Commands that remove or restore one customer's work.
#[derive(Debug, clap::Subcommand)]
pub enum RemovalCommand {
    /// Cancel one job for all groups, also while it is delayed, or a whole batch.
    Cancel(cancel::Cancel),
    /// Remove the messages and delayed jobs of some partitions, and keep everything else.
    Purge(Purge),
    /// Delete partitions with all that they have, and remove their bytes from every node's files.
    Erase(erase::Erase),
    /// Show what an erasure waits for.
    Erasure(Erasure),
    /// Show, set or remove a tenant's quota.
    Quota(Quota),
    /// Load an export into a queue; run it again to resume.
    Import(import::Import),
}

/// Some partitions of a queue.
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("partitions").required(true)))]
struct Scope {
    /// Queue name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    #[command(flatten)]
    partitions: ScopeArgs,
    /// Every partition.
    #[arg(long, group = "partitions")]
    all: bool,
}

impl Scope {
    fn body(&self, name: &str, value: impl Into<Value>) -> Value {
        body(&self.queue, &self.partitions, name, value)
    }
}

/// The body of a request about some partitions, with one more field.
fn body(queue: &str, partitions: &ScopeArgs, name: &str, value: impl Into<Value>) -> Value {
    let given = partitions.field().map(|(field, text)| (field, json!(text)));
    let (field, scope) = given.unwrap_or(("all", json!(true)));
    json!({"queue": queue, field: scope, name: value.into()})
}

/// The arguments of `queen purge`.
#[derive(Debug, clap::Args)]
pub struct Purge {
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    removal: Removal,
    /// Keep the one-time timers, such as delayed jobs. Recurring timers always stay.
    #[arg(long)]
    keep_timers: bool,
}

#[derive(Debug, clap::Args)]
struct Removal {
    /// Only print the counts and the customer keys.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

/// The arguments of `queen erasure`.
#[derive(Debug, clap::Args)]
pub struct Erasure {
    /// The ID that `queen erase` printed.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: String,
    /// Wait until it is done.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    connection: Connection,
}

/// The arguments of `queen quota`. Without a limit, it only prints.
#[derive(Debug, clap::Args)]
pub struct Quota {
    /// Set the limit on retained bytes and dead letters.
    #[arg(long, value_name = "N")]
    max_bytes: Option<u64>,
    /// Set the limit on partitions.
    #[arg(long, value_name = "N")]
    max_partitions: Option<u64>,
    /// Remove both limits.
    #[arg(long, conflicts_with_all = ["max_bytes", "max_partitions"])]
    delete: bool,
    #[command(flatten)]
    connection: Connection,
}

impl RemovalCommand {
    /// Runs the command.
    pub fn run(&self) -> ExitCode {
        let done = match self {
            Self::Cancel(args) => cancel::run(args),
            Self::Purge(args) => purge(args),
            Self::Erase(args) => erase::run(args),
            Self::Erasure(args) => Node::new(&args.connection)
                .and_then(|node| show_erasure(&node, &args.id, args.wait)),
            Self::Quota(args) => quota(args),
            Self::Import(args) => import::run(args),
        };
        ended(done.map(|()| ExitCode::SUCCESS))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Counts {
    partitions: u64,
    messages: u64,
    pending: u64,
    bytes: u64,
    dead_letters: Option<u64>,
    #[serde(default)]
    timers: u64,
    #[serde(default)]
    timers_left: u64,
    /// Only a dry run has them.
    #[serde(default)]
    keys: Vec<String>,
    #[serde(default)]
    keys_truncated: bool,
}

impl Counts {
    /// The covered keys, as a phrase that follows the queue's name.
    fn keys(&self) -> String {
        let more = if self.keys_truncated { " and more" } else { "" };
        match &*self.keys {
            [] => String::new(),
            [key] if more.is_empty() => format!(" (key {key})"),
            keys => format!(" (keys {}{more})", keys.join(", ")),
        }
    }

    /// What a purge leaves, as a clause that ends its line.
    fn left(&self) -> String {
        match self.timers_left {
            0 => String::new(),
            count => format!("; {} will still fire", counted(count, "timer")),
        }
    }
}

impl std::fmt::Display for Counts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} ({} unconsumed, {} bytes)",
            counted(self.messages, "message"),
            self.pending,
            self.bytes
        )?;
        if let Some(letters) = self.dead_letters {
            write!(f, ", {}", counted(letters, "dead letter"))?;
        }
        if self.dead_letters.is_some() || self.timers > 0 {
            write!(f, " and {}", counted(self.timers, "timer"))?;
        }
        write!(f, " in {}", counted(self.partitions, "partition"))
    }
}

/// A purge or an erasure.
struct Request<'a> {
    node: &'a Node,
    queue: &'a str,
    partitions: &'a ScopeArgs,
    route: &'static str,
    cancels_timers: bool,
}

impl Request<'_> {
    fn call(&self, name: &str, value: impl Into<Value>) -> Result<Call, Failure> {
        let mut body = body(self.queue, self.partitions, name, value);
        if let Some(fields) = body.as_object_mut().filter(|_| self.cancels_timers) {
            fields.insert("timers".to_owned(), true.into());
        }
        Ok(Call::post(&["api", "v1", self.route], &body)?.repeatable())
    }

    fn count(&self) -> Result<Counts, Failure> {
        let call = self.call("dryRun", true)?;
        retry::patiently(|| self.node.call(&call))?.read()
    }

    /// Shows the counts of a dry run. Returns whether the removal is confirmed.
    fn confirm(&self, removal: &Removal, verb: &str) -> Result<bool, Failure> {
        let Removal { dry_run, confirmation, .. } = removal;
        if *dry_run || !confirmation.yes {
            let counts = self.count()?;
            let what = format!("{counts} of queue {}{}", self.queue, counts.keys());
            let left = counts.left();
            if *dry_run {
                return print_line(&format!("would {verb} {what}{left}")).map(|()| false);
            }
            confirmation.ask(&format!("this {verb}s {what}, for all groups and for good{left}"))?;
        }
        Ok(true)
    }

    /// Sends the request with a key, so that it can be repeated after a failure.
    fn send<T: serde::de::DeserializeOwned>(&self) -> Result<T, Failure> {
        let call = self.call("idempotencyKey", uuid::Uuid::now_v7().to_string())?;
        retry::patiently(|| self.node.call(&call)).map_err(CallError::into_write_failure)?.read()
    }
}

fn purge(Purge { scope, removal, keep_timers }: &Purge) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Purged {
        replayed: bool,
        #[serde(flatten)]
        counts: Counts,
    }
    let node = Node::new(&removal.connection)?;
    let Scope { queue, partitions, .. } = scope;
    let request =
        Request { node: &node, queue, partitions, route: "purge", cancels_timers: !keep_timers };
    if !request.confirm(removal, "purge")? {
        return Ok(());
    }
    let Purged { replayed, counts } = request.send()?;
    let more = if replayed { ", not counting what an interrupted attempt had removed" } else { "" };
    print_line(&format!("purged {counts}{more}{}", counts.left()))
}

fn show_erasure(node: &Node, id: &str, waits: bool) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Awaited {
        name: String,
        reason: String,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Status {
        status: String,
        waiting_for: Vec<Awaited>,
    }
    let mut said = String::new();
    loop {
        let Status { status, waiting_for } =
            retry::patiently(|| node.call(&Call::get(&["api", "v1", "erasures", id])))?.read()?;
        let reasons: Vec<_> =
            waiting_for.iter().map(|it| format!("; {} {}", it.name, it.reason)).collect();
        let line = format!("erasure {id}: {status}{}", reasons.concat());
        if !waits || status == "done" {
            return print_line(&line);
        }
        if line != said {
            note(&line);
            said = line;
        }
        retry::pause(POLL_EVERY);
    }
}

fn quota(args: &Quota) -> Result<(), Failure> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Used {
        max_bytes: Option<u64>,
        max_partitions: Option<u64>,
        bytes: u64,
        partitions: u64,
    }
    let (node, path) = (Node::for_tenant_routes(&args.connection)?, ["api", "v1", "quota"]);
    let change = |call: Call| -> Result<Used, Failure> {
        match (node.call(&call), args.connection.tenant()) {
            // Without tenant claims, the header is refused, because it may be a proxy's.
            (Err(error), Some(tenant)) if error.is_forbidden() => {
                node.only(node.url())?.call(&call.query("tenant", tenant))?.read()
            }
            (reply, _) => reply?.read(),
        }
    };
    let mut used = if args.delete {
        change(Call::delete(&path))?
    } else {
        node.call(&Call::get(&path))?.read()?
    };
    if args.max_bytes.or(args.max_partitions).is_some() {
        let limits = json!({"maxBytes": args.max_bytes.or(used.max_bytes), "maxPartitions": args.max_partitions.or(used.max_partitions)});
        used = change(Call::put(&path, &limits)?)?;
    }
    for (name, count, max) in [
        ("bytes", used.bytes, used.max_bytes),
        ("partitions", used.partitions, used.max_partitions),
    ] {
        print_line(&format!(
            "{name}: {count}{}",
            max.map_or_else(|| ", no limit".to_owned(), |max| format!(" of {max}"))
        ))?;
    }
    Ok(())
}
