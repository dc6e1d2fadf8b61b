//! `--baseline`: the throughput of two broker binaries, measured alternately in one run.

use std::path::Path;

use anyhow::Context;

use crate::measure::Line;
use crate::options::Options;
use crate::scenarios::{Bed, on};
use crate::site::Through;
use crate::table::{median, requirement_row, sorted};

/// The scenarios that can be compared, each with the fields that hold its throughputs.
pub(crate) const RATES: [(&str, &[&str]); 7] = [
    ("push-1", &["push_msg_s"]),
    ("push-100", &["push_msg_s"]),
    ("push-pop-ack", &["msg_s"]),
    ("queues-10k", &["push_msg_s"]),
    ("txn-3q", &["txn_s"]),
    ("kv-put", &["calls_s"]),
    ("kafka", &super::kafka::RATES),
];

const RATIO_MIN: f64 = 0.95;

/// Runs a scenario `--pairs` times with each binary. Returns the ratio of the medians for each of its loads.
#[expect(clippy::print_stderr, reason = "progress; standard output carries the JSON lines")]
pub(super) async fn compare(
    scenario: &str,
    options: &Options,
    baseline: &Path,
) -> anyhow::Result<Vec<Line>> {
    let rate = RATES.iter().find(|(name, _)| *name == scenario);
    let (_, rates) = rate.with_context(|| format!("{scenario} has no throughput to compare"))?;
    let sides = [&Options { binary: baseline.to_owned(), ..options.clone() }, options];
    let mut lines = Vec::new();
    for through in [None].into_iter().chain(options.has_three.then_some(Some(Through::Leader))) {
        let mut runs = [Vec::new(), Vec::new()];
        for side in alternating(options.pairs) {
            runs[side].push(on(&Bed { through, ..Bed::new(sides[side]) }, scenario).await?);
        }
        let nodes = if through.is_some() { "three nodes" } else { "one node" };
        let loads = 0..runs[0][0].len();
        for (load, rate) in loads.flat_map(|load| rates.iter().map(move |rate| (load, *rate))) {
            let case = if rates.len() > 1 { format!(" {rate}") } else { String::new() };
            let [old, new] =
                runs.each_ref().map(|runs| runs.iter().map(|run| &run[load]).collect::<Vec<_>>());
            let mut line = summary(
                (&format!("{scenario}{case}, {nodes}"), "the baseline"),
                (rate, RATIO_MIN),
                &old,
                &new,
            );
            if let Some(link) = through.and(options.link()) {
                link.report(&mut line);
            }
            eprintln!("{}", requirement_row(&line));
            lines.push(line);
        }
    }
    Ok(lines)
}

/// The sides of `pairs` pairs of runs. The order alternates, so that a drift in the machine's speed affects both sides.
pub(super) fn alternating(pairs: usize) -> impl Iterator<Item = usize> {
    (0..pairs).flat_map(|pair| [pair % 2, 1 - pair % 2])
}

pub(super) fn summary(
    (name, other): (&str, &str),
    (rate, ratio_min): (&str, f64),
    baseline: &[&Line],
    candidate: &[&Line],
) -> Line {
    let (old, new) = (sorted(baseline, rate), sorted(candidate, rate));
    let ratio = median(&new) / median(&old);
    let load = |field| Some(format!(", {field} {}", baseline[0].get(field)?));
    let load = ["batch", "workers", "new_queues"].into_iter().find_map(load).unwrap_or_default();
    let mut line = Line::default();
    let measured =
        format!("{:.0} against {:.0} per second, {ratio:.2} x", median(&new), median(&old));
    line.case(&format!("{name}{load}"), &measured);
    line.require(&format!("at least {ratio_min} x {other}"), ratio >= ratio_min);
    line.number("over_baseline", ratio);
    line.add("baseline_rates", old);
    line.add("rates", new);
    line.is_wrong = baseline.iter().chain(candidate).any(|run| run.is_wrong);
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outlier_does_not_hide_a_regression() {
        let run = |rate: f64| {
            let mut line = Line::default();
            line.number("msg_s", rate);
            line
        };
        let (old, new) = ([100.0, 1.0, 110.0].map(run), [900.0, 90.0, 80.0].map(run));
        assert_eq!(
            requirement_row(&summary(
                ("a", "the baseline"),
                ("msg_s", RATIO_MIN),
                &old.each_ref(),
                &new.each_ref()
            )),
            "| a | 90 against 100 per second, 0.90 x | at least 0.95 x the baseline | NO |"
        );
    }
}
