//! The configs of a topic: their names and valid values, and the queue options that some of them stand for.
//!
//! A topic's row keeps the values as they were given. Where a queue option has been changed since, the option is reported.

use std::collections::{BTreeMap, BTreeSet};

use queen_api::kafka::Segments;
use queen_kafka_wire::request::ConfigChange;
use queen_model::OptionChanges;
use serde::{Deserialize, Serialize};

use crate::error::{Code, Failure};
use crate::topics::{DEFAULT_POLICY, Topic};

const POLICY: &str = "cleanup.policy";
const RETENTION: &str = "retention.ms";
const RETENTION_BYTES: &str = "retention.bytes";
const TOMBSTONES: &str = "delete.retention.ms";
const LAG: &str = "min.compaction.lag.ms";
const IN_SYNC: &str = "min.insync.replicas";
pub(crate) const MESSAGE_BYTES: &str = "max.message.bytes";
pub(crate) const TIMESTAMP_TYPE: &str = "message.timestamp.type";
pub(crate) const BEFORE_MAX: &str = "message.timestamp.before.max.ms";
pub(crate) const AFTER_MAX: &str = "message.timestamp.after.max.ms";
pub(crate) const DIFFERENCE_MAX: &str = "message.timestamp.difference.max.ms";
pub(crate) const APPEND_TIME: &str = "LogAppendTime";
/// The most that a produce request may decompress to.
pub(crate) const MESSAGE_BYTES_DEFAULT: &str = "67108864";

const COMPACT: &str = "compact";
const BOTH: &str = "compact,delete";
const NEVER: &str = "9223372036854775807";
const TOMBSTONE_SECONDS_DEFAULT: i64 = 86_400;
/// The largest value of the queue option.
const RETENTION_BYTES_MAX: i64 = (1 << 53) - 1;
/// Config sources.
const FROM_TOPIC: i8 = 1;
pub(crate) const FROM_BROKER: i8 = 4;
pub(crate) const FROM_DEFAULT: i8 = 5;
/// Operations.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

#[derive(Clone, Copy)]
enum Kind {
    Boolean,
    /// From the first number to the second.
    Int(i32, i32),
    /// From this number on.
    Long(i64),
    Ratio,
    OneOf(&'static [&'static str]),
    Policy,
    /// A feature that does not exist, so only the default is valid.
    Absent,
}

use Kind::{Absent, Boolean, Int, Long, OneOf, Policy, Ratio};

/// Each name with its default. `docs/kafka.md` says what each one does, or why it needs to do nothing.
const KNOWN: &[(&str, &str, Kind)] = &[
    (POLICY, DEFAULT_POLICY, Policy),
    ("compression.gzip.level", "-1", Int(-1, 9)),
    ("compression.lz4.level", "9", Int(1, 17)),
    (
        "compression.type",
        "producer",
        OneOf(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
    ),
    ("compression.zstd.level", "3", Int(-131_072, 22)),
    (TOMBSTONES, "86400000", Long(0)),
    ("file.delete.delay.ms", "60000", Long(0)),
    ("flush.messages", NEVER, Long(1)),
    ("flush.ms", NEVER, Long(0)),
    ("follower.replication.throttled.replicas", "", Absent),
    ("index.interval.bytes", "4096", Int(0, i32::MAX)),
    ("leader.replication.throttled.replicas", "", Absent),
    ("local.retention.bytes", "-2", Absent),
    ("local.retention.ms", "-2", Absent),
    ("max.compaction.lag.ms", NEVER, Long(1)),
    (MESSAGE_BYTES, MESSAGE_BYTES_DEFAULT, Int(0, i32::MAX)),
    ("message.downconversion.enable", "false", Boolean),
    (AFTER_MAX, NEVER, Long(0)),
    (BEFORE_MAX, NEVER, Long(0)),
    (DIFFERENCE_MAX, NEVER, Long(0)),
    (TIMESTAMP_TYPE, "CreateTime", OneOf(&["CreateTime", APPEND_TIME])),
    ("min.cleanable.dirty.ratio", "0.5", Ratio),
    (LAG, "0", Long(0)),
    (IN_SYNC, "1", Int(1, i32::MAX)),
    ("preallocate", "false", Boolean),
    ("remote.log.copy.disable", "false", Boolean),
    ("remote.log.delete.on.disable", "false", Boolean),
    ("remote.storage.enable", "false", Absent),
    (RETENTION_BYTES, "-1", Long(i64::MIN)),
    (RETENTION, "-1", Long(-1)),
    ("segment.bytes", "1073741824", Int(14, i32::MAX)),
    ("segment.index.bytes", "10485760", Int(4, i32::MAX)),
    ("segment.jitter.ms", "0", Long(0)),
    ("segment.ms", "604800000", Long(1)),
    ("unclean.leader.election.enable", "false", Boolean),
];

pub(crate) struct Config {
    pub(crate) name: &'static str,
    pub(crate) value: String,
    pub(crate) source: i8,
    /// The protocol's number for its type.
    pub(crate) kind: i8,
}

/// A valid change of one config.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Change {
    name: String,
    operation: i8,
    value: String,
}

