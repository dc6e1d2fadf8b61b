//! Runs the tests of the alert rules twice: with the labels of a static target, and with those of a `PodMonitor`.

use std::fs;
use std::process::Command;

use anyhow::ensure;

use super::LIMIT;
use crate::shell::{self, Scratch, capture};
use crate::test::Tally;

const RULES: &str = "queen.rules.yml";
const TESTS: &str = "queen.rules.test.yml";

pub(super) fn run() -> anyhow::Result<Tally> {
    let read = |name| fs::read_to_string(shell::root().join("deploy/prometheus").join(name));
    let (rules, tests) = (read(RULES)?, read(TESTS)?);
    for alert in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        let fires = format!("alertname: {alert}\n        exp_alerts:\n");
        ensure!(tests.contains(&fires), "no test makes {alert} fire");
    }
    let (scratch, mut tally) = (Scratch::new("rules")?, Tally::default());
    fs::write(scratch.path().join(RULES), rules)?;
    let of_pods = tests.lines().map(with_pod_labels).collect::<Vec<_>>().join("\n");
    for tests in [tests, of_pods] {
        fs::write(scratch.path().join(TESTS), tests)?;
        let mut promtool = Command::new("promtool");
        let done =
            capture(promtool.args(["test", "rules", TESTS]).current_dir(scratch.path()), LIMIT)?;
        if !done.status.success() {
            println!("{}", done.text);
        }
        tally.add(Tally::one(done.status.success()));
    }
    Ok(tally)
}

/// Adds the labels to an input series or an expected alert. An alert without `instance` must keep only the namespace.
fn with_pod_labels(line: &str) -> String {
    let (is_series, is_alert) = (line.contains(" series: "), line.contains("exp_labels: "));
    let instance = line.split_once(if is_series { "instance=\"" } else { "instance: " });
    let pod = instance.and_then(|(_, rest)| rest.split(['"', ',', ' ']).next());
    let of_pod = pod.map(|pod| [("pod", pod), ("container", "queen"), ("endpoint", "http")]);
    let labels = [("namespace", "queen")].into_iter().chain(of_pod.into_iter().flatten());
    let labels = labels.map(|(name, value)| {
        if is_series { format!("{name}=\"{value}\", ") } else { format!("{name}: {value}, ") }
    });
    let labels: String = labels.collect();
    match line.rsplit_once('{') {
        Some((before, after)) if is_series || is_alert => format!("{before}{{{labels}{after}"),
        _ => line.to_owned(),
    }
}
