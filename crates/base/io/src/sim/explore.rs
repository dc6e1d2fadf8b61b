//! All power cuts of a run: behind every call, under every choice.
//!
//! The journal is walked once; between two calls the durable part is shared by all images, so an image costs
//! what its unsynced changes cost.

use std::collections::{HashSet, VecDeque};

use super::pending::{Choice, Op, Pending};
use super::random::Random;
use super::{NameChange, Node, SimDisk};

/// One power cut and the disk it leaves.
pub struct Image {
    /// Number of calls before the cut.
    pub call: u64,
    /// What it kept.
    pub choice: Choice,
    /// What is left. Independent of every other image.
    pub disk: SimDisk,
    /// Of `disk`. Equal images behind different calls are all given: a later one owes more.
    pub fingerprint: u128,
}

/// Walks over the power cuts of the calls that a disk had made when this was made. Needs the disk's journal.
///
/// Images that are equal behind one call are given once.
pub struct Explorer {
    journal: Vec<Op>,
    pending: Pending,
    next_node: Node,
    call: usize,
    seeds: Random,
    choices: VecDeque<Choice>,
    seen: HashSet<u128>,
    done: bool,
    share: (u64, u64),
    only_names: bool,
}

impl Explorer {
    /// Starts before the first call.
    pub fn new(disk: &SimDisk, seed: u64) -> Self {
        let inner = disk.lock();
        let mut explorer = Self {
            journal: inner.journal.clone().unwrap_or_default(),
            pending: Pending::new(inner.base.clone()),
            next_node: inner.next_node,
            call: 0,
            seeds: Random::new(seed),
            choices: VecDeque::new(),
            seen: HashSet::new(),
            done: false,
            share: (0, 1),
            only_names: false,
        };
        explorer.draw();
        explorer
    }

    /// Leaves out all calls but those whose number leaves the remainder `at` when divided by `of`: so several threads share
    /// a walk, and none builds what another one does.
    #[must_use]
    pub fn share(mut self, (at, of): (u64, u64)) -> Self {
        self.share = (at, of);
        if !self.is_ours() {
            self.choices.clear();
        }
        self
    }

    /// Leaves out all calls but renames, removals and syncs of a directory, and the power cuts that
    /// keep only a part of the unsynced data.
    #[must_use]
    pub fn only_names(mut self) -> Self {
        self.only_names = true;
        self.choices.clear();
        self
    }

    fn is_ours(&self) -> bool {
        let last = self.call.checked_sub(1).and_then(|at| self.journal.get(at));
        let is_name = matches!(
            last,
            Some(
                Op::Name(NameChange::Rename { .. } | NameChange::Unlink { .. })
                    | Op::SyncDir { .. }
            )
        );
        self.call as u64 % self.share.1 == self.share.0 && (is_name || !self.only_names)
    }

    fn draw(&mut self) {
        self.seen.clear();
        // Drawn for every call, so that an image does not depend on who shares the walk.
        let seed = self.seeds.next();
        self.choices.clear();
        if self.is_ours() {
            self.choices = self.pending.choices(seed).into();
        }
        if self.only_names {
            use Choice::{Items, ItemsRandom, Scattered, Torn};
            self.choices
                .retain(|it| !matches!(it, Items(_) | ItemsRandom(_) | Scattered(_) | Torn(_)));
        }
    }

    fn step(&mut self) -> bool {
        let Some(op) = self.journal.get(self.call) else { return false };
        self.pending.step(op);
        self.call += 1;
        self.draw();
        true
    }
}

impl Iterator for Explorer {
    type Item = Image;

    fn next(&mut self) -> Option<Image> {
        while !self.done {
            let Some(choice) = self.choices.pop_front() else {
                self.done = !self.step();
                continue;
            };
            let tree = self.pending.image(&choice);
            let fingerprint = tree.fingerprint();
            if self.seen.insert(fingerprint) {
                let disk = SimDisk::from_tree(tree, self.next_node);
                return Some(Image { call: self.call as u64, choice, disk, fingerprint });
            }
        }
        None
    }
}
