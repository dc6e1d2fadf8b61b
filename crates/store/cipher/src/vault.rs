//! The two doors of payloads: sealing on the way into a frame, opening on the way out of one.

use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, Ordering};

use metrics::Counter;
use parking_lot::RwLock;
use queen_record::ids::{PartitionId, Tenant};
use queen_state::{Queue, State};

use super::{CipherError, EncryptionKey, PayloadCipher};

/// A node's cipher, if it has a key, and what it did with it.
pub struct Vault {
    cipher: Option<PayloadCipher>,
    counters: VaultCounters,
    /// Whether any queue has been encrypted. Until then, a node without a key need not lock the state.
    is_in_use: AtomicBool,
    others_may_have_key: AtomicBool,
    keys_differ: AtomicBool,
}

/// What a vault counts.
pub struct VaultCounters {
    /// Payloads sealed.
    pub sealed: Counter,
    /// Payloads opened.
    pub opened: Counter,
    /// Payloads that could not be sealed or opened.
    pub failed: Counter,
}

impl Vault {
    /// The vault of a node with this key, or with none.
    pub fn new(key: Option<&EncryptionKey>, counters: VaultCounters) -> Self {
        let cipher = key.map(PayloadCipher::new);
        Self {
            cipher,
            counters,
            is_in_use: AtomicBool::new(false),
            others_may_have_key: AtomicBool::new(false),
            keys_differ: AtomicBool::new(false),
        }
    }

    /// Counts the IVs up from `first`, so that a simulation repeats. A real node could then use one twice.
    #[doc(hidden)]
    #[must_use]
    pub fn with_counted_ivs(mut self, first: u64) -> Self {
        if let Some(cipher) = &mut self.cipher {
            cipher.counted_iv = Some(first.into());
        }
        self
    }

    /// The vault of a node without a key that counts nothing.
    pub fn without_key() -> Self {
        let counter = Counter::noop;
        let counters = VaultCounters { sealed: counter(), opened: counter(), failed: counter() };
        Self::new(None, counters)
    }

    /// Whether payloads can be sealed, so that any record may hold an envelope.
    pub fn has_key(&self) -> bool {
        self.cipher.is_some()
    }

    /// Whether two members of the cluster have different keys, so that no envelope may be stored.
    pub fn keys_differ(&self) -> bool {
        self.keys_differ.load(Ordering::Acquire)
    }

    /// Sets [`Vault::keys_differ`].
    pub fn set_keys_differ(&self, differ: bool) {
        self.keys_differ.store(differ, Ordering::Release);
    }

    pub(crate) fn cipher(&self) -> Option<&PayloadCipher> {
        self.cipher.as_ref()
    }

    /// Whether this node has a key, or another member may have one. If not, no queue has ever had
    /// one, because a directory that has had a key does not start without it.
    pub fn has_had_key(&self) -> bool {
        self.has_key() || self.others_may_have_key.load(Ordering::Acquire)
    }

    /// Sets the second half of [`Vault::has_had_key`].
    pub fn set_others_may_have_key(&self, may_have: bool) {
        self.others_may_have_key.store(may_have, Ordering::Release);
    }

    /// Call it when the state has, or gets, its first encrypted queue.
    pub fn set_in_use(&self) {
        self.is_in_use.store(true, Ordering::Release);
    }

