//! Locks and semaphores: a thin layer over keys.
//!
//! A permit is a key that expires: `<name>#<slot>` in its own namespace, with the owner in its value. **The token is the key's
//! version**, so whoever holds a permit can fence anything that writes keys or rides in a transaction: the answer has that
//! condition ready. The operations of one call are independent of each other.

mod read;

use std::time::Instant;

use bytes::Bytes;
use queen_api::{Api, Expiry, KvAction, KvLost, KvOp, KvOutcome, KvRead, KvResult, RequestId};
use queen_record::hash::checksum;
use serde_json::Value;

use self::read::{LockAction, LockOp, SLOTS_MAX};
use crate::app::Call;
use crate::attempt;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::routes::shared::wide;

/// Where permits are.
const NAMESPACE: &str = queen_model::LOCK_NAMESPACE;
/// How often a free slot is tried that somebody else takes first.
const TRIES: usize = 4;

/// Carries out the operations of a body, one after the other.
pub(crate) async fn call<A: Api>(call: &Call<'_, A>, body: &[u8]) -> Result<Answer, ApiError> {
    let ops = read::call(body)?;
    if !ops.is_empty() {
        call.count_keys(ops.iter().any(|op| !matches!(op.action, LockAction::Get)))?;
    }
    call.some_room().await?;
    let mut json = Json::new();
    json.raw("{").field("results").raw("[");
    for (at, op) in ops.iter().enumerate() {
        let asked = Instant::now();
        let done = Keeper { call, name: &op.name }.carry_out(&op.action).await?;
        let is_refused = matches!(done, Done::Refused(..));
        call.options.metrics.lock(words(&op.action).0, is_refused, asked.elapsed());
        render(json.next(), at, op, &done);
    }
    json.raw("]}");
    let room = call.room_for_done(wide(json.as_slice().len())).await;
    Ok(error::ok_in(room, json))
}

/// A slot that somebody holds.
#[derive(Debug)]
struct Holder {
    slot: u16,
    owner: Option<String>,
    /// When the permit was granted first, as JSON.
    since: Bytes,
    row: KvRead,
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
struct Keeper<'a, 'c, A> {
    call: &'a Call<'c, A>,
    name: &'a str,
}

impl<A: Api> Keeper<'_, '_, A> {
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
            let is_free = |slot: &u16| holders.iter().all(|holder| holder.slot != *slot);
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
            let (owner, since) = (held.owner.as_deref(), Some(&*held.since));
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

    /// Who holds the slots below `limit`.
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
            let number = slot.parse().ok().filter(|number: &u16| number.to_string() == slot)?;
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
    let value: Value =
        serde_json::from_slice(row.value.as_deref().unwrap_or_default()).unwrap_or_default();
    let owner = value.get("owner").and_then(Value::as_str).map(str::to_owned);
    // Before the first renewal it is the time of the row.
    let since = if let Some(since) = value.get("since").filter(|since| since.is_string()) {
        since.to_string().into()
    } else {
        let mut json = Json::new();
        json.iso_offset(row.updated);
        Bytes::copy_from_slice(json.as_slice())
    };
    Holder { slot, owner, since, row }
}

/// An operation's name, and what it says of itself when it is done.
fn words(action: &LockAction) -> (&'static str, &'static str) {
    match action {
        LockAction::Acquire { .. } => ("acquire", "acquired"),
        LockAction::Renew { .. } => ("renew", "renewed"),
        LockAction::Release { .. } => ("release", "released"),
        LockAction::Get => ("get", "held"),
    }
}

fn render(json: &mut Json, at: usize, op: &LockOp, done: &Done) {
    let (name, said) = words(&op.action);
    json.raw("{").field("index").u64(wide(at)).field("op").string(name);
    json.field("name").string(&op.name);
    json.field(said).bool(match done {
        Done::Refused(..) => false,
        Done::Held(holders) => !holders.is_empty(),
        Done::Granted { .. } | Done::Renewed { .. } | Done::Released { .. } => true,
    });
    match done {
        Done::Granted { slot, token, owner, is_again } => {
            json.field("slot").u64((*slot).into()).field("token").u64(*token);
            json.field("owner").option(owner.as_deref(), |json, owner| json.string(owner));
            if *is_again {
                json.field("already").bool(true);
            }
            guard(json, &op.name, *slot, *token);
        }
        Done::Renewed { slot, token } => {
            json.field("slot").u64((*slot).into()).field("token").u64(*token);
            guard(json, &op.name, *slot, *token);
        }
        Done::Released { slot } => {
            json.field("slot").u64((*slot).into());
        }
        Done::Refused(reason, found) => {
            json.field("reason").string(reason);
            if let LockAction::Renew { slot, .. } | LockAction::Release { slot, .. } = op.action {
                json.field("slot").u64(slot.into());
            }
            holders(json, found, false);
        }
        Done::Held(found) => holders(json, found, true),
    }
    json.raw("}");
}

/// The condition that holds as long as the permit does: to ride in a transaction, or in a call about keys.
fn guard(json: &mut Json, name: &str, slot: u16, token: u64) {
    json.field("guard").raw("{").field("op").string("check").field("ns").string(NAMESPACE);
    json.field("key").string(&format!("{name}#{slot}")).field("expect").u64(token);
    json.field("required").bool(true).raw("}");
}

fn holders(json: &mut Json, holders: &[Holder], is_whole: bool) {
    json.field("holders").raw("[");
    for holder in holders {
        json.next().raw("{").field("slot").u64(holder.slot.into());
        json.field("owner").option(holder.owner.as_deref(), |json, owner| json.string(owner));
        if is_whole {
            json.field("token").u64(holder.row.version).field("since").verbatim(&holder.since);
            json.field("expiresAt").option(holder.row.expires, Json::iso_offset);
            json.field("renewedAt").iso_offset(holder.row.updated);
        }
        json.raw("}");
    }
    json.raw("]");
}
