//! Bounds the work on ready lists that one plan does, so that other requests are served meanwhile.

/// The work of each size of task in one plan, in visited partitions. It takes about a millisecond.
const PLAN_WORK: usize = 1 << 15;
/// The cost of moving a ready partition to its key.
const SORT_COST: usize = 24;

/// Small tasks have their own budget. Otherwise a pop with one new partition would wait until
/// another group has sorted its whole backlog.
#[derive(Clone, Copy)]
pub(super) struct Task {
    is_small: bool,
    /// Of one partition.
    cost: usize,
}

impl Task {
    fn new(partitions: usize, cost: usize) -> Self {
        Self { is_small: partitions.saturating_mul(cost) <= PLAN_WORK, cost }
    }
}

/// What the current plan has done.
#[derive(Default)]
pub(crate) struct Pace {
    small: usize,
    large: usize,
    has_decoded: bool,
    /// The partitions of limited groups that a plan handles, if a test has lowered that.
    fill_step: Option<usize>,
}

impl Pace {
    pub(super) fn begin_plan(&mut self) {
        *self = Self { fill_step: self.fill_step, ..Self::default() };
    }

    pub(super) fn set_fill_step(&mut self, partitions: Option<usize>) {
        self.fill_step = partitions;
    }

    /// A visit of every partition of a queue, for one group.
    pub(super) fn walk(&self, partitions: u64, is_limited: bool) -> Task {
        let cost = self.test_cost().filter(|_| is_limited).unwrap_or(1);
        Task::new(usize::try_from(partitions).unwrap_or(usize::MAX), cost)
    }

    fn test_cost(&self) -> Option<usize> {
        self.fill_step.map(|step| PLAN_WORK / step.max(1))
    }

    /// Moving so many partitions to their keys.
    pub(super) fn sort(&self, partitions: usize) -> Task {
        Task::new(partitions, self.test_cost().unwrap_or(SORT_COST))
    }

    /// Returns whether this plan may handle one more partition.
    pub(super) fn spend(&mut self, task: Task) -> bool {
        let worked = if task.is_small { &mut self.small } else { &mut self.large };
        *worked += task.cost;
        *worked <= PLAN_WORK
    }

    /// Returns whether this plan may decode limits with many named keys. It does so once.
    pub(super) fn spend_on_decoding(&mut self) -> bool {
        self.large += PLAN_WORK;
        !std::mem::replace(&mut self.has_decoded, true)
    }
}
