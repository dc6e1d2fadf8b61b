//! The quota of a tenant.
//!
//! ```text
//! version u8 | opt u64 maxBytes | opt u64 maxPartitions
//! ```

use crate::codec::{DecodeError, Put, Take};

const VERSION: u8 = 1;

/// What a tenant may store. What is `None` is not limited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// The retained bytes of its queues, and the payloads of their dead letters.
    pub max_bytes: Option<u64>,
    /// The partitions of its queues.
    pub max_partitions: Option<u64>,
}

impl Quota {
    /// The arguments are the fields of the same names.
    pub fn new(max_bytes: Option<u64>, max_partitions: Option<u64>) -> Self {
        Self { max_bytes, max_partitions }
    }

    /// The stored form.
    pub fn to_bytes(self) -> Vec<u8> {
        let mut out = vec![VERSION];
        out.put_opt_u64(self.max_bytes);
        out.put_opt_u64(self.max_partitions);
        out
    }

    /// Reads what [`Quota::to_bytes`] wrote.
    ///
    /// # Errors
    /// The bytes are short or invalid.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut body = Take::new(bytes);
        let version = body.u8("version")?;
        if version != VERSION {
            return Err(DecodeError::Unknown { what: "version of a quota", found: version.into() });
        }
        let mut limit = || body.option("quota", |body| body.u64("quota"));
        let quota = Self::new(limit()?, limit()?);
        body.end("quota").map(|()| quota)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_survives_its_stored_form() {
        let quota = Quota::new(None, Some(7));
        assert_eq!(Quota::from_bytes(&quota.to_bytes()), Ok(quota));
    }
}
