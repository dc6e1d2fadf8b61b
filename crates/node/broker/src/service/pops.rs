//! Sends a pop or a stream claim to the core, and gives its lease back if the response is not delivered.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use compact_str::CompactString;
use queen_api::offload::offload;
use queen_api::prelude::*;
use queen_api::{
    CallError, PopAnswer, PopRequest, PopTarget, QUEUE_MODE, QuietClaim, QuietClaimed, SecondRun,
};
use queen_cycle::{Command, PopGranted};
use queen_record::ids::{Tenant, Uuid};
use queen_views::{NewGroup, Poll};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Broker;
use crate::popped::{answer_of, framed_answer_of};
use crate::shared::Shared;

/// How long a pop that waits is held when it meets damage: whoever is told at once asks again at once.
const DAMAGE_PAUSE: Duration = Duration::from_secs(1);
/// How long an empty pop of a filtered group waits to learn whether its scan has ended.
const SCAN_QUERY: Duration = Duration::from_millis(500);

/// Tells the core that a pop's caller is gone, unless it was answered.
struct PopGuard<'a> {
    shared: &'a Shared,
    token: u64,
    answered: bool,
}

impl Drop for PopGuard<'_> {
    fn drop(&mut self) {
        if !self.answered {
            // A closed inbox has no pops any more.
            drop(self.shared.node.inbox.send(Command::Abandon(self.token)));
        }
    }
}

/// A pop that goes to the core thread. Dropping it gives back whatever the pop has leased.
pub(super) struct OpenPop<'a> {
    guard: PopGuard<'a>,
    /// Shows the consumer as waiting.
    _poll: Poll<'a>,
    /// How long to wait for the core thread's response.
    pub(super) deadline: Duration,
    /// The end of the pop's own timeout, if it is a long poll.
    waits_until: Option<Instant>,
    tenant: Tenant,
    group: CompactString,
    /// See [`Broker::filtered_group`].
    filtered: Option<(Tenant, Arc<str>, Arc<str>)>,
    new_groups: Vec<NewGroup>,
    second_runs: Vec<SecondRun>,
    takes_frames: bool,
    commits: bool,
    names_lease: bool,
}

impl OpenPop<'_> {
    pub(super) fn token(&self) -> u64 {
        self.guard.token
    }
}

pub(super) fn give_back(shared: &Shared, lease: Uuid) {
    // If the inbox is closed, the lease expires.
    drop(shared.node.inbox.send_now(Command::GiveBack(lease)));
}

/// Gives back a claim that arrived but was not taken. The core does so for one that arrives later.
struct ClaimGuard<'a> {
    shared: &'a Shared,
    claimed: oneshot::Receiver<Result<Option<QuietClaimed>, CallError>>,
}

impl Drop for ClaimGuard<'_> {
    fn drop(&mut self) {
        self.claimed.close();
        if let Ok(Ok(Some(claimed))) = self.claimed.try_recv() {
            give_back(self.shared, claimed.lease);
        }
    }
}

impl Broker {
    pub(super) async fn claim_guarded(
        &self,
        request: QuietClaim,
        deadline: Duration,
    ) -> Result<Option<QuietClaimed>, CallError> {
        let (reply, claimed) = oneshot::channel();
        let mut guard = ClaimGuard { shared: &self.shared, claimed };
        self.shared
            .node
            .send_and_wait(deadline, Command::Claim(request, reply), &mut guard.claimed)
            .await
    }

    /// A new group adds a cursor to each partition, so it is refused like new data. Existing groups go on draining.
    fn check_new_group(&self, pop: &PopRequest) -> Result<(), CallError> {
        let Err(refusal) = self.shared.node.memory.check_growth() else { return Ok(()) };
        let state = self.shared.data.state.read();
        let has_group = |queue: &queen_state::Queue| queue.group(&pop.group).is_some();
        let is_new = match &pop.target {
            // The first cursor of a partition takes no further memory.
            PopTarget::Queue(name) | PopTarget::Partition { queue: name, .. } => state
                .queue(pop.tenant, name)
                .is_some_and(|queue| !has_group(queue) && queue.groups().next().is_some()),
            PopTarget::Labels { .. } => !state.catalog().queues(pop.tenant).any(has_group),
        };
        if is_new { Err(refusal) } else { Ok(()) }
    }

    async fn check_spelling(&self, pop: PopRequest) -> Result<(), CallError> {
        let check =
            move |data: &queen_service::Data| Ok(queen_views::check_spelling(&data.views, &pop)?);
        self.shared.service.read(check).await
    }

    /// The result is only a warning, so a failed read does not fail the pop.
    async fn second_runs(&self, new: Vec<NewGroup>, group: String) -> Vec<SecondRun> {
        let read = self.shared.service.read(move |data| {
            new.iter().filter_map(|it| it.second_run(&data.views, &group).transpose()).collect()
        });
        read.await.unwrap_or_else(|error| {
            tracing::warn!("cannot tell whether a new group repeats completed messages: {error}");
            Vec::new()
        })
    }

    pub(super) async fn pop_guarded(&self, request: PopRequest) -> Result<PopAnswer, CallError> {
        let mut pop = self.open_pop(&request).await?;
        let command = |reply| Command::Pop(pop.token(), request, reply);
        let granted = self.shared.service.call(pop.deadline, command).await;
        self.finish_pop(&mut pop, granted).await
    }

