//! `GET /api/v1/pop/queue/:queue`, `…/partition/:partition`, and `GET /api/v1/pop` by labels.

use std::ops::Range;
use std::time::Duration;

use hyper::header::{HeaderName, HeaderValue};
use queen_api::offload::offload;
use queen_api::{
    BATCH_MAX, CallError, Chosen, ClaimedMessages, FramedClaim, MESSAGE_JSON_MAX, PopAnswer,
    PopRequest, PopTarget, QUEUE_MODE, SecondRun, Subscribe, WantedFilter, escaped_len,
};
use queen_http_core::call::Call;
use queen_http_core::error::{self, Answer, ApiError, Handled};
use queen_http_core::json::Json;
use queen_http_core::options::SubscribeDefault;
use queen_http_core::query::{BadQuery, Query};
use queen_http_core::route::rules::LongPoll;
use queen_http_core::shared::{self, wide};
use queen_http_core::wire::ErrorResponse;
use queen_http_core::{group_filter, holder, parameters, receipt, routes, time, warning};
use queen_record::ids::{Micros, Uuid};

use crate::binary::framed_answer;
use crate::routes::schemas::Popped;
use crate::routes::{polls, pop_keys};

const PARTITIONS_MAX: i64 = 64;
/// Milliseconds.
pub(super) const TIMEOUT_MAX: i64 = 60_000;
/// Bytes of a message in the answer, names and payload aside.
const MESSAGE_BYTES: usize = 330;

/// It is a header because released brokers warn about an unknown parameter.
static UNORDERED: HeaderName = HeaderName::from_static("x-queen-unordered");
static SEPARATE_JOBS: HeaderName = HeaderName::from_static("queen-separate-jobs");
static SPARE_LEASES: HeaderName = HeaderName::from_static("queen-spare-leases");
static CHECK_GROUP: HeaderName = HeaderName::from_static("queen-check-group");
static ACK_MAY_WAIT: HeaderName = HeaderName::from_static("queen-ack-may-wait");

const LONG_POLL: LongPoll =
    LongPoll { empty: |query| Ok(ended(query)), extra_wait: Duration::ZERO };

parameters!(DeliveryParameters {
    "perPartition": i64 = "Maximum number of messages of each partition, 1 to 10000. Default: `batch`, or 1 for a lease in an unordered partition",
    "commitOnDelivery": bool = "Complete messages on delivery, so that no ack is needed",
    "autoAck": bool = "Older name of `commitOnDelivery`",
    "subscriptionMode": String = "Start position for a new group: `new` or `latest`, `all` or `earliest`",
    "subscriptionFrom": String = "Start position for a new group: a time, `earliest`, `latest` or `now`",
    "conflation": bool = "Deliver only the newest message of each partition",
    "autopilot": bool = "Let the broker choose `batch` and `partitions` if they are omitted",
    "frames": bool = "Return stored records in the binary format `application/x-queen-pop`",
});

routes! {
    pop_queue(queue, partition).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Light,
        leases: true, long_poll: Some(LONG_POLL),
        aliases: &[Alias {
            id: "PopPartition", summary: "Pop messages from one partition.",
            path: "/api/v1/pop/queue/{queue}/partition/{partition}",
        }],
    }
    pop_labels().await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Light,
        leases: true, long_poll: Some(LONG_POLL),
    }
}

