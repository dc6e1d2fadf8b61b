//! From an authorized request to its response: admission, body, forwarding, handler.
//!
//! The future of a request is moved into its connection, and a connection that waits keeps it: what is rare in it is boxed.

use std::fmt::Display;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Body;
use hyper::http::request::Parts;
use hyper::{StatusCode, Version};
use queen_api::{Admission, CallError, Health, Place};
use queen_groups::Gate;
use queen_http_core::attempt::{self, Attempt};
use queen_http_core::body::{self, BodyBudget, BodyLimit, gzip};
use queen_http_core::budget::{AnswerBudget, Taker};
use queen_http_core::call::Call;
use queen_http_core::error::{Answer, ApiError, Handled};
use queen_http_core::group_filter::FilterOptions;
use queen_http_core::guard::{self, Guard, LoadLimits};
use queen_http_core::options::AppOptions;
use queen_http_core::peers::Peers;
use queen_http_core::query::Query;
use queen_http_core::route::rules::{ErrorFormat, Groups, Load, Locality, Retry};
use queen_http_core::route::{Matched, Route};
use queen_http_core::{holder, warning};
use queen_record::headers::HeaderLimits;

use crate::audience::Audience;
use crate::authorize::{self, AccessOptions, Caller};
use crate::delivery::forwarded::{self, Deliveries};
use crate::dispatch::{self, disabled_first};
use crate::forward::{NotForwarded, forward, mark_forwarded};
use crate::link::{Link, Phase};
use crate::origin;
use crate::routes::polls;
use crate::server::overflow::Overflowed;

/// How long a call waits for a leader: longer than an election takes, shorter than clients do.
const LEADER_WAIT: Duration = Duration::from_secs(8);

/// How long another member may take to respond to a request that does not wait for messages.
const ANSWER_MAX: Duration = Duration::from_mins(2);

/// How long a read waits until this node has applied what the leader has committed, before it is handed on.
const READ_WAIT: Duration = Duration::from_secs(2);

/// How long a call that could not be handed on waits before it looks for the leader again.
const LEADER_LOOK: Duration = Duration::from_millis(50);

/// How often it is asked whether the member that a call was handed to still leads, and how long one that does not any more
/// has to answer all the same.
const DEPOSED_LOOK: Duration = Duration::from_millis(250);
const DEPOSED_GRACE: Duration = Duration::from_millis(300);

/// How long the leader has to say who the members are, before the node that was asked says what it knows.
const LOOK_MAX: Duration = Duration::from_secs(3);

/// The limit for a body that has only names and options. Such a request must not take the room for
/// bodies from the writers, and its handler may copy what it gets.
const SMALL_BODY_BYTES_MAX: usize = 4 << 20;

/// What a write of unknown length is taken for.
const CHUNKED_BYTES: usize = 1 << 20;

/// A write of at most these bytes keeps its room while its body comes: that much is on its way already.
const HELD_BYTES: usize = 256 << 10;
/// How long it keeps it: a body that does not come must not keep others out. As long the body of a refused one is waited for.
const HELD: Duration = Duration::from_millis(250);

/// The routes over the brokers of one node.
#[derive(Debug)]
pub struct App {
    pub(crate) gate: Arc<Gate>,
    pub(crate) access: AccessOptions,
    pub(crate) audience: Audience,
    managed_by: Option<String>,
    has_kafka: bool,
    header_limits: HeaderLimits,
    filters: FilterOptions,
    pub(crate) options: AppOptions,
    bodies: BodyBudget,
    answers: AnswerBudget,
    pub(crate) peers: Peers,
    pub(crate) tls: crate::HttpTls,
    pub(crate) warnings: warning::Publisher,
    pub(crate) guard: Guard,
    pub(crate) deliveries: Deliveries,
    /// How long idle keep-alive connections stay open at a stop.
    pub(crate) drain: Duration,
}

/// A call whose body is there.
pub(crate) struct Carried<'a> {
    pub(crate) parts: &'a Parts,
    pub(crate) matched: &'a Matched,
    pub(crate) group: usize,
    pub(crate) body: Bytes,
    pub(crate) caller: &'a Caller,
    pub(crate) taker: &'a Arc<Taker>,
}

/// What has been taken in for a call.
#[derive(Default)]
pub(crate) struct Admitted {
    is_write: bool,
    /// Whether it has had room, which it may have given back.
    has_room: bool,
    room: Option<Admission>,
}

