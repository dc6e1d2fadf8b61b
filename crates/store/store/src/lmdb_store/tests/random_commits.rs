//! The verifier accepts whatever LMDB writes: random checkpoints on the real library, verified after every commit.

use std::sync::atomic::{AtomicU64, Ordering};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const TABLES: [Keyspace; 3] = [Keyspace::Groups, Keyspace::Cursors, Keyspace::Queues];
const CHECKPOINTS_PER_FILE: usize = 100;

struct Workload {
    rng: StdRng,
    model: Model,
}

impl Workload {
    fn checkpoint(&mut self, is_first: bool) -> Vec<Change> {
        let bytes: usize = self.model.values().map(Vec::len).sum();
        let changes = match self.rng.random_range(0..60) {
            // Large files are short-lived, because verifying them is most of the test's time.
            0..50 if bytes > 1 << 20 => self.bulk_delete(),
            0..50 if is_first => self.bulk_load(),
            0 => self.bulk_load(),
            1..3 => self.bulk_delete(),
            3..12 => self.resize(),
            _ => self.few(),
        };
        for Change { keyspace, key, value } in changes.clone() {
            match value {
                Some(value) => self.model.insert((keyspace, key), value),
                None => self.model.remove(&(keyspace, key)),
            };
        }
        changes
    }

    fn put(&mut self, (keyspace, key): (Keyspace, Vec<u8>), len: usize) -> Change {
        Change { keyspace, key, value: Some(vec![self.rng.random(); len]) }
    }

    fn key(&mut self) -> (Keyspace, Vec<u8>) {
        let mut key = format!("{:05}", self.rng.random_range(0..5000)).into_bytes();
        if self.rng.random_ratio(1, 10) {
            key.resize(self.rng.random_range(5..=511), b'k');
        }
        (TABLES[self.rng.random_range(0..TABLES.len())], key)
    }

    /// Lengths within a page, near the limit of a page's node, and over several pages.
    fn len(&mut self) -> usize {
        let most = [100, 100, 2500, 9000, 70_000][self.rng.random_range(0..5)];
        self.rng.random_range(0..most)
    }

    fn few(&mut self) -> Vec<Change> {
        let rows = (0..self.rng.random_range(1..4)).map(|_| {
            let (key, len) = (self.key(), self.rng.random_range(0..100));
            self.put(key, len)
        });
        rows.collect()
    }

    fn bulk_load(&mut self) -> Vec<Change> {
        let len = if self.rng.random() { self.len() } else { self.rng.random_range(0..70_000) };
        let count = (self.rng.random_range(1..32 << 20) / (len + 1)).min(2000);
        let keys: BTreeSet<_> = (0..=count).map(|_| self.key()).collect();
        keys.into_iter().map(|key| self.put(key, len)).collect()
    }

    fn bulk_delete(&mut self) -> Vec<Change> {
        let percent = [50, 90, 100, 100][self.rng.random_range(0..4)];
        let keys = self.model.keys().filter(|_| self.rng.random_ratio(percent, 100));
        keys.cloned().map(|(keyspace, key)| Change { keyspace, key, value: None }).collect()
    }

    fn resize(&mut self) -> Vec<Change> {
        let step = self.rng.random_range(1..=self.model.len() / 8 + 1);
        let keys: Vec<_> = self.model.keys().step_by(step).take(20).cloned().collect();
        let rows = keys.into_iter().map(|key| {
            let len = self.len();
            self.put(key, len)
        });
        rows.collect()
    }
}

/// Fills one new file, and returns its number of commits.
fn run(seed: u64) -> u64 {
    let (place, commits) = (Place::new(), Arc::new(AtomicU64::new(0)));
    let counted = Arc::clone(&commits);
    let mut store = place.open();
    store.on_commit = Some(Box::new(move |path| {
        let commit = counted.fetch_add(1, Ordering::Relaxed);
        let found =
            image::verify(path, &RealDisk.open(path, OpenMode::Read)?, &mut |_, _, _| Ok(()));
        let found = found.unwrap_or_else(|error| panic!("seed {seed}, commit {commit}: {error}"));
        assert!(found.repair.is_none(), "seed {seed}, commit {commit}");
        Ok(())
    }));
    let mut workload = Workload { rng: StdRng::seed_from_u64(seed), model: Model::new() };
    store.tuning.merge_writes = workload.rng.random_range(1..8);
    match workload.rng.random_range(0..4) {
        0 => {}
        1 => store.tuning.pages_at_once = 0,
        _ => (store.tuning.pages_at_once, store.tuning.dense_bytes) = (u64::MAX, u64::MAX),
    }
    for number in 0..CHECKPOINTS_PER_FILE {
        store.write(&mut workload.checkpoint(number == 0).into_iter()).unwrap();
        while store.merge().unwrap().more && workload.rng.random_ratio(9, 10) {}
    }
    assert!(load(&mut store).unwrap().0 == workload.model, "seed {seed}");
    commits.load(Ordering::Relaxed)
}

#[test]
fn the_verifier_accepts_every_commit() {
    // In seed 34, a row of the free list shrinks across a page boundary.
    let is_slow = std::env::var_os("QUEEN_TEST_SLOW").is_some();
    let (least, mut seed) = if is_slow { (100_000, 0) } else { (600, 32) };
    let mut commits = 0;
    while commits < least {
        commits += run(seed);
        seed += 1;
    }
    println!("{commits} commits, up to seed {seed}");
}

#[test]
fn a_value_that_shrinks_within_a_commit_keeps_its_pages() {
    let place = Place::new();
    let row = |len| Change { keyspace: Keyspace::Groups, key: vec![1], value: Some(vec![7; len]) };
    for len in [5000, 1] {
        place.open().write(&mut [row(60_000), row(len)].into_iter()).unwrap();
        assert!(verify(&place.bytes()).unwrap().into_values().eq([vec![7; len]]));
    }
}
