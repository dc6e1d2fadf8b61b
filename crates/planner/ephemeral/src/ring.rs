//! One partition: its messages, and how far each group has come.
//!
//! A group that has taken nothing here has no cursor: all that is there is ahead of it.
//!
//! - R1: a message is here until it is dropped or as many groups have passed it as there are.
//! - R2: what a cursor holds is here, and below its `next`; nothing that it has not reached goes but from the head.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use queen_record::ids::Micros;

use crate::MessageId;
use crate::leases::LeaseKey;
use crate::numbered::Numbered;

/// Bytes that a message takes beside its payload: its place here, twice at worst, and two allocations of the payload.
pub(crate) const MESSAGE_BYTES: u64 = 2 * size_of::<(u64, Option<Message>)>() as u64 + 64;
/// The same of a message that a group holds: its place in the cursor and in the lease.
const HELD_BYTES: u64 =
    2 * (size_of::<(u64, Option<Held>)>() + size_of::<(u64, Option<()>)>()) as u64;
/// A cursor with an own allocation in its places, and its lease.
const CURSOR_BYTES: u64 = 2 * size_of::<Cursor>() as u64 + 256;
/// A ring without messages, in all the tables that know it.
pub(crate) const RING_BYTES: u64 = 2 * size_of::<Ring>() as u64 + 256;

#[derive(Debug)]
struct Message {
    payload: Bytes,
    at: Micros,
    /// Groups that are done with it.
    passed: u32,
}

/// A message that is handed out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivered {
    /// The life of the engine.
    pub epoch: u64,
    /// Partition name.
    pub partition: Arc<str>,
    /// The message's number.
    pub number: u64,
    /// How often the group was given it, this time included.
    pub attempts: u32,
    /// As it was pushed.
    pub payload: Bytes,
}

impl Delivered {
    /// What it is settled by.
    pub fn id(&self) -> MessageId<'_> {
        MessageId { epoch: self.epoch, partition: &self.partition, number: self.number }
    }
}

/// A message that was delivered and is not settled.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Held {
    pub(crate) attempts: u32,
    /// None: it is to be delivered again.
    pub(crate) lease: Option<LeaseKey>,
}

/// A group's way through the ring.
#[derive(Debug, Default)]
struct Cursor {
    /// Messages from here on were never delivered.
    next: u64,
    /// Of all messages that were ever added, those below `next` or gone before the group came.
    seen: u64,
    held: Numbered<Held>,
    /// Of those held, what is to be delivered again.
    back: BTreeSet<u64>,
}

/// What one pop may still take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Appetite {
    pub(crate) messages: usize,
    /// One message may be more than this.
    pub(crate) bytes: usize,
}

impl Appetite {
    fn takes(&mut self, payload: &Bytes) -> bool {
        if self.is_over() {
            return false;
        }
        self.messages -= 1;
        self.bytes = self.bytes.saturating_sub(payload.len());
        true
    }

    pub(crate) fn is_over(&self) -> bool {
        self.messages == 0 || self.bytes == 0
    }
}

/// What a ring is for the sums of its queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) length: u64,
    /// Of payloads.
    pub(crate) bytes: u64,
    /// Of everything, names aside.
    pub(crate) cost: u64,
    /// When the first message came.
    pub(crate) oldest: Option<Micros>,
}

/// The messages of a partition.
#[derive(Debug, Default)]
pub(crate) struct Ring {
    messages: Numbered<Message>,
    bytes: u64,
    /// Messages ever added.
    added: u64,
    cursors: BTreeMap<u32, Cursor>,
    held: u64,
}

impl Ring {
    pub(crate) fn extent(&self) -> Extent {
        let (length, cursors) = (self.messages.len() as u64, self.cursors.len() as u64);
        let around = length * MESSAGE_BYTES + self.held * HELD_BYTES + cursors * CURSOR_BYTES;
        let oldest = self.messages.first().map(|(_, message)| message.at);
        Extent { length, bytes: self.bytes, cost: RING_BYTES + around + self.bytes, oldest }
    }

    pub(crate) fn add(&mut self, number: u64, payload: Bytes, at: Micros) {
        self.bytes += payload.len() as u64;
        self.added += 1;
        self.messages.push(number, Message { payload, at, passed: 0 });
    }

