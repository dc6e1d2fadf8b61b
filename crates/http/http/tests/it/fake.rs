//! A broker that answers what a test scripted and records what it was asked.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use queen_api::{
    Ack, AckAnswer, AckDone, Acks, Admission, Api, Backup, BatchSettled, BulkReplayRequest,
    BulkReplayed, CallError, ClusterStats, Compared, Configured, CycleAnswer, CycleCommit,
    CycleDone, DeadLetterRequest, DemotionToken, Extended, FramedGroup, GroupAck, GroupDeleted,
    Health, KvOp, KvOutcome, KvResult, LeaseExtension, LetterRef, LetterSelect, LinkChange,
    LinkError, LinkStatus, Members, MembersChange, MembersError, MemoryPressure, Place, PopAnswer,
    PopRequest, PositionSet, PushAnswer, PushStatus, Pushes, QueryCycle, QueueChange, QuietClaim,
    QuietClaimed, Registered, Registration, Replay, ReplayRequest, ReplayTo, RequestId, Seek,
    StoredMessage, StuckPartitions, TimerChange, TimerResult, Trace, Transaction,
    TransactionAnswer, WriteHold,
};
use queen_model::{QueueOptions, RetryPolicy};
use queen_record::ids::{Micros, Offset, Tenant, Uuid};
use tokio::sync::{mpsc, oneshot};

use crate::fake_ephemeral::FakeEphemeral;
use crate::fake_reads::FakeReads;
use crate::fake_switches::FakeSwitches;

/// The message id of every push that is not scripted.
pub(crate) const ID: Uuid = Uuid([
    1, 0xa0, 0xfc, 0xd5, 0x2c, 0xdf, 0x70, 0, 0xa9, 0xbb, 0x2f, 0x83, 0x2d, 0xf9, 0x6c, 0x36,
]);
pub(crate) const ID_TEXT: &str = "01a0fcd5-2cdf-7000-a9bb-2f832df96c36";
/// The time of scripted results.
pub(crate) const AT: Micros = Micros(1_790_932_443_512_887);
pub(crate) const AT_TEXT: &str = "2026-10-02T09:14:03.512887Z";

pub(crate) type Called<T> = Result<T, CallError>;

/// A message with [`ID`] that was pushed [`AT`] by nobody.
pub(crate) fn message(
    offset: u64,
    transaction_id: &'static str,
    data: impl Into<Bytes>,
) -> StoredMessage {
    StoredMessage {
        offset: Offset(offset),
        id: ID,
        transaction_id: transaction_id.into(),
        trace_id: None,
        producer_sub: None,
        data: data.into(),
        created: AT,
        ..StoredMessage::default()
    }
}

/// What a pop does.
pub(crate) enum Pop {
    Answer(Result<PopAnswer, CallError>),
    /// Parks until it is released or dropped; the sender is dropped with the call.
    Park {
        started: oneshot::Sender<()>,
        release: oneshot::Receiver<()>,
        gone: oneshot::Sender<()>,
    },
    Panic,
}

/// One pushed item as it came.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pushed {
    pub(crate) queue: String,
    pub(crate) partition: String,
    pub(crate) transaction_id: Option<String>,
    pub(crate) payload: Vec<u8>,
    pub(crate) tenant: Tenant,
    pub(crate) producer_sub: Option<String>,
}

/// One transaction as it came.
pub(crate) struct Asked {
    pub(crate) acks: Vec<GroupAck>,
    pub(crate) traced: Vec<Option<Uuid>>,
    pub(crate) producers: Vec<Option<String>>,
    pub(crate) positions: Vec<PositionSet>,
}