    /// Whether any queue has been encrypted.
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::Acquire)
    }

    /// Whether there may be an encrypted queue for which this node can store nothing.
    pub fn cannot_seal(&self) -> bool {
        self.keys_differ() || !self.has_key() && self.is_in_use()
    }

    /// The door in: decides by the options in `state`.
    pub fn sealing<'a>(&'a self, state: &'a RwLock<State>) -> Sealing<'a> {
        let source = (self.has_key() || self.is_in_use()).then_some((self, state));
        Sealing { source, encrypts_new_queues: false }
    }

    /// The same for one queue of a state that is at hand.
    pub fn sealing_of(&self, state: &State, tenant: Tenant, queue: &str) -> QueueSealing<'_> {
        let is_due = match state.queue(tenant, queue) {
            Some(queue) => queue.options.encryption_enabled,
            None => self.has_had_key() && state.was_encrypted(tenant, queue),
        };
        QueueSealing(is_due.then_some(self))
    }

    /// The door out: stored data as its payload.
    ///
    /// # Errors
    /// Nothing may be shown in the payload's place; the caller says which message it is.
    pub fn opened<'d>(
        &self,
        data: &'d [u8],
        encrypted: bool,
    ) -> Result<Cow<'d, [u8]>, CipherError> {
        if !encrypted {
            return Ok(Cow::Borrowed(data));
        }
        let opened = match &self.cipher {
            Some(cipher) => cipher.open(data),
            None => Err(CipherError::NoKey),
        };
        let counter = if opened.is_ok() { &self.counters.opened } else { &self.counters.failed };
        counter.increment(1);
        opened.map(Cow::Owned)
    }
}

/// Decides, queue by queue, whether payloads are sealed. Everything that makes frames asks here.
///
/// An option that changes while a frame is being made counts for the next one: a frame's flag tells what it is.
#[derive(Clone, Copy)]
pub struct Sealing<'a> {
    source: Option<(&'a Vault, &'a RwLock<State>)>,
    encrypts_new_queues: bool,
}

impl Sealing<'static> {
    /// Of a node without a key.
    pub const PLAIN: Self = Self { source: None, encrypts_new_queues: false };
}

impl<'a> Sealing<'a> {
    /// For data that may derive from an encrypted queue. It is then encrypted for a queue that does
    /// not exist yet or [inherits encryption](Queue::inherits_encryption), and the planner turns that
    /// queue's option on.
    #[must_use]
    pub fn derived(self, is_from_encrypted: bool) -> Self {
        Self { encrypts_new_queues: self.encrypts_new_queues || is_from_encrypted, ..self }
    }

    /// [`Sealing::derived`] for the writes of a job that has read these partitions.
    #[must_use]
    pub fn derived_from(self, mut partitions: impl Iterator<Item = PartitionId>) -> Self {
        let Some((_, state)) = self.source.filter(|(vault, _)| vault.is_in_use()) else {
            return self;
        };
        let state = state.read();
        let queue_of = |id| state.queue_by_number(state.partition(id)?.queue);
        self.derived(
            partitions.any(|id| queue_of(id).is_some_and(|it| it.options.encryption_enabled)),
        )
    }

    /// For frames of this queue, by its option as applied now.
    pub fn of(self, tenant: Tenant, queue: &str) -> QueueSealing<'a> {
        let Some((vault, state)) = self.source else { return QueueSealing(None) };
        let state = state.read();
        if self.encrypts_new_queues
            && state.queue(tenant, queue).is_none_or(Queue::inherits_encryption)
        {
            return QueueSealing(Some(vault));
        }
        vault.sealing_of(&state, tenant, queue)
    }
}

/// What is done with the payloads of one queue.
#[derive(Clone, Copy)]
pub struct QueueSealing<'a>(Option<&'a Vault>);

/// A payload as a frame holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored<'p> {
    /// The payload, or its envelope.
    pub data: Cow<'p, [u8]>,
    /// The frame's flag.
    pub encrypted: bool,
}

impl QueueSealing<'_> {
    /// Whether payloads are changed at all.
    pub fn is_due(&self) -> bool {
        self.0.is_some()
    }

    /// The payload as it is to be stored.
    ///
    /// # Errors
    /// Nothing may be stored, least of all the payload as it is.
    pub fn stored<'p>(&self, payload: &'p [u8]) -> Result<Stored<'p>, CipherError> {
        let Some(vault) = self.0 else {
            return Ok(Stored { data: Cow::Borrowed(payload), encrypted: false });
        };
        let sealed = vault.cipher().ok_or(CipherError::NoKey)?.seal(payload);
        let counters = &vault.counters;
        let counter = if sealed.is_ok() { &counters.sealed } else { &counters.failed };
        counter.increment(1);
        sealed.map(|envelope| Stored { data: Cow::Owned(envelope), encrypted: true })
    }
}
