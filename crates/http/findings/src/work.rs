//! The findings about one queue. A cause is reported once, and what follows from it is its effect.

mod group;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use queen_api::{HeldGroup, Pause, QueueWork, StuckPartition};
use queen_model::PartitionName;
use queen_record::ids::Micros;
use queen_shell::command_line;
use queen_time::span;

use crate::Severity::{Info, Warning};
use crate::words::{capitalized, counted, group_of, quoted, waiting};
use crate::{Code, Finding};

/// The findings of one kind that a group or a queue gets. The last of them counts the rest.
const NAMED_MAX: usize = 5;

/// What is known about one queue.
#[derive(Default)]
pub struct Evidence<'a> {
    /// The time of the report.
    pub now: Micros,
    /// False for a while after a start or a leader change.
    pub are_workers_known: bool,
    /// Whether it is a Kafka topic, or is read by fetches.
    pub is_read_by_offset: bool,
    /// The groups that Kafka clients use.
    pub kafka_groups: BTreeSet<&'a str>,
    /// Its held partitions.
    pub held: Vec<HeldGroup>,
    /// Its stuck partitions.
    pub stuck: Vec<StuckPartition>,
    /// Its pauses.
    pub pauses: Vec<Pause>,
    /// The key that fills its cap.
    pub filled_by: Option<String>,
}

/// The findings about a queue and its groups.
pub fn of_queue(queue: &QueueWork, evidence: &Evidence<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for group in &queue.groups {
        found.extend(group::Judge { queue, group, evidence }.findings());
    }
    found.extend(named(evidence.pauses.iter().map(|it| paused(it, evidence.now)), "pause"));
    add_caps(queue, evidence, &mut found);
    add_dead_letters(queue, &mut found);
    if let Some(whole) = queue.whole.filter(|_| !evidence.is_read_by_offset)
        && let Some(seconds) = whole.unread_seconds
    {
        let cause = format!("No worker has ever polled queue {}.", quoted(&queue.name));
        let effect = format!("{}, the oldest for {}.", waiting(whole.pending), span(seconds));
        let next = "Start a worker, and check the name of its queue. If this queue is an archive, nothing is wrong.";
        found.push(Finding {
            size: whole.pending,
            ..Finding::new(Code::NoGroup, Info, [&cause, &effect, next])
        });
    }
    for finding in &mut found {
        finding.queue = Some(queue.name.to_string());
    }
    found
}

/// The first few of one kind.
fn named(mut findings: impl ExactSizeIterator<Item = Finding>, noun: &str) -> Vec<Finding> {
    let mut first: Vec<_> = findings.by_ref().take(NAMED_MAX).collect();
    if let (Some(last), rest @ 1..) = (first.last_mut(), findings.len() as u64) {
        last.effect =
            format!("{} Not listed: {}.", last.effect, counted(rest, &format!("more {noun}")));
    }
    first
}

/// A partition's key, which is the partition itself without a separator, and for a keyless line.
fn key_of<'a>(queue: &QueueWork, partition: &'a str) -> &'a str {
    let is_keyless_line = PartitionName::new(partition).prefix_of_line() == Some("");
    let separator = queue.separator.as_deref().filter(|_| !is_keyless_line);
    separator.and_then(|it| partition.split_once(it)).map_or(partition, |(key, _)| key)
}

/// What the findings call a customer of this queue.
fn key_noun(queue: &QueueWork) -> &'static str {
    if queue.separator.is_some() { "customer key" } else { "partition" }
}

/// Sets the partition of a finding, and its key if the queue has keys.
fn at(queue: &QueueWork, partition: &str, finding: Finding) -> Finding {
    let key = queue.separator.as_ref().map(|_| key_of(queue, partition).to_owned());
    Finding { key, partition: Some(partition.to_owned()), ..finding }
}

fn paused(pause: &Pause, now: Micros) -> Finding {
    let Pause { queue, scope, since, .. } = pause;
    let whole = match &scope.group {
        Some(group) => group_of(queue, group),
        None => format!("queue {}", quoted(queue)),
    };
    let (subject, key) = match (&scope.partition, &scope.prefix) {
        (Some(key), Some(_)) => {
            (format!("customer key {} of {whole}", quoted(key)), Some(key.clone()))
        }
        (Some(name), None) => (format!("partition {} of {whole}", quoted(name)), None),
        (None, Some(prefix)) => (format!("prefix {} of {whole}", quoted(prefix)), None),
        (None, None) => (whole, None),
    };
    let cause = format!("{} is paused.", capitalized(&subject));
    let seconds = seconds_between(*since, now);
    let effect = format!("Workers have received nothing from it for {}.", span(seconds));
    let finding =
        Finding::new(Code::Paused, Info, [&cause, &effect, "Resume it when it may run again."]);
    Finding {
        consumer_group: scope.group.clone(),
        partition: scope.partition.clone().filter(|_| key.is_none()),
        key,
        size: seconds,
        ..finding.with_command(command_line("pauses", &[], queue))
    }
}

