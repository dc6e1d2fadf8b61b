//! The quota of a tenant, and the refusals of pushes beyond a quota or a `maxBacklog`.
//!
//! ```text
//! version u8 | opt u64 maxBytes | opt u64 maxPartitions
//! ```

use crate::Refusal;
use crate::codec::{DecodeError, Put, Take};

const VERSION: u8 = 1;
const BACKLOG_FULL: &str = "backlog_full";
const QUOTA_EXCEEDED: &str = "quota_exceeded";
const ROOM: &str = ": it has room for ";

/// What a tenant may store. What is `None` is not limited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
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

/// [`Refusal`] cannot grow, so these codes are the start of its text.
impl Refusal {
    /// `owner` is a queue or a key, which `adding` more messages would take beyond its `maxBacklog`.
    pub fn backlog_full(owner: &str, (backlog, max): (u64, u64), adding: u64) -> Self {
        let room = max.saturating_sub(backlog);
        Self::BadRequest(format!(
            "{BACKLOG_FULL}: {owner} has a backlog of {backlog} and a maxBacklog of {max}, and the push \
             would add {adding}{ROOM}{room}"
        ))
    }

    /// A tenant that stores `used` of something would exceed its quota `name`.
    pub fn quota_exceeded(name: &str, (used, max): (u64, u64), adding: u64) -> Self {
        Self::BadRequest(format!(
            "{QUOTA_EXCEEDED}: the tenant uses {used} of its {name} of {max}, and the push would add {adding}"
        ))
    }

    /// Whether a `maxBacklog` or a quota has caused it, so that the same push may succeed later.
    pub fn is_cap(&self) -> bool {
        matches!(self, Self::BadRequest(text) if Self::cap_code(text).is_some())
    }

    /// The code of a text that [`Refusal::backlog_full`] or [`Refusal::quota_exceeded`] has made.
    pub fn cap_code(text: &str) -> Option<&'static str> {
        let (start, _) = text.split_once(": ")?;
        [BACKLOG_FULL, QUOTA_EXCEEDED].into_iter().find(|code| *code == start)
    }

    /// How many messages would have fitted a full backlog.
    pub fn room(&self) -> Option<u64> {
        let Self::BadRequest(text) = self else { return None };
        text.strip_prefix(BACKLOG_FULL)?.rsplit_once(ROOM)?.1.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_change_the_code_or_the_room() {
        let refusal = Refusal::backlog_full("key \"a: it has room for 9\"", (8, 10), 3);
        assert_eq!((refusal.code(), refusal.room()), (BACKLOG_FULL, Some(2)));
        let refusal = Refusal::quota_exceeded("maxBytes", (8, 10), 3);
        assert_eq!((refusal.code(), refusal.room()), (QUOTA_EXCEEDED, None));
        let quota = Quota::new(None, Some(7));
        assert_eq!(Quota::from_bytes(&quota.to_bytes()), Ok(quota));
    }
}