    /// Checks a pop, and notes what its response needs to know of the state before it.
    pub(super) async fn open_pop(&self, request: &PopRequest) -> Result<OpenPop<'_>, CallError> {
        self.check_new_group(request)?;
        let (mut new, mut second_runs) = (Vec::new(), Vec::new());
        if !request.follows_write {
            new = queen_views::new_groups(&self.shared.data.views, request);
        }
        if !new.is_empty() {
            if request.checks_group {
                Box::pin(self.check_spelling(request.clone())).await?;
            }
            second_runs = Box::pin(self.second_runs(new.clone(), request.group.clone())).await;
        }
        let token = self.tokens.fetch_add(1, Ordering::Relaxed);
        Ok(OpenPop {
            guard: PopGuard { shared: &self.shared, token, answered: false },
            _poll: self.shared.data.views.poll(request),
            deadline: request.timeout + Duration::from_millis(500),
            waits_until: request.wait.then(|| Instant::now() + request.timeout),
            tenant: request.tenant,
            group: CompactString::new(&request.group),
            filtered: self.filtered_group(request),
            new_groups: new,
            second_runs,
            takes_frames: request.frames,
            commits: request.commit_on_delivery,
            names_lease: request.lease.is_some(),
        })
    }

    /// Turns what the core thread has granted into the pop's result.
    pub(super) async fn finish_pop(
        &self,
        pop: &mut OpenPop<'_>,
        granted: Result<PopGranted, CallError>,
    ) -> Result<PopAnswer, CallError> {
        let OpenPop { guard, tenant, group, filtered, new_groups, second_runs, .. } = pop;
        guard.answered = !matches!(granted, Err(CallError::Timeout(_)));
        let is_suspect = granted.as_ref().is_ok_and(|granted| match &granted.claims[..] {
            [only] if granted.lease.is_some() => {
                let message = (only.partition, only.first);
                queen_views::is_suspect(&self.shared.data.views, group, message, only.attempt)
            }
            _ => false,
        });
        let allows_spares = granted.as_ref().is_ok_and(|granted| granted.allows_spares);
        let start_within_us = granted.as_ref().ok().and_then(|granted| granted.start_within_us);
        let mut unordered = Vec::new();
        for claim in granted.as_ref().map_or(&[][..], |granted| &granted.claims) {
            let partition = (claim.partition, &*claim.name);
            // A line can have several claims.
            if !unordered.contains(&claim.partition)
                && queen_views::is_unordered(&self.shared.data.views, group, partition)
            {
                unordered.push(claim.partition);
            }
        }
        let mut consumed = match granted {
            Ok(granted) if pop.takes_frames && granted.can_be_framed() => {
                Ok(framed_answer_of(granted))
            }
            Ok(granted) => {
                offload(granted.stored_bytes(), || answer_of(&self.shared, granted)).inspect_err(
                    |error| {
                        // What cannot be shown was not delivered: its lease goes back.
                        guard.answered = false;
                        self.shared.damage.report(error.to_string());
                    },
                )
            }
            // The next leader could still commit its lease.
            Err(CallError::Timeout(_)) if pop.names_lease => Err(CallError::Forgotten),
            // A lease that comes too late is given back, so no answer in time is like an empty one. A commit cannot be.
            Err(CallError::Timeout(_)) if !pop.commits => Ok(PopAnswer::default()),
            Err(error) => {
                if let Some(until) = pop.waits_until
                    && matches!(error, CallError::Internal(_))
                {
                    tokio::time::sleep_until(until.min(Instant::now() + DAMAGE_PAUSE)).await;
                }
                Err(error)
            }
        }?;
        (consumed.is_filtered, consumed.is_suspect) = (filtered.is_some(), is_suspect);
        consumed.allows_spares = allows_spares;
        consumed.start_within_us = start_within_us;
        for new_group in new_groups.drain(..) {
            new_group.report_once(&self.shared.data.views, group, second_runs);
        }
        for SecondRun { queue, completed_by, .. } in &*second_runs {
            tracing::warn!(
                %tenant, ?queue, ?group, ?completed_by,
                "a new group starts on messages that another group has completed"
            );
        }
        (consumed.second_runs, consumed.unordered) = (std::mem::take(second_runs), unordered);
        if let Some(names) = filtered.take_if(|_| consumed.claims.is_empty()) {
            let asked =
                self.shared.service.call(SCAN_QUERY, |reply| Command::IsScanning(names, reply));
            // Without an answer, the caller must not conclude that the group has nothing left.
            consumed.is_scanning = asked.await.unwrap_or(true);
        }
        Ok(consumed)
    }

    /// The tenant, the queue and the group of a pop, if the group has a filter or is to get one.
    fn filtered_group(&self, request: &PopRequest) -> Option<(Tenant, Arc<str>, Arc<str>)> {
        let PopRequest { tenant, target, group, .. } = request;
        let (PopTarget::Queue(queue) | PopTarget::Partition { queue, .. }) = target else {
            return None;
        };
        let is_filtered = request.group_filter.is_some()
            || (group != QUEUE_MODE && self.group_filter(*tenant, queue, group).is_some());
        is_filtered.then(|| (*tenant, queue.as_str().into(), group.as_str().into()))
    }
}