/// Pop messages.
///
/// Leases a batch of messages. Messages that are not acknowledged before the lease expires are redelivered.
///
/// - If the queue does not exist, it is created, so that a group can subscribe and wait before the first push.
/// - A group's first pop stores its start position (`subscriptionMode`, `subscriptionFrom`) and its `conflation` setting. Later pops do
///   not change them. By default, a new group starts at the oldest message. In a queue with the
///   [preset `none`](retry-reference.md#the-preset-none), it receives only messages that are pushed after its first pop.
/// - A pop that starts a group on messages which another group has completed gets a
///   [warning](workers.md#a-misspelt-group). With `declaredGroupsOnly`, a pop creates no group.
/// - The header `x-queen-consumer` names the consumer, which operators then see among the workers, and as the holder of the lease.
/// - With the header `Queen-Check-Group: true`, a pop does not create a group that looks like [a misspelling](workers.md#a-misspelt-group).
/// - With the header `x-queen-unordered: true`, any request that pops can take
///   [unordered jobs](unordered.md) of a partition in which others are leased.
/// - With the header `Queen-Separate-Jobs: true`, any request that pops can take
///   [several jobs of a line](worker-reference.md#several-jobs-of-a-line). Each counts as one of `partitions`, and needs its own ack.
/// - The header `Queen-Poll-Id` lets another request [end the poll](worker-reference.md#ending-a-long-poll).
/// - With the header `Queen-Pop-Key`, any request that pops can be
///   [released after a lost response](worker-reference.md#lost-responses).
/// - With the header `Queen-Spare-Leases: true`, a response with messages says whether the worker may take
///   [spare leases](worker-reference.md#spare-leases).
/// - A response has at most 8 MiB plus one message, including names and JSON escapes. The rest stays available for the next pop.
/// - An out-of-range parameter is clamped, with a warning. A malformed number or boolean is rejected.
#[utoipa::path(
    get, path = "/api/v1/pop/queue/{queue}", tag = "messages", operation_id = "PopQueue",
    params(
        ("consumerGroup" = Option<String>, Query, description = "Consumer group. Default: queue mode, in which all consumers share one cursor"),
        ("batch" = Option<i64>, Query, description = "Maximum number of messages, 1 to 10000. Default: 200"),
        ("partitions" = Option<i64>, Query, description = "Maximum number of partitions, 1 to 64. Default: 1"),
        ("wait" = Option<bool>, Query, description = "Long-poll until a message is available"),
        ("timeout" = Option<i64>, Query, description = "Long-poll timeout in milliseconds, 1 to 60000"),
        ("leaseSeconds" = Option<i64>, Query, description = "Lease duration in seconds. Default: the queue's `leaseTime`"),
        ("where" = Option<String>, Query, description = "The [filter](filters.md) of the group, as text or a JSON list. Its first pop stores it"),
        DeliveryParameters,
    ),
    responses(
        (status = 200, content((Popped = "application/json"), ("application/x-queen-pop")), description = "The messages, all under one lease. The list can be empty if the group has a filter, or if the response reports its conflation policy"),
        (status = 204, description = "No messages are available"),
        (status = 400, body = ErrorResponse, description = "Invalid parameter, `group_not_declared` or `group_misspelt`. With `where`: `bad_where`, `where_mismatch`, `queue_not_found` or `too_many_readers`"),
        (status = 409, body = ErrorResponse, description = "`pop_outcome_unknown`: the `Queen-Pop-Key` may have a lease. Release it, and pop with a new pop key"),
    ),
)]
async fn pop_queue(call: &Call<'_>, queue: String, partition: Option<String>) -> Handled {
    let target = match partition {
        Some(partition) => PopTarget::Partition { queue, partition },
        None => PopTarget::Queue(queue),
    };
    pop(call, target).await
}

async fn pop(call: &Call<'_>, target: PopTarget) -> Handled {
    let read = || {
        let mut request = request(call, target).map_err(|error| ApiError::bad_pop(error.0))?;
        let consumer = Consumer::of(call)?;
        complete(call, &mut request, &consumer)?;
        Ok((request, consumer.key))
    };
    let (request, key) =
        read().inspect_err(|_: &ApiError| call.count(|stats| &stats.pop_requests, 1))?;
    match call.headers.get(&polls::POLL_ID) {
        Some(id) => polls::deliver(call, request, key, id.as_bytes()).await,
        None => pop_keys::deliver(call, request, key).await,
    }
}

