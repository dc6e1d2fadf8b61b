//! The Raft group in the handshake, so that a member never talks to another group or to a node with another group count.
//!
//! ```text
//! first frame = ["QNGROUP\0" | group u8 | count u8] | MAGIC | ...     the prefix is absent if there is one group
//! ```

use bytes::{Buf, Bytes};

const PREFIX: &[u8] = b"QNGROUP\0";

/// Which of a node's Raft groups a member belongs to. The default is the only group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group {
    number: u8,
    count: u8,
}

impl Default for Group {
    fn default() -> Self {
        Self::new(0, 1)
    }
}

impl Group {
    /// Group `number` of `count`.
    pub fn new(number: u8, count: u8) -> Self {
        Self { number, count }
    }

    /// The number of groups on the node.
    pub fn count(self) -> u8 {
        self.count
    }

    /// Whether the node has no other group.
    fn is_only(self) -> bool {
        self.count <= 1
    }

    /// Appends the prefix of a first frame.
    pub fn put(self, out: &mut Vec<u8>) {
        if !self.is_only() {
            out.extend_from_slice(PREFIX);
            out.extend_from_slice(&[self.number, self.count]);
        }
    }

    /// Removes the prefix from a first frame.
    pub fn take(body: &mut Bytes) -> Self {
        let Some(&[number, count, ..]) = body.strip_prefix(PREFIX) else { return Self::default() };
        body.advance(PREFIX.len() + 2);
        Self { number, count }
    }

    /// Why this member refuses node `from`, which belongs to `theirs`.
    pub fn mismatch(self, from: u64, theirs: Self) -> Option<String> {
        if theirs.count != self.count {
            return Some(format!(
                "node {from} has QUEEN_RAFT_GROUPS={}, but the node that it called has {}: it must be equal on all nodes",
                theirs.count, self.count
            ));
        }
        (theirs.number != self.number).then(|| {
            format!(
                "group {} of node {from} reached the Raft port of group {}: check the addresses",
                theirs.number, self.number
            )
        })
    }

    /// Why this member refuses a standby that belongs to `theirs`. One that names no group is checked by its greeting.
    pub fn link_mismatch(self, theirs: Self) -> Option<String> {
        (!theirs.is_only() && theirs != self).then(|| {
            format!(
                "the standby's group {} of {} reached the Raft port of group {} of {}: use the same QUEEN_RAFT_GROUPS \
                 on both clusters, and list the addresses of group 0 in QUEEN_LINK_SOURCE",
                theirs.number, theirs.count, self.number, self.count
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_group_of_the_same_count_matches() {
        let groups = [Group::default(), Group::new(0, 2), Group::new(1, 2), Group::new(1, 3)];
        for sent in groups {
            let mut frame = Vec::new();
            sent.put(&mut frame);
            assert_eq!(frame.is_empty(), sent.is_only());
            frame.extend_from_slice(b"rest");
            let mut body = Bytes::from(frame);
            assert_eq!((Group::take(&mut body), &*body), (sent, &b"rest"[..]));
            for own in groups {
                assert_eq!(own.mismatch(1, sent).is_none(), own == sent);
            }
        }
    }
}