impl App {
    /// The routes over the broker behind `gate`.
    #[must_use]
    pub fn new(gate: Arc<Gate>, options: AppOptions) -> Self {
        let bodies = BodyBudget::new(options.body_bytes_max);
        let (answers, peers) = (AnswerBudget::default(), Peers::default());
        Self {
            gate,
            access: AccessOptions::default(),
            audience: Audience::default(),
            managed_by: None,
            has_kafka: false,
            header_limits: HeaderLimits::default(),
            filters: FilterOptions::default(),
            options,
            bodies,
            answers,
            peers,
            tls: crate::HttpTls::default(),
            warnings: warning::Publisher::default(),
            guard: Guard::default(),
            deliveries: Deliveries::default(),
            drain: Duration::ZERO,
        }
    }

    /// Names the system that changes the cluster's membership, unless `name` is empty.
    #[must_use]
    pub fn managed_by(mut self, name: &str) -> Self {
        self.managed_by = (!name.is_empty()).then(|| name.to_owned());
        self
    }

    /// Says whether the node serves Kafka clients. A push that they cannot see then gets a warning.
    #[must_use]
    pub fn with_kafka(mut self, has_kafka: bool) -> Self {
        self.has_kafka = has_kafka;
        self
    }

    /// Limits the headers of each new message.
    #[must_use]
    pub fn with_header_limits(self, header_limits: HeaderLimits) -> Self {
        Self { header_limits, ..self }
    }

    /// Limits the filters of consumer groups.
    #[must_use]
    pub fn with_filters(self, filters: FilterOptions) -> Self {
        Self { filters, ..self }
    }

    /// Applies load limits, and registers their metrics.
    #[must_use]
    pub fn with_limits(mut self, limits: LoadLimits, recorder: &dyn metrics::Recorder) -> Self {
        if let Some(bytes) = limits.memory_bytes {
            self.bodies = self.bodies.at_most(bytes / 8);
            self.answers = AnswerBudget::at_most(bytes / 8);
        }
        self.bodies.memory = limits.request_memory;
        Self { guard: Guard::new(limits, recorder), ..self }
    }

    /// Serves a request of an authorized caller. Once the server stops, no body is waited for.
    pub(crate) async fn handle(
        &self,
        parts: &mut Parts,
        body: &mut axum::body::Body,
        (matched, caller): (&Matched, &Caller),
        link: Link,
    ) -> Handled {
        if (matched.route.rules.leases || matched.route.rules.names_worker)
            && !attempt::is_forwarded(&parts.headers)
            && let Some(client) = link.activity.client.get()
        {
            parts.headers.insert(&holder::CLIENT, client.clone());
        }
        let is_poll = matched.route.rules.long_poll.is_some();
        let is_overflow = parts.extensions.get::<Overflowed>().is_some();
        let _parked = is_poll.then(|| self.guard.park(parts, is_overflow));
        let taker = &link.activity.taker;
        let body = (body, gzip::take_header(&mut parts.headers));
        // A long poll would keep its connection through the whole drain.
        let from = if is_poll { Phase::Draining } else { Phase::Finishing };
        let answer = self.answer(parts, (matched, caller), body, taker, link.reached(from)).await;
        if let Some(audit) = &caller.audit {
            audit
                .set_status(answer.as_ref().map_or_else(ApiError::status, |ok| ok.status().into()));
        }
        let mut answer = answer?;
        self.deliveries.remember(&parts.headers, &answer)?;
        answer.body_mut().hold(&self.answers, taker);
        Ok(answer)
    }

