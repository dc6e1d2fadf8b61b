//! The load of a chaos run: the kit's pushers and consumers, and the threads that work on [state].

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::anyhow;
use queen_testkit::history::{self, Delivered, History, Verdict};
use queen_testkit::rng::Rng;
use queen_testkit::workload::{self, Consumers};
pub(super) use queen_testkit::workload::{Caller, QUEUE, Shared, configure, read_all};

use super::state::{self, Seen};

pub(super) const LEASE: Duration = Duration::from_secs(3);
/// The first three of [`STATE_THREADS`] consume too.
pub(super) const CONSUMERS: Consumers = Consumers { group: Some("load"), lease: LEASE, others: 3 };

type StateThread = fn(&Shared, u32, Rng) -> Seen;

/// Each kind of thread, and its count.
const STATE_THREADS: [(StateThread, usize); 5] = [
    (state::pipeline_loop, 2),
    (state::count_loop, 1),
    (state::batch_loop, 2),
    (state::lock_loop, 3),
    (state::unordered_loop, 1),
];

/// The running threads.
pub(super) struct Load {
    messages: workload::Load,
    state: Vec<JoinHandle<Seen>>,
}

impl Load {
    pub(super) fn start(shared: &Arc<Shared>, seed: u64) -> Self {
        let runs =
            STATE_THREADS.into_iter().flat_map(|(run, count)| std::iter::repeat_n(run, count));
        let state = runs.zip(workload::THREADS..).map(|(run, number)| {
            let shared = Arc::clone(shared);
            thread::spawn(move || run(&shared, number, Rng::stream(seed, number.into())))
        });
        Self { messages: workload::Load::start(shared, seed), state: state.collect() }
    }

    /// Waits for the threads and merges their observations.
    pub(super) fn join(self) -> anyhow::Result<(History, Seen)> {
        let mut seen = Seen::default();
        for thread in self.state {
            seen.extend(thread.join().map_err(|_| anyhow!("a thread of the load panicked"))?);
        }
        Ok((self.messages.join()?, seen))
    }
}

/// Checks the messages against `log`, and the state against that of the running nodes.
pub(super) fn judge(
    shared: &Shared,
    (history, seen): &(History, Seen),
    log: &[(u64, Delivered)],
) -> anyhow::Result<Verdict> {
    let mut verdict = history::judge(history, log, LEASE);
    verdict.violations.extend(state::judge(
        seen,
        &state::read(shared, seen)?,
        &workload::ids_of(log),
    ));
    println!("{}", seen.summary());
    Ok(verdict)
}
