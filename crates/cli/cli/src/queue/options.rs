//! The flags of `queen queue create` and `queen queue configure`, which come from the table of queue options.

use clap::builder::{NonEmptyStringValueParser, TypedValueParser, ValueParser};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use queen_input::durations;
use queen_model::{OptionKind, OptionRange, OptionUnit, QUEUE_OPTIONS, QueueOption};
use serde_json::{Map, Number, Value};

use crate::failure::Failure;

/// The options on a command line, by their API names.
#[derive(Debug)]
pub(super) struct Options {
    flags: Vec<(String, Value)>,
    set: Vec<(String, Value)>,
    reset: Vec<String>,
}

impl clap::Args for Options {
    fn augment_args(command: Command) -> Command {
        let repeatable = |name| Arg::new(name).long(name).action(ArgAction::Append);
        let set = repeatable("set").value_name("NAME=VALUE").value_parser(assignment);
        let reset =
            repeatable("reset").value_name("NAME").value_parser(NonEmptyStringValueParser::new());
        command
            .next_help_heading("Queue options")
            .args(QUEUE_OPTIONS.iter().filter_map(flag))
            .arg(
                set.help("Set any option by its API name, for example retryJitter=0.2. Repeatable"),
            )
            .arg(reset.help("Reset an option to its default, by its API name. Repeatable"))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for Options {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |option: &QueueOption| {
            Some((option.name.to_owned(), matches.get_one::<Value>(option.flag?)?.clone()))
        };
        Ok(Self {
            flags: QUEUE_OPTIONS.iter().filter_map(given).collect(),
            set: matches.get_many("set").unwrap_or_default().cloned().collect(),
            reset: matches.get_many("reset").unwrap_or_default().cloned().collect(),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// The flag of an option, if it has one. It parses to the option's JSON value.
fn flag(option: &QueueOption) -> Option<Arg> {
    let duration = |parse: fn(&str) -> Result<u64, String>| {
        ("DURATION", ValueParser::new(move |text: &str| parse(text).map(Value::from)))
    };
    let (value_name, parser) = match (option.unit, option.kind) {
        _ if let OptionRange::OneOf(names) = option.range => {
            ("NAME", clap::builder::PossibleValuesParser::new(names).map(Value::from).into())
        }
        (Some(OptionUnit::Seconds), _) if matches!(option.range, OptionRange::Floor(1..)) => {
            duration(durations::positive_seconds)
        }
        (Some(OptionUnit::Seconds), _) => duration(durations::seconds),
        (Some(OptionUnit::Milliseconds), _) => duration(durations::millis),
        (_, OptionKind::Integer | OptionKind::Unsigned) => {
            ("N", value_parser!(u32).map(Value::from).into())
        }
        (_, OptionKind::Size) => ("BYTES", value_parser!(u64).map(Value::from).into()),
        (_, OptionKind::Decimal) => {
            ("FACTOR", ValueParser::new(|text: &str| text.parse::<Number>().map(Value::from)))
        }
        (_, OptionKind::Boolean) => {
            ("BOOL", clap::builder::BoolValueParser::new().map(Value::from).into())
        }
        _ => ("TEXT", clap::builder::StringValueParser::new().map(Value::from).into()),
    };
    let mut help = option.description().trim_end_matches('.').replace('`', "");
    if let OptionRange::Between(min, max) = option.range {
        help = format!("{help}, {} to {}", option.number_text(min), option.number_text(max));
    }
    let name = option.flag?;
    Some(Arg::new(name).long(name).value_name(value_name).value_parser(parser).help(help))
}

fn assignment(text: &str) -> Result<(String, Value), &'static str> {
    let (name, value) = text
        .split_once('=')
        .filter(|(name, _)| !name.is_empty())
        .ok_or("use NAME=VALUE, for example retryJitter=0.2")?;
    if matches!(name, "queue" | "mode" | "options") {
        return Err("this is not a queue option: `queen queue info` lists them");
    }
    // A text stays one, even if it looks like a number.
    let is_text = QueueOption::named(name).is_some_and(|option| option.kind == OptionKind::Text);
    let parsed = serde_json::from_str(value).ok().filter(|_| !is_text);
    Ok((name.to_owned(), parsed.unwrap_or_else(|| value.into())))
}

impl Options {
    /// The `options` object of the request.
    pub(super) fn to_json(&self) -> Result<Map<String, Value>, Failure> {
        let resets = self.reset.iter().map(|name| (name.clone(), Value::Null));
        let mut options = Map::new();
        for (name, value) in self.flags.iter().chain(&self.set).cloned().chain(resets) {
            if options.insert(name.clone(), value).is_some() {
                return Err(Failure::said(format!("option {name} is given twice: remove one")));
            }
        }
        let sets_retention = |(name, seconds): &(String, Value)| {
            matches!(&**name, "retentionSeconds" | "completedRetentionSeconds") && *seconds != 0
        };
        if self.flags.iter().any(sets_retention) {
            options.entry("retentionEnabled").or_insert(true.into());
        }
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn flags_set_their_options_in_the_units_of_the_api() {
        let parse = |line: &str| {
            let command = <Options as clap::Args>::augment_args(Command::new("queue"));
            let matches =
                command.no_binary_name(true).try_get_matches_from(line.split(' ')).ok()?;
            let options = <Options as clap::FromArgMatches>::from_arg_matches(&matches).ok()?;
            options.to_json().ok().map(Value::from)
        };
        let line = "--lease-time 1m --retry-limit 5 --retry-delay 2s --retry-backoff 1.5 --retry-delay-max 1m \
                    --max-deliveries 9 --dedup-window 0 --delivery-delay 3s --retention 1h --completed-retention 2m \
                    --set task=7 --reset ttl";
        let expected = json!({
            "leaseTime": 60, "retryLimit": 5, "retryDelay": 2000, "retryBackoff": 1.5, "retryDelayMax": 60_000,
            "maxDeliveries": 9, "dedupWindowSeconds": 0, "delayedProcessing": 3, "retentionSeconds": 3600,
            "completedRetentionSeconds": 120, "retentionEnabled": true, "task": "7", "ttl": null,
        });
        assert_eq!(parse(line), Some(expected));
        assert_eq!(parse("--retention 0"), Some(json!({"retentionSeconds": 0})));
        for line in ["--lease-time 0", "--retry-limit=-1", "--retry-limit 1 --set retryLimit=2"] {
            assert_eq!(parse(line), None, "{line}");
        }
    }
}
