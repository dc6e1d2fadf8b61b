//! What the broker stores about jobs besides their messages.

use crate::codec::{DecodeError, Take};

/// Properties that an enqueue gives to a partition. They last as long as the partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionTraits {
    /// Every group receives only the newest waiting message.
    pub conflates: bool,
}

impl PartitionTraits {
    /// Those of a partition that has both sets.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self { conflates: self.conflates || other.conflates }
    }

    /// The stored form.
    pub fn to_byte(self) -> u8 {
        self.conflates.into()
    }

    /// `None` if the byte has a trait that this build does not know.
    pub fn from_byte(byte: u8) -> Option<Self> {
        (byte <= 1).then_some(Self { conflates: byte == 1 })
    }

    pub(crate) fn take(body: &mut Take<'_>) -> Result<Self, DecodeError> {
        let (at, what) = (body.at(), "partition traits");
        let byte = body.u8(what)?;
        Self::from_byte(byte).ok_or_else(|| DecodeError::Invalid {
            what,
            at,
            detail: byte.to_string(),
        })
    }
}

/// The ID of a Celery task, if `id` is one that the transport has made from it.
pub fn celery_task_of(id: &str) -> Option<&str> {
    let (task, unique) = id.rsplit_once(':')?;
    (unique.len() == 32 && unique.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(task)
}
