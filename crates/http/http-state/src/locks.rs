//! Locks and semaphores: a thin layer over keys.
//!
//! A permit is a key that expires: `<name>#<slot>` in its own namespace, with the owner in its value. **The token is the key's
//! version**, so whoever holds a permit can fence anything that writes keys or rides in a transaction: the answer has that
//! condition ready. The operations of one call are independent of each other.

pub(super) mod read;

use std::ops::Not;
use std::time::Instant;

use bytes::Bytes;
use queen_api::{Expiry, KvAction, KvLost, KvOp, KvOutcome, KvRead, KvResult, RequestId};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::json::Json;
use queen_http_core::shared::wide;
use queen_http_core::wire::{ErrorResponse, TimeOffset};
use queen_http_core::{attempt, routes};
use queen_record::hash::checksum;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use self::read::{LockAction, LockOp, SLOTS_MAX};
use crate::schemas::LockRequest;

/// Where permits are.
const NAMESPACE: &str = queen_model::LOCK_NAMESPACE;
/// How often a free slot is tried that somebody else takes first.
const TRIES: usize = 4;

routes! {
    call(body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Never, locality: Leader, load: Light,
        errors: ErrorFormat::Kv, switch: Some(Flag::Kv),
    }
}

/// Acquire, renew, release or inspect locks.
///
/// A lock is a semaphore with a `limit` of 1. The operations in a request are independent of each other.
///
/// - `acquire` does not wait. If the lock is held, retry later.
/// - Repeating an `acquire` with the same `owner` returns the same permit.
/// - `token` is a fencing token that increases with every grant and renewal.
/// - `guard` is a KV condition that is true while the permit is held. Add it to a KV request, or to `kv` in a transaction, to write
///   only while you hold the lock.
#[utoipa::path(
    post, path = "/api/v1/locks", tag = "locks", operation_id = "Locks",
    request_body = LockRequest<'static>,
    responses(
        (status = 200, body = LocksResponse<'static>, description = "The result of each operation, in request order"),
        (status = 400, body = ErrorResponse, description = "Invalid operation. `reason` identifies the problem"),
    ),
)]
async fn call(call: &Call<'_>, body: &[u8]) -> Handled {
    let ops = read::call(body)?;
    if !ops.is_empty() {
        call.count_keys(ops.iter().any(|op| !matches!(op.action, LockAction::Get)))?;
    }
    call.some_room().await?;
    let mut outcomes = Vec::new();
    for op in &ops {
        let asked = Instant::now();
        let done = Keeper { call, name: &op.name }.carry_out(&op.action).await?;
        let is_refused = matches!(done, Done::Refused(..));
        call.options.metrics.lock(operation_name(&op.action), is_refused, asked.elapsed());
        outcomes.push(done);
    }
    let response = LocksResponse {
        results: ops
            .iter()
            .zip(&outcomes)
            .enumerate()
            .map(|(at, (op, done))| render(at, op, done))
            .collect(),
    };
    call.respond_done(&response).await
}

#[derive(Serialize, ToSchema)]
pub(crate) struct LocksResponse<'a> {
    results: Vec<LockResult<'a>>,
}

/// A slot that somebody holds.
#[derive(Debug)]
struct Holder {
    slot: u16,
    owner: Option<String>,
    /// When the permit was granted first, if it has been renewed.
    renewed_since: Option<String>,
    row: KvRead,
}

impl Holder {
    fn since(&self) -> Since<'_> {
        self.renewed_since.as_deref().map_or(Since::Row(TimeOffset(self.row.updated)), Since::Kept)
    }
}

/// When a permit was granted first. Before its first renewal, that is the time of its row.
#[derive(Serialize)]
#[serde(untagged)]
enum Since<'a> {
    Kept(&'a str),
    Row(TimeOffset),
}

/// The value of a permit's key. A KV request can have put anything there.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Permit {
    owner: Value,
    since: Value,
}

/// What an operation came to.
#[derive(Debug)]
enum Done {
    Granted {
        slot: u16,
        token: u64,
        owner: Option<String>,
        is_again: bool,
    },
    Renewed {
        slot: u16,
        token: u64,
    },
    Released {
        slot: u16,
    },
    /// Not done: why, and who holds what was asked for.
    Refused(&'static str, Vec<Holder>),
    Held(Vec<Holder>),
}

/// The keys of one lock.
struct Keeper<'a, 'c> {
    call: &'a Call<'c>,
    name: &'a str,
}

impl Keeper<'_, '_> {
    async fn carry_out(&self, action: &LockAction) -> Result<Done, ApiError> {
        match action {
            LockAction::Acquire { ttl, owner, limit } => {
                self.acquire(*ttl, owner.as_deref(), *limit).await
            }
            LockAction::Renew { token, ttl, slot, owner } => {
                self.renew(*token, *ttl, *slot, owner.as_deref()).await
            }
            LockAction::Release { token, slot } => self.release(*token, *slot).await,
            LockAction::Get => Ok(Done::Held(self.holders(SLOTS_MAX).await?)),
        }
    }

