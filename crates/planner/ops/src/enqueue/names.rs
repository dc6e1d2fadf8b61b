//! The names of a job's partition and timer.
//!
//! The libraries of release 0.8.0 derived the same spread partitions, and the same keys for
//! debounced and recurring jobs. Stored jobs have those names, so they must not change.

use queen_model::{Feature, Features, KeyPrefix, PartitionName, Priority, Refusal};
use queen_record::hash::tx_hash;
use queen_record::ids::{TxHash, Uuid};
use sha2::{Digest, Sha256};

use super::{JobStart, NewJob};

pub(super) struct Names<'a> {
    job: &'a NewJob<'a>,
    prefix: KeyPrefix<'a>,
}

impl<'a> Names<'a> {
    pub(super) fn new(job: &'a NewJob<'a>, separator: Option<&'a str>) -> Result<Self, Refusal> {
        let Some(key) = job.key else { return Ok(Self { job, prefix: KeyPrefix::default() }) };
        let Some(separator) = separator else {
            return Err(Refusal::BadRequest(format!(
                "the job has a customer key, but the queue {:?} has no separator, and adding one \
                 would change which partitions share its limits per key: check those limits, and \
                 run `queen limits set QUEUE --separator / --share time`",
                job.queue
            )));
        };
        // A longer separator can also begin in the key and end behind it.
        let ends_early = match separator.len() {
            1 => key.contains(separator),
            _ => [key, separator].concat().find(separator) != Some(key.len()),
        };
        if ends_early {
            let text =
                format!("invalid key {key:?}: it cannot contain {separator:?}, which ends a key");
            return Err(Refusal::BadRequest(text));
        }
        Ok(Self { job, prefix: KeyPrefix { key, separator } })
    }

    /// The partition that cluster version 15 chooses.
    pub(super) fn former_partition(&self) -> String {
        let job = self.job;
        match (job.partition, job.unique.or(job.debounce), &job.start) {
            (Some(name), ..) => self.prefix.before(name),
            (None, Some(name), _) => PartitionName::of_one(self.prefix, self.hash_of(name)),
            (None, None, JobStart::Recurring(_)) => self.of_schedule(job.priority),
            (None, None, _) => PartitionName::spread(self.prefix, job.id, job.priority),
        }
    }

    pub(super) fn of_schedule(&self, level: Priority) -> String {
        PartitionName::of_schedule(self.prefix, self.hash_of(self.job.id), level)
    }

    /// The start of the name of the job's line. `None` unless the job is unordered.
    pub(super) fn unordered_prefix<'n>(&'n self, former: &'n str) -> Option<KeyPrefix<'n>> {
        let job = self.job;
        match job.partition {
            Some(name) if PartitionName::new(name).is_keyless_spread() => Some(self.prefix),
            Some(_) => PartitionName::new(former).prefix_of_spread(),
            None if job.unique.or(job.debounce).is_some() => None,
            None => (!matches!(job.start, JobStart::Recurring(_))).then_some(self.prefix),
        }
    }

    /// The key of the job's timer, and whether the job replaces a timer with that key.
    pub(super) fn timer_key(&self, partition: &str) -> (String, bool) {
        let job = self.job;
        if let JobStart::Recurring(_) = job.start {
            let key = if job.partition.is_some() {
                format!("{partition}/{}", job.id)
            } else {
                self.key_of_unordered_schedule()
            };
            return (key, true);
        }
        if let Some(name) = job.debounce {
            let name = format!("{}:{name}", job.kind);
            let spread = job.partition.is_none().then(|| self.spread(&name));
            let partition = spread.as_deref().unwrap_or(partition);
            return (format!("{partition}/debounce:{}", escaped(&name)), true);
        }
        if job.unique.is_some() {
            return (key_of_unique(partition), true);
        }
        // The same job gets the same key, by which the planner finds a timer that is in flight.
        (key_of_delayed(partition, job.kind, job.id), false)
    }

    pub(super) fn second_key(&self, key: &str) -> String {
        format!("{key}:kind:{}", escaped(self.job.kind))
    }

