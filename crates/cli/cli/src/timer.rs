//! `queen timer`: schedules, shows, runs and cancels messages that the broker pushes later.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::confirm::Confirmation;
use crate::failure::Failure;
use crate::node::{Call, CallError, Connection, Node};
use crate::output::{Output, print_line};
use crate::table::Column::Text;
use crate::table::{Column, Table};
use crate::{escape, names, note, payload, time};

/// Timers in one request.
const PAGE: usize = 1000;

const PROPERTIES: &[Column] = &[Text("PROPERTY"), Text("VALUE")];

/// The arguments of `queen timer`.
#[derive(Debug, clap::Args)]
#[command(after_help = r#"Examples:
  queen timer set reminders order-17 '{"order":17}' --in 30m
  queen timer set reminders order-18 '{"order":18}' --at 2030-01-31T09:00:00+01:00
  queen timer set reports weekly '{"kind":"sales"}' --cron '0 9 * * MON' --timezone Europe/Rome
  queen timer list reminders
  queen timer run reports weekly
  queen timer cancel reminders order-17"#)]
pub struct Args {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Schedule a message, once or repeatedly. This replaces a pending timer with the same timer key. It asks before it ends a schedule.
    Set(Set),
    /// Show a pending timer with its payload.
    Get {
        #[command(flatten)]
        timer: Name,
        /// Print the result as a JSON object.
        #[arg(long)]
        json: bool,
    },
    /// List the pending timers of a queue, ordered by timer key.
    List(List),
    /// Fire a pending timer now. A one-time timer ends with that, and a recurring one keeps its schedule.
    Run(Name),
    /// Cancel a pending timer.
    Cancel {
        #[command(flatten)]
        timer: Name,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Debug, clap::Args)]
struct Name {
    /// The queue that receives the message.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    /// The timer key, which is unique within the queue.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    key: String,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("when").required(true))]
struct Set {
    #[command(flatten)]
    timer: Name,
    /// A JSON document.
    #[arg(allow_negative_numbers = true)]
    payload: String,
    /// When to push the message: a delay such as 30m, or a time (UTC unless it has an offset).
    #[arg(long = "in", visible_alias = "at", value_name = "DURATION|TIME",
        value_parser = due, group = "when", conflicts_with = "timezone")]
    due: Option<Due>,
    /// Push the message on this schedule: five cron fields, six with seconds first, or a name such as @daily.
    #[arg(long, value_name = "EXPRESSION", group = "when")]
    cron: Option<String>,
    /// The IANA time zone of --cron, such as Europe/Rome; defaults to UTC.
    #[arg(long, value_name = "ZONE", requires = "cron")]
    timezone: Option<String>,
    /// Partition name; defaults to `Default`.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    partition: Option<String>,
    /// The message's transactionId; defaults to a new UUID. With --cron it is a prefix, and defaults to the timer key.
    #[arg(long, value_name = "TRANSACTION_ID", value_parser = NonEmptyStringValueParser::new())]
    id: Option<String>,
    /// Send the payload as a JSON string.
    #[arg(long)]
    text: bool,
    #[command(flatten)]
    headers: crate::headers::HeaderArgs,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Clone, Debug)]
pub(crate) enum Due {
    Delay { ms: u64 },
    At(String),
}

pub(crate) fn due(text: &str) -> Result<Due, String> {
    // It also refuses a time in the past.
    let ms = time::millis_until(text)?;
    Ok(queen_time::parse(text).map_or(Due::Delay { ms }, |_| Due::At(text.to_owned())))
}

