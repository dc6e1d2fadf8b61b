//! A node over a simulated disk, and short forms of its calls.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use metrics::NoopRecorder;
use queen_broker::api::prelude::*;
use queen_broker::api::{
    Ack, AckAnswer, AckStatus, Acks, CallError, FetchEntry, FetchRequest, FramedGroup, NewMessage,
    PopAnswer, PopRequest, PopTarget, PushAnswer, PushStatus, Pushes, QueueChange, QueueDetail,
    RequestId, Seek, SeekTo, TimerAction, TimerChange, TimerOp,
};
use queen_broker::cipher::EncryptionKey;
use queen_broker::cycle::CycleLimits;
use queen_broker::prepare::MintIds;
use queen_broker::{
    Broker, BrokerOptions, Node, NodeOptions, NodeParts, PageLimits, Readiness, RetentionOptions,
    ScrubPace, SpaceLimits, StartError, StoreScrubPace,
};
use queen_io::{Clock, Disk, ManualClock, SimDisk};
use queen_model::OptionChanges;
use queen_record::frame::Frame;
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};
use queen_record::layout::Shards;
use queen_store::DiskStore;
use tokio::task::JoinHandle;

pub(crate) const T: Tenant = Tenant::DEFAULT;
pub(crate) const DEADLINE: Duration = Duration::from_secs(20);
/// A node alone does not look at it.
pub(crate) const REQUEST: RequestId = RequestId { id: Uuid([0; 16]), asked_before: None };

pub(crate) struct Rig {
    pub(crate) disk: SimDisk,
    pub(crate) clock: Arc<ManualClock>,
    ids: Option<Arc<dyn MintIds>>,
    /// For the next start.
    pub(crate) key: Option<EncryptionKey>,
    shards: Shards,
    /// For the next start.
    pub(crate) retention: Option<RetentionOptions>,
    /// For the next start.
    pub(crate) cycle: CycleLimits,
    /// For the next start.
    pub(crate) pages: PageLimits,
    node: Option<Node>,
}

impl Rig {
    pub(crate) fn new() -> Self {
        Self::with(Arc::new(ManualClock::new(1_800_000_000_000_000)), None)
    }

    pub(crate) fn with(clock: Arc<ManualClock>, ids: Option<Arc<dyn MintIds>>) -> Self {
        let disk = SimDisk::new();
        disk.create_dir(&dir()).unwrap();
        let mut rig = Self::stopped(disk, clock, ids, None);
        rig.restart();
        rig
    }

    /// A node whose queues share their logs.
    pub(crate) fn with_shards(shards: Shards) -> Self {
        let mut rig = Self::new();
        rig.stop();
        rig.disk = SimDisk::new();
        rig.disk.create_dir(&dir()).unwrap();
        rig.shards = shards;
        rig.restart();
        rig
    }

    /// A node that encrypts.
    pub(crate) fn with_key(key: EncryptionKey) -> Self {
        let mut rig = Self::new();
        rig.start_with(Some(key));
        rig
    }

    /// What another rig would be on this disk; not started.
    pub(crate) fn over(disk: SimDisk, like: &Self) -> Self {
        let (clock, ids, key) = (like.clock.clone(), like.ids.clone(), like.key.clone());
        Self { shards: like.shards, ..Self::stopped(disk, clock, ids, key) }
    }

    fn stopped(
        disk: SimDisk,
        clock: Arc<ManualClock>,
        ids: Option<Arc<dyn MintIds>>,
        key: Option<EncryptionKey>,
    ) -> Self {
        let (cycle, pages) = (CycleLimits::default(), PageLimits::default());
        let shards = Shards::None;
        Self { disk, clock, ids, key, shards, retention: None, cycle, pages, node: None }
    }

    /// A node that removes what is too old.
    pub(crate) fn with_retention(appends_max: usize, cycle: CycleLimits) -> Self {
        let mut rig = Self::new();
        let interval = Duration::from_millis(1);
        rig.retention =
            Some(RetentionOptions { interval, partitions_per_s: 1_000_000, appends_max });
        rig.cycle = cycle;
        rig.restart();
        rig
    }

    /// Stops in order and starts again with this key.
    pub(crate) fn start_with(&mut self, key: Option<EncryptionKey>) {
        self.key = key;
        self.restart();
    }

    /// Opens the directory once more.
    pub(crate) fn start_again(&self) -> Result<Node, StartError> {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let store = Box::new(DiskStore::open(disk.clone(), &dir().join("store")).unwrap());
        let clock: Arc<dyn Clock> = self.clock.clone();
        let parts = NodeParts { disk, clock, store, ids: self.ids.clone() };
        let (key, retention) = (self.key.clone(), self.retention);
        let options = NodeOptions {
            encryption_key: key,
            retention,
            cycle: self.cycle,
            pages: self.pages,
            ..options(self.shards)
        };
        Node::start(&options, parts, &NoopRecorder)
    }

