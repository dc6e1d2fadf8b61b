//! Which directory stands behind a member's number.
//!
//! A majority means something only while everybody who counts keeps what it promised. A number is no promise: the disk
//! behind it may be a new one, or an old copy. So directories are told apart.
//!
//! - I1: a directory draws its id once, at its first start. The membership names each member's: another directory under the
//!   same number is refused, and knows why.
//! - I2: a directory whose log is empty takes calls only of who names its id, so it neither votes nor acknowledges before
//!   the cluster knows it. To found a cluster is the exception, and takes the word of every listed node.
//! - I3: a leader plans only under a membership that names the directories of a majority, and then sends entries only to
//!   members that are named. So no acknowledgement that a user's message rests on is of a directory that nobody would miss.
//! - I4: a start counts: whoever was seen at a later start, or with more of the log in the same term, and comes back with
//!   less, is an older copy. It is refused by whoever has seen more, and knows why. A leader tells the others with its
//!   heartbeats what it has seen, so that they know when it is gone.
//! - I5: who goes on alone by force gets another id. A directory that holds entries takes calls only of one that names it, or
//!   that its own membership names: so nobody continues a history that was given up.

mod bind;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use parking_lot::Mutex;
pub use queen_raft_net::DiskId;
use serde::{Deserialize, Serialize};

use super::files::{Files, FilesError};
use super::runtime::{Stopped, blocking};
use super::store::Shared;
use super::wire::{Wire, WireError, text_of, u64_of};
pub(crate) use bind::Binder;

/// More directories than this are remembered of members only. Before the membership names anybody it is no measure.
const SEEN_MAX: usize = 64;

/// How often it is written down how far others have come.
const KEEP_EVERY: Duration = Duration::from_secs(10);

impl Wire for DiskId {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u128_le(self.0);
    }

    fn read(from: &mut Bytes) -> Result<Self, WireError> {
        let (low, high) = (u64_of(from)?, u64_of(from)?);
        Ok(Self(u128::from(low) | u128::from(high) << 64))
    }
}

/// One start of a directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Boot {
    /// How many starts there were, this one among them.
    pub(crate) count: u64,
    /// Drawn at the start: two copies of one directory that start the same number of times differ in it.
    pub(crate) nonce: u64,
}

/// How far a directory has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sighting {
    pub(crate) boot: Boot,
    /// The term of its vote.
    pub(crate) term: u64,
    /// The end of its log as the library counts: entries below it are there. Of another directory: those it has
    /// acknowledged in that term.
    pub(crate) end: u64,
}

impl Sighting {
    /// Whether a directory that is seen like this now cannot be the one that was `before`, but only an older copy of it.
    fn is_older_than(&self, before: &Self) -> bool {
        // A start that runs is no copy of itself. What it says on its way here is overtaken by what it acknowledges meanwhile.
        if self.boot == before.boot {
            return false;
        }
        self.boot.count <= before.boot.count || (self.term, self.end) < (before.term, before.end)
    }
}

impl Wire for Sighting {
    fn put(&self, out: &mut Vec<u8>) {
        for number in [self.boot.count, self.boot.nonce, self.term, self.end] {
            out.put_u64_le(number);
        }
    }

    fn read(from: &mut Bytes) -> Result<Self, WireError> {
        let boot = Boot { count: u64_of(from)?, nonce: u64_of(from)? };
        Ok(Self { boot, term: u64_of(from)?, end: u64_of(from)? })
    }
}

/// What was seen of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seen {
    disk: DiskId,
    last: Sighting,
}

impl Wire for Vec<Seen> {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u32_le(u32::try_from(self.len()).unwrap_or(u32::MAX));
        for Seen { disk, last } in self {
            disk.put(out);
            last.put(out);
        }
    }

    fn read(from: &mut Bytes) -> Result<Self, WireError> {
        super::wire::list(from, 48, |from| {
            Ok(Seen { disk: DiskId::read(from)?, last: Sighting::read(from)? })
        })
    }
}

