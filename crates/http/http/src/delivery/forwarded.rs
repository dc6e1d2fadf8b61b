//! Gives back the lease of a forwarded request whose client left the follower.
//!
//! The leader's response is delivered once the follower's socket has it. The follower therefore gives each send of a leasing
//! request a random ID. If it does not pass the response on, it sends the leader a notice with that ID. The notice can overtake the
//! grant, so the leader remembers both recent receipts and recent notices.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, StatusCode};
use queen_http_core::attempt::{self, Attempt, DELIVERY};
use queen_http_core::error::{self, Answer, ApiError, Handled};
use queen_http_core::peers::Peers;
use queen_http_core::receipt::{Receipt, attach};
use queen_http_core::tenancy;
use queen_record::ids::Uuid;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};

use crate::app::App;
use crate::authorize::authorize;
use crate::forward::NotForwarded;
use crate::router::route_named;

/// The path of a notice, which is not part of the public API.
const NOTICE_PATH: &str = "/internal/undelivered";
/// The total weight of what a leader remembers: a few megabytes.
const REMEMBERED_MAX: usize = 32 * 1024;
/// Notices in flight, so that a crowd of leaving clients does not use up the leader's connections.
const NOTICES_MAX: usize = 8;
/// How long a notice may take, including the wait for its turn.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(5);

/// A node's state for both roles.
pub(crate) struct Deliveries {
    recent: Mutex<Recent>,
    sender: Arc<Sender>,
}

struct Sender {
    turns: Semaphore,
    /// Each unfinished notice holds a receiver.
    unfinished: watch::Sender<()>,
}

#[derive(Default)]
struct Recent {
    /// `None` if the notice came first.
    by_id: HashMap<Uuid, Option<Receipt>>,
    /// IDs and weights, oldest first.
    order: VecDeque<(Uuid, usize)>,
    weight: usize,
}

impl Recent {
    /// Returns the entry of `id` and removes it, or stores `receipt` if there is none.
    #[expect(clippy::option_option, reason = "an entry is a receipt or a notice")]
    fn meet(&mut self, id: Uuid, receipt: Option<Receipt>) -> Option<Option<Receipt>> {
        if let Some(found) = self.by_id.remove(&id) {
            return Some(found);
        }
        let weight = receipt.as_ref().map_or(1, |receipt| receipt.weight().max(1));
        while self.weight + weight > REMEMBERED_MAX
            && let Some((oldest, weight)) = self.order.pop_front()
        {
            self.by_id.remove(&oldest);
            self.weight -= weight;
        }
        self.by_id.insert(id, receipt);
        self.order.push_back((id, weight));
        self.weight += weight;
        None
    }
}

impl Default for Deliveries {
    fn default() -> Self {
        let (turns, unfinished) = (Semaphore::new(NOTICES_MAX), watch::Sender::new(()));
        Self { recent: Mutex::default(), sender: Arc::new(Sender { turns, unfinished }) }
    }
}

impl std::fmt::Debug for Deliveries {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Deliveries").finish_non_exhaustive()
    }
}

fn id_of(headers: &HeaderMap) -> Option<Uuid> {
    let id = headers.get(DELIVERY).filter(|_| attempt::is_forwarded(headers))?;
    Uuid::parse(id.to_str().ok()?)
}

/// Whether a request is a follower's notice.
pub(crate) fn is_notice<B>(request: &hyper::Request<B>) -> bool {
    request.uri().path() == NOTICE_PATH
        && request.method() == Method::POST
        && id_of(request.headers()).is_some()
}

/// Completes the follower's receipt with the result of its send.
pub(crate) fn settle(
    receipt: Option<Receipt>,
    result: Result<Answer, NotForwarded>,
) -> Result<Answer, NotForwarded> {
    match result {
        Ok(response) if response.status() == StatusCode::OK => Ok(attach(response, receipt)),
        // The leader may have granted a lease, which the dropped receipt gives back.
        Err(NotForwarded::Unknown(_)) => result,
        _ => {
            receipt.into_iter().for_each(Receipt::confirm);
            result
        }
    }
}

