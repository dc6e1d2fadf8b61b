//! The model test of enqueued jobs: their identity, their repetitions, and their unique and debounce
//! names. After each step, it reads the state of every job as a handle does.

mod model;
mod script;
mod world;

use std::collections::BTreeSet;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use parking_lot::Mutex;
use queen_broker::api::NewJob;
use queen_broker::cycle::Command;
use queen_model::Priority;
use queen_sim_node::jobs::{BuiltJob, HeaderTerms};
use queen_sim_node::node::EPOCH;
use script::Step;

use super::node::Node;
use super::unordered::client::TENANT;
use super::{check_seeds, run_or_shrink, seeds_or};

const SEEDS: Range<u64> = 0..1000;

/// The cases that a run must reach, so that no check is idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Case {
    DuplicateOfTimer,
    DuplicateOfMessage,
    StoredAfterCancel,
    OwnSuccessor,
    ReplacedTimer,
    ReplacedMessage,
    WaitsBehindRunning,
    RepeatedAfterEnd,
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
fn enqueued_jobs_agree_with_the_model() {
    let seeds = seeds_or(SEEDS);
    let cases = Mutex::new(BTreeSet::new());
    check_seeds(&seeds, |seed| {
        let reached = run_or_shrink(&script::generate(seed), run)?;
        cases.lock().extend(reached);
        Ok(())
    });
    if seeds.end - seeds.start >= SEEDS.end - SEEDS.start {
        let cases = cases.into_inner();
        assert_eq!(
            cases.len(),
            Case::RepeatedAfterEnd as usize + 1,
            "the scripts reach only {cases:?}"
        );
    }
}

#[test]
fn a_unique_name_has_the_level_of_its_newest_job_while_commits_are_late() {
    let mut node = Node::new(false, EPOCH);
    let push = |node: &mut Node, priority| {
        let job = NewJob {
            queue: "q",
            kind: "k",
            id: "1",
            unique: Some("u"),
            priority,
            ..NewJob::default()
        };
        let features = node.state().features();
        let job = BuiltJob::new(job, &HeaderTerms::default(), "1".to_owned(), features).unwrap();
        let parts = node.prepare(TENANT, &[job.message()]).parts;
        node.start(|reply| Command::Push(parts, reply)).unwrap()
    };
    push(&mut node, Priority::High);
    node.hold_commits(true);
    let _responses = [push(&mut node, Priority::Low), push(&mut node, Priority::High)];
    node.hold_commits(false);
    node.settle().unwrap();
    let state = node.state();
    let rows: Vec<_> =
        state.partitions().map(|(_, row)| (row.last_offset, row.traits().priority)).collect();
    assert_eq!(rows, [(2, Priority::High)]);
}
