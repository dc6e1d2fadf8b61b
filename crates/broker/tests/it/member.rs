//! A member without threads and without the others: it plans, and applies what it is given.

use std::sync::Arc;

use queen_broker::cipher::Vault;
use queen_broker::cycle::{Command, Cycle, CycleLimits};
use queen_broker::lookup::{Lookup, Reader};
use queen_broker::recover::{self, Kind};
use queen_io::{Disk, SimDisk};
use queen_model::Entry;
use queen_planner::draft::Stamp;
use queen_planner::filter::DuplicateFilter;
use queen_record::ids::Micros;
use queen_state::State;
use queen_store::DiskStore;

use crate::support::dir;

pub(crate) const SECOND: i64 = 1_000_000;

pub(crate) struct Member {
    pub(crate) state: State,
    pub(crate) cycle: Cycle,
    reader: Reader,
}

impl Member {
    pub(crate) fn new() -> Self {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new());
        disk.create_dir(&dir()).unwrap();
        let qlog = queen_qlog::Options::new(dir().join("qlog"));
        let mut store = DiskStore::open(disk.clone(), &dir().join("store")).unwrap();
        let opened = recover::open(&disk, &dir(), &qlog, &mut store, Kind::Local).unwrap();
        let cycle = Cycle::new(&opened.state, DuplicateFilter::default(), CycleLimits::default());
        let reader = Reader::new(opened.qlog, Arc::new(Vault::without_key()));
        Self { state: opened.state, reader, cycle }
    }

    /// The entry that comes of a command, and what the log is asked first.
    pub(crate) fn plan(&mut self, seconds: i64, input: Command) -> (Option<Entry>, Vec<Lookup>) {
        let now = Micros(seconds * SECOND);
        self.cycle.clock(now);
        let stamp = Stamp { now, entropy: &mut || 7 };
        let planned =
            self.cycle.plan_commands(&self.state, &self.reader, stamp, [input].into_iter());
        (planned.entry.map(|(entry, _)| entry), planned.lookups)
    }

    pub(crate) fn apply(&mut self, entry: &Entry, is_own: bool) {
        let index = self.state.applied().next();
        self.state.apply(index, 1, entry).unwrap();
        if is_own {
            self.cycle.applied(&self.state, index, entry);
        } else {
            self.cycle.followed(&self.state, index, entry);
        }
        self.cycle.release();
    }
}
