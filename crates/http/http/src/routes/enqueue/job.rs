//! A job as an enqueue or a transaction gives it.

use std::borrow::Cow;

use queen_api::{JobCall, JobStart, NewJob, NewMessage, PlacedJob};
use queen_http_core::call::Call;
use queen_http_core::error::ApiError;
use queen_http_core::headers::{self, RequestHeaders};
use queen_http_core::item::check_named_id;
use queen_http_core::read::{self, Raw, Text};
use queen_model::{Priority, TimerSchedule};
use queen_record::hash::tx_hash;
use queen_record::headers::Headers;
use queen_record::ids::{Tenant, Uuid};
use queen_record::job::JobHeadersBuilder;
use queen_time::Schedule;
use serde::Deserialize;
use utoipa::ToSchema;

use super::terms::{self, BatchCall, Membership};
use crate::routes::transaction::key;

/// The longest delay, in milliseconds. It keeps every due time within 64 bits.
const DELAY_MS_MAX: f64 = 4e14;

/// A job. Unknown fields are refused, because a node that ignored one could run the job wrongly.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[serde(expecting = "a job with \"queue\", \"kind\" and \"payload\"")]
pub(crate) struct EnqueuedJob<'a> {
    #[serde(borrow)]
    pub(super) queue: Text<'a>,
    /// Becomes the header `kind`.
    #[serde(borrow)]
    pub(super) kind: Text<'a>,
    #[serde(borrow, default, deserialize_with = "read::present")]
    #[schema(value_type = serde_json::Value, required)]
    payload: Option<Raw<'a>>,
    /// The job's ID. Default: `idempotencyKey`, or else a new one.
    #[serde(borrow)]
    transaction_id: Option<Text<'a>>,
    /// The customer key.
    #[serde(borrow)]
    key: Option<Text<'a>>,
    /// The ordered partition, without the customer key. Without it, the job is unordered.
    #[serde(borrow)]
    partition: Option<Text<'a>>,
    /// The name under which at most one job runs, and at most one waits.
    #[serde(borrow)]
    unique: Option<Text<'a>>,
    /// The name under which it replaces a job that is still delayed. It needs `delayMs` or `deliverAt`.
    #[serde(borrow)]
    debounce: Option<Text<'a>>,
    delay_ms: Option<f64>,
    /// With `debounce`, the longest time from the first job of a burst. Default: ten times `delayMs`, and none with `deliverAt`.
    max_wait_ms: Option<f64>,
    /// When the job may start, in RFC 3339.
    #[serde(borrow)]
    deliver_at: Option<Text<'a>>,
    /// The name of a recurring job, in place of `transactionId`. It needs `cron`.
    #[serde(borrow)]
    schedule: Option<Text<'a>>,
    #[serde(borrow)]
    cron: Option<Text<'a>>,
    /// The IANA time zone of `cron`. Default: `UTC`.
    #[serde(borrow)]
    timezone: Option<Text<'a>>,
    headers: Option<RequestHeaders>,
    /// Makes the job safe to send again. A job in a transaction has none.
    #[serde(borrow)]
    idempotency_key: Option<Text<'a>>,
    /// `high`, `normal` or `low`. A job with a `partition` has none.
    #[serde(borrow)]
    priority: Option<Text<'a>>,
    /// The group that runs the job. `onFailure`, `expiryMs` and batches need it, and apply only to it.
    #[serde(borrow)]
    pub(super) consumer_group: Option<Text<'a>>,
    /// The kind of the job that the broker enqueues for each dead letter of this one.
    #[serde(borrow)]
    pub(super) on_failure: Option<Text<'a>>,
    /// The job becomes a dead letter unless it starts within this time from when it is ready.
    pub(super) expiry_ms: Option<f64>,
    /// In the commit or the checkpoint of a batch's part: the `partOf` of that. The job joins its batch.
    #[serde(borrow)]
    pub(super) part_of: Option<Text<'a>>,
    /// Makes it the finishing job of a batch. Not in `POST /api/v1/jobs/enqueue`.
    #[serde(borrow)]
    pub(crate) batch: Option<Box<BatchCall<'a>>>,
}

/// A job with all that was derived from it.
pub(crate) struct Placed<'a> {
    given: &'a EnqueuedJob<'a>,
    id: Cow<'a, str>,
    headers: Headers,
    job: PlacedJob,
}

/// The request that has some jobs.
#[derive(Clone, Copy)]
pub(crate) enum Origin {
    /// An enqueue, in which each job is a call of its own.
    Enqueue,
    /// A transaction. Its repetitions have the same ID.
    Transaction(Uuid),
    /// A call on a batch.
    Batch,
}

