//! The broker's [`Messages`].

use std::pin::pin;
use std::time::Duration;

use queen_api::panic::fatal_future;
use queen_api::subjects::Messages;
use queen_api::{
    AckAnswer, Acks, Admission, CallError, LeaseExtension, LeaseRelease, Operation, PopAnswer,
    PopRequest, PushAnswer, Pushes, Renewed, RequestId, Submitted, Transaction, TransactionAnswer,
    async_trait,
};
use queen_cycle::Command;
use queen_record::ids::{Tenant, Uuid};

use crate::service::{Broker, pops};

#[async_trait]
impl Messages for Broker {
    async fn admit(&self, tenant: Tenant, bytes: usize) -> Result<Admission, CallError> {
        fatal_future(pin!(self.shared.service.admit(tenant, bytes))).await
    }

    async fn push(
        &self,
        tenant: Tenant,
        batch: Pushes<'_>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<Vec<PushAnswer>, CallError> {
        self.shared.service.push(tenant, batch, request, deadline).await
    }

    async fn transaction(
        &self,
        request: Transaction<'_>,
        deadline: Duration,
    ) -> Result<TransactionAnswer, CallError> {
        self.shared.service.transaction(request, deadline).await
    }

    async fn pop(&self, request: PopRequest) -> Result<PopAnswer, CallError> {
        self.pop_guarded(request).await
    }

    fn give_back(&self, lease: Uuid) {
        pops::give_back(&self.shared, lease);
    }

    async fn ack(&self, mut acks: Acks, deadline: Duration) -> Result<Vec<AckAnswer>, CallError> {
        self.prepare_acks(&mut acks).await;
        let results = self.shared.service.call(deadline, |reply| Command::Ack(acks, reply)).await?;
        Ok(results.into_iter().map(|result| AckAnswer { result }).collect())
    }

    async fn submit<'s>(
        &'s self,
        operations: Vec<Operation<'_>>,
        deadline: Duration,
    ) -> Vec<Submitted<'s>> {
        self.submit_together(operations, deadline).await
    }

    async fn renew_lease(
        &self,
        request: LeaseExtension,
        deadline: Duration,
    ) -> Result<Renewed, CallError> {
        self.renew_noted(request, deadline).await
    }

    async fn release_lease(
        &self,
        request: LeaseRelease,
        deadline: Duration,
    ) -> Result<u32, CallError> {
        self.shared.service.call(deadline, |reply| Command::ReleaseLease(request, reply)).await
    }
}
