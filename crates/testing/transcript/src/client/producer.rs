//! Turns the words of a job into the message that stores it, and shows what became of that.

use queen_api::{
    BatchRole, CallError, JobCall, JobQueue, JobStart, NewBatch, NewJob, NewMessage, NewPart,
    PartIdentity, PlacedJob, PushAnswer, PushStatus, QueueChange, batch_id,
};
use queen_model::{Batch, Features, Priority, Sealer, TimerSchedule};
use queen_record::hash::tx_hash;
use queen_record::headers::{HeaderBlock, HeaderError, HeaderLimits, Headers};
use queen_record::ids::{Micros, Offset, Uuid};
use queen_record::job::JobHeadersBuilder;
use queen_time::Schedule;

use super::labels::{Handle, counted, payload_of, short};
use super::{Client, DEADLINE, LISTED_MAX, TENANT, group_of, queue_of};
use crate::names::{START, time};
use crate::words::{Words, micros};

/// The options of a clause, which apply to each of its jobs.
pub(super) struct JobOptions {
    queue: String,
    kind: String,
    group: String,
    id: Option<String>,
    /// Whether the idempotency key is the ID, as for a producer that gives none.
    lacks_id: bool,
    key: Option<String>,
    /// Whether the label is the customer key.
    has_own_key: bool,
    partition: Option<String>,
    unique: Option<String>,
    debounce: Option<String>,
    start: JobStart,
    max_wait_us: Option<i64>,
    priority: Priority,
    expiry_us: Option<i64>,
    on_failure: Option<String>,
    /// The idempotency key.
    call: Option<String>,
    /// The cluster version that the front end has seen, if it is not the node's.
    placed_by: Option<u32>,
}

/// What a job is to a batch.
#[derive(Clone, Copy)]
pub(super) enum Membership {
    None,
    /// With `continues`, the call names the message of the batch that it means.
    Finishes {
        seals: bool,
        deadline_us: Option<i64>,
        continues: Option<Uuid>,
    },
    Part {
        batch: Uuid,
        is_from_part: bool,
    },
}

/// A job that is ready for a request.
pub(super) struct Job {
    label: String,
    queue: String,
    kind: String,
    id: String,
    payload: Vec<u8>,
    headers: Headers,
    placed: PlacedJob,
}

impl JobOptions {
    pub(super) fn new(words: &mut Words, default_kind: &str) -> Self {
        let key = words.value("key").unwrap_or_else(|| "acme".to_owned());
        let priority = words.value("priority").map(|name| Priority::named(&name).unwrap());
        Self {
            queue: queue_of(words),
            kind: words.value("kind").unwrap_or_else(|| default_kind.to_owned()),
            group: group_of(words),
            id: words.value("id"),
            lacks_id: words.flag("no-id"),
            key: (!words.flag("no-key")).then_some(key),
            has_own_key: words.flag("own-key"),
            partition: words.value("partition"),
            unique: words.value("unique"),
            debounce: words.value("debounce"),
            start: start_of(words),
            max_wait_us: words.micros("max-wait"),
            priority: priority.unwrap_or_default(),
            expiry_us: words.micros("expiry"),
            on_failure: words.value("on-failure"),
            call: words.value("call"),
            placed_by: words.number("placed-by"),
        }
    }

    fn id_of<'a>(&'a self, label: &'a str) -> &'a str {
        let id = if self.lacks_id { &self.call } else { &self.id };
        id.as_deref().unwrap_or(label)
    }

    /// The ID of the batch that the job would finish.
    pub(super) fn batch_id(&self, label: &str) -> Uuid {
        batch_id(&self.queue, &self.kind, self.key.as_deref(), self.id_of(label))
    }

    fn new_job<'a>(&'a self, label: &'a str) -> NewJob<'a> {
        NewJob {
            queue: &self.queue,
            kind: &self.kind,
            id: self.id_of(label),
            key: if self.has_own_key { Some(label) } else { self.key.as_deref() },
            partition: self.partition.as_deref(),
            unique: self.unique.as_deref(),
            debounce: self.debounce.as_deref(),
            start: self.start.clone(),
            max_wait_us: self.max_wait_us,
            priority: self.priority,
            expires: self.expiry_us.is_some(),
        }
    }