/// What a consumer says about itself. A pop has it in headers, and a part of a request in fields.
#[expect(clippy::struct_excessive_bools, reason = "each is a header")]
#[derive(Default)]
pub(super) struct Consumer<'a> {
    /// Its name, for operators.
    pub(super) name: Option<&'a str>,
    /// The key by which it can release the pop.
    pub(super) key: Option<&'a [u8]>,
    /// It takes partitions in which other leases hold jobs.
    pub(super) shares_partitions: bool,
    /// It settles each job of a line on its own.
    pub(super) separates_jobs: bool,
    /// It can hold spare leases.
    pub(super) takes_spares: bool,
    /// The ack before its pop may wait for another request's sync.
    pub(super) may_wait: bool,
    /// It wants a new group refused if its name resembles that of another.
    pub(super) checks_group: bool,
}

impl<'a> Consumer<'a> {
    /// Reads the headers of a request.
    pub(super) fn of(call: &Call<'a>) -> Result<Self, ApiError> {
        Ok(Self {
            key: call.headers.get(&pop_keys::POP_KEY).map(HeaderValue::as_bytes),
            takes_spares: is_set(call, &SPARE_LEASES)?,
            may_wait: is_set(call, &ACK_MAY_WAIT)?,
            checks_group: is_set(call, &CHECK_GROUP)?,
            ..Self::of_all_parts(call)?
        })
    }

    /// Reads only the headers that apply to every part of a request.
    pub(super) fn of_all_parts(call: &Call<'a>) -> Result<Self, ApiError> {
        Ok(Self {
            name: holder::name(call),
            shares_partitions: is_set(call, &UNORDERED)?,
            separates_jobs: is_set(call, &SEPARATE_JOBS)?,
            ..Self::default()
        })
    }
}

fn is_set(call: &Call<'_>, name: &HeaderName) -> Result<bool, ApiError> {
    match call.headers.get(name).map(HeaderValue::as_bytes) {
        None | Some(b"false") => Ok(false),
        Some(b"true") => Ok(true),
        Some(_) => Err(ApiError::bad_pop(format!("{name} must be true or false"))),
    }
}

/// Adds to a [`request`] what only a pop that is carried out needs.
pub(super) fn complete(
    call: &Call<'_>,
    request: &mut PopRequest,
    consumer: &Consumer<'_>,
) -> Result<(), ApiError> {
    request.group_filter = filter(call, request)?;
    request.per_partition = per_partition(&call.query)?;
    request.is_default_start = request.subscribe == Subscribe::New && !names_start(&call.query);
    request.shares_partitions = consumer.shares_partitions;
    request.separates_jobs = consumer.separates_jobs;
    request.takes_spares = consumer.takes_spares;
    request.may_wait = consumer.may_wait && request.follows_write;
    request.checks_group = consumer.checks_group;
    request.holder = holder::describe(call, consumer.name);
    request.holder_name_bytes = holder::name_bytes(consumer.name);
    Ok(())
}

/// The `where` of a pop. An empty one is invalid, because it would create a group without a filter.
fn filter(call: &Call<'_>, request: &PopRequest) -> Result<Option<WantedFilter>, ApiError> {
    let source = call.query.text("where").map_err(|error| group_filter::invalid(error.0))?;
    source.map(|source| call.filters.parse(&source, &request.group)).transpose()
}

fn per_partition(query: &Query<'_>) -> Result<Option<u32>, ApiError> {
    let asked = query.integer("perPartition").map_err(|error| ApiError::bad_pop(error.0))?;
    let clamped = asked.map(|value| warning::clamp("perPartition", value, 1, BATCH_MAX.into()));
    Ok(clamped.map(|value| u32::try_from(value).unwrap_or(BATCH_MAX)))
}

/// The response to a long poll that this node ends itself. A client that sent `where` stops if the response lacks `filtered`.
/// It has `scanning`, because it does not prove that the group has nothing left.
pub(super) fn ended(query: &Query<'_>) -> Answer {
    if query.pairs().all(|(name, _)| name != "where") {
        return error::no_content();
    }
    let mut json = Json::new();
    json.raw("{").field("success").bool(true).field("messages").raw("[]");
    json.field("filtered").bool(true).field("scanning").bool(true).raw("}");
    error::ok(json)
}

