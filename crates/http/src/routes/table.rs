//! The one table of routes: method, path, what it does, and who may call it.
//!
//! A route has all four or it cannot be written down. Where a name and a fixed segment could both stand, the fixed one
//! is tried first, and the name when that leads nowhere: a group may be called `lagging`.

use std::sync::LazyLock;

use queen_auth::Level;

use Effect::{Changes, Reads};
use Level::{Admin, Public, ReadOnly, ReadWrite, WriteOnly};

/// What a route does; the names of its path come beside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Op {
    Push,
    PopQueue,
    PopPartition,
    PopLabels,
    Ack,
    Transaction,
    Extend,
    Kv,
    KvGet,
    KvPut,
    Locks,
    Trace,
    Traces,
    NamedTraces,
    TraceNames,
    Register,
    QueryState,
    Cycle,
    Claim,
    StatePartitions,
    Queries,
    Timers,
    TimerDelete,
    Timer,
    TimerPage,
    EphemeralPush,
    EphemeralPop,
    EphemeralAck,
    EphemeralConfigure,
    EphemeralReset,
    EphemeralDelete,
    EphemeralQueues,
    EphemeralDepth,
    KvDelete,
    KvNamespaces,
    KvList,
    Configure,
    Queues,
    Queue,
    Depth,
    DeleteQueue,
    BusyPartitions,
    StuckPartitions,
    Namespaces,
    Tasks,
    Overview,
    RefreshStats,
    Backup,
    DeadLetters,
    Messages,
    Message,
    ReplayLetter,
    ReplayLetters,
    RetryMessage,
    PurgeLetters,
    DeleteMessageLetters,
    Resubscribe,
    Seek,
    SeekPartition,
    Groups,
    Lagging,
    Group,
    Positions,
    Fetch,
    Offsets,
    Changed,
    DeleteGroup,
    DeleteGroupOnQueue,
    Membership,
    AddLearner,
    Promote,
    SetVoters,
    RemoveMember,
    CompareMembers,
    Switches,
    SetSwitches,
    EphemeralSwitch,
    SetEphemeralSwitch,
    RaftStatus,
    RaftMembers,
    RaftLiveness,
    NodeHistory,
    QueueHistory,
    StatusOverview,
    StatusQueues,
    StatusQueue,
    StatusAnalytics,
    SystemMetrics,
    WorkerMetrics,
    QueueOperations,
    QueueLags,
    QueueParked,
    Workload,
    Removals,
    Signatures,
    Liveness,
    OpenApi,
    Page,
    PageFile,
    Health,
    Metrics,
    Prometheus,
    Status,
}

/// Whether carrying a request out changes something; a pop leases or commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Reads,
    Changes,
}

/// One row of the table.
#[derive(Debug)]
pub(crate) struct RouteSpec {
    pub(crate) method: &'static str,
    /// Names stand in braces; one that begins with a star is all that is left of the path.
    pub(crate) path: &'static str,
    pub(crate) op: Op,
    pub(crate) effect: Effect,
    pub(crate) level: Level,
}

const fn row(
    method: &'static str,
    path: &'static str,
    op: Op,
    effect: Effect,
    level: Level,
) -> RouteSpec {
    RouteSpec { method, path, op, effect, level }
}

