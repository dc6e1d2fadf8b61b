//! One busy node with its log thread and LMDB store, through a series of power cuts. Each life works on what the last one left.

use queen_io::sim::Choice;

use crate::crash::some_kept;
use crate::node::{Start, new_disk};
use crate::oracle::{Bounds, examine_and_open};
use crate::rng::Rng;
use crate::variant::LMDB;
use crate::workload::overlap;

/// Runs one seed through this many power cuts, and returns the number of entries that the node has at the end.
///
/// # Errors
/// A violation, or a life that did not use the log thread, the delta or a merge.
pub fn run(seed: u64, cuts: u64) -> Result<u64, String> {
    let (mut disk, mut rng, mut applied) = (new_disk(), Rng::new(seed), 0);
    let mut run = LMDB.script(&disk, seed)?;
    for cut in 1..=cuts {
        if let Some(reason) = run.stopped {
            return Err(format!("before cut {cut}: {reason}"));
        }
        let call = rng.below(disk.calls() + 1);
        let choice = if rng.below(4) == 0 { Choice::AllLost } else { some_kept(&mut rng) };
        disk = disk.crash(call, &choice);
        let bare = examine_and_open(&disk, &LMDB.setup, &run.history, Bounds::at(call))
            .map_err(|reason| format!("cut {cut}, at call {call} with {choice:?}: {reason}"))?;
        applied = bare.opened.state.applied().0;
        let history = run.history.resumed(applied, bare.opened.durable.0);
        let start = Start { now: run.now + 1_000_000, seed: rng.draw() };
        run = overlap::resume(&disk, bare, start, history)?;
    }
    run.stopped.map_or(Ok(applied), Err)
}