/// Carries out a pop by itself.
pub(super) async fn deliver(call: &Call<'_>, request: PopRequest) -> Handled {
    let asked = Asked::begin(call, &request);
    call.some_room().await?;
    let queues = &call.options.stats.queues;
    let waits = request.wait && !asked.queue.is_empty();
    let waiting = waits.then(|| queues.waits(call.tenant, &asked.queue));
    let answer = call.api()?.pop(request).await;
    drop(waiting);
    respond(call, asked, answer).await
}

/// What the response to a pop repeats of its request.
pub(super) struct Asked {
    /// Empty for a pop by labels.
    queue: String,
    group: String,
    conflation: Option<bool>,
}

impl Asked {
    /// Also counts the request.
    pub(super) fn begin(call: &Call<'_>, request: &PopRequest) -> Self {
        call.count(|stats| &stats.pop_requests, 1);
        let queue = match &request.target {
            PopTarget::Queue(queue) | PopTarget::Partition { queue, .. } => queue.clone(),
            PopTarget::Labels { .. } => String::new(),
        };
        Self { queue, group: request.group.clone(), conflation: request.conflation }
    }
}

/// The response to a pop. Its lease is given back unless the response is delivered.
pub(super) async fn respond(
    call: &Call<'_>,
    asked: Asked,
    answer: Result<PopAnswer, queen_access::Error>,
) -> Handled {
    let Asked { queue, group, conflation } = asked;
    if matches!(answer, Err(queen_access::Error::Broker(CallError::Forgotten))) {
        return Err(pop_keys::outcome_unknown());
    }
    let answer = answer.map_err(|error| group_filter::refused(error, ApiError::of_pop))?;
    let receipt =
        answer.lease.and_then(|lease| call.receipt(1, move |api| api.messages.give_back(lease)));
    for run in &answer.second_runs {
        warn_of_second_run(&group, run);
    }
    if answer.records.is_empty() && answer.claims.is_empty() && !queue.is_empty() {
        call.options.stats.queues.found_nothing(call.tenant, &queue);
    }
    let policy = Policy::of(conflation, &answer);
    if !answer.records.is_empty() {
        let taken = answer.records.iter().filter_map(|claim: &FramedClaim| {
            // The oldest speaks for all.
            let first = claim.records.first()?;
            Some((first.created, claim.last.0 + 1 - claim.first.0))
        });
        call.options.stats.delivered((call.tenant, &queue), taken);
        let mut own = Json::new();
        own.raw("{").field("frames").bool(true);
        if !answer.unordered.is_empty() {
            own.field("unorderedPartitions").raw("[");
            for id in &answer.unordered {
                own.next().raw("\"").u64(id.0).raw("\"");
            }
            own.raw("]");
        }
        own_keys(&mut own, &answer, policy).raw("}");
        let room = call.room_for_done(framed_len(&answer)).await;
        let mut framed = framed_answer(&queue, &group, &answer, &answer.records, own);
        framed.body_mut().set_room(room);
        return Ok(receipt::attach(framed, receipt));
    }
    if answer.claims.is_empty() && policy == Policy::default() && !answer.is_filtered {
        return Ok(error::no_content());
    }
    let messages = answer.claims.iter().flat_map(|claim| &claim.messages);
    let pushed = messages.map(|message| (message.created, 1));
    call.options.stats.delivered((call.tenant, &queue), pushed);
    let bytes = json_len(&queue, &group, &answer);
    let room = call.room_for_done(bytes).await;
    let response = error::ok_in(room, offload(bytes, || render(&queue, &group, &answer, policy)));
    Ok(receipt::attach(response, receipt))
}