#[derive(Default)]
pub(crate) struct Fake {
    pub(crate) traces: Mutex<Vec<Trace>>,
    pub(crate) registrations: Mutex<Vec<Registration>>,
    pub(crate) registered: Mutex<VecDeque<Registered>>,
    pub(crate) cycles: Mutex<Vec<QueryCycle>>,
    pub(crate) cycle_ends: Mutex<VecDeque<CycleAnswer>>,
    /// Of a mebibyte each; without one, another backup is running.
    pub(crate) backups: Mutex<VecDeque<mpsc::Receiver<Result<Bytes, String>>>>,
    /// Bytes of the writes that asked for room, and what some of them are told.
    pub(crate) admitted: Mutex<Vec<usize>>,
    /// For room that is asked for when some was granted already.
    pub(crate) late_refusals: Mutex<VecDeque<CallError>>,
    pub(crate) refusals: Mutex<VecDeque<CallError>>,
    pub(crate) replays: Mutex<Vec<(LetterRef, ReplayTo)>>,
    pub(crate) replayed: Mutex<VecDeque<Replay>>,
    pub(crate) purges: Mutex<Vec<LetterSelect>>,
    pub(crate) resubscribed: Mutex<Vec<(String, Micros)>>,
    pub(crate) seeks: Mutex<Vec<Seek>>,
    /// What the calls that count say.
    pub(crate) count: Mutex<u64>,
    pub(crate) framed: Mutex<Vec<FramedGroup>>,
    /// Who pushed framed groups, with a push or in a transaction.
    pub(crate) framed_by: Mutex<Vec<Option<String>>>,
    pub(crate) transactions: Mutex<Vec<Asked>>,
    pub(crate) ends: Mutex<VecDeque<Result<TransactionAnswer, CallError>>>,
    pub(crate) pushed: Mutex<Vec<Pushed>>,
    pub(crate) pushes: Mutex<VecDeque<Result<Vec<PushAnswer>, CallError>>>,
    pub(crate) pops: Mutex<VecDeque<Pop>>,
    pub(crate) popped: Mutex<Vec<PopRequest>>,
    pub(crate) acks: Mutex<VecDeque<Result<Vec<AckAnswer>, CallError>>>,
    pub(crate) acked: Mutex<Vec<(String, Vec<Ack>)>>,
    pub(crate) extends: Mutex<VecDeque<Extended>>,
    pub(crate) extended: Mutex<Vec<(String, i64)>>,
    pub(crate) keys: Mutex<Vec<Vec<KvOp>>>,
    /// The calls that pushes and calls about keys came with.
    pub(crate) requests: Mutex<Vec<RequestId>>,
    /// Who leads once a call about keys has ended.
    pub(crate) place_after_call: Mutex<Option<Place>>,
    pub(crate) key_ends: Mutex<VecDeque<Result<KvOutcome, CallError>>>,
    pub(crate) configured: Mutex<Vec<QueueChange>>,
    /// The options of the queue that was configured last.
    pub(crate) options: Mutex<QueueOptions>,
    pub(crate) deleted: Mutex<Vec<String>>,
    pub(crate) groups: Mutex<Vec<(String, Option<String>, bool)>>,
    pub(crate) reads: FakeReads,
    pub(crate) ephemeral: FakeEphemeral,
    pub(crate) switches: FakeSwitches,
    /// A member of a cluster when there is one; and where calls are served then.
    pub(crate) members: Mutex<Option<Members>>,
    pub(crate) place: Mutex<Option<Place>>,
    /// Whether the read barrier fails although the node takes itself for the leader.
    pub(crate) is_unconfirmed: Mutex<bool>,
    pub(crate) places_asked: AtomicUsize,
    pub(crate) changes: Mutex<Vec<(MembersChange, Duration)>>,
    pub(crate) timers: Mutex<Vec<Vec<TimerChange>>>,
    pub(crate) timer_ends: Mutex<VecDeque<Result<Vec<TimerResult>, CallError>>>,
    pub(crate) compared: Mutex<Option<Result<Compared, MembersError>>>,
    pub(crate) changed: Mutex<VecDeque<Result<(), MembersError>>>,
    pub(crate) is_stopped: Mutex<bool>,
}

/// Implements methods that ignore their arguments and always return the same value.
macro_rules! unscripted {
    ($([$($async:ident)?] $name:ident($($argument:ty),*) -> $result:ty = $value:expr;)*) => {$(
        $($async)? fn $name(&self, $(_: $argument),*) -> $result {
            $value
        }
    )*};
}
pub(crate) use unscripted;