fn invalid(reason: impl std::fmt::Display) -> Failure {
    Failure::new(Code::InvalidConfig, reason)
}

fn words(list: &str) -> BTreeSet<&str> {
    list.split(',').map(str::trim).collect()
}

/// The words of a list in their order, each once, without those that are `removed`.
fn in_order(list: &str, removed: &str) -> String {
    let mut seen = words(removed);
    list.split(',').map(str::trim).filter(|word| seen.insert(word)).collect::<Vec<_>>().join(",")
}

/// The voters that have every acknowledged write.
pub(crate) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

impl Kind {
    /// The value in its usual spelling, or what it must be.
    fn check(self, value: &str, default: &str) -> Result<String, String> {
        let within = |min, max| {
            let number = value.parse::<i64>().ok().filter(|it| (min..=max).contains(it));
            number.map(|it| it.to_string()).ok_or_else(|| format!("an integer from {min} to {max}"))
        };
        match self {
            Int(min, max) => within(min.into(), max.into()),
            Long(min) => within(min, i64::MAX),
            Boolean => OneOf(&["true", "false"]).check(&value.to_ascii_lowercase(), default),
            Ratio => {
                let ratio = value.parse::<f32>().ok().filter(|it| (0.0..=1.0).contains(it));
                let ratio = ratio.filter(|_| value.len() <= 32).map(|_| value.to_owned());
                ratio.ok_or_else(|| "a number from 0 to 1".to_owned())
            }
            OneOf(all) if all.contains(&value) => Ok(value.to_owned()),
            OneOf(all) => Err(format!("one of {}", all.join(", "))),
            Policy if words(value).is_subset(&words(BOTH)) => Ok(in_order(value, "")),
            Policy => Err("delete, compact or both".to_owned()),
            Absent if value.eq_ignore_ascii_case(default) => Ok(default.to_owned()),
            Absent => Err(format!("{default:?}, because this feature is not supported")),
        }
    }

    fn number(self) -> i8 {
        match self {
            Boolean => 1,
            OneOf(_) | Absent => 2,
            Int(..) => 3,
            Long(_) => 5,
            Ratio => 6,
            Policy => 7,
        }
    }
}

/// Checks names and values. The result has at most one change for each known config.
pub(crate) fn check(changes: &[ConfigChange], voters: usize) -> Result<Vec<Change>, Failure> {
    let mut checked: Vec<Change> = Vec::new();
    for ConfigChange { name, operation, value } in changes {
        let known = KNOWN.iter().find(|(known, ..)| known == name);
        let (_, default, kind) =
            known.ok_or_else(|| invalid(format_args!("unknown topic config {name:?}")))?;
        if checked.iter().any(|change| change.name == *name) {
            return Err(Failure::new(Code::InvalidRequest, format_args!("{name} is given twice")));
        }
        let value = match (*operation, kind, value) {
            (DELETE, ..) => String::new(),
            (SET, _, Some(value)) | (APPEND | SUBTRACT, Policy, Some(value)) => kind
                .check(value.trim(), default)
                .map_err(|rule| invalid(format_args!("{name} must be {rule}, not {value:?}")))?,
            _ => return Err(invalid(format_args!("{name} has no value, or is not a list"))),
        };
        // As in Kafka, a number above the replication factor means all replicas.
        if name == IN_SYNC && value.parse().is_ok_and(|it: usize| it.min(voters) > majority(voters))
        {
            return Err(invalid(format_args!(
                "{name} must be at most {}, not {value}: a write waits for a majority of the {voters} voters",
                majority(voters)
            )));
        }
        checked.push(Change { name: name.clone(), operation: *operation, value });
    }
    Ok(checked)
}

