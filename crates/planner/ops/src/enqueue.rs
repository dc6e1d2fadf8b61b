//! A job as its producer describes it, and what the planner needs to store it.
//!
//! [`NewJob::place`] turns the first into the second. It is the only code that names the partition
//! and the timer of a job.

mod homes;
mod names;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use queen_model::{
    Feature, Features, PartitionName, PartitionTraits, Priority, Refusal, Sealer, TimerSchedule,
};
use queen_record::hash::KindHash;
use queen_record::ids::{Micros, Tenant, Uuid};

pub use homes::{Home, Homes, former_beside, line_of_kind, place_beside};
pub use names::{PartIdentity, batch_id, key_of_delayed};

/// A debounced job waits at most this many of its delays, unless its producer says otherwise.
const MAX_WAIT_DELAYS: i64 = 10;

/// When a job may start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum JobStart {
    /// At once.
    #[default]
    Now,
    /// After so many microseconds.
    After(i64),
    /// At this time.
    At(Micros),
    /// At each occurrence of a schedule.
    Recurring(TimerSchedule),
}

/// The fields of a job that decide where and when it is stored.
#[derive(Clone, Debug, Default)]
pub struct NewJob<'a> {
    /// Queue name.
    pub queue: &'a str,
    /// The name of its kind.
    pub kind: &'a str,
    /// Its ID, or the name of a schedule.
    pub id: &'a str,
    /// Its customer key.
    pub key: Option<&'a str>,
    /// Its ordered partition, without the customer key.
    pub partition: Option<&'a str>,
    /// The name under which at most one job runs and one waits.
    pub unique: Option<&'a str>,
    /// The name under which it replaces a job that is still delayed.
    pub debounce: Option<&'a str>,
    /// When it may start.
    pub start: JobStart,
    /// The longest time from the first job of a debounced burst.
    pub max_wait_us: Option<i64>,
    /// Its level among the jobs of its customer.
    pub priority: Priority,
    /// Whether it has an expiry.
    pub expires: bool,
}

/// A job with its whole partition name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacedJob {
    /// Partition name.
    pub partition: String,
    /// How the planner stores it.
    pub terms: JobTerms,
}

impl PlacedJob {
    /// The partition that cluster version 15 chooses. Whatever identifies the job must use this.
    pub fn former_partition(&self) -> &str {
        self.terms.former_partition(&self.partition)
    }

    /// The partitions in which the same job is at other priorities and cluster versions.
    pub fn other_partitions(&self) -> impl Iterator<Item = String> {
        let others = self.terms.homes.iter().flat_map(|homes| homes.others(true));
        others.map(|(_, name)| name.into_owned())
    }
}

/// What makes a pushed message a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobTerms {
    /// The digest of its header `kind`.
    pub kind: KindHash,
    /// Whether an earlier job with its partition, kind and ID makes it a duplicate.
    pub is_deduplicated: bool,
    /// Set if the same job can be in another partition.
    pub homes: Option<Arc<Homes>>,
    /// What it makes of its partition.
    pub traits: PartitionTraits,
    /// Set if it is stored as a timer.
    pub timer: Option<Box<JobTimer>>,
    /// The keys of further timers that it replaces, if they are of its kind.
    pub replaced_keys: Vec<String>,
    /// Set if its request can arrive again.
    pub call: Option<JobCall>,
    /// Set if it belongs to a batch. Only a transaction has such jobs.
    pub batch: Option<Arc<BatchRole>>,
}

/// What a job is to a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchRole {
    /// Its finishing job.
    Finishes(NewBatch),
    /// One of its parts.
    Part(NewPart),
}

/// A call that opens a batch unless it exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewBatch {
    /// See [`batch_id`].
    pub id: Uuid,
    /// The customer key of its finishing job.
    pub key: Option<String>,
    /// The partitions in which the batch may be, besides that of this call's finishing job. They are
    /// the [`PlacedJob::other_partitions`] in which the caller may produce.
    pub other_partitions: Vec<String>,
    /// The time from now to its deadline.
    pub deadline_us: i64,
    /// Set if the call seals the batch.
    pub sealed_by: Option<Sealer>,
    /// If set, the call only continues the batch whose finishing job has this message ID.
    pub message_id: Option<Uuid>,
}

/// A part that is added to a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewPart {
    /// See [`batch_id`].
    pub batch: Uuid,
    /// What makes another part its duplicate.
    pub identity: PartIdentity,
    /// The group that runs it.
    pub group: String,
    /// Whether a running part adds it. Otherwise the same transaction has the finishing job.
    pub is_from_part: bool,
}

impl JobTerms {
    /// The partition in which it was placed.
    pub fn home(&self) -> Home {
        self.homes.as_ref().map_or(Home::Former, |homes| homes.own())
    }

    /// See [`PlacedJob::former_partition`]. `placed` is the name of its own.
    pub fn former_partition<'a>(&'a self, placed: &'a str) -> &'a str {
        self.homes.as_ref().map_or(placed, |homes| homes.former())
    }

    /// Makes the job belong to a batch, which then finds its duplicates.
    pub fn join(&mut self, role: BatchRole) {
        if let BatchRole::Part(_) = role {
            self.kind = self.kind.of_part();
        }
        (self.is_deduplicated, self.batch) = (false, Some(Arc::new(role)));
    }
}

/// The timer of a delayed or recurring job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobTimer {
    /// Never [`JobStart::Now`].
    pub start: JobStart,
    /// The longest time from the first job of a debounced burst.
    pub max_wait_us: Option<i64>,
    /// Its timer key.
    pub key: String,
    /// Set if it replaces the timer of its kind that has either key. This one is used if the first
    /// belongs to another kind.
    pub second_key: Option<String>,
}