/// What a caller says of itself, and of who it means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Greeting {
    pub(crate) disk: DiskId,
    pub(crate) now: Sighting,
    /// The directory that its membership names for the other one.
    pub(crate) means: Option<DiskId>,
    /// The most that it has seen of that directory.
    pub(crate) seen: Option<Sighting>,
}

impl Wire for Greeting {
    fn put(&self, out: &mut Vec<u8>) {
        self.disk.put(out);
        self.now.put(out);
        self.means.put(out);
        self.seen.put(out);
    }

    fn read(from: &mut Bytes) -> Result<Self, WireError> {
        Ok(Self {
            disk: DiskId::read(from)?,
            now: Sighting::read(from)?,
            means: Option::read(from)?,
            seen: Option::read(from)?,
        })
    }
}

/// What a greeting is answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Welcome {
    /// Go on.
    Known {
        disk: DiskId,
        now: Sighting,
        /// The newest catalogue of effects that its build reads.
        catalogue: u32,
    },
    /// This directory holds nothing yet, and the caller does not name it: nothing is answered before it does.
    Unnamed { disk: DiskId },
    /// The caller means another directory, or an earlier life of this one.
    NotMeant(String),
    /// The caller is an older copy of what was seen.
    Older(String),
}

impl Wire for Welcome {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Known { disk, now, catalogue } => {
                out.put_u8(0);
                disk.put(out);
                now.put(out);
                out.put_u32_le(*catalogue);
            }
            Self::Unnamed { disk } => {
                out.put_u8(1);
                disk.put(out);
            }
            Self::NotMeant(text) | Self::Older(text) => {
                out.put_u8(if matches!(self, Self::Older(_)) { 3 } else { 2 });
                super::wire::put_blob(out, text.as_bytes());
            }
        }
    }

    fn read(from: &mut Bytes) -> Result<Self, WireError> {
        match super::wire::u8_of(from)? {
            0 => Ok(Self::Known {
                disk: DiskId::read(from)?,
                now: Sighting::read(from)?,
                catalogue: super::wire::u32_of(from)?,
            }),
            1 => Ok(Self::Unnamed { disk: DiskId::read(from)? }),
            2 => Ok(Self::NotMeant(text_of(from)?)),
            3 => Ok(Self::Older(text_of(from)?)),
            found => Err(WireError::Unknown { what: "welcome", found: found.into() }),
        }
    }
}

/// This member's directory, and what it has seen of the others'.
pub(crate) struct Identity {
    node: u64,
    files: Files,
    store: Arc<Shared>,
    /// The most that was seen of each directory. Their starts are durable.
    seen: Mutex<BTreeMap<DiskId, Sighting>>,
    /// Held while that is written; taken before it.
    writing: Mutex<()>,
    /// Directories that the membership does not name yet, by their members' numbers.
    unnamed: Mutex<BTreeMap<u64, DiskId>>,
    /// Why this directory has no place in its cluster.
    refused: Mutex<Option<String>>,
    /// Directories that called and are of another history: said once of each.
    strangers: Mutex<BTreeSet<DiskId>>,
}

impl Identity {
    /// The identity of a directory that has been counted as started.
    pub(crate) fn open(node: u64, files: Files, store: Arc<Shared>) -> Result<Self, FilesError> {
        let seen = Mutex::new(files.seen()?);
        let (unnamed, refused, writing) = (Mutex::default(), Mutex::default(), Mutex::default());
        let strangers = Mutex::default();
        Ok(Self { node, files, store, seen, writing, unnamed, refused, strangers })
    }

    /// Why this directory serves nobody, for a person.
    pub(crate) fn refused(&self) -> Option<String> {
        self.refused.lock().clone()
    }

    /// A leader counts on this node.
    pub(crate) fn called(&self) {
        if self.refused.lock().take().is_some() {
            tracing::info!("the cluster has accepted this data directory");
        }
    }

    /// Lets go of whom was met under this number.
    pub(crate) fn forget(&self, node: u64) {
        self.unnamed.lock().remove(&node);
    }

    /// Serves nobody from now on, until a leader counts on this node again.
    pub(crate) fn refuse(&self, reason: &str) {
        let mut refused = self.refused.lock();
        if refused.as_deref() != Some(reason) {
            tracing::error!("{reason}");
            *refused = Some(reason.to_owned());
        }
    }

