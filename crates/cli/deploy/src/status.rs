//! What `install.sh --status` and `--plan` report about a host: one fact on each line.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The files that go to every host first, and are never put back.
const CREDENTIALS: [&str; 3] = ["jwt.secret.accept", "jwt.secret", "jwt.secret.revoked"];
/// The other files that a running node, or its backup job, reads again.
const RELOADABLE: [&str; 3] = ["ca.crt", "node.pem", "backup.env"];
const HARD_PRESSURE: f64 = 2.0;
/// A lower limit on a request is a number that lacks its unit.
const REQUEST_BYTES_MIN: u64 = 1024;

/// The condition of a node, from worst to best. A text is the reason.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) enum Condition {
    #[default]
    Stopped,
    /// Its `/health` fails.
    Failing(String),
    /// The host or the node does not respond, so the node may be serving others.
    Unknown(String),
    /// It serves, but its certificate or the host's token is not accepted.
    Locked(String),
    /// It serves, but refuses pushes.
    Refusing(String),
    Admitting,
}

impl Condition {
    pub(crate) fn rank(&self) -> u8 {
        match self {
            Self::Stopped => 0,
            Self::Failing(_) | Self::Unknown(_) => 1,
            Self::Locked(_) => 2,
            Self::Refusing(_) => 3,
            Self::Admitting => 4,
        }
    }

    pub(crate) fn serves(&self) -> bool {
        matches!(self, Self::Locked(_) | Self::Refusing(_) | Self::Admitting)
    }
}

impl std::fmt::Display for Condition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Stopped => f.write_str("is not running"),
            Self::Failing(reason) => write!(f, "is not healthy ({reason})"),
            Self::Unknown(reason) => write!(f, "does not respond ({reason})"),
            Self::Locked(reason) => write!(f, "cannot be asked with backup.env ({reason})"),
            Self::Refusing(reason) => write!(f, "refuses pushes ({reason})"),
            Self::Admitting => f.write_str("admits pushes"),
        }
    }
}

/// A node before a change. Its host keeps this until the change is confirmed or put back.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Baseline {
    pub(crate) condition: Condition,
    pub(crate) supported_version: Option<u64>,
}

/// A row of `/api/v1/system/settings`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Member {
    pub(crate) node_id: u32,
    pub(crate) http: Option<String>,
    /// Why it has not reported.
    pub(crate) error: Option<String>,
    pub(crate) unreachable: Option<bool>,
    pub(crate) voter: bool,
    pub(crate) serving: bool,
    pub(crate) revocations: Option<usize>,
    pub(crate) settings: BTreeMap<String, String>,
    pub(crate) metrics: BTreeMap<String, f64>,
}

impl Member {
    fn refusal(&self) -> Option<String> {
        let reaches = |name: &str, level: f64| {
            let mut series = self.metrics.iter();
            series.any(|(series, value)| series.split('{').next() == Some(name) && *value >= level)
        };
        let bytes = |name: &str| self.settings.get(name)?.parse::<u64>().ok();
        if reaches("queen_memory_pressure", HARD_PRESSURE) {
            let limit = bytes("QUEEN_MEMORY_LIMIT_BYTES").unwrap_or_default() >> 20;
            return Some(format!("memory pressure, with a limit of {limit} MiB"));
        }
        if reaches("queen_raft_storage_full", 1.0) {
            return Some("the disk is over its limit".to_owned());
        }
        ["QUEEN_MAX_BODY_BYTES", "QUEEN_RAFT_ENTRY_MAX_BYTES"].into_iter().find_map(|name| {
            let limit = bytes(name).filter(|limit| (1..REQUEST_BYTES_MIN).contains(limit))?;
            Some(format!("{name} is {limit} bytes"))
        })
    }
}

#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Status {
    pub(crate) id: u32,
    pub(crate) is_installed: bool,
    pub(crate) condition: Condition,
    /// The highest cluster version that the running program supports.
    pub(crate) supported_version: Option<u64>,
    /// Whether the running node rules out a rolling upgrade to this release.
    pub(crate) is_below_floor: bool,
    /// Whether the running node has been part of a working cluster.
    pub(crate) has_committed: bool,
    /// The members as this node sees them. Empty if it cannot be asked.
    pub(crate) members: Vec<Member>,
    /// Whether the node accepts the token in the folder's `backup.env`.
    pub(crate) accepts_token: bool,
    /// The entries of the host's list of revocations.
    pub(crate) revoked: BTreeSet<String>,
    /// Present during a change, also after an interruption.
    pub(crate) unconfirmed: Option<Baseline>,
    /// Whether that change has restarted the node.
    pub(crate) has_restarted: bool,
}

/// The values of the lines that start with the word `key`.
fn values<'a>(report: &'a str, key: &'a str) -> impl DoubleEndedIterator<Item = &'a str> {
    let pairs = report.lines().map(|line| line.split_once(' ').unwrap_or((line, "")));
    pairs.filter_map(move |(word, value)| (word == key).then_some(value))
}

