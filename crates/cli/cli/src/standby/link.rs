//! The requests of `queen standby`, and their responses.

use std::time::{Duration, Instant};

use queen_input::durations::as_millis;
use serde::Deserialize;
use serde_json::json;

use crate::failure::Failure;
use crate::node::{Call, CallError, Node, Reply};
use crate::{note, retry};

/// The node's limit for one request.
const REQUEST_MAX: Duration = Duration::from_mins(2);
/// Short, because writes are paused meanwhile.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Role {
    Primary,
    Standby,
    Demoted,
    Promoted,
}

impl Role {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Standby => "standby",
            Self::Demoted => "demoted",
            Self::Promoted => "promoted",
        }
    }

    pub(super) fn accepts_writes(self) -> bool {
        matches!(self, Self::Primary | Self::Promoted)
    }
}

/// The link of a cluster.
#[derive(Debug, Deserialize)]
#[serde(from = "Shape")]
pub(super) struct Link {
    /// With several groups, their common role or `mixed`.
    pub(super) role: Option<String>,
    pub(super) groups: Vec<Group>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Shape {
    Several { role: Option<String>, groups: Vec<Group> },
    One(Box<Group>),
}

impl From<Shape> for Link {
    fn from(shape: Shape) -> Self {
        match shape {
            Shape::Several { role, groups } => Self { role, groups },
            Shape::One(group) => Self { role: None, groups: vec![*group] },
        }
    }
}

/// The link of one Raft group.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Group {
    /// `None` if it is the only one.
    #[serde(rename = "group")]
    pub(super) number: Option<u64>,
    pub(super) role: Role,
    pub(super) fenced: Option<Fenced>,
    pub(super) other_cluster: Option<String>,
    #[serde(default)]
    pub(super) configured_source: Vec<String>,
    pub(super) failback_error: Option<String>,
    #[serde(default)]
    pub(super) readers: Vec<Reader>,
    pub(super) holding: Option<bool>,
    pub(super) name: Option<String>,
    pub(super) position: Option<Position>,
    pub(super) follower: Option<Follower>,
}

impl Group {
    /// The text, with the group's number if there are several.
    pub(super) fn labelled(&self, text: &str) -> String {
        self.number.map_or_else(|| text.to_owned(), |number| format!("Raft group {number}: {text}"))
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Reader {
    pub(super) name: String,
    pub(super) behind_entries: u64,
    pub(super) idle_ms: u64,
    pub(super) missing_entries: Option<u64>,
}

impl Reader {
    /// Why it cannot continue from the source's log.
    pub(super) fn breakage(&self) -> Option<String> {
        Some(match self.missing_entries? {
            0 => "it has another history than this cluster".to_owned(),
            missing => format!("{missing} entries that it needs are purged"),
        })
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Fenced {
    cause: String,
    uncopied_entries: Option<u64>,
}

impl Fenced {
    pub(super) fn text(&self) -> String {
        match (&*self.cause, self.uncopied_entries) {
            ("operator", _) => "by an operator".to_owned(),
            (_, None | Some(0)) => "because the other cluster was promoted".to_owned(),
            (_, Some(count)) => {
                format!("because the other cluster was promoted; entries not copied: {count}")
            }
        }
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct Position {
    pub(super) index: u64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Follower {
    pub(super) state: String,
    pub(super) source: Option<String>,
    pub(super) lag_entries: u64,
    pub(super) lag_ms: u64,
    pub(super) last_answer_ms: Option<u64>,
    pub(super) error: Option<String>,
    pub(super) digest: Option<Digest>,
    pub(super) missing_entries: Option<u64>,
}

impl Follower {
    pub(super) fn lag(&self) -> String {
        format!("{} entries and {} ms", self.lag_entries, self.lag_ms)
    }

    /// Why the cluster is not a good copy of its source.
    pub(super) fn problem(&self) -> Option<String> {
        if self.state != "following" {
            let cause = self.error.as_deref().unwrap_or("no cause was reported");
            return Some(format!("copying is {}: {cause}", self.state));
        }
        let digest = self.digest.as_ref().filter(|digest| !digest.equal)?;
        Some(format!(
            "the state differed from the source's at entry {}: seed the standby again",
            digest.index
        ))
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct Digest {
    pub(super) index: u64,
    pub(super) equal: bool,
}

impl Link {
    /// The leader's view.
    pub(super) fn fetch(node: &Node) -> Result<Self, Failure> {
        node.call(&status_call().query("leader", true))?.read()
    }

    pub(super) fn has(&self, role: Role) -> bool {
        self.groups.iter().any(|group| group.role == role)
    }

    pub(super) fn is(&self, holds: impl Fn(Role) -> bool) -> bool {
        self.groups.iter().all(|group| holds(group.role))
    }
}

pub(super) fn status_call() -> Call {
    Call::get(&["api", "v1", "system", "link"])
}

/// A promotion or demotion that did not succeed.
pub(super) struct Failed {
    pub(super) text: String,
    /// Whether an attempt may have taken effect, or still may.
    pub(super) is_uncertain: bool,
}

impl Failed {
    pub(super) fn into_failure(self, change: &str) -> Failure {
        let Self { text, is_uncertain } = self;
        Failure::said(if is_uncertain {
            format!("{text}: the {change} may have taken effect; run the command again")
        } else {
            text
        })
    }
}

/// A request without a body that changes the link.
pub(super) fn change_call(action: &str) -> Call {
    Call::bare_post(&["api", "v1", "system", "link", action])
}

/// The result of a demotion.
pub(super) struct Demoted {
    pub(super) token: String,
    pub(super) is_fenced: bool,
}

/// The outer error is a response that cannot be read.
pub(super) fn demote(node: &Node, timeout: Duration) -> Result<Result<Demoted, Failed>, Failure> {
    #[derive(Deserialize)]
    struct Token {
        token: String,
    }
    match change(node, &change_call("demote"), timeout) {
        Ok(reply) => Ok(Ok(Demoted {
            token: reply.read::<Token>()?.token,
            is_fenced: reply.read::<Link>()?.groups.iter().any(|group| group.fenced.is_some()),
        })),
        Err(failed) => Ok(Err(failed)),
    }
}

/// The outer error is a request that cannot be built.
pub(super) fn promote(
    node: &Node,
    token: Option<&str>,
    timeout: Duration,
) -> Result<Result<(), Failed>, Failure> {
    let body = token.map_or_else(|| json!({}), |token| json!({"token": token}));
    let call = Call::post(&["api", "v1", "system", "link", "promote"], &body)?;
    Ok(change(node, &call, timeout).map(drop))
}

/// Every change can be repeated, so it is retried until the timeout.
pub(super) fn change(node: &Node, call: &Call, timeout: Duration) -> Result<Reply, Failed> {
    let (started, mut is_uncertain) = (Instant::now(), false);
    loop {
        let limit = timeout.saturating_sub(started.elapsed()).clamp(RETRY_INTERVAL, REQUEST_MAX);
        let call = call
            .clone()
            .query("timeoutMs", as_millis(limit))
            .within(Duration::from_secs(5))
            .waiting(limit);
        let error = match node.call(&call) {
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        let may_retry = error.is_passing;
        if !may_retry || started.elapsed() >= timeout {
            return Err(Failed {
                is_uncertain: is_uncertain || !is_refusal(&error),
                text: error.text,
            });
        }
        if !std::mem::replace(&mut is_uncertain, true) {
            note(&format!("{}; retrying", error.text));
        }
        retry::pause(RETRY_INTERVAL);
    }
}

fn is_refusal(error: &CallError) -> bool {
    matches!(error.status, Some(300..=499 | 501))
}