/// Every route.
#[rustfmt::skip]
pub(crate) static TABLE: &[RouteSpec] = &[
    row("POST", "/api/v1/push", Op::Push, Changes, WriteOnly),
    row("GET", "/api/v1/pop/queue/{queue}", Op::PopQueue, Changes, ReadWrite),
    row("GET", "/api/v1/pop/queue/{queue}/partition/{partition}", Op::PopPartition, Changes, ReadWrite),
    row("GET", "/api/v1/pop", Op::PopLabels, Changes, ReadWrite),
    row("POST", "/api/v1/transaction", Op::Transaction, Changes, ReadWrite),
    row("POST", "/api/v1/ack", Op::Ack, Changes, ReadWrite),
    row("POST", "/api/v1/ack/batch", Op::Ack, Changes, ReadWrite),
    row("POST", "/api/v1/lease/{lease}/extend", Op::Extend, Changes, ReadWrite),
    row("POST", "/api/v1/kv", Op::Kv, Changes, ReadWrite),
    row("GET", "/api/v1/kv/{namespace}/{*key}", Op::KvGet, Reads, ReadOnly),
    row("PUT", "/api/v1/kv/{namespace}/{*key}", Op::KvPut, Changes, ReadWrite),
    row("DELETE", "/api/v1/kv/{namespace}/{*key}", Op::KvDelete, Changes, ReadWrite),
    row("POST", "/api/v1/timers", Op::Timers, Changes, WriteOnly),
    row("DELETE", "/api/v1/timers/{queue}/{*key}", Op::TimerDelete, Changes, ReadWrite),
    row("GET", "/api/v1/timers/{queue}/{*key}", Op::Timer, Reads, ReadOnly),
    row("GET", "/api/v1/timers/{queue}", Op::TimerPage, Reads, ReadOnly),
    row("POST", "/api/v1/locks", Op::Locks, Changes, ReadWrite),
    row("POST", "/api/v1/traces", Op::Trace, Changes, ReadWrite),
    row("GET", "/api/v1/traces/names", Op::TraceNames, Reads, ReadOnly),
    row("GET", "/api/v1/traces/by-name/{*name}", Op::NamedTraces, Reads, ReadOnly),
    row("GET", "/api/v1/traces/{partition}/{*transactionId}", Op::Traces, Reads, ReadOnly),
    row("POST", "/streams/v1/queries", Op::Register, Changes, ReadWrite),
    row("POST", "/streams/v1/state/get", Op::QueryState, Reads, ReadOnly),
    row("GET", "/streams/v1/queries", Op::Queries, Reads, ReadOnly),
    row("POST", "/streams/v1/state/partitions", Op::StatePartitions, Reads, ReadOnly),
    row("POST", "/streams/v1/claim", Op::Claim, Changes, ReadWrite),
    row("POST", "/streams/v1/cycle", Op::Cycle, Changes, ReadWrite),
    row("POST", "/api/v1/ephemeral/push", Op::EphemeralPush, Changes, WriteOnly),
    row("GET", "/api/v1/ephemeral/pop", Op::EphemeralPop, Changes, ReadWrite),
    row("POST", "/api/v1/ephemeral/ack", Op::EphemeralAck, Changes, ReadWrite),
    row("POST", "/api/v1/ephemeral/configure", Op::EphemeralConfigure, Changes, ReadWrite),
    row("POST", "/api/v1/ephemeral/reset", Op::EphemeralReset, Changes, ReadWrite),
    row("DELETE", "/api/v1/ephemeral/queue/{queue}", Op::EphemeralDelete, Changes, ReadWrite),
    row("GET", "/api/v1/ephemeral/queues", Op::EphemeralQueues, Reads, ReadOnly),
    row("GET", "/api/v1/ephemeral/queues/{queue}/depth", Op::EphemeralDepth, Reads, ReadOnly),
    row("GET", "/api/v1/resources/kv/namespaces", Op::KvNamespaces, Reads, ReadOnly),
    row("POST", "/api/v1/resources/kv/list", Op::KvList, Reads, ReadOnly),
    row("POST", "/api/v1/configure", Op::Configure, Changes, ReadWrite),
    row("POST", "/api/v1/backup", Op::Backup, Changes, Admin),
    row("POST", "/api/v1/stats/refresh", Op::RefreshStats, Changes, Admin),
    row("GET", "/api/v1/resources/queues", Op::Queues, Reads, ReadOnly),
    row("GET", "/api/v1/resources/queues/{queue}", Op::Queue, Reads, ReadOnly),
    row("DELETE", "/api/v1/resources/queues/{queue}", Op::DeleteQueue, Changes, Admin),
    row("GET", "/api/v1/resources/queues/{queue}/depth", Op::Depth, Reads, ReadOnly),
    row("GET", "/api/v1/resources/partitions", Op::BusyPartitions, Reads, ReadOnly),
    row("GET", "/api/v1/resources/stuck-partitions", Op::StuckPartitions, Reads, ReadOnly),
    row("GET", "/api/v1/resources/namespaces", Op::Namespaces, Reads, ReadOnly),
    row("GET", "/api/v1/resources/tasks", Op::Tasks, Reads, ReadOnly),
    row("GET", "/api/v1/resources/overview", Op::Overview, Reads, ReadOnly),
    row("GET", "/api/v1/dlq", Op::DeadLetters, Reads, ReadOnly),
    row("GET", "/api/v1/messages", Op::Messages, Reads, ReadOnly),
    row("GET", "/api/v1/messages/{partition}/{transactionId}", Op::Message, Reads, ReadOnly),
    row("DELETE", "/api/v1/dlq", Op::PurgeLetters, Changes, ReadWrite),
    row("POST", "/api/v1/dlq/replay", Op::ReplayLetters, Changes, ReadWrite),
    row("POST", "/api/v1/dlq/{id}/replay", Op::ReplayLetter, Changes, ReadWrite),
    row("POST", "/api/v1/messages/{partition}/{transactionId}/retry", Op::RetryMessage, Changes, ReadWrite),
    row("DELETE", "/api/v1/messages/{partition}/{transactionId}", Op::DeleteMessageLetters, Changes, ReadWrite),
    row("POST", "/api/v1/consumer-groups/{group}/subscription", Op::Resubscribe, Changes, ReadWrite),
    row("POST", "/api/v1/consumer-groups/{group}/queues/{queue}/seek", Op::Seek, Changes, ReadWrite),
    row("POST", "/api/v1/consumer-groups/{group}/queues/{queue}/partitions/{partition}/seek", Op::SeekPartition, Changes, ReadWrite),
    row("GET", "/api/v1/consumer-groups", Op::Groups, Reads, ReadOnly),
    row("GET", "/api/v1/consumer-groups/lagging", Op::Lagging, Reads, ReadOnly),
    row("POST", "/api/v1/consumer-groups/positions", Op::Positions, Reads, ReadOnly),
    row("GET", "/api/v1/consumer-groups/{group}", Op::Group, Reads, ReadOnly),
    row("POST", "/api/v1/fetch", Op::Fetch, Reads, ReadOnly),
    row("POST", "/api/v1/fetch/offsets", Op::Offsets, Reads, ReadOnly),
    row("POST", "/api/v1/partitions/changed", Op::Changed, Reads, ReadOnly),
    row("DELETE", "/api/v1/consumer-groups/{group}", Op::DeleteGroup, Changes, Admin),
    row("DELETE", "/api/v1/consumer-groups/{group}/queues/{queue}", Op::DeleteGroupOnQueue, Changes, Admin),
    row("GET", "/api/v1/system/raft/membership", Op::Membership, Reads, Admin),
    row("POST", "/api/v1/system/raft/membership/learners", Op::AddLearner, Changes, Admin),
    row("POST", "/api/v1/system/raft/membership/promote", Op::Promote, Changes, Admin),
    row("PUT", "/api/v1/system/raft/membership/voters", Op::SetVoters, Changes, Admin),
    row("DELETE", "/api/v1/system/raft/membership/members/{id}", Op::RemoveMember, Changes, Admin),
    row("POST", "/api/v1/system/raft/digest", Op::CompareMembers, Changes, Admin),
    row("GET", "/api/v1/system/kv-timers", Op::Switches, Reads, Admin),
    row("POST", "/api/v1/system/kv-timers", Op::SetSwitches, Changes, Admin),
    row("GET", "/api/v1/system/ephemeral", Op::EphemeralSwitch, Reads, Admin),
    row("POST", "/api/v1/system/ephemeral", Op::SetEphemeralSwitch, Changes, Admin),
    row("GET", "/api/v1/raft/status", Op::RaftStatus, Reads, ReadOnly),
    row("GET", "/api/v1/raft/members", Op::RaftMembers, Reads, ReadOnly),
    row("GET", "/api/v1/raft/liveness", Op::RaftLiveness, Reads, ReadOnly),
    row("GET", "/api/v1/raft/history", Op::NodeHistory, Reads, ReadOnly),
    row("GET", "/api/v1/raft/history/queues", Op::QueueHistory, Reads, ReadOnly),
    row("GET", "/api/v1/status", Op::StatusOverview, Reads, ReadOnly),
    row("GET", "/api/v1/status/queues", Op::StatusQueues, Reads, ReadOnly),
    row("GET", "/api/v1/status/queues/{queue}", Op::StatusQueue, Reads, ReadOnly),
    row("GET", "/api/v1/status/analytics", Op::StatusAnalytics, Reads, ReadOnly),
    row("GET", "/api/v1/analytics/system-metrics", Op::SystemMetrics, Reads, ReadOnly),
    row("GET", "/api/v1/analytics/worker-metrics", Op::WorkerMetrics, Reads, ReadOnly),
    row("GET", "/api/v1/analytics/queue-ops", Op::QueueOperations, Reads, ReadOnly),
    row("GET", "/api/v1/analytics/queue-lag", Op::QueueLags, Reads, ReadOnly),
    row("GET", "/api/v1/analytics/queue-parked-replicas", Op::QueueParked, Reads, ReadOnly),
    row("GET", "/api/v1/analytics/workload", Op::Workload, Reads, ReadOnly),
    row("GET", "/api/v1/analytics/retention", Op::Removals, Reads, ReadOnly),
    row("GET", "/api/v1/analytics/dlq-signatures", Op::Signatures, Reads, ReadOnly),
    row("GET", "/api/v1/analytics/partition-liveness", Op::Liveness, Reads, ReadOnly),
    row("GET", "/api/v1/openapi.json", Op::OpenApi, Reads, Public),
    row("GET", "/", Op::Page, Reads, Public),
    row("GET", "/assets/{*file}", Op::PageFile, Reads, Public),
    row("GET", "/health", Op::Health, Reads, Public),
    row("GET", "/metrics", Op::Metrics, Reads, Public),
    row("GET", "/metrics/prometheus", Op::Prometheus, Reads, Public),
    row("GET", "/status", Op::Status, Reads, ReadOnly),
];