fn warn_of_second_run(group: &str, run: &SecondRun) {
    let shown = |name: &str| match name {
        QUEUE_MODE => "queue mode (no group)".to_owned(),
        _ => format!("group {}", warning::quoted(name)),
    };
    let other = warning::nearest(group, &run.completed_by);
    warning::warn(format!(
        "{} is new, and starts on messages that {} has completed in queue {}: if the name is a \
         mistake, stop this consumer",
        shown(group),
        other.map_or_else(|| "another group".to_owned(), shown),
        warning::quoted(&run.queue)
    ));
}

/// Bytes of an answer at most.
fn json_len(queue: &str, group: &str, answer: &PopAnswer) -> u64 {
    let group_len = escaped_len(group);
    let claim = |claim: &ClaimedMessages| {
        let fields = MESSAGE_JSON_MAX + escaped_len(&*claim.partition) + group_len;
        let texts: u64 = claim.messages.iter().map(shared::message_json_len).sum();
        wide(claim.messages.len()) * fields + texts
    };
    let first = answer.claims.first().map_or(0, |claim| escaped_len(&*claim.partition));
    let head = MESSAGE_JSON_MAX + escaped_len(queue) + group_len + first;
    head + answer.claims.iter().map(claim).sum::<u64>()
}

/// Bytes of the records of a framed answer.
fn framed_len(answer: &PopAnswer) -> u64 {
    let records = answer.records.iter().flat_map(|claim| &claim.records);
    records.map(|record| wide(record.payload.len()) + 32).sum()
}

/// What an answer says beside its messages.
fn own_keys<'j>(json: &'j mut Json, answer: &PopAnswer, policy: Policy) -> &'j mut Json {
    if policy.conflates {
        json.field("conflation").bool(true);
    }
    if policy.conflicts {
        json.field("conflationConflict").bool(true);
    }
    if answer.is_filtered {
        json.field("filtered").bool(true);
    }
    if answer.is_scanning {
        json.field("scanning").bool(true);
    }
    if policy.allows_spares {
        json.field("spareLeases").bool(true);
    }
    if let Some(micros) = answer.start_within_us {
        json.field("startWithinMs").u64(micros.unsigned_abs().div_ceil(1000));
    }
    if answer.is_suspect {
        json.field("suspect").bool(true);
    }
    if let Some(Chosen { batch, partitions }) = answer.chosen {
        json.field("autopilot").raw("{").field("partitions").u64(partitions.into());
        json.field("batch").u64(batch.into()).raw("}");
    }
    json
}

/// Pop messages by namespace or task.
///
/// Pops from all queues that have the given labels. At least one of `namespace` and `task` is required.
#[utoipa::path(
    get, path = "/api/v1/pop", tag = "messages", operation_id = "PopLabels",
    params(
        ("namespace" = Option<String>, Query, description = "Filter by namespace"),
        ("task" = Option<String>, Query, description = "Filter by task"),
        ("consumerGroup" = Option<String>, Query, description = "Consumer group"),
        ("batch" = Option<i64>, Query, description = "Maximum number of messages, 1 to 10000"),
        ("partitions" = Option<i64>, Query, description = "Maximum number of partitions, 1 to 64"),
        ("wait" = Option<bool>, Query, description = "Accepted for compatibility with client libraries. This route does not long-poll"),
        ("timeout" = Option<i64>, Query, description = "Request timeout in milliseconds, up to 60000"),
        ("leaseSeconds" = Option<i64>, Query, description = "Lease duration in seconds. Default: 60, or the `leaseTime` of a queue with the recommended preset"),
        DeliveryParameters,
    ),
    responses(
        (status = 200, content((Popped = "application/json"), ("application/x-queen-pop")), description = "The messages, all under one lease. The list can be empty if the response reports the group's conflation policy"),
        (status = 204, description = "No messages are available"),
        (status = 400, body = ErrorResponse, description = "Invalid parameter"),
    ),
)]
async fn pop_labels(call: &Call<'_>) -> Handled {
    let label = |name| {
        let text = call.query.filled(name).map_err(|error| ApiError::bad_pop(error.0))?;
        Ok::<_, ApiError>(text.map(std::borrow::Cow::into_owned))
    };
    let (namespace, task) = (label("namespace")?, label("task")?);
    if namespace.is_none() && task.is_none() {
        return Err(ApiError::bad_pop("namespace or task is required"));
    }
    if call.query.pairs().any(|(name, _)| name == "where") {
        return Err(group_filter::invalid("where requires a pop from one queue"));
    }
    pop(call, PopTarget::Labels { namespace, task }).await
}