    async fn acquire(&self, ttl: i64, owner: Option<&str>, limit: u16) -> Result<Done, ApiError> {
        // A lock that is free takes one step.
        let mut holders = if limit > 1 { self.holders(limit).await? } else { Vec::new() };
        for _ in 0..TRIES {
            let own = |holder: &&Holder| owner.is_some() && holder.owner.as_deref() == owner;
            if let Some(held) = holders.iter().find(own) {
                let (slot, token, owner) = (held.slot, held.row.version, held.owner.clone());
                return Ok(Done::Granted { slot, token, owner, is_again: true });
            }
            let is_free = |slot: &u16| holders.binary_search_by_key(slot, |it| it.slot).is_err();
            let free: Vec<u16> = (0..limit).filter(is_free).collect();
            // Who ask at the same time mostly try different ones; one owner who asks twice tries the same, and finds it held.
            let chance = match owner {
                Some(owner) => checksum(owner.as_bytes()) % 256,
                None => u64::from(attempt::new_id().0[15]),
            };
            let drawn = chance * wide(free.len()) / 256;
            let Some(slot) = usize::try_from(drawn).ok().and_then(|at| free.get(at)).copied()
            else {
                return Ok(Done::Refused("held", holders));
            };
            if let Some(token) = self.write(slot, ttl, owner, None, 0).await? {
                let owner = owner.map(str::to_owned);
                return Ok(Done::Granted { slot, token, owner, is_again: false });
            }
            // Somebody was faster.
            holders = self.holders(limit).await?;
        }
        let is_held = holders.len() >= usize::from(limit);
        Ok(Done::Refused(if is_held { "held" } else { "contended" }, holders))
    }

    async fn renew(
        &self,
        token: u64,
        ttl: i64,
        slot: u16,
        owner: Option<&str>,
    ) -> Result<Done, ApiError> {
        // Once more when the holder itself has renewed meanwhile.
        for _ in 0..2 {
            let Some(held) = self.holder(slot).await? else {
                return Ok(Done::Refused("lost", Vec::new()));
            };
            // A token whose renewal was not answered is still the owner's.
            let is_own = owner.is_some() && held.owner.as_deref() == owner;
            if held.row.version != token && !is_own {
                return Ok(Done::Refused("lost", vec![held]));
            }
            let since = Json::of(&held.since())?;
            let (owner, since) = (held.owner.as_deref(), Some(since.as_slice()));
            if let Some(token) = self.write(slot, ttl, owner, since, held.row.version).await? {
                return Ok(Done::Renewed { slot, token });
            }
        }
        Ok(Done::Refused("lost", self.holder(slot).await?.into_iter().collect()))
    }

    async fn release(&self, token: u64, slot: u16) -> Result<Done, ApiError> {
        let action = KvAction::Delete { key: self.key(slot), expect: Some(token) };
        match self.keys(action).await? {
            KvResult::Judged { done: Ok(()), .. } => Ok(Done::Released { slot }),
            KvResult::Judged { done: Err(KvLost::Absent), .. } => {
                Ok(Done::Refused("lost", Vec::new()))
            }
            _ => Ok(Done::Refused("lost", self.holder(slot).await?.into_iter().collect())),
        }
    }

    /// Writes a permit over the version that is expected; its token, or nothing when another one stands there.
    async fn write(
        &self,
        slot: u16,
        ttl: i64,
        owner: Option<&str>,
        since: Option<&[u8]>,
        expect: u64,
    ) -> Result<Option<u64>, ApiError> {
        let mut value = Json::new();
        value.raw("{").field("owner").option(owner, |json, owner| json.string(owner));
        if let Some(since) = since {
            value.field("since").verbatim(since);
        }
        value.raw("}");
        let value = Bytes::copy_from_slice(value.as_slice());
        let (key, expires) = (self.key(slot), Expiry::After(ttl));
        let put = KvAction::Put { key, value, expires, expect: Some(expect) };
        Ok(match self.keys(put).await? {
            KvResult::Judged { done: Ok(()), version, .. } => Some(version),
            _ => None,
        })
    }

    /// Who holds the slots below `limit`, in their order.
    async fn holders(&self, limit: u16) -> Result<Vec<Holder>, ApiError> {
        if limit == 1 {
            return Ok(self.holder(0).await?.into_iter().collect());
        }
        let (prefix, rows_max) = (format!("{}#", self.name), usize::from(SLOTS_MAX));
        let page = KvAction::GetPrefix { prefix, after: None, limit: rows_max, keys_only: false };
        let rows = match self.keys(page).await? {
            KvResult::Page { rows, .. } => rows,
            _ => Vec::new(),
        };
        let of = |row: KvRead| {
            let (_, slot) = row.key.rsplit_once('#')?;
            // Other keys than permits are nobody's business here.
            let is_plain = slot == "0" || slot.starts_with(|first| ('1'..='9').contains(&first));
            let number = slot.parse().ok().filter(|_| is_plain)?;
            Some(holder(number, row))
        };
        let mut holders: Vec<Holder> = rows.into_iter().filter_map(of).collect();
        holders.retain(|holder| holder.slot < limit);
        holders.sort_by_key(|holder| holder.slot);
        Ok(holders)
    }

