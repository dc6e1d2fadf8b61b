//! Finds the queues in which one key, or the jobs without a key, can take most of the workers.

use serde::Deserialize;

use crate::report::Severity::Note;
use crate::{Observed, Report, parse};

const SHARE: &str = "key-share";
const KEYLESS: &str = "keyless-spread";
const CHECK_AGAIN: &str = "check again with an admin's token, while a current node is serving";

#[derive(Deserialize)]
struct Scopes {
    limits: Vec<Scope>,
    truncated: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Scope {
    queue: String,
    consumer_group: Option<String>,
    limits: Limits,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Limits {
    #[serde(default)]
    per_key: PerKey,
}

#[derive(Default, Deserialize)]
struct PerKey {
    separator: Option<String>,
    /// Absent while the keys share messages.
    share: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Keys {
    #[serde(default)]
    keyless_spread_queues: Vec<String>,
}

pub(crate) fn check(observed: &Observed, report: &mut Report) {
    match parse(&observed.limits) {
        Ok(scopes) => check_shares(observed, &scopes, report),
        Err(reason) => {
            let problem = format!("the limits were not checked: {reason}");
            report.add(Note, SHARE, problem).fix(CHECK_AGAIN);
        }
    }
    match parse(&observed.keys) {
        Ok(keys) => check_keyless_jobs(&keys, report),
        Err(reason) => {
            let problem = format!("the keys were not checked: {reason}");
            report.add(Note, KEYLESS, problem).fix(CHECK_AGAIN);
        }
    }
}

fn check_shares(observed: &Observed, scopes: &Scopes, report: &mut Report) {
    if scopes.truncated {
        report
            .add(Note, SHARE, "there are too many limits to check all of them")
            .fix("look for a separator without a share in queen limits list QUEUE");
    }
    let shares_messages = |scope: &&Scope| {
        let PerKey { separator, share } = &scope.limits.per_key;
        separator.is_some() && share.is_none()
    };
    let found: Vec<_> = scopes.limits.iter().filter(shares_messages).collect();
    let subject = match found.len() {
        0 => return,
        1 => "1 queue or group".to_owned(),
        count => format!("{count} queues or groups"),
    };
    let problem = format!(
        "the keys of {subject} share messages, so a key with slow jobs can take most of the workers"
    );
    let finding = report.add(Note, SHARE, problem).fix(
        "share the workers' time, if they acknowledge a job after running it; every member needs \
         version 0.6.0 or later",
    );
    for Scope { queue, consumer_group, .. } in found {
        finding.run(observed.set_limits(queue, consumer_group.as_deref(), "--share=time"));
    }
}

fn check_keyless_jobs(keys: &Keys, report: &mut Report) {
    for queue in &keys.keyless_spread_queues {
        let problem = format!(
            "queue {queue} has spread jobs without a key; each of their partitions counts as a \
             key, so they crowd out the real keys"
        );
        report.add(Note, KEYLESS, problem).fix("push them with a key; in Celery, set queen_key");
    }
}
