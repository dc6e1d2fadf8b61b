//! `peers`: this build, the released one, the floor and Redis under the same loads, interleaved.

pub(crate) mod works;

use anyhow::Context;

use super::client::{self, Calls};
use super::{Bed, WARM_UP, consume, lanes, push, transactions};
use crate::load::Shape;
use crate::measure::Line;
use crate::node::Program;
use crate::options::Options;
use crate::redis::{self, StreamLoad};
use crate::table::{median, requirement_row, sorted};
use works::{Bound, Goal, Kind, Side, WORKS, Work};

/// A line for each goal. The baseline is left out unless `--baseline` names it.
#[expect(clippy::print_stderr, reason = "progress; standard output carries the JSON lines")]
pub(super) async fn peers(options: &Options) -> anyhow::Result<Vec<Line>> {
    let is_chosen =
        |work: &&Work| options.works.is_empty() || options.works.iter().any(|it| it == work.name);
    let mut lines = Vec::new();
    for work in WORKS.iter().filter(is_chosen) {
        let is_possible = |goal: &&Goal| goal.other != Side::Baseline || options.baseline.is_some();
        let goals = work.goals.iter().filter(is_possible);
        let mut runs: Vec<(Side, Vec<Line>)> = Vec::new();
        for side in goals.clone().flat_map(|goal| [goal.ours, goal.other]) {
            if runs.iter().all(|(known, _)| *known != side) {
                runs.push((side, Vec::new()));
            }
        }
        for _ in 0..options.pairs {
            for (side, lines) in &mut runs {
                let line = measure(options, work.kind, *side).await;
                lines.push(line.with_context(|| format!("{}, {}", work.name, side.name()))?);
            }
            // No side always follows the same one.
            let first = runs.len().min(1);
            runs.rotate_left(first);
        }
        let of = |side: Side| -> Vec<&Line> {
            runs.iter().filter(|(known, _)| *known == side).flat_map(|(_, lines)| lines).collect()
        };
        for goal in goals {
            let line = judge(work.name, goal, &of(goal.ours), &of(goal.other));
            eprintln!("{}", requirement_row(&line));
            lines.push(line);
        }
    }
    Ok(lines)
}

fn judge(work: &str, goal: &Goal, ours: &[&Line], other: &[&Line]) -> Line {
    let (new, old) = (sorted(ours, goal.field), sorted(other, goal.field));
    let ratio = median(&new) / median(&old);
    let shown = |values: &[f64]| {
        let value = median(values);
        format!("{value:.*}", if value < 100.0 { 2 } else { 0 })
    };
    let mut line = Line::default();
    line.case(
        &format!("{work}, {}, {}", goal.field, goal.ours.name()),
        &format!("{} against {}, {ratio:.2} x", shown(&new), shown(&old)),
    );
    let (word, limit, is_met) = match goal.bound {
        Bound::AtLeast(limit) => ("least", limit, ratio >= limit),
        Bound::AtMost(limit) => ("most", limit, ratio <= limit),
    };
    line.require(&format!("at {word} {limit} x {}", goal.other.name()), is_met);
    line.number("over_baseline", ratio);
    line.add("baseline_rates", old);
    line.add("rates", new);
    // The costs of the same phase as the goal's figure.
    let phase = lanes::PHASES.into_iter().find(|phase| goal.field.starts_with(phase));
    for cost in ["server_cpu_us_per_msg", "core_cpu_us_per_msg", "server_cores", "other_cores"] {
        let field = format!("{}{cost}", phase.unwrap_or_default());
        line.number(cost, median(&sorted(ours, &field)));
        line.number(&format!("baseline_{cost}"), median(&sorted(other, &field)));
    }
    for (prefix, runs) in [("", ours), ("baseline_", other)] {
        if runs.iter().any(|run| run.get(client::SLEEPS).is_some()) {
            let requests = client::REQUESTS.map(|(field, _)| field);
            for count in
                [client::SLEEPS, "syncs_per_request", "driver_cores"].iter().chain(&requests)
            {
                line.number(&format!("{prefix}{count}"), median(&sorted(runs, count)));
            }
        }
    }
    line.is_wrong = ours.iter().chain(other).any(|run| run.is_wrong);
    line
}

async fn measure(options: &Options, kind: Kind, side: Side) -> anyhow::Result<Line> {
    let baseline = options.baseline.as_ref().filter(|_| side == Side::Baseline);
    let options =
        Options { binary: baseline.unwrap_or(&options.binary).clone(), ..options.clone() };
    let bed = Bed::new(&options);
    if side == Side::Redis {
        return on_redis(&bed, kind).await;
    }
    match kind {
        Kind::Push(connections, batch) => {
            let program = if side == Side::Floor { Program::Floor } else { bed.broker() };
            push::timed(&bed, &program, &bed.load("push", connections, Shape::OneLane(batch))).await
        }
        Kind::Through(connections, batch) => {
            consume::push_pop_ack(&bed, (connections, batch), side == Side::AckAndPop).await
        }
        Kind::Wide(count) if side == Side::Tenth => lanes::lanes(&bed, count / 10).await,
        Kind::Wide(count) => lanes::lanes(&bed, count).await,
        Kind::Client(tasks) => {
            let calls = match side {
                Side::Plain => Calls::Plain,
                Side::Pipelined => Calls::Pipelined,
                _ => Calls::Kinds,
            };
            client::tasks(&bed, tasks, calls).await
        }
        Kind::Transactions => transactions::three_queues(&bed, 50_000, 64, false).await,
        Kind::Paced => consume::paced(&bed).await,
    }
}

async fn on_redis(bed: &Bed<'_>, kind: Kind) -> anyhow::Result<Line> {
    let (scratch, pad) = (bed.scratch()?, bed.pad.clone());
    let place = (&*bed.options.redis, scratch.path());
    let (connections, batch, is_consumed, tasks) = match kind {
        Kind::Wide(count) => return redis::wide::measure(place, count, &pad).await,
        Kind::Push(connections, batch) => (connections, batch, false, None),
        Kind::Through(connections, batch) => (connections, batch, true, None),
        Kind::Client(tasks) => (1, tasks.into(), true, Some(tasks.into())),
        Kind::Transactions | Kind::Paced => anyhow::bail!("Redis has no such load"),
    };
    let load = StreamLoad { connections, batch, is_consumed, tasks, pad };
    load.measure(place, (WARM_UP, bed.options.time)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cost_is_judged_by_its_upper_bound() {
        let run = |cost: f64| {
            let mut line = Line::default();
            line.number("cost", cost);
            line
        };
        let goal = Goal {
            field: "cost",
            ours: Side::Current,
            other: Side::Baseline,
            bound: Bound::AtMost(0.5),
        };
        assert_eq!(judge("a", &goal, &[&run(4.0)], &[&run(8.0)]).is_met(), Some(true));
        assert_eq!(
            requirement_row(&judge("a", &goal, &[&run(6.0)], &[&run(8.0)])),
            "| a, cost, this build | 6.00 against 8.00, 0.75 x | at most 0.5 x the baseline | NO |"
        );
    }
}
