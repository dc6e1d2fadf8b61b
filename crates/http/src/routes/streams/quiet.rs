//! The stream routes that find and lease partitions with open windows, and the list of queries.

use queen_api::{Api, OVERDUE_AFTER_MS, QuietClaim, QuietStatus, StatePartitionsQuery};
use queen_record::ids::{Micros, PartitionId, Uuid};
use serde::de::MapAccess;

use super::NO_QUERY;
use super::read::window_end;
use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::read::{self, Fields, Integer, List, Object, Raw, Text, unknown};
use crate::routes::ack::partition_id;
use crate::routes::shared::count;
use crate::warning::clamp;

const CLAIM_PARTITIONS_MAX: usize = 1000;

/// `POST /streams/v1/claim`.
pub(crate) async fn claim<A: Api>(call: &Call<'_, A>, body: &[u8]) -> Result<Answer, ApiError> {
    let body = read::body::<Object<ClaimBody<'_>>>(body)?.0;
    let ids = body.partitions.filter(|ids| !ids.is_too_long && !ids.items.is_empty());
    let ids = ids.and_then(|ids| {
        ids.items.iter().map(|raw| partition_id(raw.0)).collect::<Option<Vec<_>>>()
    });
    let ids =
        ids.ok_or_else(|| ApiError::bad_request("partition_ids must be 1 to 1000 partition ids"))?;
    let lease_seconds =
        clamp("lease_seconds", body.lease_seconds.map_or(30, |seconds| seconds.0), 1, 600);
    let group = body.group.map(|group| group.0.into_owned()).filter(|group| !group.is_empty());
    let request = QuietClaim {
        tenant: call.tenant,
        query: query_id(body.query)?,
        partitions: ids.clone(),
        group,
        lease_seconds,
    };
    let claimed = call.api()?.claim_quiet(request, call.deadline()).await?.ok_or_else(no_query)?;
    let mut json = Json::new();
    json.raw("{").field("success").bool(true).field("lease_id").uuid(&claimed.lease);
    json.field("lease_seconds").i64(lease_seconds).field("now_ms").i64(claimed.now.0 / 1000);
    json.field("partitions").raw("[");
    for (id, (name, status)) in ids.iter().zip(&claimed.partitions) {
        json.next().raw("{").field("partition_id").string(&id.to_string());
        json.field("partition").option(name.as_deref(), Json::string).field("status").string(
            match status {
                QuietStatus::Claimed => "claimed",
                QuietStatus::Busy => "busy",
                QuietStatus::Backlog => "backlog",
                QuietStatus::Missing => "missing",
            },
        );
        if *status == QuietStatus::Claimed {
            json.field("lease_expires_at").iso6(claimed.now.plus_seconds(lease_seconds));
        }
        json.raw("}");
    }
    json.raw("]}");
    Ok(error::ok(json))
}

/// `POST /streams/v1/state/partitions`.
pub(crate) async fn partitions<A: Api>(
    call: &Call<'_, A>,
    body: &[u8],
) -> Result<Answer, ApiError> {
    let body = read::body::<Object<PartitionsBody<'_>>>(body)?.0;
    let after = body
        .after
        .filter(|raw| raw.0 != r#""""#)
        .map_or(Some(PartitionId(0)), |raw| partition_id(raw.0));
    let query = StatePartitionsQuery {
        tenant: call.tenant,
        after: after.ok_or_else(|| ApiError::bad_request("after must be a partition id"))?,
        query: query_id(body.query)?,
        untouched_for_ms: clamp(
            "untouched_for_ms",
            body.untouched_for_ms.map_or(0, |age| age.0),
            0,
            i64::MAX,
        ),
        limit: count(clamp("limit", body.limit.map_or(1000, |limit| limit.0), 1, 10_000)),
    };
    call.some_room().await?;
    let page = call.api()?.state_partitions(query).await?.ok_or_else(no_query)?;
    let mut json = Json::new();
    json.raw("{").field("success").bool(true).field("partitions").raw("[");
    for row in &page.rows {
        json.next()
            .raw("{")
            .field("partition_id")
            .string(&row.id.to_string())
            .field("partition")
            .string(&row.name);
        json.field("queue").string(&row.queue).field("updated_at").iso6(row.updated).raw("}");
    }
    json.raw("]")
        .field("next")
        .option(page.next.map(|id| id.to_string()).as_deref(), Json::string)
        .raw("}");
    Ok(error::ok(json))
}

/// `GET /streams/v1/queries`.
pub(crate) async fn queries<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    let mut json = Json::new();
    json.raw("{").field("queries").raw("[");
    for query in call.api()?.stream_queries(call.tenant, window_end).await? {
        json.next().raw("{").field("query_id").uuid(&query.id).field("name").string(&query.name);
        json.field("source_queue")
            .string(&query.source)
            .field("sink_queue")
            .option(query.sink.as_deref(), Json::string);
        json.field("config_hash")
            .string(&query.config_hash)
            .field("partitions_with_state")
            .u64(query.partitions);
        json.field("open_windows")
            .u64(query.open_windows)
            .field("overdue_windows")
            .u64(query.overdue_windows);
        let oldest = query.oldest_overdue_ms.map(|end| Micros(end.saturating_mul(1000)));
        json.field("oldest_overdue_at")
            .option(oldest, Json::iso3)
            .field("exact")
            .bool(query.is_exact)
            .raw("}");
    }
    json.raw("]").field("overdue_after_ms").i64(OVERDUE_AFTER_MS).raw("}");
    Ok(error::ok(json))
}

fn no_query() -> ApiError {
    ApiError::unsuccessful_missing(NO_QUERY)
}

fn query_id(text: Option<Text<'_>>) -> Result<Uuid, ApiError> {
    Uuid::parse(&text.ok_or_else(|| ApiError::bad_request("query_id is required"))?.0)
        .ok_or_else(no_query)
}

#[derive(Debug, Default)]
struct ClaimBody<'a> {
    query: Option<Text<'a>>,
    partitions: Option<List<Raw<'a>, CLAIM_PARTITIONS_MAX>>,
    group: Option<Text<'a>>,
    lease_seconds: Option<Integer>,
}

impl<'de> Fields<'de> for ClaimBody<'de> {
    const NAME: &'static str = "an object with \"query_id\" and \"partition_ids\"";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        match name {
            "query_id" => self.query = map.next_value()?,
            "partition_ids" => self.partitions = map.next_value()?,
            "consumer_group" => self.group = map.next_value()?,
            "lease_seconds" => self.lease_seconds = map.next_value()?,
            _ => unknown(name, map)?,
        }
        Ok(())
    }
}

#[derive(Debug, Default)]
struct PartitionsBody<'a> {
    query: Option<Text<'a>>,
    untouched_for_ms: Option<Integer>,
    after: Option<Raw<'a>>,
    limit: Option<Integer>,
}

impl<'de> Fields<'de> for PartitionsBody<'de> {
    const NAME: &'static str = "an object with \"query_id\"";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        match name {
            "query_id" => self.query = map.next_value()?,
            "untouched_for_ms" => self.untouched_for_ms = map.next_value()?,
            "after" => self.after = map.next_value()?,
            "limit" => self.limit = map.next_value()?,
            _ => unknown(name, map)?,
        }
        Ok(())
    }
}
