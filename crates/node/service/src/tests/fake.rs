//! A node with an empty state, and a core that only deduplicates pushes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use metrics::{Counter, Gauge};
use parking_lot::{Mutex, RwLock};
use queen_api::admission::AdmissionSeries;
use queen_api::{CallError, Imported, KvOutcome, Place};
use queen_cipher::Vault;
use queen_clock::LeaderClock;
use queen_cycle::{Command, PartAnswer, Pushed};
use queen_io::{ManualClock, SimDisk};
use queen_lookup::Reader;
use queen_model::{DlqInsert, KINDS_VERSION};
use queen_planner_ingest::overlay::Original;
use queen_planner_ingest::push::{PushPart, PushPartItem, PushVerdict};
use queen_qlog::{Damage, DurablePoint, Qlog};
use queen_record::ids::{Micros, Offset, TxHash, Uuid};
use queen_state::State;
use queen_views::{PageLimits, Storage, Views};
use tokio::sync::oneshot;

use crate::{Data, Growth, NoResponse, Node, Service, Settings};

/// The first IDs of every fake node.
pub(crate) fn ids(count: usize) -> Vec<Uuid> {
    (1..=count as u64).map(|n| Uuid::v7(5000, 0, n)).collect()
}

/// What happens to the next push.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// A follower cannot reach its leader.
    Unsent,
    /// The node loses the lead before it has stored the push, or after.
    LostBefore,
    LostAfter,
    /// The same, and its disk is full from then on.
    LostAfterAndFull,
}

pub(super) struct Fake {
    leader: Option<Service<Self>>,
    core: Mutex<Core>,
}

struct Core {
    place: Place,
    faults: VecDeque<Fault>,
    is_full: bool,
    minted: usize,
    commands: usize,
    letters: Vec<DlqInsert>,
    partitions: BTreeMap<String, Vec<(TxHash, Original)>>,
}

impl Fake {
    pub(super) fn single() -> (Arc<Self>, Service<Self>) {
        Self::start(Place::Here, None)
    }

    /// A member that has applied no entry.
    pub(super) fn follower_of(leader: Service<Self>) -> (Arc<Self>, Service<Self>) {
        Self::start(Place::At("leader".to_owned()), Some(leader))
    }

    fn start(place: Place, leader: Option<Service<Self>>) -> (Arc<Self>, Service<Self>) {
        let settings =
            Settings { is_member: leader.is_some(), reads_in_place: true, ..Settings::default() };
        let (faults, is_full, minted, commands, letters, partitions) = Default::default();
        let core =
            Mutex::new(Core { place, faults, is_full, minted, commands, letters, partitions });
        let node = Arc::new(Self { leader, core });
        let (admitted, waiting, refused) = (Gauge::noop(), Gauge::noop(), Counter::noop());
        let series = AdmissionSeries { admitted, waiting, refused };
        (node.clone(), Service::new(node, empty_data(), settings, &series))
    }

    pub(super) fn fail(&self, faults: impl IntoIterator<Item = Fault>) {
        self.core.lock().faults.extend(faults);
    }

    pub(super) fn set_leader(&self, place: Place) {
        self.core.lock().place = place;
    }

    pub(super) fn commands(&self) -> usize {
        self.core.lock().commands
    }

    pub(super) fn imported_letters(&self) -> Vec<DlqInsert> {
        self.core.lock().letters.clone()
    }

    pub(super) fn messages(&self) -> usize {
        self.core.lock().partitions.values().map(Vec::len).sum()
    }
}

impl Core {
    fn produce(&mut self, parts: &[PushPart]) -> Result<Pushed, CallError> {
        let (fault, mut produced) = (self.faults.pop_front(), Pushed::default());
        if fault != Some(Fault::LostBefore) {
            produced.parts = parts.iter().map(|part| PartAnswer::Ok(self.store(part))).collect();
        }
        self.is_full |= fault == Some(Fault::LostAfterAndFull);
        fault.map_or(Ok(produced), |_| Err(CallError::LeadLost))
    }