    async fn answer<B>(
        &self,
        parts: &Parts,
        (matched, caller): (&Matched, &Caller),
        (body, is_gzip): (B, bool),
        taker: &Arc<Taker>,
        stopping: impl Future<Output = ()> + Send,
    ) -> Handled
    where
        B: Body<Data = Bytes> + Send,
        B::Error: Display,
    {
        if attempt::is_forwarded(&parts.headers) {
            queen_traffic::add(&self.options.stats.taken_over, 1);
        }
        let (route, rules) = (matched.route, &matched.route.rules);
        if rules.is_change() && !origin::may_change(parts) {
            return Err(ApiError::cross_site());
        }
        authorize::check_tenant(route, caller.tenant)?;
        let pressure = self.gate.api().map(|api| api.cluster.memory_pressure()).unwrap_or_default();
        if let Err(refused) = guard::check_memory(rules.load, pressure) {
            let bytes = self.expected(&body)?;
            return Err(Box::pin(Self::refuse(refused, body, bytes)).await);
        }
        // Before the body is read: where it goes decides what is done with it.
        // Checked first: if the gate opened later, a tenant's request would reach group 0.
        if let (Err(loading), false) = (self.gate.all(), rules.locality == Locality::ThisNode) {
            let error = ApiError::from(loading);
            return Err(if attempt::is_forwarded(&parts.headers) {
                error.unplaced()
            } else {
                error
            });
        }
        let placement = self.gate.placement();
        let group = match placement {
            Some(placement) => {
                Box::pin(self.group_for(placement, &parts.headers, rules, caller.tenant)).await?
            }
            None => Some(0),
        };
        let (fan_out, group) = match (group, rules.groups) {
            (None, Groups::All(kind)) => (placement.zip(Some(kind)), 0),
            _ => (None, group.unwrap_or(0)),
        };
        let wait = Self::leader_wait(parts, route);
        let terms = polls::Terms::of(parts, rules);
        let unread = buffered_bytes(parts, &body);
        let leader = match rules.locality {
            _ if fan_out.is_some() => None,
            Locality::LeaderIfAny => {
                if let Some(answer) = Box::pin(self.look(parts, route, group)).await {
                    return Ok(answer);
                }
                None
            }
            _ => {
                let leader = pin!(self.leader(parts, (route, group), wait));
                self.bodies.while_unread(unread, leader).await?
            }
        };
        let most = self.options.body_bytes_max;
        let limit = BodyLimit {
            bytes_max: if rules.takes_large_body() { most } else { most.min(SMALL_BODY_BYTES_MAX) },
            timeout: self.options.body_timeout,
        };
        let mut stopping = pin!(stopping);
        let is_write = rules.needs_admission();
        let is_admitted = is_write && leader.is_none();
        let mut admission = None;
        // Taken before the body is read: what has to wait, or is refused, waits in the socket and costs no memory.
        if is_admitted {
            let bytes = self.expected(&body)?;
            let room = self.room((group, caller.tenant), bytes.min(HELD_BYTES), stopping.as_mut());
            let room = self.bodies.while_unread(unread, pin!(room)).await;
            let room = match room {
                Ok(room) => room,
                Err(refused) => return Err(Box::pin(Self::refuse(refused, body, bytes)).await),
            };
            admission = (bytes <= HELD_BYTES).then_some(room);
        }
        // Its room is held to the end.
        let received = self.receive(body, limit, &mut admission, stopping.as_mut());
        let mut received = received.await?;
        if is_gzip && gzip::is_compressed(&received.bytes) {
            // The write is admitted again, with its inflated size.
            admission = None;
            received = Box::pin(gzip::inflate(received, limit.bytes_max, &self.bodies)).await?;
        }
        let body::Received { bytes: body, room: _room } = received;
        if rules.is_change() {
            self.bodies.check_body(&body, route.path.starts_with("/api/v1/imports"))?;
        }
        if let Some(audit) = &caller.audit {
            audit.set_body(&body);
        }
        let carried = Carried { parts, matched, group, body, caller, taker };
        if let Some(fan_out) = fan_out {
            return Box::pin(self.fan_out(fan_out, carried)).await;
        }
        let admitted = Admitted { is_write, has_room: is_admitted, room: admission };
        let Some(poll) = rules.long_poll else {
            return self.carry_out(carried, (leader, wait), admitted, stopping).await;
        };
        // Whoever leads answers those who wait, but not when that is another node, or becomes one now.
        let never = pin!(std::future::pending());
        let answer = tokio::select! {
            biased;
            answer = self.carry_out(carried, (leader, wait), admitted, never) => answer,
            () = terms.cut_short(stopping) => polls::interrupted(parts, rules, poll),
        };
        answer.map(|answer| terms.announce(answer))
    }

    pub(crate) fn leader_wait(parts: &Parts, route: &Route) -> Duration {
        // The handler reports a timeout that cannot be read.
        let own = route.rules.timeout.and_then(|read| read(&Query::new(parts.uri.query())).ok());
        own.map_or(LEADER_WAIT, |own| own.min(LEADER_WAIT))
    }

