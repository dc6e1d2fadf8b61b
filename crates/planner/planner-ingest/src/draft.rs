//! The entry being planned: its effects, where each is routed, and the numbers it hands out.

use queen_model::{Append, AppendPayload, CommandSpan, Effect, Entry, Outcome};
use queen_record::compress::COMPRESS_MIN;
use queen_record::ids::{Micros, PartitionId, QueueId, Uuid};

/// Time and randomness of one entry, chosen by the leader.
pub struct Stamp<'a> {
    /// Strictly above every earlier entry's time and every append's.
    pub now: Micros,
    /// Unpredictable bits: ids of leases are made of them.
    pub entropy: &'a mut dyn FnMut() -> u64,
}

/// Which log an effect belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// The log of a partition.
    Partition(QueueId, PartitionId),
    /// The log of a queue as a whole.
    Queue(QueueId),
    /// No queue's log.
    System,
    /// Any log that the entry touches; no queue's when it touches none.
    Anywhere,
}

/// An entry under construction.
pub struct Draft<'a> {
    stamp: Stamp<'a>,
    pid_base: PartitionId,
    next_pid: PartitionId,
    kv_version_base: u64,
    next_key_version: u64,
    effects: Vec<Effect>,
    routes: Vec<Route>,
    bytes: usize,
    minted: u16,
    outcomes: Vec<(Uuid, Outcome)>,
    has_partial_push: bool,
}

impl<'a> Draft<'a> {
    /// An empty draft that numbers partitions from `pid_base`.
    pub fn new(stamp: Stamp<'a>, pid_base: PartitionId, kv_version_base: u64) -> Self {
        Self {
            stamp,
            pid_base,
            next_pid: pid_base,
            kv_version_base,
            next_key_version: kv_version_base,
            effects: Vec::new(),
            routes: Vec::new(),
            bytes: 0,
            minted: 0,
            outcomes: Vec::new(),
            has_partial_push: false,
        }
    }

    /// The entry's time.
    pub fn now(&self) -> Micros {
        self.stamp.now
    }

    /// Adds an effect; `bytes` is about what it takes in the log.
    pub fn add(&mut self, effect: Effect, route: Route, bytes: usize) {
        self.effects.push(effect);
        self.routes.push(route);
        self.bytes += bytes;
    }

    /// Makes room for so many more effects.
    pub fn reserve(&mut self, effects: usize) {
        self.effects.reserve(effects);
        self.routes.reserve(effects);
    }

    /// The effects so far.
    pub fn effects(&self) -> &[Effect] {
        &self.effects
    }

    /// The messages that it appends, in order.
    pub fn appends(&self) -> impl Iterator<Item = &Append> {
        self.effects.iter().filter_map(|effect| match effect {
            Effect::Append(append) => Some(append),
            _ => None,
        })
    }

    /// A fresh `UUIDv7` with 62 unpredictable bits.
    pub fn mint(&mut self) -> Uuid {
        let millis = u64::try_from(self.stamp.now.0 / 1000).unwrap_or(0);
        self.minted = self.minted.wrapping_add(1);
        Uuid::v7(millis, self.minted, (self.stamp.entropy)())
    }

    /// Random bits.
    pub fn random(&mut self) -> u64 {
        (self.stamp.entropy)()
    }

    /// The number of a partition made here.
    pub fn new_partition(&mut self) -> PartitionId {
        let id = self.next_pid;
        self.next_pid = PartitionId(id.0 + 1);
        id
    }

    /// The version that the next written key gets.
    pub fn next_key_version(&self) -> u64 {
        self.next_key_version
    }

    /// The version of a key written here.
    pub fn new_key_version(&mut self) -> u64 {
        let version = self.next_key_version;
        self.next_key_version += 1;
        version
    }

    /// Writes down what this request came to, for the other nodes.
    pub fn remember(&mut self, request: Uuid, outcome: Outcome) {
        // Beside it: the request's id, and an effect that does nothing, since no command is without one.
        self.bytes += 40 + outcome.body.len();
        self.outcomes.push((request, outcome));
    }

    /// Whether there is nothing to be written.
    pub fn is_empty(&self) -> bool {
        self.effects.is_empty() && self.outcomes.is_empty()
    }

    /// About how many bytes the entry takes in the logs.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Notes that this entry has only some of the parts of a push.
    pub fn note_partial_push(&mut self) {
        self.has_partial_push = true;
    }

    /// Copies the payloads that may share a buffer. The log cache counts an entry's own bytes, so one message must not keep
    /// those of a whole push in memory.
    fn detach_payloads(&mut self) {
        for effect in &mut self.effects {
            if let Effect::Append(append) = effect
                && let AppendPayload::Stored { bytes, .. } = &mut append.payload
                && bytes.len() < COMPRESS_MIN
            {
                *bytes = bytes.to_vec().into();
            }
        }
    }

    /// The entry and the route of each effect.
    pub fn finish(mut self) -> (Entry, Vec<Route>) {
        if self.has_partial_push {
            self.detach_payloads();
        }
        let effect_count = u32::try_from(self.effects.len()).unwrap_or_else(|_| {
            panic!("a cycle of {} effects passed its limits", self.effects.len())
        });
        let mut commands = Vec::with_capacity(1 + self.outcomes.len());
        if effect_count > 0 {
            let (request, first_effect, outcome) = (self.mint(), 0, None);
            commands.push(CommandSpan { request, first_effect, effect_count, outcome });
        }
        for (first_effect, (request, outcome)) in (effect_count..).zip(self.outcomes) {
            let (effect_count, outcome) = (1, Some(outcome));
            commands.push(CommandSpan { request, first_effect, effect_count, outcome });
            self.effects.push(Effect::Noop);
            self.routes.push(Route::Anywhere);
        }
        let entry = Entry {
            now: self.stamp.now,
            pid_base: self.pid_base,
            kv_version_base: self.kv_version_base,
            commands,
            effects: self.effects,
        };
        (entry, self.routes)
    }
}
