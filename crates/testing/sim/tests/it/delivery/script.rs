//! The options and operations of one seed. A step names its targets by numbers that stay valid when other steps are removed.

use queen_broker::api::{AckStatus, UnblockAction};
use queen_model::Share;
use queen_sim_node::rng::Rng;

use super::model::{GROUPS, PARTITIONS, SCOPES};

/// The options that scripts set, with their values in JSON. `retryBackoff` is in thousandths.
pub(super) const OPTIONS: &[(&str, &[&str])] = &[
    ("preset", &["recommended", "none"]),
    ("leaseTime", &["1", "2", "30"]),
    ("retryLimit", &["0", "0", "1", "2"]),
    ("retryDelay", &["0", "500", "2000"]),
    ("retryBackoff", &["1000", "2000"]),
    ("retryDelayMax", &["0", "1500"]),
    ("maxDeliveries", &["0", "1", "2", "3"]),
    ("onRetriesExhausted", &["hold", "hold", "dlq"]),
    ("deadLetterQueue", &["false", "true"]),
    ("dlqAfterMaxRetries", &["false", "true"]),
    ("dedupWindowSeconds", &["0", "3600"]),
    ("delayedProcessing", &["0", "1", "2"]),
    ("windowBuffer", &["0", "1", "2"]),
    ("retentionEnabled", &["true", "true", "false"]),
    ("retentionSeconds", &["0", "2", "4"]),
    ("completedRetentionSeconds", &["0", "1"]),
    ("consumedRetentionSeconds", &["0", "1"]),
    ("maxWaitTimeSeconds", &["0", "1", "3"]),
    ("retentionBytes", &["0", "300"]),
    ("compaction", &["true", "false"]),
    ("compactionLagSeconds", &["0", "1"]),
    ("tombstoneRetentionSeconds", &["1", "3600"]),
    ("timeline", &["true", "false"]),
    ("declaredGroupsOnly", &["false", "false", "true"]),
    ("retentionSinkHold", &["", "sink"]),
    // `end` stands for the request that ends encryption.
    ("encryptionEnabled", &["true", "true", "false", "end"]),
];

/// The other options, each with the reason why scripts leave it alone.
pub(super) const EXEMPT: &[(&str, &str)] = &[
    ("unorderedSpread", "the scripts of unordered/script.rs switch it"),
    ("retryJitter", "it only shortens a wait at random, and the model needs exact times"),
    ("retentionSinkHoldMaxSeconds", "its least value is longer than a script"),
    ("namespace", "it only selects queues; it is set once, for pops by label"),
    ("task", "it only selects queues, as the namespace does"),
    ("priority", "it has no effect"),
    ("ttl", "it has no effect"),
    ("maxSize", "it has no effect"),
    ("minPopWaitTime", "it has no effect"),
];

