//! The model test of unordered partitions, which are lines or spread partitions: its own scripts and model, on the same node.

mod acks;
pub(super) mod client;
mod late_acks;
mod lines;
mod loads;
mod model;
mod operators;
mod pops;
mod riders;
mod script;
mod storm;
mod trials;
mod waits;
mod workers;
mod world;

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};
use std::panic::{AssertUnwindSafe, catch_unwind};

use parking_lot::Mutex;
use script::{Options, Pop, Route, Step, Verdict};

use super::{check, check_seeds, run_or_shrink, seeds_or};

const SEEDS: Range<u64> = 0..1000;

/// The cases that a run must reach, so that no check is idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Case {
    PopBesideLease,
    PopBesideWait,
    PopWhileDraining,
    SwitchedOnUnderLease,
    RetentionBelowSpans,
    RepeatedCompletion,
    Unblocked,
    /// A lookup has found a job that ended before an earlier one.
    FoundCompletedEarly,
    FoundDroppedEarly,
    ParkedTrial,
    LateCompletionRejected,
    Breaker,
    /// This case and the later ones need lines.
    PopBesideLeaseWithoutSharing,
    SeparateJobs,
    SeparateJobsHandedOver,
    ManySpans,
    CompletedBeforeEarlierJobOfLease,
    StaleAckUnderLiveLease,
    MixedTransactionRefused,
    JobReleasedAlone,
}

fn run(options: Options, steps: &[Step]) -> Result<BTreeSet<Case>, (usize, String)> {
    let mut world = world::World::new(options);
    for (at, step) in steps.iter().enumerate() {
        let result = catch_unwind(AssertUnwindSafe(|| world.step(step)));
        result.unwrap_or_else(|_| Err("panicked".to_owned())).map_err(|why| (at, why))?;
    }
    Ok(world.cases)
}

/// A full run must reach the `required` cases.
fn check_scripts(has_lines: bool, required: RangeInclusive<Case>) {
    let seeds = seeds_or(SEEDS);
    let cases = Mutex::new(BTreeSet::new());
    check_seeds(&seeds, |seed| {
        let (options, steps) = script::generate(seed, has_lines);
        let reached = run_or_shrink(&steps, |steps| run(options, steps))
            .map_err(|report| format!("{options:?}: {report}"))?;
        cases.lock().extend(reached);
        Ok(())
    });
    if seeds.end - seeds.start >= SEEDS.end - SEEDS.start {
        let (cases, count) =
            (cases.into_inner(), *required.end() as usize + 1 - *required.start() as usize);
        assert_eq!(cases.range(required).count(), count, "the scripts reach only {cases:?}");
    }
}

#[test]
fn unordered_jobs_agree_with_the_model() {
    check_scripts(false, Case::PopBesideLease..=Case::Breaker);
}

#[test]
fn lines_agree_with_the_model() {
    check_scripts(true, Case::PopBesideLeaseWithoutSharing..=Case::JobReleasedAlone);
}

#[test]
fn delayed_jobs_that_were_given_back_start_before_later_ones() {
    let options = Options {
        retry_limit: 5,
        retry_ms: 9000,
        max_deliveries: 3,
        holds: false,
        drops: false,
        delay_s: 1,
        window_s: 0,
    };
    let one = Pop {
        group: 0,
        pinned: None,
        batch: 1,
        partitions: 1,
        lease_s: Some(20),
        shares: false,
        separates: false,
        waits: true,
    };
    let steps = [
        Step::Push(4, 9),
        Step::Pop(one),
        Step::Ack(Route::WithoutLease((0, 4)), vec![(4, Verdict::Return)]),
        Step::Advance(20),
        Step::Push(4, 3),
        Step::Pop(Pop { batch: 6, partitions: 3, separates: true, waits: false, ..one }),
    ];
    run(options, &steps).unwrap();
}
