//! Enqueues and transactions. Semicolons separate the clauses of one request.

use queen_api::{
    Ack, AckStatus, Acks, CallError, GroupAck, IdempotencyKey, JobNote, KvAction, KvOp, NewMessage,
    NoteKind, Pushes, Transaction, TransactionAnswer,
};
use queen_cycle::Command;
use queen_ops::job::RESULTS_NAMESPACE;
use queen_ops::kv::Expiry;
use queen_record::hash::tx_hash;
use queen_record::ids::Uuid;

use super::labels::{Delivery, payload_of};
use super::producer::{Job, JobOptions, Membership};
use super::{Client, DEADLINE, Response, TENANT, done, group_of};
use crate::words::Words;

const RESULT_TTL_S: i64 = 3600;

#[derive(Default)]
pub(super) struct Request {
    jobs: Vec<Job>,
    /// The parts that calls on batches list. They follow the other jobs.
    parts: Vec<Job>,
    /// The batch of the latest `batch` clause.
    batch: Option<Uuid>,
    /// The queue, the partition and the ID of each plain message.
    pushes: Vec<(String, String, String)>,
    pub(super) acks: Vec<GroupAck>,
    results: Vec<KvOp>,
    note: Option<Box<JobNote>>,
    key: Option<IdempotencyKey>,
    /// Whether the acks are sent without a transaction.
    pub(super) is_plain_ack: bool,
}

impl Client {
    pub(super) async fn request(&self, line: &str) -> Response {
        let mut request = Request::default();
        for clause in line.split("; ") {
            let mut words = Words::new(clause);
            self.add_clause(&mut request, &mut words).await?;
            words.finish();
        }
        if line.split("; ").all(|clause| clause.starts_with("enqueue ")) {
            self.enqueue(&request.jobs).await
        } else {
            self.send(request).await
        }
    }

    async fn add_clause(&self, request: &mut Request, words: &mut Words) -> Result<(), CallError> {
        match &*words.next() {
            "enqueue" => {
                let batch = words.value("part-of").map(|it| self.labels.borrow().batches[&it]);
                let membership = batch.map_or(Membership::None, |batch| Membership::Part {
                    batch,
                    is_from_part: true,
                });
                request.jobs.extend(self.place_all(words, membership).await?);
            }
            "batch" => self.add_batch(request, words).await?,
            "parts" => {
                let membership =
                    Membership::Part { batch: request.batch.unwrap(), is_from_part: false };
                request.parts.extend(self.place_all(words, membership).await?);
            }
            "write" => {
                let (queue, partition) = words.place();
                request.pushes.push((queue, partition, words.next()));
            }
            "complete" => self.add_acks(request, words, AckStatus::Completed),
            "fail" => self.add_acks(request, words, AckStatus::Failed),
            "retry" => self.add_acks(request, words, AckStatus::Retry),
            "dlq" => self.add_acks(request, words, AckStatus::DeadLetter),
            "checkpoint" => request.note = Some(self.note(words, NoteKind::Checkpoint)),
            "progress" => request.note = Some(self.note(words, NoteKind::Progress)),
            "once" => {
                request.key = Some(IdempotencyKey::new([1; 16], tx_hash(&words.next()).0, [2; 16]));
            }
            verb => panic!("unknown command {verb:?}"),
        }
        Ok(())
    }

    async fn place_all(
        &self,
        words: &mut Words,
        membership: Membership,
    ) -> Result<Vec<Job>, CallError> {
        let options = JobOptions::new(words, "bill");
        let mut jobs = Vec::new();
        for label in words.labels() {
            jobs.push(self.place(label, &options, membership).await?);
        }
        Ok(jobs)
    }

    async fn add_batch(&self, request: &mut Request, words: &mut Words) -> Result<(), CallError> {
        let continued = words.value("continues").map(|it| self.labels.borrow().handle(&it));
        let membership = Membership::Finishes {
            seals: words.flag("seal"),
            deadline_us: words.micros("deadline"),
            continues: continued.map(|handle| handle.message_id),
        };
        let options = JobOptions::new(words, "done");
        let label = words.next();
        let id = options.batch_id(&label);
        self.labels.borrow_mut().batches.insert(label.clone(), id);
        request.batch = Some(id);
        request.jobs.push(self.place(label, &options, membership).await?);
        Ok(())
    }

