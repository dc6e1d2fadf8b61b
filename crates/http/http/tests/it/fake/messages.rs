//! The scripted [`Messages`].

use std::time::Duration;

use queen_api::subjects::Messages;
use queen_api::{
    AckAnswer, AckDone, Acks, Admission, Extended, LeaseExtension, LeaseRelease, Operation,
    Pending, PopAnswer, PopRequest, PushAnswer, PushStatus, Pushes, Renewed, RequestId, Submitted,
    TimerResult, Transaction, TransactionAnswer, Write, Written, async_trait,
};
use queen_record::ids::{Offset, Tenant, Uuid};

use super::{Asked, Called, Fake, ID, Pop, Pushed};

#[async_trait]
impl Messages for Fake {
    async fn admit(&self, _: Tenant, bytes: usize) -> Called<Admission> {
        let is_late = {
            let mut admitted = self.admitted.lock().unwrap();
            admitted.push(bytes);
            admitted.len() > 1
        };
        let refusals = if is_late { &self.late_refusals } else { &self.refusals };
        refusals.lock().unwrap().pop_front().map_or(Ok(Admission::unlimited()), Err)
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

    fn give_back(&self, _: Uuid) {}

    async fn ack(&self, Acks { group, items, .. }: Acks, _: Duration) -> Called<Vec<AckAnswer>> {
        let count = items.len();
        self.acked.lock().unwrap().push((group, items));
        if let Some(scripted) = self.acks.lock().unwrap().pop_front() {
            return scripted;
        }
        Ok(vec![AckAnswer { result: Ok(AckDone::default()) }; count])
    }

    async fn submit<'s>(
        &'s self,
        operations: Vec<Operation<'_>>,
        deadline: Duration,
    ) -> Vec<Submitted<'s>> {
        let mut submitted = Vec::new();
        for Operation { write, pop } in operations {
            let written = match write {
                Some(Write::Ack(acks)) => Some(self.ack(acks, deadline).await.map(Written::Ack)),
                Some(Write::Transaction(request)) => {
                    Some(self.transaction(*request, deadline).await.map(Written::Transaction))
                }
                None => None,
            };
            submitted.push(Submitted {
                write: written.map(|it| Box::pin(async { it }) as Pending<'s, _>),
                pop: pop.map(|request| self.pop(request)),
            });
        }
        submitted
    }

    async fn renew_lease(
        &self,
        LeaseExtension { lease, seconds, .. }: LeaseExtension,
        _: Duration,
    ) -> Called<Renewed> {
        self.extended.lock().unwrap().push((lease, seconds));
        let none = Extended { renewed: 0, expires: None };
        Ok(self.extends.lock().unwrap().pop_front().unwrap_or(none).into())
    }

    async fn release_lease(&self, _: LeaseRelease, _: Duration) -> Called<u32> {
        Ok(0)
    }
}
