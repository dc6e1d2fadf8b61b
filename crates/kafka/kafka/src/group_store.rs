//! Keeps each group's generation, members and assignments in KV rows, from which the next leader continues (K7).
//!
//! A small group is in its header row. A large one is written to one of two sets of chunks, and the header then switches to
//! that set. Every write is conditional on the header's version.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::Mutex;
use queen_api::kafka::{MEMBERS_PREFIX, NAMESPACE, chunk_key, members_key};
use queen_api::{CallError, Expiry, KvAction, KvOp, KvOutcome, KvResult};
use queen_kafka_coordinator::Snapshot;
use queen_record::ids::Tenant;
use serde::{Deserialize, Serialize};

use crate::error::{Code, Failure};
use crate::lead::{Key, Lead};
use crate::rows::{self, Rows};

/// A chunk is a JSON string of JSON text. Escaping at most doubles it, and a KV value has up to 64 KiB.
const CHUNK_BYTES: usize = 30_000;
const CHUNKS_PER_WRITE: usize = 32;
/// How long a group without members keeps its generation.
const EMPTY_SECONDS: i64 = 7 * 86_400;
const PAGE_ROWS: usize = 1000;
const LOCKS: usize = 64;
/// How long a standby tells a member of the primary to retry. After that it may join the standby's
/// own group. It is shorter than the clients' default session.
const SWITCHOVER_WAIT: Duration = Duration::from_secs(30);
const SENT_AWAY_MAX: usize = 65_536;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Header {
    Group(Snapshot),
    Chunks { set: u8, count: usize },
}

/// What one term knows about the rows.
pub(crate) struct GroupStore {
    /// The tenants whose groups are in memory.
    loaded: Mutex<BTreeSet<Tenant>>,
    loading: tokio::sync::Mutex<()>,
    /// Each orders the writes of the groups that hash to it.
    writing: [tokio::sync::Mutex<()>; LOCKS],
    hasher: RandomState,
    /// When a standby first told each member of the primary to retry.
    sent_away: Mutex<BTreeMap<(Key, String), Instant>>,
}

impl Default for GroupStore {
    fn default() -> Self {
        let (loaded, loading, hasher, sent_away) = Default::default();
        Self {
            loaded,
            loading,
            writing: std::array::from_fn(|_| tokio::sync::Mutex::new(())),
            hasher,
            sent_away,
        }
    }
}

impl GroupStore {
    #[expect(clippy::indexing_slicing, reason = "the index is a remainder of the length")]
    pub(crate) async fn lock(&self, key: &Key) -> tokio::sync::MutexGuard<'_, ()> {
        let [hash, ..] = self.hasher.hash_one(key).to_le_bytes();
        self.writing[usize::from(hash) % LOCKS].lock().await
    }
}

/// Marks a group as unsaved again if its write fails or is cancelled.
struct Saving<'a> {
    lead: &'a Lead,
    key: Option<&'a Key>,
}

impl Drop for Saving<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.lead.groups.lock().mark_unsaved(key);
        }
    }
}

/// Why a write has failed.
#[derive(Debug)]
pub(crate) enum Unwritten {
    /// The disk or the memory is full. Rows can still be deleted.
    NoRoom,
    Failed(Failure),
}

impl From<Failure> for Unwritten {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl Rows<'_> {
    /// The keys that start with `prefix`, as of now or later.
    pub(crate) async fn keys(&self, prefix: &str) -> Result<Vec<String>, Failure> {
        let mut keys = Vec::new();
        loop {
            let (prefix, after) = (prefix.to_owned(), keys.last().cloned());
            let action = KvAction::GetPrefix { prefix, after, limit: PAGE_ROWS, keys_only: true };
            let read = vec![KvOp { namespace: NAMESPACE.to_owned(), action, is_required: false }];
            let outcome =
                self.api.state.kv(self.tenant, read, rows::request_id(), self.timeout).await?;
            let KvOutcome::Done(mut results) = outcome else {
                return Err(Code::UnknownServerError.into());
            };
            let Some(KvResult::Page { rows, is_cut }) = results.pop() else {
                return Err(Code::UnknownServerError.into());
            };
            keys.extend(rows.into_iter().map(|row| row.key));
            if !is_cut {
                return Ok(keys);
            }
        }
    }

    /// A group whose rows are invalid counts as absent: its members join again, which replaces the rows.
    fn snapshot(&self, group: &str) -> Option<Snapshot> {
        let (set, count) = match self.get(&members_key(group)).ok()??.0 {
            Header::Group(snapshot) => return Some(snapshot),
            Header::Chunks { set, count } => (set, count),
        };
        let chunk = |number| Some(self.get::<String>(&chunk_key(group, set, number)).ok()??.0);
        let text: Option<String> = (0..count).map(chunk).collect();
        let snapshot = text.and_then(|text| serde_json::from_str(&text).ok());
        if snapshot.is_none() {
            tracing::warn!(group, "the stored members of a Kafka group are invalid: ignoring them");
        }
        snapshot
    }

