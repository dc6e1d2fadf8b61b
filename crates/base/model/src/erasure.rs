//! The stored record of an erasure.
//!
//! ```text
//! version u8 | tenant | queue | opt (opt partition, opt prefix) | counts, 6 x u64 | requested i64
//! ```
//!
//! The version is 2 if the erasure keeps the limits, and otherwise 1. A key has both a partition
//! and a prefix, which needs cluster version 10.

use queen_record::ids::{Micros, Tenant};

use crate::Partitions;
use crate::codec::{DecodeError, Put, Take};

const VERSION: u8 = 1;
const VERSION_KEEPING_LIMITS: u8 = 2;

/// What a purge or an erasure removes. A purge removes no dead letters and no timers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Removed {
    /// For a purge, only the partitions that lose messages.
    pub partitions: u64,
    /// The messages.
    pub messages: u64,
    /// Those of them that the slowest group had not consumed.
    pub pending: u64,
    /// What they counted as retained.
    pub bytes: u64,
    /// The dead letters.
    pub dead_letters: u64,
    /// The timers.
    pub timers: u64,
}

impl Removed {
    fn fields(&mut self) -> [&mut u64; 6] {
        let Self { partitions, messages, pending, bytes, dead_letters, timers } = self;
        [partitions, messages, pending, bytes, dead_letters, timers]
    }

    /// Adds other counts.
    pub fn add(&mut self, mut other: Self) {
        self.fields().into_iter().zip(other.fields()).for_each(|(own, more)| *own += *more);
    }

    /// Appends the stored form.
    pub fn encode(mut self, out: &mut Vec<u8>) {
        self.fields().into_iter().for_each(|count| out.put_u64(*count));
    }

    /// Reads what [`Removed::encode`] wrote; `None` if the bytes are too few.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        Self::take(&mut Take::new(bytes)).ok()
    }

    fn take(body: &mut Take<'_>) -> Result<Self, DecodeError> {
        let mut counts = Self::default();
        for count in counts.fields() {
            *count = body.u64("count")?;
        }
        Ok(counts)
    }
}

/// A request to erase partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Erasure {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// `None` once they are removed from the state, because their names must be erased too.
    pub partitions: Option<Partitions>,
    /// What there was when it was requested.
    pub counts: Removed,
    /// When that was.
    pub requested: Micros,
    /// Whether the limits of erased keys stay. Needs cluster version 10.
    pub keeps_limits: bool,
}

impl Erasure {
    /// One that has not begun.
    pub fn new(
        (tenant, queue, partitions): (Tenant, String, Partitions),
        counts: Removed,
        requested: Micros,
    ) -> Self {
        Self { tenant, queue, partitions: Some(partitions), counts, requested, keeps_limits: false }
    }

    /// The stored form.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = vec![if self.keeps_limits { VERSION_KEEPING_LIMITS } else { VERSION }];
        out.put_tenant(self.tenant);
        out.put_text(&self.queue);
        out.put_bool(self.partitions.is_some());
        if let Some((partition, prefix)) = self.partitions.as_ref().map(Partitions::fields) {
            out.put_opt_text(partition);
            out.put_opt_text(prefix);
        }
        self.counts.encode(&mut out);
        out.put_i64(self.requested.0);
        out
    }

    /// Reads what [`Erasure::to_bytes`] wrote.
    ///
    /// # Errors
    /// The bytes are short or invalid.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut body = Take::new(bytes);
        let version = body.u8("version")?;
        if !matches!(version, VERSION | VERSION_KEEPING_LIMITS) {
            return Err(DecodeError::Unknown {
                what: "version of an erasure",
                found: version.into(),
            });
        }
        let name = |body: &mut Take<'_>| body.text("name").map(str::to_owned);
        let erasure = Self {
            tenant: body.tenant()?,
            queue: name(&mut body)?,
            partitions: body.option("scope", |body| {
                let partition = body.option("partition", name)?;
                Ok(Partitions::of_stored(partition, body.option("prefix", name)?))
            })?,
            counts: Removed::take(&mut body)?,
            requested: Micros(body.i64("time")?),
            keeps_limits: version == VERSION_KEEPING_LIMITS,
        };
        body.end("erasure").map(|()| erasure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scope_is_read_back_and_no_prefix_of_its_bytes_is() {
        let scopes = [Partitions::One("a".into()), Partitions::Prefix("a".into()), Partitions::All];
        let key = Partitions::of_key("a", Some("/")).ok();
        for partitions in scopes.into_iter().map(Some).chain([key, None]) {
            let counts = Removed { messages: 2, timers: 3, ..Removed::default() };
            let (tenant, queue) = (Tenant::DEFAULT, "q".to_owned());
            let (requested, keeps_limits) = (Micros(4), partitions.is_some());
            let erasure = Erasure { tenant, queue, partitions, counts, requested, keeps_limits };
            let bytes = erasure.to_bytes();
            assert_eq!(Erasure::from_bytes(&bytes), Ok(erasure));
            assert!((0..bytes.len()).all(|end| Erasure::from_bytes(&bytes[..end]).is_err()));
        }
    }
}
