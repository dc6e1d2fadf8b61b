//! Locks and semaphores. Each acquisition has its own owner, so a repeated request gets the same permit.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::Client;
use crate::error::Error;
use crate::transport::Request;
use crate::{clock, new_id};

/// The broker's locks.
#[derive(Clone, Copy, Debug)]
pub struct Locks<'a>(&'a Client);

/// A held lock, or one permit of a semaphore. It expires unless it is renewed, and dropping it does not release it.
#[derive(Debug)]
#[must_use]
pub struct Lock {
    client: Client,
    name: String,
    owner: String,
    ttl_seconds: u64,
    permit: Permit,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Permit {
    #[serde(alias = "acquired", alias = "renewed")]
    is_granted: bool,
    slot: u64,
    token: u64,
    guard: Value,
}

impl Client {
    /// Locks and semaphores.
    pub fn locks(&self) -> Locks<'_> {
        Locks(self)
    }
}

impl Locks<'_> {
    /// Takes a lock for `ttl`. Returns `None` at once if it is held.
    pub async fn acquire(self, name: &str, ttl: Duration) -> Result<Option<Lock>, Error> {
        self.acquire_permit(name, 1, ttl).await
    }

    /// Takes one of a semaphore's `limit` permits. Returns `None` at once if all are held.
    pub async fn acquire_permit(
        self,
        name: &str,
        limit: u32,
        ttl: Duration,
    ) -> Result<Option<Lock>, Error> {
        let (owner, ttl_seconds) = (new_id(), clock::seconds(ttl));
        let operation = json!({
            "op": "acquire", "name": name, "owner": owner, "ttlSeconds": ttl_seconds, "limit": limit,
        });
        let permit = send(self.0, operation).await?;
        let (client, name) = (self.0.clone(), name.to_owned());
        Ok(permit.is_granted.then_some(Lock { client, name, owner, ttl_seconds, permit }))
    }
}

impl Lock {
    /// The fencing token, which increases with every grant and renewal.
    pub fn token(&self) -> u64 {
        self.permit.token
    }

    /// Restarts the TTL. Returns `false` if the lock was lost.
    pub async fn renew(&mut self) -> Result<bool, Error> {
        let operation = json!({
            "op": "renew", "name": self.name, "owner": self.owner, "ttlSeconds": self.ttl_seconds,
            "slot": self.permit.slot, "token": self.permit.token,
        });
        let permit = send(&self.client, operation).await?;
        let is_granted = permit.is_granted;
        if is_granted {
            self.permit = permit;
        }
        Ok(is_granted)
    }

    /// Releases the lock, unless it was lost.
    pub async fn release(self) -> Result<(), Error> {
        let Permit { slot, token, .. } = self.permit;
        let operation = json!({"op": "release", "name": self.name, "slot": slot, "token": token});
        send(&self.client, operation).await.map(drop)
    }

    pub(crate) fn guard(&self) -> &Value {
        &self.permit.guard
    }
}

async fn send(client: &Client, operation: Value) -> Result<Permit, Error> {
    #[derive(Deserialize)]
    struct Response {
        results: [Permit; 1],
    }
    let request = Request::post(&["locks"]).json(&Value::Array(vec![operation]));
    let Response { results: [permit] } = client.connection.call(&request).await?;
    Ok(permit)
}
