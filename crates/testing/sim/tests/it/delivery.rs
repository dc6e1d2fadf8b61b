//! Runs random scripts against the real cycle and against a naive model of delivery, and compares them after every step.
//!
//! `DELIVERY_SEEDS=FIRST..END` selects other seeds. A failure is reported with the shortest script that still fails.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test may fail loudly")]

mod acks;
mod cases;
mod compare;
mod declarations;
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
mod world;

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
fn run(script: &Script) -> Result<Cases, (usize, String)> {
    let mut world = world::World::new(script);
    for (at, step) in script.steps.iter().enumerate() {
        let result = catch_unwind(std::panic::AssertUnwindSafe(|| world.step(step)));
        result.unwrap_or_else(|_| Err("panicked".to_owned())).map_err(|why| (at, why))?;
    }
    let last = script.steps.len().saturating_sub(1);
    world.for_each_tenant(|world| world.look_up_all()).map_err(|why| (last, why))?;
    Ok(world.cases)
}

/// Removes steps for as long as the script fails without them.
fn shrink(mut script: Script, (mut at, mut why): (usize, String)) -> String {
    loop {
        script.steps.truncate(at + 1);
        let before = script.steps.len();
        for index in (0..before).rev() {
            let mut shorter = script.clone();
            shorter.steps.remove(index);
            if let Err(failure) = run(&shorter) {
                (script, (at, why)) = (shorter, failure);
            }
        }
        if script.steps.len() == before {
            let steps: Vec<_> = script.steps.iter().map(|step| format!("    {step:?}")).collect();
            return format!("version {}: {why}\n{}", script.version, steps.join("\n"));
        }
    }
}

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("DELIVERY_SEEDS") else { return SEEDS };
    let (first, end) = text.split_once("..").unwrap();
    first.parse().unwrap()..end.parse().unwrap()
}

#[test]
fn the_cycle_agrees_with_the_model() {
    let (seeds, failures) = (seeds(), Mutex::new(Vec::new()));
    let cases = Mutex::new(Cases::default());
    let next = AtomicU64::new(seeds.start);
    let work = || {
        while let seed = next.fetch_add(1, Ordering::Relaxed)
            && seed < seeds.end
            && failures.lock().len() < FAILURES_MAX
        {
            let script = Script::new(seed);
            match run(&script) {
                Ok(reached) => cases.lock().add(reached),
                Err(failure) => {
                    let report = shrink(script, failure);
                    failures.lock().push(format!("seed {seed}, {report}"));
                }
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
    let cases = cases.into_inner();
    println!("{cases:?}");
    // A few seeds need not reach every case.
    if seeds.end - seeds.start >= SEEDS.end - SEEDS.start {
        assert_eq!(cases.missing(), [], "no script has reached these cases");
    }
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
