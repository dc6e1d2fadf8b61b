//! Changes of consumer groups: delete, subscription, seek.

use std::time::UNIX_EPOCH;

use queen_api::{Api, Seek, SeekTo};
use queen_record::ids::Micros;
use serde::de::MapAccess;

use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::options::SubscribeDefault;
use crate::query::Query;
use crate::read::{self, Fields, Object, Raw, Text};
use crate::{time, warning};

/// Removes a group's cursors, and its subscription unless `deleteMetadata=false`; an unknown group is done.
pub(crate) async fn delete<A: Api>(
    call: &Call<'_, A>,
    group: String,
    queue: Option<String>,
) -> Result<Answer, ApiError> {
    let metadata = call.query.boolean("deleteMetadata")?.unwrap_or(true);
    let (name, on) = (group.clone(), queue.clone());
    let done = call.api()?.delete_group(call.tenant, name, on, metadata, call.deadline()).await?;
    let mut json = Json::new();
    json.raw("{").field("success").bool(true).field("consumerGroup").string(&group);
    json.field("queueName").option(queue.as_deref(), Json::string);
    json.field("deletedPartitions").u64(done.partitions);
    json.field("metadataDeleted").bool(done.metadata).field("queues").raw("[");
    for queue in &done.queues {
        json.next().string(queue);
    }
    json.raw("]}");
    Ok(error::ok(json))
}

/// Sets where a registered group starts, on every queue.
pub(crate) async fn resubscribe<A: Api>(
    call: &Call<'_, A>,
    group: String,
    body: &[u8],
) -> Result<Answer, ApiError> {
    let wanted = read::body::<Object<Wanted<'_>>>(body)?.0;
    for (name, field) in [("toEnd", wanted.to_end), ("timestamp", wanted.timestamp)] {
        refuse_field(name, field)?;
    }
    refuse_unknown(wanted.unknown)?;
    let text = wanted.subscription.map(text_of).unwrap_or_default();
    let at = match position(&text) {
        Some(SeekTo::Time(at)) => at,
        Some(SeekTo::End) => {
            let since_epoch = UNIX_EPOCH.elapsed().unwrap_or_default();
            Micros(i64::try_from(since_epoch.as_micros()).unwrap_or(i64::MAX))
        }
        None => return Err(ApiError::bad_request(time::invalid("subscriptionTimestamp", &text))),
    };
    let name = group.clone();
    let updated = call.api()?.resubscribe(call.tenant, name, at, call.deadline()).await?;
    let mut json = Json::new();
    json.raw("{").field("success").bool(true).field("consumerGroup").string(&group);
    json.field("newTimestamp").string(&text).field("rowsUpdated").u64(updated).raw("}");
    Ok(error::ok(json))
}

/// Moves a group's cursors to the end or to a time.
pub(crate) async fn seek<A: Api>(
    call: &Call<'_, A>,
    (group, queue, partition): (String, String, Option<String>),
    body: &[u8],
) -> Result<Answer, ApiError> {
    let (to, text) = seek_to(&call.query, body)?;
    let seek = Seek {
        tenant: call.tenant,
        group: group.clone(),
        queue: queue.clone(),
        partition: partition.clone(),
        to,
    };
    let moved = call.api()?.seek(seek, call.deadline()).await?;
    let missing = || ApiError::unsuccessful_missing("Queue or partition not found");
    let moved = moved.ok_or_else(missing)?;
    let mut json = Json::new();
    json.raw("{").field("success").bool(true).field("consumerGroup").string(&group);
    json.field("queueName").string(&queue);
    json.field("partitionName").option(partition.as_deref(), Json::string);
    json.field("seekToEnd").bool(to == SeekTo::End);
    json.field("targetTimestamp").option(text.as_deref(), Json::string);
    json.field("partitionsUpdated").u64(moved).field("updated").bool(true).raw("}");
    Ok(error::ok(json))
}

