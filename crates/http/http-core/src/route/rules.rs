//! What the server must know about a route to authorize, admit, forward and retry its requests.

use std::time::Duration;

pub use queen_auth::Level;
pub use queen_model::Flag;

use crate::error::{Answer, ApiError};
use crate::query::Query;

type FromQuery<T> = fn(&Query<'_>) -> Result<T, ApiError>;

/// The rules of a route. The fields up to `load` are required, and the others default to "none".
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The role that a token needs.
    pub access: Level,
    pub scope: Scope,
    pub effect: Effect,
    pub retry: Retry,
    pub locality: Locality,
    pub load: Load,
    /// Other paths that have the same method, handler and rules.
    pub aliases: &'static [Alias],
    pub errors: ErrorFormat,
    pub groups: Groups,
    /// While this switch is off, a client error is reported as "disabled" instead.
    pub switch: Option<Flag>,
    /// The metric that counts its refused requests.
    pub refusals: Option<Refusals>,
    /// Whether a response can carry a lease, which is given back if the response is not delivered.
    pub leases: bool,
    /// Whether it names its caller as a lease names its holder, although it takes no lease.
    pub names_worker: bool,
    pub long_poll: Option<LongPoll>,
    /// Reads the request's own timeout, which also limits the wait for a leader. Without one,
    /// [`Locality::LeaderIfAny`] does not wait for an election.
    pub timeout: Option<FromQuery<Duration>>,
    /// Whether undocumented query parameters are left to the handler, instead of causing a warning or an error.
    pub any_query: bool,
}

/// Whose data a route covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// No queue's data.
    Nothing,
    /// Data that the handler gets only through `queen_access::Scoped`, which applies the grants.
    Granted,
    /// A whole tenant, or the cluster's health. A token with grants is refused.
    Tenant,
    /// All tenants, or control of the node. A token with grants or a tenant is refused.
    Node,
    /// Like `Node`, and a tenant in `x-queen-tenant` is refused too.
    Operator,
}

/// What a request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Reads,
    /// Changes something as part of ordinary traffic. A pop does, because it leases.
    Changes,
    /// Changes a configuration. Audited.
    Configures,
    /// Deletes one item as part of ordinary traffic. Destructive: input that would be ignored is an error instead.
    DeletesOne,
    /// Deletes or moves data, skips messages, or can cost the cluster its availability. Destructive and audited.
    Destroys,
}

/// Whether a node may send a request again when the leader's response was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// It is a read, idempotent, deduplicated by its request ID, or a pop, whose lease expires.
    Safe,
    /// The client is told that the outcome is unknown.
    Never,
}

/// Which node of a cluster runs the handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Locality {
    /// The node that received the request, even without a leader.
    ThisNode,
    /// Any node that has applied everything committed before the request. Only for reads.
    AnyNode,
    /// The node that received the request, whose broker sends the prepared write to the leader.
    Prepared,
    Leader,
    /// The leader if it responds at once, and otherwise the node that received the request.
    LeaderIfAny,
}

/// What a request costs, and so when it is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// Not limited here. Its body has only names and options, so it must be small.
    Light,
    /// Like `Light`, but its body can have payloads or a batch.
    Bulk,
    /// Takes one of the slots for heavy reads, and is refused under any memory pressure.
    HeavyRead,
    /// Like `HeavyRead`, but the handler takes the slot, and only while it does not wait.
    HeavyPoll,
    /// Adds data, so it is refused under hard memory pressure.
    Stores,
    /// Waits for admission before its body is read. It may hold only acks, so the broker decides about memory pressure.
    Batch,
    /// Both `Stores` and `Batch`.
    StoresBatch,
}

/// Another path of a route.
#[derive(Clone, Copy, Debug)]
pub struct Alias {
    /// The OpenAPI operation ID.
    pub id: &'static str,
    pub path: &'static str,
    pub summary: &'static str,
}

/// The error bodies that the route's clients expect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorFormat {
    Standard,
    Membership,
    Kv,
    Timers,
    Ephemeral,
}

/// Which of a node's Raft groups serve a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Groups {
    /// The group of the caller's tenant.
    Tenant,
    /// The group in `x-queen-group`, or group 0.
    Named,
    /// The group in `x-queen-group`, or all of them.
    All(FanOut),
}

/// How a request runs in all groups, and how their responses are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FanOut {
    Switches,
    MemberList,
    MemberChange,
    LeaderTransfer,
}

/// A counter of refused requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusals {
    Kv,
    Timers,
}

/// For a pop that can wait for messages.
#[derive(Clone, Copy, Debug)]
pub struct LongPoll {
    /// The response without messages, for a wait that the server ends early.
    pub empty: FromQuery<Answer>,
    /// Added to the timeout of a forwarded request.
    pub extra_wait: Duration,
}

impl Rules {
    pub const fn new(
        access: Level,
        scope: Scope,
        effect: Effect,
        retry: Retry,
        locality: Locality,
        load: Load,
    ) -> Self {
        Self {
            access,
            scope,
            effect,
            retry,
            locality,
            load,
            aliases: &[],
            errors: ErrorFormat::Standard,
            groups: Groups::Tenant,
            switch: None,
            refusals: None,
            leases: false,
            names_worker: false,
            long_poll: None,
            timeout: None,
            any_query: false,
        }
    }

    pub fn is_change(&self) -> bool {
        self.effect != Effect::Reads
    }

    pub fn is_destructive(&self) -> bool {
        matches!(self.effect, Effect::DeletesOne | Effect::Destroys)
    }

    /// An audit line shows the start of the body, so a route that takes payloads must not be audited.
    pub fn is_audited(&self) -> bool {
        matches!(self.effect, Effect::Configures | Effect::Destroys)
    }

    pub fn takes_large_body(&self) -> bool {
        matches!(self.load, Load::Bulk | Load::Stores | Load::Batch | Load::StoresBatch)
    }

    pub fn covers_all_tenants(&self) -> bool {
        matches!(self.scope, Scope::Node | Scope::Operator)
    }

    pub fn needs_admission(&self) -> bool {
        matches!(self.load, Load::Batch | Load::StoresBatch)
    }
}
