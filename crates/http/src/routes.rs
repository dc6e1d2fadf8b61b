//! The handlers, and the properties of their routes.
#![expect(
    clippy::struct_field_names,
    clippy::struct_excessive_bools,
    reason = "the API fixes the fields of its types"
)]
#![expect(clippy::option_option, reason = "a field can be absent, null or a value")]

pub(crate) mod ack;
mod activity;
mod analytics;
mod backup;
mod browse;
mod changed;
pub(crate) mod configure;
mod dead_letters;
mod depth;
mod document;
pub(crate) mod ephemeral;
pub(crate) mod fetch;
mod group_reads;
mod groups;
mod health;
pub(crate) mod history;
pub(crate) mod kv;
mod lease;
pub(crate) mod link;
mod locks;
pub(crate) mod members;
mod messages;
mod metrics;
mod next;
mod overview;
mod page;
pub(crate) mod pop;
mod positions;
pub(crate) mod push;
mod queues;
mod raft;
mod retries;
mod schemas;
mod scope;
mod search;
mod shared;
mod status;
mod streams;
pub(crate) mod switches;
mod table;
pub(crate) mod timers;
mod traces;
mod transaction;
mod truncation;

use std::time::Duration;

use bytes::Bytes;
use queen_api::{Api, LetterRef, PopTarget};
use queen_record::ids::Uuid;

use crate::call::Call;
use crate::error::{Answer, ApiError};
pub(crate) use document::Handlers;
pub(crate) use push::PARTITION_DEFAULT;
pub(crate) use scope::Scope;
pub(crate) use shared::wide;
use table::Effect;
pub(crate) use table::{Op, RouteSpec, TABLE};
pub(crate) use transaction::{Bundle, Shape, framed};

/// How long another member may take to answer a call that does not wait for long.
const ANSWER_MAX: Duration = Duration::from_mins(2);

/// A route of the table with the names of one request.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub(crate) spec: &'static RouteSpec,
    pub(crate) names: Vec<String>,
}

impl Route {
    /// Whether it is about the node that is asked, not about what the cluster holds.
    pub(crate) fn is_local(&self) -> bool {
        matches!(
            self.spec.op,
            Op::Health | Op::Metrics | Op::Prometheus | Op::Status | Op::OpenApi | Op::Backup
        ) || matches!(self.spec.op, Op::RaftStatus | Op::RaftMembers | Op::RaftLiveness)
            || matches!(self.spec.op, Op::NodeHistory | Op::QueueHistory | Op::BacklogHistory)
            || matches!(self.spec.op, Op::Page | Op::PageFile)
            || matches!(self.spec.op, Op::Link | Op::PromoteCluster | Op::DemoteCluster)
            || matches!(self.spec.op, Op::FenceCluster | Op::UnfenceCluster | Op::ForgetStandby)
    }

    /// Whether it only looks at the state and the logs, which every member has.
    pub(crate) fn is_read_anywhere(&self) -> bool {
        let is_leaders = matches!(self.spec.op, Op::Membership | Op::KvGet)
            || matches!(self.spec.op, Op::EphemeralQueues | Op::EphemeralDepth)
            || matches!(self.spec.op, Op::ConsumerActivity | Op::PartitionLag);
        !self.is_change() && !self.is_local() && !is_leaders
    }

    /// Whether any node takes it, prepares what it brings, and has the leader plan that.
    pub(crate) fn is_prepared_anywhere(&self) -> bool {
        self.spec.op == Op::Push
    }

    /// Whether it may be asked again when it is not known whether it was carried out: a read; a pop, which gives what it leased
    /// back with time; what comes to the same when it is done twice; and what is remembered under the id of its call.
    pub(crate) fn may_repeat(&self) -> bool {
        let is_pop = matches!(self.spec.op, Op::PopQueue | Op::PopPartition | Op::PopLabels);
        let is_same_again = matches!(
            self.spec.op,
            Op::Push
                | Op::Ack
                | Op::AckAndPop
                | Op::Extend
                | Op::Configure
                | Op::Register
                | Op::EphemeralConfigure
                | Op::SetSwitches
                | Op::TransferLeader
                | Op::SetEphemeralSwitch
        );
        let is_remembered = matches!(
            self.spec.op,
            Op::Transaction
                | Op::TransactionAndPop
                | Op::Cycle
                | Op::Kv
                | Op::KvPut
                | Op::KvDelete
                | Op::Timers
                | Op::TimerDelete
        );
        is_pop || is_same_again || is_remembered || !self.is_change()
    }

