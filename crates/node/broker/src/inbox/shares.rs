//! Start-time fair queueing: of the members with waiting requests, the one that has received the least service goes next.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::hash::Hash;

use hashbrown::HashMap;

/// Members that share one resource. Each holds its requests in a `V`.
pub(super) struct Shares<K, V> {
    members: HashMap<K, Member<V>, foldhash::fast::RandomState>,
    /// The members with waiting requests, by their service and then by arrival.
    ready: BinaryHeap<Reverse<(u64, u64, K)>>,
    turns: u64,
    /// The service of the member that went last. A member that was idle starts here, so it cannot save up.
    virtual_time: u64,
    /// The largest `recent_ns` of any member.
    heaviest_ns: u64,
}

#[derive(Default)]
pub(super) struct Member<V> {
    pub(super) inner: V,
    pub(super) waiting: usize,
    /// The cost of its arrivals, halved by each [`Shares::decay`].
    pub(super) recent_ns: u64,
    service: u64,
    has_arrivals: bool,
}

impl<K: Ord, V> Default for Shares<K, V> {
    fn default() -> Self {
        let (members, ready) = (HashMap::default(), BinaryHeap::new());
        Self { members, ready, turns: 0, virtual_time: 0, heaviest_ns: 0 }
    }
}

impl<K: Copy + Ord + Hash, V: Default> Shares<K, V> {
    /// Counts a request, which the caller puts into the member. Also returns the new `heaviest_ns`.
    pub(super) fn arrive(&mut self, key: K, cost_ns: u64) -> (&mut Member<V>, u64) {
        let member = self.members.entry(key).or_default();
        if member.waiting == 0 {
            member.service = member.service.max(self.virtual_time);
            self.turns += 1;
            self.ready.push(Reverse((member.service, self.turns, key)));
        }
        member.waiting += 1;
        member.recent_ns += cost_ns;
        member.has_arrivals = true;
        self.heaviest_ns = self.heaviest_ns.max(member.recent_ns);
        (member, self.heaviest_ns)
    }

    /// Lets `take` remove one request, with its cost, from the member whose turn it is. If it declines, nothing changes.
    pub(super) fn serve<T>(
        &mut self,
        take: impl FnOnce(&mut V) -> Option<(T, u64)>,
    ) -> Option<(T, u64)> {
        let Reverse((.., key)) = *self.ready.peek()?;
        let member = self.members.get_mut(&key)?;
        let (request, cost_ns) = take(&mut member.inner)?;
        self.ready.pop();
        self.virtual_time = member.service;
        member.service += cost_ns;
        member.waiting -= 1;
        if member.waiting > 0 {
            self.turns += 1;
            self.ready.push(Reverse((member.service, self.turns, key)));
        }
        Some((request, cost_ns))
    }

    pub(super) fn get(&self, key: K) -> Option<&Member<V>> {
        self.members.get(&key)
    }

    /// Whether a member has less than an equal share of `total` waiting requests.
    pub(super) fn is_below_share(&self, key: K, total: usize) -> bool {
        let waiting = self.get(key).map_or(0, |member| member.waiting);
        waiting < total.div_ceil(self.ready.len() + usize::from(waiting == 0))
    }

    /// Halves the recent costs, and forgets the members that have been idle since the last call.
    pub(super) fn decay(&mut self, mut each: impl FnMut(&mut V)) {
        self.heaviest_ns /= 2;
        self.members.retain(|_, member| {
            member.recent_ns /= 2;
            each(&mut member.inner);
            std::mem::take(&mut member.has_arrivals) || member.waiting > 0
        });
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.members.len()
    }
}
