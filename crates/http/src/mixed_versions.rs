//! Keeps a follower from forwarding what a leader of an earlier release would ignore, or answer with a bare 404.

mod headers;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use queen_api::offload::offload;
use queen_api::{Api, CallError};
use queen_http_core::error::ApiError;
use queen_http_core::query::Query;
use queen_http_core::read::without_bom;
use queen_http_core::route::Route;
use queen_model::{CleanupOptions, Feature};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use crate::app::App;
use crate::binary::BinaryTransaction;

/// How long a follower may take to learn the cluster version.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);

const SUBSCRIPTION: &str = "consumer-groups/{group}/subscription";

/// Refuses a request that needs a later cluster version.
pub(crate) async fn check(api: &impl Api, path: &str, body: &Bytes) -> Result<(), ApiError> {
    if path == "/api/v1/configure"
        && let Some((feature, name)) = Fields::of(body).and_then(|it| it.gated_option())
    {
        require_feature(api, feature, name).await?;
    }
    if path == "/api/v1/limits/{queue}" && share_of(body).as_deref() == Some("time") {
        require_feature(api, Feature::TimeShare, "perKey.share").await?;
    }
    let is_upgraded = || api.health().features().has(Feature::RequestFields);
    let Some(feature) = (!is_upgraded()).then(|| new_feature(path, body)).flatten() else {
        return Ok(());
    };
    require(api, feature).await
}

/// Refuses a field of cluster version 8, unless the cluster has that version.
pub(crate) async fn require(api: &impl Api, field: &str) -> Result<(), ApiError> {
    require_feature(api, Feature::RequestFields, field).await
}

/// The parameter with which a request selects a key or a prefix. An earlier leader could ignore it,
/// and act on the whole queue.
pub(crate) fn scope_parameter(route: &Route, query: Option<&str>) -> Option<&'static str> {
    let query = query.filter(|_| route.query_names.iter().any(|name| name == "partitionPrefix"))?;
    let query = Query::new(Some(query));
    ["key", "partitionPrefix"].into_iter().find(|name| query.pairs().any(|it| it.0 == *name))
}

pub(crate) async fn require_feature(
    api: &impl Api,
    feature: Feature,
    field: &str,
) -> Result<(), ApiError> {
    if !api.health().features().has(feature) && !api.may_read(CATCH_UP_MAX).await {
        return Err(CallError::NoLeader.into());
    }
    Ok(api.health().features().require(feature, field)?)
}

/// Lets a client retry a request that was refused only because the cluster is starting.
pub(crate) fn unless_starting<A: Api>(app: &App<A>, error: ApiError) -> ApiError {
    error.or_version_pending(|| {
        app.gate.all().is_ok_and(|all| all.iter().any(|api| api.is_version_refusal_temporary()))
    })
}

/// Whether [`check`] can refuse a request to this route.
pub(crate) fn applies_to(path: &str) -> bool {
    let name = path.strip_prefix("/api/v1/").unwrap_or_default();
    headers::applies_to(path)
        || name == SUBSCRIPTION
        || name.starts_with("transaction")
        || matches!(
            name,
            "timers" | "configure" | "pause" | "resume" | "unblock" | "limits/{queue}"
        )
}

/// The fields of a body that earlier releases do not know.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Fields {
    idempotency_key: Option<IgnoredAny>,
    preset: Option<String>,
    on_retries_exhausted: Option<String>,
    compaction: Option<bool>,
    compaction_lag_seconds: Option<u64>,
    tombstone_retention_seconds: Option<u64>,
    retention_bytes: Option<u64>,
    consumed_retention_seconds: Option<u64>,
    timeline: Option<bool>,
    declared_groups_only: Option<bool>,
    unordered_spread: Option<bool>,
    options: Option<Box<Fields>>,
    #[serde(rename = "where")]
    filter: Option<IgnoredAny>,
}

/// The fields of a timer operation that earlier releases ignore. They refuse `deliverAt`, and a payload that is not a string.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TimerFields {
    cron: Option<IgnoredAny>,
    timezone: Option<IgnoredAny>,
    payload_encoding: Option<IgnoredAny>,
}

/// The first such field in the array `name` of the body, or in a body that is an array.
fn new_timer_field(body: &Bytes, name: &str) -> Option<&'static str> {
    let body = without_bom(body.clone()).ok()?;
    let json = BinaryTransaction::head_of(&body).unwrap_or(&body);
    offload(json.len(), || {
        let top = serde_json::from_slice::<BTreeMap<String, &RawValue>>(json).ok();
        let list =
            top.as_ref().and_then(|top| top.get(name)).map_or(json, |raw| raw.get().as_bytes());
        serde_json::from_slice::<Vec<TimerFields>>(list).ok()?.iter().find_map(|op| {
            let fields = [
                ("cron", op.cron),
                ("timezone", op.timezone),
                ("payloadEncoding", op.payload_encoding),
            ];
            fields.iter().find_map(|(name, value)| value.map(|_| *name))
        })
    })
}

/// The `perKey.share` of limits. `None` also for a body that is invalid, which the leader reports.
fn share_of(body: &Bytes) -> Option<String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Limits {
        per_key: PerKey,
    }
    #[derive(Deserialize)]
    struct PerKey {
        share: String,
    }
    let body = without_bom(body.clone()).ok()?;
    let limits: Limits = offload(body.len(), || serde_json::from_slice(&body).ok())?;
    Some(limits.per_key.share)
}

impl Fields {
    /// `None` for a body that is invalid, which the leader reports.
    fn of(body: &Bytes) -> Option<Self> {
        let body = without_bom(body.clone()).ok()?;
        let json = BinaryTransaction::head_of(&body).unwrap_or(&body);
        offload(json.len(), || serde_json::from_slice(json).ok())
    }

