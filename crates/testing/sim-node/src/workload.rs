//! The scripted workload: about 400 disk calls that reach what a log, a checkpoint and a queue can do so far.
//!
//! The order is fixed, the sizes and the choices inside come from the seed.

mod compaction;
mod later;
mod open_transactions;
pub mod overlap;
mod strip;

use std::path::Path;

use queen_archive::{Place, Progress, read_archive};
use queen_broker::api::AckStatus;
use queen_io::sim::Choice;
use queen_model::OptionChanges;
use queen_reclaim::Pass;

use crate::client::{Client, Item, keys};
use crate::history::History;
use crate::node::{DATA, EPOCH, Sent, Setup, SimNode, Start, new_disk, open};
use crate::oracle::{Bounds, check};
use crate::rng::Rng;
use queen_io::SimDisk;
use queen_record::ids::Tenant;
use queen_state::{Queue, State};

/// A finished run.
pub struct Run {
    /// What happened.
    pub history: History,
    /// The entries, for a run that groups them.
    pub sent: Sent,
    /// The clock at its end, µs.
    pub now: i64,
    /// Why it stopped early: a fault, or an answer that is wrong.
    pub stopped: Option<String>,
    /// What reclaim did.
    pub reclaimed: Total,
    /// What it did while a backup was on its way.
    pub during_backup: Total,
}

/// Opens an empty directory and works through the script.
///
/// # Errors
/// Why the node does not start.
pub fn run(disk: &SimDisk, setup: &Setup, seed: u64) -> Result<Run, String> {
    let bare = open(disk, setup)?;
    let start = Start { now: EPOCH, seed };
    let mut node = SimNode::start(disk, bare, start, History::new())?;
    let mut script = Script::new(seed, 0);
    let all = script.all(&mut node).and_then(|()| script.back_up(&mut node, setup));
    let stopped = all.err();
    let (sent, now) = (node.take_sent(), node.now());
    let Script { reclaimed, during_backup, .. } = script;
    Ok(Run { sent, now, stopped, reclaimed, during_backup, history: node.history })
}

/// Works a little on a node that recovered: every path that a restart could have left broken.
///
/// # Errors
/// Why the node stopped, or what is wrong with an answer.
pub fn after_recovery(node: &mut SimNode, seed: u64) -> Result<(), String> {
    let mut script = Script::new(seed, seed << 16);
    script.repeat_some(node)?;
    let queue = ["mail", "orders", "t3"];
    for (step, name) in queue.into_iter().enumerate() {
        script.push_new(node, &[(name, 40 + step * 200)])?;
    }
    let items = queue.map(|name| script.item(name, 90)).to_vec();
    script.push(node, items)?;
    script.pop(node, "orders", "later", 3)?;
    script.ack(node, &[AckStatus::Completed])?;
    while node.background()? {}
    node.begin_checkpoint();
    script.push_new(node, &[("orders", 700)])?;
    node.write_checkpoint()?;
    node.reclaim()?;
    script.push_new(node, &[("mail", 30)])?;
    node.checkpoint()?;
    node.reclaim()?;
    script.push_new(node, &[("t7", 30)])
}

struct Script {
    client: Client,
    rng: Rng,
    numbers: u64,
    reclaimed: Total,
    during_backup: Total,
}

/// What reclaim did in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Total {
    /// Files removed.
    pub files: u64,
    /// Files replaced.
    pub rewrites: u64,
    /// Logs removed.
    pub logs: u64,
    /// Files sealed early.
    pub sealed: u64,
}

impl Total {
    fn add(&mut self, pass: &Pass) {
        self.files += pass.reclaimed.files;
        self.rewrites += pass.reclaimed.rewrites;
        self.logs += pass.reclaimed.logs;
        self.sealed += pass.sealed;
    }
}

impl Script {
    fn new(seed: u64, numbers: u64) -> Self {
        let (client, rng) = (Client::default(), Rng::new(seed));
        let none = Total::default();
        Self { client, rng, numbers, reclaimed: none, during_backup: none }
    }