    /// Stops in order.
    pub(crate) fn stop(&mut self) {
        if let Some(node) = self.node.take() {
            node.stop().unwrap();
        }
    }

    /// Stops in order and starts again on the same disk.
    pub(crate) fn restart(&mut self) {
        self.stop();
        self.node = Some(self.start_again().unwrap());
    }

    pub(crate) fn api(&self) -> Arc<Broker> {
        self.node.as_ref().unwrap().api()
    }

    pub(crate) fn set_pressure(&self, pressure: queen_broker::api::MemoryPressure) {
        self.node.as_ref().unwrap().memory_pressure_hook()(pressure);
    }

    pub(crate) fn clock_now(&self) -> Micros {
        Micros(self.clock.wall_us())
    }

    pub(crate) fn advance_seconds(&self, seconds: i64) {
        self.clock.advance_us(seconds * 1_000_000);
    }

    /// Pushes ids to one partition; each answer as its status.
    pub(crate) async fn push(&self, queue: &str, partition: &str, ids: &[&str]) -> Vec<PushAnswer> {
        let payloads: Vec<String> = ids.iter().map(|id| format!("{{\"id\":\"{id}\"}}")).collect();
        let items: Vec<_> = ids.iter().copied().zip(payloads.iter().map(|text| &**text)).collect();
        self.push_payloads(queue, partition, &items).await
    }

    /// Pushes ids with their payloads to one partition.
    pub(crate) async fn push_payloads(
        &self,
        queue: &str,
        partition: &str,
        items: &[(impl AsRef<str>, impl AsRef<str>)],
    ) -> Vec<PushAnswer> {
        let items: Vec<NewMessage<'_>> = items
            .iter()
            .map(|(id, payload)| NewMessage {
                payload: payload.as_ref().as_bytes(),
                ..item(queue, partition, Some(id.as_ref()))
            })
            .collect();
        self.try_push(Pushes::Items(&items)).await.unwrap()
    }

    pub(crate) async fn try_push(&self, batch: Pushes<'_>) -> Result<Vec<PushAnswer>, CallError> {
        self.api().push(T, batch, REQUEST, DEADLINE).await
    }

    pub(crate) async fn pop(&self, queue: &str, group: &str, batch: u32) -> PopAnswer {
        self.consume(pop(queue, group, batch)).await
    }

    pub(crate) async fn consume(&self, request: PopRequest) -> PopAnswer {
        self.api().pop(request).await.unwrap()
    }

    /// Starts a pop that waits for a message.
    pub(crate) fn waiting(&self, request: PopRequest) -> JoinHandle<PopAnswer> {
        let (api, request) = (self.api(), PopRequest { wait: true, ..request });
        tokio::spawn(async move { api.pop(request).await.unwrap() })
    }

    /// Waits until the node has taken everything that was sent to it before.
    pub(crate) async fn settle(&self) {
        for _ in 0..4 {
            tokio::task::yield_now().await;
            self.configure("settle", OptionChanges::default()).await;
        }
    }

    /// Acknowledges messages of the first claim of a pop, under its lease.
    pub(crate) async fn ack(
        &self,
        group: &str,
        popped: &PopAnswer,
        items: &[(&str, AckStatus)],
    ) -> Vec<AckAnswer> {
        self.ack_in(group, popped.lease, popped.claims[0].partition_id, items).await
    }

    pub(crate) async fn ack_in(
        &self,
        group: &str,
        lease: Option<Uuid>,
        partition: PartitionId,
        items: &[(&str, AckStatus)],
    ) -> Vec<AckAnswer> {
        let ack = |(id, status): &(&str, AckStatus)| {
            let lease = lease.map(|lease| lease.to_string());
            Ack::new((*id).to_owned(), Some(partition), lease, *status)
                .with_error(Some("boom".to_owned()))
        };
        let items = items.iter().map(ack).collect();
        self.api().ack(Acks::new(T, group.to_owned(), items), DEADLINE).await.unwrap()
    }

    pub(crate) async fn configure(&self, queue: &str, patch: OptionChanges) {
        let change = QueueChange::new(T, queue.to_owned(), patch);
        self.api().configure_queue(change, DEADLINE).await.unwrap();
    }

    pub(crate) async fn delete_queue(&self, queue: &str) -> Result<bool, CallError> {
        self.api().delete_queue(T, queue.to_owned(), DEADLINE).await
    }

    pub(crate) async fn detail(&self, queue: &str) -> QueueDetail {
        self.api().queue(T, queue.to_owned(), 100).await.unwrap().unwrap().0
    }

    /// The error of a start that is refused.
    pub(crate) fn refusal(&self) -> String {
        self.start_again().err().unwrap().to_string()
    }
}

pub(crate) fn dir() -> PathBuf {
    PathBuf::from("/data")
}