impl Deliveries {
    /// On the leader: remembers the receipt of a response to a follower.
    ///
    /// # Errors
    /// The follower has given up on the response already.
    pub(crate) fn remember(&self, headers: &HeaderMap, response: &Answer) -> Result<(), ApiError> {
        let Some(receipt) = response.extensions().get::<Receipt>() else { return Ok(()) };
        let Some(id) = id_of(headers) else { return Ok(()) };
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        match recent.meet(id, Some(receipt.clone())) {
            None => Ok(()),
            Some(_) => Err(ApiError::unavailable("retry", "the client has left".to_owned())),
        }
    }

    /// Waits until every notice was sent or has timed out.
    pub(crate) async fn finish(&self) {
        self.sender.unfinished.closed().await;
    }
}

impl App {
    /// On a follower: names the next send of a request that can lease, and returns its receipt.
    pub(crate) fn forwarded_receipt(
        &self,
        parts: &Parts,
        leader: &str,
        attempt: &mut Attempt,
    ) -> Option<Receipt> {
        let id = HeaderValue::from_bytes(&attempt::new_id().text()).ok()?;
        attempt.delivery = Some(id.clone());
        let (token, tenant) =
            (parts.headers.get(AUTHORIZATION), parts.headers.get(tenancy::HEADER));
        let notice = Notice {
            sender: Arc::clone(&self.deliveries.sender),
            peers: self.peers.clone(),
            leader: leader.to_owned(),
            headers: [
                (DELIVERY, Some(id)),
                (AUTHORIZATION, token.cloned()),
                (HeaderName::from_static(tenancy::HEADER), tenant.cloned()),
            ],
        };
        Some(Receipt::new(1, move || {
            // Without a runtime, the process is ending.
            if let Ok(runtime) = Handle::try_current() {
                runtime.spawn(notice.clone().send(notice.sender.unfinished.subscribe()));
            }
        }))
    }

    /// On the leader: handles a notice, which has the token of the client that left.
    pub(crate) async fn take_notice(&self, parts: &Parts) -> Handled {
        authorize(self, parts, route_named("PopQueue")).await?;
        let found = id_of(&parts.headers).and_then(|id| {
            self.deliveries.recent.lock().unwrap_or_else(PoisonError::into_inner).meet(id, None)
        });
        if let Some(Some(receipt)) = found {
            receipt.give_back();
        }
        Ok(error::no_content())
    }
}

#[derive(Clone)]
struct Notice {
    sender: Arc<Sender>,
    peers: Peers,
    leader: String,
    headers: [(HeaderName, Option<HeaderValue>); 3],
}

impl Notice {
    async fn send(self, _unfinished: watch::Receiver<()>) {
        let Self { sender, peers, leader, headers } = self;
        let headers = headers.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let sent = tokio::time::timeout(NOTICE_TIMEOUT, async {
            let _turn = sender.turns.acquire().await;
            peers.tell(headers.collect(), &leader, NOTICE_PATH).await
        });
        if let Err(reason) = sent.await.unwrap_or_else(|elapsed| Err(elapsed.to_string())) {
            tracing::debug!(%leader, reason, "cannot return an undelivered lease: it will expire");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: usize) -> Uuid {
        Uuid((number as u128).to_le_bytes())
    }

    #[test]
    fn a_notice_and_its_receipt_meet_in_either_order() {
        let (mut recent, receipt) = (Recent::default(), Receipt::new(1, || {}));
        assert!(recent.meet(id(1), Some(receipt.clone())).is_none());
        assert!(matches!(recent.meet(id(1), None), Some(Some(_))));
        assert!(recent.meet(id(2), None).is_none());
        assert!(matches!(recent.meet(id(2), Some(receipt.clone())), Some(None)));
    }

    #[test]
    fn the_leader_remembers_a_bounded_weight() {
        let (mut recent, heavy) = (Recent::default(), Receipt::new(REMEMBERED_MAX / 4, || {}));
        for number in 0..10 {
            recent.meet(id(number), Some(heavy.clone()));
        }
        assert_eq!(recent.by_id.len(), 4);
        for number in 10..3 * REMEMBERED_MAX {
            recent.meet(id(number), None);
        }
        assert_eq!((recent.by_id.len(), recent.order.len()), (REMEMBERED_MAX, REMEMBERED_MAX));
    }
}
