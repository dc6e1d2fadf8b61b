//! Evaluates queries of the Grafana dashboard with `promtool`.

use std::fs;
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::LIMIT;
use crate::shell::{self, Scratch, capture};
use crate::test::Tally;

/// `orders` has two groups, `mail` has never had a worker, `audit` is read by fetches through
/// another node, and `clicks` is a Kafka topic.
const SERIES: [(&str, &str); 22] = [
    (r#"queen_uptime_seconds{instance="a"}"#, "0+60x10"),
    (r#"queen_group_waiting_messages{queue="orders", group="g"}"#, "5x10"),
    (r#"queen_group_waiting_messages{queue="orders", group="h"}"#, "2x10"),
    (r#"queen_group_oldest_wait_seconds{queue="orders", group="g"}"#, "9x10"),
    (r#"queen_queue_waiting_messages{queue="orders"}"#, "5x10"),
    (r#"queen_queue_waiting_messages{queue="mail"}"#, "30x10"),
    (r#"queen_queue_unread_wait_seconds{queue="mail"}"#, "600x10"),
    (r#"queen_queue_waiting_messages{queue="audit", instance="a"}"#, "400x10"),
    (r#"queen_queue_unread_wait_seconds{queue="audit", instance="a"}"#, "7200x10"),
    (r#"queen_queue_fetch_age_seconds{queue="audit", instance="b"}"#, "1x10"),
    (r#"queen_queue_waiting_messages{queue="clicks"}"#, "8000x10"),
    (r#"queen_queue_oldest_wait_seconds{queue="clicks"}"#, "9000x10"),
    (r#"queen_group_failed_attempts_total{queue="orders", group="g"}"#, "0+60x10"),
    (r#"queen_group_completed_messages_total{queue="orders", group="g"}"#, "0+180x10"),
    (r#"queen_group_failed_attempts_total{queue="orders", group="h"}"#, "0x10"),
    (r#"queen_group_completed_messages_total{queue="orders", group="h"}"#, "7x10"),
    (r#"queen_group_job_duration_seconds_sum{queue="orders", group="g"}"#, "0+120x10"),
    (r#"queen_group_job_duration_seconds_count{queue="orders", group="g"}"#, "0+240x10"),
    (r#"queen_group_job_duration_seconds_sum{queue="orders", group="h"}"#, "3x10"),
    (r#"queen_group_job_duration_seconds_count{queue="orders", group="h"}"#, "7x10"),
    (r#"queen_group_workers{queue="orders", group="g"}"#, "3x10"),
    (r#"queen_group_workers{queue="orders", group="h"}"#, "0x10"),
];

/// Panels, and the sum of what each shows for [`SERIES`]. An idle group must not make it NaN.
const SHOWN: [(&str, f64); 7] = [
    ("Pending messages", 37.0),
    ("Maximum time lag", 600.0),
    ("Pending messages by consumer group", 37.0),
    ("Time lag by consumer group", 609.0),
    ("Failure rate by consumer group", 0.25),
    ("Mean job time by consumer group", 0.5),
    ("Workers by consumer group", 3.0),
];

/// The selected nodes: `a`, and the series without an `instance`.
const SELECTED: &str = "a|";

/// Checks that every query is valid and obeys the selection of nodes, and that the panels of
/// [`SHOWN`] have their values beside a staging cluster with the same queues.
pub(super) fn run() -> anyhow::Result<Tally> {
    let text = fs::read_to_string(shell::root().join("deploy/grafana/queen.json"))?;
    let text = text.replace("$__rate_interval", "5m").replace("$instance", SELECTED);
    let dashboard: Value = serde_json::from_str(&text)?;
    let panels = dashboard.get("panels").and_then(Value::as_array).context("no panels")?;
    for query in panels.iter().flat_map(queries) {
        let selectors = query.matches("queen_").count() + query.matches("up{").count();
        // A fetch through any node of the cluster counts.
        let exempt = query.matches("queen_queue_fetch_age_seconds").count();
        let filtered = query.matches("{instance=~").count();
        ensure!(filtered + exempt == selectors, "this query ignores the selected nodes: {query}");
    }
    let mut checks = Vec::new();
    for (title, value) in SHOWN {
        let panel = panels.iter().find(|panel| panel.get("title") == Some(&json!(title)));
        let panel = panel.with_context(|| format!("no panel is called {title:?}"))?;
        let sums: Vec<_> = queries(panel).map(|query| format!("sum({query})")).collect();
        let samples = [json!({"value": value})];
        checks.push(json!({"expr": sums.join(" + "), "eval_time": "10m", "exp_samples": samples}));
    }
    let valid = panels.iter().flat_map(queries);
    checks.extend(valid.map(|query| json!({"expr": format!("count({query}) < 0")})));

    let series = SERIES.map(|(series, values)| json!({"series": series, "values": values}));
    let staging = SERIES.map(|(series, values)| {
        let series = series.replace("instance=", "pod=");
        let series = series.replace('{', r#"{cluster="staging", instance="s", "#);
        json!({"series": series, "values": values})
    });
    let series = [series, staging].concat();
    let test = json!({"interval": "1m", "input_series": series, "promql_expr_test": checks});
    let scratch = Scratch::new("grafana")?;
    let file = scratch.path().join("test.yml");
    fs::write(&file, json!({"tests": [test]}).to_string())?;
    let done = capture(Command::new("promtool").args(["test", "rules"]).arg(file), LIMIT)?;
    if !done.status.success() {
        println!("{}", done.text);
    }
    Ok(Tally::one(done.status.success()))
}

fn queries(panel: &Value) -> impl Iterator<Item = &str> {
    let targets = panel.get("targets").and_then(Value::as_array).into_iter().flatten();
    targets.filter_map(|target| target.get("expr")?.as_str())
}
