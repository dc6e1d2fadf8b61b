//! The script of a busy single node: it plans while its log thread has entries in flight, and checkpoints in between.

use std::sync::atomic::Ordering;

use queen_broker::api::AckStatus;
use queen_io::SimDisk;
use queen_sim_env::lmdb;

use super::{Run, Script};
use crate::client::{Item, keys};
use crate::history::History;
use crate::node::{Bare, EPOCH, Setup, SimNode, Start, open};

const BURSTS: u64 = 12;
/// Some seeds need additional bursts to cover every code path that `check_paths` requires.
const BURSTS_MAX: u64 = 4 * BURSTS;
const QUEUES: [&str; 4] = ["orders", "mail", "t3", "t7"];

/// Opens an empty directory and works through the script.
///
/// # Errors
/// The node did not start.
pub fn run(disk: &SimDisk, setup: &Setup, seed: u64) -> Result<Run, String> {
    resume(disk, open(disk, setup)?, Start { now: EPOCH, seed }, History::new())
}

/// Works through the script on a recovered directory. The run stops with an error if it has missed a path that it is to test.
///
/// # Errors
/// The node did not start.
pub fn resume(disk: &SimDisk, bare: Bare, start: Start, history: History) -> Result<Run, String> {
    let mut node = SimNode::start_with(disk, (bare, true), start, history)?;
    let mut script = Script::new(start.seed, (start.now - EPOCH).unsigned_abs() << 8);
    let done = script.repeat_some(&mut node).and_then(|()| script.bursts(&mut node));
    let stopped = done.and_then(|()| check_paths(&node)).err();
    let (sent, now) = (node.take_sent(), node.now());
    let Script { reclaimed, during_backup, .. } = script;
    Ok(Run { sent, now, stopped, reclaimed, during_backup, history: node.history })
}

fn check_paths(node: &SimNode) -> Result<(), String> {
    let thread = node.log_thread.as_ref().map(|thread| thread.lock());
    let (overlapped, shared) = thread.map_or((0, 0), |it| (it.overlapped, it.shared_syncs));
    let mut paths = vec![
        ("planned while entries were in flight", overlapped),
        ("synced several entries at once on the log thread", shared),
    ];
    if lmdb::is_on(&node.disk) {
        let of_store = [
            ("wrote a checkpoint to the delta in several transactions", &node.taken.split_writes),
            ("wrote a checkpoint during a merge", &node.taken.writes_in_merges),
            ("finished a merge", &node.taken.finished_merges),
            ("compacted the store", &node.taken.compactions),
        ];
        paths.extend(of_store.map(|(path, count)| (path, count.load(Ordering::Relaxed))));
    }
    match paths.into_iter().find(|(_, count)| *count == 0) {
        Some((path, _)) => Err(format!("the node never {path}")),
        None => Ok(()),
    }
}

impl Script {
    fn bursts(&mut self, node: &mut SimNode) -> Result<(), String> {
        for number in 0..BURSTS_MAX {
            if number >= BURSTS && check_paths(node).is_ok() {
                break;
            }
            self.burst(node, number)?;
        }
        Ok(())
    }

    /// Pushes, a repeat of a push in flight, a settlement and pops, each planned in a round of its own.
    fn burst(&mut self, node: &mut SimNode, number: u64) -> Result<(), String> {
        let mut first = None;
        for _ in 0..2 + self.rng.below(4) {
            let count = 1 + self.rng.below(3);
            let items: Vec<_> = (0..count).map(|_| self.any_item()).collect();
            first = first.or_else(|| items.first().cloned());
            self.client.push(node, items)?;
            self.plan(node)?;
        }
        if self.rng.below(2) == 0 {
            self.client.ack(node, &[AckStatus::Completed]);
        } else {
            let items = vec![self.any_item(), self.any_item()];
            self.client.riders = vec![keys::incr("n")];
            self.client.transact(node, 2, items, false)?;
        }
        self.plan(node)?;
        self.client.push(node, first.into_iter().collect())?;
        self.plan(node)?;
        self.client.pop(node, "orders", "g1", 3);
        self.plan(node)?;
        self.client.pop_committed(node, "mail", "g2", 2);
        self.plan(node)?;
        // The checkpoint's cut misses entries that are queued, or that are synced and not yet applied.
        if number.is_multiple_of(2) {
            node.flush_log_thread();
        }
        node.begin_checkpoint();
        if number % 4 < 2 {
            node.write_checkpoint()?;
            node.reclaim()?;
        }
        self.client.settle(node)?;
        node.write_checkpoint()?;
        while node.background()? {}
        Ok(())
    }

    fn any_item(&mut self) -> Item {
        let queue = self.rng.pick(&QUEUES).copied().unwrap_or("orders");
        let len = usize::try_from(10 + self.rng.below(300)).unwrap_or(10);
        self.item(queue, len)
    }

    /// One round. Some are small, so that writing moves between the two threads, and the log thread sometimes runs after it.
    fn plan(&mut self, node: &mut SimNode) -> Result<(), String> {
        if let Some(thread) = &node.log_thread {
            thread.lock().is_pipelined = self.rng.below(5) > 0;
        }
        node.round()?;
        if self.rng.below(4) == 0 {
            node.flush_log_thread();
        }
        Ok(())
    }
}
