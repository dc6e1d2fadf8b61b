//! A cluster whose members have small volumes of different sizes, and at times one wrong clock.
//!
//! A run is one situation of the volumes (`client/volumes.rs`) and then one clock step
//! (`client/lifetimes.rs`), under a light load. It has no other faults, so it can require progress
//! and the right time, besides the rules of every run.

use std::time::Duration;

use queen_sim_env::net::{Delays, Net};
use queen_sim_env::trace::Trace;
use queen_sim_judge::Judge;

use super::client::lifetimes::STEPS;
use super::client::volumes::SITUATIONS;
use super::client::{Client, Work};
use super::node::{Sizes, Watchers};
use super::world::World;
use super::{Faults, LATER, ORDERS, Plan, Report, WORKERS};
use super::{finish, in_simulated_time, report, sizes};
use crate::rng::Rng;

const NODES: u64 = 3;
/// One seed in so many sets its clock back instead of ahead.
const BACKWARD_SEEDS: u64 = 5;
/// The middle one of the three capacities. On much less, the fixed reserve for checkpoints would
/// refuse pushes before the disk limit does.
const VOLUME_BYTES: u64 = 32 << 20;

/// What has to happen in a number of uneven runs, so that they show something.
pub fn uneven_happenings() -> impl Iterator<Item = &'static str> {
    let faults = SITUATIONS.map(|(_, name)| name).into_iter().chain(STEPS.map(|(_, name)| name));
    faults.chain(["snapshot loaded", "writes refused by the disk gate"])
}

/// Runs three nodes with uneven volumes and a wrong clock. `plan.nodes` and `plan.seconds` are
/// ignored.
///
/// # Panics
/// When the runtime cannot be made.
pub fn run_uneven(plan: &Plan) -> Report {
    in_simulated_time(async {
        let mut rng = Rng::new(plan.seed);
        let world = set_up(plan, &mut rng);
        world.begin_all();
        let [producer, consumer, mut operator] = [1, 2, 3].map(|number| Client {
            world: world.clone(),
            number,
            rng: Rng::new(rng.draw()),
            work: Work { lanes: 3, pause_ms: 2000 },
            made: 0,
            later: LATER,
        });
        let clients = vec![
            tokio::spawn(producer.push(ORDERS)),
            tokio::spawn(consumer.consume(ORDERS, WORKERS)),
        ];
        let result = bring_faults(&mut operator, plan).await;
        world.end_clients();
        match result {
            Ok(()) => finish(&world, clients, &mut rng).await,
            Err(violation) => world.watchers.judge.violated(violation),
        }
        let report = report(plan, &world.watchers);
        world.discard();
        report
    })
}

fn set_up(plan: &Plan, rng: &mut Rng) -> World {
    let trace = Trace::new(plan.keeps_trace);
    let delays = Delays {
        latency_ms: rng.below(10),
        bytes_per_ms: 16_000 << rng.below(4),
        ..Delays::draw(|bound| rng.below(bound))
    };
    let sizes = Sizes {
        is_uneven: true,
        volume_bytes: VOLUME_BYTES,
        filling_bytes: VOLUME_BYTES,
        segment_bytes: 256 << 10 << rng.below(2),
        // Expired messages then free their space within seconds.
        shards: None,
        reclaims_early: true,
        hash_window_min_s: 0,
        election: Duration::from_secs(1),
        checkpoint: Duration::from_millis(500 + rng.below(500)),
        log_keep: 4 + rng.below(12),
        purge_hold: Duration::from_secs(8),
        ..sizes(rng)
    };
    trace.note(format_args!("{sizes:?} {delays:?}"));
    let net = Net::new(Rng::new(rng.draw()).into_below(), delays, trace.clone());
    let watchers = Watchers { judge: Judge::new(trace.clone()), trace, net };
    World::new(watchers, sizes, NODES, rng.draw(), &plan.dropped)
}

async fn bring_faults(operator: &mut Client, plan: &Plan) -> Result<(), String> {
    let Watchers { judge, trace, .. } = operator.world.watchers.clone();
    let begin = |name| {
        judge.count(name);
        trace.note(format_args!("{name}"));
    };
    if let Some((situation, name)) = choose(&SITUATIONS, plan) {
        begin(name);
        operator.go_through(situation).await.map_err(|rule| format!("{rule} ({name})"))?;
    }
    if let Some((step, name)) = choose(&STEPS, plan) {
        begin(name);
        let is_back = plan.seed.is_multiple_of(BACKWARD_SEEDS);
        operator.step_clock(step, is_back).await.map_err(|rule| format!("{rule} ({name})"))?;
    }
    Ok(())
}

/// Consecutive seeds take the classes in turn, so that a few seeds reach all of them.
fn choose<T: Copy>(classes: &[(T, &'static str)], plan: &Plan) -> Option<(T, &'static str)> {
    let mut allowed = classes.iter().filter(|(_, name)| match &plan.faults {
        Faults::None => false,
        Faults::Drawn => true,
        Faults::Only(word) => name.contains(word),
    });
    let turn = plan.seed.checked_rem(allowed.clone().count() as u64)?;
    allowed.nth(usize::try_from(turn).ok()?).copied()
}
