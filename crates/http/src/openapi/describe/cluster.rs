//! Members of a cluster: what is asked of them, and changes of who they are.

use super::{Described, Param, described};

pub(super) const CHANGE: &[Param] = &[
    ("timeoutMs", "int", "milliseconds for the change, 1 to 120000, 30000 by default"),
    ("force", "bool", "the same as in the body"),
];

pub(super) const REMOVAL: &[Param] =
    &[("timeoutMs", "int", "milliseconds for the change, 1 to 120000, 30000 by default")];

pub(super) const CHANGED: &[(u16, &str, &str)] = &[
    (200, "{ok: bool, membership: Membership}", "changed, or so already"),
    (400, "NotOk", "`bad_request`"),
    (
        403,
        "NotOk|Error",
        "`forbidden`: the request names a tenant; or the token's role does not reach",
    ),
    (409, "NotOk", "refused for what the membership is: the code says why"),
    (501, "NotOk", "`unsupported`: a node alone"),
    (503, "NotOk", "`no_leader`, `leader_unreachable` or `retry`"),
    (504, "NotOk", "`timeout`: the change may still be made"),
];

pub(super) const COMPARED: &[(u16, &str, &str)] = &[
    (
        200,
        "{ok: bool, index: nat, members: {nodeId: nat, digest: string|null}[]}",
        "what each member has after the entry `index`",
    ),
    (
        403,
        "NotOk|Error",
        "`forbidden`: the request names a tenant; or the token's role does not reach",
    ),
    (501, "NotOk", "`unsupported`: a node alone"),
    (503, "NotOk", "`no_leader`, `leader_unreachable` or `retry`"),
    (504, "NotOk", "`timeout`: the leader has not counted its rows in time"),
];

pub(super) const NO_CLUSTER: (u16, &str, &str) = (501, "NotOk", "`unsupported`: a node alone");

pub(super) const STATUS: Described = described(
    "cluster",
    "The node that is asked",
    &[],
    None,
    &[
        (200, "{*: any}", "its MemberStatus, and engine, clusterId, self, voters, singleNode"),
        NO_CLUSTER,
    ],
);

pub(super) const MEMBERS: Described = described(
    "cluster",
    "Every member as it tells of itself, asked at once",
    &[],
    None,
    &[
        (
            200,
            "{engine: string, clusterId: string, leaderId: nat|null, term: nat, self: nat, voters: nat[], members: MemberStatus[]}",
            "by number; one that does not answer within 1.5 s is unreachable",
        ),
        NO_CLUSTER,
    ],
);

pub(super) const LIVENESS: Described = described(
    "cluster",
    "Who answered the leader when",
    &[(
        "askLeader",
        "bool",
        "return the leader's view if it responds; viewLeaderId is null if it does not",
    )],
    None,
    &[
        (
            200,
            "{engine: string, nodeId: nat, leaderId: nat|null, term: nat, viewAgeMs: nat|null, viewLeaderId: nat|null, members: {nodeId: nat, role: 'voter'|'learner', state: string|null, http: string, raft: string, lastAckMs: nat|null, matchIndex: nat|null, local: bool}[]}",
            "from memory; null is what this node does not know",
        ),
        NO_CLUSTER,
    ],
);
