//! The messages between a standby and its source. Requests and responses are JSON; entries and snapshot pieces are binary.
//!
//! ```text
//! batch = scanned u64 | source's applied u64 | its time i64 | entries, each: index u64 | term u64 | entry with its messages
//! ```
//!
//! A standby copies nothing from a node below [`FLOOR_VERSION`]. Both still report to each other, so
//! that a promotion fences an old source.

use std::io;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use queen_model::{Entry, FLOOR_RELEASE, FLOOR_VERSION, LogPosition};
use queen_raft::remote::{Channel, Dialer, LogItem, decode_entry, encode_entry};
use queen_record::ids::Micros;
use serde::{Deserialize, Serialize};

use crate::LinkOptions;

const JSON: u8 = 96;
pub(crate) const BATCH: u8 = 97;
pub(crate) const PIECE: u8 = 98;

/// A source sends at least an empty batch this often.
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(250);
/// How long a standby waits for data from its source.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(3);
/// How long a node delays its response to [`Request::Watch`].
pub(crate) const WATCH_MAX: Duration = Duration::from_secs(1);

/// What a standby says about itself when it connects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Greeting {
    pub(crate) id: u32,
    pub(crate) name: String,
    pub(crate) placement: String,
    pub(crate) key: Option<String>,
    /// `None` from a node that is being seeded.
    #[serde(default)]
    pub(crate) node: Option<NodeStatus>,
}

/// A [`LogPosition`] in JSON.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Position(u64, u64, i64);

impl From<LogPosition> for Position {
    fn from(position: LogPosition) -> Self {
        Self(position.index, position.term, position.now.0)
    }
}

impl From<Position> for LogPosition {
    fn from(Position(index, term, now): Position) -> Self {
        Self { index, term, now: Micros(now) }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Holds the log from the standby's committed position, if it has one. The response is `Node`.
    Report(Option<Position>),
    /// Holds the log from the node's last applied entry, for a standby that will be seeded. The response is `Node`.
    Hold,
    /// Asks a promoted cluster where it has a demotion in its own log. The response is `Resume`.
    Resume(Position),
    /// The response is batches of the entries after this position, until the connection ends.
    Stream(Position),
    /// The response is `Digest`.
    Digest(u64),
    /// The response is `Snapshot`, followed by pieces.
    Snapshot,
    /// Describes the sender. The response is `Node`, sent when the role changes or after [`WATCH_MAX`].
    Watch(Watch),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Watch {
    #[serde(flatten)]
    pub(crate) node: NodeStatus,
    /// The link ID and [`NodeStatus::erased`] of each cluster that follows the
    /// sender's, directly or not.
    #[serde(default)]
    pub(crate) erased_by_standbys: Vec<(u32, u64)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Node(NodeStatus),
    Resume(Position),
    /// The format and one sum per table.
    Digest(Option<(u64, Vec<u64>)>),
    Snapshot {
        index: u64,
        term: u64,
        bytes: u64,
    },
    Refused(Problem),
}

/// A node as it describes itself.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the node")]
pub(crate) struct NodeStatus {
    pub(crate) applied: u64,
    pub(crate) is_leader: bool,
    /// Its link ID, if it was promoted.
    pub(crate) promoted_id: Option<u32>,
    /// The newest cluster version that it supports, and the one in use.
    pub(crate) version: u32,
    pub(crate) cluster_version: u32,
    /// From a leader: the newest cluster version that all of its members support.
    pub(crate) members_version: Option<u32>,
    /// The time of its last entry.
    pub(crate) now_us: i64,
    /// From a primary: when its oldest queue was created.
    pub(crate) oldest_queue_us: Option<i64>,
    /// Its link ID. A primary has none.
    pub(crate) id: Option<u32>,
    pub(crate) accepts_writes: bool,
    pub(crate) promotion: Option<Promotion>,
    pub(crate) is_fenced: bool,
    /// Whether its cluster is being demoted, or just was.
    pub(crate) is_switching: bool,
    /// Time since it last refused a write because of its role.
    pub(crate) refused_ms: Option<u64>,
    /// In a response: the entries that the other side needs and this node has purged.
    pub(crate) missing: Option<u64>,
    /// From a leader: see [`crate::Standby::set_erased`].
    pub(crate) erased: u64,
}

impl NodeStatus {
    /// Refuses to copy from a node of an old release.
    pub(crate) fn check_floor(&self) -> Result<(), Problem> {
        if self.version >= FLOOR_VERSION {
            return Ok(());
        }
        Err(Problem::Waiting(format!(
            "the source runs a release before {FLOOR_RELEASE}: upgrade it too. See docs/upgrading.md"
        )))
    }
}

/// The last promotion of a cluster.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Promotion {
    pub(crate) at_us: i64,
    /// The last source entry that it had copied.
    pub(crate) copied: u64,
}

/// Why the link makes no progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Problem {
    #[error("{0}")]
    Unreachable(String),
    /// It can pass, or a setting can correct it.
    #[error("{0}")]
    Waiting(String),
    #[error("{0}: wipe this cluster's data directories, and seed it again with QUEEN_LINK_SEED")]
    Halted(String),
}