    /// How far this directory is.
    fn now(&self) -> Sighting {
        let term = self.store.state.lock().vote_term();
        Sighting { boot: self.store.boot, term, end: self.store.end() }
    }

    /// The directories that the membership names, as it is applied.
    fn named(&self) -> Vec<DiskId> {
        let memberships = self.store.memberships.lock();
        let Some(stored) = memberships.last() else { return Vec::new() };
        stored.membership().nodes().filter_map(|(_, member)| member.disk).collect()
    }

    pub(crate) fn disk_of(&self, node: u64) -> Option<DiskId> {
        let memberships = self.store.memberships.lock();
        memberships.last()?.membership().get_node(&node)?.disk
    }

    /// What this member says when it calls another one.
    pub(crate) fn greeting(&self, target: u64) -> Greeting {
        let means = self.disk_of(target);
        let seen = means.and_then(|disk| self.seen.lock().get(&disk).copied());
        Greeting { disk: self.store.disk, now: self.now(), means, seen }
    }

    /// Answers a greeting. Blocks: a start that is seen first is made durable before it counts.
    pub(crate) fn welcome(&self, from: u64, greeting: &Greeting) -> Result<Welcome, FilesError> {
        let Greeting { disk, now: caller, means, seen } = greeting;
        let now = self.now();
        let is_named = self.disk_of(self.node) == Some(self.store.disk);
        match means {
            Some(meant) if *meant != self.store.disk => {
                // Who is named here knows better: the caller has not heard of the change.
                if is_named {
                    return Ok(Welcome::NotMeant(self.outdated(from)));
                }
                let reason = self.not_meant(*meant);
                self.refuse(&reason);
                return Ok(Welcome::NotMeant(reason));
            }
            Some(_) if seen.is_some_and(|seen| now.is_older_than(&seen)) => {
                let reason = older(self.node);
                self.refuse(&reason);
                return Ok(Welcome::NotMeant(reason));
            }
            Some(_) => self.called(),
            None if now.end == 0 => return Ok(Welcome::Unnamed { disk: self.store.disk }),
            None => {
                let named = self.named();
                if !named.is_empty() && !named.contains(disk) {
                    let reason = if caller.end == 0 { emptied(from) } else { self.strange(from) };
                    if self.strangers.lock().insert(*disk) {
                        tracing::error!("{reason}");
                    }
                    return Ok(Welcome::NotMeant(reason));
                }
            }
        }
        if self.saw(*disk, *caller)? {
            let catalogue = self.store.catalogue;
            Ok(Welcome::Known { disk: self.store.disk, now, catalogue })
        } else {
            Ok(Welcome::Older(older(from)))
        }
    }

    /// Takes an answer to a greeting: the directory that was reached.
    ///
    /// Errors: the other one must not be called, with the reason.
    pub(crate) fn welcomed(&self, target: u64, welcome: Welcome) -> Result<DiskId, NotWelcome> {
        match welcome {
            Welcome::Known { disk, now, catalogue } => match self.saw(disk, now) {
                Ok(true) => {
                    let named = self.named();
                    let mut catalogues = self.store.catalogues.lock();
                    catalogues.insert(disk, catalogue);
                    if catalogues.len() > SEEN_MAX {
                        catalogues.retain(|id, _| *id == disk || named.contains(id));
                    }
                    Ok(disk)
                }
                Ok(false) => Err(NotWelcome::Refused(older(target))),
                Err(error) => Err(NotWelcome::Refused(error.to_string())),
            },
            Welcome::Unnamed { disk } => {
                self.unnamed.lock().insert(target, disk);
                Err(NotWelcome::Unnamed)
            }
            Welcome::NotMeant(reason) => Err(NotWelcome::Refused(reason)),
            Welcome::Older(reason) => {
                self.refuse(&reason);
                Err(NotWelcome::Refused(reason))
            }
        }
    }

