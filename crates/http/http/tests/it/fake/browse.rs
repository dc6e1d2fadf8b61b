//! The scripted [`Browse`].

use queen_api::subjects::Browse;
use queen_api::{
    BrowseRequest, Changed, ChangedQuery, FetchRequest, FetchedMessages, Limited, MessageList,
    MessageReport, OffsetFound, OffsetQuery, PartitionRef, async_trait,
};
use queen_record::ids::{Micros, PartitionId, Tenant};

use super::{Called, Fake};
use crate::fake_reads::narrow;

#[async_trait]
impl Browse for Fake {
    async fn list_messages(&self, request: BrowseRequest) -> Called<Limited<MessageList>> {
        let mut query = request.query;
        narrow(&mut query.partition, request.scope);
        self.reads.page_queries.lock().unwrap().push(query);
        Ok(Limited::whole(self.reads.page.lock().unwrap().clone()))
    }

    async fn message_report(
        &self,
        _: Tenant,
        partition: PartitionRef,
        transaction_id: String,
    ) -> Called<Option<MessageReport>> {
        self.reads.messages.lock().unwrap().push((partition, transaction_id));
        Ok(self.reads.message.lock().unwrap().clone())
    }

    async fn fetch(&self, request: FetchRequest) -> Called<Vec<FetchedMessages>> {
        self.reads.fetches.lock().unwrap().push(request);
        Ok(self.reads.fetched.lock().unwrap().clone())
    }

    async fn offsets(&self, _: Tenant, queries: Vec<OffsetQuery>) -> Called<Vec<OffsetFound>> {
        self.reads.offset_queries.lock().unwrap().extend(queries);
        Ok(self.reads.offsets.lock().unwrap().clone())
    }

    async fn changed(&self, _: Tenant, queries: Vec<ChangedQuery>) -> Called<Changed> {
        self.reads.changed_queries.lock().unwrap().extend(queries);
        let none = Changed { safe_time: Micros(0), pages: Vec::new() };
        Ok(self.reads.changed.lock().unwrap().clone().unwrap_or(none))
    }

    async fn traced(
        &self,
        _: Tenant,
        partition: PartitionRef,
    ) -> Called<Option<(PartitionId, String, String)>> {
        let PartitionRef::Number(partition) = partition else { return Ok(None) };
        let place = (partition, "in".to_owned(), "p".to_owned());
        Ok((partition != PartitionId(404)).then_some(place))
    }
}
