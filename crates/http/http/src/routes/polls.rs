//! `POST /api/v1/polls/end`, and the pops that it can end.
//!
//! To the broker, an ended poll is one whose client has left: the call is dropped, which gives
//! back any lease that it was being granted.

use std::time::Duration;

use hyper::header::{HeaderName, HeaderValue};
use hyper::http::request::Parts;
use queen_api::{PopRequest, PopTarget};
use queen_http_core::call::Call;
use queen_http_core::error::{self, Answer, ApiError, Handled};
use queen_http_core::query::Query;
use queen_http_core::route::Rules;
use queen_http_core::route::rules::LongPoll;
use queen_http_core::wire::ErrorResponse;
use queen_http_core::{read, routes, shared};
use serde::Deserialize;
use tokio::time::Instant;
use utoipa::ToSchema;

use super::{pop, pop_keys};

/// The ID by which a client can end its poll.
pub(super) static POLL_ID: HeaderName = HeaderName::from_static("queen-poll-id");
const CAN_END: HeaderName = HeaderName::from_static("queen-can-end-polls");
/// How long after its timeout a poll with an ID responds at the latest.
const OVERRUN_MAX: Duration = Duration::from_millis(1500);
/// How long pops may still be answered when the node stops.
const STOP_GRACE: Duration = Duration::from_millis(500);

routes! {
    end(body) {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Light,
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", expecting = "an object with \"pollId\" and \"queue\"")]
pub(crate) struct EndPollRequest {
    /// The pop's header `Queen-Poll-Id`: 16 to 64 random characters.
    poll_id: String,
    queue: String,
    /// Required if the pop names a partition.
    partition: Option<String>,
    /// Required if the pop names a group.
    consumer_group: Option<String>,
}

/// End a long poll.
///
/// Makes the pop with this ID respond at once, even if it arrives after this request. Read its
/// response, which can still have messages, and repeat this request until then.
/// It needs the pop's tenant and grants. See [Ending a long poll](worker-reference.md#ending-a-long-poll).
#[utoipa::path(
    post, path = "/api/v1/polls/end", tag = "messages", operation_id = "EndPoll",
    request_body = EndPollRequest,
    responses(
        (status = 204, description = "The end is recorded, whether or not such a poll is waiting"),
        (status = 400, body = ErrorResponse, description = "Invalid request"),
    ),
)]
fn end(call: &Call<'_>, body: &[u8]) -> Handled {
    let EndPollRequest { poll_id, queue, partition, consumer_group } = read::body(body)?;
    let pop = allowed_pop(call, queue, partition, consumer_group.as_deref())?;
    let name = Name::of(Kind::PollId, &pop, poll_id.as_bytes()).map_err(ApiError::bad_request)?;
    call.guard.polls.end(call.tenant, name);
    Ok(error::no_content())
}

/// The pop that a body names, if the caller may send it.
pub(super) fn allowed_pop(
    call: &Call<'_>,
    queue: String,
    partition: Option<String>,
    group: Option<&str>,
) -> Result<PopRequest, ApiError> {
    let target = match partition {
        Some(partition) => PopTarget::Partition { queue, partition },
        None => PopTarget::Queue(queue),
    };
    let without_query = Call { query: Query::new(None), ..*call };
    let mut pop = pop::request(&without_query, target).map_err(|it| ApiError::bad_request(it.0))?;
    pop.group = shared::group(group);
    check_grants(call, &pop).map(|()| pop)
}

/// Runs a pop until it has a response or is ended.
pub(super) async fn deliver(
    call: &Call<'_>,
    pop: PopRequest,
    key: Option<&[u8]>,
    id: &[u8],
) -> Handled {
    let name = Name::of(Kind::PollId, &pop, id).map_err(ApiError::bad_pop)?;
    let Some(waiting) = call.guard.polls.begin(call.tenant, name) else {
        check_grants(call, &pop)?;
        return Ok(pop::ended(&call.query));
    };
    tokio::select! {
        biased;
        answer = pop_keys::deliver(call, pop, key) => answer,
        () = waiting.ended() => Ok(pop::ended(&call.query)),
    }
}

