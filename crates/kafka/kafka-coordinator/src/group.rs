//! The rebalance protocol of one group.
//!
//! ```text
//!   Empty -> Preparing (members join) -> Completing (the leader assigns) -> Stable -> Preparing ...
//! ```
//!
//! Clients choose between eager and cooperative rebalancing through their metadata, which the broker only passes on.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use queen_kafka_wire::request::{self, Identity, Join, subscribed_topics};
use tokio::sync::oneshot;

use crate::member::{Client, Member, respond};
use crate::{GroupLimits, Snapshot};

/// A response that may have to wait for other members. It is closed if the coordinator is dropped first.
pub type Reply<T> = oneshot::Receiver<Result<T, Code>>;

/// The response to a join request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Joined {
    /// The generation, or -1 if the client must join again with `member_id`.
    pub generation: i32,
    /// The protocol that the group uses.
    pub protocol: String,
    /// The member that assigns partitions.
    pub leader: String,
    /// The client's own ID.
    pub member_id: String,
    /// All members, for the leader only.
    pub members: Vec<JoinedMember>,
}

/// A member and its metadata, as the group's leader sees it.
pub type JoinedMember = (Identity, Bytes);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Empty,
    Preparing { earliest: Instant, deadline: Instant },
    Completing { deadline: Instant },
    Stable,
}

/// A group.
#[derive(Debug)]
pub struct Group {
    phase: Phase,
    generation: i32,
    /// Whether the members' assignments are those of this generation.
    is_assigned: bool,
    protocol_type: String,
    protocol: String,
    leader: String,
    members: BTreeMap<String, Member>,
    /// IDs that were issued and have not joined yet, with their expiry.
    pending: BTreeMap<String, Instant>,
    pub(crate) used: Instant,
    /// Whether the generation, its members or their assignments have changed since the last snapshot.
    pub(crate) is_unsaved: bool,
}

