//! The reads of a pop that the core thread makes itself, so that the pop is granted in the round that it arrives in.
//!
//! They use only the page cache, and an [`Allowance`] bounds their time. Its unit is the cost of copying and verifying one byte.

use std::sync::Arc;

use queen_planner_ingest::consume::{Claim, ClaimFrom};
use queen_qlog::{Allowance, ReadError, ReadLimit, StoredRecord};
use queen_record::ids::Offset;

use crate::claims::{plain_len, select};
use crate::filtered::Source;
use crate::{ClaimAnswer, ClaimLookup, ClaimRead, ClaimRoom, Reader, decrypt};

/// The cost of one claim, beside its bytes.
const CLAIM_COST: u64 = 4096;
/// The cost of a byte that is decrypted, or copied out of its record.
pub(crate) const OPEN_COST: u64 = 8;
/// From this many claims, neighboring records are read with one call.
const TOGETHER_MIN: usize = 4;

/// A record is decompressed whole, but only the claimed messages are decrypted.
fn open_cost(record: &StoredRecord, claim: &Claim) -> u64 {
    let plain = plain_len(record);
    let count = u64::from(record.count.max(1));
    let opened = count.min(claim.messages_max.into());
    plain.div_ceil(count).saturating_mul(opened * OPEN_COST).saturating_add(plain)
}

impl Reader {
    /// Whether no message of these records is encrypted. `None` if the allowance is too small.
    pub fn try_is_plain(records: &[StoredRecord], allowance: &Allowance) -> Option<bool> {
        let cost = records.iter().map(plain_len).fold(0, u64::saturating_add);
        allowance.take(cost).then(|| records.iter().all(decrypt::is_plain))
    }

    /// Decrypts the result of [`ClaimRead::of`]. `None` if the allowance is too small.
    pub fn try_decrypt(
        &self,
        claim: &Claim,
        read: ClaimRead,
        allowance: &Allowance,
    ) -> ClaimAnswer {
        let costs = read.records.iter().map(|record| open_cost(record, claim));
        let cost = costs.fold(CLAIM_COST, u64::saturating_add);
        allowance.take(cost).then(|| decrypt::open(&self.vault, claim.partition, read))
    }

    /// Reads a pop's claims up to the first that needs the disk, or more than the allowance. `offsets` has the matches of a filtered
    /// claim. The caller leaves the remaining claims to a lookup thread.
    pub fn try_claims(
        &self,
        claims: &[ClaimLookup],
        offsets: &[Option<Arc<[Offset]>>],
        room: &mut ClaimRoom,
        allowance: &Allowance,
    ) -> Vec<ClaimAnswer> {
        if !allowance.take(claims.len() as u64 * CLAIM_COST) {
            return Vec::new();
        }
        let is_together = claims.len() >= TOGETHER_MIN && offsets.is_empty();
        let together = is_together.then(|| self.read_together(claims, Some(allowance)));
        let mut together = together.into_iter().flatten();
        let read = |asked: &ClaimLookup| {
            let records = together.next().unwrap_or_default();
            match offsets.get(asked.at).and_then(Option::as_deref) {
                Some(offsets) => self.collect(asked, offsets, room, &mut Source::Memory(allowance)),
                None => self.claim_in_memory(asked, records, room, allowance),
            }
        };
        claims.iter().map_while(read).collect()
    }

    /// Uses `records`, unless that is empty.
    fn claim_in_memory(
        &self,
        asked: &ClaimLookup,
        mut records: Vec<StoredRecord>,
        room: &mut ClaimRoom,
        allowance: &Allowance,
    ) -> Option<ClaimAnswer> {
        let ClaimLookup { claim, sealed, weight, .. } = asked;
        let Some(share) = room.share() else { return Some(None) };
        let from = match claim.from {
            ClaimFrom::Offset(from) => from,
            ClaimFrom::Newest { last, .. } if claim.deliver_until.is_none() => last,
            ClaimFrom::Time(_) | ClaimFrom::Newest { .. } => return None,
        };
        if records.is_empty() {
            let log = self.log(claim.route, claim.partition);
            let limit = ReadLimit { messages: claim.messages_max, bytes: share };
            let cached = self.cached(claim, *weight, from, limit);
            if !allowance.take(cached.records.iter().map(plain_len).sum()) {
                return None;
            }
            let read = |rest| self.qlog.try_read_within(log, claim.partition, rest, allowance);
            records = match cached.rest.map_or(Ok(Some(Vec::new())), read) {
                Ok(rest) => cached.followed_by(rest?),
                // Damage is looked at where there is time for it.
                Err(ReadError::Damage { .. }) => return None,
                Err(error) => {
                    room.take(0);
                    return Some(Some(Err(error.into())));
                }
            };
        }
        let cost = |record: &StoredRecord| match *sealed {
            true => open_cost(record, claim),
            false if record.compressed && weight.splits(claim, from, record) => plain_len(record),
            false => 0,
        };
        if !allowance.take(records.iter().map(cost).fold(0, u64::saturating_add)) {
            return None;
        }
        let read = select(Some(&self.unpacked), claim, from, records, (share, *weight));
        let mut left = *room;
        let read = self.finish_claim(asked, read, &mut left);
        // A lookup thread finds the same, and then all claims are selected again for JSON.
        if read.as_ref().is_ok_and(ClaimRead::needs_decryption) {
            return None;
        }
        *room = left;
        Some(Some(read))
    }
}