    /// Reads a body. While it does not come, a write gives back the room that it has.
    async fn receive<B>(
        &self,
        body: B,
        limit: BodyLimit,
        admission: &mut Option<Admission>,
        stopping: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<body::Received<'_>, ApiError>
    where
        B: Body<Data = Bytes>,
        B::Error: Display,
    {
        let mut reading = pin!(body::read(body, limit, &self.bodies, stopping));
        tokio::select! {
            biased;
            received = &mut reading => received,
            () = body::if_late(async { tokio::time::sleep(HELD).await }), if admission.is_some() => {
                *admission = None;
                reading.await
            }
        }
    }

    /// Has a call carried out here or by the leader, wherever that is meanwhile.
    pub(crate) async fn carry_out(
        &self,
        carried: Carried<'_>,
        (mut leader, wait): (Option<String>, Duration),
        admitted: Admitted,
        mut stopping: Pin<&mut impl Future<Output = ()>>,
    ) -> Handled {
        let Carried { parts, matched, group, body, caller, taker } = carried;
        let (route, rules) = (matched.route, &matched.route.rules);
        let Admitted { is_write, has_room: mut is_admitted, room: mut admission } = admitted;
        let mut attempt = Attempt::new(&parts.headers);
        loop {
            if let Some(leader) = leader.take() {
                let forwarded =
                    self.forward(parts, (route, group), &body, (leader, wait), &mut attempt);
                let handed = Box::pin(forwarded).await;
                if rules.errors == ErrorFormat::Ephemeral {
                    queen_traffic::add(&self.options.stats.ephemeral_forwarded, 1);
                }
                let silent = |error: ApiError| match rules.errors {
                    ErrorFormat::Membership => error.into_leader_silent(),
                    ErrorFormat::Ephemeral => error.into_owner_silent(),
                    _ => error,
                };
                if let Some(answer) = handed.map_err(silent)? {
                    return Ok(answer);
                }
                is_admitted = is_write;
            }
            if is_admitted && admission.is_none() {
                let room = self.room((group, caller.tenant), body.len(), stopping.as_mut());
                admission = Some(room.await?);
            }
            let is_heavy = rules.load == Load::HeavyRead;
            let _slot = if is_heavy { Box::pin(self.guard.heavy_read()).await? } else { None };
            self.guard.turns.wait(body.len()).await;
            let call = Call {
                guard: &self.guard,
                may_wait: parts.extensions.get::<Overflowed>().is_none(),
                waits_for_room: true,
                gate: &self.gate,
                options: &self.options,
                managed_by: self.managed_by.as_deref(),
                has_kafka: self.has_kafka,
                header_limits: self.header_limits,
                filters: self.filters,
                query: Query::new(parts.uri.query()),
                tenant: caller.tenant,
                group,
                sub: caller.sub.as_deref(),
                grants: caller.grants.as_ref(),
                is_producer_only: caller.is_producer_only,
                bodies: &self.bodies,
                peers: &self.peers,
                headers: &parts.headers,
                waited: attempt.waited(),
                request: attempt.request(),
                answers: &self.answers,
                taker,
            };
            // The broker itself relays such a write to the leader.
            let is_relayed = rules.locality == Locality::Prepared
                && matches!(
                    self.gate.group(group)?.cluster.place(Duration::ZERO).await,
                    Place::At(_)
                );
            match dispatch::run(&call, matched, body.clone()).await {
                Ok(answer) if is_relayed => return Ok(mark_forwarded(answer)),
                // This node lost the lead with the call under way: the next leader knows what came of it.
                Err(lost) if may_repeat_here(parts, route, &lost, &mut attempt) => {
                    // A leader that was lost is taken for one until the others have elected.
                    tokio::time::sleep(LEADER_LOOK).await;
                    match self.leader(parts, (route, group), wait).await {
                        Ok(next) => leader = next,
                        Err(_) => return Err(lost),
                    }
                }
                Err(unplanned) if unplanned.is_no_leader() && commits(parts, route) => {
                    return Err(unplanned.unplaced());
                }
                answer => return answer.map_err(|error| disabled_first(&call, rules, error)),
            }
        }
    }

    /// What the leader answers to a question that this node can answer too; nothing when it does not answer it now.
    pub(crate) async fn look(&self, parts: &Parts, route: &Route, group: usize) -> Option<Answer> {
        let election = route.rules.timeout.map(|_| Self::leader_wait(parts, route));
        let until = tokio::time::Instant::now() + election.unwrap_or_default();
        loop {
            let wait = until - tokio::time::Instant::now();
            let leader = self.leader(parts, (route, group), wait).await.ok().flatten()?;
            let attempt = Attempt::new(&parts.headers);
            let to = (&*leader, answer_max(route));
            let asked = forward(&self.peers, parts, Bytes::new(), to, &attempt);
            match tokio::time::timeout(LOOK_MAX, asked).await.ok()? {
                Ok(answer) if answer.status() == StatusCode::OK => return Some(answer),
                Ok(answer) if answer.status() != StatusCode::SERVICE_UNAVAILABLE => return None,
                _ if wait.is_zero() => return None,
                // That member no longer leads, and this one may not know it yet.
                _ => tokio::time::sleep(LEADER_LOOK).await,
            }
        }
    }

    /// The member that serves this call, when it is not this one.
    pub(crate) async fn leader(
        &self,
        parts: &Parts,
        (route, group): (&Route, usize),
        limit: Duration,
    ) -> Result<Option<String>, ApiError> {
        let locality = route.rules.locality;
        if locality == Locality::ThisNode {
            return Ok(None);
        }
        let is_forwarded = attempt::is_forwarded(&parts.headers);
        let limit = if is_forwarded { Duration::ZERO } else { limit };
        let unplaced = |error: CallError| {
            let error = ApiError::from(error);
            if is_forwarded { error.unplaced() } else { error }
        };
        let api = self.gate.group(group).map_err(unplaced)?;
        let is_read = locality == Locality::AnyNode;
        if is_read && api.cluster.may_read(READ_WAIT).await {
            return Ok(None);
        }
        let mut place = api.cluster.place(limit).await;
        if is_read {
            let until = tokio::time::Instant::now() + limit;
            // Whoever leads now may have come meanwhile.
            while place != Place::Nowhere {
                if api.cluster.may_read(READ_WAIT).await {
                    return Ok(None);
                }
                if place != Place::Here {
                    break;
                }
                // A leader that no majority confirms may have been replaced, so its state may be stale.
                tokio::time::sleep(LEADER_LOOK).await;
                let left = until - tokio::time::Instant::now();
                place = if left.is_zero() { Place::Nowhere } else { api.cluster.place(left).await };
            }
        }
        match place {
            Place::Here => Ok(None),
            Place::At(_) if locality == Locality::Prepared && !is_forwarded => Ok(None),
            Place::At(address) if !is_forwarded => Ok(Some(address)),
            Place::At(_) => Err(unplaced(CallError::NoLeader)),
            Place::Nowhere => Err(match (api.cluster.health(), api.cluster.cut_off()) {
                // Not a member, or not any more: no election helps it.
                (Health { role: "learner", reason: Some(reason), .. }, _) => {
                    unplaced(CallError::not_serving(reason))
                }
                // A client behind a load balancer reaches another node only on a new connection.
                (_, Some(cause)) if !is_forwarded => {
                    ApiError::unavailable("no_leader", cause).closing()
                }
                _ => unplaced(CallError::NoLeader),
            }),
        }
    }

    /// Hands a call on to the leader, and to the next one when the first cannot be reached; `None` when that is this node.
    async fn forward(
        &self,
        parts: &Parts,
        (route, group): (&Route, usize),
        body: &Bytes,
        (mut leader, wait): (String, Duration),
        attempt: &mut Attempt,
    ) -> Result<Option<Answer>, ApiError> {
        let mut until = tokio::time::Instant::now() + wait;
        // Once an attempt may have taken effect, no later error may say that nothing was done.
        let mut unknown = None;
        loop {
            let to = (&*leader, answer_max(route));
            queen_traffic::add(&self.options.stats.handed_on, 1);
            let receipt = route
                .rules
                .leases
                .then(|| self.forwarded_receipt(parts, &leader, attempt))
                .flatten();
            let asked = forward(&self.peers, parts, body.clone(), to, attempt);
            let answered = tokio::select! {
                biased;
                answered = asked => answered,
                () = self.deposed(group, &leader) => {
                    Err(NotForwarded::Unknown(CallError::LeadLost.into()))
                }
            };
            let refused = match forwarded::settle(receipt, answered) {
                Ok(answer) => {
                    if let Some(state) = self.gate.state(group) {
                        state.has_forwarded.store(true, Ordering::Relaxed);
                    }
                    return Ok(Some(answer));
                }
                Err(NotForwarded::Unsent(error)) => error,
                Err(NotForwarded::Unknown(error)) => {
                    if !may_go_on(parts, route, attempt) {
                        return Err(error);
                    }
                    until = tokio::time::Instant::now() + wait;
                    unknown = route.rules.is_change().then(|| error.clone());
                    error
                }
            };
            // A leader that died is still taken for one until the others have elected.
            tokio::time::sleep(LEADER_LOOK).await;
            let left = until.saturating_duration_since(tokio::time::Instant::now());
            match self.leader(parts, (route, group), left).await {
                Ok(None) => return Ok(None),
                Ok(Some(next)) if !left.is_zero() => leader = next,
                Ok(Some(_)) => return Err(unknown.unwrap_or(refused)),
                Err(error) => return Err(unknown.unwrap_or(error)),
            }
        }
    }

    /// Completes once another member is known to lead, and the one that was asked has had its time to answer what it still
    /// could: one that hangs is not waited for until a client gives up. Also completes when this node is cut off.
    async fn deposed(&self, group: usize, leader: &str) {
        loop {
            tokio::time::sleep(DEPOSED_LOOK).await;
            let Ok(api) = self.gate.group(group) else { continue };
            let is_deposed = match api.cluster.place(Duration::ZERO).await {
                Place::Here => true,
                Place::At(now) => now != leader,
                Place::Nowhere => api.cluster.cut_off().is_some(),
            };
            if is_deposed {
                return tokio::time::sleep(DEPOSED_GRACE).await;
            }
        }
    }

    /// What a refused write is answered. A small body that has come is thrown away, so that its connection stays: a node that
    /// has too much to do has no time for new connections. Otherwise the body stays unread and the connection ends.
    async fn refuse<B>(refused: ApiError, body: B, bytes: usize) -> ApiError
    where
        B: Body<Data = Bytes>,
    {
        if bytes > HELD_BYTES {
            return refused.closing();
        }
        match tokio::time::timeout(HELD, body::discard(body, HELD_BYTES)).await {
            Ok(true) => refused,
            Ok(false) | Err(_) => refused.closing(),
        }
    }

    /// About the bytes that a body will have.
    fn expected<B: Body>(&self, body: &B) -> Result<usize, ApiError> {
        let hint = body.size_hint();
        let most = self.options.body_bytes_max;
        match hint.exact().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX)) {
            Some(bytes) if bytes > most => Err(ApiError::body_too_large(most)),
            Some(bytes) => Ok(bytes),
            None => Ok(CHUNKED_BYTES.min(most)),
        }
    }

    /// Room for a write.
    async fn room(
        &self,
        (group, tenant): (usize, queen_record::ids::Tenant),
        bytes: usize,
        stopping: impl Future<Output = ()>,
    ) -> Result<Admission, ApiError> {
        let api = self.gate.group(group)?;
        tokio::select! {
            biased;
            admission = api.messages.admit(tenant, bytes) => Ok(admission?),
            () = stopping => Err(ApiError::stopping()),
        }
    }
}