impl Api for Fake {
    unscripted! {
        [async] retry_in(queen_api::Selection, String, Duration) -> Called<Option<queen_api::Retried>> = Ok(None);
        [async] assign_history_id(Duration) -> Called<Uuid> = Ok(Uuid([1; 16]));
        [async] record_foreign_backups(queen_api::ForeignBackups, Duration) -> Called<()> = Ok(());
        [async] record_backup(Duration) -> Called<()> = Ok(());
        [async] usage() -> Called<queen_api::usage::Usage> = Ok(queen_api::usage::Usage::default());
        [] suspended_expiry() -> Vec<(Tenant, String)> = Vec::new();
        [async] cancel(queen_api::CancelRequest, Duration) -> Called<Option<queen_api::Cancelled>> =
            Ok(Some(queen_api::Cancelled::default()));
        [async] purge(queen_api::PurgeRequest, Duration) -> Called<Option<queen_api::Purged>> =
            Ok(Some(queen_api::Purged::default()));
        [] erasure(Tenant, Uuid) -> Option<queen_api::ErasureStatus> = None;
        [async] begin_import(queen_api::ImportStart, Duration) -> Called<queen_api::Imported> =
            Ok(queen_api::Imported::At(String::new()));
        [async] set_quota(Tenant, queen_model::Quota, Duration) -> Called<()> = Ok(());
        [] quota(Tenant) -> queen_api::QuotaUse = queen_api::QuotaUse::default();
        [async] forward_kafka(Vec<u8>, Duration) -> Called<Vec<u8>> = Err(CallError::NoLeader);
    }

    async fn erase(
        &self,
        queen_api::PurgeRequest { selection: it, .. }: queen_api::PurgeRequest,
        _: Duration,
    ) -> Result<queen_api::ErasureStatus, CallError> {
        let erasure = queen_model::Erasure::new(
            (it.tenant, it.queue, it.partitions),
            queen_model::Removed::default(),
            Micros(1),
        );
        Ok(queen_api::ErasureStatus::new(None, erasure, Vec::new()))
    }

    async fn import(
        &self,
        batch: queen_api::ImportBatch,
        _: Duration,
    ) -> Result<queen_api::Imported, CallError> {
        Ok(queen_api::Imported::At(batch.positions.1))
    }

    async fn resume_expiry(
        &self,
        _: Tenant,
        queue: Option<String>,
        _: Duration,
    ) -> Result<Vec<String>, CallError> {
        Ok(queue.into_iter().collect())
    }

    async fn place(&self, _: Duration) -> Place {
        self.places_asked.fetch_add(1, Ordering::Relaxed);
        self.place.lock().unwrap().clone().unwrap_or(Place::Here)
    }

    async fn may_read(&self, _: Duration) -> bool {
        !*self.is_unconfirmed.lock().unwrap()
            && matches!(&*self.place.lock().unwrap(), None | Some(Place::Here))
    }

    async fn admit(&self, _: Tenant, bytes: usize) -> Called<Admission> {
        let is_late = {
            let mut admitted = self.admitted.lock().unwrap();
            admitted.push(bytes);
            admitted.len() > 1
        };
        let refusals = if is_late { &self.late_refusals } else { &self.refusals };
        refusals.lock().unwrap().pop_front().map_or(Ok(Admission::unlimited()), Err)
    }

    async fn backup(&self) -> Called<Backup> {
        let pieces = self.backups.lock().unwrap().pop_front().ok_or(CallError::BackupRunning)?;
        let bytes = 1 << 20;
        Ok(Backup { index: 7, bytes, pieces })
    }

    async fn push(
        &self,
        tenant: Tenant,
        batch: Pushes<'_>,
        request: RequestId,
        _: Duration,
    ) -> Called<Vec<PushAnswer>> {
        self.requests.lock().unwrap().push(request);
        let items = match batch {
            Pushes::Items(items) => items,
            Pushes::Framed(groups, sub) => {
                self.framed_by.lock().unwrap().push(sub.map(str::to_owned));
                self.framed.lock().unwrap().extend_from_slice(groups);
                let queued = PushAnswer { message_id: ID, status: PushStatus::Queued(Offset(0)) };
                let scripted = self.pushes.lock().unwrap().pop_front();
                return scripted.unwrap_or_else(|| Ok(vec![queued; groups.len()]));
            }
        };
        self.pushed.lock().unwrap().extend(items.iter().map(|item| Pushed {
            queue: item.queue.to_owned(),
            partition: item.partition.to_owned(),
            transaction_id: item.transaction_id.map(str::to_owned),
            payload: item.payload.to_vec(),
            tenant,
            producer_sub: item.producer_sub.map(str::to_owned),
        }));
        if let Some(scripted) = self.pushes.lock().unwrap().pop_front() {
            return scripted;
        }
        let answer = |at| PushAnswer { message_id: ID, status: PushStatus::Queued(Offset(at)) };
        Ok((0..items.len() as u64).map(answer).collect())
    }