    fn add_acks(&self, request: &mut Request, words: &mut Words, status: AckStatus) {
        request.is_plain_ack |= words.flag("as-ack");
        let group = group_of(words);
        let error = words.value("error");
        let delay_ms = words.micros("delay").map(|us| u32::try_from(us / 1000).unwrap());
        let lacks_handler = words.flag("unknown-kind");
        let delays_key = words.flag("delay-key");
        let result = words.value("result");
        let ttl_s = words.micros("ttl").map_or(RESULT_TTL_S, |us| us / 1_000_000);
        for label in words.labels() {
            let job = self.labels.borrow().delivery(&group, &label);
            let mut ack = job.ack(status);
            ack.item.error.clone_from(&error);
            ack.item.delay_ms = delay_ms;
            ack.item.lacks_handler = lacks_handler;
            ack.item.delays_key = delays_key;
            request.acks.push(ack);
            request.results.extend(result.as_deref().map(|value| job.result(value, ttl_s)));
        }
    }

    fn note(&self, words: &mut Words, kind: NoteKind) -> Box<JobNote> {
        let job = self.labels.borrow().delivery(&group_of(words), &words.next());
        let value = words.next().into();
        Box::new(JobNote { place: job.place, lease: job.lease, kind, value, is_encrypted: false })
    }

    async fn enqueue(&self, jobs: &[Job]) -> Response {
        let messages: Vec<_> = jobs.iter().map(Job::message).collect();
        let answers = self.service.enqueue(TENANT, &messages, self.request_id(), DEADLINE).await?;
        Ok(self.show_results(jobs, &answers))
    }

    pub(super) async fn send(&self, request: Request) -> Response {
        if request.is_plain_ack {
            return self.send_acks(request.acks).await;
        }
        let jobs: Vec<_> = request.jobs.into_iter().chain(request.parts).collect();
        let plain = request.pushes.iter().map(|(queue, partition, id)| NewMessage {
            queue,
            partition,
            transaction_id: Some(id),
            payload: b"1",
            ..NewMessage::default()
        });
        let messages: Vec<_> = jobs.iter().map(Job::message).chain(plain).collect();
        let transaction = Transaction {
            acks: request.acks,
            kv: request.results,
            job: request.note,
            idempotency_key: request.key,
            ..Transaction::new(TENANT, Pushes::Items(&messages), self.request_id())
        };
        Ok(match self.service.transaction(transaction, DEADLINE).await? {
            TransactionAnswer::Committed { .. } if jobs.is_empty() => done(),
            TransactionAnswer::Committed { pushes, .. } => self.show_results(&jobs, &pushes),
            TransactionAnswer::RolledBack(rollback) if rollback.code() == "bad_request" => {
                vec![rollback.error]
            }
            TransactionAnswer::RolledBack(rollback) => {
                vec![format!("rolled back: {}", rollback.code())]
            }
            TransactionAnswer::KeyRefused(_) => unreachable!("no key has a condition"),
        })
    }

    async fn send_acks(&self, acks: Vec<GroupAck>) -> Response {
        let group = acks[0].group.clone();
        let acks = Acks::new(TENANT, group, acks.into_iter().map(|ack| ack.item).collect());
        let results = self.service.call(DEADLINE, |reply| Command::Ack(acks, reply)).await?;
        let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
        Ok(if errors.is_empty() { done() } else { errors })
    }
}

impl Delivery {
    pub(super) fn ack(&self, status: AckStatus) -> GroupAck {
        let lease = Some(self.lease.to_string());
        let ack = Ack::new(self.id.clone(), Some(self.partition), lease, status);
        GroupAck::new(self.place.group.clone(), ack)
    }

    /// The write with which a library stores a result.
    fn result(&self, value: &str, ttl_s: i64) -> KvOp {
        let action = KvAction::Put {
            key: format!("{}/{}", self.place.group, self.message_id),
            value: [b"{\"value\":", &*payload_of(value), b"}"].concat().into(),
            expires: Expiry::After(ttl_s),
            expect: None,
        };
        KvOp { namespace: RESULTS_NAMESPACE.to_owned(), action, is_required: false }
    }
}