    /// How long another member may take to answer it.
    pub(crate) fn answer_max(&self) -> Duration {
        let waits = self.spec.op == Op::EphemeralPop;
        if waits { ANSWER_MAX + ephemeral::WAIT_MAX } else { ANSWER_MAX }
    }

    /// Whether carrying it out changes something.
    pub(crate) fn is_change(&self) -> bool {
        self.spec.effect == Effect::Changes
    }
}

/// Carries a request out.
pub(crate) async fn dispatch<A: Api>(
    call: &Call<'_, A>,
    route: Route,
    body: Bytes,
) -> Result<Answer, ApiError> {
    let body = crate::read::without_bom(body)?;
    crate::parameters::check(route.spec.op, &call.query, &body)?;
    let mut names = route.names.into_iter();
    // The table's own test holds that a path has the names that its handler takes.
    let mut name = || names.next().unwrap_or_default();
    let target = match route.spec.op {
        Op::Push => return push::push(call, &body).await,
        Op::Ack => return ack::ack(call, &body, None).await,
        Op::AckAndPop => return Box::pin(next::ack_and_pop(call, name(), &body)).await,
        Op::PopQueue => PopTarget::Queue(name()),
        Op::PopPartition => PopTarget::Partition { queue: name(), partition: name() },
        // Boxed: their futures are larger than those of the calls that most of the work is.
        op => return Box::pin(dispatch_other(call, op, name, body)).await,
    };
    pop::pop(call, target).await
}

