//! Space that one job has taken from the account.

use std::cell::Cell;

use crate::account::Account;
use crate::balance::NoRoom;

/// The least that a job writes between two reports of its progress.
const STEP_BYTES_MIN: u64 = 64 << 10;
/// Until a step is reported it counts twice, as claimed and as used, so it is a small share.
const STEPS: u64 = 16;

/// Space that belongs to one job. Drop it when the job's files are permanent or gone.
#[must_use]
pub struct Claim {
    account: Account,
    id: u64,
    bytes: Cell<u64>,
    written: Cell<u64>,
}

impl Claim {
    pub(crate) fn new(account: Account, id: u64, bytes: u64) -> Self {
        Self { account, id, bytes: Cell::new(bytes), written: Cell::new(0) }
    }

    /// The bytes that the job may write in total.
    pub fn bytes(&self) -> u64 {
        self.bytes.get()
    }

    /// The bytes that the job has reported.
    pub fn written(&self) -> u64 {
        self.written.get()
    }

    /// How much the job should write at most before it reports its progress.
    pub fn step_bytes(&self) -> usize {
        usize::try_from((self.bytes() / STEPS).max(STEP_BYTES_MIN)).unwrap_or(usize::MAX)
    }

    /// Makes sure that the claim covers a write of `bytes` more, for a job whose estimate was low.
    ///
    /// # Errors
    /// The job must remove what it has written.
    pub fn cover(&self, bytes: u64) -> Result<(), NoRoom> {
        let more = self.written().saturating_add(bytes).saturating_sub(self.bytes());
        if more > 0 {
            self.account.grow(self.id, more)?;
            self.bytes.set(self.bytes() + more);
        }
        Ok(())
    }

    /// Reports that the job has written `bytes` more, which measurements now include.
    pub fn wrote(&self, bytes: u64) {
        self.written.set(self.written() + bytes);
        self.bytes.set(self.bytes().max(self.written()));
        self.account.record(self.id, self.bytes(), self.written());
    }

    /// Gives back what the job has not written.
    pub fn finish(&self) {
        self.bytes.set(self.written());
        self.account.record(self.id, self.bytes(), self.written());
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.account.release(self.id);
    }
}
