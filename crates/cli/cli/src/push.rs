//! `queen push`: pushes one message from the command line, or many from a file or standard input.
//!
//! Every message has its transactionId before the first attempt, so a batch that is sent again stores nothing twice.

mod ids;
mod interrupt;
pub(crate) mod job;
mod replacements;
mod tally;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IsTerminal, Seek, SeekFrom};
use std::num::NonZeroU32;
use std::os::fd::AsFd;
use std::path::PathBuf;

use clap::ValueEnum;
use clap::builder::NonEmptyStringValueParser;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::failure::Failure;
use crate::headers::HeaderArgs;
use crate::input::{Batches, CsvArgs, Format, InputError, Row, Spellings, field};
use crate::node::{Call, CallError, Connection, ENQUEUE_VERSION, Node, Parts, Reply};
use crate::output::print_line;
use crate::{counted, names, note, payload, queue};
use ids::Ids;
use interrupt::Ledger;
use replacements::Replacements;
use tally::{Answer, Tally};

/// Messages of one request.
const BATCH: usize = 100;

/// The arguments of `queen push`.
#[derive(Debug, clap::Args)]
#[command(after_help = r#"Examples:
  queen push orders '{"orderId":1}'
  queen push orders '{"orderId":1}' --partition customer-42 --id order-1-paid
  queen push orders '{"orderId":1}' --header type=refund --header region=eu
  queen push mail '{"to":"ada"}' --spread --key acme
  queen push orders --partition-field customer --id-field orderId < orders.jsonl
  queen push orders --format csv --number-columns total --file orders.csv
  tail -F app.log | queen push logs --text

A regular file is checked whole before its first message is pushed.

The first push creates the queue and the partition. With --id or --id-field, repeated pushes store a message only once
within the queue's dedupWindowSeconds (one hour by default). Messages are sent in batches of up to 100. If the node is
busy or restarting, the push is retried for two minutes with the same IDs, and a message stored by an earlier attempt
counts as a duplicate. The exit code is 0 if every message is in the queue. After Ctrl-C, the counts so far
are printed."#)]
pub struct Args {
    /// Queue name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    #[command(flatten)]
    messages: Messages,
    /// Choose one of many partitions by each message's transactionId, as the libraries do, for jobs that need no order.
    #[arg(long, conflicts_with_all = ["partition", "partition_field"])]
    spread: bool,
    /// With --spread: the customer whose partitions KEY/spread-N are used, so that its limits and its share apply.
    #[arg(long, requires = "spread", conflicts_with_all = ["partition", "partition_field"],
        value_parser = key)]
    key: Option<String>,
    /// With --spread: the number of partitions; defaults to 64 with --key, and otherwise to 1,024.
    #[arg(long, value_name = "N", requires = "spread",
        conflicts_with_all = ["partition", "partition_field"])]
    partitions: Option<NonZeroU32>,
}

/// The arguments that `queen push` and `queen enqueue` share.
#[derive(Debug, clap::Args)]
struct Messages {
    /// A JSON document. If omitted, messages are read from --file or standard input.
    #[arg(allow_hyphen_values = true)]
    payload: Option<String>,
    /// Partition name. A push defaults to `Default`, and a job without one is unordered.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    partition: Option<String>,
    /// Take each message's partition from this field; use a.b for a nested field.
    #[arg(long, value_name = "FIELD", conflicts_with_all = ["partition", "text"],
        value_parser = NonEmptyStringValueParser::new())]
    partition_field: Option<String>,
    /// The message's transactionId, used for deduplication within the partition.
    #[arg(long, value_name = "TRANSACTION_ID", requires = "payload",
        conflicts_with_all = ["file", "format"], value_parser = NonEmptyStringValueParser::new())]
    id: Option<String>,
    /// Take each message's transactionId from this field, which must be unique within the partition.
    #[arg(long, value_name = "FIELD", conflicts_with_all = ["id", "text"],
        value_parser = NonEmptyStringValueParser::new())]
    id_field: Option<String>,
    /// Treat the payload, or each input line, as plain text and push it as a JSON string.
    #[arg(long)]
    text: bool,
    /// Read this file instead of standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "payload")]
    file: Option<PathBuf>,
    /// Input format; by default JSON Lines or indented JSON objects.
    #[arg(long, value_enum, conflicts_with_all = ["payload", "text"])]
    format: Option<InputFormat>,
    #[command(flatten)]
    headers: HeaderArgs,
    #[command(flatten)]
    connection: Connection,
    #[command(flatten)]
    csv: CsvArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum InputFormat {
    /// One message for each JSON document, even if it is an indented array.
    #[value(alias = "jsonl")]
    Json,
    /// One message for each element of a JSON array.
    Array,
    /// One JSON object for each row, with the names in the header as keys.
    #[value(alias = "tsv")]
    Csv,
}

