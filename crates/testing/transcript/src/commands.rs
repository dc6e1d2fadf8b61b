//! Turns input lines into commands, and their responses into text.

use std::time::Duration;

use queen_api::{
    Ack, AckStatus, Acks, CallError, IdempotencyKey, PopRequest, PopTarget, TransactionStep,
};
use queen_cycle::{
    Command, DeleteQueueCommand, Identity, KvCommand, PopGranted, PreparedTransaction, Pushed,
    Reply, TimerChanges, TransactionOutcome,
};
use queen_model::OpenTransactionId;
use queen_ops::kv::{Expiry, KvAction, KvOp, KvOutcome, KvResult};
use queen_ops::timer::{TimerAction, TimerOp};
use queen_planner::cleanup::Trim;
use queen_planner_ingest::push::{IdsOf, PushPart, PushPartItem, PushVerdict};
use queen_record::frame::Frame;
use queen_record::hash::tx_hash;
use queen_record::ids::{Tenant, Uuid};
use queen_state::State;
use tokio::sync::oneshot::channel;
use tokio::sync::oneshot::error::TryRecvError;

use crate::names::{Names, kind};
use crate::words::{Words, duration, micros};

const TENANT: Tenant = Tenant::DEFAULT;
const LEASE_SECONDS: i32 = 10;

/// Returns the text of a command's response, once that has arrived.
pub(crate) type Caller = Box<dyn FnMut(&mut Names) -> Option<String>>;

/// What a command is made from, besides its words.
pub(crate) struct Sender<'a> {
    pub(crate) state: &'a State,
    pub(crate) names: &'a mut Names,
    /// A number that no other command has.
    pub(crate) number: u64,
}

impl Sender<'_> {
    /// `None` if the verb does not stand for a single command.
    pub(crate) fn command(&mut self, verb: &str, words: &mut Words) -> Option<(Command, Caller)> {
        Some(match verb {
            "push" => {
                let part = self.part(words);
                call(|reply| Command::Push(vec![part], reply), pushed)
            }
            "pop" => self.pop(words),
            "ack" => self.ack(words),
            "timer" => self.timer(words),
            "put" | "get" => key(verb, words),
            "commit" | "open" => self.transaction(verb, words),
            "delete-queue" => {
                let name = (TENANT, words.next());
                call(|reply| Command::DeleteQueue(DeleteQueueCommand(name, reply)), done)
            }
            "erase" => {
                let id = self.names.partition_id(&words.next());
                call(|reply| Command::Erase(vec![id], reply), done)
            }
            "trim" => {
                let partition = self.names.partition_id(&words.next());
                let row = self.state.partition(partition).unwrap();
                let offsets = row.log_start()..row.next_offset();
                let basis = Trim::basis(self.state, partition, &offsets);
                let freed = row.retained_bytes.cast_unsigned();
                let trim = Trim { partition, offsets, basis, freed, ..Trim::default() };
                call(|reply| Command::Trim(vec![trim], reply), done)
            }
            _ => return None,
        })
    }

    fn part(&mut self, words: &mut Words) -> PushPart {
        let (queue, partition) = words.place();
        let (mut items, mut frames) = (Vec::new(), Vec::new());
        for (at, transaction_id) in (0..).zip(words.rest()) {
            self.names.add_message(&transaction_id);
            let id = Uuid::v7(self.number, at, 0);
            Frame::new(id, &transaction_id, b"1").encode(&mut frames).unwrap();
            let end = frames.len().try_into().unwrap();
            items.push(PushPartItem {
                hash: tx_hash(&transaction_id),
                id,
                end,
                own_text: false,
                leader: None,
            });
        }
        let frames = frames.into();
        PushPart {
            tenant: TENANT,
            queue,
            partition,
            items,
            frames,
            packed: None,
            packed_runs: Vec::new(),
            ids: IdsOf::Caller,
            jobs: Vec::new(),
            traits: queen_model::PartitionTraits::default(),
        }
    }

    fn pop(&self, words: &mut Words) -> (Command, Caller) {
        let target = PopTarget::Queue(words.next());
        let wait = words.value("wait").map(|text| duration(&text));
        let mut request =
            PopRequest::new(TENANT, target, words.next(), wait.unwrap_or(Duration::from_mins(1)));
        (request.batch, request.lease_seconds) = (Some(1), Some(LEASE_SECONDS));
        request.wait = wait.is_some();
        request.may_wait = words.flag("may-wait");
        request.follows_write = words.flag("behind-write");
        call(|reply| Command::Pop(self.number, request, reply), popped)
    }

    fn ack(&self, words: &mut Words) -> (Command, Caller) {
        let status = if words.flag("dlq") { AckStatus::DeadLetter } else { AckStatus::Completed };
        let partition = self.names.partition_id(&words.next());
        let (group, message) = (words.next(), words.next());
        let lease = self.names.lease_id(&words.next()).to_string();
        let acks =
            Acks::new(TENANT, group, vec![Ack::new(message, Some(partition), Some(lease), status)]);
        call(
            |reply| Command::Ack(acks, reply),
            |mut results, _| results.remove(0).map_or_else(|error| error, |_| "done".to_owned()),
        )
    }

    fn timer(&mut self, words: &mut Words) -> (Command, Caller) {
        let (queue, partition) = words.place();
        let transaction_id = words.next();
        self.names.add_message(&transaction_id);
        let key = words.value("key").unwrap_or_else(|| transaction_id.clone());
        let action = TimerAction::Set {
            delay_us: micros(&words.value("after").unwrap()),
            partition,
            payload: "1".into(),
            encrypted: false,
            is_raw: false,
            transaction_id,
            producer_sub: None,
        };
        let changes = TimerChanges::new(TENANT, vec![TimerOp { queue, key, action }.into()], None);
        call(|reply| Command::Timers(changes, reply), done)
    }

    fn transaction(&mut self, verb: &str, words: &mut Words) -> (Command, Caller) {
        let mut prepared = PreparedTransaction::new(TENANT, Vec::new());
        if verb == "open" {
            let begin =
                TransactionStep::Begin(String::new(), duration(&words.value("timeout").unwrap()));
            prepared.purpose = (OpenTransactionId(self.number), begin).into();
        } else {
            let key =
                IdempotencyKey::new([1; 16], tx_hash(&words.value("key").unwrap()).0, [2; 16]);
            let bytes_max = if words.flag("no-room") { 0 } else { u64::MAX };
            prepared.identity = Identity::Key { key, bytes_max };
            prepared.parts.push(self.part(words));
        }
        call(|reply| Command::Transaction(Box::new(prepared), reply), committed)
    }
}

