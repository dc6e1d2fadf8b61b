//! Keys: JSON values with a version and an expiry.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::client::Client;
use crate::error::Error;
use crate::transaction::Transaction;
use crate::transport::Request;

/// How long a key is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expiry {
    /// Until it is deleted.
    Never,
    /// For this time, rounded up to seconds.
    After(Duration),
}

/// A key that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry<T> {
    /// The value.
    pub value: T,
    /// The version, for [`Kv::put_if`].
    pub version: u64,
}

/// The result of a write.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Written {
    /// False if the version did not match, or if there was no key to delete.
    pub applied: bool,
    /// The key's value: the new one if a put or an increment was applied.
    pub value: Value,
    /// The version of that value, or 0.
    pub version: u64,
}

/// The keys of one namespace.
#[derive(Clone, Copy, Debug)]
pub struct Kv<'a> {
    client: &'a Client,
    namespace: &'a str,
}

impl Client {
    /// The keys of a namespace.
    pub fn kv<'a>(&'a self, namespace: &'a str) -> Kv<'a> {
        Kv { client: self, namespace }
    }
}

impl Kv<'_> {
    /// Reads a key.
    pub async fn get<T: DeserializeOwned>(self, key: &str) -> Result<Option<Entry<T>>, Error> {
        #[derive(Deserialize)]
        struct Response {
            results: [Row; 1],
        }
        #[derive(Deserialize)]
        struct Row {
            #[serde(default)]
            value: Value,
            version: Option<u64>,
            found: bool,
        }
        let body = json!([{"op": "get", "ns": self.namespace, "key": key}]);
        let Response { results: [row] } =
            self.client.connection.call(&Request::post(&["kv"]).json(&body).in_turn()).await?;
        let Some(version) = row.version.filter(|_| row.found) else { return Ok(None) };
        let value = serde_json::from_value(row.value)
            .map_err(|error| Error::invalid(format!("the key has another type: {error}")))?;
        Ok(Some(Entry { value, version }))
    }

    /// Sets a key.
    pub async fn put(
        self,
        key: &str,
        value: &impl Serialize,
        expiry: Expiry,
    ) -> Result<Written, Error> {
        self.client.commit_one(Transaction::new().put(self.namespace, key, value, expiry)).await
    }

    /// Sets a key if it has this version, or for 0 does not exist. Check [`Written::applied`].
    pub async fn put_if(
        self,
        key: &str,
        version: u64,
        value: &impl Serialize,
        expiry: Expiry,
    ) -> Result<Written, Error> {
        let put =
            Transaction::new().put_expecting(self.namespace, key, value, expiry, Some(version));
        self.client.commit_one(put).await
    }

    /// Adds to a counter exactly once. It is a conflict if the key holds no number.
    pub async fn incr(self, key: &str, delta: i64, expiry: Expiry) -> Result<Written, Error> {
        self.client.commit_one(Transaction::new().incr(self.namespace, key, delta, expiry)).await
    }

    /// Deletes a key.
    pub async fn delete(self, key: &str) -> Result<Written, Error> {
        self.client.commit_one(Transaction::new().delete(self.namespace, key)).await
    }
}
