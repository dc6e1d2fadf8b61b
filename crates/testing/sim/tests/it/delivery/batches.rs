//! The model test of batches, failure jobs and expiry. After each step, every new message must be
//! one that the model expects, and every batch must have the model's counts.

mod model;
mod operators;
mod script;
mod times;
mod world;

use std::collections::BTreeSet;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use parking_lot::Mutex;
use queen_planner::consume::DiskRoom;
use script::{Name, QUEUES, Spec, Step, Write};

use super::{check_seeds, run_or_shrink, seeds_or};

const SEEDS: Range<u64> = 0..1000;

/// What has ended a pending part or a batch, and other cases that a run must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Case {
    Completed,
    GivenUp,
    OutOfRetries,
    Dropped,
    OutOfDeliveries,
    Expired,
    Cancelled,
    CancelledWithBatch,
    Purged,
    Retained,
    Erased,
    Skipped,
    GroupDeleted,
    QueueDeleted,
    EndedAgain,
    AddedAfterSeal,
    DuplicatePart,
    DuplicateBatch,
    Reopened,
    Done,
    Deadline,
}

fn run(steps: &[Step]) -> Result<BTreeSet<Case>, (usize, String)> {
    let mut world = world::World::new();
    for (at, step) in steps.iter().enumerate() {
        let result = catch_unwind(AssertUnwindSafe(|| world.step(step)));
        result.unwrap_or_else(|_| Err("panicked".to_owned())).map_err(|why| (at, why))?;
    }
    Ok(world.model.cases)
}

#[test]
fn batches_agree_with_the_model() {
    let seeds = seeds_or(SEEDS);
    let cases = Mutex::new(BTreeSet::new());
    check_seeds(&seeds, |seed| {
        let reached = run_or_shrink(&script::generate(seed), run)?;
        cases.lock().extend(reached);
        Ok(())
    });
    if seeds.end - seeds.start >= SEEDS.end - SEEDS.start {
        let cases = cases.into_inner();
        assert_eq!(cases.len(), Case::Deadline as usize + 1, "the scripts reach only {cases:?}");
    }
}

/// A failure job would otherwise keep its payload in memory until the disk has room.
#[test]
fn a_full_disk_with_room_for_a_dead_letter_takes_its_failure_job() {
    let mut world = world::World::new();
    let name = Name { queue: QUEUES[0], key: "acme", id: "1" };
    let failing = Spec { has_failure_job: true, ..Spec::plain(name) };
    world.step(&Step::Send(vec![Write::Enqueue(failing)])).unwrap();
    world.step(&Step::Pop(QUEUES[0])).unwrap();
    world.node.set_disk_room(DiskRoom { letter_bytes: u64::MAX, ..DiskRoom::new(true) });
    world.step(&Step::GiveUp(0)).unwrap();
    assert_eq!(world.model.jobs.iter().filter(|job| job.place.is_some()).count(), 2);
}