impl Group {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            phase: Phase::Empty,
            generation: 0,
            is_assigned: false,
            protocol_type: String::new(),
            protocol: String::new(),
            leader: String::new(),
            members: BTreeMap::new(),
            pending: BTreeMap::new(),
            used: now,
            is_unsaved: false,
        }
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        let members = self.members.iter().filter(|(_, member)| !member.is_new);
        Snapshot {
            generation: self.generation,
            is_assigned: self.is_assigned,
            is_rebalancing: matches!(self.phase, Phase::Preparing { .. }),
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            members: members.map(|(id, member)| member.stored(id)).collect(),
        }
    }

    /// A stored group. Its sessions, and any rebalance, start now.
    pub(crate) fn restored(snapshot: Snapshot, now: Instant) -> Self {
        let mut group = Self {
            generation: snapshot.generation,
            is_assigned: snapshot.is_assigned,
            protocol_type: snapshot.protocol_type,
            protocol: snapshot.protocol,
            leader: snapshot.leader,
            members: snapshot.members.into_iter().map(|it| Member::restored(it, now)).collect(),
            ..Self::new(now)
        };
        let deadline = group.rebalance_deadline(now);
        group.phase = if group.members.is_empty() {
            Phase::Empty
        } else if snapshot.is_rebalancing {
            Phase::Preparing { earliest: now, deadline }
        } else if group.is_assigned {
            Phase::Stable
        } else {
            Phase::Completing { deadline }
        };
        group
    }

    /// The protocol of the current generation, also before its assignments are known.
    pub fn elected_protocol(&self) -> &str {
        &self.protocol
    }

    /// Whether the group waits for assignments from this member.
    pub fn awaits_assignments(&self, member: &request::Member) -> bool {
        matches!(self.phase, Phase::Completing { .. })
            && (member.generation, &member.identity.member_id) == (self.generation, &self.leader)
    }

    /// The state, by its name in the protocol.
    pub fn state(&self) -> &'static str {
        match self.phase {
            Phase::Empty => "Empty",
            Phase::Preparing { .. } => "PreparingRebalance",
            Phase::Completing { .. } => "CompletingRebalance",
            Phase::Stable => "Stable",
        }
    }

    /// The protocol type, such as `consumer`.
    pub fn protocol_type(&self) -> &str {
        &self.protocol_type
    }

    /// The protocol of the current generation, while the group is stable.
    pub fn protocol(&self) -> Option<&str> {
        (self.phase == Phase::Stable).then_some(&self.protocol)
    }

    /// The members by ID.
    pub fn members(&self) -> &BTreeMap<String, Member> {
        &self.members
    }

    /// The topics that the members subscribe to; `None` if their metadata is not that of consumers.
    pub fn subscriptions(&self) -> Option<std::collections::BTreeSet<String>> {
        let mut topics = std::collections::BTreeSet::new();
        for (_, metadata) in self.members.values().flat_map(|member| &member.protocols) {
            topics
                .extend(subscribed_topics(metadata).filter(|_| self.protocol_type == "consumer")?);
        }
        Some(topics)
    }

    pub(crate) fn is_unused(&self) -> bool {
        self.members.is_empty() && self.pending.is_empty()
    }

    pub(crate) fn size(&self) -> usize {
        let members =
            self.members.iter().map(|(id, member)| member.size(id) + member.assignment.len());
        let names = self.protocol_type.len() + self.protocol.len() + self.leader.len();
        members.chain(self.pending.keys().map(|id| id.len() + 64)).sum::<usize>() + names
    }

    fn holder(&self, instance_id: Option<&str>) -> Option<&String> {
        let holds =
            |member: &Member| instance_id.is_some() && member.instance_id.as_deref() == instance_id;
        self.members.iter().find(|(_, member)| holds(member)).map(|(id, _)| id)
    }

    fn find(&mut self, identity: &Identity) -> Result<&mut Member, Code> {
        if self.holder(identity.instance_id.as_deref()).is_some_and(|id| *id != identity.member_id)
        {
            return Err(Code::FencedInstanceId);
        }
        self.members.get_mut(&identity.member_id).ok_or(Code::UnknownMemberId)
    }

    /// Checks a member of the current generation, and renews its session.
    fn touch(&mut self, member: &request::Member, now: Instant) -> Result<&mut Member, Code> {
        let is_current = member.generation == self.generation;
        let found = self.find(&member.identity)?;
        if !is_current {
            return Err(Code::IllegalGeneration);
        }
        found.seen = now;
        Ok(found)
    }

    /// `room` is the memory that the coordinator has left.
    pub(crate) fn join(
        &mut self,
        (join, client, new_id): (&Join, Client, String),
        (limits, room): (&GroupLimits, usize),
        now: Instant,
    ) -> Result<Reply<Joined>, Code> {
        let (sender, reply) = oneshot::channel();
        let (mut member, identity) = (Member::new(join, client, now), &join.identity);
        let is_first = identity.member_id.is_empty();
        let old_id = if is_first {
            self.holder(identity.instance_id.as_deref()).cloned()
        } else if self.pending.contains_key(&identity.member_id) && identity.instance_id.is_none() {
            None
        } else {
            member.instance_id.clone_from(&self.find(identity)?.instance_id);
            Some(identity.member_id.clone())
        };
        let id = if is_first { new_id } else { identity.member_id.clone() };
        self.check_join(join, (&id, &member), old_id.as_deref(), (limits, room))?;
        if is_first && old_id.is_none() && identity.instance_id.is_none() && join.retries_with_id {
            self.pending.insert(id.clone(), now + member.session_timeout);
            respond(
                &mut Some(sender),
                Ok(Joined { generation: -1, member_id: id, ..Joined::default() }),
            );
            return Ok(reply);
        }
        self.pending.remove(&id);
        self.protocol_type.clone_from(&join.protocol_type);
        let old = old_id.as_ref().and_then(|old_id| self.members.remove(old_id));
        let keeps_generation =
            old.as_ref().is_some_and(|old| self.keeps_generation(old, (&id, &member), is_first));
        if let Some(mut old) = old {
            old.dismiss(if is_first { Code::FencedInstanceId } else { Code::RebalanceInProgress });
            (member.assignment, member.is_new) = (old.assignment, old.is_new);
            // A static member that has restarted has a new ID.
            self.is_unsaved |= is_first;
        }
        if keeps_generation {
            self.members.insert(id.clone(), member);
            // A restarted leader is told its old ID as the leader's, so that it does not assign again.
            respond(&mut Some(sender), Ok(self.joined(&id)));
        } else {
            member.joining = Some(sender);
            self.members.insert(id.clone(), member);
            self.prepare(limits.join_delay, now);
        }
        if old_id.is_some_and(|old_id| old_id == self.leader) {
            self.leader = id;
        }
        self.complete(now);
        Ok(reply)
    }

    fn check_join(
        &self,
        join: &Join,
        (id, member): (&str, &Member),
        old_id: Option<&str>,
        (limits, room): (&GroupLimits, usize),
    ) -> Result<(), Code> {
        let others = self.members.iter().filter(|(id, _)| Some(id.as_str()) != old_id);
        let is_common =
            |name: &str| others.clone().all(|(_, other)| other.metadata(name).is_some());
        let is_same_type =
            others.clone().next().is_none() || join.protocol_type == self.protocol_type;
        if !is_same_type || !join.protocols.iter().any(|(name, _)| is_common(name)) {
            return Err(Code::InconsistentGroupProtocol);
        }
        let size = member.size(id) + join.protocol_type.len();
        if size > limits.member_bytes {
            return Err(Code::InvalidRequest);
        }
        let pending = self.pending.len() - usize::from(self.pending.contains_key(id));
        if old_id.is_none() && self.members.len() + pending >= limits.members {
            return Err(Code::GroupMaxSizeReached);
        }
        let old =
            old_id.and_then(|id| Some(self.members.get(id)?.size(id) + self.protocol_type.len()));
        if size.saturating_sub(old.unwrap_or(0)) > room {
            return Err(Code::CoordinatorNotAvailable);
        }
        Ok(())
    }

    /// Whether a member can join again without a rebalance: it lost the response, or it is a static member that restarted.
    fn keeps_generation(&self, old: &Member, (id, new): (&str, &Member), is_restart: bool) -> bool {
        match self.phase {
            Phase::Stable if is_restart => {
                // The rest of the metadata, such as the owned partitions, differs after any restart.
                let topics =
                    |member: &Member| member.metadata(&self.protocol).map(subscribed_topics);
                topics(old) == topics(new)
            }
            // The leader joins again when the topics have changed.
            Phase::Stable => old.protocols == new.protocols && id != self.leader,
            Phase::Completing { .. } => old.protocols == new.protocols && !is_restart,
            Phase::Empty | Phase::Preparing { .. } => false,
        }
    }

    fn rebalance_deadline(&self, now: Instant) -> Instant {
        now + self.members.values().map(|member| member.rebalance_timeout).max().unwrap_or_default()
    }

    /// Starts a rebalance. A new group waits for `delay`, so that members that start together share one.
    fn prepare(&mut self, delay: Duration, now: Instant) {
        let deadline = self.rebalance_deadline(now);
        let earliest = match self.phase {
            Phase::Preparing { .. } => return,
            Phase::Empty => deadline.min(now + delay),
            Phase::Completing { .. } | Phase::Stable => now,
        };
        self.phase = Phase::Preparing { earliest, deadline };
        for member in self.members.values_mut().filter(|member| member.syncing.is_some()) {
            member.seen = now;
            respond(&mut member.syncing, Err(Code::RebalanceInProgress));
        }
    }

    /// Starts the next generation if every member has joined, or if the time is up.
    fn complete(&mut self, now: Instant) {
        let Phase::Preparing { earliest, deadline } = self.phase else { return };
        let has_joined = |member: &Member| member.joining.is_some();
        if now >= deadline {
            // A static member keeps its place until its session expires.
            let count = self.members.len();
            self.members.retain(|_, member| has_joined(member) || member.instance_id.is_some());
            self.is_unsaved |= self.members.len() < count;
        } else if !self.members.is_empty()
            && (now < earliest
                || !self.pending.is_empty()
                || !self.members.values().all(has_joined))
        {
            return;
        }
        if self.members.is_empty() {
            self.is_unsaved = true;
            (self.phase, self.generation) = (Phase::Empty, self.generation % i32::MAX + 1);
            return;
        }
        let joined = self.members.iter().filter(|(_, member)| has_joined(member));
        let Some((leader, _)) = joined.max_by_key(|(id, _)| **id == self.leader) else { return };
        (self.leader, self.protocol) = (leader.clone(), self.elect_protocol());
        (self.generation, self.is_assigned) = (self.generation % i32::MAX + 1, false);
        self.phase = Phase::Completing { deadline: self.rebalance_deadline(now) };
        self.is_unsaved = true;
        let responses: Vec<_> = self.members.keys().map(|id| self.joined(id)).collect();
        for (member, response) in self.members.values_mut().zip(responses) {
            (member.assignment, member.is_new) = (Bytes::new(), false);
            if has_joined(member) {
                member.seen = now;
            }
            respond(&mut member.joining, Ok(response));
        }
    }

    /// Each member votes for the first of its protocols that all members support.
    fn elect_protocol(&self) -> String {
        let mut support = BTreeMap::<&str, (usize, usize)>::new();
        for member in self.members.values() {
            let names = member.protocols.iter().map(|(name, _)| name.as_str());
            for name in names.collect::<std::collections::BTreeSet<_>>() {
                support.entry(name).or_default().0 += 1;
            }
        }
        support.retain(|_, (members, _)| *members == self.members.len());
        for member in self.members.values() {
            let first =
                member.protocols.iter().find(|(name, _)| support.contains_key(name.as_str()));
            if let Some((_, votes)) = first.and_then(|(name, _)| support.get_mut(name.as_str())) {
                *votes += 1;
            }
        }
        let elected = support.into_iter().max_by_key(|(_, (_, votes))| *votes);
        elected.map(|(name, _)| name.to_owned()).unwrap_or_default()
    }

    fn joined(&self, member_id: &str) -> Joined {
        let listed = |(id, member): (&String, &Member)| {
            let identity =
                Identity { member_id: id.clone(), instance_id: member.instance_id.clone() };
            (identity, member.metadata(&self.protocol).cloned().unwrap_or_default())
        };
        let is_leader = member_id == self.leader;
        Joined {
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            member_id: member_id.to_owned(),
            members: if is_leader { self.members.iter().map(listed).collect() } else { Vec::new() },
        }
    }

    pub(crate) fn sync(
        &mut self,
        sync: request::Sync,
        (limits, room): (&GroupLimits, usize),
        now: Instant,
    ) -> Result<Reply<Bytes>, Code> {
        let (is_assigned, phase) = (self.is_assigned, self.phase);
        let assigns = !is_assigned && sync.member.identity.member_id == self.leader;
        let member = self.touch(&sync.member, now)?;
        if !is_assigned && !matches!(phase, Phase::Completing { .. }) {
            return Err(Code::RebalanceInProgress);
        }
        let sizes = sync.assignments.iter().map(|(_, assignment)| assignment.len());
        if assigns && sizes.clone().any(|size| size > limits.member_bytes) {
            return Err(Code::InvalidRequest);
        }
        if assigns && sizes.sum::<usize>() > room {
            return Err(Code::CoordinatorNotAvailable);
        }
        let (sender, reply) = oneshot::channel();
        respond(&mut member.syncing, Err(Code::RebalanceInProgress));
        member.syncing = Some(sender);
        if assigns {
            for (id, assignment) in sync.assignments {
                if let Some(member) = self.members.get_mut(&id) {
                    member.assignment = assignment;
                }
            }
            (self.is_assigned, self.is_unsaved, self.phase) = (true, true, Phase::Stable);
        }
        // A late member gets its assignment even if the next rebalance has begun, which a cooperative leader starts at once.
        if self.is_assigned {
            for member in self.members.values_mut().filter(|member| member.syncing.is_some()) {
                member.seen = now;
                respond(&mut member.syncing, Ok(member.assignment.clone()));
            }
        }
        Ok(reply)
    }

    pub(crate) fn heartbeat(&mut self, member: &request::Member, now: Instant) -> Result<(), Code> {
        self.touch(member, now)?;
        if matches!(self.phase, Phase::Preparing { .. }) {
            Err(Code::RebalanceInProgress)
        } else {
            Ok(())
        }
    }

    pub(crate) fn check_commit(
        &mut self,
        member: &request::Member,
        is_transactional: bool,
        now: Instant,
    ) -> Result<(), Code> {
        // Old transactional producers do not know the consumer's generation.
        let is_anonymous = is_transactional && member.identity == Identity::default();
        if member.generation < 0 && (self.members.is_empty() || is_anonymous) {
            return Ok(());
        }
        self.touch(member, now)?;
        match self.phase {
            Phase::Completing { .. } if !is_transactional => Err(Code::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    /// An administrator names a static member by its instance ID alone.
    pub(crate) fn leave(&mut self, identity: &Identity, now: Instant) -> Result<(), Code> {
        let id = if identity.member_id.is_empty() {
            self.holder(identity.instance_id.as_deref()).ok_or(Code::UnknownMemberId)?.clone()
        } else if self.pending.remove(&identity.member_id).is_some() {
            self.complete(now);
            return Ok(());
        } else {
            self.find(identity)?;
            identity.member_id.clone()
        };
        if let Some(mut member) = self.members.remove(&id) {
            member.dismiss(Code::UnknownMemberId);
            self.is_unsaved = true;
        }
        self.prepare(Duration::ZERO, now);
        self.complete(now);
        Ok(())
    }

    /// Applies the timeouts.
    pub(crate) fn tick(&mut self, now: Instant) {
        let count = self.members.len();
        let is_late = matches!(self.phase, Phase::Completing { deadline } if now >= deadline);
        self.pending.retain(|_, expiry| now < *expiry);
        self.members
            .retain(|_, member| !member.is_expired(now) && (!is_late || member.syncing.is_some()));
        if self.members.len() < count {
            self.is_unsaved = true;
            self.prepare(Duration::ZERO, now);
        }
        self.complete(now);
        if count > 0 {
            self.used = now;
        }
    }
}
