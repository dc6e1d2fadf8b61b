//! The checks of the members: their health, backups, resources and settings.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use crate::report::Severity::{self, Critical, Note, Unchecked, Warning};
use crate::{Observed, Report, parse};

/// As in the alert `QueenBackupOverdue`.
const BACKUP_AGE_HOURS_MAX: f64 = 26.0;

#[derive(Deserialize)]
pub(crate) struct Members {
    members: Vec<Member>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Member {
    pub(crate) node_id: u64,
    pub(crate) http: Option<String>,
    voter: bool,
    error: Option<String>,
    unreachable: Option<bool>,
    credentials_outdated: Option<bool>,
    #[serde(default)]
    pub(crate) revocations: u64,
    #[serde(default)]
    pub(crate) expiring_tokens: BTreeMap<String, f64>,
    version: String,
    serving: bool,
    last_backup_seconds: Option<f64>,
    backups_of_other_histories: u64,
    settings: BTreeMap<String, String>,
    pub(crate) encryption_key_fingerprint: Option<String>,
    metrics: BTreeMap<String, f64>,
}

impl Members {
    pub(crate) fn reporting(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.error.is_none())
    }

    /// Names the reporting members that match, if there are any.
    pub(crate) fn that(&self, matches: impl Fn(&Member) -> bool) -> Option<String> {
        let found = self.reporting().filter(|member| matches(member));
        let ids: Vec<_> = found.map(|member| member.node_id.to_string()).collect();
        let noun = if ids.len() == 1 { "node" } else { "nodes" };
        (!ids.is_empty()).then(|| format!("{noun} {}", ids.join(", ")))
    }

    fn addresses(&self) -> BTreeSet<&str> {
        self.members
            .iter()
            .filter_map(|it| it.http.as_deref())
            .filter(|it| !it.is_empty())
            .collect()
    }

    /// Each value with its nodes, unless all agree.
    pub(crate) fn differences(&self, value: impl Fn(&Member) -> Option<&String>) -> Option<String> {
        let values: BTreeSet<_> = self.reporting().filter_map(&value).collect();
        let parts = values.iter().filter_map(|one| {
            Some(format!("{one:?} on {}", self.that(|member| value(member) == Some(one))?))
        });
        (values.len() > 1).then(|| parts.collect::<Vec<_>>().join("; "))
    }
}

impl Member {
    pub(crate) fn setting(&self, name: &str) -> &str {
        self.settings.get(name).map_or("", String::as_str)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        !matches!(self.setting(name), "" | "0")
    }

    /// Whether it serves only its own machine.
    pub(crate) fn is_closed(&self) -> bool {
        self.settings.get("JWT_ENABLED").is_some_and(String::is_empty)
    }

    pub(crate) fn is_on(&self, name: &str) -> bool {
        self.setting(name) == "true"
    }

    /// The largest magnitude among the series with this prefix. Each Raft group has one.
    pub(crate) fn metric(&self, prefix: &str) -> Option<f64> {
        let series = self.metrics.iter().filter(|(name, _)| name.starts_with(prefix));
        series.map(|(_, value)| value.abs()).reduce(f64::max)
    }

    fn exceeds(&self, metric: &str, limit: f64) -> bool {
        self.metric(metric).is_some_and(|value| value > limit)
    }
}

/// A check of one member by itself.
struct Rule {
    severity: Severity,
    check: &'static str,
    applies: fn(&Member) -> bool,
    problem: &'static str,
    fix: &'static str,
    command: Option<&'static str>,
}