    /// A message whose bytes cannot be compressed.
    fn item(&mut self, queue: &str, len: usize) -> Item {
        self.numbers += 1;
        Item {
            queue: queue.to_owned(),
            partition: format!("p{}", self.rng.below(2)),
            transaction_id: format!("t-{:x}", self.numbers),
            payload: self.rng.bytes(len),
        }
    }

    /// A message whose bytes can be compressed.
    fn text(&mut self, queue: &str, len: usize) -> Item {
        let mut item = self.item(queue, 8);
        item.payload = format!("{{\"n\":{}}}", self.numbers).into_bytes().repeat(len / 8);
        item
    }

    fn push(&mut self, node: &mut SimNode, items: Vec<Item>) -> Result<(), String> {
        self.client.push(node, items)?;
        self.client.settle(node)
    }

    fn pop(
        &mut self,
        node: &mut SimNode,
        queue: &str,
        group: &str,
        max: u32,
    ) -> Result<(), String> {
        self.client.pop(node, queue, group, max);
        self.client.settle(node)
    }

    fn ack(&mut self, node: &mut SimNode, statuses: &[AckStatus]) -> Result<(), String> {
        self.client.ack(node, statuses);
        self.client.settle(node)
    }

    /// Pushes one new message for each queue and length.
    fn push_new(&mut self, node: &mut SimNode, messages: &[(&str, usize)]) -> Result<(), String> {
        let items = messages.iter().map(|(queue, len)| self.item(queue, *len)).collect();
        self.push(node, items)
    }

    /// Pushes up to three stored messages again: each must be answered with its first offset.
    fn repeat_some(&mut self, node: &mut SimNode) -> Result<(), String> {
        let known = node.history.repeatable(node.applied());
        let before = self.client.duplicates;
        let mut sent = 0;
        for _ in 0..known.len().min(3) {
            let Some((partition, offset)) = self.rng.pick(&known) else { continue };
            let Some(part) = node.history.parts.get(partition) else { continue };
            let at = usize::try_from(offset.0).unwrap_or(usize::MAX);
            let Some(stored) = part.messages.get(at) else { continue };
            let item = Item {
                queue: part.queue.clone(),
                partition: part.name.clone(),
                transaction_id: stored.transaction_id.clone(),
                payload: b"again".to_vec(),
            };
            sent += 1;
            self.push(node, vec![item])?;
        }
        match self.client.duplicates - before {
            found if found == sent => Ok(()),
            found => Err(format!("{found} of {sent} repeats were answered as such")),
        }
    }

    fn all(&mut self, node: &mut SimNode) -> Result<(), String> {
        self.first_entries(node)?;
        self.consume(node)?;
        self.checkpoint_between(node)?;
        self.fill(node, 14)?;
        self.repeats(node)?;
        self.keys(node)?;
        Self::later(node)?;
        self.transact(node)?;
        self.delete_and_remake(node)?;
        self.settle_failures(node)?;
        self.retain(node)?;
        self.fill(node, 10)?;
        self.checkpoint_between(node)?;
        self.give_back(node)?;
        self.compact(node)?;
        self.strip(node)?;
        self.open_transactions(node)?;
        self.fill(node, 4)
    }

    /// A backup, while what its point plans to remove and to rewrite is carried out and everything goes on: what is
    /// restored from it is the node as of that point, and durable.
    fn back_up(&mut self, node: &mut SimNode, setup: &Setup) -> Result<(), String> {
        for queue in ["t0", "t6"] {
            self.client.delete_queue(node, queue);
        }
        self.client.settle(node)?;
        node.checkpoint()?;
        node.advance_us(6_000_000);
        while node.background()? {}
        node.reclaim()?;
        self.push_new(node, &[("orders", 300)])?;
        let taken = node.applied();
        let pack = node.stage_backup()?;
        let mut meanwhile = Total::default();
        meanwhile.add(&node.reclaim()?);
        self.push_new(node, &[("mail", 900), ("orders", 800), ("new", 9)])?;
        while node.background()? {}
        node.checkpoint()?;
        meanwhile.add(&node.reclaim()?);
        self.during_backup = meanwhile;
        self.push_new(node, &[("orders", 20)])?;
        let archive = node.pack_backup(&pack)?;
        let disk = new_disk();
        let mut place = Place::new(&disk, Path::new(DATA));
        let unpacked = read_archive(&mut &*archive, &mut place, &Progress::new());
        unpacked.map_err(|error| format!("the backup is refused: {error}"))?;
        let copy = disk.crash_now(&Choice::AllLost);
        let bare =
            open(&copy, setup).map_err(|error| format!("the backup does not open: {error}"))?;
        let found = bare.opened.state.applied().0;
        if found != taken {
            return Err(format!("the backup of entry {taken} ends at {found}"));
        }
        let all = Bounds { answered_by: 0, written_by: node.disk.calls() };
        check(&bare, &node.history, all).map_err(|error| format!("the backup is wrong: {error}"))
    }