fn key(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.contains('/') {
        return Err("a key must not be empty or contain a slash");
    }
    Ok(text.to_owned())
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    let spread = args.spread.then_some((args.key.as_deref(), args.partitions));
    store(&args.queue, &args.messages, Form::Message { spread })
}

/// What each payload becomes.
#[derive(Clone, Copy)]
enum Form<'a> {
    /// `spread` has the customer key and the number of partitions.
    Message {
        spread: Option<(Option<&'a str>, Option<NonZeroU32>)>,
    },
    Job(&'a job::Args),
}

impl Form<'_> {
    fn verb(self) -> &'static str {
        if matches!(self, Self::Job(_)) { "enqueued" } else { "pushed" }
    }
}

fn store(queue: &str, args: &Messages, form: Form<'_>) -> Result<(), Failure> {
    if args.csv != CsvArgs::default() && args.format != Some(InputFormat::Csv) {
        return Err(Failure::said("the CSV options have no effect without --format csv: add it"));
    }
    let headers = &args.headers.by_name()?;
    let node = Node::new(&args.connection)?;
    let mut separator = None;
    if let Form::Job(job) = form {
        node.require_cluster(ENQUEUE_VERSION, "`queen enqueue`")?;
        separator = job.separator(&node);
    }
    let ledger = Ledger::start(form.verb())?;
    let mut push = Push {
        node: &node,
        queue,
        form,
        separator,
        args,
        headers,
        ledger: &ledger,
        keys: Spellings::of("customer key"),
        partitions: Spellings::of("partition"),
        ids: Ids::default(),
        replacements: Replacements::default(),
    };
    let pushed = match &args.payload {
        Some(payload) => push.one(payload),
        None => push.all(&open(args)?),
    };
    let tally = ledger.finish();
    // A bad argument has sent nothing and has nothing to count.
    if args.payload.is_none() || pushed.is_ok() {
        print_line(&tally.summary())?;
    }
    if pushed.is_ok() {
        push.warn(&tally);
    }
    match (pushed, tally.refusals()) {
        (Err(error), Err(Failure::Said(refusals))) => {
            note(&refusals);
            Err(error)
        }
        (pushed, refusals) => pushed.and(refusals),
    }
}

fn open(args: &Messages) -> Result<File, Failure> {
    if let Some(path) = &args.file {
        return File::open(path)
            .map_err(|error| Failure::said(format!("cannot open {}: {error}", path.display())));
    }
    if io::stdin().is_terminal() {
        note("reading messages from the terminal, one per line; Ctrl-D ends");
    }
    Ok(io::stdin().as_fd().try_clone_to_owned().map_err(InputError::Io)?.into())
}

/// A message in a request.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Item<'a> {
    queue: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<String>,
    /// A job without one gets its `idempotencyKey`.
    #[serde(skip_serializing_if = "String::is_empty")]
    transaction_id: String,
    payload: Box<RawValue>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    headers: &'a BTreeMap<&'a str, &'a str>,
    #[serde(flatten)]
    job: Option<job::Fields<'a>>,
    /// Its line in the input.
    #[serde(skip)]
    line: Option<u64>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum Body<'a> {
    Items(&'a [Item<'a>]),
    Jobs(&'a [Item<'a>]),
}

#[derive(Debug, Deserialize)]
struct Enqueued {
    jobs: Vec<Answer>,
}