const RULES: &[Rule] = &[
    Rule {
        severity: Critical,
        check: "serving",
        applies: |it| !it.serving,
        problem: "requests are not served",
        fix: "find the reason in the node's /health and in its log",
        command: None,
    },
    Rule {
        severity: Critical,
        check: "damage",
        applies: |it| it.exceeds("queen_raft_checksum_failures_total", 0.0),
        problem: "damaged data was found",
        fix: "find the file in the node's log, and follow docs/recovery.md",
        command: None,
    },
    Rule {
        severity: Critical,
        check: "disk",
        applies: |it| it.exceeds("queen_raft_storage_full", 0.0),
        problem: "the disk is too full for pushes",
        fix: "enlarge the volume, or find what holds the space",
        command: Some("usage"),
    },
    Rule {
        severity: Warning,
        check: "revocations",
        applies: |it| it.credentials_outdated == Some(true),
        problem: "the secrets and revocations could not be reloaded",
        fix: "correct the file that the node's log names, before the node restarts",
        command: None,
    },
    Rule {
        severity: Warning,
        check: "memory",
        applies: |it| it.exceeds("queen_memory_pressure", 0.0),
        problem: "memory is near its limit",
        fix: "raise the limit, or find what holds the memory",
        command: Some("usage"),
    },
    Rule {
        severity: Warning,
        check: "clock",
        applies: |it| it.exceeds("queen_clock_offset_seconds", 5.0),
        problem: "the clock is more than 5 s from the broker's time",
        fix: "run NTP on every host (docs/host.md)",
        command: None,
    },
    Rule {
        severity: Warning,
        check: "memory-limit",
        applies: |it| !it.has("QUEEN_MEMORY_LIMIT_BYTES"),
        problem: "the memory guard is off",
        fix: "set a cgroup limit or QUEEN_MEMORY_LIMIT_BYTES, well above the current usage",
        command: Some("usage"),
    },
    Rule {
        severity: Warning,
        check: "storage-failure",
        applies: |it| !it.is_on("QUEEN_EXIT_ON_STORAGE_FAILURE"),
        problem: "a storage failure needs a manual restart",
        fix: "set QUEEN_EXIT_ON_STORAGE_FAILURE=true, under a supervisor that restarts the node",
        command: None,
    },
    Rule {
        severity: Warning,
        check: "preset",
        applies: |it| it.setting("QUEEN_DEFAULT_PRESET") != "recommended",
        problem: "new queues do not get the recommended preset",
        fix: "set QUEEN_DEFAULT_PRESET=recommended, and restart one node at a time",
        command: None,
    },
    Rule {
        severity: Warning,
        check: "retention-scan",
        applies: |it| it.setting("QUEEN_RAFT_RETENTION_SCAN") == "false",
        problem: "retention is turned off",
        fix: "unset QUEEN_RAFT_RETENTION_SCAN once the messages past their retention may be deleted",
        command: None,
    },
    Rule {
        severity: Unchecked,
        check: "resources",
        applies: |it| it.metric("queen_raft_storage_full").is_none(),
        problem: "the disk, the clock and damage have no metrics",
        fix: "unset QUEEN_RAFT_METRICS, and restart one node at a time",
        command: None,
    },
    Rule {
        severity: Note,
        check: "disk",
        applies: |it| it.exceeds("queen_disk_used_ratio", 0.5),
        problem: "more than half of the volume is used",
        fix: "keep room for a second copy of the data, which a snapshot needs",
        command: Some("usage"),
    },
    Rule {
        severity: Note,
        check: "shared-logs",
        applies: |it| it.exceeds("queen_shared_logs_advised", 0.0),
        problem: "a shared log would save many syncs",
        fix: "change the log layout as docs/data-directory.md describes",
        command: None,
    },
    Rule {
        severity: Note,
        check: "open-files",
        applies: |it| {
            let wanted = it.setting("QUEEN_MAX_CONNECTIONS").parse::<f64>().ok();
            let allowed = it.metric("queen_http_connections{kind=\"limit\"}");
            allowed.zip(wanted).is_some_and(|(allowed, wanted)| allowed < wanted)
        },
        problem: "the limit of open files allows fewer connections than QUEEN_MAX_CONNECTIONS",
        fix: "raise the limit, for example with LimitNOFILE in the unit",
        command: None,
    },
    Rule {
        severity: Note,
        check: "dead-letters",
        applies: |it| {
            !it.settings.keys().any(|name| name.starts_with("QUEEN_DLQ_") && it.has(name))
        },
        problem: "dead letters have no limit",
        fix: "replay or delete them regularly, or limit them as docs/dead-letters.md describes",
        command: None,
    },
    Rule {
        severity: Note,
        check: "tenants",
        applies: |it| it.has("JWT_TENANT_CLAIM") || it.is_on("QUEEN_TENANCY_HEADER"),
        problem: "only the queues of one tenant were checked",
        fix: "check each of the others",
        command: Some("check --tenant NAME"),
    },
];

pub(crate) fn check(observed: &Observed, members: &Members, report: &mut Report) {
    backup(observed, members, report);
    cluster(observed, members, report);
    other_urls(observed, members, report);
    for rule in RULES {
        let Some(nodes) = members.that(rule.applies) else { continue };
        let problem = format!("{} on {nodes}", rule.problem);
        let finding = report.add(rule.severity, rule.check, problem).fix(rule.fix);
        if let Some(words) = rule.command {
            finding.run(observed.command(words));
        }
    }
}