    /// The keys of the timers that the job replaces, besides its own.
    pub(super) fn replaced_keys(&self, partition: &str) -> Vec<String> {
        match self.job.start {
            JobStart::Recurring(_) if self.job.partition.is_some() => {
                let key = self.key_of_unordered_schedule();
                vec![self.second_key(&key), key]
            }
            // The delayed job would otherwise run last, with an older payload.
            JobStart::Now if self.job.unique.is_some() => vec![key_of_unique(partition)],
            _ => Vec::new(),
        }
    }

    fn key_of_unordered_schedule(&self) -> String {
        let name = self.job.id;
        self.job.key.map_or_else(|| name.to_owned(), |_| format!("{}/{name}", self.spread(name)))
    }

    /// The unordered partition of a name at the normal level. A timer's key starts with it.
    fn spread(&self, name: &str) -> String {
        PartitionName::spread(self.prefix, name, Priority::Normal)
    }

    /// The hash in the ordered partition of one name. Names can come from an application's users,
    /// so it must be one for which nobody can find a collision.
    fn hash_of(&self, name: &str) -> u128 {
        let kind = self.job.kind;
        let digest = Sha256::new()
            .chain_update((kind.len() as u64).to_le_bytes())
            .chain_update(kind)
            .chain_update(name)
            .finalize();
        u128::from_le_bytes(digest.first_chunk().copied().unwrap_or_default())
    }
}

/// The timer key of a delayed job that is neither unique nor debounced.
pub fn key_of_delayed(partition: &str, kind: &str, id: &str) -> String {
    let hash = Uuid(tx_hash(&[&kind.len().to_string(), ":", kind, id].concat()).0).text();
    [partition, "/", &String::from_utf8_lossy(&hash)].concat()
}

/// The ID of a batch within its tenant, from the names of its finishing job.
pub fn batch_id(queue: &str, kind: &str, key: Option<&str>, id: &str) -> Uuid {
    let add = |sum: Sha256, text: &str| {
        sum.chain_update((text.len() as u64).to_le_bytes()).chain_update(text)
    };
    let digest =
        [queue, kind, key.unwrap_or_default(), id].into_iter().fold(Sha256::new(), add).finalize();
    Uuid(digest.first_chunk().copied().unwrap_or_default())
}

/// What makes two parts of one batch the same. The level of a part does not matter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartIdentity {
    /// The digest of the part's queue, place, kind and ID.
    pub digest: TxHash,
    /// The digest that a batch has for this part if it got it below cluster version 16, unless that
    /// is the same. It omits the number of any partition whose name ends with `spread-N`.
    pub before_version_16: Option<TxHash>,
}

impl PartIdentity {
    /// For a part with this [former partition](super::PlacedJob::former_partition) and level.
    pub fn new(queue: &str, partition: &str, level: Priority, kind: &str, id: &str) -> Self {
        let digest = |mark: &str, place: &str| {
            let lengths = format!("{}:{}:{}", queue.len(), place.len(), kind.len());
            tx_hash(&format!("{mark}{lengths}:{queue}{place}{kind}{id}"))
        };
        let name = PartitionName::new(partition);
        let Some(stem) = name.stem() else {
            return Self { digest: digest("", partition), before_version_16: None };
        };
        if name.is_spread() {
            // The ID decides the number of a spread partition, so the name before that is enough.
            return Self { digest: digest("", stem), before_version_16: None };
        }
        // The broker chooses such names in a queue whose separator is not a slash.
        let normal = name.at_level(Priority::Normal).filter(|_| level != Priority::Normal);
        // The digest of the stem `KEY/spread-` belongs to the unordered parts.
        let has_own_stem = !name.has_spread_stem();
        Self {
            digest: digest("=", normal.as_deref().unwrap_or(partition)),
            before_version_16: has_own_stem.then(|| digest("", stem)),
        }
    }

    /// The digest to store in a cluster with these features.
    pub fn stored(self, features: Features) -> TxHash {
        let earlier = self.before_version_16.filter(|_| !features.has(Feature::WholePartNames));
        earlier.unwrap_or(self.digest)
    }
}

fn key_of_unique(partition: &str) -> String {
    format!("{partition}/unique")
}

/// A token for some partitions needs keys without a slash behind the partition's name.
fn escaped(name: &str) -> String {
    name.replace('%', "%25").replace('/', "%2F")
}
