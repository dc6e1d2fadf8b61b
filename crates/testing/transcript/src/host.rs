//! What the product's `Service` needs of a node: a way to its core, IDs and its data.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use metrics::{Counter, Gauge};
use parking_lot::{Mutex, RwLock};
use queen_api::admission::AdmissionSeries;
use queen_api::{CallError, Place};
use queen_clock::LeaderClock;
use queen_cycle::Command;
use queen_io::ManualClock;
use queen_lookup::Reader;
use queen_qlog::Damage;
use queen_record::ids::{Micros, Uuid};
use queen_service::{Data, Growth, NoResponse, Service, Settings};
use queen_state::State;
use queen_views::{PageLimits, Storage, Views};
use tokio::sync::oneshot;

use crate::names::START;

/// The bits of a UUID that order those of one millisecond.
const SEQUENCE_BITS: u32 = 12;

/// A single node that always leads, and always has room.
pub(crate) struct Host {
    pub(crate) data: Arc<Data>,
    clock: Arc<ManualClock>,
    inbox: Mutex<Vec<Command>>,
    /// The millisecond and the sequence number of the latest ID.
    last_id: Mutex<u64>,
    last_number: AtomicU64,
}

impl Host {
    pub(crate) fn new(state: Arc<RwLock<State>>, reader: Reader) -> Arc<Self> {
        let clock = Arc::new(ManualClock::new(START.0));
        let leader_clock = Arc::new(LeaderClock::new(clock.clone()));
        let views = Views::new(
            state.clone(),
            reader.clone(),
            leader_clock.clone(),
            Box::new(NoCheckpoint),
            PageLimits::default(),
        );
        let on_damage = |damage| NoCheckpoint.report_damage(damage);
        let data = Arc::new(Data::new(state, reader, leader_clock, Arc::new(views), on_damage));
        Arc::new(Self {
            data,
            clock,
            inbox: Mutex::default(),
            last_id: Mutex::default(),
            last_number: AtomicU64::new(0),
        })
    }

    pub(crate) fn service(self: &Arc<Self>) -> Service<Self> {
        let settings = Settings {
            reads_in_place: true,
            idempotency_bytes_max: 1 << 30,
            // No checkpoint is written, so no ack may wait for one.
            checkpoint_letter_bytes: 1 << 30,
            ..Settings::default()
        };
        let series = AdmissionSeries {
            admitted: Gauge::noop(),
            waiting: Gauge::noop(),
            refused: Counter::noop(),
        };
        Service::new(self.clone(), self.data.clone(), settings, &series)
    }

    /// A number above all earlier ones.
    pub(crate) fn next_number(&self) -> u64 {
        self.last_number.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Sets the time that reads see.
    pub(crate) fn set_time(&self, now: Micros) {
        self.clock.set_us(now.0);
    }

    /// The commands that were submitted since the last call.
    pub(crate) fn take_commands(&self) -> Vec<Command> {
        std::mem::take(&mut self.inbox.lock())
    }
}

impl queen_service::Node for Host {
    fn submit<T: Send>(
        &self,
        command: Command,
        response: oneshot::Receiver<Result<T, CallError>>,
        _: Duration,
    ) -> impl Future<Output = Result<T, CallError>> + Send {
        self.submit_own(command);
        async { response.await.unwrap_or(Err(CallError::LeadLost)) }
    }

    fn submit_own(&self, command: Command) {
        self.inbox.lock().push(command);
    }

    fn leader(&self) -> Place {
        Place::Here
    }

    async fn find_leader(&self, _: Duration) -> Place {
        Place::Here
    }

    async fn read_barrier(&self, _: Duration) -> Result<(), CallError> {
        Ok(())
    }

    async fn ask_leader(&self, _: Bytes) -> Result<Bytes, NoResponse> {
        unreachable!("this node is the leader")
    }

    fn check_room(&self, _: Growth) -> Result<(), CallError> {
        Ok(())
    }

    fn mint_ids(&self, count: usize) -> Vec<Uuid> {
        let millis = self.data.clock.now().0.cast_unsigned() / 1000;
        let mut last = self.last_id.lock();
        let mint = |_| {
            *last = (*last + 1).max(millis << SEQUENCE_BITS);
            let sequence = u16::try_from(*last % (1 << SEQUENCE_BITS)).unwrap();
            Uuid::v7(*last >> SEQUENCE_BITS, sequence, *last)
        };
        (0..count).map(mint).collect()
    }
}

/// Dead letters stay in memory, because nothing writes a checkpoint.
struct NoCheckpoint;

impl Storage for NoCheckpoint {
    fn letter_rows(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, CallError> {
        Ok(vec![None; keys.len()])
    }

    fn report_damage(&self, damage: Damage) -> CallError {
        panic!("a read has met damage: {damage}")
    }
}
