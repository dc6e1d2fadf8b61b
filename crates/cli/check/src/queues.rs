//! The checks of each queue's retries and retention.

use serde::Deserialize;

use crate::report::Severity::{Unchecked, Warning};
use crate::{Observed, Report, parse};

const WEEK_S: i64 = 7 * 86_400;

#[derive(Deserialize)]
struct Queues {
    queues: Vec<Queue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Queue {
    name: String,
    options: Options,
    retry_policy: RetryPolicy,
    #[serde(default)]
    kafka_topic: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "the API fixes the fields")]
struct Options {
    retention_enabled: bool,
    retention_seconds: i64,
    completed_retention_seconds: i64,
    consumed_retention_seconds: i64,
    max_wait_time_seconds: i64,
    retention_bytes: u64,
    compaction: bool,
    encryption_enabled: bool,
    dead_letter_queue: bool,
    dlq_after_max_retries: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RetryPolicy {
    delay_ms: u64,
    retry_limit: i64,
    max_deliveries: u64,
}

struct Rule {
    check: &'static str,
    problem: &'static str,
    fix: &'static str,
    /// The flags of `queen queue configure` for a queue that breaks the rule.
    flags: fn(&Queue) -> Option<String>,
}

const RULES: &[Rule] = &[
    Rule {
        check: "queue-retention",
        problem: "no retention, and will fill the disk",
        fix: "delete old messages that every group has consumed; a group that is created later, \
              or a reader by offset, misses them",
        flags: retention,
    },
    Rule {
        check: "queue-backoff",
        problem: "no backoff, so a short outage uses up all retries",
        fix: "delay the retries",
        flags: backoff,
    },
    Rule {
        check: "queue-delivery-limit",
        problem: "no delivery limit, so a message that crashes its consumer blocks its partition",
        fix: "limit the deliveries; such a message then counts as out of retries",
        flags: delivery_limit,
    },
];

/// The name of a queue that has `encryptionEnabled`. [`check`] reports a list that cannot be read.
pub(crate) fn first_encrypted(observed: &Observed) -> Option<String> {
    let queues = parse::<Queues>(&observed.queues).ok()?.queues;
    queues.into_iter().find(|it| it.options.encryption_enabled).map(|it| it.name)
}

pub(crate) fn check(observed: &Observed, report: &mut Report) {
    let mut queues = match parse::<Queues>(&observed.queues) {
        Ok(listed) => listed.queues,
        Err(reason) => {
            report
                .add(Unchecked, "queues", format!("the queues: {reason}"))
                .fix("check again with an admin's token, while a current node is serving");
            return;
        }
    };
    queues.sort_by(|a, b| a.name.cmp(&b.name));
    for rule in RULES {
        let command = |queue: &Queue| Some(observed.configure(&queue.name, &(rule.flags)(queue)?));
        let commands: Vec<_> = queues.iter().filter_map(command).collect();
        let problem = match commands.len() {
            0 => continue,
            1 => format!("1 queue has {}", rule.problem),
            count => format!("{count} queues have {}", rule.problem),
        };
        let finding = report.add(Warning, rule.check, problem).fix(rule.fix);
        for command in commands {
            finding.run(command);
        }
    }
    let removing = queues.iter().filter(|it| it.options.removes_consumed());
    crate::groups::check(observed, &removing.map(|it| &*it.name).collect(), report);
    // Only their owner knows how far behind a Kafka consumer may be, so there is no safe command.
    for topic in queues.iter().filter(|it| it.kafka_topic && !it.options.removes_messages()) {
        let problem =
            format!("Kafka topic {} has no retention, and will fill the disk", topic.name);
        report
            .add(Warning, "queue-retention", problem)
            .fix("set its retention.ms, which also deletes records that are not consumed");
    }
}

impl Options {
    fn removes_consumed(&self) -> bool {
        self.retention_enabled && self.completed_retention_seconds > 0
            || self.consumed_retention_seconds > 0
    }

    fn removes_messages(&self) -> bool {
        self.retention_enabled && self.retention_seconds > 0
            || self.removes_consumed()
            || self.max_wait_time_seconds > 0
            || self.retention_bytes > 0
            || self.compaction
    }
}

fn retention(queue: &Queue) -> Option<String> {
    let options = &queue.options;
    if queue.kafka_topic || options.removes_messages() {
        return None;
    }
    let age = match options.completed_retention_seconds {
        ..=WEEK_S => "7d".to_owned(),
        seconds => format!("{seconds}s"),
    };
    // Enabling retention would also enable a stored age limit, which deletes unconsumed messages.
    let disarm = if options.retention_seconds > 0 { " --retention=0s" } else { "" };
    Some(format!("--completed-retention={age}{disarm}"))
}

/// The preset is not advised: it would also change where new groups start.
fn backoff(queue: &Queue) -> Option<String> {
    let policy = &queue.retry_policy;
    (!queue.kafka_topic && policy.delay_ms == 0 && policy.retry_limit > 0)
        .then(|| "--retry-delay=1s --retry-backoff=2".to_owned())
}

fn delivery_limit(queue: &Queue) -> Option<String> {
    let policy = &queue.retry_policy;
    // Without dead letters, a limit would drop messages. It must not cut the retries short either.
    let keeps = queue.options.dead_letter_queue && queue.options.dlq_after_max_retries;
    let limit = policy.retry_limit.saturating_mul(2).clamp(20, i32::MAX.into());
    (!queue.kafka_topic && keeps && policy.max_deliveries == 0)
        .then(|| format!("--max-deliveries={limit}"))
}
