//! The context of a handler.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use hyper::HeaderMap;
use queen_access::{Grants, Scoped};
use queen_api::{Api, RequestId};
use queen_groups::Gate;
use queen_record::headers::HeaderLimits;
use queen_record::ids::Tenant;
use queen_traffic::HttpStats;
use serde::Serialize;

use crate::body::BodyBudget;
use crate::budget::{AnswerBudget, FREE_BYTES, MIRROR_BYTES_MAX, Room, Taker};
use crate::error::{ApiError, Handled};
use crate::guard::Guard;
use crate::json::Json;
use crate::options::AppOptions;
use crate::peers::Peers;
use crate::query::Query;
use crate::receipt::Receipt;

/// The longest deadline of any call.
const DEADLINE_MAX: Duration = Duration::from_mins(1);

/// What every handler works with.
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Call<'a> {
    pub gate: &'a Gate,
    pub options: &'a AppOptions,
    pub managed_by: Option<&'a str>,
    pub has_kafka: bool,
    pub header_limits: HeaderLimits,
    pub filters: crate::group_filter::FilterOptions,
    pub guard: &'a Guard,
    /// False on a connection beyond the limit.
    pub may_wait: bool,
    /// False for a part of a request that must not hold up the other parts.
    pub waits_for_room: bool,
    pub query: Query<'a>,
    pub tenant: Tenant,
    /// The Raft group that serves the request.
    pub group: usize,
    pub bodies: &'a BodyBudget,
    /// For what is asked of other members, with the caller's own right.
    pub peers: &'a Peers,
    pub headers: &'a HeaderMap,
    /// How long it has waited for the answer of leaders that did not give one.
    pub waited: Duration,
    /// The call, for whoever remembers what came of it.
    pub request: RequestId,
    pub answers: &'a AnswerBudget,
    pub taker: &'a Arc<Taker>,
    /// The subject of the caller's token, stamped on what is pushed; never taken from a body.
    pub sub: Option<&'a str>,
    pub grants: Option<&'a Arc<Grants>>,
    /// Whether the token's role lets it only push. It is set only for a destructive route of that level.
    pub is_producer_only: bool,
}

impl<'a> Call<'a> {
    /// The context of a part of this request that has an outcome of its own.
    ///
    /// A leader remembers outcomes by request ID. Each part needs its own, and the same one when
    /// the request is repeated.
    #[must_use]
    pub fn part(&self, index: usize) -> Self {
        let mut request = self.request;
        // The end of the ID is random.
        for (byte, change) in request.id.0.iter_mut().rev().zip(index.to_le_bytes()) {
            *byte ^= change;
        }
        Self { request, query: self.query.clone(), ..*self }
    }

    /// The broker, once it is open, limited to the caller's grants.
    pub fn api(&self) -> Result<Scoped<'a>, ApiError> {
        Ok(Scoped::new(self.gate.group(self.group)?, self.grants))
    }

    /// A receipt for a lease that this request was granted. `give_back` holds `weight` records.
    pub fn receipt(
        &self,
        weight: usize,
        give_back: impl Fn(&Api) + Send + Sync + 'static,
    ) -> Option<Receipt> {
        let api = Arc::clone(self.gate.all().ok()?.get(self.group)?);
        Some(Receipt::new(weight, move || give_back(&api)))
    }

    /// The broker, for an operation on the whole node. A caller with grants is refused.
    pub fn node(&self) -> Result<&Api, ApiError> {
        Ok(self.api()?.unlimited()?)
    }

    /// The broker of every Raft group, in order. A caller with grants is refused.
    pub fn groups(&self) -> Result<&[Arc<Api>], ApiError> {
        self.node()?;
        Ok(self.gate.all()?)
    }

    /// Counts a call about keys, or one that sets timers, in the tenant's rate.
    pub fn count_keys(&self, is_write: bool) -> Result<(), ApiError> {
        let rates = self.options.kv_rates.as_deref();
        rates.map_or(Ok(()), |rates| rates.take(self.tenant, is_write))
    }

    /// Deadline of writes other than a push.
    pub fn deadline(&self) -> Duration {
        self.options.statement_timeout.min(DEADLINE_MAX)
    }

    /// Deadline of a push.
    pub fn push_deadline(&self) -> Duration {
        self.options.default_timeout.min(DEADLINE_MAX)
    }

    /// Room for an answer of at most this many bytes, before it is rendered.
    pub async fn room(&self, bytes: u64) -> Result<Option<Room>, ApiError> {
        if !self.waits_for_room {
            return self.answers.reserve_now(self.taker, bytes);
        }
        self.answers.reserve(self.taker, bytes).await
    }

    /// Waits until there is room for some answer, before anything is taken for it.
    pub async fn some_room(&self) -> Result<(), ApiError> {
        self.room(FREE_BYTES + 1).await.map(drop)
    }

    /// Whether [`Call::some_room`] would succeed without waiting.
    pub fn has_some_room(&self) -> bool {
        self.answers.reserve_now(self.taker, FREE_BYTES + 1).is_ok()
    }

    /// Room for the answer to what is done already.
    pub async fn room_for_done(&self, bytes: u64) -> Option<Room> {
        if !self.waits_for_room {
            return (bytes > FREE_BYTES).then(|| self.answers.force(self.taker, bytes));
        }
        self.answers.insist(self.taker, bytes).await
    }

    /// Room for an answer with an element for each of the request, before any of it is done.
    pub async fn mirror_room(&self, bytes: u64) -> Result<Option<Room>, ApiError> {
        if bytes > MIRROR_BYTES_MAX {
            return Err(ApiError::answer_too_large(bytes, MIRROR_BYTES_MAX));
        }
        self.room(bytes).await
    }

    /// A 200 response, counted against the response budget at its real size.
    pub async fn respond(&self, body: &(impl Serialize + Sync)) -> Handled {
        let json = Json::of(body)?;
        Ok(crate::error::ok_in(self.room(json.as_slice().len() as u64).await?, json))
    }

    /// Like [`Call::respond`], for a result that can no longer be refused.
    pub async fn respond_done(&self, body: &(impl Serialize + Sync)) -> Handled {
        let json = Json::of(body)?;
        Ok(crate::error::ok_in(self.room_for_done(json.as_slice().len() as u64).await, json))
    }

    pub fn count(&self, counter: impl FnOnce(&HttpStats) -> &AtomicU64, count: usize) {
        queen_traffic::add(counter(&self.options.stats), count);
    }
}