/// A running push.
struct Push<'a> {
    node: &'a Node,
    queue: &'a str,
    form: Form<'a>,
    separator: Option<String>,
    args: &'a Messages,
    headers: &'a BTreeMap<&'a str, &'a str>,
    ledger: &'a Ledger,
    keys: Spellings,
    partitions: Spellings,
    ids: Ids,
    replacements: Replacements,
}

impl<'a> Push<'a> {
    fn one(&mut self, text: &str) -> Result<(), Failure> {
        let payload = payload::argument("payload", text, self.args.text)?;
        let item = self.item(payload, None);
        self.send(&[item.map_err(|problem| Failure::said(format!("the payload {problem}")))?])
    }

    fn all(&mut self, mut input: &File) -> Result<(), Failure> {
        let format = match self.args.format {
            None if self.args.text => Format::Text,
            None => Format::Auto,
            Some(InputFormat::Json) => Format::Json,
            Some(InputFormat::Array) => Format::Array,
            Some(InputFormat::Csv) => Format::Csv(&self.args.csv),
        };
        if input.metadata().map_err(InputError::Io)?.is_file() {
            let start = input.stream_position().map_err(InputError::Io)?;
            let verb = self.form.verb();
            let refused = |error| Failure::said(format!("{error} (nothing was {verb})"));
            self.check(input, format).map_err(refused)?;
            // The rows are read again, and none of them replaces itself.
            self.replacements.forget_rows();
            input.seek(SeekFrom::Start(start)).map_err(InputError::Io)?;
        }
        let mut batches = Batches::open(input, format)?;
        let (mut count, mut is_array) = (0, false);
        while let Some(rows) = batches.next(BATCH).map_err(stopped)? {
            count += rows.len();
            is_array = rows.iter().all(|row| row.payload.get().starts_with('['));
            self.batch(rows)?;
        }
        if count == 1 && is_array && matches!(format, Format::Auto) {
            note(
                "warning: the array was pushed as one message: use --format array to push each element",
            );
        }
        Ok(())
    }

    /// Reads a file to its end, so that a repaired one can be pushed again from its start.
    fn check(&mut self, input: &File, format: Format<'_>) -> Result<(), InputError> {
        let mut batches = Batches::open(input, format)?;
        while let Some(rows) = batches.next(BATCH)? {
            for Row { line, payload } in rows {
                self.item(payload, Some(line)).map_err(|problem| InputError::at(line, problem))?;
            }
        }
        Ok(())
    }

    /// Sends the rows up to the first invalid one.
    fn batch(&mut self, rows: Vec<Row>) -> Result<(), Failure> {
        let mut items = Vec::with_capacity(rows.len());
        let converted = rows.into_iter().try_for_each(|Row { line, payload }| {
            let item = self.item(payload, Some(line));
            items.push(item.map_err(|problem| InputError::at(line, problem))?);
            Ok(())
        });
        for item in &items {
            let key = item.job.as_ref().and_then(|job| job.key.as_deref());
            let partition =
                item.partition.as_deref().filter(|_| self.args.partition_field.is_some());
            let line = item.line.unwrap_or(1);
            let warnings = [
                key.and_then(|key| self.keys.check(key, line)),
                partition.and_then(|partition| self.partitions.check(partition, line)),
            ];
            warnings.iter().flatten().for_each(|it| note(it));
        }
        if !items.is_empty() {
            self.send(&items)?;
        }
        converted.map_err(stopped)
    }