    async fn holder(&self, slot: u16) -> Result<Option<Holder>, ApiError> {
        Ok(match self.keys(KvAction::Get { key: self.key(slot) }).await? {
            KvResult::Got(Some(row)) => Some(holder(slot, row)),
            _ => None,
        })
    }

    fn key(&self, slot: u16) -> String {
        format!("{}#{slot}", self.name)
    }

    /// Carries out one operation on keys, each time as a call of its own.
    async fn keys(&self, action: KvAction) -> Result<KvResult, ApiError> {
        let op = KvOp { namespace: NAMESPACE.to_owned(), action, is_required: false };
        let request = RequestId { id: attempt::new_id(), asked_before: None };
        let call = self.call;
        match call.api()?.kv(call.tenant, vec![op], request, call.deadline()).await? {
            KvOutcome::Done(results) => results.into_iter().next().ok_or_else(ApiError::panicked),
            KvOutcome::Refused(_) => Err(ApiError::panicked()),
        }
    }
}

fn holder(slot: u16, row: KvRead) -> Holder {
    let Permit { owner, since } =
        serde_json::from_slice(row.value.as_deref().unwrap_or_default()).unwrap_or_default();
    let text = |value| if let Value::String(text) = value { Some(text) } else { None };
    Holder { slot, owner: text(owner), renewed_since: text(since), row }
}

fn operation_name(action: &LockAction) -> &'static str {
    match action {
        LockAction::Acquire { .. } => "acquire",
        LockAction::Renew { .. } => "renew",
        LockAction::Release { .. } => "release",
        LockAction::Get => "get",
    }
}

fn render<'a>(index: usize, op: &'a LockOp, done: &'a Done) -> LockResult<'a> {
    let mut result = LockResult {
        index,
        op: operation_name(&op.action),
        name: &op.name,
        ..LockResult::default()
    };
    let (verdict, named_slot) = match op.action {
        LockAction::Acquire { .. } => (&mut result.acquired, None),
        LockAction::Renew { slot, .. } => (&mut result.renewed, Some(slot)),
        LockAction::Release { slot, .. } => (&mut result.released, Some(slot)),
        LockAction::Get => (&mut result.held, None),
    };
    *verdict = Some(match done {
        Done::Refused(..) => false,
        Done::Held(holders) => !holders.is_empty(),
        Done::Granted { .. } | Done::Renewed { .. } | Done::Released { .. } => true,
    });
    if let Done::Granted { slot, token, .. } | Done::Renewed { slot, token } = *done {
        (result.slot, result.token) = (Some(slot), Some(token));
        result.guard = Some(LockGuard {
            op: "check",
            ns: NAMESPACE,
            key: format!("{}#{slot}", op.name),
            expect: token,
            required: true,
        });
    }
    match done {
        Done::Granted { owner, is_again, .. } => {
            LockResult { owner: Some(owner.as_deref()), already: *is_again, ..result }
        }
        Done::Renewed { .. } => result,
        Done::Released { slot } => LockResult { slot: Some(*slot), ..result },
        Done::Refused(reason, found) => LockResult {
            reason: Some(reason),
            slot: named_slot,
            holders: Some(holders(found, false)),
            ..result
        },
        Done::Held(found) => LockResult { holders: Some(holders(found, true)), ..result },
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct LockGuard {
    op: &'static str,
    ns: &'static str,
    key: String,
    expect: u64,
    required: bool,
}

/// If the operation did not succeed, `reason` is `held`, `contended` or `lost`.
#[derive(Default, Serialize, ToSchema)]
pub(crate) struct LockResult<'a> {
    index: usize,
    op: &'static str,
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    acquired: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    renewed: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    released: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    held: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    slot: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<Option<&'a str>>,
    #[serde(skip_serializing_if = "Not::not")]
    already: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    guard: Option<LockGuard>,
    #[serde(skip_serializing_if = "Option::is_none")]
    holders: Option<Vec<LockHolder<'a>>>,
}

fn holders(holders: &[Holder], is_whole: bool) -> Vec<LockHolder<'_>> {
    holders
        .iter()
        .map(|holder| LockHolder {
            slot: holder.slot,
            owner: holder.owner.as_deref(),
            lock_lease: is_whole.then(|| LockLease {
                token: holder.row.version,
                since: holder.since(),
                expires_at: holder.row.expires.map(TimeOffset),
                renewed_at: TimeOffset(holder.row.updated),
            }),
        })
        .collect()
}

#[derive(Serialize, ToSchema)]
pub(crate) struct LockHolder<'a> {
    slot: u16,
    #[schema(required)]
    owner: Option<&'a str>,
    #[serde(flatten)]
    lock_lease: Option<LockLease<'a>>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LockLease<'a> {
    token: u64,
    #[schema(value_type = String)]
    since: Since<'a>,
    #[schema(required)]
    expires_at: Option<TimeOffset>,
    renewed_at: TimeOffset,
}