    /// Whether entries may be sent over a connection to this directory of a member: only the membership's own counts, and
    /// while it names nobody, everybody's does.
    pub(crate) fn may_append(&self, target: u64, disk: DiskId) -> bool {
        let memberships = self.store.memberships.lock();
        let Some(stored) = memberships.last() else { return true };
        let membership = stored.membership();
        let named = membership.get_node(&target).and_then(|member| member.disk);
        let may = match named {
            Some(named) => named == disk,
            None => membership.nodes().all(|(_, member)| member.disk.is_none()),
        };
        if named.is_none() {
            self.unnamed.lock().insert(target, disk);
        }
        may
    }

    /// Notes that a directory has acknowledged all entries below `end` to this leader.
    pub(crate) fn acknowledged(&self, disk: DiskId, term: u64, end: u64) {
        if let Some(seen) = self.seen.lock().get_mut(&disk)
            && (seen.term, seen.end) < (term, end)
        {
            (seen.term, seen.end) = (term, end);
        }
    }

    /// What was seen of everybody, for the others.
    pub(crate) fn all_seen(&self) -> Vec<Seen> {
        self.seen.lock().iter().map(|(disk, last)| Seen { disk: *disk, last: *last }).collect()
    }

    /// Takes what a leader has seen; whether a start is among it that must be written down.
    pub(crate) fn hear(&self, told: &[Seen]) -> bool {
        let named = self.named();
        let mut seen = self.seen.lock();
        let mut is_new = false;
        for Seen { disk, last } in told.iter().filter(|told| named.contains(&told.disk)) {
            let known = seen.entry(*disk).or_insert_with(|| {
                is_new = true;
                *last
            });
            if known.boot.count < last.boot.count {
                is_new = true;
                known.boot = last.boot;
            }
            if (known.term, known.end) < (last.term, last.end) {
                (known.term, known.end) = (last.term, last.end);
            }
        }
        is_new
    }

    /// Makes what was seen durable. Blocks.
    pub(crate) fn write_seen(&self) -> Result<(), FilesError> {
        let _writing = self.writing.lock();
        // Acknowledgments are noted meanwhile.
        let seen = self.seen.lock().clone();
        self.files.write_seen(&seen)
    }

    /// Writes down now and then how far the others have come, until the node stops: an older copy of one is known by that
    /// also when nobody remembers it any more.
    pub(crate) async fn keep_seen(self: Arc<Self>, stopped: Stopped) {
        let mut written = self.seen.lock().clone();
        loop {
            tokio::select! {
                biased;
                () = stopped.wait() => return,
                () = tokio::time::sleep(KEEP_EVERY) => {}
            }
            let now = self.seen.lock().clone();
            if now == written {
                continue;
            }
            let identity = self.clone();
            let done = blocking(move || identity.write_seen()).await;
            match done
                .map_err(|error| error.to_string())
                .map(|done| done.map_err(|e| e.to_string()))
            {
                Ok(Ok(())) => written = now,
                Ok(Err(error)) | Err(error) => {
                    tracing::error!("cannot save the progress of other members: {error}");
                }
            }
        }
    }

    /// Whether a directory may be what was seen before; what is new of it is kept.
    fn saw(&self, disk: DiskId, now: Sighting) -> Result<bool, FilesError> {
        // Only a new start is written, so the usual handshake does not wait for a disk that hangs.
        let mut known = self.seen.lock().clone();
        match note(&mut known, disk, now) {
            Noted::Start => self.saw_start(disk, now),
            noted => Ok(noted == Noted::Known),
        }
    }

    fn saw_start(&self, disk: DiskId, now: Sighting) -> Result<bool, FilesError> {
        let _writing = self.writing.lock();
        let named = self.named();
        let forget = |seen: &mut BTreeMap<DiskId, Sighting>| {
            if seen.len() > SEEN_MAX {
                seen.retain(|id, _| *id == disk || named.contains(id));
            }
        };
        let mut written = self.seen.lock().clone();
        match note(&mut written, disk, now) {
            Noted::Older => return Ok(false),
            Noted::Known => return Ok(true),
            Noted::Start => {}
        }
        forget(&mut written);
        // Acknowledgments are noted and heartbeats made meanwhile: they must not wait for a disk.
        self.files.write_seen(&written)?;
        // What was heard of meanwhile stays: a later start of this directory too.
        let mut seen = self.seen.lock();
        let noted = note(&mut seen, disk, now);
        forget(&mut seen);
        Ok(noted != Noted::Older)
    }

