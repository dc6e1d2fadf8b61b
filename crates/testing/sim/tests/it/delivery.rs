//! Runs random scripts against the real cycle and against a naive model of delivery, and compares them after every step.
//!
//! `DELIVERY_SEEDS=FIRST..END` selects other seeds. A failure is reported with the shortest script that still fails.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test may fail loudly")]

mod acks;
mod batches;
mod cases;
mod checkpoints;
mod compare;
mod declarations;
mod enqueues;
mod events;
mod handover;
mod jobs;
mod limits;
mod lookup;
mod model;
mod node;
mod operators;
mod pops;
mod pushes;
mod quotas;
mod reasons;
mod removal;
mod script;
mod shared;
mod tenants;
mod timers;
mod transfer;
mod unordered;
mod world;

use std::fmt::Debug;
use std::ops::Range;
use std::panic::catch_unwind;
use std::sync::atomic::{AtomicU64, Ordering};

use cases::Cases;
use parking_lot::Mutex;
use queen_model::QUEUE_OPTIONS;
use script::Script;

const SEEDS: Range<u64> = 0..4000;
/// A run ends after so many failures.
const FAILURES_MAX: usize = 40;

/// Fails the step, with the text, unless the condition holds.
macro_rules! check {
    ($condition:expr, $($text:tt)+) => {
        if !$condition {
            return Err(format!($($text)+));
        }
    };
}
use check;

/// The cases that the script has reached, or the step that fails, and why.
fn run(script: &Script, fill_step: Option<usize>) -> Result<Cases, (usize, String)> {
    let mut world = world::World::new(script);
    world.node.fill_step = fill_step;
    for (at, step) in script.steps.iter().enumerate() {
        let result = catch_unwind(std::panic::AssertUnwindSafe(|| world.step(step)));
        result.unwrap_or_else(|_| Err("panicked".to_owned())).map_err(|why| (at, why))?;
    }
    let last = script.steps.len().saturating_sub(1);
    world.for_each_tenant(world::World::look_up_all).map_err(|why| (last, why))?;
    Ok(world.cases)
}

/// Runs steps. If they fail, removes steps for as long as the rest fails, and reports that rest.
fn run_or_shrink<S: Clone + Debug, T>(
    steps: &[S],
    run: impl Fn(&[S]) -> Result<T, (usize, String)>,
) -> Result<T, String> {
    let (mut at, mut why) = match run(steps) {
        Ok(reached) => return Ok(reached),
        Err(failure) => failure,
    };
    let mut steps = steps.to_vec();
    loop {
        steps.truncate(at + 1);
        let before = steps.len();
        for index in (0..before).rev() {
            let mut shorter = steps.clone();
            shorter.remove(index);
            if let Err(failure) = run(&shorter) {
                (steps, (at, why)) = (shorter, failure);
            }
        }
        if steps.len() == before {
            let steps: Vec<_> = steps.iter().map(|step| format!("    {step:?}")).collect();
            return Err(format!("{why}\n{}", steps.join("\n")));
        }
    }
}

fn check_script(script: &Script) -> Result<Cases, String> {
    check_in_steps(script, None)
}

fn check_in_steps(script: &Script, fill_step: Option<usize>) -> Result<Cases, String> {
    run_or_shrink(&script.steps, |steps| {
        run(&Script { steps: steps.to_vec(), ..*script }, fill_step)
    })
}

/// The seeds to run. Outside the slow suite, that is the first quarter of them.
fn seeds_or(all: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("DELIVERY_SEEDS") else {
        let is_slow = std::env::var_os("QUEEN_TEST_SLOW").is_some();
        return if is_slow { all } else { 0..all.end / 4 };
    };
    let (first, end) = text.split_once("..").unwrap();
    first.parse().unwrap()..end.parse().unwrap()
}
/// Runs the seeds on all cores, and fails with the reports of those that fail.
fn check_seeds(seeds: &Range<u64>, run: impl Fn(u64) -> Result<(), String> + Sync) {
    let failures = Mutex::new(Vec::new());
    let next = AtomicU64::new(seeds.start);
    let work = || {
        while let seed = next.fetch_add(1, Ordering::Relaxed)
            && seed < seeds.end
            && failures.lock().len() < FAILURES_MAX
        {
            if let Err(report) = run(seed) {
                failures.lock().push(format!("seed {seed}, {report}"));
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let mut failures = failures.into_inner();
    failures.sort_by_key(String::len);
    assert!(failures.is_empty(), "{} seeds failed\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn the_cycle_agrees_with_the_model() {
    let seeds = seeds_or(SEEDS);
    let cases = Mutex::new(Cases::default());
    check_seeds(&seeds, |seed| {
        let reached = check_script(&Script::new(seed))?;
        cases.lock().add(reached);
        Ok(())
    });
    let cases = cases.into_inner();
    println!("{cases:?}");
    // A few seeds need not reach every case.
    if seeds.end - seeds.start >= SEEDS.end - SEEDS.start {
        assert_eq!(cases.missing(), [], "no script has reached these cases");
    }
}

#[test]
fn the_model_agrees_when_schedulers_fill_one_partition_at_a_time() {
    check_seeds(&seeds_or(0..800), |seed| {
        let mut script = Script::new(seed);
        let has_limits = |step: &_| matches!(step, script::Step::Limits(Some(_)));
        let Some(at) = script.steps.iter().position(has_limits) else { return Ok(()) };
        // Half of the scripts have limits from their start.
        if seed % 2 == 0 {
            script.steps[..=at].rotate_right(1);
        }
        check_in_steps(&script, Some(1)).map(drop)
    });
}

#[test]
fn every_queue_option_is_generated_or_exempt() {
    let mut known: Vec<_> = script::OPTIONS.iter().map(|(name, _)| *name).collect();
    known.extend(script::EXEMPT.iter().map(|(name, _)| *name));
    known.sort_unstable();
    let mut all: Vec<_> = QUEUE_OPTIONS.iter().map(|option| option.name).collect();
    all.sort_unstable();
    assert_eq!(known, all, "add the option to OPTIONS in delivery/script.rs, or to EXEMPT");
}