    /// Queues go for good, come back before or after their logs went, and share files with others: files are sealed early,
    /// removed and rewritten, whole logs go.
    fn give_back(&mut self, node: &mut SimNode) -> Result<(), String> {
        for queue in ["mail", "t5", "t7", "t8", "t9"] {
            self.client.delete_queue(node, queue);
        }
        self.client.settle(node)?;
        // Live messages behind dead ones in one file.
        self.push_new(node, &[("mail", 40)])?;
        node.checkpoint()?;
        node.advance_us(6_000_000);
        while node.background()? {}
        let mut done = node.reclaim()?;
        let mut total = Total::default();
        for round in 0..6 {
            while node.background()? {}
            node.begin_checkpoint();
            let queue = ["mail", "t8", "orders", "t7", "t1", "t9"].get(round).copied();
            let item = self.item(queue.unwrap_or("orders"), 50 + 150 * round);
            if round % 2 == 0 {
                self.push(node, vec![item.clone()])?;
            }
            node.write_checkpoint()?;
            if round % 2 == 1 {
                // Between the record and the deed.
                self.push(node, vec![item])?;
            }
            total.add(&done);
            done = node.reclaim()?;
            if round == 2 {
                node.advance_us(6_000_000);
            }
        }
        total.add(&done);
        node.checkpoint()?;
        self.reclaimed = total;
        Ok(())
    }

    /// First files; entries over one, two and ten logs; raw and compressed payloads.
    fn first_entries(&mut self, node: &mut SimNode) -> Result<(), String> {
        let patch = OptionChanges::default().lease_time(30).retry_limit(1);
        self.client.configure(node, "orders", patch);
        self.client.settle(node)?;
        self.push_new(node, &[("orders", 20)])?;
        self.push_new(node, &[("orders", 33), ("mail", 50)])?;
        let items = (0..10).map(|at| self.item(&format!("t{at}"), 16)).collect();
        self.push(node, items)?;
        let items = (0..3).map(|_| self.text("orders", 900)).collect();
        self.push(node, items)?;
        self.push_new(node, &[("mail", 1300)])?;
        while node.background()? {}
        Ok(())
    }

    /// Leases, acks, one nack, one dead letter, commit at delivery.
    fn consume(&mut self, node: &mut SimNode) -> Result<(), String> {
        self.pop(node, "orders", "g1", 2)?;
        self.client.extend(node, 60);
        self.client.settle(node)?;
        self.ack(node, &[AckStatus::Completed])?;
        self.ack(node, &[AckStatus::Completed, AckStatus::Failed])?;
        node.disk.set_cold(true);
        self.client.pop(node, "mail", "g1", 1);
        self.client.pop(node, "orders", "g2", 3);
        self.client.settle(node)?;
        node.disk.set_cold(false);
        self.ack(node, &[AckStatus::DeadLetter])?;
        self.client.pop_committed(node, "t1", "g3", 5);
        self.client.pop_committed(node, "orders", "g3", 1);
        self.client.settle(node)
    }

    /// A checkpoint whose rows are taken and written while entries go on.
    fn checkpoint_between(&mut self, node: &mut SimNode) -> Result<(), String> {
        node.begin_checkpoint();
        self.push_new(node, &[("orders", 60), ("t2", 44)])?;
        node.pull_rows(5);
        self.pop(node, "t2", "g1", 4)?;
        self.ack(node, &[AckStatus::Completed])?;
        node.pull_rows(3);
        self.push_new(node, &[("t4", 600)])?;
        node.write_checkpoint()
    }