fn seconds_between(earlier: Micros, later: Micros) -> u64 {
    u64::try_from(later.0.saturating_sub(earlier.0) / 1_000_000).unwrap_or(0)
}

/// A backlog that is at its cap because nothing drains it is an effect of that cause.
fn add_caps(queue: &QueueWork, evidence: &Evidence<'_>, found: &mut Vec<Finding>) {
    // A cap counts the backlog of the slowest group.
    let slowest = queue.groups.iter().filter(|it| it.lag > 0).max_by_key(|it| it.lag);
    let slowest = slowest.map(|it| &*it.workers.group).filter(|_| queue.groups.len() > 1);
    let mut blame = |key: Option<&str>, effect: &str| {
        let is_cause = |it: &&mut Finding| {
            let own = it.key.as_deref().or(it.partition.as_deref());
            let is_stop =
                matches!(it.code, Code::HeldPartition | Code::FailingKey | Code::StuckPartition);
            let is_slowest = slowest.is_none() || it.consumer_group.as_deref() == slowest;
            is_slowest && matches!(it.code, Code::NoWorker | Code::JobsFailing)
                || is_stop && own == key
        };
        let Some(cause) = found.iter_mut().find(is_cause) else { return false };
        if !cause.effect.contains(effect) {
            (cause.firing, cause.effect) = (true, format!("{} {effect}", cause.effect));
        }
        true
    };
    let (name, noun) = (quoted(&queue.name), key_noun(queue));
    let next = "Let the workers drain the backlog, or raise the limit.";
    let held: BTreeSet<_> = queue.held_timers.iter().map(|it| key_of(queue, it)).collect();
    let with_timers = |effect: &str, are_held: bool| {
        if are_held { format!("{effect} Due timers wait for room.") } else { effect.to_owned() }
    };
    let mut caps = Vec::new();
    if queue.whole.is_some_and(|it| it.is_full) {
        let key = evidence.filled_by.as_deref();
        let effect = "The backlog fills the queue's cap, so pushes of all customers are refused.";
        if !blame(key, &with_timers(effect, !held.is_empty())) {
            let cause = match key {
                Some(key) => format!("Customer key {} fills the cap of queue {name}.", quoted(key)),
                None => format!("Queue {name} is at its cap."),
            };
            let effect = with_timers("Pushes are refused.", !held.is_empty());
            let finding = Finding::new(Code::Cap, Warning, [&cause, &effect, next]);
            let command = command_line("limits get", &[], &queue.name);
            caps.push(Finding { key: key.map(str::to_owned), ..finding.with_command(command) });
        }
    } else {
        let keys: BTreeMap<_, _> = queue.refused.iter().map(|it| (key_of(queue, it), it)).collect();
        let effect = "Pushes are refused, because the backlog is at a cap.";
        let mut is_effect = |key: &str| blame(Some(key), &with_timers(effect, held.contains(key)));
        let keys: Vec<_> = keys.into_iter().filter(|(key, _)| !is_effect(key)).collect();
        let findings = keys.into_iter().map(|(key, partition)| {
            let cause = format!(
                "{} {} of queue {name} is at a cap or quota.",
                capitalized(noun),
                quoted(key)
            );
            let effect = with_timers("Its pushes are refused.", held.contains(key));
            let finding = Finding::new(Code::Cap, Warning, [&cause, &effect, next]);
            at(queue, partition, finding.with_command(command_line("limits get", &[], &queue.name)))
        });
        caps = named(findings, noun);
    }
    for (cap, group) in caps.iter_mut().filter_map(|cap| Some((cap, slowest?))) {
        let holder = group_of(&queue.name, group);
        cap.effect = format!("{} The largest backlog is that of {holder}.", cap.effect);
    }
    found.extend(caps);
}

/// While jobs keep failing, their dead letters are an effect.
fn add_dead_letters(queue: &QueueWork, found: &mut Vec<Finding>) {
    let Some(count @ 1..) = queue.whole.map(|it| it.dead_letters) else { return };
    let letters = counted(count, "dead letter");
    let is_cause = |it: &&mut Finding| matches!(it.code, Code::JobsFailing | Code::FailingKey);
    if let Some(cause) = found.iter_mut().find(is_cause) {
        cause.effect = format!("{} The queue has {letters}.", cause.effect);
        return;
    }
    let cause = format!("Queue {} has {letters}.", quoted(&queue.name));
    let effect = "A dead letter is not retried by itself.";
    let next = "Read the errors, and then replay or delete each.";
    let finding = Finding::new(Code::DeadLetters, Warning, [&cause, effect, next]);
    found.push(Finding { size: count, ..finding.with_command(list_letters(&queue.name, &[])) });
}

fn list_letters(queue: &str, options: &[(&str, Option<&str>)]) -> String {
    let command = command_line("dlq", options, queue);
    // A queue can have the name of a subcommand.
    match command.strip_suffix(queue).filter(|_| ["replay", "redrive", "purge"].contains(&queue)) {
        Some(start) => format!("{start}-- {queue}"),
        None => command,
    }
}