/// Rounds up, so that nothing is removed early. Tools use the largest number for "forever", which becomes 68 years.
fn seconds(millis: i64) -> i64 {
    (millis.saturating_add(999) / 1000).clamp(0, i32::MAX.into())
}

/// The queue option for a config's value, or for its default.
fn option(name: &str, value: Option<&String>) -> i64 {
    match (name, value.and_then(|value| value.parse::<i64>().ok())) {
        (RETENTION, Some(millis @ 0..)) => seconds(millis).max(1),
        (RETENTION_BYTES, Some(bytes @ 0..)) => bytes.clamp(1, RETENTION_BYTES_MAX),
        (TOMBSTONES | LAG, Some(millis)) => seconds(millis),
        (TOMBSTONES, None) => TOMBSTONE_SECONDS_DEFAULT,
        _ => 0,
    }
}

impl Topic {
    /// A config that is set to a number.
    pub(crate) fn limit(&self, name: &str) -> Option<i64> {
        self.configs.get(name)?.parse().ok()
    }

    /// When compaction may reach a record, if that depends on its segment. A policy that was set over HTTP is not among the configs.
    pub(crate) fn segments(&self) -> Option<Segments> {
        let value = |name| {
            self.limit(name).or_else(|| KNOWN.iter().find(|known| known.0 == name)?.1.parse().ok())
        };
        self.configs
            .get(POLICY)
            .filter(|policy| self.has_segments && words(policy).contains(COMPACT))?;
        Some(Segments::new(
            value("segment.ms")?,
            value("segment.bytes")?,
            value("max.compaction.lag.ms")?,
        ))
    }

    pub(crate) fn has_append_time(&self) -> bool {
        self.configs.get(TIMESTAMP_TYPE).is_some_and(|value| value == APPEND_TIME)
    }

