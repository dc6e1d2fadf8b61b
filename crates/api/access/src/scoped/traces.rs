//! Traces, which belong to the partition of their message.

use std::time::Duration;

use queen_api::{PartitionRef, RequestId, Trace, TraceNames, TracePage, TraceQuery, TracesOf};
use queen_record::ids::{PartitionId, Tenant};
use serde::Deserialize;

use super::Scoped;
use crate::Action::{Consume, Produce, Read};
use crate::grants::Resource;
use crate::{Error, Forbidden};

/// The newest traces of a name that are examined for a caller with grants, and how many at a time.
const EXAMINED_MAX: usize = 10_000;
const STEP: usize = 1000;
/// Bytes that are read for one filtered page, and bytes that it holds.
const EXAMINED_BYTES_MAX: usize = 64 << 20;
const PAGE_BYTES_MAX: usize = 8 << 20;

/// The fields of a stored trace that name its partition and group. They outlive the partition itself.
#[derive(Deserialize)]
struct Origin {
    queue_name: String,
    partition_name: String,
    #[serde(rename = "consumerGroup")]
    group: Option<String>,
}

impl Origin {
    fn within<'a>(&'a self, partition: Resource<'a>) -> Resource<'a> {
        self.group.as_deref().map_or(partition, |group| partition.group(group))
    }
}

impl Scoped<'_> {
    /// Needs `produce`, `consume` or `read` on the partition.
    pub async fn traced(
        self,
        tenant: Tenant,
        partition: PartitionRef,
    ) -> Result<Option<(PartitionId, String, String)>, Error> {
        let Some((id, queue, name)) = self.api.browse.traced(tenant, partition).await? else {
            return Ok(None);
        };
        let resource = Resource::partition(&queue, &name);
        if [Produce, Consume, Read].into_iter().any(|action| self.allows(action, resource)) {
            return Ok(Some((id, queue, name)));
        }
        Err(Forbidden("the token has no grant for the partition with this ID".to_owned()).into())
    }

    /// Needs `produce` on the partition, or `consume` for the group that the trace names.
    pub async fn trace(
        self,
        trace: Trace,
        request: RequestId,
        deadline: Duration,
    ) -> Result<(), Error> {
        if let Some(grants) = self.grants {
            let names = self.api.lookup.partition_names(trace.tenant, trace.partition);
            let origin = serde_json::from_slice::<Origin>(&trace.body).ok();
            let is_allowed = names.zip(origin).is_some_and(|((queue, name), origin)| {
                let resource = Resource::partition(&queue, &name);
                grants.allows(Produce, resource) || grants.allows(Consume, origin.within(resource))
            });
            if !is_allowed {
                let text = "the token has no produce or consume grant for the partition and group of this trace";
                return Err(Forbidden(text.to_owned()).into());
            }
        }
        Ok(self.api.state.trace(trace, request, deadline).await?)
    }

    /// The traces of partitions and groups that the caller may read.
    pub async fn traces(self, query: TraceQuery) -> Result<TracePage, Error> {
        if self.allows(Read, Resource::filtered(None, None).groups(None)) {
            return Ok(self.api.state.traces(query).await?);
        }
        if let TracesOf::Message(id, _) = query.of {
            let id = (query.tenant, PartitionRef::Number(id));
            self.require_by_id(id, Read, |queue, name| Resource::partition(queue, name)).await?;
        }
        self.filtered_traces(query).await
    }

    async fn filtered_traces(self, query: TraceQuery) -> Result<TracePage, Error> {
        let (mut page, mut page_bytes) = (TracePage::default(), 0);
        let (mut offset, mut examined_bytes) = (0, 0);
        while offset < EXAMINED_MAX && examined_bytes < EXAMINED_BYTES_MAX {
            let step =
                self.api.state.traces(TraceQuery { offset, limit: STEP, ..query.clone() }).await?;
            let is_last = step.rows.is_empty() || offset + step.rows.len() >= step.total;
            offset += step.rows.len();
            for (body, created) in step.rows {
                examined_bytes += body.len();
                let is_readable = serde_json::from_slice::<Origin>(&body).is_ok_and(|of| {
                    self.allows(
                        Read,
                        of.within(Resource::partition(&of.queue_name, &of.partition_name)),
                    )
                });
                page.total += usize::from(is_readable);
                let has_room = page.rows.len() < query.limit && page_bytes < PAGE_BYTES_MAX;
                if is_readable && page.total > query.offset && has_room {
                    page_bytes += body.len();
                    page.rows.push((body, created));
                }
            }
            if is_last {
                break;
            }
        }
        Ok(page)
    }

    /// Needs `read` on all queues, because a name can span them.
    pub async fn trace_names(
        self,
        tenant: Tenant,
        offset: usize,
        limit: usize,
    ) -> Result<TraceNames, Error> {
        self.require(Read, Resource::filtered(None, None).groups(None))?;
        Ok(self.api.state.trace_names(tenant, offset, limit).await?)
    }
}
