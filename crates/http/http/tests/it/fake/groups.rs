//! The scripted [`Groups`].

use std::time::Duration;

use queen_api::subjects::Groups;
use queen_api::{
    GroupDeleted, GroupOnQueue, GroupSummary, LagReport, LaggingCursor, Limited, Position, Seek,
    async_trait,
};
use queen_record::ids::{Micros, Tenant};

use super::{Called, Fake};
use crate::fake_reads::Places;

#[async_trait]
impl Groups for Fake {
    async fn groups(&self, _: Tenant) -> Called<Vec<GroupSummary>> {
        Ok(self.reads.groups.lock().unwrap().clone())
    }

    async fn group(&self, _: Tenant, _: String, _: usize) -> Called<Vec<Limited<GroupOnQueue>>> {
        Ok(self.reads.group.lock().unwrap().iter().cloned().map(Limited::whole).collect())
    }

    async fn lagging(
        &self,
        _: Tenant,
        seconds_min: i64,
        _: usize,
    ) -> Called<Limited<Vec<LaggingCursor>>> {
        self.reads.lagging_queries.lock().unwrap().push(seconds_min);
        Ok(Limited::whole(self.reads.lagging.lock().unwrap().clone()))
    }

    async fn lag_report(&self) -> Called<LagReport> {
        let groups = self.reads.groups.lock().unwrap().clone();
        let groups = groups.into_iter().map(|group| (Tenant::DEFAULT, group)).collect();
        Ok(LagReport { groups, ..LagReport::default() })
    }

    async fn positions(
        &self,
        _: Tenant,
        group: String,
        partitions: Option<Places>,
    ) -> Called<Vec<Position>> {
        self.reads.position_queries.lock().unwrap().push((group, partitions));
        Ok(self.reads.positions.lock().unwrap().clone())
    }

    fn is_consumer(&self, _: Tenant, _: &str, _: &str) -> bool {
        true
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
}