    fn digest(&self) -> Option<Uuid> {
        self.call.as_deref().map(|call| Uuid(tx_hash(call).0))
    }

    fn headers(&self, label: &str, membership: Membership) -> Result<Headers, HeaderError> {
        let mut all =
            JobHeadersBuilder::new(&self.kind, HeaderBlock::default(), HeaderLimits::default())?;
        match membership {
            Membership::None => {}
            Membership::Finishes { .. } => all.finishes(self.batch_id(label))?,
            Membership::Part { batch, .. } => all.part_of(batch)?,
        }
        let is_part = matches!(membership, Membership::Part { .. });
        if is_part || self.on_failure.is_some() || self.expiry_us.is_some() {
            all.group(&self.group)?;
        }
        if let Some(kind) = &self.on_failure {
            all.on_failure(kind)?;
        }
        if let Some(expiry_us) = self.expiry_us {
            all.expiry_ms(expiry_us / 1000)?;
        }
        Ok(all.finish())
    }

    fn role(&self, label: &str, membership: Membership, placed: &PlacedJob) -> Option<BatchRole> {
        match membership {
            Membership::None => None,
            Membership::Finishes { seals, deadline_us, continues } => {
                Some(BatchRole::Finishes(NewBatch {
                    id: self.batch_id(label),
                    key: self.key.clone(),
                    other_partitions: placed.other_partitions().collect(),
                    deadline_us: deadline_us.unwrap_or(Batch::DEADLINE_S * 1_000_000),
                    sealed_by: seals.then(|| self.digest().map_or(Sealer::Unnamed, Sealer::Call)),
                    message_id: continues,
                }))
            }
            Membership::Part { batch, is_from_part } => {
                let identity = PartIdentity::new(
                    &self.queue,
                    placed.former_partition(),
                    self.priority,
                    &self.kind,
                    self.id_of(label),
                );
                Some(BatchRole::Part(NewPart {
                    batch,
                    identity,
                    group: self.group.clone(),
                    is_from_part,
                }))
            }
        }
    }
}

fn start_of(words: &mut Words) -> JobStart {
    if let Some(delay_us) = words.micros("delay") {
        JobStart::After(delay_us)
    } else if let Some(at) = words.value("at") {
        JobStart::At(Micros(START.0 + micros(&at)))
    } else if let Some(cron) = words.value("cron") {
        let schedule = Schedule::new(&cron, "UTC").unwrap();
        let (cron, timezone) = (schedule.cron().to_owned(), schedule.timezone().to_owned());
        JobStart::Recurring(TimerSchedule::new(cron, timezone))
    } else {
        JobStart::Now
    }
}

impl Job {
    pub(super) fn message(&self) -> NewMessage<'_> {
        NewMessage {
            queue: &self.queue,
            partition: &self.placed.partition,
            transaction_id: Some(&self.id),
            payload: &self.payload,
            headers: self.headers.block(),
            job: Some(&self.placed.terms),
            ..NewMessage::default()
        }
    }
}

/// What became of one job.
struct Outcome {
    /// `stored` or `duplicate`, or the code of a refusal.
    status: &'static str,
    /// The stored job or its original, and when that is due.
    found: Option<(Handle, Option<Micros>)>,
}

