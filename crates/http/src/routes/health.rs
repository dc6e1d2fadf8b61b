//! `GET /health`: from memory only; the body is there whatever the status.

use std::time::Duration;

use hyper::StatusCode;
use queen_api::{Api, Health};
use queen_model::KINDS_VERSION;

use crate::app::Call;
use crate::error::{self, Answer};
use crate::json::Json;

/// 200 when the node serves, else 503 with the reason.
pub(crate) fn health<A: Api>(call: &Call<'_, A>) -> Answer {
    let health = call.gate.health();
    let (status, word) = if health.serving {
        (StatusCode::OK, "healthy")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "settling")
    };
    let mut json = Json::new();
    json.raw("{").field("status").string(word).field("engine").string("raft");
    json.field("version").string(call.options.version);
    if let Some(reason) = &health.reason {
        json.field("reason").string(reason);
    }
    if let Some(damage) = &health.damage {
        json.field("damage").string(damage);
    }
    node(json.field("raft").raw("{"), &health);
    // What entries may hold, and the newest that this build reads.
    json.field("clusterVersion").u64(health.catalogue.into());
    json.field("kinds").u64(KINDS_VERSION.into());
    apply(json.field("apply"), &health);
    json.raw("}}");
    error::json(status, json)
}

/// The entry that stopped the node, and those that were left out.
fn apply(json: &mut Json, health: &Health) {
    json.raw("{").field("failure");
    match &health.refused {
        None => json.null(),
        Some(refused) => {
            // The state refuses an entry for what it says: every node does.
            json.raw("{").field("class").string("deterministic");
            json.field("command").string(&refused.command).field("digest").string(&refused.digest);
            json.field("effect").string(&refused.effect).field("error").string(&refused.error);
            json.field("index").u64(refused.index.0).field("term").u64(refused.term).raw("}")
        }
    };
    json.field("skipped").raw("[");
    for skipped in &health.skipped {
        json.next().raw("{").field("index").u64(skipped.index).field("term").u64(skipped.term);
        json.field("digest").string(&skipped.digest);
        json.field("atMs").i64(skipped.at_ms).raw("}");
    }
    json.raw("]}");
}

/// The fields that `/metrics` shows too.
pub(crate) fn node(json: &mut Json, health: &Health) {
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    json.field("role").string(health.role).field("leader").bool(health.has_leader);
    json.field("term").u64(health.term).field("applied").u64(health.applied);
    json.field("commit").u64(health.committed).field("lag").u64(ms(health.lag));
    if health.is_clustered {
        json.field("quorumAckMs").option(health.quorum_ack.map(ms), Json::u64);
    }
    json.field("storageReady").bool(health.storage_ready);
}
