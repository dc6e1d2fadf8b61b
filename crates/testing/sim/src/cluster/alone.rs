//! A whole node without a cluster, on LMDB: under faults, and recorded for the crash enumeration.
//!
//! Some seeds fill up to 70% of a small volume, and then erase something in every log file.
//!
//! - V1: no write of the node fails for lack of space.
//! - V2: the copies of the erasure do not close the disk gate.

use std::sync::Arc;

use parking_lot::Mutex;
use queen_broker::machine::Observer;
use queen_io::SimDisk;
use queen_model::{Effect, Entry};
use queen_qlog::{Damage, Qlog, ReadLimit};
use queen_state::State;

use super::client::{Client, Work};
use super::node::{FULL_ROUNDS, Sizes};
use super::world::World;
use super::{Faults, LATER, Plan, Report, in_simulated_time, report, set_up, work_under_faults};
use crate::history::{History, Stored};
use crate::node::{EPOCH, Sent, Setup};
use crate::oracle::{Found, messages_of};
use crate::rng::Rng;
use crate::workload::Run;

const NODE: u64 = 1;
/// One seed in so many fills most of a small volume before its first erasure.
const FILLING_SEEDS: u64 = 4;

/// Runs one node without a cluster. `plan.nodes` is ignored.
///
/// # Panics
/// When the runtime cannot be made.
pub fn run_alone(plan: &Plan) -> Report {
    in_simulated_time(async {
        let mut rng = Rng::new(plan.seed);
        let (watchers, mut sizes) = set_up(plan, &mut rng);
        sizes.is_alone = true;
        if plan.seed.is_multiple_of(FILLING_SEEDS) {
            sizes.volume_bytes = 24 << 20;
            sizes.filling_bytes = sizes.volume_bytes / 100 * (55 + rng.below(15));
            sizes.segment_bytes = 64 << 20;
        }
        let world = World::new(watchers, sizes, NODE, rng.draw(), &plan.dropped);
        work_under_faults(&world, plan, &mut rng).await;
        if world.sizes.filling_bytes > 0 {
            let judge = &world.watchers.judge;
            judge.count("volumes filled");
            if let refused @ 1.. = world.refusals() {
                judge.violated(format!("V1 {refused} writes have found no space"));
            }
            if let rounds @ 1.. = judge.counted(FULL_ROUNDS) {
                judge.violated(format!("V2 the disk gate was closed for {rounds} rounds"));
            }
        }
        report(plan, &world.watchers)
    })
}

/// Runs the operator's work for one customer on `disk`, and notes what each entry promises.
pub(crate) fn record(disk: &SimDisk, setup: &Setup, seed: u64) -> Run {
    let plan = Plan {
        seed,
        seconds: 0,
        nodes: NODE,
        faults: Faults::None,
        dropped: Vec::new(),
        keeps_trace: false,
    };
    let recording = Arc::new(Recording { disk: disk.clone(), history: Mutex::new(History::new()) });
    in_simulated_time(async {
        let mut rng = Rng::new(seed);
        let (watchers, drawn) = set_up(&plan, &mut rng);
        let segment_bytes = setup.segment_bytes;
        let sizes = Sizes { is_alone: true, has_key: false, shards: None, segment_bytes, ..drawn };
        let world = World::new(watchers, sizes, NODE, rng.draw(), &[]);
        world.record(NODE, &recording);
        world.begin_all();
        // Nothing has to be waited for, and a step that never completes ends the run.
        world.end_clients();
        let work = Work { lanes: 1, pause_ms: 1 };
        let mut operator =
            Client { world: world.clone(), number: 1, rng, work, made: 0, later: LATER };
        operator.serve_customer().await;
        let judge = &world.watchers.judge;
        super::client::check_operations(judge);
        let now = world.node(NODE).map_or(EPOCH, |node| node.state.read().last_time().0);
        let history = recording.history.lock().clone();
        let stopped = judge.violations().into_iter().next();
        let (reclaimed, during_backup) = Default::default();
        Run { history, sent: Sent::default(), now, stopped, reclaimed, during_backup }
    })
}

/// The entries of a node, each with the disk calls that came before it was applied.
pub(crate) struct Recording {
    pub(crate) disk: SimDisk,
    history: Mutex<History>,
}

/// Notes the entries of one life of a node. Applied entries have no payloads, but its logs do.
pub(crate) struct Recorder(pub Arc<Recording>, pub Qlog);

impl Observer for Recorder {
    fn applied(&self, state: &State, entry: &Entry) {
        let Self(recording, qlog) = self;
        let history = &mut *recording.history.lock();
        let index = state.applied().0;
        // It was written after the previous entry was applied.
        let begun = history.answered.last().map_or(0, |(calls, _)| *calls);
        history.sent.push((begun, index));
        history.answered.push((recording.disk.calls(), index));
        history.note_applied(state);
        for effect in &entry.effects {
            let Effect::Append(append) = effect else { continue };
            // Its partition may have been deleted by the same entry.
            let row = state.partition(append.id).and_then(|it| state.queue_by_number(it.queue));
            let Some(queue) = row else { continue };
            let part = history.parts.entry(append.id).or_default();
            part.queue = queue.name.to_string();
            let log = qlog.log_of(queue.route, Some(append.id));
            let limit = ReadLimit { messages: append.count(), bytes: u64::MAX };
            let records = qlog.read(log, append.id, append.base, limit);
            let found = records.map_err(|error| error.to_string()).and_then(|it| messages_of(&it));
            let found =
                found.unwrap_or_else(|error| panic!("entry {index} is unreadable: {error}"));
            for (_, Found { id, transaction_id, payload }) in
                found.into_iter().take(limit.messages as usize)
            {
                part.messages.push(Stored { index, id, transaction_id, payload });
            }
        }
        for (id, part) in &mut history.parts {
            if state.partition(*id).is_none() {
                part.until.get_or_insert(index - 1);
            }
        }
    }

    fn state_unlocked(&self, _: &Entry) {}

    /// The node's core reports damage.
    fn damaged(&self, _: &Damage) {}
}