/// The table as a tree of segments.
#[derive(Debug, Default)]
struct Tree {
    fixed: Vec<(&'static str, Tree)>,
    name: Option<Box<Tree>>,
    /// Routes for whatever is left of the path.
    rest: Vec<&'static RouteSpec>,
    routes: Vec<&'static RouteSpec>,
}

static TREE: LazyLock<Tree> = LazyLock::new(|| {
    let mut tree = Tree::default();
    for spec in TABLE {
        tree.insert(spec);
    }
    tree
});

impl Tree {
    fn insert(&mut self, spec: &'static RouteSpec) {
        let mut node = self;
        for segment in spec.path.trim_start_matches('/').split('/') {
            if segment.starts_with("{*") {
                return node.rest.push(spec);
            }
            node = if segment.starts_with('{') {
                node.name.get_or_insert_default()
            } else {
                let at = node.fixed.iter().position(|(fixed, _)| *fixed == segment);
                let at = at.unwrap_or_else(|| {
                    node.fixed.push((segment, Self::default()));
                    node.fixed.len() - 1
                });
                match node.fixed.get_mut(at) {
                    Some((_, child)) => child,
                    None => unreachable!("it was just found or added"),
                }
            };
        }
        node.routes.push(spec);
    }

    /// The route under a path, and the parts of it that stand for names. An empty segment is no name.
    fn find<'a>(
        &self,
        method: &str,
        path: Option<&'a str>,
        names: &mut Vec<&'a str>,
    ) -> Option<&'static RouteSpec> {
        let of = |routes: &[&'static RouteSpec]| {
            routes.iter().find(|spec| method.is_empty() || spec.method == method).copied()
        };
        let Some(path) = path else { return of(&self.routes) };
        let (first, rest) = match path.split_once('/') {
            Some((first, rest)) => (first, Some(rest)),
            None => (path, None),
        };
        let fixed = self.fixed.iter().find(|(fixed, _)| *fixed == first);
        if let Some((_, child)) = fixed
            && let Some(found) = child.find(method, rest, names)
        {
            return Some(found);
        }
        if let Some(child) = self.name.as_ref().filter(|_| !first.is_empty()) {
            names.push(first);
            if let Some(found) = child.find(method, rest, names) {
                return Some(found);
            }
            names.pop();
        }
        let found = of(&self.rest).filter(|_| !path.is_empty());
        names.extend(found.map(|_| path));
        found
    }
}

