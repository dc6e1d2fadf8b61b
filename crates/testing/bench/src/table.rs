//! A table of several runs: the median of each figure, the least and the most, and what the load was limited by.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context, bail};

use crate::measure::Line;

/// What is shown of a scenario.
struct Shown {
    scenario: &'static str,
    fields: &'static [&'static str],
    /// Parts of a line, by the prefix of their fields, whose limit is told; none where a timetable is the limit.
    limits: &'static [&'static str],
}

const fn shown(
    scenario: &'static str,
    fields: &'static [&'static str],
    limits: &'static [&'static str],
) -> Shown {
    Shown { scenario, fields, limits }
}

const PUSH: &[&str] = &[
    "push_msg_s",
    "over_floor",
    "push_p50_ms",
    "push_p99_ms",
    "syncs_per_request",
    "device_bytes_per_msg",
    "server_cpu_us_per_msg",
    "core_cpu_us_per_msg",
];
const CONSUMED: &[&str] =
    &["msg_s", "syncs_per_request", "server_cpu_us_per_msg", "core_cpu_us_per_msg"];
const WIDE: &[&str] = &["push_msg_s", "push_p99_ms", "syncs_per_request"];
const CALLS: &[&str] = &["calls_s", "call_p50_ms", "call_p99_ms", "syncs_per_request"];
const TRANSACTIONS: &[&str] =
    &["txn_s", "txn_p50_ms", "txn_p99_ms", "syncs_per_txn", "core_cpu_us_per_txn"];

const SHOWN: &[Shown] = &[
    shown("push-1", PUSH, &[""]),
    shown("push-100", PUSH, &[""]),
    shown("push-100-tls", &["over_baseline", "server_cpu_us_per_msg"], &[]),
    shown("kafka", &["over_baseline", "idle_cpu_percent"], &[]),
    shown("push-pop-ack", CONSUMED, &[""]),
    shown("ack-and-pop", CONSUMED, &[""]),
    shown(
        "paced",
        &["e2e_p50_ms", "e2e_p99_ms", "syncs_per_request", "server_cpu_us_per_msg"],
        &[],
    ),
    shown(
        "lanes",
        &["create_msg_s", "again_msg_s", "drain_msg_s", "anon_bytes_per_idle_partition"],
        &["create_", "drain_"],
    ),
    shown("lanes-wide", WIDE, &[""]),
    shown("queues-100", WIDE, &[""]),
    shown("queues-10k", WIDE, &[""]),
    shown("dedup", &["anon_bytes_per_push", "anon_bytes_per_push_slope"], &[]),
    shown("restart", &["first_push_s_per_million", "drain_msg_s"], &[]),
    shown(
        "push-binary",
        &["json_over_floor", "plain_over_floor", "framed_over_floor", "framed_cpu_over_json"],
        &["json_", "framed_"],
    ),
    shown("pop-framed", &["json_msg_s", "framed_over_json", "framed_cpu_over_json"], &["json_"]),
    shown("txn-3q", TRANSACTIONS, &[""]),
    shown("txn-and-pop", TRANSACTIONS, &[""]),
    shown("txn-full", TRANSACTIONS, &[""]),
    shown("fanout-5g", &["msg_s", "e2e_p50_ms", "e2e_p99_ms", "syncs_per_request"], &[""]),
    shown(
        "parked-10k",
        &["anon_bytes_per_connection", "anon_bytes_per_parked", "first_wake_ms", "wake_p99_ms"],
        &[],
    ),
    shown(
        "overload",
        &["offered_share", "goodput_share", "recovered_share", "flood_rss_max_mib"],
        &[],
    ),
    shown("restart-1m", &["first_push_s", "over_floor"], &[]),
    shown("reads-1m", &["read_p50_ms", "read_p99_ms", "cpu_over_alone"], &[]),
    shown("cold-read", &["msg_s", "read_bytes_per_msg", "server_cpu_us_per_msg"], &[""]),
    shown("deep-backlog", &["deep_msg_s", "deep_over_shallow", "files_over_deep"], &[]),
    shown("kv-put", CALLS, &[""]),
    shown("locks", CALLS, &[""]),
    shown("timers-1m", &["set_s", "all_pushed_after_s", "spread_late_max_s"], &[]),
    shown("ephemeral", &["msg_s", "push_p50_ms", "pop_p50_ms"], &[]),
    shown("backoff-100k", &["over_without"], &[]),
    shown("limits", &["over_without"], &[]),
    shown("limits-1m", &["many_pop_p50_ms", "many_change_p50_ms"], &[]),
    shown("filters", &["over_client", "new_group_over_client"], &[]),
    shown(
        "groups-neighbor",
        &["alone_p99_ms", "beside_p50_ms", "beside_p99_ms", "busy_msg_s"],
        &[],
    ),
];