/// About the bytes of a body that HTTP/2 buffers in this process until they are read. Over HTTP/1 the kernel holds them.
fn buffered_bytes(parts: &Parts, body: &impl Body) -> usize {
    match (parts.version, body.size_hint().exact()) {
        (Version::HTTP_2, None) => CHUNKED_BYTES,
        (Version::HTTP_2, Some(bytes)) => usize::try_from(bytes).unwrap_or(usize::MAX),
        _ => 0,
    }
}

/// Whether a call whose fate is unknown is asked again from here.
fn may_go_on(parts: &Parts, route: &Route, attempt: &mut Attempt) -> bool {
    // The messages of a committing pop may be completed, and a second pop would hide that they were lost.
    !attempt::is_forwarded(&parts.headers)
        && route.rules.retry == Retry::Safe
        && !commits(parts, route)
        && attempt.is_lost()
}

/// Whether a call that has failed on this node is sent to the next leader.
fn may_repeat_here(parts: &Parts, route: &Route, error: &ApiError, attempt: &mut Attempt) -> bool {
    if error.is_no_leader() && commits(parts, route) {
        return !attempt::is_forwarded(&parts.headers) && attempt.is_lost();
    }
    error.is_unknown() && may_go_on(parts, route, attempt)
}

/// Whether a call is a pop that completes its messages on delivery.
fn commits(parts: &Parts, route: &Route) -> bool {
    route.rules.leases && crate::routes::pop::commits(&Query::new(parts.uri.query())) == Ok(true)
}

/// How long another member may take to respond.
fn answer_max(route: &Route) -> Duration {
    ANSWER_MAX + route.rules.long_poll.map_or(Duration::ZERO, |poll| poll.extra_wait)
}