    /// Files roll, also in the middle of an entry's logs; side files and next files are made now and then.
    fn fill(&mut self, node: &mut SimNode, rounds: usize) -> Result<(), String> {
        for round in 0..rounds {
            let len = usize::try_from(self.rng.below(900)).unwrap_or(0);
            let items = match self.rng.below(5) {
                0 => vec![self.item("orders", len)],
                1 => vec![self.text("mail", len + 600)],
                2 => vec![self.item("orders", len), self.item("mail", len / 2)],
                3 => vec![self.item("t0", 700), self.item("t1", len), self.text("orders", 1200)],
                _ => vec![self.item("t0", len), self.item("t0", 30), self.item("mail", 20)],
            };
            self.client.push(node, items)?;
            if self.rng.below(3) == 0 {
                // A second command in the same entry.
                let item = self.item("t1", 25);
                self.client.push(node, vec![item])?;
            }
            self.client.settle(node)?;
            node.advance_us(7_000);
            if round % 3 == 2 {
                while node.background()? {}
            }
        }
        Ok(())
    }

    /// The same id in one request, in a second request of one round, and long after.
    fn repeats(&mut self, node: &mut SimNode) -> Result<(), String> {
        let item = self.item("orders", 70);
        self.push(node, vec![item.clone(), item.clone()])?;
        self.client.push(node, vec![item])?;
        let item = self.item("mail", 70);
        self.client.push(node, vec![item.clone()])?;
        self.client.push(node, vec![item])?;
        self.client.settle(node)?;
        self.repeat_some(node)
    }

    /// Keys are written, added to, removed and made again, alone and in a checkpoint's way; one expires and is swept.
    fn keys(&mut self, node: &mut SimNode) -> Result<(), String> {
        let steps = [
            vec![keys::put("a", "1"), keys::put("b", "[\"two\"]"), keys::incr("n")],
            vec![keys::brief(), keys::incr("a")],
            vec![keys::remove("b")],
        ];
        for ops in steps {
            self.client.keys(node, ops);
            self.client.settle(node)?;
        }
        node.begin_checkpoint();
        self.client.keys(node, vec![keys::put("b", "null"), keys::remove("a")]);
        self.client.settle(node)?;
        node.advance_us(2_000_000);
        node.round()?;
        let left = |state: &State| state.kv_totals(Tenant::DEFAULT).rows;
        if node.with_state(left) != 2 {
            return Err("an expired key was not removed".to_owned());
        }
        node.write_checkpoint()
    }

    /// A transaction over three logs, one that is refused whole, and a cursor that is put back.
    fn transact(&mut self, node: &mut SimNode) -> Result<(), String> {
        self.client.held.clear();
        self.client.pop(node, "orders", "g5", 2);
        self.client.pop(node, "t1", "g5", 1);
        self.client.settle(node)?;
        self.client.riders = vec![keys::incr("n"), keys::put("rider", "{}"), keys::remove("b")];
        let items = vec![self.item("t6", 50), self.item("mail", 400), self.item("t6", 20)];
        self.client.transact(node, 2, items, false)?;
        self.client.settle(node)?;
        self.pop(node, "t2", "g5", 1)?;
        let mut items = vec![self.item("never", 30), self.item("t6", 30)];
        let known = node.history.repeatable(node.applied());
        if let Some((partition, offset)) = known.first()
            && let Some(part) = node.history.parts.get(partition)
            && let Some(stored) = part.messages.get(usize::try_from(offset.0).unwrap_or(0))
            && let Some(item) = items.last_mut()
        {
            (item.queue, item.partition) = (part.queue.clone(), part.name.clone());
            item.transaction_id.clone_from(&stored.transaction_id);
            self.client.riders = vec![keys::incr("n")];
            self.client.transact(node, 1, items, true)?;
            self.client.settle(node)?;
        }
        if node.with_state(|state| state.queue(Tenant::DEFAULT, "never").is_some()) {
            return Err("a refused transaction left its queue".to_owned());
        }
        self.ack(node, &[AckStatus::Completed])?;
        let first = node.history.parts.iter().find(|(_, part)| part.queue == "orders");
        if let Some(partition) = first.map(|(id, _)| *id) {
            self.client.rewind(node, "orders", "g5", partition);
            self.client.settle(node)?;
        }
        Ok(())
    }