/// What a response says about the rules of its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Policy {
    conflates: bool,
    /// The request named another policy than the stored one.
    conflicts: bool,
    allows_spares: bool,
}

impl Policy {
    fn of(asked: Option<bool>, answer: &PopAnswer) -> Self {
        let allows_spares = answer.allows_spares;
        let conflates = answer.conflates;
        Self { conflates, conflicts: asked.is_some_and(|asked| asked != conflates), allows_spares }
    }
}

pub(super) fn request(call: &Call<'_>, target: PopTarget) -> Result<PopRequest, BadQuery> {
    let query = &call.query;
    let clamped = |name, value: i64, max: i64| {
        u32::try_from(warning::clamp(name, value, 1, max)).unwrap_or(u32::MAX)
    };
    let batch = query.integer("batch")?.map(|value| clamped("batch", value, i64::from(BATCH_MAX)));
    let partitions =
        query.integer("partitions")?.map(|value| clamped("partitions", value, PARTITIONS_MAX));
    let lease_seconds = query.integer("leaseSeconds")?;
    if lease_seconds.is_some_and(i64::is_negative) {
        warning::warn("leaseSeconds is negative: using the default lease time");
    }
    let lease_seconds = lease_seconds.filter(|seconds| *seconds > 0);
    let commit_on_delivery = commits(query)?;
    let group = shared::group(query.text("consumerGroup")?.as_deref());
    let conflation = query.boolean("conflation")?;
    if conflation == Some(true) && group == QUEUE_MODE {
        return Err(BadQuery("conflation requires a consumerGroup".to_owned()));
    }
    if conflation == Some(true) && commit_on_delivery {
        return Err(BadQuery(
            "conflation cannot be combined with commitOnDelivery or autoAck".to_owned(),
        ));
    }
    let subscribe = subscribe(query, &group, call.options.subscribe_default)?;
    let wait =
        query.boolean("wait")?.unwrap_or(false) && !matches!(target, PopTarget::Labels { .. });
    let autopilot = query.boolean("autopilot")?.unwrap_or(false);
    let timeout = timeout(query.integer("timeout")?, call.options.default_timeout)
        .saturating_sub(call.waited)
        .max(Duration::from_millis(1));
    Ok(PopRequest {
        wait,
        autopilot,
        batch,
        partitions,
        lease_seconds: lease_seconds.map(|seconds| i32::try_from(seconds).unwrap_or(i32::MAX)),
        commit_on_delivery,
        subscribe,
        conflation,
        frames: query.boolean("frames")?.unwrap_or(false),
        ..PopRequest::new(call.tenant, target, group, timeout)
    })
}

fn timeout(millis: Option<i64>, default: Duration) -> Duration {
    let millis = millis.unwrap_or_else(|| i64::try_from(default.as_millis()).unwrap_or(i64::MAX));
    Duration::from_millis(
        u64::try_from(warning::clamp("timeout", millis, 0, TIMEOUT_MAX).max(1)).unwrap_or(1),
    )
}

/// Whether a pop that starts a new group at the newest message asked for that. A `subscriptionFrom` that is ignored did not.
fn names_start(query: &Query<'_>) -> bool {
    let from = query.filled("subscriptionFrom").ok().flatten();
    from.is_some_and(|from| SubscribeDefault::known(&from).is_some())
        || query.filled("subscriptionMode").is_ok_and(|mode| mode.is_some())
}