/// The route of a path without its leading slash, with the parts of it that stand for names, in order.
pub(super) fn find<'a>(method: &str, path: &'a str) -> Option<(&'static RouteSpec, Vec<&'a str>)> {
    let mut names = Vec::new();
    TREE.find(method, Some(path), &mut names).map(|spec| (spec, names))
}

/// The methods that a path has.
pub(super) fn methods(path: &str) -> Vec<&'static str> {
    let all = ["GET", "POST", "PUT", "PATCH", "DELETE"];
    all.into_iter().filter(|method| find(method, path).is_some()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_is_found_under_its_own_path_and_no_two_are_the_same() {
        for spec in TABLE {
            let path = spec.path.trim_start_matches('/');
            let (found, names) = find(spec.method, path).unwrap();
            assert!(std::ptr::eq(found, spec), "{} {}", spec.method, spec.path);
            let expected = path.split('/').filter(|segment| segment.starts_with('{')).count();
            assert_eq!(names.len(), expected, "{}", spec.path);
        }
    }

    #[test]
    fn the_rest_of_a_path_may_be_a_name() {
        for (path, key) in [
            ("api/v1/kv/n/k", "k"),
            ("api/v1/kv/n/a/b/c/d/e/f/g/h/i/j", "a/b/c/d/e/f/g/h/i/j"),
            ("api/v1/kv/n//", "/"),
            ("api/v1/kv/n/a//b/", "a//b/"),
        ] {
            let (found, names) = find("GET", path).unwrap();
            assert_eq!((found.op, names), (Op::KvGet, vec!["n", key]), "{path}");
        }
        for path in ["api/v1/kv/n", "api/v1/kv/n/", "api/v1/kv//k", "api/v1/kv/"] {
            assert!(methods(path).is_empty(), "{path}");
        }
        assert!(find("POST", "api/v1/kv/n/k").is_none());
        assert_eq!(methods("api/v1/kv/n/k"), ["GET", "PUT", "DELETE"]);
    }

    #[test]
    fn what_changes_something_asks_for_more_than_reading() {
        for spec in TABLE {
            let may_read = matches!(spec.level, Public | ReadOnly);
            // Who the members are is the operator's to know, and what is switched off.
            let is_operators =
                matches!(spec.op, Op::Membership | Op::Switches | Op::EphemeralSwitch);
            let is_read = spec.effect == Reads && !is_operators;
            assert_eq!(may_read, is_read, "{} {}", spec.method, spec.path);
        }
    }
}