pub(super) fn check_grants(call: &Call<'_>, pop: &PopRequest) -> Result<(), ApiError> {
    call.api()?.is_consumer(pop)?;
    Ok(())
}

/// A client may use one text as both, and the end of a poll must not release its key.
#[derive(Clone, Copy, Hash)]
pub(super) enum Kind {
    PollId,
    PopKey,
}

/// It has all that grants can name, so only a caller who may send a pop can end it.
#[derive(Hash)]
pub(super) struct Name<'a> {
    kind: Kind,
    pub(super) queue: &'a str,
    partition: Option<&'a str>,
    pub(super) group: &'a str,
    pub(super) id: &'a [u8],
}

impl<'a> Name<'a> {
    pub(super) fn of(kind: Kind, pop: &'a PopRequest, id: &'a [u8]) -> Result<Self, String> {
        let (header, noun) = match kind {
            Kind::PollId => ("Queen-Poll-Id", "poll ID"),
            Kind::PopKey => ("Queen-Pop-Key", "pop key"),
        };
        // Completed messages cannot be given back.
        if pop.commit_on_delivery {
            return Err(format!("{header} cannot be combined with commitOnDelivery or autoAck"));
        }
        if !(16..=64).contains(&id.len()) {
            return Err(format!("the {noun} has {} bytes: use 16 to 64, such as a UUID", id.len()));
        }
        let (queue, partition) = match &pop.target {
            PopTarget::Queue(queue) => (queue, None),
            PopTarget::Partition { queue, partition } => (queue, Some(partition.as_str())),
            PopTarget::Labels { .. } => {
                return Err(format!("{header} requires a pop from one queue"));
            }
        };
        Ok(Self { kind, queue, partition, group: &pop.group, id })
    }
}

/// What the node that receives a poll owes to its client.
pub(crate) struct Terms {
    can_end: bool,
    deadline: Option<Instant>,
}

impl Terms {
    /// The terms of a request that arrives now.
    pub(crate) fn of(parts: &Parts, rules: &Rules) -> Self {
        let can_end =
            rules.leases && rules.long_poll.is_some() && parts.headers.contains_key(&POLL_ID);
        Self { can_end, deadline: can_end.then(|| deadline(parts)).flatten() }
    }

    /// Completes when the poll must respond without messages.
    pub(crate) async fn cut_short(&self, stopping: impl Future<Output = ()>) {
        let stopped = async {
            stopping.await;
            tokio::time::sleep(STOP_GRACE).await;
        };
        match self.deadline {
            Some(deadline) => {
                let (Ok(()) | Err(_)) = Box::pin(tokio::time::timeout_at(deadline, stopped)).await;
            }
            None => stopped.await,
        }
    }

    /// Tells the client if its polls can be ended.
    pub(crate) fn announce(&self, mut answer: Answer) -> Answer {
        if self.can_end {
            answer.headers_mut().insert(CAN_END, HeaderValue::from_static("true"));
        }
        answer
    }
}

/// The response to a poll that is cut short. A leader that has failed may have granted it a lease.
pub(crate) fn interrupted(parts: &Parts, rules: &Rules, poll: LongPoll) -> Handled {
    if rules.leases && parts.headers.contains_key(&pop_keys::POP_KEY) {
        return Err(pop_keys::outcome_unknown());
    }
    (poll.empty)(&Query::new(parts.uri.query()))
}

/// When a poll that arrives now must respond. The wait for a leader would otherwise extend it
/// until its client gives up, and behind a proxy it would then take a message that nobody reads.
fn deadline(parts: &Parts) -> Option<Instant> {
    // The handler reports an invalid timeout.
    let timeout_ms = Query::new(parts.uri.query()).integer("timeout").ok()??;
    let timeout = Duration::from_millis(timeout_ms.clamp(0, pop::TIMEOUT_MAX).unsigned_abs());
    Some(Instant::now() + timeout + OVERRUN_MAX)
}