/// Fields that tell the lines of one scenario apart.
const APART: [&str; 7] =
    ["batch", "workers", "partitions", "messages", "rows", "groups", "new_queues"];

/// The table of what one or more runs printed.
///
/// # Errors
/// The file is not one of lines, or a line lacks a figure.
pub(crate) fn of_file(file: &Path) -> anyhow::Result<String> {
    let text = std::fs::read_to_string(file).with_context(|| file.display().to_string())?;
    let lines = text.lines().filter(|line| line.starts_with('{')).map(Line::read);
    let lines = lines.collect::<anyhow::Result<Vec<_>>>()?;
    let (cases, others): (Vec<_>, Vec<_>) =
        lines.into_iter().partition(|line| line.is_met().is_some());
    if cases.is_empty() {
        return of_lines(&others);
    }
    let mut out = if others.is_empty() { String::new() } else { of_lines(&others)? + "\n" };
    out.push_str("| case | measured | required | met |\n| --- | --- | --- | --- |\n");
    for case in &cases {
        writeln!(out, "{}", requirement_row(case))?;
    }
    Ok(out)
}

/// The table row of a line that has a requirement.
pub(crate) fn requirement_row(line: &Line) -> String {
    let cells = ["case", "measured", "required"].map(|name| line.text_of(name)).join(" | ");
    format!("| {cells} | {} |", if line.is_met() == Some(true) { "yes" } else { "NO" })
}

fn of_lines(lines: &[Line]) -> anyhow::Result<String> {
    let mut out =
        String::from("| scenario | figure | median | least to most |\n| --- | --- | --- | --- |\n");
    for Shown { scenario, fields, limits } in SHOWN {
        // Each place among a run's lines is one row of figures.
        let mut places: BTreeMap<u64, Vec<&Line>> = BTreeMap::new();
        for line in lines.iter().filter(|line| line.text_of("scenario") == *scenario) {
            places.entry(line.value("line") as u64).or_default().push(line);
        }
        let is_apart = |name: &&str| {
            let mut values = places.values().map(|runs| runs[0].value(name));
            let first = values.next().unwrap_or_default();
            values.any(|value| (value - first).abs() > f64::EPSILON)
        };
        let apart: Vec<&str> = APART.into_iter().filter(|name| is_apart(name)).take(2).collect();
        for runs in places.values() {
            let mut name = format!(" `{scenario}`");
            for field in &apart {
                write!(name, ", {field} {}", short(runs[0].value(field)))?;
            }
            for field in *fields {
                let values = sorted(runs, field);
                let (Some(least), Some(most)) = (values.first(), values.last()) else {
                    // Only some lines of a scenario may have the figure.
                    if places.values().any(|runs| !sorted(runs, field).is_empty()) {
                        continue;
                    }
                    bail!("{scenario} has no figure {field}");
                };
                let middle = short(median(&values));
                let spread = format!("{} to {}", short(*least), short(*most));
                writeln!(out, "|{name} | `{field}` | {middle} | {spread} |")?;
                name.clear();
            }
            for prefix in *limits {
                let part = prefix.trim_end_matches('_');
                let what =
                    if part.is_empty() { "limit".to_owned() } else { format!("limit of {part}") };
                writeln!(out, "| | {what} | {} | |", limit(runs, prefix))?;
            }
        }
    }
    Ok(out)
}

/// The values of a figure, ascending.
pub(crate) fn sorted(runs: &[&Line], field: &str) -> Vec<f64> {
    let mut values: Vec<f64> = runs.iter().filter_map(|line| line.get(field)).collect();
    values.sort_by(f64::total_cmp);
    values
}

pub(crate) fn median(sorted: &[f64]) -> f64 {
    let middle = sorted.len() / 2;
    match sorted {
        [] => 0.0,
        _ if sorted.len() % 2 == 1 => sorted[middle],
        _ => f64::midpoint(sorted[middle - 1], sorted[middle]),
    }
}

