//! A member without threads and without the others: it plans, and applies what it is given.

use std::sync::Arc;

use queen_broker::LeaderClock;
use queen_broker::api::{CallError, NewMessage, Pushes};
use queen_broker::cipher::{Sealing, Vault};
use queen_broker::cycle::{Command, Cycle, CycleLimits, Pushed};
use queen_broker::lookup::{Lookup, Reader};
use queen_broker::prepare::{ClockIds, prepare};
use queen_broker::recover::{self, Kind};
use queen_io::{Disk, ManualClock, SimDisk};
use queen_model::Entry;
use queen_planner_ingest::draft::Stamp;
use queen_planner_ingest::filter::DuplicateFilter;
use queen_record::ids::Micros;
use queen_state::State;
use queen_store::DiskStore;
use tokio::sync::oneshot::{Receiver, channel};

use crate::support::{T, dir};

pub(crate) const SECOND: i64 = 1_000_000;

/// The state and the logs of a new node on a simulated disk.
pub(crate) fn open_empty(qlog: &queen_qlog::Options) -> recover::Opened {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new());
    disk.create_dir(&dir()).unwrap();
    let mut store = DiskStore::open(disk.clone(), &dir().join("store")).unwrap();
    recover::open(&disk, &dir(), qlog, &mut store, recover::Recovery::new(Kind::Local)).unwrap()
}

pub(crate) fn push_command(
    items: &[NewMessage<'_>],
) -> (Command, Receiver<Result<Pushed, CallError>>) {
    let clock = Arc::new(LeaderClock::new(Arc::new(ManualClock::new(5 * SECOND))));
    let ids = ClockIds::new(clock, Micros(0));
    let parts = prepare(T, Pushes::Items(items), &ids, 0, Sealing::PLAIN).unwrap().parts;
    let (reply, answer) = channel();
    (Command::Push(parts, reply), answer)
}

pub(crate) struct Member {
    pub(crate) state: State,
    pub(crate) cycle: Cycle,
    reader: Reader,
}

impl Member {
    pub(crate) fn new() -> Self {
        Self::with_vault(Vault::without_key())
    }

    pub(crate) fn with_vault(vault: Vault) -> Self {
        let opened = open_empty(&queen_qlog::Options::new(dir().join("qlog")));
        let cycle = Cycle::new(&opened.state, DuplicateFilter::default(), CycleLimits::default());
        let reader = Reader::new(opened.qlog, Arc::new(vault));
        let mut member = Self { state: opened.state, reader, cycle };
        // The first entry raises the cluster version.
        member.cycle.others_read(queen_model::KINDS_VERSION);
        let entry = member.plan(1, Command::Progress).0.unwrap();
        member.apply(&entry, true);
        member
    }

    /// The entry that comes of a command, and what the log is asked first.
    pub(crate) fn plan(&mut self, seconds: i64, input: Command) -> (Option<Entry>, Vec<Lookup>) {
        let now = Micros(seconds * SECOND);
        self.cycle.clock(now);
        let stamp = Stamp { now, entropy: &mut || 7 };
        let planned = self.cycle.plan(&self.state, &self.reader, stamp, [input].into_iter());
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