    /// Deletions of a set's chunks from `first` on. Chunks are written in order, so they have no holes.
    fn chunk_deletions(&self, group: &str, set: u8, first: usize) -> Vec<KvOp> {
        let keys = (first..usize::MAX).map(|number| chunk_key(group, set, number));
        keys.take_while(|key| self.api.topics.kafka_row(self.tenant, key).is_some())
            .map(rows::delete)
            .collect()
    }

    pub(crate) async fn write_members(&self, operations: Vec<KvOp>) -> Result<(), Unwritten> {
        match self.api.state.kv(self.tenant, operations, rows::request_id(), self.timeout).await {
            Ok(KvOutcome::Done(_)) => Ok(()),
            Ok(KvOutcome::Refused(_)) => Err(Failure::from(Code::RequestTimedOut).into()),
            Err(CallError::StorageFull | CallError::NoRoom(_)) => Err(Unwritten::NoRoom),
            Err(error) if error.is_memory_pressure() => Err(Unwritten::NoRoom),
            Err(error) => Err(Failure::from(error).into()),
        }
    }

    /// Replaces a group whose header has `version`.
    async fn put_group(
        &self,
        group: &str,
        snapshot: Snapshot,
        version: u64,
    ) -> Result<(), Unwritten> {
        let text = serde_json::to_string(&snapshot)
            .map_err(|error| Failure::new(Code::UnknownServerError, error))?;
        let expires =
            if snapshot.is_empty() { Expiry::After(EMPTY_SECONDS) } else { Expiry::Never };
        let is_first_used =
            matches!(self.get(&members_key(group)), Ok(Some((Header::Chunks { set: 0, .. }, _))));
        let (set, mut count) = (u8::from(is_first_used), 0);
        let mut rest = if text.len() > 2 * CHUNK_BYTES { &*text } else { "" };
        while !rest.is_empty() {
            let action = KvAction::Check { key: members_key(group), expect: version };
            let mut batch =
                vec![KvOp { namespace: NAMESPACE.to_owned(), action, is_required: true }];
            while !rest.is_empty() && batch.len() <= CHUNKS_PER_WRITE {
                let (chunk, after) = rest.split_at(rest.floor_char_boundary(CHUNK_BYTES));
                batch.push(rows::put(chunk_key(group, set, count), &chunk, Expiry::Never, None)?);
                (rest, count) = (after, count + 1);
            }
            self.write_members(batch).await?;
        }
        let header =
            if count > 0 { Header::Chunks { set, count } } else { Header::Group(snapshot) };
        let mut switch = vec![rows::put(members_key(group), &header, expires, Some(version))?];
        switch.extend(self.chunk_deletions(group, set, count));
        switch.extend(self.chunk_deletions(group, 1 - set, 0));
        self.write_members(switch).await
    }

    /// Deletes a group whose header has `version`.
    async fn delete_group(&self, group: &str, version: u64) -> Result<(), Failure> {
        let mut deletions = [0, 1].map(|set| self.chunk_deletions(group, set, 0)).concat();
        let action = match version {
            0 if deletions.is_empty() => return Ok(()),
            // The chunks are those of an interrupted write, unless a later leader has written a header for them.
            0 => KvAction::Check { key: members_key(group), expect: 0 },
            _ => KvAction::Delete { key: members_key(group), expect: Some(version) },
        };
        deletions.push(KvOp { namespace: NAMESPACE.to_owned(), action, is_required: true });
        self.write(deletions).await.map(drop)
    }
}

impl Lead {
    /// Whether groups are stored. A standby has only the rows of its source.
    pub(crate) fn stores_groups(&self) -> bool {
        !self.api.standby.is_standby_cluster()
    }

    pub(crate) fn check_term(&self) -> Result<(), Failure> {
        self.is_current().then_some(()).ok_or_else(|| Code::NotLeaderOrFollower.into())
    }

    /// The version of a group's header. It was written in this term or before, so a later leader's write changes it.
    fn header_version(&self, (tenant, group): &Key) -> Result<u64, Failure> {
        let version =
            self.api.topics.kafka_row(*tenant, &members_key(group)).map_or(0, |row| row.version);
        self.check_term().map(|()| version)
    }

    /// Loads a tenant's groups that have members, once in a term.
    pub(crate) async fn load_groups(&self, tenant: Tenant) -> Result<(), Failure> {
        let is_loaded = || self.store.loaded.lock().contains(&tenant);
        if is_loaded() || !self.stores_groups() {
            return Ok(());
        }
        let _loading = self.store.loading.lock().await;
        if is_loaded() {
            return Ok(());
        }
        let rows = self.rows(tenant);
        for key in rows.keys(MEMBERS_PREFIX).await? {
            let Some(group) = key.strip_prefix(MEMBERS_PREFIX) else { continue };
            if let Some(snapshot) = rows.snapshot(group).filter(|it| !it.is_empty()) {
                self.groups.lock().restore(&(tenant, group.to_owned()), snapshot, Instant::now());
            }
            tokio::task::coop::consume_budget().await;
        }
        self.load_holds(tenant).await?;
        self.check_term()?;
        self.store.loaded.lock().insert(tenant);
        Ok(())
    }