/// Where a seek goes, and the time as it was sent.
fn seek_to(query: &Query<'_>, body: &[u8]) -> Result<(SeekTo, Option<String>), ApiError> {
    let (mut time, mut to_end) =
        (query.text("timestamp")?.map(String::from), query.boolean("toEnd")?);
    if !read::is_empty(body) {
        let wanted = read::body::<Object<Wanted<'_>>>(body)?.0;
        refuse_field("subscriptionTimestamp", wanted.subscription)?;
        let body_time = wanted.timestamp.map(text_of).filter(|text| !text.is_empty());
        time = agreed("timestamp", time, body_time)?;
        to_end = agreed("toEnd", to_end, wanted.to_end.map(|raw| raw.0 == "true"))?.or(Some(false));
        if time.is_some() || to_end == Some(true) {
            refuse_unknown(wanted.unknown)?;
        }
    }
    match (time, to_end) {
        (None, None | Some(true)) => Ok((SeekTo::End, None)),
        (None, Some(false)) => {
            Err(ApiError::unsuccessful("Must specify toEnd=true or a timestamp"))
        }
        (Some(_), Some(true)) => {
            Err(ApiError::unsuccessful("Must specify toEnd=true or a timestamp, not both"))
        }
        (Some(text), _) => match position(&text) {
            Some(to) => Ok((to, Some(text))),
            None => Err(ApiError::unsuccessful(time::invalid("timestamp", &text))),
        },
    }
}

/// A value that may be in the query string or in the body.
fn agreed<T: PartialEq>(
    name: &str,
    query: Option<T>,
    body: Option<T>,
) -> Result<Option<T>, ApiError> {
    if query.is_some() && body.is_some() && query != body {
        return Err(ApiError::unsuccessful(format!(
            "{name} differs between the query string and the body"
        )));
    }
    Ok(query.or(body))
}

/// A time, `earliest` or `latest`.
fn position(text: &str) -> Option<SeekTo> {
    match SubscribeDefault::known(text) {
        Some(SubscribeDefault::All) => Some(SeekTo::Time(Micros(0))),
        Some(SubscribeDefault::New) => Some(SeekTo::End),
        None => time::parse(text).map(SeekTo::Time),
    }
}

/// The content of a string, or the JSON of another value.
fn text_of(raw: Raw<'_>) -> String {
    serde_json::from_str::<Text<'_>>(raw.0)
        .map_or_else(|_| raw.0.to_owned(), |text| text.0.into_owned())
}

/// Refuses a field that belongs to the other route of this module.
fn refuse_field(name: &str, field: Option<Raw<'_>>) -> Result<(), ApiError> {
    refuse_unknown(field.map(|_| warning::quoted(name)))
}

fn refuse_unknown(quoted_name: Option<String>) -> Result<(), ApiError> {
    let refuse = |name| warning::ignored(format_args!("unknown field {name}"));
    quoted_name.map_or(Ok(()), refuse).map_err(ApiError::bad_request)
}

#[derive(Debug, Default)]
struct Wanted<'a> {
    subscription: Option<Raw<'a>>,
    to_end: Option<Raw<'a>>,
    timestamp: Option<Raw<'a>>,
    unknown: Option<String>,
}

impl<'de> Fields<'de> for Wanted<'de> {
    const NAME: &'static str = "an object that says where to";

    fn field<M: MapAccess<'de>>(&mut self, name: &str, map: &mut M) -> Result<(), M::Error> {
        match name {
            "subscriptionTimestamp" => self.subscription = map.next_value()?,
            "toEnd" => self.to_end = map.next_value()?,
            "timestamp" => self.timestamp = map.next_value()?,
            // Refused later, so that a body without a target keeps its own error.
            _ => {
                if map.next_value::<Option<Raw<'_>>>()?.is_some() {
                    self.unknown = Some(warning::quoted(name));
                }
            }
        }
        Ok(())
    }
}