impl Status {
    pub(crate) fn parse(id: u32, report: &str) -> Self {
        #[derive(Default, Deserialize)]
        struct Settings {
            members: Vec<Member>,
        }
        let last = |key| values(report, key).next_back();
        // In place of a response, these have curl's error, which becomes the reason.
        let health_text = last("health").unwrap_or("no response");
        let settings_text = last("settings").unwrap_or("no response");
        let health: Value = serde_json::from_str(health_text).unwrap_or_default();
        let Settings { members } = serde_json::from_str(settings_text).unwrap_or_default();
        let text = |pointer| health.pointer(pointer).and_then(Value::as_str);
        let mut status = Self {
            id,
            is_installed: last("installed").is_some(),
            condition: Condition::Stopped,
            supported_version: health.pointer("/raft/kinds").and_then(Value::as_u64),
            is_below_floor: queen_rollout::is_below_floor(&health),
            has_committed: health.pointer("/raft/commit").and_then(Value::as_u64) > Some(0),
            members,
            accepts_token: last("accepts-token").is_some(),
            revoked: values(report, "revoked").map(str::to_owned).collect(),
            unconfirmed: last("note").map(|note| serde_json::from_str(note).unwrap_or_default()),
            has_restarted: last("restarted").is_some(),
        };
        status.condition = match (text("/status"), status.own()) {
            _ if last("running").is_none() => Condition::Stopped,
            (None, _) => Condition::Unknown(health_text.to_owned()),
            (Some("healthy"), None) => Condition::Locked(settings_text.to_owned()),
            (Some("healthy"), Some(own)) => {
                let role = text("/raft/link/role").filter(|it| ["standby", "demoted"].contains(it));
                let refusal = own.refusal().or(role.map(|role| format!("its role is {role}")));
                refusal.map_or(Condition::Admitting, Condition::Refusing)
            }
            (Some(other), _) => Condition::Failing(text("/reason").unwrap_or(other).to_owned()),
        };
        status
    }

    pub(crate) fn unknown(id: u32, reason: String) -> Self {
        Self { id, condition: Condition::Unknown(reason), ..Self::default() }
    }

    pub(crate) fn own(&self) -> Option<&Member> {
        match &*self.members {
            [only] => Some(only),
            members => members.iter().find(|member| member.node_id == self.id),
        }
    }

    /// Whether the running program is too old to read the credentials again.
    pub(crate) fn ignores_credentials(&self) -> bool {
        self.own().is_some_and(|own| own.revocations.is_none())
    }

    pub(crate) fn baseline(&self) -> Baseline {
        self.unconfirmed.clone().unwrap_or_else(|| Baseline {
            condition: self.condition.clone(),
            supported_version: self.supported_version,
        })
    }
}

/// How a folder differs from its host.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) files: Vec<String>,
    /// The removed and added lines of `queen.toml`.
    pub(crate) settings: Vec<String>,
    /// The files that have changed both on the host and in the folder.
    pub(crate) conflicts: Vec<String>,
    pub(crate) needs_restart: bool,
    /// Whether the first installation has stopped before its end.
    is_unfinished: bool,
}

impl Changes {
    pub(crate) fn parse(report: &str) -> Self {
        let all = |key| values(report, key).map(str::to_owned).collect::<Vec<_>>();
        Self {
            files: all("changes"),
            settings: all("setting"),
            conflicts: all("conflict"),
            needs_restart: !all("needs-restart").is_empty(),
            is_unfinished: !all("unfinished").is_empty(),
        }
    }

    pub(crate) fn has_any(&self, names: &[&str]) -> bool {
        self.files.iter().any(|file| names.contains(&&**file))
    }

    /// Whether the program changes, or the file that names the image.
    pub(crate) fn has_program(&self) -> bool {
        self.has_any(&["queen", ".env"])
    }

    pub(crate) fn has_credentials(&self) -> bool {
        self.has_any(&CREDENTIALS)
    }

    /// Whether more than credentials can be installed while the node keeps running.
    pub(crate) fn needs_reload(&self) -> bool {
        if self.needs_restart {
            return self.has_any(&RELOADABLE);
        }
        self.is_unfinished || self.files.iter().any(|file| !CREDENTIALS.contains(&&**file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEALTHY: &str = "running\nhealth {\"status\":\"healthy\"}\n";

    #[test]
    fn a_healthy_node_can_refuse_pushes() {
        for (own, expected) in [
            (r#""metrics":{"queen_memory_pressure":1}"#, "admits pushes"),
            (r#""metrics":{"queen_memory_pressure":2}"#, "refuses pushes (memory pressure"),
            (r#""metrics":{"queen_raft_storage_full{group=\"1\"}":1}"#, "refuses pushes (the disk"),
            (r#""settings":{"QUEEN_MAX_BODY_BYTES":"64"}"#, "refuses pushes (QUEEN_MAX_BODY"),
        ] {
            let report =
                format!(r#"{HEALTHY}settings {{"members":[{{"nodeId":1}},{{"nodeId":2,{own}}}]}}"#);
            assert!(Status::parse(2, &report).condition.to_string().starts_with(expected), "{own}");
            assert_eq!(Status::parse(1, &report).condition, Condition::Admitting);
        }
    }

    #[test]
    fn an_error_is_not_taken_for_health() {
        let condition = |report: &str| Status::parse(1, report).condition;
        assert_eq!(condition("installed\n"), Condition::Stopped);
        assert_eq!(condition("running\nhealth curl: (7)"), Condition::Unknown("curl: (7)".into()));
        let refused = format!("{HEALTHY}settings {{\"error\":\"expired\"}}");
        assert!(matches!(condition(&refused), Condition::Locked(_)));
    }

    #[test]
    fn a_second_run_compares_with_the_node_before_the_first() {
        let status = Status::parse(1, r#"note {"condition":"Admitting","supported_version":11}"#);
        assert_eq!(status.condition, Condition::Stopped);
        assert_eq!(status.baseline().condition, Condition::Admitting);
    }
}