    /// The code for a member's request that the groups in memory have refused with `code`.
    ///
    /// They lack a stored member while the cluster changes its role. A client that is told that it
    /// is unknown gives up its generation, and cannot commit what it has processed.
    pub(crate) fn refusal(&self, key: &Key, member_id: &str, code: Code) -> Code {
        if code != Code::UnknownMemberId {
            return code;
        }
        if !self.is_current() {
            return Code::NotCoordinator;
        }
        let is_loaded = self.store.loaded.lock().contains(&key.0);
        if is_loaded
            || !self.rows(key.0).snapshot(&key.1).is_some_and(|it| it.has_member(member_id))
        {
            return code;
        }
        let mut sent_away = self.store.sent_away.lock();
        if sent_away.len() >= SENT_AWAY_MAX {
            sent_away.clear();
        }
        let since =
            sent_away.entry((key.clone(), member_id.to_owned())).or_insert_with(Instant::now);
        if since.elapsed() < SWITCHOVER_WAIT { Code::NotCoordinator } else { code }
    }

    /// A group can be deleted over HTTP, which removes its rows. It is then forgotten, or stored again if it has members.
    pub(crate) async fn follow_deletion(&self, key: &Key) {
        let has_no_rows = || self.api.topics.kafka_row(key.0, &members_key(&key.1)).is_none();
        let is_known = self.groups.lock().get(key).is_some();
        if !(is_known && self.stores_groups() && has_no_rows()) {
            return;
        }
        // Its first write may be in progress.
        let _writing = self.store.lock(key).await;
        if has_no_rows() {
            self.groups.lock().note_not_stored(key);
        }
    }

    /// Applies [`Lead::follow_deletion`] to every group in memory.
    pub(crate) async fn follow_deletions(&self) {
        let keys: Vec<Key> = self.groups.lock().iter().map(|(key, _)| key.clone()).collect();
        for key in &keys {
            self.follow_deletion(key).await;
            tokio::task::coop::consume_budget().await;
        }
    }

    /// The stored generation of a group that is not in memory.
    pub(crate) fn idle_group(&self, key: &Key) -> Option<Snapshot> {
        let is_absent = self.groups.lock().get(key).is_none();
        (is_absent && self.stores_groups()).then(|| self.rows(key.0).snapshot(&key.1)).flatten()
    }

    /// Returns when the group's changes so far are in the log.
    pub(crate) async fn save_group(&self, key: &Key) -> Result<(), Code> {
        if !self.stores_groups() {
            return Ok(());
        }
        let _writing = self.store.lock(key).await;
        self.write_group(key).await.map_err(|failure| failure.of_coordinator())
    }

    async fn write_group(&self, key: &Key) -> Result<(), Failure> {
        let unsaved = self.groups.lock().take_unsaved(key);
        if let Some(snapshot) = unsaved {
            let mut saving = Saving { lead: self, key: Some(key) };
            let (rows, version) = (self.rows(key.0), self.header_version(key)?);
            let written = async {
                self.write_holds(key).await?;
                rows.put_group(&key.1, snapshot, version).await
            };
            match written.await {
                Ok(()) => saving.key = None,
                // Consumers must be able to drain a full node. Without the rows, the next leader makes them join again.
                Err(Unwritten::NoRoom) => rows.delete_group(&key.1, version).await?,
                Err(Unwritten::Failed(failure)) => return Err(failure),
            }
        }
        // If this node leads again, its new term may have loaded the group before the write.
        self.check_term()
    }

    /// Saves the changes that no response waits for, such as an expired session.
    pub(crate) async fn save_groups(&self) {
        if !self.stores_groups() {
            return;
        }
        self.follow_deletions().await;
        let unsaved: Vec<Key> = self.groups.lock().unsaved().cloned().collect();
        for keys in unsaved.chunks(LOCKS) {
            let saves: Vec<_> = keys.iter().map(|key| self.save_group(key)).collect();
            if let Some(code) = join_all(saves).await.into_iter().find_map(Result::err) {
                return tracing::debug!(%code, "cannot save a Kafka group: retrying");
            }
        }
    }

    /// Deletes a group that has no members; returns whether it was known.
    pub(crate) async fn delete_group(&self, key: &Key) -> Result<bool, Failure> {
        let _writing = self.store.lock(key).await;
        if self.groups.lock().get(key).is_some_and(|group| !group.members().is_empty()) {
            return Err(Code::NonEmptyGroup.into());
        }
        let version = self.header_version(key)?;
        self.rows(key.0).delete_group(&key.1, version).await?;
        let mut groups = self.groups.lock();
        // A member that has joined meanwhile keeps the group.
        groups.mark_unsaved(key);
        Ok(groups.remove(key)? || version != 0)
    }
}

#[cfg(test)]
mod tests;