/// Whether a pop completes its messages on delivery.
pub(crate) fn commits(query: &Query<'_>) -> Result<bool, BadQuery> {
    Ok([query.boolean("commitOnDelivery")?, query.boolean("autoAck")?].contains(&Some(true)))
}

/// Where a group that this pop registers starts: a time that parses, then a keyword, then the mode.
fn subscribe(
    query: &Query<'_>,
    group: &str,
    default: SubscribeDefault,
) -> Result<Subscribe, BadQuery> {
    if group == QUEUE_MODE {
        for name in ["subscriptionMode", "subscriptionFrom"] {
            let asks_for_less =
                |text: &str| SubscribeDefault::known(text) != Some(SubscribeDefault::All);
            if query.filled(name).is_ok_and(|text| text.as_deref().is_some_and(asks_for_less)) {
                warning::warn(format!("{name} has no effect without consumerGroup"));
            }
        }
        return Ok(Subscribe::All);
    }
    let mut keyword = None;
    if let Some(from) = query.filled("subscriptionFrom")? {
        if let Some(at) = time::parse(&from) {
            return Ok(Subscribe::At(at));
        }
        keyword = SubscribeDefault::known(&from);
        if keyword.is_none() {
            warning::warn(format!("ignored: {}", time::invalid("subscriptionFrom", &from)));
        }
    }
    let mode = query.filled("subscriptionMode")?;
    let mode = keyword.or_else(|| mode.as_deref().map(SubscribeDefault::parse)).unwrap_or(default);
    Ok(match mode {
        SubscribeDefault::New => Subscribe::New,
        SubscribeDefault::All => Subscribe::All,
    })
}

fn render(queue: &str, group: &str, answer: &PopAnswer, policy: Policy) -> Json {
    let mut json = Json::with_capacity(256 + answer.claims.iter().map(claim_bytes).sum::<usize>());
    json.raw("{").field("success").bool(true).field("queue").string(queue);
    if let Some(first) = answer.claims.first() {
        json.field("partition").string(&first.partition);
        partition_id(json.field("partitionId"), first);
    }
    lease(json.field("leaseId"), answer.lease.as_ref());
    json.field("consumerGroup").string(group).field("messages").raw("[");
    let mut fields = SharedFields::default();
    for claim in &answer.claims {
        render_claim(&mut json, claim, (answer, group), &mut fields);
    }
    json.raw("]").field("partitionsClaimed").u64(wide(partition_count(answer)));
    own_keys(&mut json, answer, policy);
    json.raw("}");
    json
}

/// Only an unordered partition can have several claims.
fn partition_count(answer: &PopAnswer) -> usize {
    let ordered = answer.claims.iter().filter(|it| !answer.unordered.contains(&it.partition_id));
    ordered.count() + answer.unordered.len()
}

/// Where the response already has fields that the messages of several partitions share. They are copied from there.
#[derive(Default)]
struct SharedFields {
    created: Option<(Micros, Range<usize>)>,
    lease_and_group: Option<((), Range<usize>)>,
}

/// Copies what `write` appended for the same key last time, or else calls it.
fn write_or_repeat<K: PartialEq>(
    json: &mut Json,
    (last, key): (&mut Option<(K, Range<usize>)>, K),
    write: impl FnOnce(&mut Json) -> &mut Json,
) {
    if let Some((_, fields)) = last.as_ref().filter(|(known, _)| *known == key) {
        json.repeat(fields.clone());
    } else {
        let start = json.as_slice().len();
        *last = Some((key, start..write(json).as_slice().len()));
    }
}

