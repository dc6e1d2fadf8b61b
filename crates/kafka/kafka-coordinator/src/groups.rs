//! All groups of a coordinator, and the limits on their number and memory.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use queen_kafka_wire::request::{Identity, Join, Member, Sync};

use crate::{Client, Group, Joined, Reply, Snapshot};

const SESSION_TIMEOUTS_MS: RangeInclusive<i32> = 6000..=1_800_000;
/// The protocols that one member may offer. Comparing them is quadratic.
const PROTOCOLS_MAX: usize = 32;
/// An empty group is forgotten after this time.
const IDLE_MAX: Duration = Duration::from_mins(10);

/// The settings of a coordinator.
#[derive(Clone, Copy, Debug)]
pub struct GroupLimits {
    /// How long a new group waits for further members.
    pub join_delay: Duration,
    /// Members of one group.
    pub members: usize,
    /// The metadata of one member, and its assignment.
    pub member_bytes: usize,
    /// The memory of all groups.
    pub bytes: usize,
    /// Groups in memory.
    pub groups: usize,
}

impl Default for GroupLimits {
    fn default() -> Self {
        let join_delay = Duration::from_secs(3);
        Self { join_delay, members: 1000, member_bytes: 1 << 20, bytes: 256 << 20, groups: 10_000 }
    }
}

/// The groups by key, which is a tenant and a name.
#[derive(Debug)]
pub struct Groups<K> {
    limits: GroupLimits,
    by_key: BTreeMap<K, Group>,
    /// The memory of all groups. What is freed between two ticks may still be counted.
    bytes: usize,
}

#[expect(clippy::missing_errors_doc, reason = "each error is the code of the response")]
impl<K: Ord + Clone> Groups<K> {
    /// No groups.
    pub fn new(limits: GroupLimits) -> Self {
        Self { limits, by_key: BTreeMap::new(), bytes: 0 }
    }

    /// One group.
    pub fn get(&self, key: &K) -> Option<&Group> {
        self.by_key.get(key)
    }

