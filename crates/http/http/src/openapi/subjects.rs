//! The subjects of the API. Each is an OpenAPI tag and a page of the reference.

/// A group of routes.
pub(super) struct Subject {
    /// The `tag` of its handlers.
    pub(super) tag: &'static str,
    pub(super) title: &'static str,
    pub(super) description: &'static str,
    /// Example requests, in the format of [`super::examples`]. May be empty.
    pub(super) transcript: &'static str,
}

impl Subject {
    /// The path of its page, relative to the index.
    pub(super) fn file(&self) -> String {
        format!("api/{}.md", self.tag.replace(' ', "-"))
    }
}

/// In the order of the index.
pub(super) const SUBJECTS: &[Subject] = &[
    Subject {
        tag: "messages",
        title: "Messages",
        description: "Push, pop and acknowledge messages, extend leases, and browse stored messages.",
        transcript: include_str!("examples/messages.txt"),
    },
    Subject {
        tag: "transactions",
        title: "Transactions",
        description: "Commit acks, pushes, KV writes and timers atomically.",
        transcript: include_str!("examples/transactions.txt"),
    },
    Subject {
        tag: "jobs",
        title: "Jobs",
        description: "Enqueue jobs, read their states and results, and cancel them.",
        transcript: include_str!("examples/jobs.txt"),
    },
    Subject {
        tag: "queues",
        title: "Queues",
        description: "Create, configure, inspect and delete queues.",
        transcript: include_str!("examples/queues.txt"),
    },
    Subject {
        tag: "consumer groups",
        title: "Consumer groups",
        description: "List consumer groups, check their lag, move their cursors and delete them.",
        transcript: include_str!("examples/consumer-groups.txt"),
    },
    Subject {
        tag: "dead letters",
        title: "Dead letters",
        description: "List, replay and delete messages that failed.",
        transcript: include_str!("examples/dead-letters.txt"),
    },
    Subject {
        tag: "removal",
        title: "Removal and quotas",
        description: "Cancel, purge, erase, export and import messages, and set the quota of a tenant.",
        transcript: include_str!("examples/removal.txt"),
    },
    Subject {
        tag: "kv",
        title: "Key-value store",
        description: "Read and write JSON values with expiry and compare-and-set.",
        transcript: include_str!("examples/kv.txt"),
    },
    Subject {
        tag: "locks",
        title: "Locks",
        description: "Coordinate workers with expiring locks and semaphores.",
        transcript: include_str!("examples/locks.txt"),
    },
    Subject {
        tag: "timers",
        title: "Timers",
        description: "Schedule messages for later delivery.",
        transcript: include_str!("examples/timers.txt"),
    },
    Subject {
        tag: "streams",
        title: "Streams",
        description: "Store the state of stream processors, and commit it with their input and output.",
        transcript: include_str!("examples/streams.txt"),
    },
    Subject {
        tag: "ephemeral queues",
        title: "Ephemeral queues",
        description: "Push and pop messages that are kept only in memory.",
        transcript: include_str!("examples/ephemeral-queues.txt"),
    },
    Subject {
        tag: "fetch",
        title: "Reading by offset",
        description: "Read partitions without a consumer group or a lease.",
        transcript: include_str!("examples/fetch.txt"),
    },
    Subject {
        tag: "traces",
        title: "Traces",
        description: "Attach application events to messages and look them up.",
        transcript: include_str!("examples/traces.txt"),
    },
    Subject {
        tag: "monitoring",
        title: "Monitoring",
        description: "Check the health of a node, and read its metrics and totals.",
        transcript: include_str!("examples/monitoring.txt"),
    },
    Subject {
        tag: "analytics",
        title: "Analytics",
        description: "Query the history of traffic, lag and resource use.",
        transcript: include_str!("examples/analytics.txt"),
    },
    Subject {
        tag: "cluster",
        title: "Cluster",
        description: "Inspect a cluster and change its membership.",
        transcript: include_str!("examples/cluster.txt"),
    },
    Subject {
        tag: "administration",
        title: "Administration",
        description: "Take backups, turn features off and on, and get the dashboard and the OpenAPI document.",
        transcript: include_str!("examples/administration.txt"),
    },
];
