//! The source's side: any node serves the entries that it has applied.

use std::sync::Arc;
use std::time::Duration;

use queen_cluster_types::ClusterRole;
use queen_model::{LinkRole, LogPosition};
use queen_raft::remote::{Channel, Hold, LogReader, Remote, Visitor};
use queen_record::ids::EntryIndex;
use queen_state::State;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};

use crate::options::default_name;
use crate::protocol::{
    self, BATCH, Greeting, HEARTBEAT, Marks, NodeStatus, PIECE, Position, Problem, Request,
    Response, WATCH_MAX,
};
use crate::{Standby, linked};

const CONNECTIONS_MAX: usize = 256;
const BATCH_BYTES: usize = 1 << 20;
/// A standby reports every second.
const IDLE_MAX: Duration = Duration::from_secs(15);

pub(crate) async fn serve(
    standby: Arc<Standby>,
    remote: Remote,
    mut visitors: mpsc::Receiver<Visitor>,
) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Some((greeting, channel)) = visitors.recv().await {
        let (Ok(slot), Ok(greeting)) =
            (slots.clone().try_acquire_owned(), serde_json::from_slice(&greeting))
        else {
            tracing::warn!(
                "closed a standby's connection: there are too many, or its greeting is of another version"
            );
            continue;
        };
        let session = Session {
            standby: standby.clone(),
            remote: remote.clone(),
            greeting,
            channel,
            is_verified: false,
            is_standby: false,
            changes_seen: standby.changes.count(),
        };
        remote.spawn(async move {
            session.run().await;
            drop(slot);
        });
    }
}

impl Standby {
    /// The source that recently handed over without loss, and the entry from which it will follow.
    pub(crate) fn former_source(&self, state: &State) -> Option<(u32, u64)> {
        let options = &self.options;
        let age = |since: i64| Duration::from_micros(state.last_now().0.abs_diff(since));
        let link = options.link(state).filter(|link| match link.role {
            LinkRole::Promoted => age(link.since.0) < options.hold,
            // The promotion and this demotion may both have been applied since the last check.
            LinkRole::Demoted => age(link.copy.now.0) < options.hold,
            LinkRole::Standby => false,
        })?;
        let id = link.former_source.filter(|_| !options.token.is_empty())?;
        let listed = linked::listed(state);
        let is_forgotten = !listed.is_empty() && !listed.contains_key(&id);
        (!is_forgotten).then_some((id, link.copy.index))
    }
}

/// After a promotion without loss, holds the log for the former source, which may be down at that moment.
pub(crate) async fn hold_for_former_source(standby: Arc<Standby>, remote: Remote) {
    loop {
        let due = standby.former_source(&standby.state.read());
        if let Some((id, after)) = due.filter(|_| due != standby.erased.lock().held_source) {
            let name = linked::listed(&standby.state.read()).remove(&id);
            let name = name.unwrap_or_else(|| default_name(id));
            // A lagging node of that cluster may have reported a position from before its promotion, which is listed as broken.
            let is_due = |hold: Hold| !hold.is_held() && after >= remote.log().purged();
            if remote.holds().get(id).is_none_or(is_due)
                && let Err(error) = remote.holds().report(id, &name, after).await
            {
                tracing::warn!("{error}");
            }
            standby.erased.lock().held_source = due;
        }
        sleep(HEARTBEAT).await;
    }
}

struct Session {
    standby: Arc<Standby>,
    remote: Remote,
    greeting: Greeting,
    channel: Channel,
    /// Whether the standby has reported a position that is in this log.
    is_verified: bool,
    /// Whether its last report had a position.
    is_standby: bool,
    /// The number of role changes that the last response included.
    changes_seen: u64,
}

impl Session {
    async fn run(mut self) {
        // Before the greeting is checked: a promotion counts even if the clusters' settings differ by now.
        if let Some(node) = &self.greeting.node {
            self.standby.hear(node, None);
        }
        loop {
            let response = match self.respond().await {
                Ok(Some(response)) => response,
                Ok(None) => continue,
                Err(Problem::Unreachable(reason)) => {
                    return tracing::debug!(
                        standby = self.greeting.name,
                        "a standby's connection ended: {reason}"
                    );
                }
                Err(problem) => Response::Refused(problem),
            };
            if protocol::send(&mut self.channel, &response).await.is_err() {
                return;
            }
        }
    }

