//! Steps that share plans, and overtake each other's reads.
//!
//! The model cannot predict their outcome, and takes it from the node. So this checks only that
//! every entry applies, and that each job that is open afterwards is delivered once.

use queen_broker::cycle::{Command, RetryCommand};
use queen_state::{DeliveryStatus as Status, NO_END};

use super::client::{QUEUE, TENANT};
use super::model::{Fate, GROUPS, Job, Key, SECOND};
use super::script::Step;
use super::world::World;
use crate::delivery::node::NO_RESPONSE;
use crate::delivery::script::index;

impl World {
    pub(super) fn storm(
        &mut self,
        holds_commits: bool,
        steps: &[(Step, u8)],
    ) -> Result<(), String> {
        self.node.set_manual();
        self.node.hold_commits(holds_commits);
        for (step, rounds) in steps {
            match step {
                // The model must know the offsets of the jobs, and the groups.
                Step::Erase(_) => Ok(()),
                Step::Pop(pop) if self.model.served[pop.group].is_none() => Ok(()),
                Step::Retention { .. } => self.node.retain(),
                _ => self.carry_out(step),
            }
            .or_else(|why| if why == NO_RESPONSE { Ok(()) } else { Err(why) })?;
            self.acked.clear();
            (0..*rounds).try_for_each(|_| self.node.round())?;
        }
        self.node.hold_commits(false);
        self.node.end_manual()?;
        self.responses.clear();
        self.abandon_polls()?;
        self.model.leases.clear();
        self.model.now += 30 * SECOND;
        self.node.begin_step(self.model.now);
        self.node.settle()?;
        self.model.keys().into_iter().try_for_each(|key| self.adopt(key))
    }

    fn adopt(&mut self, key: Key) -> Result<(), String> {
        let id = self.id_of(key.1).unwrap();
        let command = RetryCommand {
            tenant: TENANT,
            queue: QUEUE.into(),
            group: GROUPS[key.0].into(),
            partitions: vec![id],
            ..RetryCommand::default()
        };
        self.node.ask(|reply| Command::Retry(command.into(), reply))?;
        let job = |status| Job {
            fate: if status == Status::Pending { Fate::Open } else { Fate::Passed },
            deliveries: u32::MAX / 2,
            is_started: true,
            ..Job::default()
        };
        self.model.reader_mut(key).jobs = self.statuses(key).into_iter().map(job).collect();
        self.model.partitions[key.1].letters = self.letters(key.1);
        let start = self.node.state().partition(id).unwrap().log_start();
        let (state, partition) = (self.node.state(), &mut self.model.partitions[key.1]);
        partition.start = index(start.0);
        let gaps = state.removals().gaps_in(id, start..NO_END);
        partition.removed.extend(gaps.flat_map(|gap| index(gap.start.0)..index(gap.end.0)));
        Ok(())
    }
}