    fn store(&mut self, part: &PushPart) -> Vec<PushVerdict> {
        let stored = self.partitions.entry(part.partition.clone()).or_default();
        let store = |&PushPartItem { hash, id, .. }: &PushPartItem| {
            if let Some((_, original)) = stored.iter().find(|(known, _)| *known == hash) {
                return PushVerdict::Duplicate(*original);
            }
            let offset = Offset(stored.len() as u64);
            stored.push((hash, Original { offset, created: Micros(1), id }));
            PushVerdict::Queued { offset, id }
        };
        part.items.iter().map(store).collect()
    }
}

impl Node for Fake {
    fn submit<T: Send>(
        &self,
        command: Command,
        response: oneshot::Receiver<Result<T, CallError>>,
        _: Duration,
    ) -> impl Future<Output = Result<T, CallError>> + Send {
        self.submit_own(command);
        async { response.await.unwrap() }
    }

    fn submit_own(&self, command: Command) {
        let core = &mut *self.core.lock();
        core.commands += 1;
        match command {
            Command::Push(parts, reply) => reply.send(core.produce(&parts)).unwrap(),
            Command::Kv(keys) => keys.reply.send(Ok(KvOutcome::Done(Vec::new()))).unwrap(),
            Command::Import(step, reply) => {
                core.letters.extend(step.letters.into_iter().map(|(letter, ..)| letter));
                reply.send(Ok(Imported::NotBegun)).unwrap();
            }
            _ => panic!("the fake core does not know this command"),
        }
    }

    fn leader(&self) -> Place {
        self.core.lock().place.clone()
    }

    async fn find_leader(&self, _: Duration) -> Place {
        self.leader()
    }

    async fn read_barrier(&self, _: Duration) -> Result<(), CallError> {
        if self.leader() == Place::Nowhere { Err(CallError::NoLeader) } else { Ok(()) }
    }

    async fn ask_leader(&self, request: Bytes) -> Result<Bytes, NoResponse> {
        let is_unsent = self.core.lock().faults.pop_front() == Some(Fault::Unsent);
        match &self.leader {
            Some(leader) if !is_unsent => {
                Ok(Service::serve_relayed(Some(leader), request).await.into())
            }
            _ => Err(NoResponse::Unsent("no connection".to_owned())),
        }
    }

    fn check_room(&self, _: Growth) -> Result<(), CallError> {
        if self.core.lock().is_full { Err(CallError::StorageFull) } else { Ok(()) }
    }

    fn mint_ids(&self, count: usize) -> Vec<Uuid> {
        let minted = &mut self.core.lock().minted;
        *minted += count;
        ids(*minted).split_off(*minted - count)
    }
}

struct NoStore;

impl Storage for NoStore {
    fn letter_rows(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, CallError> {
        Ok(vec![None; keys.len()])
    }

    fn report_damage(&self, damage: Damage) -> CallError {
        panic!("{damage}")
    }
}

fn empty_data() -> Arc<Data> {
    let options = queen_qlog::Options { fsync_threads: 0, ..queen_qlog::Options::new("/qlog") };
    let (qlog, recovery) =
        Qlog::open(Arc::new(SimDisk::new()), options, &DurablePoint::default()).unwrap();
    recovery.for_each(&mut |_| Ok(())).unwrap();
    let state = Arc::new(RwLock::new(State::reading(KINDS_VERSION)));
    let reader = Reader::new(qlog, Vault::without_key().into());
    let clock = Arc::new(LeaderClock::new(Arc::new(ManualClock::new(0))));
    let (store, pages) = (Box::new(NoStore), PageLimits::default());
    let views = Views::new(state.clone(), reader.clone(), clock.clone(), store, pages);
    Arc::new(Data::new(state, reader, clock, views.into(), |it| NoStore.report_damage(it)))
}