/// What kept a closed loop from being faster: the processors where hardly any were free, else the core's longest stage.
fn limit(runs: &[&Line], prefix: &str) -> String {
    let of = |name: &str| median(&sorted(runs, &format!("{prefix}{name}")));
    let [broker, driver, other] = ["server_cores", "driver_cores", "other_cores"].map(of);
    let cpus = median(&sorted(runs, "cpus"));
    if broker + driver + other > 0.85 * cpus {
        return format!("the processors: {broker:.1} of {cpus} broker, {driver:.1} driver");
    }
    let stages =
        [("planning", "plan"), ("writing", "write"), ("the disk", "sync"), ("applying", "apply")];
    let stages = stages.map(|(name, stage)| (of(&format!("{stage}_us_per_request")), name));
    let all: f64 = stages.iter().map(|(us, _)| us).sum();
    let (us, name) = stages.into_iter().max_by(|a, b| a.0.total_cmp(&b.0)).unwrap_or_default();
    format!("{name}: {us:.0} of the core's {all:.0} us a request")
}

/// A number with three digits, or all of a large one's.
fn short(value: f64) -> String {
    if value.abs() < 1000.0 {
        let digits = if value.abs() >= 100.0 || value.fract() == 0.0 {
            0
        } else if value.abs() >= 10.0 {
            1
        } else {
            2
        };
        return format!("{value:.digits$}");
    }
    let scale = 10_f64.powf(value.abs().log10().floor() - 2.0);
    let mut digits = format!("{:.0}", (value / scale).round() * scale);
    let mut at = digits.len();
    while at > 3 {
        at -= 3;
        digits.insert(at, ',');
    }
    digits
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::SCENARIOS;

    fn line(scenario: &str, fields: &[(&str, f64)]) -> Line {
        let mut line = Line::default();
        line.add("scenario", scenario);
        for (name, value) in fields {
            line.number(name, *value);
        }
        line
    }

    #[test]
    fn every_scenario_is_shown() {
        assert!(SHOWN.iter().map(|shown| shown.scenario).eq(SCENARIOS.iter().copied()));
    }

    #[test]
    fn a_row_has_the_median_the_spread_and_the_limit() {
        let run = |rate: f64, batch: f64, place: f64| {
            line(
                "push-pop-ack",
                &[
                    ("line", place),
                    ("batch", batch),
                    ("msg_s", rate),
                    ("syncs_per_request", 0.125),
                    ("server_cpu_us_per_msg", 9.0),
                    ("core_cpu_us_per_msg", 2.0),
                    ("cpus", 2.0),
                    ("server_cores", batch.min(1.5)),
                    ("driver_cores", 0.4),
                    ("plan_us_per_request", 20.0),
                    ("sync_us_per_request", 45.0),
                ],
            )
        };
        let lines = [
            run(8123.0, 1.0, 0.0),
            run(150_000.0, 100.0, 1.0),
            run(9000.0, 1.0, 0.0),
            run(7000.0, 1.0, 0.0),
        ];
        let table = of_lines(&lines).unwrap();
        let rows: Vec<&str> = table.lines().skip(2).collect();
        assert_eq!(
            rows,
            [
                "| `push-pop-ack`, batch 1 | `msg_s` | 8,120 | 7,000 to 9,000 |",
                "| | `syncs_per_request` | 0.12 | 0.12 to 0.12 |",
                "| | `server_cpu_us_per_msg` | 9 | 9 to 9 |",
                "| | `core_cpu_us_per_msg` | 2 | 2 to 2 |",
                "| | limit | the disk: 45 of the core's 65 us a request | |",
                "| `push-pop-ack`, batch 100 | `msg_s` | 150,000 | 150,000 to 150,000 |",
                "| | `syncs_per_request` | 0.12 | 0.12 to 0.12 |",
                "| | `server_cpu_us_per_msg` | 9 | 9 to 9 |",
                "| | `core_cpu_us_per_msg` | 2 | 2 to 2 |",
                "| | limit | the processors: 1.5 of 2 broker, 0.4 driver | |",
            ]
        );
        let kafka_line = |place: f64, idle: &[(&str, f64)]| {
            line("kafka", &[&[("line", place), ("over_baseline", 1.0)], idle].concat())
        };
        let kafka = [kafka_line(0.0, &[]), kafka_line(1.0, &[("idle_cpu_percent", 4.0)])];
        assert_eq!(of_lines(&kafka).unwrap().matches("idle_cpu_percent").count(), 1);
        assert!(of_lines(&kafka[..1]).is_err(), "a figure that no line has");
        assert!(of_lines(&[line("push-1", &[])]).unwrap_err().to_string().contains("push_msg_s"));
    }

    #[test]
    fn numbers_are_short() {
        assert_eq!(
            [0.034, 12.34, 345.6, 1234.0, 1_234_567.0].map(short),
            ["0.03", "12.3", "346", "1,230", "1,230,000"]
        );
        assert_eq!(
            [median(&[1.0, 2.0]), median(&[1.0, 2.0, 9.0]), median(&[])].map(short),
            ["1.50", "2", "0"]
        );
    }
}
