//! Random scripts. They have few names and IDs, so that those often coincide.

use queen_model::Priority;
use queen_sim_node::rng::Rng;

const STEPS: usize = 70;
/// The first makes dead letters, and the second drops failures.
pub(super) const QUEUES: [&str; 2] = ["letters", "drops"];

/// The queue, customer key and ID of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub(super) queue: &'static str,
    pub(super) key: &'static str,
    pub(super) id: &'static str,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Spec {
    pub(super) name: Name,
    /// `None` for a job in an ordered partition.
    pub(super) priority: Option<Priority>,
    pub(super) has_failure_job: bool,
    pub(super) expires: bool,
}

impl Spec {
    pub(super) fn plain(name: Name) -> Self {
        Self { name, priority: Some(Priority::Normal), has_failure_job: false, expires: false }
    }
}

#[derive(Clone, Debug)]
pub(super) enum Write {
    /// A producer's call on a batch.
    Fill { batch: Name, parts: Vec<Spec>, seals: bool },
    /// Completes a running job. If that is a part, it adds these.
    Commit(u64, Vec<Spec>),
    /// A job outside any batch.
    Enqueue(Spec),
    /// The same, with a time that lies this even number of seconds in the past.
    EnqueueLate(Spec, i64),
}

/// A number chooses among the jobs, partitions or batches that suit the step.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// All are planned before any is committed.
    Send(Vec<Write>),
    Pop(&'static str),
    Complete(u64),
    Fail(u64),
    GiveUp(u64),
    Cancel(u64),
    CancelBatch(u64),
    /// What the erasure of its customer does to a batch.
    RemoveBatch(u64),
    Purge(u64),
    Erase(u64),
    SeekToEnd(u64),
    SeekToStart(u64),
    Retain,
    DeleteGroup(&'static str),
    DeleteQueue(&'static str),
    /// An even number of seconds. The model's limits are odd, so no step is close to one.
    Wait(i64),
    ChangeLeader,
    Restart {
        checkpoints: bool,
    },
}

fn one_of<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    *rng.pick(values).unwrap()
}

fn queue(rng: &mut Rng) -> &'static str {
    one_of(rng, &[QUEUES[0], QUEUES[0], QUEUES[1]])
}

fn name(rng: &mut Rng, ids: &[&'static str]) -> Name {
    Name { queue: queue(rng), key: one_of(rng, &["acme", "acme", "globex"]), id: one_of(rng, ids) }
}

fn spec(rng: &mut Rng) -> Spec {
    let priority = one_of(rng, &Priority::ALL);
    Spec {
        name: name(rng, &["1", "2", "3"]),
        priority: (rng.below(3) > 0).then_some(priority),
        has_failure_job: rng.below(2) == 0,
        expires: rng.below(4) == 0,
    }
}

fn write(rng: &mut Rng) -> Write {
    let mut parts: Vec<_> = (0..rng.below(3)).map(|_| spec(rng)).collect();
    // Of two such parts in one request, either may be the duplicate.
    parts.dedup_by(|one, other| one.name == other.name && one.priority != other.priority);
    match rng.below(8) {
        0..=3 => {
            Write::Fill { batch: name(rng, &["1", "1", "2"]), parts, seals: rng.below(2) == 0 }
        }
        4..=6 => Write::Commit(rng.draw(), parts),
        _ if rng.below(2) == 0 => Write::Enqueue(spec(rng)),
        _ => Write::EnqueueLate(spec(rng), one_of(rng, &[2, 10, 3600])),
    }
}

fn rare_step(rng: &mut Rng) -> Step {
    match rng.below(14) {
        0 | 1 => Step::Cancel(rng.draw()),
        2 => Step::CancelBatch(rng.draw()),
        3 => Step::RemoveBatch(rng.draw()),
        4 => Step::Purge(rng.draw()),
        5 => Step::Erase(rng.draw()),
        6 => Step::SeekToEnd(rng.draw()),
        7 => Step::SeekToStart(rng.draw()),
        8 => Step::Retain,
        9 => Step::DeleteGroup(queue(rng)),
        10 => Step::DeleteQueue(queue(rng)),
        11 => Step::ChangeLeader,
        _ => Step::Restart { checkpoints: rng.below(2) == 0 },
    }
}

pub(super) fn generate(seed: u64) -> Vec<Step> {
    let mut rng = Rng::new(seed);
    let step = |_| match rng.below(28) {
        0..=4 => Step::Send((0..=rng.below(3)).map(|_| write(&mut rng)).collect()),
        5..=14 => Step::Pop(queue(&mut rng)),
        15 | 16 => Step::Complete(rng.draw()),
        17..=19 => Step::Fail(rng.draw()),
        20 => Step::GiveUp(rng.draw()),
        21..=23 => Step::Wait(one_of(&mut rng, &[2, 2, 10, 10, 30])),
        _ => rare_step(&mut rng),
    };
    (0..STEPS).map(step).collect()
}