fn backup(observed: &Observed, members: &Members, report: &mut Report) {
    if members.reporting().any(|it| it.backups_of_other_histories > 0) {
        let problem = "there are backups of another history: the broker may have lost its data";
        report
            .add(Critical, "foreign-backups", problem)
            .fix("keep them, and follow docs/recovery.md#backups-of-another-history");
    }
    let last_s = members.reporting().filter_map(|it| it.last_backup_seconds).reduce(f64::max);
    let problem = match last_s.map(|last_s| (observed.now_s - last_s) / 3600.0) {
        None => "no verified backup is recorded".to_owned(),
        Some(..=BACKUP_AGE_HOURS_MAX) => return,
        Some(hours) => format!("the last verified backup is {hours:.0} hours old"),
    };
    // In an existing directory, `--keep 7` could delete backups that its owner wants.
    report
        .add(Critical, "backup", problem)
        .fix(
            "run your scheduled backup, or take one into a new directory and schedule it daily \
              (docs/recovery.md)",
        )
        .run(observed.command("backup --to NEW_DIR --keep 7"));
}

fn cluster(observed: &Observed, members: &Members, report: &mut Report) {
    let voters = || members.members.iter().filter(|member| member.voter);
    let has_majority =
        2 * voters().filter(|it| it.unreachable != Some(true)).count() > voters().count();
    for member in &members.members {
        let Some(error) = &member.error else { continue };
        if member.voter && member.unreachable == Some(true) {
            report
                .add(
                    Warning,
                    "members",
                    format!("node {}: a voter is down: {error}", member.node_id),
                )
                .fix(if has_majority {
                    "start it, or replace it if its data is lost (docs/cluster-membership.md)"
                } else {
                    "bring it back with its disk, because a majority is down; a forced recovery is \
                     only for disks that are lost for good (docs/cluster-recovery.md)"
                })
                .run(observed.command("cluster status"));
            continue;
        }
        report
            .add(Unchecked, "members", format!("node {}: {error}", member.node_id))
            .fix(
                "start it if it is down; status 404 means an older version, and 401 or 403 other \
                  JWT settings",
            )
            .run(observed.command("cluster status"));
    }
    let voters = members.members.iter().filter(|member| member.voter).count();
    if voters > 0 && voters.is_multiple_of(2) {
        let problem = format!("{voters} voters survive no more failures than {}", voters - 1);
        report.add(Warning, "voters", problem).fix("add a member (docs/cluster-membership.md)");
    }
    let is_member = |it: &Member| it.setting("QUEEN_RAFT_REPLICATOR") == "openraft";
    if voters == 1 && members.reporting().any(is_member) {
        report
            .add(Warning, "voters", "the cluster has one voter, so it survives no failure")
            .fix("add two members (docs/cluster-membership.md)");
    }
    if let Some(nodes) = members.that(|it| is_member(it) && !it.voter) {
        report
            .add(Warning, "learners", format!("a learner does not count for a majority: {nodes}"))
            .fix("repeat its `queen cluster add`, which promotes it once it has caught up")
            .run(observed.command("cluster status"));
    }
    if let Some(values) = members.differences(|member| Some(&member.version)) {
        report
            .add(Warning, "versions", format!("the versions differ: {values}"))
            .fix("finish the upgrade, or roll it back (docs/upgrading.md)");
    }
    let names: BTreeSet<_> = members.reporting().flat_map(|it| it.settings.keys()).collect();
    for name in names {
        let Some(values) = members.differences(|it| it.settings.get(name)) else { continue };
        let finding = report.add(Warning, "settings", format!("{name} differs: {values}"));
        if name.starts_with("QUEEN_QLOG_") {
            finding.fix("change the log layout as docs/data-directory.md describes");
        } else if name == "QUEEN_ENCRYPTION_KEY" {
            finding.set("the existing key on the members that lack it");
        } else {
            finding.set("the same value on every member");
        }
    }
}

fn other_urls(observed: &Observed, members: &Members, report: &mut Report) {
    for (url, response) in &observed.other_urls {
        let (reason, fix) = match parse::<Members>(response) {
            Ok(other) if !other.addresses().is_disjoint(&members.addresses()) => continue,
            Ok(_) => (
                "it is not a member of the cluster that was checked".to_owned(),
                "check this URL by itself, or remove it from the list",
            ),
            Err(reason) => (reason, "start its node if it is down, or check this URL by itself"),
        };
        report.add(Unchecked, "url", format!("{url}: {reason}")).fix(fix);
    }
}
