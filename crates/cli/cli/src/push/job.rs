//! `queen enqueue`: enqueues jobs of a kind. It reads its input as `queen push` does.

use clap::builder::NonEmptyStringValueParser as Text;
use clap::{ArgGroup, ValueEnum};
use queen_input::durations::millis;
use queen_model::PartitionName;
use queen_record::job::JobHeaders;
use serde::Serialize;

use super::replacements::SharedName;
use super::{Form, Messages};
use crate::failure::Failure;
use crate::limits;
use crate::node::Node;
use crate::timer::{Due, due};

/// The arguments of `queen enqueue`.
#[derive(Debug, clap::Args)]
#[command(group = ArgGroup::new("debounced").requires("due"),
    group = ArgGroup::new("of_group").multiple(true).requires("group"), after_help = r#"Examples:
  queen enqueue mail mail.send '{"to":"ada"}' --key acme --id welcome-ada
  queen enqueue mail mail.send '{"to":"ada"}' --in 1h
  queen enqueue search index '{"document":7}' --unique document-7
  queen enqueue mail mail.code '{"to":"ada"}' --priority high --expiry 5m --on-failure mail.failed --group senders
  queen enqueue reports digest '{}' --schedule nightly --cron '0 3 * * *'
  queen enqueue mail mail.send --key-field tenant --id-field id --format csv --file mails.csv

The broker names each job's partition, and creates a new queue with the preset `jobs`. A job is a duplicate if another has
its kind, customer key, partition and ID. Input is read, sent and retried as by `queen push`."#)]
pub struct Args {
    /// Queue name.
    #[arg(value_parser = Text::new())]
    queue: String,
    /// The name of the jobs' kind.
    #[arg(value_parser = kind)]
    kind: String,
    #[command(flatten)]
    messages: Messages,
    /// The customer key.
    #[arg(long, value_parser = Text::new())]
    key: Option<String>,
    /// Take each job's customer key from this field.
    #[arg(long, value_name = "FIELD", conflicts_with_all = ["key", "text"], value_parser = Text::new())]
    key_field: Option<String>,
    /// Of a customer's jobs with this name, at most one runs, and only the newest one waits.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["partition", "partition_field"], value_parser = Text::new())]
    unique: Option<String>,
    /// Take each job's unique name from this field.
    #[arg(long, value_name = "FIELD", conflicts_with_all = ["unique", "partition", "partition_field", "text"],
        value_parser = Text::new())]
    unique_field: Option<String>,
    /// When the jobs may start: after a delay such as 30m, or at a time (UTC unless it has an offset).
    #[arg(long = "in", visible_alias = "at", value_name = "DURATION|TIME", value_parser = due)]
    due: Option<Due>,
    /// With --in: replace the job with this name that is still delayed.
    #[arg(long, value_name = "NAME", group = "debounced", value_parser = Text::new())]
    debounce: Option<String>,
    /// Take each job's debounce name from this field.
    #[arg(long, value_name = "FIELD", group = "debounced", conflicts_with = "text", value_parser = Text::new())]
    debounce_field: Option<String>,
    /// Set or replace the recurring job with this name.
    #[arg(long, value_name = "NAME", requires = "cron", conflicts_with_all = ["due", "id", "id_field"],
        value_parser = Text::new())]
    schedule: Option<String>,
    /// The times of --schedule: five cron fields, six with seconds first, or a name such as @daily.
    #[arg(long, value_name = "EXPRESSION", requires = "schedule")]
    cron: Option<String>,
    /// The IANA time zone of --cron, such as Europe/Rome; defaults to UTC.
    #[arg(long, value_name = "ZONE", requires = "cron")]
    timezone: Option<String>,
    /// How urgent the jobs are among those of their customer; normal by default.
    #[arg(long, value_enum, conflicts_with_all = ["partition", "partition_field"])]
    priority: Option<Priority>,
    /// A job becomes a dead letter instead of starting, or being retried, this long after it became ready.
    #[arg(long, value_name = "DURATION", group = "of_group", value_parser = expiry_ms)]
    expiry: Option<u64>,
    /// For each dead letter, the broker enqueues a job of this kind with the same payload.
    #[arg(long, value_name = "KIND", group = "of_group", value_parser = Text::new())]
    on_failure: Option<String>,
    /// The consumer group to which --expiry and --on-failure apply.
    #[arg(long, requires = "of_group", value_parser = Text::new())]
    group: Option<String>,
}

