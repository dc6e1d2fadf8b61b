//! Pushes, pops, acks, transactions and leases.

use std::time::Duration;

use async_trait::async_trait;
use queen_record::ids::{Tenant, Uuid};

use crate::{
    AckAnswer, Acks, Admission, CallError, LeaseExtension, LeaseRelease, Operation, PopAnswer,
    PopRequest, PushAnswer, Pushes, Renewed, RequestId, Submitted, Transaction, TransactionAnswer,
};

/// Pushes, pops, acks, transactions and leases.
#[async_trait]
pub trait Messages: Send + Sync {
    /// Takes room for a write of about this many bytes, before its body is read; kept until it is answered.
    ///
    /// # Errors
    /// [`CallError::Overloaded`] when there was none for the whole hold.
    async fn admit(&self, tenant: Tenant, bytes: usize) -> Result<Admission, CallError>;

    /// Stores messages; one answer per item in input order.
    async fn push(
        &self,
        tenant: Tenant,
        batch: Pushes<'_>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<Vec<PushAnswer>, CallError>;

    /// Does all of a transaction or nothing.
    async fn transaction(
        &self,
        request: Transaction<'_>,
        deadline: Duration,
    ) -> Result<TransactionAnswer, CallError>;

    /// Takes messages.
    async fn pop(&self, request: PopRequest) -> Result<PopAnswer, CallError>;

    /// Ends a lease from a pop or a stream claim whose response was not delivered. The delivery does not count as an attempt.
    /// It returns at once, and does nothing if the lease has ended or this node no longer leads.
    fn give_back(&self, lease: Uuid);

    /// Settles messages; one result per item in input order. If the request is sent again after a leader change, it gets the
    /// results of its first attempt.
    async fn ack(&self, request: Acks, deadline: Duration) -> Result<Vec<AckAnswer>, CallError>;

    /// Hands several operations to the core thread in one step, so that they share an entry and a
    /// sync. Returns the outcomes of each, in order, as soon as all have been handed in.
    ///
    /// The core thread gets them in their order. One that has to wait, such as a transaction whose
    /// links are read, is handed in later, with those behind it. Once a write is refused with
    /// [`CallError::Overloaded`], all later ones are too, so that none overtakes its repetition.
    /// `deadline` applies to each write.
    async fn submit<'s>(
        &'s self,
        operations: Vec<Operation<'_>>,
        deadline: Duration,
    ) -> Vec<Submitted<'s>>;

    /// Moves the expiry of the live partition leases of an ID, and reports cancelled messages.
    async fn renew_lease(
        &self,
        request: LeaseExtension,
        deadline: Duration,
    ) -> Result<Renewed, CallError>;

    /// Ends a lease without counting its delivery; returns how many partitions it had.
    async fn release_lease(
        &self,
        request: LeaseRelease,
        deadline: Duration,
    ) -> Result<u32, CallError>;
}
