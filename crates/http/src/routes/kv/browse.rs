//! Keys for a person who looks through them: namespaces, and pages that show what has expired too.

use queen_api::{Api, KvQuery};
use serde::de::MapAccess;

use super::read::check_namespace;
use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::read::{self, Fields, Integer, Object, Text, unknown};
use crate::routes::shared::wide;

const ROWS: i64 = 100;
const ROWS_MAX: i64 = 1000;

/// The namespaces, with the number of their keys.
pub(crate) async fn namespaces<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    check_query(call)?;
    call.count_keys(false)?;
    let found = call.api()?.kv_namespaces(call.tenant).await?;
    let bytes = 64 + found.iter().map(|space| 64 + wide(space.name.len())).sum::<u64>();
    let room = call.room(bytes).await?;
    let mut json = Json::new();
    json.raw("{").field("namespaces").raw("[");
    for space in &found {
        json.next().raw("{").field("namespace").string(&space.name);
        json.field("keys").u64(space.keys).raw("}");
    }
    json.raw("]}");
    Ok(error::ok_in(room, json))
}

/// A page of keys.
pub(crate) async fn list<A: Api>(call: &Call<'_, A>, body: &[u8]) -> Result<Answer, ApiError> {
    check_query(call)?;
    let asked = read::body::<Object<Asked<'_>>>(body)?.0;
    let namespace = asked.namespace.map(|text| text.0.into_owned()).unwrap_or_default();
    check_namespace(&namespace).map_err(|bad| bad.at(0))?;
    let limit = asked.limit.map_or(ROWS, |limit| limit.0).clamp(1, ROWS_MAX);
    let include_expired = asked.include_expired.unwrap_or(false);
    call.count_keys(false)?;
    call.some_room().await?;
    let query = KvQuery {
        tenant: call.tenant,
        namespace,
        prefix: asked.prefix.map(|text| text.0.into_owned()).unwrap_or_default(),
        after: asked.after.map(|text| text.0.into_owned()).filter(|after| !after.is_empty()),
        limit: usize::try_from(limit).unwrap_or(1),
        keys_only: asked.keys_only.unwrap_or(false),
        include_expired,
    };
    let page = call.api()?.kv_page(query).await?;
    let bytes = 128 + page.rows.len() as u64 * 256 + page.bytes * 6;
    let room = call.room(bytes).await?;
    let mut json = Json::new();
    json.raw("{").field("rows").raw("[");
    for row in &page.rows {
        json.next().raw("{").field("key").string(&row.key);
        if let Some(value) = &row.value {
            json.field("value").verbatim(value);
        }
        json.field("version").u64(row.version);
        json.field("expiresAt").option(row.expires, Json::iso6);
        json.field("updatedAt").iso6(row.updated);
        if include_expired {
            json.field("expired").bool(row.is_expired);
        }
        json.raw("}");
    }
    json.raw("]").field("truncated").bool(page.is_cut);
    let last = page.rows.last().filter(|_| page.is_cut);
    json.field("nextAfter").option(last, |json, row| json.string(&row.key));
    json.field("bytes").u64(page.bytes).raw("}");
    Ok(error::ok_in(room, json))
}

fn check_query<A: Api>(call: &Call<'_, A>) -> Result<(), ApiError> {
    if call.query.is_empty() {
        return Ok(());
    }
    Err(ApiError::bad_kv("kv_no_query_string", "this route takes no query string"))
}

#[derive(Debug, Default)]
struct Asked<'a> {
    namespace: Option<Text<'a>>,
    prefix: Option<Text<'a>>,
    after: Option<Text<'a>>,
    limit: Option<Integer>,
    keys_only: Option<bool>,
    include_expired: Option<bool>,
}

impl<'de> Fields<'de> for Asked<'de> {
    const NAME: &'static str = "an object with \"namespace\"";

    fn field<A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
        match name {
            "namespace" => self.namespace = map.next_value()?,
            "prefix" => self.prefix = map.next_value()?,
            "after" => self.after = map.next_value()?,
            "limit" => self.limit = map.next_value()?,
            "keysOnly" => self.keys_only = map.next_value()?,
            "includeExpired" => self.include_expired = map.next_value()?,
            _ => unknown(name, map)?,
        }
        Ok(())
    }
}