    /// A queue with cursors and dead letters goes and comes back, a group goes and comes back.
    fn delete_and_remake(&mut self, node: &mut SimNode) -> Result<(), String> {
        self.client.delete_group(node, "orders", "g3");
        self.client.settle(node)?;
        self.client.delete_queue(node, "mail");
        self.client.settle(node)?;
        self.push_new(node, &[("mail", 80), ("t5", 10)])?;
        self.client.pop(node, "mail", "g1", 1);
        self.client.pop(node, "orders", "g3", 2);
        self.client.settle(node)?;
        self.ack(node, &[AckStatus::Completed])
    }

    /// Messages that are too old go, under a lease and under a checkpoint, and those that every group has done; then
    /// partitions that nobody uses.
    fn retain(&mut self, node: &mut SimNode) -> Result<(), String> {
        let base =
            OptionChanges::default().retention_enabled(true).dedup_window_seconds(10).lease_time(8);
        let aging = base.clone().retention_seconds(20);
        self.client.configure(node, "aging", aging);
        let settled = base.completed_retention_seconds(20);
        self.client.configure(node, "settled", settled);
        self.client.settle(node)?;
        self.push_aging(node, 4)?;
        self.client.held.clear();
        self.pop(node, "settled", "g1", 9)?;
        let all = [AckStatus::Completed; 9];
        while !self.client.held.is_empty() {
            self.ack(node, &all)?;
        }
        // Never settled: it holds what comes after its first message.
        self.client.pop(node, "settled", "slow", 1);
        self.client.pop(node, "aging", "g1", 1);
        self.client.settle(node)?;
        node.advance_us(15_000_000);
        self.push_aging(node, 3)?;
        node.advance_us(9_000_000);
        self.remove_old(node)?;
        node.begin_checkpoint();
        node.pull_rows(2);
        self.client.held.clear();
        // The first lease is over: the group goes on where the log starts.
        self.client.pop(node, "aging", "g1", 2);
        self.client.pop(node, "settled", "slow", 9);
        self.client.settle(node)?;
        while !self.client.held.is_empty() {
            self.ack(node, &all)?;
        }
        self.remove_old(node)?;
        node.pull_rows(2);
        node.write_checkpoint()?;
        node.advance_us(25_000_000);
        self.remove_old(node)?;
        self.push_aging(node, 1)?;
        node.advance_us(70_000_000);
        self.remove_old(node)?;
        node.advance_us(70_000_000);
        self.remove_old(node)?;
        let left =
            |state: &State| state.queue(Tenant::DEFAULT, "aging").map(Queue::partition_count);
        if node.with_state(left) != Some(0) {
            return Err("partitions that nobody uses were not removed".to_owned());
        }
        self.push_aging(node, 2)
    }

    fn push_aging(&mut self, node: &mut SimNode, rounds: usize) -> Result<(), String> {
        for round in 0..rounds {
            let len = 30 + round * 170;
            let items = vec![self.item("aging", len), self.text("settled", 700)];
            self.push(node, items)?;
            while node.background()? {}
        }
        Ok(())
    }

    /// Retention comes by; what it may not remove must be there.
    fn remove_old(&mut self, node: &mut SimNode) -> Result<(), String> {
        let before = node.applied();
        node.retain()?;
        self.client.retained(node, before)
    }

    /// Failed twice with one retry: dead letter; some leases stay open to the end.
    fn settle_failures(&mut self, node: &mut SimNode) -> Result<(), String> {
        for _ in 0..3 {
            self.pop(node, "t0", "g4", 1)?;
            self.client.held.rotate_right(1);
            self.ack(node, &[AckStatus::Failed])?;
        }
        let patch = OptionChanges::default().lease_time(90);
        self.client.configure(node, "orders", patch);
        self.client.configure(node, "made", OptionChanges::default());
        self.client.settle(node)
    }
}