pub(crate) fn options(shards: Shards) -> NodeOptions {
    NodeOptions {
        reclaim: queen_reclaim::Options::new(64 << 20),
        dir: dir(),
        encryption_key: None,
        qlog: queen_qlog::Options {
            segment_bytes: 16 * 1024,
            shards,
            ..queen_qlog::Options::new(dir().join("qlog"))
        },
        cycle: CycleLimits::default(),
        retention: None,
        broker: BrokerOptions {
            zstd_level: 1,
            admit_bytes_max: 0,
            admit_hold: Duration::from_secs(1),
            traces_kept_s: 60,
            slow_after: Duration::ZERO,
        },
        pages: PageLimits::default(),
        ephemeral: queen_ephemeral::Limits::default(),
        commands_max: 1000,
        durable_every: Duration::from_millis(5),
        durable_every_bytes: 1 << 20,
        lookup_threads: 1,
        scrub: ScrubPace::default(),
        damage_accepted: Vec::new(),
        readiness: Readiness::default(),
        store_scrub: StoreScrubPace::default(),
        space: SpaceLimits::default(),
        cluster: None,
        skips: Vec::new(),
        storage: queen_broker::StorageOptions::default(),
        security: queen_raft::SecurityOptions::default(),
        link: queen_broker::standby::LinkOptions::default(),
        space_account: None,
        digest_every: Duration::ZERO,
    }
}

pub(crate) fn pop(queue: &str, group: &str, batch: u32) -> PopRequest {
    let target = PopTarget::Queue(queue.to_owned());
    let plain = PopRequest::new(T, target, group.to_owned(), Duration::from_secs(20));
    PopRequest { batch: Some(batch), partitions: Some(1), ..plain }
}

/// A pop of one partition.
pub(crate) fn pinned(queue: &str, partition: &str, group: &str, batch: u32) -> PopRequest {
    let target = PopTarget::Partition { queue: queue.into(), partition: partition.into() };
    PopRequest { target, ..pop(queue, group, batch) }
}

/// A message with the payload `1`.
pub(crate) fn item<'a>(queue: &'a str, partition: &'a str, id: Option<&'a str>) -> NewMessage<'a> {
    let (producer_sub, trace_id) = (None, None);
    NewMessage {
        queue,
        partition,
        transaction_id: id,
        payload: b"1",
        producer_sub,
        trace_id,
        ..NewMessage::default()
    }
}

/// Messages for the queue `q`, framed and compressed as a client does it.
pub(crate) fn framed(
    partition: &str,
    messages: &[(Uuid, &str)],
    data: &str,
    encrypted: bool,
) -> FramedGroup {
    let mut frames = Vec::new();
    for &(id, transaction_id) in messages {
        let mut frame = Frame::new(id, transaction_id, data.as_bytes());
        frame.encrypted = encrypted;
        frame.encode(&mut frames).unwrap();
    }
    let packed = zstd::bulk::compress(&frames, 1).unwrap().into();
    FramedGroup { queue: "q".into(), partition: partition.into(), frames: frames.into(), packed }
}

/// Sets a timer of the queue `q`. Its key is also its transactionId.
pub(crate) fn timer(key: &str, delay_us: i64, payload: &str) -> TimerChange {
    let action = TimerAction::Set {
        delay_us,
        partition: "p".to_owned(),
        payload: Bytes::copy_from_slice(payload.as_bytes()),
        encrypted: false,
        is_raw: false,
        transaction_id: key.to_owned(),
        producer_sub: None,
    };
    TimerOp { queue: "q".to_owned(), key: key.to_owned(), action }.into()
}

/// Moves the group `g` of the queue `q`.
pub(crate) fn seek(partition: Option<&str>, to: SeekTo) -> Seek {
    let partition = partition.map(str::to_owned);
    Seek { tenant: T, group: "g".into(), queue: "q".into(), partition, to }
}

pub(crate) fn entry(queue: &str, partition: &str, offset: u64) -> FetchEntry {
    FetchEntry { queue: queue.into(), partition: partition.into(), offset, bytes_max: u64::MAX }
}

/// A fetch that does not wait.
pub(crate) fn fetch(entries: Vec<FetchEntry>) -> FetchRequest {
    FetchRequest {
        tenant: T,
        entries,
        bytes_max: u64::MAX,
        wait: Duration::ZERO,
        bytes_min: 1,
        keeps_offsets: false,
    }
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// The transactionIds of an answer.
pub(crate) fn ids(answer: &PopAnswer) -> Vec<String> {
    let messages = answer.claims.iter().flat_map(|claim| &claim.messages);
    messages.map(|message| text(&message.transaction_id)).collect()
}

/// The statuses of a push as (queued?, offset).
pub(crate) fn statuses(answers: &[PushAnswer]) -> Vec<(bool, u64)> {
    answers
        .iter()
        .map(|answer| match &answer.status {
            PushStatus::Queued(offset) => (true, offset.0),
            PushStatus::Duplicate(offset) => (false, offset.0),
            other => panic!("{other:?}"),
        })
        .collect()
}
