//! Runs the tests of the alert rules twice: with the labels of a static target, and with those of a `PodMonitor`.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use serde_json::json;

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

/// Checks the Prometheus files of `queen init`, and the days on which their expiry alerts start.
pub(super) fn of_init(binary: &Path) -> anyhow::Result<()> {
    let scratch = Scratch::new("expiry")?;
    let init = ["init", "--hosts", "a,b,c", "--compose", "--image", "queen", "--out"];
    shell::must(Command::new(binary).args(init).arg(scratch.path()), LIMIT)?;
    let dir = scratch.path().join("prometheus");
    let today = std::time::UNIX_EPOCH.elapsed()?.as_secs() / 86_400;
    let cases = [(333, 0), (337, 1), (360, 2)].map(|(day, firing)| {
        json!({
            "expr": "count(ALERTS) or vector(0)",
            "eval_time": format!("{}d", today + day),
            "exp_samples": [{"value": firing}],
        })
    });
    let tests = json!({
        "rule_files": ["expiry.rules.yml"],
        "evaluation_interval": "1d",
        "tests": [{"interval": "1d", "promql_expr_test": cases}],
    });
    fs::write(dir.join(TESTS), tests.to_string())?;
    for arguments in [["check", "config", "prometheus.yml"], ["test", "rules", TESTS]] {
        shell::must(Command::new("promtool").args(arguments).current_dir(&dir), LIMIT)?;
    }
    Ok(())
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