#[expect(clippy::too_many_lines, reason = "one arm per operation")]
async fn dispatch_other<A: Api>(
    call: &Call<'_, A>,
    op: Op,
    mut name: impl FnMut() -> String,
    body: Bytes,
) -> Result<Answer, ApiError> {
    match op {
        Op::Push | Op::Ack | Op::AckAndPop | Op::PopQueue | Op::PopPartition => {
            unreachable!("carried out before the others")
        }
        Op::PopLabels => pop::pop_labels(call).await,
        Op::Transaction => {
            transaction::transaction(call, &body, None).await.map_err(ApiError::with_reason_as_code)
        }
        Op::TransactionAndPop => {
            let done = Box::pin(next::transaction_and_pop(call, name(), &body)).await;
            done.map_err(ApiError::with_reason_as_code)
        }
        Op::Kv => kv::call(call, &body).await,
        Op::Timers => timers::call(call, &body).await,
        Op::TimerDelete => timers::cancel(call, name(), name()).await,
        Op::Timer => timers::peek(call, name(), name()).await,
        Op::TimerPage => timers::page(call, name()).await,
        Op::Trace => traces::post(call, &body).await,
        Op::Traces => {
            let partition = name();
            traces::of_message(call, &partition, name()).await
        }
        Op::NamedTraces => traces::of_name(call, name()).await,
        Op::TraceNames => traces::names(call).await,
        Op::Locks => locks::call(call, &body).await,
        Op::Register => streams::register(call, &body).await,
        Op::QueryState => streams::state(call, &body).await,
        Op::Claim => streams::quiet::claim(call, &body).await,
        Op::StatePartitions => streams::quiet::partitions(call, &body).await,
        Op::Queries => streams::quiet::queries(call).await,
        Op::Cycle => streams::cycle(call, &body).await,
        Op::EphemeralPush => ephemeral::push(call, &body),
        Op::EphemeralPop => ephemeral::pop(call).await,
        Op::EphemeralAck => ephemeral::ack(call, &body).await,
        Op::EphemeralConfigure => ephemeral::configure(call, &body).await,
        Op::EphemeralReset => ephemeral::reset(call, &body),
        Op::EphemeralDelete => ephemeral::delete(call, name()).await,
        Op::EphemeralQueues => ephemeral::queues(call).await,
        Op::EphemeralDepth => ephemeral::depth(call, name()).await,
        Op::KvGet => kv::get(call, name(), name()).await,
        Op::KvPut => kv::put(call, name(), name(), &body).await,
        Op::KvDelete => kv::delete(call, name(), name(), &body).await,
        Op::KvNamespaces => kv::namespaces(call).await,
        Op::KvList => kv::list(call, &body).await,
        Op::Extend => lease::extend(call, name(), &body).await,
        Op::Configure => configure::configure(call, &body).await,
        Op::DeleteQueue => queues::delete(call, name()).await,
        Op::Queues | Op::StatusQueues => queues::list(call).await,
        Op::Queue => queues::detail(call, name()).await,
        Op::Depth => depth::depth(call, name()).await,
        Op::BusyPartitions => depth::busy(call).await,
        Op::StuckPartitions => retries::stuck(call),
        Op::ConsumerActivity => activity::groups(call).await,
        Op::PartitionLag => activity::partition_lag(call).await,
        Op::Search => search::search(call).await,
        Op::Namespaces => overview::namespaces(call).await,
        Op::Tasks => overview::tasks(call).await,
        Op::Overview => overview::overview(call).await,
        Op::Backup => backup::take(call).await,
        Op::RefreshStats => metrics::refresh(),
        Op::DeadLetters => dead_letters::list(call).await,
        Op::Messages => browse::list(call).await,
        Op::Groups => group_reads::list(call).await,
        Op::Lagging => group_reads::lagging(call).await,
        Op::Group => group_reads::detail(call, name()).await,
        Op::Positions => positions::positions(call, &body).await,
        Op::Fetch => fetch::fetch(call, &body).await,
        Op::Offsets => fetch::offsets(call, &body).await,
        Op::Changed => changed::changed(call, &body).await,
        Op::Message => {
            let partition = name();
            messages::detail(call, &partition, name()).await
        }
        Op::ReplayLetter => {
            let letter = Uuid::parse(&name()).map(LetterRef::Id);
            dead_letters::replay(call, letter, &body).await
        }
        Op::RetryMessage => {
            let (partition, transaction_id) = (messages::partition_ref(&name()), name());
            let of = |partition| LetterRef::Message { partition, transaction_id };
            dead_letters::replay(call, partition.map(of), &body).await
        }
        Op::ReplayLetters => dead_letters::bulk::replay(call).await,
        Op::PurgeLetters => dead_letters::purge(call).await,
        Op::DeleteMessageLetters => {
            let partition = name();
            dead_letters::delete_of_message(call, &partition, name()).await
        }
        Op::Resubscribe => groups::resubscribe(call, name(), &body).await,
        Op::Seek => groups::seek(call, (name(), name(), None), &body).await,
        Op::SeekPartition => groups::seek(call, (name(), name(), Some(name())), &body).await,
        Op::DeleteGroup => groups::delete(call, name(), None).await,
        Op::DeleteGroupOnQueue => {
            let group = name();
            groups::delete(call, group, Some(name())).await
        }
        Op::Membership => members::view(call).await,
        Op::CompareMembers => members::compare(call).await,
        Op::TransferLeader => members::transfer(call, &body).await,
        Op::AddLearner => members::add(call, &body).await,
        Op::Promote => members::promote(call, &body).await,
        Op::SetVoters => members::set(call, &body).await,
        Op::RemoveMember => members::remove(call, &name()).await,
        Op::Link => link::status(call).await,
        Op::PromoteCluster => link::promote(call, &body).await,
        Op::DemoteCluster => link::demote(call).await,
        Op::FenceCluster => link::fence(call).await,
        Op::UnfenceCluster => link::unfence(call).await,
        Op::ForgetStandby => link::forget(call).await,
        Op::Switches => switches::kv_timers(call),
        Op::SetSwitches => switches::set_kv_timers(call, &body).await,
        Op::EphemeralSwitch => switches::ephemeral(call),
        Op::SetEphemeralSwitch => switches::set_ephemeral(call, &body).await,
        Op::RaftStatus => raft::status(call),
        Op::RaftMembers => raft::members(call).await,
        Op::RaftLiveness => raft::liveness(call).await,
        Op::NodeHistory => history::rows(call).await,
        Op::QueueHistory => history::queue_rows(call).await,
        Op::StatusOverview => status::status(call).await,
        Op::StatusQueue => status::queue(call, name()).await,
        Op::StatusAnalytics => status::analytics(call).await,
        Op::SystemMetrics => analytics::system(call).await,
        Op::WorkerMetrics => analytics::worker(call).await,
        Op::QueueOperations => analytics::queues::operations(call).await,
        Op::QueueLags => analytics::queues::lags(call).await,
        Op::QueueParked => analytics::queues::parked_by_node(call).await,
        Op::BacklogHistory => analytics::backlog::series(call),
        Op::Workload => analytics::workload::workload(call).await,
        Op::Removals => analytics::queues::retention(call).await,
        Op::Signatures => analytics::findings::signatures(call).await,
        Op::Liveness => analytics::findings::liveness(call).await,
        Op::OpenApi => Ok(page::openapi()),
        Op::Page => page::file(call, "/"),
        Op::PageFile => page::file(call, &format!("/assets/{}", name())),
        Op::Health => health::health(call),
        Op::Metrics => metrics::json(call),
        Op::Prometheus => Ok(metrics::prometheus(call).await),
        Op::Status => metrics::status(),
    }
}