    async fn transaction(
        &self,
        transaction: Transaction<'_>,
        _: Duration,
    ) -> Called<TransactionAnswer> {
        let (items, count) = match transaction.pushes {
            Pushes::Items(items) => (items, items.len()),
            // Each group of these tests holds one message.
            Pushes::Framed(groups, sub) => {
                self.framed_by.lock().unwrap().push(sub.map(str::to_owned));
                (&[][..], groups.len())
            }
        };
        let queued = |at| PushAnswer { message_id: ID, status: PushStatus::Queued(Offset(at)) };
        let pushes = (0..count as u64).map(queued);
        let committed = TransactionAnswer::Committed {
            acks: vec![AckDone::default(); transaction.acks.len()],
            pushes: pushes.collect(),
            kv: Vec::new(),
            timers: vec![TimerResult::Absent; transaction.timers.len()],
        };
        let traced = items.iter().map(|item| item.trace_id).collect();
        let producers = items.iter().map(|item| item.producer_sub.map(str::to_owned)).collect();
        self.transactions.lock().unwrap().push(Asked {
            acks: transaction.acks,
            traced,
            producers,
            positions: transaction.positions,
        });
        self.ends.lock().unwrap().pop_front().unwrap_or(Ok(committed))
    }

    async fn pop(&self, request: PopRequest) -> Called<PopAnswer> {
        self.popped.lock().unwrap().push(request);
        let scripted = self.pops.lock().unwrap().pop_front();
        match scripted {
            None => Ok(PopAnswer::default()),
            Some(Pop::Answer(answer)) => answer,
            Some(Pop::Panic) => panic!("as the test wants"),
            Some(Pop::Park { started, release, gone }) => {
                started.send(()).ok();
                release.await.ok();
                drop(gone);
                Ok(PopAnswer::default())
            }
        }
    }

    async fn ack(&self, Acks { group, items, .. }: Acks, _: Duration) -> Called<Vec<AckAnswer>> {
        let count = items.len();
        self.acked.lock().unwrap().push((group, items));
        if let Some(scripted) = self.acks.lock().unwrap().pop_front() {
            return scripted;
        }
        Ok(vec![AckAnswer { result: Ok(AckDone::default()) }; count])
    }

    async fn kv(
        &self,
        _: Tenant,
        ops: Vec<KvOp>,
        request: RequestId,
        _: Duration,
    ) -> Called<KvOutcome> {
        let none = vec![KvResult::Got(None); ops.len()];
        self.keys.lock().unwrap().push(ops);
        self.requests.lock().unwrap().push(request);
        if let Some(place) = self.place_after_call.lock().unwrap().take() {
            *self.place.lock().unwrap() = Some(place);
        }
        self.key_ends.lock().unwrap().pop_front().unwrap_or(Ok(KvOutcome::Done(none)))
    }

    async fn change_timers(
        &self,
        _: Tenant,
        ops: Vec<TimerChange>,
        _: RequestId,
        _: Duration,
    ) -> Called<Vec<TimerResult>> {
        let none = vec![TimerResult::Absent; ops.len()];
        self.timers.lock().unwrap().push(ops);
        self.timer_ends.lock().unwrap().pop_front().unwrap_or(Ok(none))
    }

    async fn register(
        &self,
        _: Tenant,
        registration: Registration,
        _: Duration,
    ) -> Called<Registered> {
        self.registrations.lock().unwrap().push(registration);
        Ok(self.registered.lock().unwrap().pop_front().unwrap_or(Registered::Fresh(ID)))
    }