    /// Drops the oldest message, and tells which groups had reached it, with the lease if they held it by one.
    pub(crate) fn drop_oldest(&mut self, mut reached: impl FnMut(u32, Option<(LeaseKey, u64)>)) {
        let Some((number, message)) = self.messages.take_first() else { return };
        self.bytes -= message.payload.len() as u64;
        for (group, cursor) in &mut self.cursors {
            if number >= cursor.next {
                cursor.next = number + 1;
                cursor.seen += 1;
                continue;
            }
            let held = cursor.held.take(number);
            self.held -= u64::from(held.is_some());
            cursor.back.remove(&number);
            reached(*group, held.and_then(|held| held.lease).map(|lease| (lease, number)));
        }
    }

    /// Takes what a group can have: first what comes back, then what it has not seen. With a lease it holds them; without
    /// one they are to be passed by the caller.
    pub(crate) fn take(
        &mut self,
        group: u32,
        appetite: &mut Appetite,
        lease: Option<LeaseKey>,
    ) -> Vec<(u64, u32, Bytes)> {
        let Self { messages, added, cursors, held: held_count, .. } = self;
        let gone = *added - messages.len() as u64;
        let cursor =
            cursors.entry(group).or_insert_with(|| Cursor { seen: gone, ..Cursor::default() });
        let mut taken = Vec::new();
        while let Some(number) = cursor.back.first().copied() {
            let Some(message) = messages.get(number) else { unreachable!("R2: {number} is held") };
            if !appetite.takes(&message.payload) {
                return taken;
            }
            cursor.back.remove(&number);
            let attempts = match cursor.held.get_mut(number) {
                Some(held) => {
                    *held = Held { attempts: held.attempts + 1, lease };
                    held.attempts
                }
                None => unreachable!("R2: {number} comes back and is not held"),
            };
            if lease.is_none() {
                cursor.held.take(number);
                *held_count -= 1;
            }
            taken.push((number, attempts, message.payload.clone()));
        }
        for (number, message) in messages.from(cursor.next) {
            if !appetite.takes(&message.payload) {
                break;
            }
            cursor.next = number + 1;
            cursor.seen += 1;
            if lease.is_some() {
                cursor.held.push(number, Held { attempts: 1, lease });
                *held_count += 1;
            }
            taken.push((number, 1, message.payload.clone()));
        }
        taken
    }

    /// What a group holds of a message by a lease.
    pub(crate) fn leased(&self, group: u32, number: u64) -> Option<(Held, LeaseKey)> {
        let held = *self.cursors.get(&group)?.held.get(number)?;
        held.lease.map(|lease| (held, lease))
    }

    /// A group holds a message no more, and has not passed it yet.
    pub(crate) fn let_go(&mut self, group: u32, number: u64) {
        let Some(cursor) = self.cursors.get_mut(&group) else { return };
        self.held -= u64::from(cursor.held.take(number).is_some());
    }

    /// A message is to be delivered to a group again.
    pub(crate) fn give_back(&mut self, group: u32, number: u64) {
        let Some(cursor) = self.cursors.get_mut(&group) else { return };
        if let Some(held) = cursor.held.get_mut(number) {
            held.lease = None;
            cursor.back.insert(number);
        }
    }

    /// Like [`Ring::give_back`], for a delivery that did not happen.
    pub(crate) fn revoke(&mut self, group: u32, number: u64) {
        let held = self.cursors.get_mut(&group).and_then(|cursor| cursor.held.get_mut(number));
        if let Some(held) = held {
            held.attempts = held.attempts.saturating_sub(1);
        }
        self.give_back(group, number);
    }

    /// One of so many groups is done with a message.
    pub(crate) fn pass(&mut self, number: u64, groups: usize) {
        let Some(message) = self.messages.get_mut(number) else { return };
        message.passed += 1;
        if message.passed as usize >= groups
            && let Some(message) = self.messages.take(number)
        {
            self.bytes -= message.payload.len() as u64;
        }
    }

    /// Messages that a group could be given now.
    pub(crate) fn left(&self, group: u32) -> u64 {
        match self.cursors.get(&group) {
            Some(cursor) => self.added - cursor.seen + cursor.back.len() as u64,
            None => self.messages.len() as u64,
        }
    }

    /// How many messages each group is done with, of those that have taken some.
    pub(crate) fn done(&self) -> impl Iterator<Item = (u32, u64)> {
        let length = self.messages.len() as u64;
        self.cursors.keys().map(move |group| (*group, length - self.pending(*group)))
    }

    /// Messages that a group is not done with.
    pub(crate) fn pending(&self, group: u32) -> u64 {
        match self.cursors.get(&group) {
            Some(cursor) => self.added - cursor.seen + cursor.held.len() as u64,
            None => self.messages.len() as u64,
        }
    }
}
