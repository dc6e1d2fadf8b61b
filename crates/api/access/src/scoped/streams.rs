//! Stream queries. A query's state is not divided by group, so using one needs a grant on the whole queue and all groups.

use std::time::Duration;

use queen_api::{
    CycleAnswer, CycleCommit, PartitionRef, QueryStateQuery, QueryStateRow, QuerySummary,
    QuietClaim, QuietClaimed, Registered, Registration, StatePartitions, StatePartitionsQuery,
    WindowEnd,
};
use queen_record::ids::{Micros, PartitionId, Tenant};

use super::Scoped;
use crate::Action::{Consume, Produce, Read};
use crate::grants::{Names, Quoted, Resource};
use crate::{Error, Forbidden};

fn whole(queue: &str) -> Resource<'_> {
    Resource::queue(queue).groups(None)
}

impl Scoped<'_> {
    /// Needs `consume` on the source and `produce` on the sink. If the name is taken, it also needs `consume` on that
    /// query's source.
    pub async fn register(
        self,
        tenant: Tenant,
        registration: Registration,
        deadline: Duration,
    ) -> Result<Registered, Error> {
        if let Some(grants) = self.grants {
            grants.require(Consume, whole(&registration.source))?;
            if let Some(sink) = &registration.sink {
                let resource = Resource { partition: Names::Irrelevant, ..Resource::queue(sink) };
                grants.require(Produce, resource)?;
            }
            let source = self.api.state.query_source(tenant, &registration.name);
            if source.is_some_and(|source| !grants.allows(Consume, whole(&source))) {
                let name = Quoted(&registration.name);
                let text = format!("the token has no consume grant for the source of query {name}");
                return Err(Forbidden(text).into());
            }
        }
        Ok(self.api.state.register(tenant, registration, deadline).await?)
    }

    /// Needs `consume` on the query's source and on the partition's queue, and `produce` on each destination.
    pub async fn commit_cycle(
        self,
        request: CycleCommit<'_>,
        deadline: Duration,
    ) -> Result<CycleAnswer, Error> {
        self.check_pushes(request.pushes)?;
        if self.grants.is_some() {
            let source = self.api.state.query_source_by_id(request.tenant, request.cycle.query);
            let Some(source) = source else { return Ok(CycleAnswer::NoQuery) };
            if !self.allows(Consume, whole(&source)) {
                let text = "the token has no consume grant for the source of this query";
                return Err(Forbidden(text.to_owned()).into());
            }
        }
        if !self.check_source(request.tenant, request.cycle.partition)? {
            return Ok(CycleAnswer::NoPartition);
        }
        Ok(self.api.state.commit_cycle(request, deadline).await?)
    }

    /// Needs no grant.
    pub fn applied_time(self) -> Option<Micros> {
        self.api.state.applied_time()
    }

    /// Needs `consume` on the queue of each partition.
    pub async fn claim_quiet(
        self,
        mut request: QuietClaim,
        deadline: Duration,
    ) -> Result<Option<QuietClaimed>, Error> {
        for id in &mut request.partitions {
            if !self.check_source(request.tenant, *id)? {
                // No partition ever gets this ID, so the broker reports it as missing.
                *id = PartitionId(u64::MAX);
            }
        }
        Ok(self.api.state.claim_quiet(request, deadline).await?)
    }

    /// Returns whether the partition exists.
    fn check_source(self, tenant: Tenant, id: PartitionId) -> Result<bool, Forbidden> {
        let Some(grants) = self.grants else { return Ok(true) };
        let Some((queue, _)) = self.api.lookup.partition_names(tenant, id) else {
            return Ok(false);
        };
        if grants.allows(Consume, whole(&queue)) {
            return Ok(true);
        }
        Err(Forbidden::by_id(Consume))
    }

    fn may_see(self, queue: &str) -> bool {
        self.allows(Read, whole(queue)) || self.allows(Consume, whole(queue))
    }

    /// Needs `read` or `consume` on the partition's queue.
    pub async fn query_state(
        self,
        query: QueryStateQuery,
    ) -> Result<Option<Vec<QueryStateRow>>, Error> {
        if self.grants.is_some() {
            match self
                .api
                .browse
                .traced(query.tenant, PartitionRef::Number(query.partition))
                .await?
            {
                None => return Ok(None),
                Some((_, queue, _)) if self.may_see(&queue) => {}
                Some(_) => return Err(Forbidden::by_id(Read).into()),
            }
        }
        Ok(self.api.state.query_state(query).await?)
    }

    /// The partitions of queues that the caller may read or consume.
    pub async fn state_partitions(
        self,
        query: StatePartitionsQuery,
    ) -> Result<Option<StatePartitions>, Error> {
        let mut page = self.api.state.state_partitions(query).await?;
        if let Some(page) = &mut page {
            page.rows.retain(|row| self.may_see(&row.queue));
        }
        Ok(page)
    }

    /// The queries whose source the caller may read or consume.
    pub async fn stream_queries(
        self,
        tenant: Tenant,
        window_end: WindowEnd,
    ) -> Result<Vec<QuerySummary>, Error> {
        let mut rows = self.api.state.stream_queries(tenant, window_end).await?;
        rows.retain(|row| self.may_see(&row.source));
        Ok(rows)
    }
}