/// A group and a partition. With `is_busy`, another one that has a lease or a failure is preferred.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target {
    pub(super) group: usize,
    pub(super) partition: usize,
    pub(super) is_busy: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Start {
    All,
    New,
    /// So many tenths of a second ago.
    Ago(u64),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Source {
    Queue,
    Partition(usize),
    Label,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Pop {
    pub(super) group: usize,
    pub(super) source: Source,
    pub(super) start: Start,
    pub(super) batch: u32,
    pub(super) partitions: u32,
    pub(super) per_partition: Option<u32>,
    pub(super) lease_seconds: Option<i32>,
    pub(super) commits: bool,
    pub(super) waits: bool,
}

/// The how-manieth open message, and what is said about it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Item {
    pub(super) pick: u64,
    pub(super) status: AckStatus,
    pub(super) delay_ms: Option<u32>,
    pub(super) delays_key: bool,
    pub(super) waits_for_room: bool,
}

impl Item {
    pub(super) fn plain(status: AckStatus) -> Self {
        Self { pick: 0, status, delay_ms: None, delays_key: false, waits_for_room: false }
    }

    /// A third of the delays are a minimum beside the queue's backoff.
    pub(super) fn backs_off(self) -> bool {
        self.delay_ms.is_some() && self.pick % 3 == 1
    }

    /// Half of the plain retries with a delay only ask for that wait.
    pub(super) fn has_error(self) -> bool {
        let is_wait = self.status == AckStatus::Retry && self.delay_ms.is_some();
        !is_wait || self.delays_key || self.waits_for_room || self.pick.is_multiple_of(2)
    }

    /// Half of those are for lack of a handler.
    pub(super) fn lacks_handler(self) -> bool {
        !self.has_error() && self.pick % 4 == 3
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Route {
    Ack,
    WithoutLeaseId,
    StaleLease,
    Transaction,
    Stream,
}

/// One transaction of a shared request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Member {
    pub(super) item: Item,
    pub(super) fate: Fate,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fate {
    Valid,
    /// It never reaches the leader.
    Invalid,
    /// The leader rolls it back.
    Refused,
}

/// A rate with its burst, and a number of leases.
pub(super) type Limit = (Option<(u32, Option<u32>)>, Option<u32>);

/// A quota that leaves so much free, or with a negative number is exceeded. `None` is no limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuotaChange {
    pub(super) free_bytes: Option<i64>,
    pub(super) free_partitions: Option<i64>,
}

/// What a job writes.
#[derive(Clone, Debug)]
pub(super) enum Writes {
    /// So many messages to each of these partitions, which differ.
    Pushes(Vec<(usize, u64)>),
    /// A link of its message to this partition.
    Link(usize),
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// The following steps are this tenant's.
    Tenant(usize),
    /// The disk has no room at all during this step.
    OnFullDisk(Box<Step>),
    Configure(Vec<(&'static str, &'static str)>),
    /// `bits` chooses the header, the key and the form of each message.
    Push {
        partition: usize,
        count: u64,
        bits: u64,
        is_uncommitted: bool,
    },
    /// A change of the quota and pushes of so many messages, which are all in flight together.
    Race(Option<QuotaChange>, Vec<(usize, u64)>),
    EndTransaction {
        commits: bool,
    },
    Pop(Pop),
    AbandonPoll,
    Ack(Target, Route, Vec<Item>),
    /// Transactions in one request. With `true` they present the lease.
    Share(Target, bool, Vec<Member>),
    /// A timer that is due after so many tenths of a second, or else every second.
    SetTimer {
        key: usize,
        partition: usize,
        delay: Option<u64>,
        bits: u64,
    },
    CancelTimer(usize),
    /// Makes a one-time timer due.
    RunTimer(usize),
    /// Timers fire. The commits take so many tenths of a second.
    Fire(u64),
    Extend(Target),
    Release(Target),
    ReleasePartition(Target),
    /// Releases a lease whose first open message had started, or with `true` all of them.
    Interrupt(Target, bool),
    ClaimQuiet(Target),
    /// A fetch marks the partition, which changes no delivery.
    ReadByOffset(usize),
    /// Tenths of a second.
    Advance(u64),
    /// A group, and one of [`SCOPES`].
    Pause(Option<usize>, usize),
    /// Retries all that waits for a group in one of [`SCOPES`].
    Retry(Target, usize),
    Resume(u64),
    Limits(Option<(Limit, Limit, bool, Share)>),
    ChangeFilter(usize),
    Declare(usize, Start),
    /// `place` is an offset; without it, the end.
    Seek {
        target: Target,
        is_whole_queue: bool,
        place: Option<u64>,
    },
    Position(Target, Option<u64>),
    Resubscribe {
        group: usize,
        ago: u64,
    },
    DeleteGroup {
        group: usize,
        metadata: bool,
    },
    DeleteQueue,
    Unblock {
        target: Target,
        action: UnblockAction,
        names_offset: bool,
    },
    Replay {
        pick: u64,
        is_group_only: bool,
    },
    PurgeLetter(u64),
    /// Cancels one of a partition's messages, and all that share its ID.
    Cancel(Target, u64),
    /// The holder of a cancelled message reports on it.
    AckCancelled(Target, AckStatus),
    /// Purges what is older than so many tenths of a second.
    Purge(usize, u64),
    /// The `maxBacklog` of the queue and of each key.
    Cap(Option<u64>, Option<u64>),
    Quota(QuotaChange),
    /// Completes the chosen message, and writes others with it.
    Forward(Target, u64, Writes),
    Erase(usize),
    /// Imports messages, of which the group has consumed the first.
    Import(Target, u64),
    /// Exports the queue, deletes it and imports it.
    Transfer,
    Retention,
    /// Retention, and then reclaim of the files.
    Reclaim,
    /// A start on a restored directory.
    Restore,
    ResumeExpiry,
    Cleanup,
    Restart {
        checkpoints: bool,
    },
    LeaderChange,
}

#[derive(Clone, Debug)]
pub(super) struct Script {
    pub(super) has_key: bool,
    pub(super) steps: Vec<Step>,
}

/// How often each kind of step is drawn, in the order of [`Dice::step`]. The first four are in every script.
const WEIGHTS: [u64; 34] = [
    12, 20, 16, 10, 3, 2, 1, 1, 2, 1, 1, 2, 3, 2, 3, 1, 1, 1, 1, 6, 5, 1, 5, 3, 8, 2, 12, 3, 5, 6,
    14, 2, 8, 3,
];

/// Draws steps from the subset of everything that a seed has chosen.
struct Dice {
    rng: Rng,
    options: Vec<(&'static str, &'static [&'static str])>,
    groups: Vec<usize>,
    partitions: u64,
    weights: Vec<u64>,
    statuses: Vec<AckStatus>,
}

impl Script {
    pub(super) fn new(seed: u64) -> Self {
        use AckStatus::{Completed, DeadLetter, Failed, Retry};
        let mut rng = Rng::new(seed);
        let share = 2 + rng.below(3);
        let mut dice = Dice {
            options: OPTIONS.iter().copied().filter(|_| rng.below(share) == 0).collect(),
            groups: (0..=rng.below(3)).map(|_| index(rng.below(GROUPS.len() as u64))).collect(),
            partitions: 1 + rng.below(PARTITIONS.len() as u64),
            weights: (0..)
                .zip(WEIGHTS)
                .map(|(at, it)| it * rng.below(2).max((at < 4).into()))
                .collect(),
            statuses: [Completed, Completed, Failed, Failed, Retry, DeadLetter]
                .into_iter()
                .filter(|_| rng.below(4) > 0)
                .chain([Failed])
                .collect(),
            rng,
        };
        let has_key = dice.chance(4);
        let mut steps = vec![dice.configure_all()];
        let has_two_tenants = dice.chance(3);
        if has_two_tenants {
            steps.extend([Step::Tenant(1), dice.configure_all()]);
        }
        let (count, mut tenant) = (21 + index(dice.rng.below(60)), 1);
        let mut has_waiting_job = dice.chance(6);
        while steps.len() < count {
            if has_waiting_job && steps.len() < 60 && dice.chance(15) {
                steps.extend(dice.waiting_job());
                has_waiting_job = false;
            }
            if has_two_tenants && dice.chance(8) {
                tenant = 1 - tenant;
                steps.push(Step::Tenant(tenant));
            }
            steps.push(dice.step());
        }
        if dice.chance(5) {
            let at = 1 + index(dice.rng.below(8));
            let at = at.max(if has_two_tenants { 3 } else { 1 });
            steps.splice(at..at, dice.letters_beside_removals());
            steps.truncate(count);
        }
        if dice.chance(4) {
            for step in &mut steps {
                if matches!(step, Step::Ack(..) | Step::Advance(_)) && dice.chance(2) {
                    *step = Step::OnFullDisk(Box::new(step.clone()));
                }
            }
        }
        Self { has_key, steps }
    }
}

pub(super) fn index(number: u64) -> usize {
    usize::try_from(number).unwrap()
}

impl Dice {
    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[index(self.rng.below(values.len() as u64))]
    }

    /// True once in so many times.
    fn chance(&mut self, times: u64) -> bool {
        self.rng.below(times) == 0
    }

    fn group(&mut self) -> usize {
        self.pick(&self.groups.clone())
    }

    fn partition(&mut self) -> usize {
        index(self.rng.below(self.partitions))
    }

    fn target(&mut self) -> Target {
        Target { group: self.group(), partition: self.partition(), is_busy: !self.chance(5) }
    }

    fn configure_all(&mut self) -> Step {
        let all = self.options.clone().into_iter();
        Step::Configure(all.map(|(name, values)| (name, self.pick(values))).collect())
    }

    fn pop(&mut self) -> Pop {
        let (partition, ago) =
            (Source::Partition(self.partition()), Start::Ago(self.rng.below(30)));
        let group = self.group();
        let source = match self.rng.below(8) {
            0 => Source::Label,
            1 | 2 => partition,
            _ => Source::Queue,
        };
        Pop {
            group,
            source: if GROUPS[group].pops_by_name { partition } else { source },
            start: self.pick(&[Start::All, Start::All, Start::New, ago]),
            batch: self.pick(&[1, 2, 2, 3, 4, 10]),
            partitions: self.pick(&[1, 1, 3]),
            per_partition: self.pick(&[None, None, None, Some(2)]),
            lease_seconds: self.pick(&[None, Some(1), Some(5)]),
            commits: self.chance(10),
            waits: self.chance(4),
        }
    }

    fn ack(&mut self) -> Step {
        use Route::{Ack, StaleLease, Stream, Transaction, WithoutLeaseId};
        let route =
            self.pick(&[Ack, Ack, Ack, Ack, WithoutLeaseId, StaleLease, Transaction, Stream]);
        let items = (0..self.pick(&[1, 1, 2, 3])).map(|_| self.item()).collect();
        Step::Ack(self.target(), route, items)
    }

    fn item(&mut self) -> Item {
        Item {
            pick: self.rng.below(12),
            status: self.pick(&self.statuses.clone()),
            delay_ms: self.pick(&[None, None, None, Some(700)]),
            delays_key: self.chance(2),
            waits_for_room: self.chance(4),
        }
    }

    fn member(&mut self) -> Member {
        let mut item = self.item();
        if !self.chance(3) {
            item.status = AckStatus::Completed;
        }
        let fate =
            self.pick(&[Fate::Valid, Fate::Valid, Fate::Valid, Fate::Invalid, Fate::Refused]);
        Member { item, fate }
    }

    fn timer(&mut self) -> Step {
        let key = index(self.rng.below(4));
        match self.rng.below(12) {
            0 => Step::CancelTimer(key),
            1..=4 => Step::SetTimer {
                key,
                partition: self.partition(),
                delay: self.pick(&[None, None, Some(0), Some(5), Some(20), Some(40)]),
                bits: self.rng.below(1 << 8),
            },
            5 => self.cap(),
            6 => Step::RunTimer(key),
            _ => Step::Fire(self.pick(&[0, 0, 30])),
        }
    }

    fn cap(&mut self) -> Step {
        let total = self.pick(&[None, None, Some(6)]);
        Step::Cap(total, self.pick(&[None, Some(0), Some(3), Some(5)]))
    }

    /// A push of one message counts about 150 bytes.
    fn quota(&mut self) -> QuotaChange {
        let bytes = self.pick(&[None, None, Some(-150), Some(0), Some(100), Some(300), Some(900)]);
        QuotaChange {
            free_bytes: bytes.map(|bytes| bytes + self.rng.below(100).cast_signed()),
            free_partitions: self.pick(&[None, None, None, Some(-1), Some(0), Some(0), Some(1)]),
        }
    }

    fn pushes(&mut self, count: usize) -> Vec<(usize, u64)> {
        (0..count).map(|_| (self.partition(), self.pick(&[1, 1, 2, 3]))).collect()
    }

    fn writes(&mut self) -> Writes {
        if self.chance(4) {
            return Writes::Link(self.partition());
        }
        let count = self.pick(&[1, 1, 2]);
        let mut pushes = self.pushes(count);
        pushes.dedup_by_key(|(partition, _)| *partition);
        Writes::Pushes(pushes)
    }

    /// A job that finds no room several times in a row, which single steps would rarely make. It
    /// has at most 26 steps.
    fn waiting_job(&mut self) -> Vec<Step> {
        let target = Target { is_busy: false, ..self.target() };
        let (group, partition) = (target.group, target.partition);
        let no_quota = QuotaChange { free_bytes: None, free_partitions: None };
        let quota = match self.rng.below(4) {
            0 => QuotaChange { free_partitions: Some(-1), ..no_quota },
            1 => self.quota(),
            _ => QuotaChange { free_bytes: Some(0), ..no_quota },
        };
        let (fill, free) = if self.chance(3) {
            (Step::Cap(Some(0), None), Step::Cap(None, None))
        } else {
            (Step::Quota(quota), Step::Quota(no_quota))
        };
        let source = Source::Partition(partition);
        let pop =
            Pop { group, source, start: Start::All, commits: false, waits: false, ..self.pop() };
        let to = index(self.rng.below(PARTITIONS.len() as u64));
        let writes = match self.rng.below(3) {
            0 => Writes::Link(to),
            count => Writes::Pushes(vec![(to, count)]),
        };
        let job = Step::Forward(target, 0, writes);
        let mut steps = vec![
            Step::Configure(vec![("maxDeliveries", self.pick(&["1", "2"]))]),
            Step::Push {
                partition,
                count: 2,
                bits: self.rng.below(1 << 32),
                is_uncommitted: false,
            },
            fill,
        ];
        for _ in 0..3 + self.rng.below(3) {
            steps.extend([Step::Pop(pop), job.clone(), Step::Advance(10)]);
            steps.extend(self.chance(3).then(|| self.step()));
        }
        steps.extend([free, Step::Pop(pop), job]);
        steps
    }

    /// Dead letters around a cancelled message, and their replay behind one that is purged or
    /// uncommitted. Single steps would rarely make that.
    fn letters_beside_removals(&mut self) -> Vec<Step> {
        let special =
            (0..GROUPS.len()).filter(|it| GROUPS[*it].conflates || GROUPS[*it].is_filtered);
        let (group, partition) = (self.pick(&special.collect::<Vec<_>>()), self.partition());
        let target = Target { group, partition, is_busy: false };
        let push =
            |count, bits, is_uncommitted| Step::Push { partition, count, bits, is_uncommitted };
        let pop = Step::Pop(Pop {
            group,
            source: Source::Queue,
            start: Start::All,
            batch: 10,
            commits: false,
            waits: false,
            ..self.pop()
        });
        let dead = (0..3).map(|pick| Item { pick, ..Item::plain(AckStatus::DeadLetter) });
        let mut steps = vec![push(4, self.rng.below(1 << 32), false), Step::Advance(20)];
        let mut both = [Step::Cancel(target, 1 + self.rng.below(2)), pop.clone()];
        both.rotate_left(index(self.rng.below(2)));
        steps.extend(both);
        steps.push(Step::Ack(target, Route::Ack, dead.collect()));
        let is_uncommitted = self.chance(3);
        steps.push(push(1, self.rng.below(1 << 32), is_uncommitted));
        if self.chance(2) {
            steps.extend([pop.clone(), self.ack()]);
        }
        steps.extend((!is_uncommitted).then_some(Step::Purge(partition, 0)));
        steps.push(Step::Replay { pick: 0, is_group_only: self.chance(2) });
        steps.extend([Step::EndTransaction { commits: self.chance(2) }, pop]);
        steps
    }

    fn scope(&mut self) -> usize {
        index(self.rng.below(SCOPES.len() as u64))
    }

    fn limit(&mut self) -> Limit {
        let rate = self.pick(&[None, None, Some((1, None)), Some((1, Some(3))), Some((5, None))]);
        (rate, self.pick(&[None, None, Some(1), Some(2)]))
    }

    fn step(&mut self) -> Step {
        let mut left = self.rng.below(self.weights.iter().sum());
        let is_hit = |weight: &u64| left.checked_sub(*weight).map(|rest| left = rest).is_none();
        let (number, place) = (self.rng.below(12), self.rng.below(8));
        let place = (!self.chance(4)).then_some(place);
        match self.weights.iter().position(is_hit).unwrap() {
            0 => Step::Push {
                partition: self.partition(),
                count: 1 + self.rng.below(4),
                bits: self.rng.below(1 << 32),
                is_uncommitted: self.weights[5] > 0 && self.chance(4),
            },
            1 if number == 0 => {
                let pop = self.pop();
                Step::Declare(pop.group, pop.start)
            }
            1 => Step::Pop(self.pop()),
            2 => self.ack(),
            3 => Step::Advance(self.pick(&[3, 5, 10, 10, 20, 50])),
            4 if !self.options.is_empty() => {
                let (name, values) = self.pick(&self.options.clone());
                Step::Configure(vec![(name, self.pick(values))])
            }
            5 => Step::EndTransaction { commits: self.chance(2) },
            6 => Step::AbandonPoll,
            7 => Step::Extend(self.target()),
            8 if self.chance(2) => Step::ReleasePartition(self.target()),
            8 if self.chance(2) => Step::Interrupt(self.target(), self.chance(3)),
            8 => Step::Release(self.target()),
            9 => match self.target() {
                Target { is_busy: false, partition, .. } => Step::ReadByOffset(partition),
                target => Step::ClaimQuiet(target),
            },
            10 | 11 if self.chance(2) => Step::Resume(number),
            10 | 11 => {
                let (group, scope) = (self.target().group, self.scope());
                Step::Pause(self.chance(2).then_some(group), if self.chance(4) { 0 } else { scope })
            }
            12 => Step::Limits((!self.chance(5)).then(|| {
                let share = if self.chance(2) { Share::Time } else { Share::Messages };
                (self.limit(), self.limit(), self.chance(2), share)
            })),
            13 => Step::ChangeFilter(self.group()),
            14 => Step::Seek { target: self.target(), is_whole_queue: self.chance(2), place },
            15 => Step::Position(self.target(), place),
            16 => Step::Resubscribe { group: self.group(), ago: self.rng.below(50) },
            17 => Step::DeleteGroup { group: self.group(), metadata: self.chance(2) },
            18 if self.chance(3) => Step::DeleteQueue,
            18 => Step::Restart { checkpoints: false },
            19 if self.chance(3) => Step::Retry(self.target(), self.scope()),
            19 => Step::Unblock {
                target: self.target(),
                action: self.pick(&[UnblockAction::Retry, UnblockAction::DeadLetter]),
                names_offset: self.chance(2),
            },
            20 => Step::Replay { pick: number, is_group_only: self.chance(2) },
            21 => Step::PurgeLetter(number),
            22 if self.chance(8) => Step::ResumeExpiry,
            22 if self.chance(2) => Step::Reclaim,
            22 => Step::Retention,
            23 => Step::Cleanup,
            24 if self.chance(3) => {
                Step::AckCancelled(self.target(), self.pick(&self.statuses.clone()))
            }
            24 => Step::Cancel(self.target(), number),
            25 => Step::Purge(self.partition(), self.pick(&[0, 0, 10])),
            26 if self.chance(3) => self.cap(),
            26 => Step::Forward(self.target(), number, self.writes()),
            27 if self.chance(2) => Step::Erase(self.partition()),
            27 => Step::Import(self.target(), number),
            29 => {
                let members = (0..self.pick(&[2, 3, 5])).map(|_| self.member()).collect();
                Step::Share(self.target(), !self.chance(4), members)
            }
            30 => self.timer(),
            31 => Step::Transfer,
            32 => Step::Quota(self.quota()),
            33 => Step::Race(
                (self.weights[32] > 0 && self.chance(2)).then(|| self.quota()),
                self.pushes(3),
            ),
            _ if self.chance(6) => Step::Restore,
            _ if self.chance(2) => Step::Restart { checkpoints: self.chance(2) },
            _ => Step::LeaderChange,
        }
    }
}
