//! Pops jobs, shows them, and works them off.

use queen_api::{AckStatus, CallError, JobPlace, LeaseRelease, PopRequest, PopTarget};
use queen_cycle::{ClaimData, Command};
use queen_lookup::{frames_of, stored_message};
use queen_record::frame::FrameReader;
use queen_record::ids::{Offset, Uuid};
use queen_record::job::JobField;

use super::labels::{Delivery, counted, label_in, short, stem};
use super::reads::show_counts;
use super::request::Request;
use super::{Client, DEADLINE, LISTED_MAX, Response, TENANT, done, group_of, queue_of};
use crate::names::time;
use crate::words::Words;

/// `work` fails after so many jobs, because they would never end.
const WORK_MAX: usize = 10_000;
/// How long `work` returns a job of a kind that it does not know.
const UNKNOWN_KIND_DELAY_MS: u32 = 3_600_000;

/// A pop that can be sent several times.
struct Pop {
    queue: String,
    request: PopRequest,
}

impl Pop {
    fn new(words: &mut Words) -> Self {
        let queue = queue_of(words);
        let target = match words.value("partition") {
            Some(partition) => PopTarget::Partition { queue: queue.clone(), partition },
            None => PopTarget::Queue(queue.clone()),
        };
        let mut request = PopRequest::new(TENANT, target, group_of(words), DEADLINE);
        request.batch = Some(words.number("batch").unwrap_or(1));
        request.partitions = words.number("partitions");
        request.per_partition = words.number("per-partition");
        request.shares_partitions = words.flag("shared");
        request.separates_jobs = words.flag("separate");
        request.wait = words.flag("wait");
        if words.flag("only-new") {
            request.subscribe = queen_api::Subscribe::New;
        }
        Self { queue, request }
    }

    fn deliveries(&self, claim: &ClaimData, lease: Uuid) -> Vec<Delivery> {
        let mut messages = Vec::new();
        for record in &claim.records {
            let frames = frames_of(record).unwrap();
            for (offset, frame) in (record.base.0..).zip(FrameReader::new(&frames)) {
                let frame = frame.unwrap();
                messages.push(stored_message(Offset(offset), &frames, &frame, record.created));
            }
        }
        let granted = messages.into_iter().filter(|it| it.offset >= claim.first).take(claim.count);
        let deliveries = granted.map(|message| {
            let id = String::from_utf8(message.transaction_id.to_vec()).unwrap();
            Delivery {
                label: label_in(&message.data).unwrap_or_else(|| id.clone()),
                id,
                message_id: message.id,
                place: JobPlace {
                    queue: self.queue.clone(),
                    partition: claim.name.to_string(),
                    group: self.request.group.clone(),
                    offset: message.offset,
                },
                partition: claim.partition,
                lease,
                attempt: claim.attempt,
                headers: message.headers,
            }
        });
        deliveries.collect()
    }
}

impl Client {
    /// Pops once, or `times=N` times.
    pub(super) async fn take(&self, words: &mut Words) -> Response {
        let pop = Pop::new(words);
        let mut jobs = Vec::new();
        for _ in 0..words.number("times").unwrap_or(1) {
            jobs.extend(self.pop(&pop).await?);
        }
        Ok(self.show_deliveries(&jobs))
    }

    /// Pops and completes jobs until none can start, or `times=N` times.
    pub(super) async fn work(&self, words: &mut Words) -> Response {
        let pop = Pop::new(words);
        let times: Option<usize> = words.number("times");
        let is_plain_ack = words.flag("as-ack");
        let known_kind = words.value("knows");
        let is_known = |job: &Delivery| known_kind.is_none() || known_kind.as_deref() == job.kind();
        let (mut completed, mut returned) = (Vec::new(), 0);
        for round in 0..times.unwrap_or(usize::MAX) {
            assert!(round < WORK_MAX, "the jobs do not end");
            let jobs = self.pop(&pop).await?;
            if jobs.is_empty() {
                break;
            }
            let mut request = Request::default();
            request.is_plain_ack = is_plain_ack;
            for job in jobs {
                if is_known(&job) {
                    request.acks.push(job.ack(AckStatus::Completed));
                    completed.push(job);
                } else {
                    let mut ack = job.ack(AckStatus::Retry);
                    ack.item.lacks_handler = true;
                    ack.item.delay_ms = Some(UNKNOWN_KIND_DELAY_MS);
                    ack.item.error = Some("no handler".to_owned());
                    request.acks.push(ack);
                    returned += 1;
                }
            }
            assert_eq!(self.send(request).await?, done());
        }
        let mut lines = self.show_deliveries(&completed);
        lines.extend((returned > 0).then(|| format!("{returned} returned")));
        Ok(lines)
    }

    /// Ends the lease of a job, as a worker does that stops.
    pub(super) async fn release(&self, words: &mut Words) -> Response {
        let job = self.labels.borrow().delivery(&group_of(words), &words.next());
        let mut release = LeaseRelease::new(TENANT, job.lease);
        if words.flag("started") {
            release.started.insert((job.partition, job.place.offset));
        }
        let command = |reply| Command::ReleaseLease(release, reply);
        Ok(vec![format!("{} released", self.service.call(DEADLINE, command).await?)])
    }

    async fn pop(&self, pop: &Pop) -> Result<Vec<Delivery>, CallError> {
        let command = |reply| Command::Pop(self.host.next_number(), pop.request.clone(), reply);
        let granted = self.service.call(DEADLINE, command).await?;
        let Some(lease) = granted.lease else { return Ok(Vec::new()) };
        let jobs: Vec<_> = granted.claims.iter().flat_map(|it| pop.deliveries(it, lease)).collect();
        let keyed =
            jobs.iter().map(|job| ((job.place.group.clone(), job.label.clone()), job.clone()));
        self.labels.borrow_mut().deliveries.extend(keyed);
        Ok(jobs)
    }

    fn show_deliveries(&self, jobs: &[Delivery]) -> Vec<String> {
        if jobs.len() > LISTED_MAX {
            return vec![counted(jobs.iter().map(|job| stem(&job.label)))];
        }
        jobs.iter().map(|job| self.show_delivery(job)).collect()
    }

    fn show_delivery(&self, job: &Delivery) -> String {
        let kind = job.kind().unwrap_or("message");
        let mut facts = vec![format!("{}: {kind} from {}", job.label, short(&job.place.partition))];
        facts.extend((job.id != job.label).then(|| format!("ID {}", job.id)));
        facts.extend((job.attempt > 1).then(|| format!("attempt {}", job.attempt)));
        facts.extend(job.headers.job().fields().map(|field| self.show_field(field)));
        facts.join(", ")
    }

    fn show_field(&self, field: JobField<'_>) -> String {
        match field {
            JobField::Enqueued(at) => format!("enqueued at {}", time(at)),
            JobField::Failure(cause) => {
                let ending = if cause.is_expired { "expired" } else { "failed" };
                format!("after {} has {ending} with {:?}", cause.kind, cause.error)
            }
            JobField::PartOf(id) => {
                format!("part of {}", self.labels.borrow().batch(Uuid::parse(id).unwrap()))
            }
            JobField::Result(result) => {
                format!("reason {}: {}", result.reason.name(), show_counts(result.counts))
            }
        }
    }
}

impl Delivery {
    fn kind(&self) -> Option<&str> {
        self.headers.job().kind()
    }
}