    fn strange(&self, from: u64) -> String {
        let node = self.node;
        format!(
            "the data directory of node {node} belongs to a cluster that does not know the directory of the \
             calling node {from}: their histories may have diverged, for example after QUEEN_RAFT_FORCE_RECOVER. \
             If node {from} has the correct data, stop node {node}, start it with an empty directory and \
             QUEEN_RAFT_JOIN=true, then add it"
        )
    }

    fn outdated(&self, from: u64) -> String {
        let node = self.node;
        format!(
            "node {from} expects an outdated data directory of node {node}. If node {from} was offline while node \
             {node} was replaced, the leader will update it. If node {node} was recovered with \
             QUEEN_RAFT_FORCE_RECOVER, the data of node {from} is obsolete: stop node {from}, start it with an \
             empty directory and QUEEN_RAFT_JOIN=true, then add it"
        )
    }

    fn not_meant(&self, meant: DiskId) -> String {
        let (node, disk) = (self.node, self.store.disk);
        format!(
            "the cluster expects data directory {meant} for node {node}, but this one is {disk}: it lacks the \
             data that node {node} acknowledged, so the node does not serve requests. Remove the node through a \
             healthy one (DELETE /api/v1/system/raft/membership/members/{node}), then add it again (POST \
             .../learners, POST .../promote). {WITHOUT_MAJORITY}"
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Noted {
    /// The directory has been seen with more.
    Older,
    Known,
    /// It has started since.
    Start,
}

/// Compares a directory with what was seen before, and notes its start.
fn note(seen: &mut BTreeMap<DiskId, Sighting>, disk: DiskId, now: Sighting) -> Noted {
    let before = seen.get(&disk).copied();
    if before.is_some_and(|before| now.is_older_than(&before)) {
        return Noted::Older;
    }
    if before.is_some_and(|before| before.boot == now.boot) {
        return Noted::Known;
    }
    // What it holds but has not acknowledged, it may lose.
    let (term, end) = before.map_or((0, 0), |before| (before.term, before.end));
    seen.insert(disk, Sighting { boot: now.boot, term, end });
    Noted::Start
}

const WITHOUT_MAJORITY: &str = "\
    If no node is healthy, bring the others back with their disks first. Only if a majority of the \
    disks is lost for good, see \"Forced recovery\" in docs/cluster-recovery.md";

fn emptied(node: u64) -> String {
    format!(
        "node {node} has an empty data directory that this cluster does not know, so its requests are rejected. \
         If it was a member, remove it through a healthy node first (DELETE \
         /api/v1/system/raft/membership/members/{node}); then add it (POST .../learners, POST .../promote). \
         {WITHOUT_MAJORITY}"
    )
}

fn older(node: u64) -> String {
    format!(
        "the data directory of node {node} is an older copy: it lacks data that the node had earlier. The node \
         does not serve requests or vote. Remove the node through a healthy one (DELETE \
         /api/v1/system/raft/membership/members/{node}), start it empty, and add it again (POST .../learners, \
         POST .../promote). {WITHOUT_MAJORITY}"
    )
}

/// Why a member must not be called.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NotWelcome {
    /// The membership does not name its directory yet.
    Unnamed,
    Refused(String),
}

/// Whether a membership names enough directories for a leader to plan: its own, and those of a majority of each set.
pub(crate) fn names_a_majority(membership: &super::types::Membership, own: u64) -> bool {
    let is_named = |id: &u64| membership.get_node(id).is_some_and(|member| member.disk.is_some());
    let majority =
        |set: &BTreeSet<u64>| set.iter().filter(|id| is_named(id)).count() > set.len() / 2;
    is_named(&own) && membership.get_joint_config().iter().all(majority)
}

#[cfg(test)]
mod tests;
