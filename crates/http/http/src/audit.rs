//! The audit line of an administrative or destructive request.
//!
//! Every node that handles the request writes one, because a client could claim that its request was forwarded.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use axum::http::request::Parts;
use bytes::Bytes;
use queen_http_core::attempt;
use queen_http_core::read::without_bom;
use queen_http_core::route::Route;
use queen_record::ids::Tenant;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

/// Bytes of a path or body that a line shows.
const SHOWN_BYTES_MAX: usize = 1024;
/// The operations that change nothing, but hand out data in bulk.
const AUDITED_READS: [&str; 1] = ["Export"];
/// A body with this field is a repair. No erasure could remove its payload from a log.
const PAYLOAD_FIELD: &[u8] = b"\"payload\"";
const OMITTED: &str = "(omitted, because it has a payload)";
/// The fields of audited bodies that say what a request acts on.
const SCOPE_FIELDS: &[&str] = &[
    // Messages and cursors.
    "queue",
    "consumerGroup",
    "key",
    "partition",
    "partitionPrefix",
    "all",
    "transactionId",
    "offset",
    "action",
    "dryRun",
    "failedGroupOnly",
    "toEnd",
    "timestamp",
    "subscriptionTimestamp",
    // Stream queries.
    "name",
    "source_queue",
    "sink_queue",
    "reset",
    // Members and switches.
    "id",
    "nodeId",
    "ids",
    "voters",
    "kv",
    "timersSchedule",
    "timersFire",
    "enabled",
];

/// Reads the [`SCOPE_FIELDS`] of an object as `name=value` pairs. Each value has its own size limit,
/// so that neither another field nor escapes can push it out of the line.
struct Scope;

impl<'de> Visitor<'de> for Scope {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<String, M::Error> {
        let mut fields = BTreeMap::new();
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            if let Some(at) = SCOPE_FIELDS.iter().position(|known| *known == name) {
                fields.insert(at, (name, value.get()));
            }
        }
        let pairs =
            fields.into_values().map(|(name, json)| match serde_json::from_str::<String>(json) {
                Ok(text) => format!("{name}={:?}", shown(text.as_bytes())),
                Err(_) => format!("{name}={}", without_padding(json.as_bytes())),
            });
        Ok(pairs.collect::<Vec<_>>().join(" "))
    }
}

/// `None` if the body is not a JSON object.
fn scope_of(body: &Bytes) -> Option<String> {
    let body = without_bom(body.clone()).ok()?;
    serde_json::Deserializer::from_slice(&body).deserialize_map(Scope).ok()
}

/// Runs of whitespace become one space, so that padding cannot push the content out of the line.
fn without_padding(json: &[u8]) -> String {
    let words = json.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let bytes = words.flat_map(|word| word.iter().chain(b" ")).take(SHOWN_BYTES_MAX);
    shown(bytes.copied().collect::<Vec<_>>().trim_ascii_end())
}

/// Writes its line when it is dropped, so a client that disconnects before the response is recorded too.
#[derive(Debug)]
pub(crate) struct Audit {
    method: &'static str,
    path: String,
    subject: Option<String>,
    is_forwarded: bool,
    tenant: OnceLock<Tenant>,
    scope: OnceLock<String>,
    body: OnceLock<String>,
    status: OnceLock<u16>,
}

fn shown(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes.get(..SHOWN_BYTES_MAX).unwrap_or(bytes)).into_owned()
}

impl Audit {
    /// `None` if the route is not audited.
    pub(crate) fn begin(route: &Route, parts: &Parts, subject: Option<&str>) -> Option<Arc<Self>> {
        (route.rules.is_audited() || AUDITED_READS.contains(&route.id)).then(|| {
            let path = parts.uri.path_and_query().map_or("", |path| path.as_str());
            Arc::new(Self {
                method: route.method,
                path: shown(path.as_bytes()),
                subject: subject.map(|subject| shown(subject.as_bytes())),
                is_forwarded: attempt::is_forwarded(&parts.headers),
                tenant: OnceLock::new(),
                scope: OnceLock::new(),
                body: OnceLock::new(),
                status: OnceLock::new(),
            })
        })
    }

    pub(crate) fn set_tenant(&self, tenant: Tenant) {
        self.tenant.get_or_init(|| tenant);
    }

    pub(crate) fn set_body(&self, body: &Bytes) {
        self.scope.get_or_init(|| scope_of(body).unwrap_or_default());
        let has_payload = body.windows(PAYLOAD_FIELD.len()).any(|bytes| bytes == PAYLOAD_FIELD);
        self.body
            .get_or_init(|| if has_payload { OMITTED.to_owned() } else { without_padding(body) });
    }

    pub(crate) fn set_status(&self, status: u16) {
        self.status.get_or_init(|| status);
    }
}

impl Drop for Audit {
    fn drop(&mut self) {
        let tenant = self.tenant.get().filter(|tenant| **tenant != Tenant::DEFAULT);
        tracing::info!(
            target: "audit",
            subject = self.subject.as_deref().unwrap_or_default(),
            tenant = tenant.map(tracing::field::display),
            method = self.method,
            path = self.path,
            body = self.body.get().filter(|body| !body.is_empty()),
            status = self.status.get().copied().unwrap_or_default(),
            forwarded = self.is_forwarded.then_some(true),
            scope = self.scope.get().filter(|scope| !scope.is_empty()),
            "audit"
        );
    }
}