pub(super) fn text<'t>(given: Option<&'t Text<'_>>) -> Option<&'t str> {
    given.map(|text| &*text.0)
}

#[expect(clippy::cast_possible_truncation, reason = "its bounds are checked first")]
pub(super) fn micros(name: &str, millis: f64) -> Result<i64, ApiError> {
    if (0.0..=DELAY_MS_MAX).contains(&millis) {
        Ok((millis * 1000.0).round() as i64)
    } else {
        Err(ApiError::bad_request(format!("{name} must be between 0 and {DELAY_MS_MAX}")))
    }
}

impl EnqueuedJob<'_> {
    fn start(&self) -> Result<JobStart, ApiError> {
        let (cron, timezone) = (text(self.cron.as_ref()), text(self.timezone.as_ref()));
        if cron.is_some() != self.schedule.is_some() || timezone.is_some() && cron.is_none() {
            return Err(ApiError::bad_request("a recurring job needs both schedule and cron"));
        }
        match (self.delay_ms, text(self.deliver_at.as_ref()), cron) {
            (None, None, None) => Ok(JobStart::Now),
            (Some(millis), None, None) => micros("delayMs", millis).map(JobStart::After),
            (None, Some(time), None) => {
                queen_time::parse(time).map(JobStart::At).ok_or_else(|| {
                    ApiError::bad_request(queen_http_core::time::invalid("deliverAt", time))
                })
            }
            (None, None, Some(cron)) => {
                let schedule = Schedule::new(cron, timezone.unwrap_or("UTC"))
                    .map_err(|error| ApiError::bad_request(error.to_string()))?;
                Ok(JobStart::Recurring(TimerSchedule::new(
                    schedule.cron().to_owned(),
                    schedule.timezone().to_owned(),
                )))
            }
            _ => Err(ApiError::bad_request("give only one of delayMs, deliverAt and cron")),
        }
    }

    /// The ID that the producer has chosen, or the name of its schedule.
    pub(super) fn own_id(&self) -> Option<&str> {
        text(self.transaction_id.as_ref().or(self.schedule.as_ref()))
    }

    fn check(&self, origin: Origin) -> Result<(), ApiError> {
        let problem = if self.payload.is_none() {
            "payload is required in every job"
        } else if self.transaction_id.is_some() && self.schedule.is_some() {
            "a recurring job has no transactionId: the IDs of its runs begin with its timer key"
        } else if self.idempotency_key.is_some() && matches!(origin, Origin::Transaction(_)) {
            "a job in a transaction has no idempotencyKey: give one to the transaction"
        } else {
            text(self.idempotency_key.as_ref()).map(key::check).transpose()?;
            return self.own_id().map_or(Ok(()), check_named_id);
        };
        Err(ApiError::bad_request(problem))
    }

    /// The ID of the batch that it would finish.
    pub(crate) fn batch_id(&self) -> Uuid {
        queen_api::batch_id(
            &self.queue.0,
            &self.kind.0,
            text(self.key.as_ref()),
            self.own_id().unwrap_or_default(),
        )
    }

    /// Whether it is certain to get an offset at once, and cannot be replaced.
    pub(super) fn is_immediate(&self) -> bool {
        let names = [&self.unique, &self.debounce, &self.deliver_at, &self.schedule];
        self.delay_ms.is_none() && names.iter().all(|it| it.is_none())
    }

    pub(super) fn idempotency_key(&self) -> Option<&str> {
        text(self.idempotency_key.as_ref())
    }

    pub(super) fn customer_key(&self) -> Option<&str> {
        text(self.key.as_ref())
    }

    /// Whether it has the same headers as another job of the same request.
    fn has_headers_of(&self, other: &Self) -> bool {
        self.headers.is_none()
            && other.headers.is_none()
            && self.kind.0 == other.kind.0
            && terms::are_same(self, other)
    }

    fn priority(&self) -> Result<Priority, ApiError> {
        let level = text(self.priority.as_ref()).map_or(Some(Priority::Normal), Priority::named);
        level.ok_or_else(|| {
            ApiError::bad_request("priority must be \"high\", \"normal\" or \"low\"")
        })
    }

    /// Its headers with its kind, which replaces a header of that name.
    fn all_headers(&self, call: &Call<'_>, membership: Membership) -> Result<Headers, ApiError> {
        let given = self.headers.as_ref().map(|it| it.0.block()).unwrap_or_default();
        let mut all = JobHeadersBuilder::new(&self.kind.0, given, call.header_limits)
            .map_err(headers::invalid)?;
        terms::add_headers(self, membership, &mut all)?;
        Ok(all.finish())
    }

    fn new_job<'t>(&'t self, id: &'t str) -> Result<NewJob<'t>, ApiError> {
        Ok(NewJob {
            queue: &self.queue.0,
            kind: &self.kind.0,
            id,
            key: text(self.key.as_ref()),
            partition: text(self.partition.as_ref()),
            unique: text(self.unique.as_ref()),
            debounce: text(self.debounce.as_ref()),
            start: self.start()?,
            priority: self.priority()?,
            expires: self.expiry_ms.is_some(),
            max_wait_us: self.max_wait_ms.map(|millis| micros("maxWaitMs", millis)).transpose()?,
        })
    }
}

