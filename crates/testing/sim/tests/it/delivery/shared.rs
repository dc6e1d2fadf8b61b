//! Transactions that share a request and acknowledge messages of one partition.

use std::collections::{BTreeMap, BTreeSet};

use queen_broker::api::{AckStatus, GroupAck, PositionSet, SharedRequest};
use queen_broker::cycle::{Command, PreparedTransaction, TransactionOutcome};
use queen_record::ids::Uuid;
use tokio::sync::oneshot::channel;

use super::check;
use super::model::{GROUPS, Key};
use super::script::{Fate, Member};
use super::world::{World, choose};

impl World {
    /// The members must have the effect that they would have one by one, in offset order.
    pub(super) fn share(
        &mut self,
        key: Key,
        presents_lease: bool,
        members: &[Member],
    ) -> Result<(), String> {
        if self.usable(key).is_none() || !self.model.reader(key).has_cursor {
            return Ok(());
        }
        let (open, messages) =
            (self.model.acknowledgeable(key), &self.model.partitions[key.1].messages);
        let is_unique =
            |at: &usize| messages.iter().filter(|it| it.id == messages[*at].id).count() == 1;
        let (open, mut taken): (Vec<_>, _) =
            (open.into_iter().filter(is_unique).collect(), BTreeSet::new());
        let chosen = members.iter().filter_map(|it| Some((choose(&open, it.item.pick)?, *it)));
        let members: Vec<_> = chosen.filter(|(offset, _)| taken.insert(*offset)).collect();
        // A poll would be served between two turns.
        self.abandon(|_| true)?;
        let lease =
            self.model.progress(key).lease.as_ref().map(|it| it.id).filter(|_| presents_lease);
        let (mut left_open, had_lease) = (Vec::new(), self.model.progress(key).lease.is_some());
        for (offset, (Member { item, fate }, has_committed)) in self.submit(key, lease, &members)? {
            let has_ended = had_lease && self.model.progress(key).lease.is_none();
            if has_committed {
                let verdicts = [(offset, item)].into();
                check!(
                    fate == Fate::Valid && self.model.acknowledge(key, &verdicts, lease.is_some()),
                    "{key:?}: the transaction for {offset} has committed"
                );
            } else {
                let is_behind = !left_open.is_empty()
                    && (item.status != AckStatus::Retry || self.model.holds());
                check!(
                    fate != Fate::Valid || is_behind || has_ended,
                    "{key:?}: the transaction for {offset} was rolled back"
                );
            }
            check!(
                left_open.iter().all(|at| self.model.is_open(key, *at)),
                "{key:?}: the transaction for {offset} has completed one of {left_open:?}"
            );
            left_open.extend(self.model.is_open(key, offset).then_some(offset));
        }
        Ok(())
    }

    /// Returns whether the member for each offset has committed.
    fn submit(
        &mut self,
        key: Key,
        lease: Option<Uuid>,
        members: &[(usize, Member)],
    ) -> Result<BTreeMap<usize, (Member, bool)>, String> {
        let (group, mut request) = (GROUPS[key.0].name, SharedRequest::new(members.len()));
        for (index, (offset, _)) in members.iter().enumerate() {
            let cursor = (self.id_of(key.1).unwrap(), group.to_owned());
            request.add_ack(index, cursor, &self.model.partitions[key.1].messages[*offset].id);
        }
        let mut outcomes: BTreeMap<_, _> = members.iter().map(|it| (it.0, (it.1, false))).collect();
        while let turn = request.next_turn()
            && !turn.is_empty()
        {
            let mut replies = Vec::new();
            for member in turn.into_iter().filter(|it| members[it.index()].1.fate != Fate::Invalid)
            {
                let index = member.index();
                let (offset, Member { item, fate }) = members[index];
                let mut transaction = PreparedTransaction::new(self.tenant, Vec::new());
                let ack = GroupAck::new(group.into(), self.ack_of((key.1, offset), lease, item));
                (transaction.acks, transaction.member) = (vec![ack], Some(member));
                transaction.positions.extend((fate == Fate::Refused).then(missing_position));
                let (reply, pending) = channel();
                self.node.send(Command::Transaction(Box::new(transaction), reply));
                replies.push((index, offset, pending));
            }
            self.node.settle()?;
            for (index, offset, mut pending) in replies {
                let outcome = pending.try_recv().unwrap().map_err(|error| error.to_string())?;
                if matches!(outcome, TransactionOutcome::Committed { .. }) {
                    request.set_committed(index);
                    outcomes.get_mut(&offset).unwrap().1 = true;
                }
            }
        }
        Ok(outcomes)
    }
}

fn missing_position() -> PositionSet {
    let [queue, partition, group] = ["missing"; 3].map(str::to_owned);
    PositionSet { queue, partition, group, offset: None, note: None, subscribe: None }
}