    /// An option that is set, and that needs a later feature than [`Feature::RequestFields`].
    fn gated_option(&self) -> Option<(Feature, &'static str)> {
        if self.consumed_retention_seconds.is_some_and(|seconds| seconds > 0) {
            Some((Feature::ConsumedRetention, "consumedRetentionSeconds"))
        } else if self.timeline == Some(true) {
            Some((Feature::Timeline, "timeline"))
        } else if self.declared_groups_only == Some(true) {
            Some((Feature::DeclaredGroups, "declaredGroupsOnly"))
        } else if self.unordered_spread == Some(true) {
            Some((Feature::UnorderedSpread, "unorderedSpread"))
        } else if self.preset.as_deref() == Some("jobs") {
            Some((Feature::UnorderedSpread, "the preset jobs"))
        } else {
            self.options.as_deref()?.gated_option()
        }
    }

    /// A default value means the same to every release.
    fn new_option(&self) -> Option<&'static str> {
        let preset = self.preset.as_ref().filter(|value| *value != "none").map(|_| "preset");
        let holds = self.on_retries_exhausted.as_ref().filter(|value| *value != "dlq");
        let tombstones = CleanupOptions::DEFAULT.tombstone_retention_seconds.into();
        let cleanup = [
            ("compaction", self.compaction.map(u64::from), 0),
            ("compactionLagSeconds", self.compaction_lag_seconds, 0),
            ("tombstoneRetentionSeconds", self.tombstone_retention_seconds, tombstones),
            ("retentionBytes", self.retention_bytes, 0),
        ];
        let cleanup =
            cleanup.iter().find(|(_, value, default)| value.is_some_and(|it| it != *default));
        preset
            .or(holds.map(|_| "onRetriesExhausted"))
            .or(cleanup.map(|(name, ..)| *name))
            .or_else(|| self.options.as_ref()?.new_option())
    }
}

fn new_feature<'a>(path: &'a str, body: &Bytes) -> Option<&'a str> {
    if headers::applies_to(path) && headers::are_in(body) {
        return Some("headers");
    }
    match path.strip_prefix("/api/v1/")? {
        "configure" => Fields::of(body)?.new_option(),
        name if name.starts_with("transaction") => {
            let key = Fields::of(body).and_then(|fields| fields.idempotency_key);
            key.map(|_| "idempotencyKey").or_else(|| new_timer_field(body, "timers"))
        }
        "timers" => new_timer_field(body, "operations"),
        SUBSCRIPTION => Fields::of(body)?.filter.map(|_| "where"),
        "limits/{queue}" => Some("a limit"),
        _ if headers::applies_to(path) => None,
        name => Some(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_found_in_both_formats_and_only_at_the_top() {
        let binary = |head: &str| {
            let length = u32::try_from(head.len()).unwrap().to_le_bytes();
            [b"QTB1\0", &length[..], head.as_bytes(), &[0; 4]].concat()
        };
        let has_key = |body: Bytes| new_feature("/api/v1/transaction", &body).is_some();
        for (json, expected) in [
            (r#"{"operations":[],"idempotencyKey":"a"}"#, true),
            (r#"{"idempotency\u004bey":"a"}"#, true),
            (r#"{"idempotencyKey":null}"#, false),
            (r#"{"operations":[{"payload":{"idempotencyKey":"a"}}]}"#, false),
        ] {
            assert_eq!(has_key(json.into()), expected, "{json}");
            assert_eq!(has_key(binary(json).into()), expected, "{json}");
        }
    }

    #[test]
    fn a_share_is_found_only_in_the_limits_of_each_key() {
        for (body, expected) in [
            (r#"{"burst":1,"perKey":{"separator":"/","share":"time"}}"#, Some("time")),
            (r#"{"perKey":{"share":null}}"#, None),
            (r#"{"keys":{"perKey":{"share":"time"}}}"#, None),
        ] {
            assert_eq!(share_of(&body.into()).as_deref(), expected, "{body}");
        }
    }

    #[test]
    fn new_options_and_routes_are_found() {
        for (path, body, expected) in [
            ("/api/v1/configure", r#"{"options":{"preset":"recommended"}}"#, Some("preset")),
            ("/api/v1/configure", r#"{"onRetriesExhausted":"hold"}"#, Some("onRetriesExhausted")),
            (
                "/api/v1/configure",
                r#"{"options":{"preset":"none","onRetriesExhausted":"dlq"}}"#,
                None,
            ),
            ("/api/v1/configure", r#"{"options":{"compaction":true}}"#, Some("compaction")),
            ("/api/v1/configure", r#"{"retentionBytes":1}"#, Some("retentionBytes")),
            (
                "/api/v1/configure",
                r#"{"compaction":false,"tombstoneRetentionSeconds":86400}"#,
                None,
            ),
            ("/api/v1/consumer-groups/{group}/subscription", r#"{"where":"a"}"#, Some("where")),
            (
                "/api/v1/consumer-groups/{group}/subscription",
                r#"{"subscriptionTimestamp":0}"#,
                None,
            ),
            ("/api/v1/pause", "{}", Some("pause")),
            ("/api/v1/timers", r#"[{"op":"cancel"},{"cron":"@daily"}]"#, Some("cron")),
            ("/api/v1/timers", r#"{"operations":[{"timezone":"UTC"}]}"#, Some("timezone")),
            ("/api/v1/timers", r#"[{"cron":null,"payload":{"cron":1}}]"#, None),
            (
                "/api/v1/transaction",
                r#"{"timers":[{"payloadEncoding":"json"}]}"#,
                Some("payloadEncoding"),
            ),
        ] {
            assert!(applies_to(path));
            assert_eq!(new_feature(path, &body.into()), expected, "{body}");
        }
    }
}
