//! The context of a handler.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use hyper::HeaderMap;
use queen_access::{Grants, Scoped};
use queen_api::{Api, RequestId};
use queen_record::ids::Tenant;
use serde::Serialize;

use crate::binary::GroupReader;
use crate::body::BodyBudget;
use crate::budget::{AnswerBudget, FREE_BYTES, MIRROR_BYTES_MAX, Room, Taker};
use crate::delivery::Receipt;
use crate::error::{Answer, ApiError};
use crate::forward::Forwarder;
use crate::gate::Gate;
use crate::guard::Guard;
use crate::json::Json;
use crate::options::AppOptions;
use crate::query::Query;
use crate::stats::{self, HttpStats};

/// The longest deadline of any call.
const DEADLINE_MAX: Duration = Duration::from_mins(1);

/// What every handler works with.
pub(crate) struct Call<'a, A> {
    pub(crate) gate: &'a Gate<A>,
    pub(crate) options: &'a AppOptions,
    pub(crate) managed_by: Option<&'a str>,
    pub(crate) has_kafka: bool,
    pub(crate) guard: &'a Guard,
    /// False on a connection beyond the limit.
    pub(crate) may_wait: bool,
    pub(crate) query: Query<'a>,
    pub(crate) tenant: Tenant,
    /// The Raft group that serves the request.
    pub(crate) group: usize,
    pub(crate) bodies: &'a BodyBudget,
    /// For what is asked of other members, with the caller's own right.
    pub(crate) forwarder: &'a Forwarder,
    pub(crate) headers: &'a HeaderMap,
    /// How long it has waited for the answer of leaders that did not give one.
    pub(crate) waited: Duration,
    /// The call, for whoever remembers what came of it.
    pub(crate) request: RequestId,
    pub(crate) answers: &'a AnswerBudget,
    pub(crate) taker: &'a Arc<Taker>,
    /// The subject of the caller's token, stamped on what is pushed; never taken from a body.
    pub(crate) sub: Option<&'a str>,
    pub(crate) grants: Option<&'a Arc<Grants>>,
}

impl<A> Call<'_, A> {
    /// The broker, once it is open, limited to the caller's grants.
    pub(crate) fn api(&self) -> Result<Scoped<'_, A>, ApiError> {
        Ok(Scoped::new(self.gate.group(self.group)?, self.grants))
    }

    /// A receipt for a lease that this request was granted. `give_back` holds `weight` records.
    pub(crate) fn receipt(
        &self,
        weight: usize,
        give_back: impl Fn(&A) + Send + Sync + 'static,
    ) -> Option<Receipt>
    where
        A: Api,
    {
        let api = Arc::clone(self.gate.all().ok()?.get(self.group)?);
        Some(Receipt::new(weight, move || give_back(&api)))
    }

    /// The broker, for an operation on the whole node. A caller with grants is refused.
    pub(crate) fn node(&self) -> Result<&A, ApiError> {
        Ok(self.api()?.unlimited()?)
    }

    /// The broker of every Raft group, in order. A caller with grants is refused.
    pub(crate) fn groups(&self) -> Result<&[Arc<A>], ApiError> {
        self.node()?;
        Ok(self.gate.all()?)
    }

    /// Reads the groups of a binary body within the limits of this request.
    pub(crate) fn group_reader(&self) -> GroupReader<'_> {
        GroupReader::new(self.options.body_bytes_max, self.bodies)
    }

    /// Counts a call about keys, or one that sets timers, in the tenant's rate.
    pub(crate) fn count_keys(&self, is_write: bool) -> Result<(), ApiError> {
        let rates = self.options.kv_rates.as_deref();
        rates.map_or(Ok(()), |rates| rates.take(self.tenant, is_write))
    }

    /// Deadline of writes other than a push.
    pub(crate) fn deadline(&self) -> Duration {
        self.options.statement_timeout.min(DEADLINE_MAX)
    }

    /// Deadline of a push.
    pub(crate) fn push_deadline(&self) -> Duration {
        self.options.default_timeout.min(DEADLINE_MAX)
    }

    /// Room for an answer of at most this many bytes, before it is rendered.
    pub(crate) async fn room(&self, bytes: u64) -> Result<Option<Room>, ApiError> {
        self.answers.reserve(self.taker, bytes).await
    }

    /// Waits until there is room for some answer, before anything is taken for it.
    pub(crate) async fn some_room(&self) -> Result<(), ApiError> {
        self.room(FREE_BYTES + 1).await.map(drop)
    }

    /// Room for the answer to what is done already.
    pub(crate) async fn room_for_done(&self, bytes: u64) -> Option<Room> {
        self.answers.insist(self.taker, bytes).await
    }

    /// Room for an answer with an element for each of the request, before any of it is done.
    pub(crate) async fn mirror_room(&self, bytes: u64) -> Result<Option<Room>, ApiError> {
        if bytes > MIRROR_BYTES_MAX {
            return Err(ApiError::answer_too_large(bytes, MIRROR_BYTES_MAX));
        }
        self.room(bytes).await
    }

    /// A 200 response, counted against the response budget at its real size.
    pub(crate) async fn respond(&self, body: &(impl Serialize + Sync)) -> Result<Answer, ApiError> {
        let json = Json::of(body)?;
        Ok(crate::error::ok_in(self.room(json.as_slice().len() as u64).await?, json))
    }

    /// Like [`Call::respond`], for a result that can no longer be refused.
    pub(crate) async fn respond_done(
        &self,
        body: &(impl Serialize + Sync),
    ) -> Result<Answer, ApiError> {
        let json = Json::of(body)?;
        Ok(crate::error::ok_in(self.room_for_done(json.as_slice().len() as u64).await, json))
    }

    pub(crate) fn count(&self, counter: impl FnOnce(&HttpStats) -> &AtomicU64, count: usize) {
        stats::add(counter(&self.options.stats), count);
    }
}
