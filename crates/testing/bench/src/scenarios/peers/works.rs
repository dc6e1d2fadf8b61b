//! The loads of `peers`, and their goals.

use Bound::{AtLeast, AtMost};
use Side::{AckAndPop, Baseline, Current, Floor, Pipelined, Plain, Redis, Tenth};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Current,
    /// This build, with consumers that ack and pop in one request.
    AckAndPop,
    /// This build, with plain messages instead of jobs of a kind.
    Plain,
    /// This build, with plain messages and a worker that pipelines its acks.
    Pipelined,
    /// This build, with a tenth of the partitions.
    Tenth,
    Baseline,
    Floor,
    Redis,
}

impl Side {
    pub(super) fn name(self) -> &'static str {
        match self {
            Current => "this build",
            AckAndPop => "this build with ack-and-pop",
            Plain => "this build with plain messages",
            Pipelined => "this build with plain messages and pipelined acks",
            Tenth => "this build with a tenth of the partitions",
            Baseline => "the baseline",
            Floor => "the floor",
            Redis => "Redis",
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// Connections, and the messages of a request.
    Push(u32, u32),
    /// The same, with as many consumers.
    Through(u32, u32),
    /// Partitions that get one message at a time.
    Wide(u32),
    /// Tasks that each make one call of the Rust library at a time.
    Client(u16),
    Transactions,
    Paced,
}

#[derive(Clone, Copy)]
pub(super) enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// A bound for the ratio of two sides' medians of a figure.
pub(super) struct Goal {
    pub(super) field: &'static str,
    pub(super) ours: Side,
    pub(super) other: Side,
    pub(super) bound: Bound,
}

pub(crate) struct Work {
    pub(crate) name: &'static str,
    pub(super) kind: Kind,
    pub(super) goals: &'static [Goal],
}

const fn goal(field: &'static str, bound: Bound, other: Side) -> Goal {
    Goal { field, ours: Current, other, bound }
}

const fn no_slower(field: &'static str) -> Goal {
    goal(field, AtLeast(1.0), Baseline)
}

const fn combined(ratio: f64) -> Goal {
    Goal { ours: AckAndPop, ..goal(RATE, AtLeast(ratio), Redis) }
}

const RATE: &str = "msg_s";
const PUSH_RATE: &str = "push_msg_s";
const NEAR_PLAIN: Goal = goal(RATE, AtLeast(0.85), Plain);

pub(crate) const WORKS: [Work; 11] = [
    Work {
        name: "wide",
        kind: Kind::Wide(100_000),
        goals: &[
            goal("create_msg_s", AtLeast(2.5), Redis),
            goal("again_msg_s", AtLeast(2.5), Redis),
            goal("drain_msg_s", AtLeast(3.0), Redis),
            no_slower("create_msg_s"),
            no_slower("again_msg_s"),
            no_slower("drain_msg_s"),
            goal("again_core_cpu_us_per_msg", AtMost(0.5), Baseline),
            goal("drain_core_cpu_us_per_msg", AtMost(0.5), Baseline),
            goal("again_log_bytes_per_msg", AtMost(1.0), Baseline),
            goal("pushed_block_bytes_per_msg", AtMost(0.79), Baseline),
            goal("anon_bytes_per_idle_partition", AtMost(1.0), Baseline),
        ],
    },
    Work {
        name: "wide-1m",
        kind: Kind::Wide(1_000_000),
        goals: &[
            goal("create_msg_s", AtLeast(0.9), Tenth),
            goal("again_msg_s", AtLeast(0.9), Tenth),
            goal("drain_msg_s", AtLeast(0.9), Tenth),
            goal("anon_bytes_per_idle_partition", AtMost(1.0), Tenth),
        ],
    },
    Work {
        name: "client",
        kind: Kind::Client(256),
        goals: &[
            goal(RATE, AtLeast(2.0), Redis),
            Goal { ours: Pipelined, ..goal(RATE, AtLeast(2.0), Redis) },
        ],
    },
    Work { name: "client-16", kind: Kind::Client(16), goals: &[NEAR_PLAIN] },
    Work { name: "client-256", kind: Kind::Client(256), goals: &[NEAR_PLAIN] },
    Work {
        name: "push-1",
        kind: Kind::Push(64, 1),
        goals: &[
            no_slower(PUSH_RATE),
            goal(PUSH_RATE, AtLeast(0.85), Floor),
            goal(PUSH_RATE, AtLeast(1.0), Redis),
        ],
    },
    Work {
        name: "e2e-1",
        kind: Kind::Through(64, 1),
        goals: &[no_slower(RATE), goal(RATE, AtLeast(1.0), Redis), combined(1.3)],
    },
    Work {
        name: "push-100",
        kind: Kind::Push(8, 100),
        goals: &[no_slower(PUSH_RATE), goal(PUSH_RATE, AtLeast(3.5), Redis)],
    },
    Work {
        name: "e2e-100",
        kind: Kind::Through(8, 100),
        goals: &[no_slower(RATE), goal(RATE, AtLeast(3.5), Redis), combined(3.5)],
    },
    Work {
        name: "txn-3q",
        kind: Kind::Transactions,
        goals: &[no_slower("txn_s"), goal("core_cpu_us_per_txn", AtMost(0.5), Baseline)],
    },
    Work {
        name: "paced",
        kind: Kind::Paced,
        goals: &[
            goal("e2e_p50_ms", AtMost(1.0), Baseline),
            goal("e2e_p99_ms", AtMost(1.0), Baseline),
        ],
    },
];
