//! `queen kv`: reads and writes the key-value store.

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use queen_input::durations;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use crate::confirm::Confirmation;
use crate::failure::Failure;
use crate::node::{Call, CallError, Connection, Node};
use crate::output::{Output, print_line};
use crate::table::Column::{Number, Text};
use crate::table::{Column, Table, or_dash};
use crate::{escape, names, note, payload};

/// Keys in one request.
const PAGE: usize = 100;

const NAMESPACES: &[Column] = &[Text("NAMESPACE"), Number("KEYS")];

/// The arguments of `queen kv`.
#[derive(Debug, clap::Args)]
#[command(after_help = r#"Examples:
  queen kv put carts customer-42 '{"items":2}' --ttl 1h
  queen kv get carts customer-42
  queen kv incr totals orders --forever
  queen kv list carts --prefix customer-

The exit code is 1 if the key does not exist or a condition does not hold."#)]
pub struct Args {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Print the value of a KV key.
    Get {
        #[command(flatten)]
        key: Key,
        /// Print a JSON object that includes the version and the expiry.
        #[arg(long)]
        json: bool,
    },
    /// Set the value of a KV key.
    Put(Put),
    /// Delete a KV key.
    Delete {
        #[command(flatten)]
        key: Key,
        /// Delete the KV key only if it has this version.
        #[arg(long, value_name = "VERSION")]
        if_version: Option<u64>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Add to a number atomically, and print the result. A missing KV key counts as 0.
    Incr {
        #[command(flatten)]
        key: Key,
        /// The number to add; may be negative or a decimal.
        #[arg(default_value = "1", allow_negative_numbers = true, value_parser = number)]
        delta: Box<RawValue>,
        #[command(flatten)]
        expiry: Expiry,
    },
    /// List the namespaces, or the KV keys of one namespace.
    List(List),
}

#[derive(Debug, clap::Args)]
struct Key {
    /// Namespace.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    namespace: String,
    /// KV key.
    #[arg(value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    name: String,
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct Expiry {
    /// Expire the KV key after this time, for example 1h.
    #[arg(long, value_name = "DURATION", value_parser = durations::positive_seconds)]
    ttl: Option<u64>,
    /// Keep the KV key until it is deleted.
    #[arg(long)]
    forever: bool,
}

#[derive(Debug, clap::Args)]
struct Put {
    #[command(flatten)]
    key: Key,
    /// A JSON document.
    #[arg(allow_negative_numbers = true)]
    value: String,
    /// Store the value as a JSON string.
    #[arg(long)]
    text: bool,
    #[command(flatten)]
    expiry: Expiry,
    /// Write only if the KV key does not exist.
    #[arg(long, conflicts_with = "if_version")]
    if_absent: bool,
    /// Write only if the KV key has this version.
    #[arg(long, value_name = "VERSION")]
    if_version: Option<u64>,
}

#[derive(Debug, clap::Args)]
struct List {
    /// List the KV keys of this namespace.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    /// Only KV keys that start with this text.
    #[arg(long, requires = "namespace")]
    prefix: Option<String>,
    /// Only KV keys that sort after this one.
    #[arg(long, value_name = "KEY", requires = "namespace")]
    after: Option<String>,
    /// Maximum number of KV keys.
    #[arg(long, value_name = "N", default_value_t = 100, requires = "namespace",
        value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Print the result as a JSON array.
    #[arg(long)]
    json: bool,
}

fn number(text: &str) -> Result<Box<RawValue>, &'static str> {
    let value = text.parse::<serde_json::Number>().and_then(|_| payload::parse(text, false));
    value.map_err(|_| "use a number such as 5, -1 or 0.25")
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Operation<'a> {
    op: &'a str,
    ns: &'a str,
    key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delta: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_seconds: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    forever: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    expect: Option<u64>,
}

impl Key {
    fn operation<'a>(&'a self, op: &'a str, expiry: Option<&Expiry>) -> Operation<'a> {
        Operation {
            op,
            ns: &self.namespace,
            key: &self.name,
            ttl_seconds: expiry.and_then(|expiry| expiry.ttl),
            forever: expiry.is_some_and(|expiry| expiry.forever),
            ..Operation::default()
        }
    }
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    key: String,
    value: Box<RawValue>,
    version: u64,
    expires_at: Option<String>,
    updated_at: String,
}

#[derive(Debug, Deserialize)]
struct Written {
    applied: bool,
    reason: Option<String>,
    value: Box<RawValue>,
    version: u64,
}

#[derive(Debug, Deserialize, Serialize)]
struct Namespace {
    namespace: String,
    keys: u64,
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let node = Node::new(&args.connection)?;
    let mut output = Output::new();
    match &args.action {
        Action::Get { key, json: true } => output.json_of(&get(&node, key)?)?,
        Action::Get { key, json: false } => output.json(&get(&node, key)?.value)?,
        Action::Put(args) => {
            let value = payload::argument("value", &args.value, args.text)?;
            let operation = Operation {
                value: Some(&value),
                expect: args.if_absent.then_some(0).or(args.if_version),
                ..args.key.operation("put", Some(&args.expiry))
            };
            output.line(&format!("stored version {}", write(&node, &operation)?.version))?;
        }
        Action::Delete { key, if_version, confirmation } => {
            let Row { version, updated_at, .. } = get(&node, key)?;
            let Key { namespace, name } = key;
            confirmation.ask(&format!(
                "key {name} in namespace {namespace} (version {version}, updated {updated_at}) would be \
                 permanently deleted"
            ))?;
            // A value that was written while the question was open is not the one that was confirmed.
            let expect = if_version.or((!confirmation.yes).then_some(version));
            write(&node, &Operation { expect, ..key.operation("delete", None) })?;
            print_line(&format!("deleted key {name}"))?;
        }
        Action::Incr { key, delta, expiry } => {
            let operation = Operation { delta: Some(delta), ..key.operation("incr", Some(expiry)) };
            output.json(&write(&node, &operation)?.value)?;
        }
        Action::List(args) => match &args.namespace {
            Some(namespace) => list_keys(&node, namespace, args, &mut output)?,
            None => list_namespaces(&node, args.json, &mut output)?,
        },
    }
    output.flush()
}

fn get(node: &Node, key: &Key) -> Result<Row, Failure> {
    #[derive(Deserialize)]
    struct Response {
        found: bool,
    }
    let Key { namespace, name } = key;
    let reply = node.call(&Call::get(&["api", "v1", "kv", namespace, name]))?;
    if reply.read::<Response>()?.found {
        return reply.read();
    }
    let advice = suggest_namespace(node, namespace)?
        .unwrap_or_else(|| format!("run `queen kv list {namespace}` to list keys"));
    Err(Failure::said(format!("key {name} not found in namespace {namespace}: {advice}")))
}

/// Sends a write once: a repeated `incr` would count twice.
fn write(node: &Node, operation: &Operation<'_>) -> Result<Written, Failure> {
    #[derive(Deserialize)]
    struct Response {
        results: [Written; 1],
    }
    let reply = node.call(&Call::post(&["api", "v1", "kv"], &[operation])?);
    let Response { results: [written] } = reply.map_err(CallError::into_write_failure)?.read()?;
    if written.applied {
        return Ok(written);
    }
    let version = written.version;
    let reason = match written.reason.as_deref().unwrap_or("no reason was given") {
        "absent" => "it does not exist".to_owned(),
        "exists" | "version" => format!("it exists with version {version}"),
        "type" => "its value is not a number".to_owned(),
        "limit" => "the result is out of range".to_owned(),
        other => other.to_owned(),
    };
    Err(Failure::said(format!("key {} was not changed: {reason}", operation.key)))
}

fn namespaces(node: &Node) -> Result<Vec<Namespace>, Failure> {
    #[derive(Deserialize)]
    struct Response {
        namespaces: Vec<Namespace>,
    }
    let call = Call::get(&["api", "v1", "resources", "kv", "namespaces"]);
    Ok(node.call(&call)?.read::<Response>()?.namespaces)
}

/// Suggests a similar namespace if this one has no keys.
fn suggest_namespace(node: &Node, namespace: &str) -> Result<Option<String>, Failure> {
    let rows = namespaces(node)?;
    let known = || rows.iter().map(|row| &*row.namespace);
    Ok(names::did_you_mean(namespace, known()).filter(|_| known().all(|name| name != namespace)))
}

fn list_namespaces(node: &Node, json: bool, output: &mut Output) -> Result<(), Failure> {
    let rows = namespaces(node)?;
    if json {
        return output.json_of(&rows);
    }
    let mut table = Table::new(NAMESPACES);
    for row in &rows {
        table.row(&[&row.namespace, &row.keys]);
    }
    output.table(&table, "no namespaces")
}

fn list_keys(
    node: &Node,
    namespace: &str,
    args: &List,
    output: &mut Output,
) -> Result<(), Failure> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Page {
        rows: Vec<Row>,
        next_after: Option<String>,
    }
    let limit = args.limit as usize;
    let (mut rows, mut after) = (Vec::new(), args.after.clone());
    loop {
        let body = json!({
            "namespace": namespace,
            "prefix": args.prefix,
            "after": after,
            "includeExpired": false,
            "limit": PAGE.min(limit - rows.len()),
        });
        let call = Call::post(&["api", "v1", "resources", "kv", "list"], &body)?.repeatable();
        let page: Page = node.call(&call)?.read()?;
        rows.extend(page.rows);
        after = page.next_after;
        if after.is_none() || rows.len() >= limit {
            break;
        }
    }
    if let Some(after) = after {
        note(&format!("more keys exist: raise --limit, or continue with --after {after:?}"));
    } else if rows.is_empty()
        && let Some(advice) = suggest_namespace(node, namespace)?
    {
        note(&format!("warning: namespace {namespace} not found: {advice}"));
    }
    if args.json {
        return output.json_of(&rows);
    }
    let table = Table::of(&rows, |row| {
        let expires = or_dash(row.expires_at.as_ref());
        [
            Text("KEY").with(&row.key),
            Number("VERSION").with(row.version),
            Text("EXPIRES").with(expires),
            Text("VALUE").with(escape::json(row.value.get())),
        ]
    });
    output.table(&table, "no keys")
}
