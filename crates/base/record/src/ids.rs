//! Ids and units: one newtype each, so that an index is never taken for a count or an offset.

use std::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident, $inner:ty) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number!(
    /// Place of an entry in the replicated order, from 1; `seq` in a record. 0 means "before the first".
    EntryIndex, u64
);
number!(
    /// XXH3-64 of tenant, 0x1F and queue name; never 0.
    QueueId, u64
);
number!(
    /// Number in the directory name `q<log id>`; 0 is the system log.
    LogId, u64
);
number!(
    /// Numeric partition id, unique in a cluster, from 1, never reused.
    PartitionId, u64
);
number!(
    /// Place of a message in its partition, from 0.
    Offset, u64
);
number!(
    /// Microseconds since the Unix epoch.
    Micros, i64
);

impl EntryIndex {
    /// The index after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl Micros {
    /// This time moved by whole seconds; saturates at the ends of the range.
    #[must_use]
    pub fn plus_seconds(self, seconds: i64) -> Self {
        Self(self.0.saturating_add(seconds.saturating_mul(1_000_000)))
    }

    /// This time moved by whole milliseconds; saturates at the ends of the range.
    #[must_use]
    pub fn plus_millis(self, millis: i64) -> Self {
        Self(self.0.saturating_add(millis.saturating_mul(1_000)))
    }
}

macro_rules! raw16 {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub [u8; 16]);

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), hex::encode(self.0))
            }
        }
    };
}

raw16!(
    /// XXH3-128 digest of a transactionId, canonical (big-endian) bytes.
    TxHash
);
raw16!(
    /// A UUID in RFC byte order: message, lease, queue, dead-letter or partition id.
    Uuid
);

impl fmt::Display for TxHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// Length of a UUID's text.
pub const UUID_TEXT_LEN: usize = 36;

impl Uuid {
    /// A version 7 UUID from its parts.
    ///
    /// Shape: `millis` fills the first 48 bits (higher bits are dropped), `sub` the 12 bits after the
    /// version, `tail` the 62 bits after the variant. Ids made with rising (`millis`, `sub`) ascend.
    #[must_use]
    pub fn v7(millis: u64, sub: u16, tail: u64) -> Self {
        let high = (millis << 16) | 0x7000 | u64::from(sub & 0x0fff);
        let low = (tail & 0x3fff_ffff_ffff_ffff) | 0x8000_0000_0000_0000;
        Self(((u128::from(high) << 64) | u128::from(low)).to_be_bytes_u128())
    }

    /// The 36-byte lower-case text.
    #[must_use]
    pub fn text(&self) -> [u8; UUID_TEXT_LEN] {
        let mut text = [b'-'; UUID_TEXT_LEN];
        for (byte, at) in self.0.iter().zip(TEXT_AT) {
            if let (Some(slot), Some(pair)) =
                (text.get_mut(at..at + 2), HEX_PAIRS.get(usize::from(*byte)))
            {
                slot.copy_from_slice(pair);
            }
        }
        text
    }

    /// Reads the 36-byte text, either case; anything else is `None`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text: &[u8; UUID_TEXT_LEN] = text.as_bytes().try_into().ok()?;
        if [text[8], text[13], text[18], text[23]] != [b'-'; 4] {
            return None;
        }
        let nibble = |byte: u8| HEX_VALUES.get(usize::from(byte)).copied().unwrap_or(NO_DIGIT);
        let (mut raw, mut all) = ([0u8; 16], 0);
        for (slot, at) in raw.iter_mut().zip(TEXT_AT) {
            let Some([high, low]) = text.get(at..at + 2) else { continue };
            let (high, low) = (nibble(*high), nibble(*low));
            all |= high | low;
            *slot = (high << 4) | (low & 15);
        }
        if all >= NO_DIGIT {
            return None;
        }
        Some(Self(raw))
    }
}

/// Where the two digits of each byte stand in the text.
const TEXT_AT: [usize; 16] = [0, 2, 4, 6, 9, 11, 14, 16, 19, 21, 24, 26, 28, 30, 32, 34];

const DIGITS: &[u8; 16] = b"0123456789abcdef";

/// The digits of each byte.
#[expect(clippy::indexing_slicing, reason = "computed when compiled")]
static HEX_PAIRS: [[u8; 2]; 256] = {
    let (mut pairs, mut byte) = ([[0; 2]; 256], 0);
    while byte < 256 {
        pairs[byte] = [DIGITS[byte >> 4], DIGITS[byte & 15]];
        byte += 1;
    }
    pairs
};

/// Stands for a byte that is no digit; above every digit.
const NO_DIGIT: u8 = 0x80;

/// What each byte is worth as a digit.
#[expect(clippy::indexing_slicing, reason = "computed when compiled")]
static HEX_VALUES: [u8; 256] = {
    let (mut values, mut digit) = ([NO_DIGIT; 256], 0);
    while digit < 16 {
        values[DIGITS[digit as usize] as usize] = digit;
        values[DIGITS[digit as usize].to_ascii_uppercase() as usize] = digit;
        digit += 1;
    }
    values
};

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        std::str::from_utf8(&self.text()).map_or(Err(fmt::Error), |text| f.write_str(text))
    }
}

/// Canonical (RFC) byte order of a UUID is big-endian; the one place that writes it.
trait CanonicalBytes {
    fn to_be_bytes_u128(self) -> [u8; 16];
}

impl CanonicalBytes for u128 {
    #[expect(clippy::big_endian_bytes, reason = "RFC 9562 fixes the byte order of a UUID")]
    fn to_be_bytes_u128(self) -> [u8; 16] {
        self.to_be_bytes()
    }
}

/// A tenant, written as the 36-byte text of its UUID wherever it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tenant(pub Uuid);

impl Tenant {
    /// `00000000-0000-0000-0000-000000000001`: every request's tenant unless tenancy is on.
    pub const DEFAULT: Self = Self(Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]));
}

impl Default for Tenant {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl fmt::Display for Tenant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uuid_reads_its_own_text() {
        let id = Uuid::v7(1_792_836_718_159, 1, 0x3f27_b56a_9334_d445);
        assert_eq!(id.to_string(), "01a16d65-4e4f-7001-bf27-b56a9334d445");
        assert_eq!(Uuid::parse("01A16D65-4E4F-7001-BF27-B56A9334D445"), Some(id));
        assert_eq!(Uuid::parse("01a16d654e4f7001bf27b56a9334d445"), None);
        assert_eq!(Uuid::parse("01a16d65-4e4f-7001-bf27-b56a9334d44g"), None);
        assert_eq!(Tenant::DEFAULT.to_string(), "00000000-0000-0000-0000-000000000001");
    }
}
