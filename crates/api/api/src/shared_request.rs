//! Orders the transactions of one request that move the same cursor.
//!
//! An ack also completes the messages before it, so a transaction must not overtake one for an
//! earlier message. Only the leader knows the offsets. It rolls back a transaction that comes too
//! early and names the one that it has to wait for, and the request then submits it again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use queen_record::hash::tx_hash;
use queen_record::ids::{Offset, PartitionId, TxHash};

use crate::{RefusalKind, Rollback};

/// The members that name each message or position.
type Owners<K> = BTreeMap<K, Vec<usize>>;

#[derive(Clone, Debug, Default)]
struct Cursors {
    acks: BTreeMap<PartitionId, BTreeMap<String, Owners<TxHash>>>,
    /// By queue, partition and group.
    positions: BTreeMap<[String; 3], Owners<Offset>>,
    /// Pairs of a member and the last earlier one that names the same ID on the same cursor.
    namesakes: BTreeSet<(usize, usize)>,
}

/// The transactions of one request, numbered from 0. Describe them all, and then submit the
/// members of each [`SharedRequest::next_turn`] until there are none.
#[derive(Debug)]
pub struct SharedRequest {
    cursors: Arc<Cursors>,
    /// The last attempt of each member.
    attempts: Vec<RequestMember>,
    committed: BTreeSet<usize>,
    count: usize,
    turns: usize,
}

/// One attempt of a transaction of a [`SharedRequest`].
#[derive(Clone, Debug)]
pub struct RequestMember {
    index: usize,
    cursors: Arc<Cursors>,
    /// The members that had their outcome when the attempt began, and whether they had committed.
    ended: Arc<BTreeMap<usize, bool>>,
    waits_for: Arc<OnceLock<usize>>,
}

impl SharedRequest {
    /// A request with so many transactions.
    pub fn new(count: usize) -> Self {
        Self {
            cursors: Arc::default(),
            attempts: Vec::new(),
            committed: BTreeSet::new(),
            count,
            turns: 0,
        }
    }

    /// Notes an ack of a member, also if that member is invalid. Members must ascend.
    pub fn add_ack(&mut self, member: usize, (id, group): (PartitionId, String), message: &str) {
        let Cursors { acks, namesakes, .. } = Arc::make_mut(&mut self.cursors);
        let messages = acks.entry(id).or_default().entry(group).or_default();
        let owners = messages.entry(tx_hash(message)).or_default();
        if owners.last() != Some(&member) {
            namesakes.extend(owners.last().map(|earlier| (member, *earlier)));
            owners.push(member);
        }
    }

    /// Notes a position of a member. The cursor is named by queue, partition and group.
    pub fn add_position(&mut self, member: usize, cursor: [String; 3], offset: Offset) {
        let offsets = Arc::make_mut(&mut self.cursors).positions.entry(cursor).or_default();
        offsets.entry(offset).or_default().push(member);
    }

    /// Notes that a member of the last turn has committed.
    pub fn set_committed(&mut self, member: usize) {
        self.committed.insert(member);
    }

    /// The members to submit now, in this order. Call it when those of the last turn have their
    /// responses. A member's last response is its outcome.
    pub fn next_turn(&mut self) -> Vec<RequestMember> {
        self.turns += 1;
        let has_ended = |it: &&RequestMember| it.waits_for.get().is_none();
        let outcome = |it: &RequestMember| (it.index, self.committed.contains(&it.index));
        let ended: BTreeMap<_, _> = self.attempts.iter().filter(has_ended).map(outcome).collect();
        let due = if self.turns == 1 {
            self.forget_unshared();
            (0..self.count).collect()
        } else {
            self.released_by(&ended)
        };
        let ended = Arc::new(ended);
        let attempt = |index: usize| RequestMember {
            index,
            cursors: self.cursors.clone(),
            ended: ended.clone(),
            waits_for: Arc::default(),
        };
        let due: Vec<_> = due.into_iter().map(attempt).collect();
        for attempt in &due {
            match self.attempts.get_mut(attempt.index) {
                Some(last) => last.clone_from(attempt),
                None => self.attempts.push(attempt.clone()),
            }
        }
        due
    }

    /// The members whose wait is over. Members that wait for each other are never among them.
    fn released_by(&self, ended: &BTreeMap<usize, bool>) -> Vec<usize> {
        let waiting_for = |is_awaited: &dyn Fn(&usize) -> bool| {
            let all = self.attempts.iter().filter(|it| it.waits_for.get().is_some_and(is_awaited));
            all.map(|it| it.index).collect::<Vec<_>>()
        };
        let mut due = waiting_for(&|other| ended.contains_key(other));
        // Whole chains follow in order, so that they can share an entry. That is tried only once,
        // because members that read the log overtake each other again.
        let mut next = 0;
        while self.turns == 2
            && let Some(&member) = due.get(next)
        {
            due.extend(waiting_for(&|other| *other == member));
            next += 1;
        }
        due
    }