fn key(verb: &str, words: &mut Words) -> (Command, Caller) {
    let key = words.next();
    let action = if verb == "get" {
        KvAction::Get { key }
    } else {
        let expires = words
            .value("ttl")
            .map_or(Expiry::Never, |text| Expiry::After(micros(&text) / 1_000_000));
        KvAction::Put {
            key,
            value: "1".into(),
            expires,
            expect: words.flag("if-absent").then_some(0),
        }
    };
    let ops = vec![KvOp { namespace: "n".to_owned(), action, is_required: false }];
    let show = |outcome, _: &mut Names| match outcome {
        KvOutcome::Done(results) => match &results[0] {
            KvResult::Judged { done: Ok(()), .. } => "done".to_owned(),
            KvResult::Judged { done: Err(lost), .. } => format!("not written: {}", lost.code()),
            KvResult::Got(row) => if row.is_some() { "found" } else { "not found" }.to_owned(),
            other => kind(other),
        },
        KvOutcome::Refused(refused) => kind(&refused),
    };
    call(|reply| Command::Kv(KvCommand { tenant: TENANT, ops, request: None, reply }), show)
}

fn call<T: 'static>(
    command: impl FnOnce(Reply<T>) -> Command,
    show: fn(T, &mut Names) -> String,
) -> (Command, Caller) {
    let (reply, mut response) = channel::<Result<T, CallError>>();
    let caller = move |names: &mut Names| match response.try_recv() {
        Ok(Ok(result)) => Some(show(result, names)),
        Ok(Err(error)) => Some(format!("error: {error}")),
        Err(TryRecvError::Closed) => Some("no response".to_owned()),
        Err(TryRecvError::Empty) => None,
    };
    (command(reply), Box::new(caller))
}

fn done<T>(_: T, _: &mut Names) -> String {
    "done".to_owned()
}

fn verdicts(verdicts: &[PushVerdict]) -> String {
    let show = |verdict: &PushVerdict| match verdict {
        PushVerdict::Queued { offset, .. } => format!("offset {offset}"),
        PushVerdict::Duplicate(original) => format!("duplicate of offset {}", original.offset),
        PushVerdict::LeftOut => "left out".to_owned(),
        PushVerdict::Timer(_) | PushVerdict::Elsewhere(..) => "timer".to_owned(),
    };
    verdicts.iter().map(show).collect::<Vec<_>>().join(", ")
}

fn pushed(mut pushed: Pushed, _: &mut Names) -> String {
    pushed.parts.remove(0).map_or_else(|refusal| refusal.to_string(), |part| verdicts(&part))
}

fn popped(granted: PopGranted, names: &mut Names) -> String {
    let PopGranted { lease: Some(lease), claims, .. } = granted else {
        return "nothing".to_owned();
    };
    let lease = names.lease(lease);
    let claim = &claims[0];
    format!(
        "offset {} of {} under {lease}, attempt {}",
        claim.first,
        names.partition(claim.partition),
        claim.attempt
    )
}

fn committed(outcome: TransactionOutcome, _: &mut Names) -> String {
    match outcome {
        TransactionOutcome::Committed { parts, .. } if parts.is_empty() => "done".to_owned(),
        TransactionOutcome::Committed { parts, .. } => verdicts(&parts.concat()),
        TransactionOutcome::RolledBack(rollback) | TransactionOutcome::Duplicate(rollback, _) => {
            format!("rolled back: {}", rollback.code())
        }
        other => kind(&other),
    }
}
