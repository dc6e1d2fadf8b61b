//! Sends producers from a standby back to their bootstrap servers, among which they find the primary.
//!
//! A standby serves consumers, and a Metadata request does not say what its client wants. The leader therefore remembers who has
//! tried to write, by address and client ID, and every node asks it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kafka_protocol::messages::MetadataResponse;
use parking_lot::Mutex;
use queen_kafka_wire::request::{Header, InitProducerId, Metadata, Request};
use queen_record::hash::tx_hash;
use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::error::{Closed, Code, Failure};
use crate::forward;
use crate::response::Response;

const WRITERS_MAX: usize = 16_384;
const REMEMBERED: Duration = Duration::from_secs(30);
/// The first version of Metadata with `REBOOTSTRAP_REQUIRED`.
const REBOOTSTRAP_VERSION: i16 = 13;

/// A request of a client, as the leader hears of it.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Visit {
    /// The hash of its address and its client ID.
    client: [u8; 16],
    purpose: Purpose,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Purpose {
    Write,
    /// A transactional producer looks for its coordinator before it knows any topic.
    FindCoordinator,
    /// Metadata that may create topics. librdkafka's consumers do not allow that, so they can share a producer's default client ID.
    UseTopics,
    /// Metadata without topics.
    ListBrokers,
}

/// When each client last tried to write, and how.
#[derive(Default)]
pub(crate) struct Writers(Mutex<BTreeMap<[u8; 16], (Instant, Purpose)>>);

/// Fails with `REBOOTSTRAP_REQUIRED` for the Metadata request of a producer. Call it on the leader.
pub(crate) async fn judge(
    call: &Call<'_>,
    Visit { client, purpose }: Visit,
) -> Result<(), Failure> {
    let lead = call.lead().await?;
    let mut writers = lead.writers.0.lock();
    let last =
        writers.get(&client).filter(|(at, _)| at.elapsed() < REMEMBERED).map(|(_, last)| *last);
    match (purpose, last) {
        (Purpose::Write | Purpose::FindCoordinator, _) => {
            if writers.len() >= WRITERS_MAX {
                writers.clear();
            }
            writers.insert(client, (Instant::now(), purpose));
            Ok(())
        }
        (Purpose::UseTopics, Some(_)) | (Purpose::ListBrokers, Some(Purpose::FindCoordinator)) => {
            Err(Code::RebootstrapRequired.into())
        }
        _ => Ok(()),
    }
}

/// The response that sends a producer on; `None` for any other request. A client without that response is disconnected.
pub(crate) async fn redirect(
    call: &Call<'_>,
    header: &Header,
    request: &Request,
) -> Result<Option<Response>, Closed> {
    let purpose = match request {
        Request::Produce(_)
        | Request::InitProducerId(InitProducerId { transactional_id: None, .. }) => Purpose::Write,
        // This one goes to the group's coordinator, so the producer would never look for its own.
        Request::TxnOffsetCommit(..)
        | Request::FindCoordinator { key_type: 1, .. }
        | Request::FindCoordinators { key_type: 1, .. } => Purpose::FindCoordinator,
        Request::Metadata(Metadata { topics: Some(_), allow_creation: true }, _) => {
            Purpose::UseTopics
        }
        Request::Metadata(Metadata { topics: Some(names), .. }, ids)
            if names.is_empty() && ids.is_empty() =>
        {
            Purpose::ListBrokers
        }
        _ => return Ok(None),
    };
    if !call.api.topics.history().is_standby {
        return Ok(None);
    }
    let visit =
        Visit { client: tx_hash(&format!("{} {}", call.peer.ip(), header.client_id)).0, purpose };
    let judged = if call.is_leader().await {
        judge(call, visit).await
    } else {
        forward::send_visit(call, visit).await
    };
    // Without an answer from the leader, the client is served as a consumer.
    let is_producer = judged.is_err_and(|failure| failure.code == Code::RebootstrapRequired);
    // No error of a coordinator makes a client ask for metadata, but a lost connection does.
    if purpose == Purpose::FindCoordinator || is_producer && header.version < REBOOTSTRAP_VERSION {
        return Err(Closed::Normally);
    }
    let body = || MetadataResponse::default().with_error_code(Code::RebootstrapRequired.code());
    is_producer.then(|| Response::new(header, &body(), &call.server.budgets.responses)).transpose()
}
