//! A call on its way to whoever carries it out: under an id of its own, so that it can be sent again when its fate is not
//! known, and is carried out once.

use std::time::Duration;

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use queen_api::RequestId;
use queen_record::ids::Uuid;
use tokio::time::Instant;

/// What marks a call that was handed on.
const FORWARDED: HeaderName = HeaderName::from_static("x-queen-forwarded");
/// The id that the node gave it that took it.
const REQUEST: HeaderName = HeaderName::from_static("x-queen-request-id");
/// How long ago that was.
const WAITED_MS: HeaderName = HeaderName::from_static("x-queen-waited-ms");
/// What marks one that was handed to somebody before, who may have carried it out.
const UNSURE: HeaderName = HeaderName::from_static("x-queen-unsure");
/// What marks the answer to such a call by a member that does not lead, or not yet.
pub const UNPLACED: HeaderName = HeaderName::from_static("x-queen-unplaced");
/// What marks the answer of a member that lost the lead meanwhile: the call may have been carried out.
pub const UNKNOWN: HeaderName = HeaderName::from_static("x-queen-unknown");
/// The ID of one send of a request.
pub const DELIVERY: HeaderName = HeaderName::from_static("x-queen-delivery");

/// How long a call is sent again: as long as the longest pop waits, and well below the time for which outcomes are known.
const REPEATED_WITHIN: Duration = Duration::from_mins(1);

/// An id that no other call has.
pub fn new_id() -> Uuid {
    Uuid(uuid::Uuid::now_v7().into_bytes())
}

/// Whether the call comes from another member.
pub fn is_forwarded(headers: &HeaderMap) -> bool {
    // Comparing a few names costs less than hashing this one.
    if headers.keys_len() <= 8 {
        return headers.keys().any(|name| *name == FORWARDED);
    }
    headers.contains_key(FORWARDED)
}

/// Marks what is asked of another member, so that it is not handed on once more.
pub fn mark(headers: &mut HeaderMap) {
    headers.insert(FORWARDED, HeaderValue::from_static("1"));
}

/// Removes the headers that only another node may send.
pub fn unmark(headers: &mut HeaderMap) {
    // The others count only together with this one.
    headers.remove(FORWARDED);
}

/// A call and what has become of it so far.
#[derive(Debug)]
pub struct Attempt {
    id: Uuid,
    /// How long it had been on its way when it came here.
    before: Duration,
    came: Instant,
    is_unsure: bool,
    /// The ID of the next send, if the request can lease.
    pub delivery: Option<HeaderValue>,
}

impl Attempt {
    /// A call that arrives with these headers.
    pub fn new(headers: &HeaderMap) -> Self {
        let headers = is_forwarded(headers).then_some(headers);
        let text = |name: HeaderName| headers?.get(name)?.to_str().ok();
        let id = text(REQUEST).and_then(Uuid::parse);
        let millis = text(WAITED_MS).and_then(|millis| millis.parse().ok());
        Self {
            id: id.unwrap_or_else(new_id),
            before: Duration::from_millis(millis.unwrap_or(0)),
            came: Instant::now(),
            is_unsure: text(UNSURE).is_some(),
            delivery: None,
        }
    }

    /// How long it is on its way.
    fn age(&self) -> Duration {
        self.before.saturating_add(self.came.elapsed())
    }

    /// How long it has waited at leaders that gave no answer.
    pub fn waited(&self) -> Duration {
        if self.is_unsure { self.age() } else { self.before }
    }

    /// As the broker knows it.
    pub fn request(&self) -> RequestId {
        RequestId { id: self.id, asked_before: self.is_unsure.then(|| self.age()) }
    }

    /// Nobody knows whether it was carried out; whether it may be sent again all the same.
    pub fn is_lost(&mut self) -> bool {
        self.is_unsure = true;
        self.came.elapsed() < REPEATED_WITHIN
    }

    /// Marks what is handed on.
    pub fn stamp(&self, headers: &mut HeaderMap) {
        mark(headers);
        let id = String::from_utf8_lossy(&self.id.text()).into_owned();
        if let Ok(id) = HeaderValue::try_from(id) {
            headers.insert(REQUEST, id);
        }
        let millis = u64::try_from(self.age().as_millis()).unwrap_or(u64::MAX);
        headers.insert(WAITED_MS, HeaderValue::from(millis));
        if let Some(id) = &self.delivery {
            headers.insert(DELIVERY, id.clone());
        }
        headers.remove(UNSURE);
        if self.is_unsure {
            headers.insert(UNSURE, HeaderValue::from_static("1"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_is_handed_on_is_the_same_call_there() {
        let mut first = Attempt::new(&HeaderMap::new());
        assert_eq!(first.request().asked_before, None);
        tokio::time::advance(Duration::from_secs(2)).await;
        assert!(first.is_lost());
        let mut headers = HeaderMap::new();
        first.stamp(&mut headers);
        let there = Attempt::new(&headers);
        assert_eq!(there.request(), first.request());
        assert_eq!(there.request().asked_before, Some(Duration::from_secs(2)));
        tokio::time::advance(REPEATED_WITHIN).await;
        assert!(!first.is_lost());
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_names_no_id() {
        let mut headers = HeaderMap::new();
        Attempt::new(&headers).stamp(&mut headers);
        headers.remove(FORWARDED);
        let (one, two) = (Attempt::new(&headers), Attempt::new(&headers));
        assert_ne!(one.request().id, two.request().id);
    }
}