    /// Most requests have one member for each cursor, which the leader then need not examine.
    fn forget_unshared(&mut self) {
        let Cursors { acks, positions, .. } = Arc::make_mut(&mut self.cursors);
        if positions.is_empty() {
            acks.retain(|_, groups| groups.values().any(is_shared));
        }
    }
}

fn is_shared<K>(owners: &Owners<K>) -> bool {
    let mut members = owners.values().flatten();
    members.next().is_some_and(|first| members.any(|other| other != first))
}

impl RequestMember {
    /// Its place in the request.
    pub fn index(&self) -> usize {
        self.index
    }

    /// Whether several members of its request may move one cursor.
    pub fn shares_cursors(&self) -> bool {
        !(self.cursors.acks.is_empty() && self.cursors.positions.is_empty())
    }

    /// The members that acknowledge each message of a cursor, and those that set each position.
    /// `names` are its queue, partition and group.
    pub fn others(
        &self,
        id: Option<PartitionId>,
        names @ [_, _, group]: [&str; 3],
    ) -> (Option<&Owners<TxHash>>, Option<&Owners<Offset>>) {
        let Cursors { acks, positions, .. } = &*self.cursors;
        let positions = Some(positions).filter(|all| !all.is_empty());
        (
            id.and_then(|id| acks.get(&id)?.get(group)),
            positions.and_then(|all| all.get(&names.map(str::to_owned))),
        )
    }

    /// Decides whether it may commit now. `earlier` has the members of each unsettled message
    /// before its own, ascending, and whether it would complete that message.
    ///
    /// # Errors
    /// It would complete the message of a member that has failed, or must wait for one that has
    /// not ended.
    pub fn check_turn(&self, earlier: &[(&Vec<usize>, bool)]) -> Result<(), Rollback> {
        let rollback = |other: usize| Rollback {
            reason: RefusalKind::RejectedAck,
            error: format!(
                "transaction rolled back: transactions[{other}] of this request is for an earlier \
                 message of the same partition, and has not completed it"
            ),
        };
        let mut awaited = None;
        // An ID means its first unsettled message, so members that name the same one take turns.
        let own = (self.index, 0)..(self.index, usize::MAX);
        for (_, other) in self.cursors.namesakes.range(own) {
            match self.ended.get(other) {
                None => awaited = Some(*other),
                Some(false) => return Err(rollback(*other)),
                Some(true) => {}
            }
        }
        for (members, completes) in earlier.iter().filter(|it| !it.0.contains(&self.index)) {
            match (members.iter().find(|it| !self.ended.contains_key(it)), members.first()) {
                (Some(other), _) => awaited = Some(*other),
                (None, Some(failed)) if *completes => return Err(rollback(*failed)),
                (None, _) => {}
            }
        }
        awaited.map_or(Ok(()), |other| Err(rollback(*self.waits_for.get_or_init(|| other))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Member `n` has the message at offset `n`. Returns the turns that it takes until all have
    /// committed, if each turn's members reach the leader in the order that `arrive` leaves.
    fn turns(count: usize, arrive: impl Fn(usize, &mut [RequestMember])) -> (usize, usize) {
        let owners: Vec<_> = (0..count).map(|member| vec![member]).collect();
        let (mut request, mut cursor, mut attempts) = (SharedRequest::new(count), 0, 0);
        for turn in 0.. {
            let mut due = request.next_turn();
            if due.is_empty() {
                assert_eq!(cursor, count);
                return (turn, attempts);
            }
            arrive(turn, &mut due);
            for member in due {
                let earlier: Vec<_> =
                    owners[cursor..member.index].iter().map(|it| (it, true)).collect();
                attempts += 1;
                if member.check_turn(&earlier).is_ok() {
                    assert_eq!(member.index, cursor);
                    cursor += 1;
                }
            }
        }
        unreachable!()
    }

    #[test]
    fn members_in_order_take_one_turn_and_reversed_ones_two() {
        assert_eq!(turns(256, |_, _| {}), (1, 256));
        let reversed_once = |turn, due: &mut [RequestMember]| {
            if turn == 0 {
                due.reverse();
            }
        };
        assert_eq!(turns(256, reversed_once), (2, 511));
    }

    #[test]
    fn members_that_keep_overtaking_each_other_are_tried_three_times_at_most() {
        let (_, attempts) = turns(256, |_, due| due.reverse());
        assert!(attempts <= 3 * 256, "{attempts}");
    }
}