    /// Handles the next request. `None` if its response is already sent.
    async fn respond(&mut self) -> Result<Option<Response>, Problem> {
        let (_, body) = self.channel.receive(IDLE_MAX).await?;
        let request = serde_json::from_slice(&body).map_err(|_| {
            Problem::Waiting("the source does not know this request: upgrade it".into())
        })?;
        self.check_greeting()?;
        Ok(Some(match request {
            Request::Report(after) => {
                self.is_standby = after.is_some();
                match after {
                    Some(after) => self.report(after.into()).await?,
                    None => self.check_failback(self.greeting.node.as_ref())?,
                }
                self.node_status()
            }
            Request::Hold => {
                let applied = self.remote.applied().borrow().0;
                self.hold(applied).await?;
                self.node_status()
            }
            Request::Watch(watch) => {
                // A fenced cluster has its own history, in which the same versions stand for other
                // erasures.
                if self.is_standby {
                    self.standby.hear_erased(self.greeting.id, &watch);
                }
                self.standby.hear(&watch.node, None);
                self.check_failback(Some(&watch.node))?;
                drop(timeout(WATCH_MAX, self.standby.changes.after(self.changes_seen)).await);
                self.node_status()
            }
            Request::Resume(demotion) => Response::Resume(self.resume(demotion.into())?),
            Request::Digest(index) => {
                let digest = self.remote.digest(EntryIndex(index));
                Response::Digest(digest.map(|digest| (digest.format, digest.tables)))
            }
            Request::Stream(after) => return self.stream(after.into()).await.map(|()| None),
            Request::Snapshot => return self.snapshot().await.map(|()| None),
        }))
    }

    fn check_greeting(&self) -> Result<(), Problem> {
        let (options, theirs) = (&self.standby.options, &self.greeting);
        let own_id = options.link(&self.standby.state.read()).map(|link| link.id);
        let problem = if own_id == Some(theirs.id) {
            "this is a node of the standby itself: set QUEEN_LINK_SOURCE to the other cluster"
                .to_owned()
        } else if options.placement != theirs.placement {
            format!(
                "the source has {:?} and the standby has {:?}: use the same QUEEN_RAFT_GROUPS and QUEEN_TENANT_GROUPS",
                options.placement, theirs.placement
            )
        } else if options.key.is_some() && options.key != theirs.key {
            "the standby does not have the source's QUEEN_ENCRYPTION_KEY".to_owned()
        } else {
            return Ok(());
        };
        Err(Problem::Waiting(problem))
    }

    /// Fails the failback check of a source that could not follow this standby, because a promoted
    /// cluster takes the newest version that its members support. The source shows the refusal as
    /// its `failbackError`, whatever its release, if every node of the standby refuses. Only its
    /// leader is refused: a node that starts needs a response before it may plan writes.
    fn check_failback(&self, theirs: Option<&NodeStatus>) -> Result<(), Problem> {
        let Some(node) = theirs.filter(|node| node.is_leader && node.accepts_writes) else {
            return Ok(());
        };
        let supported = node.members_version.unwrap_or(node.version);
        let role = self.standby.options.role(&self.standby.state.read());
        let version = self.standby.node_status().version;
        if role != ClusterRole::Standby || version <= supported {
            return Ok(());
        }
        Err(Problem::Waiting(format!(
            "the standby would use cluster version {version} after its promotion, and the source supports only {supported}: upgrade and start every member of the source"
        )))
    }

    async fn hold(&self, after: u64) -> Result<(), Problem> {
        let Greeting { id, name, .. } = &self.greeting;
        self.remote.holds().report(*id, name, after).await.map_err(Problem::Waiting)
    }

    /// Holds the log only for a standby that can continue from it, because a demotion relies on the holds.
    async fn report(&mut self, after: LogPosition) -> Result<(), Problem> {
        let mut log = self.remote.log();
        // A follower cannot verify a position that it has not reached, and must keep its log from there.
        if after.index > self.remote.applied().borrow().0 && !self.standby.queue.is_leading() {
            return self.hold(after.index).await;
        }
        if !self.is_verified || after.index < log.purged() {
            match self.check_position(&mut log, after).await {
                Ok(()) => self.is_verified = true,
                Err(Problem::Halted(_)) => {
                    let Greeting { id, name, .. } = &self.greeting;
                    let recorded = self.remote.holds().report_broken(*id, name, after.index).await;
                    return recorded.map_err(Problem::Waiting);
                }
                // The standby's stream gets the same problem, and shows it.
                Err(_) => return Ok(()),
            }
        }
        self.hold(after.index).await
    }