    /// All groups.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &Group)> {
        self.by_key.iter()
    }

    /// Adds a stored group, unless the group is in memory. Its members were within the limits when they joined.
    pub fn restore(&mut self, key: &K, snapshot: Snapshot, now: Instant) {
        if !self.by_key.contains_key(key) {
            let group = Group::restored(snapshot, now);
            self.bytes += group.size();
            self.by_key.insert(key.clone(), group);
        }
    }

    /// Before a first join: adds a stored group that was forgotten, without members, so that its generations continue.
    pub fn resume(&mut self, key: &K, snapshot: Snapshot, now: Instant) -> Result<(), Code> {
        if !self.by_key.contains_key(key) {
            *self.open(key, now)? =
                Group::restored(Snapshot { members: Vec::new(), ..snapshot }, now);
        }
        Ok(())
    }

    /// The groups that have changed since their last snapshot.
    pub fn unsaved(&self) -> impl Iterator<Item = &K> {
        self.by_key.iter().filter(|(_, group)| group.is_unsaved).map(|(key, _)| key)
    }

    /// A snapshot of a group, if the group has changed since the last one.
    pub fn take_unsaved(&mut self, key: &K) -> Option<Snapshot> {
        let group = self.by_key.get_mut(key)?;
        std::mem::take(&mut group.is_unsaved).then(|| group.snapshot())
    }

    /// Call it if a group's last snapshot is not stored.
    pub fn mark_unsaved(&mut self, key: &K) {
        if let Some(group) = self.by_key.get_mut(key) {
            group.is_unsaved = true;
        }
    }

    /// Call it if nothing of a group is stored. An unused group is forgotten, and one with members must be saved.
    pub fn note_not_stored(&mut self, key: &K) {
        let Some(group) = self.by_key.get_mut(key) else { return };
        group.is_unsaved |= !group.members().is_empty();
        if group.is_unused() {
            self.by_key.remove(key);
        }
    }

    /// Runs a change that may use memory.
    fn change<T>(
        &mut self,
        key: &K,
        change: impl FnOnce(&mut Group, (&GroupLimits, usize)) -> Result<T, Code>,
    ) -> Result<T, Code> {
        let group = self.by_key.get_mut(key).ok_or(Code::UnknownMemberId)?;
        let before = group.size();
        let result = change(group, (&self.limits, self.limits.bytes.saturating_sub(self.bytes)));
        self.bytes = (self.bytes + group.size()).saturating_sub(before);
        result
    }

    /// Handles `JoinGroup`. `new_id` is used if the client has no member ID yet.
    pub fn join(
        &mut self,
        key: &K,
        (join, client, new_id): (&Join, Client, String),
        now: Instant,
    ) -> Result<Reply<Joined>, Code> {
        if !SESSION_TIMEOUTS_MS.contains(&join.session_timeout_ms) {
            return Err(Code::InvalidSessionTimeout);
        }
        if join.protocol_type.is_empty() || !(1..=PROTOCOLS_MAX).contains(&join.protocols.len()) {
            return Err(Code::InconsistentGroupProtocol);
        }
        if join.identity.member_id.is_empty() {
            self.open(key, now)?;
        }
        self.change(key, |group, limits| group.join((join, client, new_id), limits, now))
    }

    fn open(&mut self, key: &K, now: Instant) -> Result<&mut Group, Code> {
        if self.by_key.len() >= self.limits.groups && !self.by_key.contains_key(key) {
            let unused = self.by_key.iter().filter(|(_, group)| group.is_unused());
            let oldest = unused.min_by_key(|(_, group)| group.used).map(|(key, _)| key.clone());
            self.by_key.remove(&oldest.ok_or(Code::CoordinatorNotAvailable)?);
        }
        let group = self.by_key.entry(key.clone()).or_insert_with(|| Group::new(now));
        group.used = now;
        Ok(group)
    }

    /// Handles `SyncGroup`.
    pub fn sync(&mut self, key: &K, sync: Sync, now: Instant) -> Result<Reply<Bytes>, Code> {
        self.change(key, |group, limits| group.sync(sync, limits, now))
    }

    /// Handles `Heartbeat`.
    pub fn heartbeat(&mut self, key: &K, member: &Member, now: Instant) -> Result<(), Code> {
        self.by_key.get_mut(key).ok_or(Code::UnknownMemberId)?.heartbeat(member, now)
    }

    /// Handles one member of a `LeaveGroup`.
    pub fn leave(&mut self, key: &K, identity: &Identity, now: Instant) -> Result<(), Code> {
        self.by_key.get_mut(key).ok_or(Code::UnknownMemberId)?.leave(identity, now)
    }

    /// Checks that a client may commit offsets for the group.
    pub fn check_commit(
        &mut self,
        key: &K,
        member: &Member,
        is_transactional: bool,
        now: Instant,
    ) -> Result<(), Code> {
        match self.by_key.get_mut(key) {
            Some(group) => group.check_commit(member, is_transactional, now),
            None if member.generation < 0 => Ok(()),
            None => Err(Code::UnknownMemberId),
        }
    }

    /// Forgets a group that has no members; returns whether it was known.
    pub fn remove(&mut self, key: &K) -> Result<bool, Code> {
        if self.by_key.get(key).is_some_and(|group| !group.members().is_empty()) {
            return Err(Code::NonEmptyGroup);
        }
        Ok(self.by_key.remove(key).is_some())
    }

    /// Applies the timeouts.
    pub fn tick(&mut self, now: Instant) {
        self.by_key.retain(|_, group| {
            group.tick(now);
            !group.is_unused() || now < group.used + IDLE_MAX
        });
        self.bytes = self.by_key.values().map(Group::size).sum();
    }
}

#[cfg(test)]
mod tests;
