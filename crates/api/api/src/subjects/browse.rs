//! Reads of stored messages that take no lease.

use async_trait::async_trait;
use queen_record::ids::{PartitionId, Tenant};

use crate::{
    BrowseRequest, CallError, Changed, ChangedQuery, FetchRequest, FetchedMessages, Limited,
    MessageList, MessageReport, OffsetFound, OffsetQuery, PartitionRef,
};

/// Reads of stored messages that take no lease.
#[async_trait]
pub trait Browse: Send + Sync {
    /// A page of messages, newest first.
    async fn list_messages(
        &self,
        request: BrowseRequest,
    ) -> Result<Limited<MessageList>, CallError>;

    /// One message by its partition and transactionId, with its status for each group.
    async fn message_report(
        &self,
        tenant: Tenant,
        partition: PartitionRef,
        transaction_id: String,
    ) -> Result<Option<MessageReport>, CallError>;

    /// Messages by offset; may be dropped while it waits.
    async fn fetch(&self, request: FetchRequest) -> Result<Vec<FetchedMessages>, CallError>;

    /// The first offset at or after a time, one answer per question.
    async fn offsets(
        &self,
        tenant: Tenant,
        queries: Vec<OffsetQuery>,
    ) -> Result<Vec<OffsetFound>, CallError>;

    /// Partitions written lately, one page per question.
    async fn changed(
        &self,
        tenant: Tenant,
        queries: Vec<ChangedQuery>,
    ) -> Result<Changed, CallError>;

    /// The partition of a message that is traced, with the names of its queue and its own.
    async fn traced(
        &self,
        tenant: Tenant,
        partition: PartitionRef,
    ) -> Result<Option<(PartitionId, String, String)>, CallError>;
}