    fn node_status(&mut self) -> Response {
        self.changes_seen = self.standby.changes.count();
        let hold = self.remote.holds().get(self.greeting.id);
        let missing = hold.and_then(|hold| hold.missing(self.remote.log().purged()));
        Response::Node(NodeStatus { missing, ..self.standby.node_status() })
    }

    /// Where this cluster has the entry that demoted the other one.
    fn resume(&self, demotion: LogPosition) -> Result<Position, Problem> {
        let state = self.standby.state.read();
        match state.link() {
            Some(link) if link.role != LinkRole::Standby && link.position == demotion => {
                Ok(link.copy.into())
            }
            Some(link) if link.role == LinkRole::Promoted => Err(Problem::Halted(format!(
                "it was promoted at entry {} of this cluster, not at the demotion ({})",
                link.position.index, demotion.index
            ))),
            Some(_) => Err(Problem::Waiting("it has not been promoted yet".to_owned())),
            None => Err(Problem::Waiting("it is not a standby of this cluster".to_owned())),
        }
    }

    /// Makes sure that the standby's last entry is one of this log.
    async fn check_position(&self, log: &mut LogReader, after: LogPosition) -> Result<(), Problem> {
        let (index, applied, purged) =
            (after.index, self.remote.applied().borrow().0, log.purged());
        if index > applied {
            return Err(Problem::Waiting(format!(
                "it has applied entry {applied}, and the standby is at {index}: it is catching up, or was restored from a backup"
            )));
        }
        if index < purged {
            return Err(Problem::Halted(format!(
                "the standby needs entry {}, and the log starts at {}",
                index + 1,
                purged + 1
            )));
        }
        let mut is_same = index == 0 || log.term_at(index) == Some(after.term);
        if is_same && index > purged {
            let items = log.read(index - 1, index, 1).await.map_err(unreadable)?;
            let mut entries = items.iter().filter_map(|item| item.entry.as_ref());
            is_same = entries.all(|entry| entry.now == after.now);
        }
        if is_same {
            return Ok(());
        }
        Err(Problem::Halted(format!(
            "its entry {index} is not the one that the standby has, so it is another cluster, or was restored or force-recovered"
        )))
    }

    async fn stream(&mut self, after: LogPosition) -> Result<(), Problem> {
        let (mut log, applied) = (self.remote.log(), self.remote.applied());
        self.check_position(&mut log, after).await?;
        let mut scanned = after.index;
        loop {
            let last = applied.borrow().0;
            let items = log.read(scanned, last, BATCH_BYTES).await.map_err(unreadable)?;
            scanned = items.last().map_or(scanned, |item| item.index);
            let marks = {
                let state = self.standby.state.read();
                Marks { scanned, applied: state.applied().0, now: state.last_now() }
            };
            self.channel.send(BATCH, |out| protocol::put_batch(out, marks, &items)).await?;
            if scanned >= last {
                // Without another entry, an empty batch is the heartbeat.
                let _idle =
                    timeout(HEARTBEAT, self.remote.until_applied(EntryIndex(last + 1))).await;
            }
        }
    }

    /// A standby whose seed the log does not continue from must be wiped, so no such seed is sent.
    async fn hold_for_seed(&self, after: u64) -> Result<(), Problem> {
        self.hold(after).await?;
        if self.remote.has_room_for_holds().await? {
            return Ok(());
        }
        let text = "it cannot keep its log for a seed, because its disk has reached QUEEN_LINK_HOLD_DISK_PCT: free space there, or enlarge its volume";
        Err(Problem::Waiting(text.to_owned()))
    }

    async fn snapshot(&mut self) -> Result<(), Problem> {
        let applied = self.remote.applied().borrow().0;
        self.hold_for_seed(applied).await?;
        let mut snapshot = self.remote.snapshot().await.map_err(Problem::Waiting)?;
        let (index, term, bytes) = (snapshot.index.0, snapshot.term, snapshot.bytes);
        tracing::info!(standby = self.greeting.name, index, bytes, "sending a seed to a standby");
        protocol::send(&mut self.channel, &Response::Snapshot { index, term, bytes }).await?;
        while let Some(piece) = snapshot.pieces.recv().await {
            let piece = piece.map_err(Problem::Waiting)?;
            self.channel.send(PIECE, |out| out.extend_from_slice(&piece)).await?;
            self.hold_for_seed(index).await?;
        }
        Ok(())
    }
}

#[expect(clippy::needless_pass_by_value, reason = "the argument of `map_err`")]
fn unreadable(error: std::io::Error) -> Problem {
    Problem::Waiting(format!("it cannot read its log: {error}"))
}