    unscripted! {
        [async] push_batches(Tenant, Pushes<'_>, queen_api::BatchAction, Duration) -> Called<Vec<queen_api::BatchAnswer>> = Ok(Vec::new());
        [async] export(queen_api::ExportRequest) -> Called<Option<queen_api::ExportPage>> = Ok(None);
        [async] unread_by_queue(Tenant) -> Called<std::collections::BTreeMap<String, u64>> = Ok(std::collections::BTreeMap::new());
        [] excluded_partitions(Tenant, &str, &[&str]) -> Vec<bool> = Vec::new();
        [] kv_expiry(Tenant, &str, &str, u64) -> Option<Micros> = None;
    }

    async fn commit_cycle(
        &self,
        CycleCommit { cycle, pushes, .. }: CycleCommit<'_>,
        _: Duration,
    ) -> Called<CycleAnswer> {
        let Pushes::Items(items) = pushes else { panic!("a cycle pushes items") };
        let queued = |at| PushAnswer { message_id: ID, status: PushStatus::Queued(Offset(at)) };
        let count = u64::try_from(items.len()).unwrap();
        let settled = cycle.settle.as_ref().map(|_| BatchSettled { count: 3, released: true });
        let done = CycleDone { queue: "in".to_owned(), settled };
        self.cycles.lock().unwrap().push(cycle);
        let committed = CycleAnswer::Committed { done, pushes: (0..count).map(queued).collect() };
        Ok(self.cycle_ends.lock().unwrap().pop_front().unwrap_or(committed))
    }

    async fn trace(&self, trace: Trace, _: RequestId, _: Duration) -> Called<()> {
        self.traces.lock().unwrap().push(trace);
        Ok(())
    }

    async fn renew_lease(
        &self,
        LeaseExtension { lease, seconds, .. }: LeaseExtension,
        _: Duration,
    ) -> Called<queen_api::Renewed> {
        self.extended.lock().unwrap().push((lease, seconds));
        let none = Extended { renewed: 0, expires: None };
        Ok(self.extends.lock().unwrap().pop_front().unwrap_or(none).into())
    }

    async fn configure_queue(&self, request: QueueChange, _: Duration) -> Called<Configured> {
        let mut options = self.options.lock().unwrap();
        *options = request.changes.apply(&options, request.replace)?;
        self.configured.lock().unwrap().push(request);
        Ok(Configured { queue_id: ID, options: options.clone() })
    }

    fn retry_policy(&self, _: Tenant, _: &str) -> Option<RetryPolicy> {
        let options = self.options.lock().unwrap();
        Some(RetryPolicy::new(&options, 0))
    }

    async fn delete_queue(&self, _: Tenant, queue: String, _: Duration) -> Called<bool> {
        let existed = queue != "missing";
        self.deleted.lock().unwrap().push(queue);
        Ok(existed)
    }

    async fn delete_group(
        &self,
        _: Tenant,
        group: String,
        queue: Option<String>,
        metadata: bool,
        _: Duration,
    ) -> Called<GroupDeleted> {
        let queues = queue.clone().into_iter().collect();
        self.groups.lock().unwrap().push((group, queue, metadata));
        Ok(GroupDeleted { partitions: 2, metadata, queues })
    }

    async fn replay_letter(
        &self,
        ReplayRequest { letter, to, .. }: ReplayRequest,
        _: Duration,
    ) -> Called<Option<Replay>> {
        self.replays.lock().unwrap().push((letter, to));
        Ok(self.replayed.lock().unwrap().pop_front())
    }

    async fn delete_letters(&self, _: Tenant, select: LetterSelect, _: Duration) -> Called<u64> {
        self.purges.lock().unwrap().push(select);
        Ok(*self.count.lock().unwrap())
    }

    async fn resubscribe(
        &self,
        _: Tenant,
        group: String,
        time: Micros,
        _: Duration,
    ) -> Called<u64> {
        self.resubscribed.lock().unwrap().push((group, time));
        Ok(*self.count.lock().unwrap())
    }

    async fn seek(&self, seek: Seek, _: Duration) -> Called<Option<u64>> {
        self.seeks.lock().unwrap().push(seek);
        let count = *self.count.lock().unwrap();
        Ok((count > 0).then_some(count))
    }

    fn members(&self) -> Option<Members> {
        self.members.lock().unwrap().clone()
    }

    async fn compare_members(&self, _: Duration) -> Result<Compared, MembersError> {
        self.compared
            .lock()
            .unwrap()
            .take()
            .unwrap_or_else(|| Err(MembersError { code: "unsupported", text: "alone".to_owned() }))
    }

    async fn change_members(
        &self,
        change: MembersChange,
        limit: Duration,
    ) -> Result<(), MembersError> {
        self.changes.lock().unwrap().push((change, limit));
        self.changed.lock().unwrap().pop_front().unwrap_or(Ok(()))
    }

    fn health(&self) -> Health {
        let is_stopped = *self.is_stopped.lock().unwrap();
        Health {
            role: if is_stopped { "stopped" } else { "leader" },
            term: 1,
            serving: !is_stopped,
            applied: 7,
            quorum_ack: Some(Duration::from_millis(12)),
            catalogue: 6,
            committed: 8,
            is_clustered: true,
            has_leader: true,
            lag: Duration::from_millis(34),
            refused: None,
            skipped: Vec::new(),
            storage_ready: !is_stopped,
            reason: is_stopped.then(|| "No space left on device".to_owned()),
            damage: None,
        }
    }

    // No test scripts the following calls. They answer as an empty single node does.
    unscripted! {
        [] cut_off() -> Option<String> = None;
        [] leader_address() -> Option<String> = None;
        [] cursor_status(&queen_api::CursorName) -> Option<queen_api::CursorStatus> = None;
        [] held_partitions(&queen_api::StopQuery) -> Vec<queen_api::HeldGroup> = Vec::new();
        [] pauses(&queen_api::StopQuery) -> Vec<queen_api::Pause> = Vec::new();
        [async] pause(queen_api::PauseChange, Duration) -> Called<Option<queen_api::PauseChanged>> = Ok(None);
        [async] set_limits(queen_api::LimitScope, Option<queen_model::DeliveryLimits>, Duration) -> Called<queen_api::LimitsChanged> =
            Ok(queen_api::LimitsChanged::default());
        [async] patch_limits(queen_api::LimitScope, queen_model::LimitsPatch, Duration) -> Called<queen_api::LimitsPatched> =
            Ok(queen_api::LimitsPatched::default());
        [async] declare_group(queen_api::GroupDeclaration, Duration) -> Called<Option<bool>> = Ok(None);
        [] tenants_with_quota() -> Vec<Tenant> = Vec::new();
        [async] set_filter(queen_api::FilterChange, Duration) -> Called<bool> = Ok(false);
        [] group_filter(Tenant, &str, &str) -> Option<std::sync::Arc<queen_api::Filter>> = None;
        [async] unread(Tenant, String) -> Called<Option<u64>> = Ok(None);
        [] limits(&queen_api::LimitScope) -> Option<queen_model::DeliveryLimits> = None;
        [] stored_limits(Tenant, Option<&str>) -> queen_api::Limited<Vec<queen_api::StoredLimits>> = queen_api::Limited::whole(Vec::new());
        [async] demand(Tenant, String, String) -> Called<Option<queen_api::Demand>> = Ok(None);
        [async] demands() -> Called<Vec<queen_api::GroupDemand>> = Ok(Vec::new());
        [async] unblock(queen_api::Unblock, Duration) -> Called<queen_api::Unblocked> = Ok(Err(queen_api::NotUnblocked::Missing));
        [async] delete_records(Tenant, String, Vec<(String, Option<u64>)>, Duration) -> Called<Vec<Option<u64>>> = Ok(Vec::new());
        [] consumed_end(Tenant, &str, &str) -> u64 = 0;
        [async] release_lease(queen_api::LeaseRelease, Duration) -> Called<u32> = Ok(0);
        [] stuck_partitions(Option<Tenant>, usize) -> StuckPartitions = StuckPartitions::default();
        [async] replay_dead_letters(BulkReplayRequest, Duration) -> Called<BulkReplayed> =
            Ok(BulkReplayed { matched: 0, replayed: 0, remaining: 0, before: Micros(0), refusal: None });
        [async] delete_dead_letters(DeadLetterRequest, Duration) -> Called<u64> = Ok(0);
        [async] claim_quiet(QuietClaim, Duration) -> Called<Option<QuietClaimed>> = Ok(None);
        [] memory_pressure() -> MemoryPressure = MemoryPressure::None;
        [] member_reports() -> Vec<queen_api::MemberReport> = Vec::new();
        [] cluster_stats() -> Option<ClusterStats> = None;
        [] link_status() -> LinkStatus = LinkStatus::default();
        [async] promote_cluster(Option<DemotionToken>, Duration) -> Result<(), LinkError> =
            Err(LinkError::new("unsupported", "alone"));
        [async] demote_cluster(Duration) -> Result<DemotionToken, LinkError> =
            Err(LinkError::new("no_standby", "alone"));
        [async] change_link(LinkChange, Duration) -> Result<(), LinkError> =
            Err(LinkError::new("unsupported", "alone"));
        [] write_hold(Duration) -> WriteHold = WriteHold::Refuse;
        [] was_demoted_within(Duration) -> bool = false;
        [async] transfer_leadership(u64, Duration) -> Result<(), MembersError> =
            Err(MembersError { code: "unsupported", text: "alone".to_owned() });
    }

    fn leader_probed(&self, _: &str, _: Duration, _: Result<(), String>) {}

    fn give_back(&self, _: Uuid) {}

    async fn leader_link_status(&self, _: Duration) -> Result<LinkStatus, LinkError> {
        Ok(self.link_status())
    }
}