    fn item(&mut self, payload: Box<RawValue>, line: Option<u64>) -> Result<Item<'a>, String> {
        let Messages { partition, partition_field, id, id_field, .. } = self.args;
        let is_csv = self.args.format == Some(InputFormat::Csv);
        let field = if is_csv { field::column } else { field::text };
        let partition = match partition_field {
            Some(path) => Some(field(&payload, path, "--partition-field")?),
            None => partition.clone(),
        };
        let own_id = match id_field {
            Some(path) => Some(field(&payload, path, "--id-field")?),
            None => id.clone(),
        };
        let new_id = || Uuid::now_v7().to_string();
        let (transaction_id, partition, job) = match self.form {
            Form::Message { spread } => {
                let id = own_id.unwrap_or_else(new_id);
                let spread =
                    spread.map(|(key, count)| queen_client::spread_partition(&id, key, count));
                (id, spread.or(partition), None)
            }
            Form::Job(job) => {
                let fields = job.fields(new_id(), |path, flag| field(&payload, path, flag))?;
                if let Some((key, separator)) = fields.key.as_ref().zip(self.separator.as_ref())
                    && key.contains(separator)
                {
                    return Err(format!("has the key {key:?}, which cannot contain {separator:?}"));
                }
                if let Some(name) = partition.as_deref().filter(|it| fields.is_named_by_broker(it))
                {
                    return Err(format!(
                        "has the partition {name:?}, whose name the broker keeps for itself: add \
                         text to the end of the name, or give no partition if the job needs no order"
                    ));
                }
                (own_id.unwrap_or_default(), partition, Some(fields))
            }
        };
        let (queue, headers) = (self.queue, self.headers);
        let item = Item { queue, partition, transaction_id, payload, headers, job, line };
        if id_field.is_some() && !item.job.as_ref().is_some_and(job::Fields::replaces) {
            self.ids.check(&item)?;
        }
        if let Form::Job(job) = self.form
            && let Some(name) = job.shared_name()
        {
            self.replacements.check(name, &item)?;
        }
        Ok(item)
    }

    fn send(&self, items: &[Item<'_>]) -> Result<(), Failure> {
        let request = |items: &[Item<'_>]| {
            self.ledger.begin(items.first().and_then(|item| item.line));
            let call = match self.form {
                Form::Message { .. } => Call::post(&["api", "v1", "push"], &Body::Items(items)),
                Form::Job(_) => Call::post(&["api", "v1", "jobs", "enqueue"], &Body::Jobs(items)),
            };
            Ok(call?.repeatable().header("queen-item-errors", "true".to_owned()))
        };
        let mut parts = Parts::of(items);
        while let Some((items, reply)) = parts.send(self.node, request)? {
            self.record(items, reply)?;
        }
        Ok(())
    }

    fn record(&self, items: &[Item<'_>], reply: Result<Reply, CallError>) -> Result<(), Failure> {
        let reply = reply.map_err(|error| {
            Failure::said(match items.first().and_then(|item| item.line) {
                Some(line) => {
                    format!("{}; the lines from {line} on may not be in the queue", error.text)
                }
                None => error.text,
            })
        })?;
        let answers: Vec<Answer> = match self.form {
            Form::Message { .. } => reply.read()?,
            Form::Job(_) => reply.read::<Enqueued>()?.jobs,
        };
        if answers.len() != items.len() {
            return Err(Failure::said(format!(
                "received {} results for {} messages: the server may not be a queen node",
                answers.len(),
                items.len()
            )));
        }
        self.ledger.record(answers.into_iter().zip(items.iter().map(|item| item.line)));
        Ok(())
    }

    /// Points out likely mistakes after a successful push.
    fn warn(&self, tally: &Tally) {
        let (queue, Messages { id_field, payload, .. }) = (self.queue, self.args);
        let Tally { pushed, duplicates, first_offset, .. } = *tally;
        if let (Some(field), None, 1..) = (id_field, payload, duplicates) {
            note(&format!(
                "skipped {} whose {field:?} was already {} to the same partition",
                counted(duplicates, "message"),
                self.form.verb()
            ));
        }
        self.replacements.warning().iter().for_each(|it| note(it));
        // Checked afterwards, and only for a new partition, so that other pushes stay one request.
        if first_offset == Some(0)
            && let Some(advice) = names::suggest_queue(self.node, queue)
            && queue::detail(self.node, queue).is_ok_and(|detail| detail.totals.total == pushed)
        {
            note(&format!("warning: these are the first messages of queue {queue}: {advice}"));
        }
    }
}

fn stopped(error: InputError) -> Failure {
    match error {
        InputError::Invalid { .. } => Failure::said(format!("{error} (the push stopped here)")),
        InputError::Io(_) => error.into(),
    }
}