impl Problem {
    /// Names the source node that it is about.
    pub(crate) fn at(mut self, address: &str) -> Self {
        let (Self::Unreachable(text) | Self::Waiting(text) | Self::Halted(text)) = &mut self;
        *text = format!("{address}: {text}");
        self
    }

    pub(crate) fn unexpected() -> Self {
        Self::Waiting("unexpected response: upgrade the standby before the source".to_owned())
    }
}

impl From<io::Error> for Problem {
    fn from(error: io::Error) -> Self {
        Self::Unreachable(error.to_string())
    }
}

pub(crate) async fn connect(
    dialer: &Dialer,
    options: &LinkOptions,
    (id, address): (u32, &str),
    node: Option<NodeStatus>,
) -> Result<Channel, Problem> {
    let (placement, key) = (options.placement.clone(), options.key.clone());
    let greeting = Greeting { id, name: options.name_of(id), placement, key, node };
    let greeting = serde_json::to_vec(&greeting).map_err(io::Error::from)?;
    Ok(dialer.dial(address, &options.source_token, &greeting).await?)
}

pub(crate) async fn send(
    channel: &mut Channel,
    message: &(impl Serialize + Sync),
) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    channel.send(JSON, |out| out.extend(json)).await
}

/// Sends a request, and returns a refusal as an error.
pub(crate) async fn ask(
    channel: &mut Channel,
    request: &Request,
    silence_max: Duration,
) -> Result<Response, Problem> {
    send(channel, request).await?;
    response(&channel.receive(silence_max).await?.1)
}

/// [`ask`] for a request whose response is `Node`.
pub(crate) async fn ask_status(
    channel: &mut Channel,
    request: &Request,
    silence_max: Duration,
) -> Result<NodeStatus, Problem> {
    match ask(channel, request, silence_max).await? {
        Response::Node(status) => Ok(status),
        _ => Err(Problem::unexpected()),
    }
}

pub(crate) fn response(body: &[u8]) -> Result<Response, Problem> {
    match serde_json::from_slice(body) {
        Ok(Response::Refused(problem)) => Err(problem),
        other => other.map_err(|_| Problem::unexpected()),
    }
}

/// The body of the next frame, which must be of `kind` unless it is a refusal.
pub(crate) async fn expect(
    channel: &mut Channel,
    kind: u8,
    silence_max: Duration,
) -> Result<Bytes, Problem> {
    match channel.receive(silence_max).await? {
        (found, body) if found == kind => Ok(body),
        (_, body) => response(&body).and(Err(Problem::unexpected())),
    }
}

/// How far a batch and its source have come.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Marks {
    /// The last entry that the batch covers. Entries that change no state are left out.
    pub(crate) scanned: u64,
    pub(crate) applied: u64,
    pub(crate) now: Micros,
}

/// A source entry on its way into the standby's log.
#[derive(Debug)]
pub(crate) struct Fetched {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) entry: Entry,
    pub(crate) bytes: usize,
}

pub(crate) fn put_batch(out: &mut Vec<u8>, marks: Marks, items: &[LogItem]) {
    out.put_u64_le(marks.scanned);
    out.put_u64_le(marks.applied);
    out.put_i64_le(marks.now.0);
    for item in items {
        if let Some(entry) =
            item.entry.as_ref().filter(|entry| !queen_state::begins_following(entry))
        {
            out.put_u64_le(item.index);
            out.put_u64_le(item.term);
            encode_entry(entry, out);
        }
    }
}

pub(crate) fn read_batch(mut body: Bytes) -> Result<(Marks, Vec<Fetched>), Problem> {
    let number = |body: &mut Bytes| body.try_get_u64_le().map_err(|_| Problem::unexpected());
    let (scanned, applied) = (number(&mut body)?, number(&mut body)?);
    let marks = Marks { scanned, applied, now: Micros(number(&mut body)?.cast_signed()) };
    let mut entries = Vec::new();
    while !body.is_empty() {
        let (before, index, term) = (body.len(), number(&mut body)?, number(&mut body)?);
        let entry = decode_entry(&mut body).map_err(|error| {
            Problem::Waiting(format!("cannot read entry {index} ({error}): upgrade the standby"))
        })?;
        entries.push(Fetched { index, term, entry, bytes: before - body.len() });
    }
    Ok((marks, entries))
}