impl Outcome {
    /// `batch` is the one that the job finishes.
    fn new(job: &Job, answer: &PushAnswer, batch: Option<&Batch>) -> Self {
        let own = job.message().partition_of(&answer.status);
        let reached = batch.filter(|it| it.message_id == answer.message_id);
        let partition = reached.map_or(&*own, |it| &it.partition).to_owned();
        let handle = |offset: Option<Offset>, timer_key: Option<String>| Handle {
            queue: job.queue.clone(),
            partition,
            kind: job.kind.clone(),
            id: job.id.clone(),
            message_id: answer.message_id,
            offset,
            timer_key,
        };
        let (status, found) = match answer.status.there() {
            PushStatus::LeftOut => ("duplicate", None),
            PushStatus::Queued(offset) => ("stored", Some((handle(Some(*offset), None), None))),
            PushStatus::Duplicate(offset) => {
                ("duplicate", Some((handle(Some(*offset), None), None)))
            }
            PushStatus::Timer(verdict) => {
                let key = job.placed.terms.timer.as_ref().map(|timer| {
                    let second = timer.second_key.as_ref().filter(|_| verdict.has_second_key);
                    second.unwrap_or(&timer.key).clone()
                });
                let status = if verdict.is_duplicate { "duplicate" } else { "stored" };
                (status, Some((handle(None, key), Some(verdict.due))))
            }
            PushStatus::Refused(refusal) => (refusal.code(), None),
            PushStatus::Elsewhere(..) => unreachable!("a job is in one partition"),
        };
        Self { status, found }
    }
}

impl Client {
    /// Names the partition and the timer of a job. Its queue first gets the preset, if it needs it.
    pub(super) async fn place(
        &self,
        label: String,
        options: &JobOptions,
        membership: Membership,
    ) -> Result<Job, CallError> {
        let mut job = options.new_job(&label);
        self.service.replace_lines(TENANT, std::slice::from_mut(&mut job));
        let queue = self.prepared_queue(&options.queue, job.key.is_some()).await?;
        let features = options.placed_by.map_or(queue.features, Features::of);
        let mut placed = job.place(queue.separator.as_deref(), features)?;
        if let Some(role) = options.role(&label, membership, &placed) {
            placed.terms.join(role);
        } else {
            placed.terms.call = options.digest().map(|digest| JobCall {
                digest,
                owner: TENANT,
                bytes_max: 0,
                owns_id: options.lacks_id,
                is_internal: false,
            });
        }
        Ok(Job {
            queue: options.queue.clone(),
            kind: options.kind.clone(),
            id: options.id_of(&label).to_owned(),
            payload: payload_of(&label),
            headers: options.headers(&label, membership).unwrap(),
            placed,
            label,
        })
    }

    async fn prepared_queue(&self, queue: &str, has_key: bool) -> Result<JobQueue, CallError> {
        if self.service.job_queue(TENANT, queue).needs_preparing(has_key) {
            let change = QueueChange::for_jobs(TENANT, queue.to_owned(), has_key);
            self.service.configure_queue(change, DEADLINE).await?;
        }
        let prepared = self.service.job_queue(TENANT, queue);
        assert!(!prepared.awaits_preset, "the queue {queue} did not take the preset");
        Ok(prepared)
    }

    /// Remembers the handles of some jobs, and shows their results.
    pub(super) fn show_results(&self, jobs: &[Job], answers: &[PushAnswer]) -> Vec<String> {
        let state = self.views().read_state();
        let mut labels = self.labels.borrow_mut();
        let (mut lines, mut unlisted) = (Vec::new(), Vec::new());
        for (job, answer) in jobs.iter().zip(answers) {
            let role = job.placed.terms.batch.as_deref();
            let batch = match role {
                Some(BatchRole::Finishes(new)) => state.batches().find(TENANT, new.id),
                _ => None,
            };
            let Outcome { status, found } = Outcome::new(job, answer, batch);
            if jobs.len() > LISTED_MAX && !matches!(role, Some(BatchRole::Finishes(_))) {
                unlisted.push(status);
            } else if let Some((handle, due)) = &found {
                let message = labels.message(handle.message_id);
                let relation = if status == "stored" { "as" } else { "of" };
                let place = match (handle.offset, due) {
                    (Some(offset), _) => format!("offset {offset}"),
                    (None, due) => format!("due at {}", time(due.unwrap())),
                };
                let partition = short(&handle.partition);
                lines.push(format!(
                    "{}: {status} {relation} {message} in {partition}, {place}",
                    job.label
                ));
            } else {
                lines.push(format!("{}: {status}", job.label));
            }
            labels.handles.extend(found.map(|(handle, _)| (job.label.clone(), handle)));
        }
        lines.extend((!unlisted.is_empty()).then(|| counted(unlisted)));
        lines
    }
}