/// The timer of a job that was enqueued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimerVerdict {
    /// The ID that its message will have.
    pub id: Uuid,
    /// When it fires.
    pub due: Micros,
    /// Whether it is that of an earlier job, so that nothing was stored.
    pub is_duplicate: bool,
    /// Whether it has [`JobTimer::second_key`].
    pub has_second_key: bool,
}

/// One producer's call to enqueue one job. A repetition gets the result of the first attempt.
///
/// The message ID of a job ends with a part of the digest, so deduplication finds that attempt
/// without any row. A row is stored only for a job that deduplication cannot find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobCall {
    /// The digest of the `idempotencyKey` and of the job's identity.
    pub digest: Uuid,
    /// Whose memory the row takes. See [`queen_state::internal::OutcomeKey::owner`].
    pub owner: Tenant,
    /// The bytes that the rows of that owner may take. The node sets this.
    pub bytes_max: u64,
    /// Whether the job's ID was made from the key, so that no other call uses that ID.
    pub owns_id: bool,
    /// Whether the producer gave no key. Only a node that forwards the request can then repeat it.
    pub is_internal: bool,
}

impl JobCall {
    /// A message ID with the time of `id`, by which this call recognizes its message.
    pub fn mark(&self, mut id: Uuid) -> Uuid {
        let [_, _, _, _, _, _, _, _, first, rest @ ..] = self.digest.0;
        let [_, _, _, _, _, _, _, _, variant, tail @ ..] = &mut id.0;
        // The first two of these 64 bits are the variant of the UUID.
        (*variant, *tail) = (0x80 | first & 0x3f, rest);
        id
    }
}

impl NewJob<'_> {
    /// Names its partition and its timer, for a queue with this separator in a cluster with these
    /// features.
    ///
    /// # Errors
    /// Its fields contradict each other, its customer key does not suit the separator, or its
    /// partition is one that the broker keeps for a name.
    pub fn place(&self, separator: Option<&str>, features: Features) -> Result<PlacedJob, Refusal> {
        self.check()?;
        let names = names::Names::new(self, separator)?;
        let is_schedule = matches!(self.start, JobStart::Recurring(_));
        let former = names.former_partition();
        if self.partition.is_some() {
            PartitionName::new(&former).check_not_kept()?;
        }
        let timer = (self.start != JobStart::Now).then(|| {
            let (key, replaces) = names.timer_key(&former);
            let second_key = replaces.then(|| names.second_key(&key));
            Box::new(JobTimer {
                start: self.start.clone(),
                max_wait_us: self.max_wait_us(),
                key,
                second_key,
            })
        });
        let has_name = self.unique.is_some() || self.debounce.is_some();
        let mut terms = JobTerms {
            kind: KindHash::of(self.kind),
            is_deduplicated: !(has_name || is_schedule),
            homes: None,
            traits: PartitionTraits {
                conflates: has_name && self.partition.is_none(),
                expires: self.expires,
                priority: self.priority,
                ..PartitionTraits::default()
            },
            batch: None,
            timer,
            replaced_keys: names.replaced_keys(&former),
            call: None,
        };
        let has_lines = features.has(Feature::Lines);
        let homes = if let Some(prefix) = names.unordered_prefix(&former) {
            let line = PartitionName::line(prefix, self.kind, self.priority);
            // The name of a line is longer, and no job is refused for that.
            let uses_line = has_lines && homes::fits(self.queue, &line);
            if uses_line {
                terms.traits = terms.traits.with(homes::traits_of_line(prefix, self.priority));
            }
            Homes::of_unordered(former, line, self.priority, uses_line)
        } else if has_lines && is_schedule && !has_name && self.partition.is_none() {
            terms.traits.sets_level = true;
            let partitions = Priority::ALL.map(|level| names.of_schedule(level));
            Homes::of_schedule(former, partitions, self.priority)
        } else {
            return Ok(PlacedJob { partition: former, terms });
        };
        let partition = homes.name(homes.own()).into_owned();
        terms.homes = Some(Arc::new(homes));
        Ok(PlacedJob { partition, terms })
    }

    /// A job with a time has no default, which would shrink as that time comes nearer.
    fn max_wait_us(&self) -> Option<i64> {
        let (Some(_), &JobStart::After(delay_us)) = (self.debounce, &self.start) else {
            return self.max_wait_us;
        };
        Some(self.max_wait_us.unwrap_or(delay_us.saturating_mul(MAX_WAIT_DELAYS)))
    }

    fn check(&self) -> Result<(), Refusal> {
        let texts = [
            ("queue", Some(self.queue)),
            ("kind", Some(self.kind)),
            ("the ID", Some(self.id)),
            ("key", self.key),
            ("partition", self.partition),
            ("unique", self.unique),
            ("debounce", self.debounce),
        ];
        if let Some((name, _)) = texts.iter().find(|(_, text)| *text == Some("")) {
            return Err(Refusal::BadRequest(format!("{name} must not be empty")));
        }
        let is_delayed = matches!(self.start, JobStart::After(_) | JobStart::At(_));
        let problem = if self.unique.is_some() && self.partition.is_some() {
            "a job with a partition cannot be unique, because it would replace the other jobs there"
        } else if self.priority != Priority::Normal && self.partition.is_some() {
            "a job with a partition cannot have a priority, because it runs in the order of that partition"
        } else if self.debounce.is_some() && !is_delayed {
            "debounce needs delayMs or deliverAt"
        } else if self.max_wait_us.is_some() && self.debounce.is_none() {
            "maxWaitMs needs debounce"
        } else {
            return Ok(());
        };
        Err(Refusal::BadRequest(problem.to_owned()))
    }
}
