//! Cancels a message that was pushed.

use serde::Deserialize;
use serde_json::json;

use crate::client::Client;
use crate::error::Error;
use crate::transport::Request;

/// What had become of a message when it was cancelled.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Cancelled {
    /// The groups that had completed it.
    pub completed_by: Vec<String>,
    /// The groups that had it under a lease. A worker cancels its handler within about 2 seconds, unless it finishes first.
    pub held_by: Vec<String>,
}

impl Client {
    /// Cancels a message for all groups. Returns `None` if the partition retains no message with this ID.
    pub async fn cancel(
        &self,
        queue: &str,
        partition: &str,
        transaction_id: &str,
    ) -> Result<Option<Cancelled>, Error> {
        let body = json!({"queue": queue, "partition": partition, "transactionId": transaction_id});
        let (request, connection) = (Request::post(&["cancel"]).json(&body), &self.connection);
        match connection.call_until(connection.deadline(), &request, |_: &Cancelled| true).await {
            Err(error) if error.code.as_deref() == Some("message_not_found") => Ok(None),
            result => result.map(Some),
        }
    }
}