/// Makes the digests of a request's jobs.
#[derive(Default)]
struct Digests(String);

impl Digests {
    fn of(&mut self, texts: &[&str]) -> Uuid {
        self.0.clear();
        for text in texts {
            // A name is shorter than 64 KiB, and a longer text is refused later.
            self.0.extend(char::from_u32(
                0x1_0000 + u32::from(u16::try_from(text.len()).unwrap_or(u16::MAX)),
            ));
            self.0.push_str(text);
        }
        Uuid(tx_hash(&self.0).0)
    }
}

/// Checks jobs, prepares their queues, and derives their IDs, headers, partitions and timers.
/// The parts of their batches follow them in the result.
pub(crate) async fn place<'a>(
    call: &Call<'_>,
    jobs: &[&'a EnqueuedJob<'a>],
    origin: Origin,
) -> Result<Vec<Placed<'a>>, ApiError> {
    let (jobs, memberships) = terms::with_parts(jobs, origin)?;
    let membership = |at: usize| memberships.get(at).copied().unwrap_or_default();
    let request = if let Origin::Transaction(id) = origin { id } else { call.request.id };
    // Every attempt of a request makes the same key for a job that has none.
    let key_of = |at: usize, job: &'a EnqueuedJob<'a>| {
        text(job.idempotency_key.as_ref()).map_or_else(
            || Uuid(tx_hash(&format!("{request}/{at}")).0).to_string().into(),
            Cow::Borrowed,
        )
    };
    let (mut ids, mut all_headers) =
        (Vec::with_capacity(jobs.len()), Vec::<Headers>::with_capacity(jobs.len()));
    for (at, job) in jobs.iter().enumerate() {
        job.check(origin)?;
        ids.push(job.own_id().map_or_else(|| key_of(at, job), Cow::Borrowed));
        // Neighbours mostly have one kind and no other header.
        let before = at.checked_sub(1).and_then(|before| jobs.get(before).zip(all_headers.last()));
        let same =
            before.filter(|(it, _)| it.has_headers_of(job) && membership(at - 1) == membership(at));
        all_headers.push(same.map_or_else(
            || job.all_headers(call, membership(at)),
            |(_, headers)| Ok(headers.clone()),
        )?);
    }
    let mut new_jobs: Vec<_> =
        jobs.iter().zip(&ids).map(|(job, id)| job.new_job(id)).collect::<Result<_, _>>()?;
    let mut placed = call.api()?.place_jobs(call.tenant, &mut new_jobs, call.deadline()).await?;
    if let Origin::Enqueue = origin {
        let (owner, mut digests) = (Tenant(Uuid(key::owner(call))), Digests::default());
        for (at, (job, placed)) in jobs.iter().zip(&mut placed).enumerate() {
            let digest = digests.of(&[
                &key_of(at, job),
                &job.queue.0,
                &job.kind.0,
                placed.former_partition(),
                job.own_id().unwrap_or_default(),
            ]);
            let (owns_id, is_internal) = (job.own_id().is_none(), job.idempotency_key.is_none());
            placed.terms.call = Some(JobCall { digest, owner, bytes_max: 0, owns_id, is_internal });
        }
    }
    for ((job, membership), (placed, id)) in
        jobs.iter().zip(&memberships).zip(placed.iter_mut().zip(&ids))
    {
        if let Some(role) = terms::role(call, job, *membership, placed, id)? {
            placed.terms.join(role);
        }
    }
    let parts = jobs.iter().zip(ids).zip(all_headers).zip(placed);
    Ok(parts.map(|(((given, id), headers), job)| Placed { given, id, headers, job }).collect())
}

impl Placed<'_> {
    pub(crate) fn message<'t>(&'t self, producer_sub: Option<&'t str>) -> NewMessage<'t> {
        NewMessage {
            queue: &self.given.queue.0,
            partition: &self.job.partition,
            transaction_id: Some(&self.id),
            payload: self.given.payload.map_or("", |payload| payload.0).as_bytes(),
            producer_sub,
            headers: self.headers.block(),
            job: Some(&self.job.terms),
            ..NewMessage::default()
        }
    }
}