    /// The policy that is reported. One that was set below cluster version 8 is not among the row's configs, and compacts
    /// nothing until it is set again: an upgrade must not delete records.
    pub(crate) fn policy(&self) -> &'static str {
        let is_dormant =
            self.cleanup_policy != DEFAULT_POLICY && !self.configs.contains_key(POLICY);
        let deletes = self.cleanup_policy == BOTH
            || self.options.retention_enabled && self.options.retention_seconds > 0
            || self.options.cleanup.retention_bytes > 0;
        match (self.options.cleanup.compaction || is_dormant, deletes) {
            (false, _) => DEFAULT_POLICY,
            (true, false) => COMPACT,
            (true, true) => BOTH,
        }
    }

    /// The configs that are set, in the row or by a queue option.
    fn set_configs(&self) -> BTreeMap<String, String> {
        let (mut configs, policy, cleanup) =
            (self.configs.clone(), self.policy(), self.options.cleanup);
        if words(policy) != words(configs.get(POLICY).map_or(DEFAULT_POLICY, String::as_str)) {
            configs.insert(POLICY.to_owned(), policy.to_owned());
        }
        // A compacted topic keeps its retention time in the queue, with retention switched off.
        let is_kept = self.options.retention_enabled || policy == COMPACT;
        let retention = if is_kept { self.options.retention_seconds.max(0) } else { 0 };
        for (name, actual, unit, is_in_use) in [
            (RETENTION, retention.into(), 1000, true),
            (RETENTION_BYTES, cleanup.retention_bytes, 1, policy != COMPACT),
            (TOMBSTONES, cleanup.tombstone_retention_seconds.into(), 1000, cleanup.compaction),
            (LAG, cleanup.compaction_lag_seconds.into(), 1000, cleanup.compaction),
        ] {
            if option(name, configs.get(name)) == actual {
                continue;
            }
            if actual != option(name, None) {
                configs.insert(name.to_owned(), (actual * unit).to_string());
            } else if is_in_use {
                configs.remove(name);
            }
        }
        configs
    }

    /// Every config with its value.
    pub(crate) fn describe(&self, voters: usize) -> Vec<Config> {
        describe(self.set_configs(), voters)
    }

    /// Changes the row's part, and adds the queue's part to `patch`. With `replaces`, the other configs return to their
    /// defaults. Also returns the configs that are then set.
    pub(crate) fn configure(
        &mut self,
        (changes, replaces): (&[Change], bool),
        mut patch: OptionChanges,
    ) -> Result<(OptionChanges, BTreeMap<String, String>), Failure> {
        let mut configs = if replaces { BTreeMap::new() } else { self.set_configs() };
        for Change { name, operation, value } in changes {
            let current = configs.get(name).map_or(DEFAULT_POLICY, String::as_str);
            let value = match *operation {
                DELETE => {
                    configs.remove(name);
                    continue;
                }
                APPEND => in_order(&format!("{current},{value}"), ""),
                SUBTRACT => in_order(current, value),
                _ => value.clone(),
            };
            configs.insert(name.clone(), value);
        }
        let policy = words(configs.get(POLICY).map_or(DEFAULT_POLICY, String::as_str));
        let policy = Vec::from_iter(policy).join(",");
        if policy.is_empty() {
            return Err(invalid("cleanup.policy must be delete, compact or both"));
        }
        let names = |name| replaces || changes.iter().any(|change| change.name == name);
        let value = |name| option(name, configs.get(name));
        let small = |name| i32::try_from(value(name)).unwrap_or(i32::MAX);
        if names(POLICY) || names(RETENTION) {
            // The queue's retention of completed messages stays as it is in effect.
            let (options, seconds) = (&self.options, small(RETENTION));
            let completed =
                if options.retention_enabled { options.completed_retention_seconds } else { 0 };
            patch = patch
                .retention_seconds(seconds)
                .completed_retention_seconds(completed)
                .retention_enabled(policy != COMPACT && (seconds > 0 || completed > 0));
        }
        let bytes = if policy == COMPACT { 0 } else { value(RETENTION_BYTES) };
        patch = patch
            .retention_bytes(bytes)
            .tombstone_retention_seconds(small(TOMBSTONES).unsigned_abs())
            .compaction_lag_seconds(small(LAG).unsigned_abs());
        if names(POLICY) {
            patch = patch.compaction(policy != DEFAULT_POLICY);
        }
        let is_obeyed =
            policy == DEFAULT_POLICY || names(POLICY) || self.options.cleanup.compaction;
        self.configs.clone_from(&configs);
        if !is_obeyed {
            self.configs.remove(POLICY);
        }
        self.cleanup_policy = policy;
        Ok((patch, configs))
    }
}

/// The configs that are `set`, and the defaults of the others.
pub(crate) fn describe(mut set: BTreeMap<String, String>, voters: usize) -> Vec<Config> {
    let config = |&(name, default, kind): &(&'static str, &str, Kind)| {
        let (value, source) = match set.remove(name) {
            Some(value) => (value, FROM_TOPIC),
            None if name == IN_SYNC => (majority(voters).to_string(), FROM_DEFAULT),
            None => (default.to_owned(), FROM_DEFAULT),
        };
        Config { name, value, source, kind: kind.number() }
    };
    KNOWN.iter().map(config).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patched(topic: &mut Topic, name: &str, value: &str) -> Result<OptionChanges, Code> {
        let change = ConfigChange { name: name.into(), operation: SET, value: Some(value.into()) };
        let changes = check(&[change], 1).unwrap();
        let configured = topic.configure((&changes, false), OptionChanges::default());
        configured.map(|(patch, _)| patch).map_err(|failure| failure.code)
    }

    /// Whether retention is on, its time, and that of completed messages.
    fn options(is_enabled: bool, seconds: i32, completed: i32) -> OptionChanges {
        OptionChanges::default()
            .retention_enabled(is_enabled)
            .retention_seconds(seconds)
            .completed_retention_seconds(completed)
            .retention_bytes(0)
            .tombstone_retention_seconds(86_400)
            .compaction_lag_seconds(0)
    }

    #[test]
    fn switching_retention_on_does_not_revive_the_retention_of_completed_messages() {
        let mut topic = Topic::new(1);
        topic.options.completed_retention_seconds = 5;
        assert_eq!(patched(&mut topic, RETENTION, "9000"), Ok(options(true, 9, 0)));
        topic.options.retention_enabled = true;
        assert_eq!(patched(&mut topic, RETENTION, "-1"), Ok(options(true, 0, 5)));
    }
}