fn render_claim(
    json: &mut Json,
    claim: &ClaimedMessages,
    (answer, group): (&PopAnswer, &str),
    shared: &mut SharedFields,
) {
    let (leased, mut of_push) = (answer.lease.as_ref(), None);
    let is_unordered = answer.unordered.contains(&claim.partition_id);
    for message in &claim.messages {
        json.next().raw(r#"{"id":"#).uuid(&message.id);
        json.raw(r#","transactionId":"#).text(&message.transaction_id);
        json.raw(r#","traceId":"#).option(message.trace_id.as_ref(), Json::uuid);
        json.raw(r#","data":"#).verbatim(&message.data);
        queen_http_core::headers::write(json, &message.headers);
        json.raw(r#","producerSub":"#).option(message.producer_sub.as_deref(), Json::text);
        write_or_repeat(json, (&mut of_push, message.created), |json| {
            write_or_repeat(json, (&mut shared.created, message.created), |json| {
                json.raw(r#","createdAt":"#).iso3(message.created)
            });
            partition_id(json.raw(r#","partitionId":"#), claim);
            json.raw(r#","partition":"#).string(&claim.partition);
            write_or_repeat(json, (&mut shared.lease_and_group, ()), |json| {
                lease(json.raw(r#","leaseId":"#), leased).raw(r#","consumerGroup":"#).string(group)
            });
            if is_unordered {
                json.raw(r#","unordered":true"#);
            }
            json.raw(r#","deliveryAttempt":"#).u64(claim.attempt.into())
        });
        json.raw(r#","offset":"#).u64(message.offset.0).raw("}");
    }
}

fn claim_bytes(claim: &ClaimedMessages) -> usize {
    let data: usize = claim
        .messages
        .iter()
        .map(|message| message.data.len() + message.transaction_id.len())
        .sum();
    data + claim.messages.len() * (MESSAGE_BYTES + claim.partition.len())
}

/// A partition's number is a string of digits on the wire.
fn partition_id<'j>(json: &'j mut Json, claim: &ClaimedMessages) -> &'j mut Json {
    json.raw("\"").u64(claim.partition_id.0).raw("\"")
}

fn lease<'j>(json: &'j mut Json, lease: Option<&Uuid>) -> &'j mut Json {
    match lease {
        Some(lease) => json.uuid(lease),
        None => json.raw("\"\""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(query: &str, expected: Subscribe) {
        let found = subscribe(&Query::new(Some(query)), "g", SubscribeDefault::New);
        assert_eq!(found, Ok(expected), "{query}");
    }

    #[test]
    fn a_time_goes_before_now_and_now_before_the_mode() {
        check("", Subscribe::New);
        check("subscriptionMode=all", Subscribe::All);
        check("subscriptionMode=New_Only", Subscribe::New);
        check("subscriptionMode=all&subscriptionFrom=NOW", Subscribe::New);
        check("subscriptionMode=all&subscriptionFrom=yesterday", Subscribe::All);
        check("subscriptionFrom=yesterday", Subscribe::New);
        check("subscriptionMode=latest", Subscribe::New);
        check("subscriptionFrom=earliest", Subscribe::All);
        check("subscriptionMode=all&subscriptionFrom=latest", Subscribe::New);
        check("subscriptionFrom=1970-01-01T01:00:01+01:00", Subscribe::At(Micros(1_000_000)));
        check(
            "subscriptionMode=new&subscriptionFrom=1970-01-01T00:00:01.000002Z",
            Subscribe::At(Micros(1_000_002)),
        );
        let query = Query::new(Some("subscriptionFrom=now"));
        let queue_mode = subscribe(&query, QUEUE_MODE, SubscribeDefault::New);
        assert_eq!(queue_mode, Ok(Subscribe::All));
        let server_default = subscribe(&Query::new(None), "g", SubscribeDefault::All);
        assert_eq!(server_default, Ok(Subscribe::All));
    }

    #[test]
    fn timeouts_are_clamped() {
        let default = Duration::from_secs(30);
        assert_eq!(timeout(None, default), default);
        assert_eq!(timeout(Some(-1), default), Duration::from_millis(1));
        assert_eq!(timeout(Some(i64::MAX), default), Duration::from_mins(1));
    }
}
