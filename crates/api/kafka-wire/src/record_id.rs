//! The `transactionId` of a record from an idempotent producer, by which a retry is stored once.
//!
//! The *short* form is `kPRODUCER.EPOCH.SEQUENCE`. Sequence numbers count in each partition, so it
//! is unique only there. The *long* form adds a dot and a hash that tells the partitions apart.
//!
//! A retry must have the form of its first attempt on any node, so the producer ID alone selects
//! the form. Earlier releases issued 63 random bits, so one ID in 65,536 has the tag by chance.

use std::fmt::Write;

use xxhash_rust::xxh3::Xxh3Default;

use crate::batch::Sequence;
use crate::envelope::Record;

/// The high 16 bits of a producer ID whose records have the long form.
const TAG: i64 = 0x51a7;
/// The other bits. Each one that the tag took from them would double the risk of equal IDs.
const RANDOM_BITS: u32 = 47;
const HASH_DIGITS: usize = 16;

fn has_tag(producer: i64) -> bool {
    producer >> RANDOM_BITS == TAG
}

/// Makes a producer ID from random bits. Its records' IDs have the long form.
pub fn producer_id(random: i64) -> i64 {
    TAG << RANDOM_BITS | random & ((1 << RANDOM_BITS) - 1)
}

/// What the long form adds.
fn suffix(fields: &[&[u8]]) -> String {
    let mut hash = Xxh3Default::new();
    for field in fields {
        hash.update(&(field.len() as u64).to_le_bytes());
        hash.update(field);
    }
    format!(".{:0HASH_DIGITS$x}", hash.digest())
}

/// The IDs of a batch of `count` records, each followed by a space.
pub fn of_batch(topic: &str, partition: &str, sequence: Sequence, count: u32) -> String {
    let prefix = format!("k{}.{}.", sequence.producer, sequence.epoch);
    let suffix = if has_tag(sequence.producer) {
        suffix(&[topic.as_bytes(), partition.as_bytes()])
    } else {
        String::new()
    };
    let mut ids = String::with_capacity((prefix.len() + 11 + suffix.len()) * count as usize);
    for position in 0..count {
        ids.push_str(&prefix);
        // Writing to a string cannot fail.
        write!(ids, "{}{suffix} ", sequence.at(position)).unwrap_or_default();
    }
    ids
}

/// The ID for a copy of a record that has the short form in `queue` and `partition`. `None` for any
/// other message, whose copy keeps its ID.
///
/// The hash includes the payload, because earlier copies may share an ID within one partition.
pub fn of_copy(id: &str, queue: &str, partition: &str, payload: &[u8]) -> Option<String> {
    let is_record = is_short(id) && Record::read(payload, id.as_bytes()).is_some();
    is_record.then(|| id.to_owned() + &suffix(&[queue.as_bytes(), partition.as_bytes(), payload]))
}

/// The short form from which [`of_copy`] has made this ID.
pub fn before_copy(id: &str) -> Option<&str> {
    let short = shortened(id)?;
    let producer = short.strip_prefix('k')?.split('.').next()?.parse().ok()?;
    (!has_tag(producer)).then_some(short)
}

/// Whether an ID has either form.
pub(crate) fn is_valid(id: &[u8]) -> bool {
    str::from_utf8(id).is_ok_and(|id| is_short(id) || shortened(id).is_some())
}

fn is_short(id: &str) -> bool {
    let Some(numbers) = id.strip_prefix('k') else { return false };
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    numbers.split('.').count() == 3 && numbers.split('.').all(is_number)
}

/// A long form without its hash.
fn shortened(id: &str) -> Option<&str> {
    let (short, hash) = id.rsplit_once('.')?;
    let is_hash = hash.len() == HASH_DIGITS && hash.bytes().all(|it| it.is_ascii_hexdigit());
    (is_hash && is_short(short)).then_some(short)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_id(producer: i64, topic: &str, partition: &str) -> String {
        let ids = of_batch(topic, partition, Sequence { producer, epoch: 2, first: 7 }, 1);
        ids.trim_end().to_owned()
    }

    #[test]
    fn the_producer_id_selects_the_form() {
        for random in [0, -1, i64::MIN, TAG << RANDOM_BITS | 5] {
            let (short, long) = (random & 0xffff_ffff, producer_id(random));
            assert!(long >= 0);
            assert_eq!(first_id(short, "a", "0"), format!("k{short}.2.7"));
            let id = first_id(long, "a1", "0");
            assert!(id != first_id(long, "a", "10") && id != first_id(long, "a1", "1"));
            assert!(is_valid(id.as_bytes()));
            assert_eq!((before_copy(&id), of_copy(&id, "a1", "0", b"{}")), (None, None));
        }
    }

    #[test]
    fn only_the_copy_of_a_record_gets_another_id() {
        let unmarked = br#"{"k":"user","v":null}"#;
        let copy = of_copy("k1.0.5", "a", "0", unmarked).unwrap();
        assert_eq!(before_copy(&copy), Some("k1.0.5"));
        assert_eq!(Record::from_message(unmarked, copy.as_bytes()).value, None);
        assert_eq!(of_copy(&copy, "b", "0", unmarked), None);
        assert_ne!(of_copy("k1.0.5", "a", "1", unmarked), Some(copy));
        assert_eq!(of_copy("k1.0.5", "a", "0", br#"{"order":1}"#), None);
    }
}
