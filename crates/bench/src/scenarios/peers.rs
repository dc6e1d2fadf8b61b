//! `peers`: this build, the released one, the floor and Redis under the same loads, interleaved.

use anyhow::Context;

use super::compare::summary;
use super::{Bed, WARM_UP, consume, push};
use crate::load::Shape;
use crate::measure::Line;
use crate::node::Program;
use crate::options::Options;
use crate::redis::StreamLoad;
use crate::table::{median, requirement_row, sorted};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Current,
    /// This build, with consumers that ack and pop in one request.
    AckAndPop,
    Baseline,
    Floor,
    Redis,
}
use Side::{AckAndPop, Baseline, Current, Floor, Redis};

struct Work {
    name: &'static str,
    connections: u32,
    batch: u32,
    is_consumed: bool,
    /// Two sides, and the goal for the ratio of their throughputs.
    goals: &'static [(Side, Side, f64)],
}

const fn work(
    name: &'static str,
    (connections, batch): (u32, u32),
    is_consumed: bool,
    goals: &'static [(Side, Side, f64)],
) -> Work {
    Work { name, connections, batch, is_consumed, goals }
}

const NO_SLOWER: (Side, Side, f64) = (Current, Baseline, 1.0);
const WORKS: [Work; 4] = [
    work("push-1", (64, 1), false, &[NO_SLOWER, (Current, Floor, 1.0), (Current, Redis, 1.0)]),
    work("e2e-1", (64, 1), true, &[NO_SLOWER, (Current, Redis, 1.0), (AckAndPop, Redis, 1.3)]),
    work("push-100", (8, 100), false, &[NO_SLOWER, (Current, Redis, 3.5)]),
    work("e2e-100", (8, 100), true, &[NO_SLOWER, (Current, Redis, 3.5), (AckAndPop, Redis, 3.5)]),
];

impl Side {
    fn name(self) -> &'static str {
        match self {
            Current => "this build",
            AckAndPop => "this build with ack-and-pop",
            Baseline => "the baseline",
            Floor => "the floor",
            Redis => "Redis",
        }
    }
}

/// A line for each goal. The baseline is left out unless `--baseline` names it.
#[expect(clippy::print_stderr, reason = "progress; standard output carries the JSON lines")]
pub(super) async fn peers(options: &Options) -> anyhow::Result<Vec<Line>> {
    let mut lines = Vec::new();
    for work in &WORKS {
        let goals =
            work.goals.iter().filter(|goal| goal.1 != Baseline || options.baseline.is_some());
        let mut runs: Vec<(Side, Vec<Line>)> = Vec::new();
        for side in goals.clone().flat_map(|goal| [goal.0, goal.1]) {
            if runs.iter().all(|(known, _)| *known != side) {
                runs.push((side, Vec::new()));
            }
        }
        for _ in 0..options.pairs {
            for (side, lines) in &mut runs {
                let line = measure(options, work, *side).await;
                lines.push(line.with_context(|| format!("{}, {}", work.name, side.name()))?);
            }
            // No side always follows the same one.
            runs.rotate_left(1);
        }
        let of = |side: Side| -> Vec<&Line> {
            runs.iter().filter(|(known, _)| *known == side).flat_map(|(_, lines)| lines).collect()
        };
        let rate = if work.is_consumed { "msg_s" } else { "push_msg_s" };
        for &(ours, other, goal) in goals {
            let name = format!("{}, {}", work.name, ours.name());
            let mut line = summary((&name, other.name()), (rate, goal), &of(other), &of(ours));
            for field in ["server_cpu_us_per_msg", "other_cores"] {
                line.number(field, median(&sorted(&of(ours), field)));
                line.number(&format!("baseline_{field}"), median(&sorted(&of(other), field)));
            }
            eprintln!("{}", requirement_row(&line));
            lines.push(line);
        }
    }
    Ok(lines)
}

async fn measure(options: &Options, work: &Work, side: Side) -> anyhow::Result<Line> {
    let binary = options.baseline.as_ref().filter(|_| side == Baseline).unwrap_or(&options.binary);
    let options = Options { binary: binary.clone(), ..options.clone() };
    let (bed, &Work { connections, batch, is_consumed, .. }) = (Bed::new(&options), work);
    if side == Redis {
        let load = StreamLoad { connections, batch, is_consumed, pad: bed.pad.clone() };
        let scratch = bed.scratch()?;
        return load.measure((&options.redis, scratch.path()), (WARM_UP, options.time)).await;
    }
    if is_consumed {
        return consume::push_pop_ack(&bed, (connections, batch), side == AckAndPop).await;
    }
    let program = if side == Floor { Program::Floor } else { bed.broker() };
    push::timed(&bed, &program, &bed.load("push", connections, Shape::OneLane(batch))).await
}