#[derive(Clone, Copy, Debug, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
enum Priority {
    High,
    Normal,
    Low,
}

/// What a job has in a request beside its message. The broker takes null as absent.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Fields<'a> {
    kind: &'a str,
    idempotency_key: String,
    pub(super) key: Option<String>,
    unique: Option<String>,
    debounce: Option<String>,
    delay_ms: Option<u64>,
    deliver_at: Option<&'a str>,
    schedule: Option<&'a str>,
    cron: Option<&'a str>,
    timezone: Option<&'a str>,
    priority: Option<Priority>,
    expiry_ms: Option<u64>,
    on_failure: Option<&'a str>,
    consumer_group: Option<&'a str>,
}

fn kind(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.starts_with(['{', '[', '"']) {
        return Err("give the name of a kind before the payload");
    }
    Ok(text.to_owned())
}

fn expiry_ms(text: &str) -> Result<u64, String> {
    Some(millis(text)?).filter(|ms| *ms > 0).ok_or_else(|| "use at least 1ms".to_owned())
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let Messages { payload, partition_field, headers, .. } = &args.messages;
    if JobHeaders::of(&headers.by_name()?).kind().is_some() {
        return Err(Failure::said("the argument KIND sets the header kind: remove that --header"));
    }
    if args.schedule.is_some()
        && [payload, partition_field, &args.key_field].iter().all(|it| it.is_none())
    {
        return Err(Failure::said(
            "each row would replace the schedule: give one payload, or --key-field",
        ));
    }
    super::store(&args.queue, &args.messages, Form::Job(args))
}

impl Args {
    /// What a key from a field must not contain. The broker would refuse it in the middle of a file.
    pub(super) fn separator(&self, node: &Node) -> Option<String> {
        self.key_field.as_ref()?;
        // A new queue gets a slash. If the token may not read the limits, the broker decides.
        Some(limits::separator(node, &self.queue).ok()?.unwrap_or_else(|| "/".to_owned()))
    }

    /// The flag that gives all rows one name, if there is one.
    pub(super) fn shared_name(&self) -> Option<SharedName> {
        let flags = [
            (&self.schedule, SharedName::Schedule),
            (&self.unique, SharedName::Unique),
            (&self.debounce, SharedName::Debounce),
        ];
        flags.into_iter().find_map(|(value, name)| value.is_some().then_some(name))
    }

    /// `field` returns a field of the job's payload, given its path and the flag that names it.
    pub(super) fn fields(
        &self,
        idempotency_key: String,
        field: impl Fn(&str, &str) -> Result<String, String>,
    ) -> Result<Fields<'_>, String> {
        let value = |fixed: &Option<String>, path: &Option<String>, flag| match path {
            Some(path) => field(path, flag).map(Some),
            None => Ok(fixed.clone()),
        };
        let (delay_ms, deliver_at) = match &self.due {
            Some(Due::Delay { ms }) => (Some(*ms), None),
            Some(Due::At(time)) => (None, Some(&**time)),
            None => (None, None),
        };
        Ok(Fields {
            kind: &self.kind,
            idempotency_key,
            key: value(&self.key, &self.key_field, "--key-field")?,
            unique: value(&self.unique, &self.unique_field, "--unique-field")?,
            debounce: value(&self.debounce, &self.debounce_field, "--debounce-field")?,
            delay_ms,
            deliver_at,
            schedule: self.schedule.as_deref(),
            cron: self.cron.as_deref(),
            timezone: self.timezone.as_deref(),
            priority: self.priority,
            expiry_ms: self.expiry,
            on_failure: self.on_failure.as_deref(),
            consumer_group: self.group.as_deref(),
        })
    }
}

impl Fields<'_> {
    /// Whether the broker gives this name to partitions of its own. Without a key, `KEY/spread-N`
    /// is not such a name, but asks for no order.
    pub(super) fn is_named_by_broker(&self, partition: &str) -> bool {
        let name = PartitionName::new(partition);
        let is_spread =
            if self.key.is_some() { name.is_spread() } else { name.is_keyless_spread() };
        is_spread || name.is_kept()
    }

    /// Whether it replaces an earlier job, and so is never a duplicate.
    pub(super) fn replaces(&self) -> bool {
        self.unique.is_some() || self.debounce.is_some()
    }
}
