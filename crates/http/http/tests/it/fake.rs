//! A broker that answers what a test scripted and records what it was asked.

mod backups;
mod browse;
mod cluster;
mod dead_letters;
mod groups;
mod messages;
mod queues;
mod state;

use std::collections::VecDeque;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use bytes::Bytes;
use queen_api::{
    Ack, AckAnswer, Api, CallError, Compared, CycleAnswer, Extended, FramedGroup, GroupAck, KvOp,
    KvOutcome, LetterRef, LetterSelect, Members, MembersChange, MembersError, Place, PopAnswer,
    PopRequest, PositionSet, PushAnswer, QueryCycle, QueueChange, Registered, Registration, Replay,
    ReplayTo, RequestId, Seek, StoredMessage, TimerChange, TimerResult, Trace, TransactionAnswer,
};
use queen_model::QueueOptions;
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

impl Fake {
    /// The subjects that no test scripts are those of an empty node.
    pub(crate) fn api(self: &Arc<Self>) -> Api {
        static EMPTY: LazyLock<queen_broker::Node> =
            LazyLock::new(queen_broker::fixtures::empty_node);
        Api {
            messages: self.clone(),
            browse: self.clone(),
            queues: self.clone(),
            groups: self.clone(),
            dead_letters: self.clone(),
            state: self.clone(),
            cluster: self.clone(),
            backups: self.clone(),
            ephemeral: self.clone(),
            switches: self.clone(),
            ..Api::of(EMPTY.api())
        }
    }
}