#[derive(Debug, clap::Args)]
struct List {
    /// Queue name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    /// Only timer keys that sort after this one.
    #[arg(long, value_name = "KEY")]
    after: Option<String>,
    /// Maximum number of timers.
    #[arg(long, value_name = "N", default_value_t = 100,
        value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Print the result as a JSON array.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Timer {
    queue: String,
    #[serde(rename = "timerKey")]
    key: String,
    partition: String,
    deliver_at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    cron: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timezone: Option<String>,
    txn: String,
    created_at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<Box<RawValue>>,
    payload_zstd: bool,
    encrypted: bool,
    /// Base64. Lists omit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<String>,
    /// The decoded payload, if it is plain JSON.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    data: Option<Box<RawValue>>,
}

impl Timer {
    fn schedule(&self) -> String {
        match self.cron.as_ref().zip(self.timezone.as_ref()) {
            Some((cron, timezone)) => format!("{cron} ({timezone})"),
            None => "once".to_owned(),
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Outcome {
    status: String,
    deliver_at: Option<String>,
    txn: Option<String>,
}

#[derive(Deserialize)]
struct Outcomes {
    results: [Outcome; 1],
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    match &args.action {
        Action::Set(args) => set(&node, args),
        Action::Get { timer, json } => show(&get(&node, timer)?, *json),
        Action::List(args) => list(&node, args),
        Action::Run(timer) => fire(&node, timer),
        Action::Cancel { timer, confirmation } => cancel(&node, timer, confirmation),
    }
}

fn set(node: &Node, args: &Set) -> Result<(), Failure> {
    let Name { queue, key } = &args.timer;
    let payload = payload::argument("payload", &args.payload, args.text)?;
    let headers = args.headers.by_name()?;
    let default_id = || if args.cron.is_some() { key.clone() } else { Uuid::now_v7().to_string() };
    let txn = args.id.clone().unwrap_or_else(default_id);
    let request = |when: &[(&'static str, Value)]| {
        let mut operation = BTreeMap::from([
            ("op", json!("schedule")),
            ("queue", json!(queue)),
            ("timerKey", json!(key)),
            ("partition", json!(args.partition.as_deref().unwrap_or("Default"))),
            ("txn", json!(txn)),
            ("payload", json!(STANDARD.encode(payload.get()))),
        ]);
        operation.extend((!headers.is_empty()).then(|| ("headers", json!(headers))));
        operation.extend(when.iter().cloned());
        Call::post(&["api", "v1", "timers"], &[operation])
    };
    // A write-only token may set timers but cannot check the name.
    if matches!(names::queue_exists(node, queue), Ok(false))
        && let Some(advice) = names::suggest_queue(node, queue)
    {
        note(&format!("warning: queue {queue} does not exist yet: {advice}"));
    }
    if args.due.is_some() && !args.confirmation.yes {
        confirm_end_of_schedule(node, args)?;
    }
    let call = match &args.due {
        None => request(&[("cron", json!(args.cron)), ("timezone", json!(args.timezone))]),
        Some(Due::Delay { ms }) => request(&[("delayMs", json!(ms))]),
        Some(Due::At(time)) => request(&[("deliverAt", json!(time))]),
    };
    let reply = node.call(&call?);
    let Outcomes { results: [outcome] } = reply.map_err(CallError::into_write_failure)?.read()?;
    let due = outcome.deliver_at.map(|time| format!(" for {time}")).unwrap_or_default();
    print_line(&format!("{} timer {key}{due}", outcome.status))
}

/// Asks if the key names a recurring timer. A token that cannot read timers is not asked.
fn confirm_end_of_schedule(node: &Node, args: &Set) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Response {
        cron: Option<String>,
    }
    let Name { queue, key } = &args.timer;
    let call = Call::get(&["api", "v1", "timers", queue, key]);
    let Some(reply) = names::if_permitted(node.call(&call))? else { return Ok(()) };
    reply.read::<Response>()?.cron.map_or(Ok(()), |cron| {
        args.confirmation.ask(&format!(
            "timer {key} of queue {queue} recurs at {cron:?}, and would fire only once more"
        ))
    })
}

fn not_pending(node: &Node, Name { queue, key }: &Name) -> Failure {
    names::warn_if_missing(node, Some(queue), None);
    Failure::said(format!(
        "timer {key} is not pending on queue {queue}, and may have fired already: run `queen timer list {queue}`"
    ))
}

fn get(node: &Node, name: &Name) -> Result<Timer, Failure> {
    #[derive(Deserialize)]
    struct Response {
        found: bool,
    }
    let reply = node.call(&Call::get(&["api", "v1", "timers", &name.queue, &name.key]))?;
    if !reply.read::<Response>()?.found {
        return Err(not_pending(node, name));
    }
    let mut timer: Timer = reply.read()?;
    // Other clients may schedule any bytes. Those stay in base64.
    let bytes = timer.payload.as_ref().and_then(|payload| STANDARD.decode(payload).ok());
    timer.data = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    Ok(timer)
}

fn show(timer: &Timer, json: bool) -> Result<(), Failure> {
    let mut output = Output::new();
    if json {
        output.json_of(timer)?;
        return output.flush();
    }
    let mut table = Table::new(PROPERTIES);
    table.row(&[&"key", &timer.key]);
    table.row(&[&"due", &timer.deliver_at]);
    if timer.cron.is_some() {
        table.row(&[&"schedule", &timer.schedule()]);
    }
    table.row(&[&"queue", &timer.queue]);
    table.row(&[&"partition", &timer.partition]);
    table.row(&[&"transactionId", &timer.txn]);
    if let Some(headers) = &timer.headers {
        table.row(&[&"headers", &escape::json(headers.get())]);
    }
    match (&timer.data, &timer.payload) {
        (Some(data), _) => table.row(&[&"payload", &escape::json(data.get())]),
        (None, Some(encoded)) => table.row(&[&"payload (base64)", encoded]),
        (None, None) => {}
    }
    output.table(&table, "")?;
    output.flush()
}

fn list(node: &Node, args: &List) -> Result<(), Failure> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Page {
        rows: Vec<Timer>,
        next_after: Option<String>,
    }
    let limit = args.limit as usize;
    let (mut rows, mut after) = (Vec::new(), args.after.clone());
    loop {
        let call = Call::get(&["api", "v1", "timers", &args.queue])
            .query_some("after", after)
            .query("limit", PAGE.min(limit - rows.len()));
        let page: Page = node.call(&call)?.read()?;
        rows.extend(page.rows);
        after = page.next_after;
        if after.is_none() || rows.len() >= limit {
            break;
        }
    }
    if let Some(after) = after {
        note(&format!("more timers exist: raise --limit, or continue with --after {after:?}"));
    } else if rows.is_empty() {
        names::warn_if_missing(node, Some(&args.queue), None);
    }
    let mut output = Output::new();
    if args.json {
        output.json_of(&rows)?;
    } else {
        let table = Table::of(&rows, |row| {
            [
                Text("KEY").with(&row.key),
                Text("DUE").with(&row.deliver_at),
                Text("PARTITION").with(&row.partition),
                Text("TRANSACTION").with(&row.txn),
                Text("SCHEDULE").with(row.schedule()),
            ]
        });
        output.table(&table, "no timers")?;
    }
    output.flush()
}

fn fire(node: &Node, name: &Name) -> Result<(), Failure> {
    let Name { queue, key } = name;
    let operation = json!({"op": "run", "queue": queue, "timerKey": key});
    let reply = node.call(&Call::post(&["api", "v1", "timers"], &[operation])?);
    let Outcomes { results: [outcome] } = reply.map_err(CallError::into_write_failure)?.read()?;
    let id = outcome.txn.filter(|_| outcome.status == "due");
    let id = id.ok_or_else(|| not_pending(node, name))?;
    print_line(&format!("timer {key} fires now, with the transactionId {id}"))
}

fn cancel(node: &Node, name: &Name, confirmation: &Confirmation) -> Result<(), Failure> {
    let Name { queue, key } = name;
    if !confirmation.yes {
        let due = if names::is_limited(node) {
            String::new()
        } else {
            format!(", due at {},", get(node, name)?.deliver_at)
        };
        confirmation.ask(&format!("timer {key} of queue {queue}{due} would be cancelled"))?;
    }
    let outcome: Outcome =
        node.call(&Call::delete(&["api", "v1", "timers", queue, key]))?.read()?;
    if outcome.status != "cancelled" {
        return Err(not_pending(node, name));
    }
    print_line(&format!("cancelled timer {key}"))
}
