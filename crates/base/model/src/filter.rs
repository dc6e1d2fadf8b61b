//! The effects of filtered groups. Both need cluster version 8.
//!
//! | kind | body |
//! | --- | --- |
//! | 0x8170 | tenant, queue, group, versions (time i64, filter as JSON) |
//! | 0x8171 | partition u64, group number u32, first offset u64, end offset u64, matches (distance from the first offset u32, count u32) |

use std::ops::Range;

use queen_record::ids::{Micros, Offset, PartitionId, Tenant};

use crate::codec::{DecodeError, Put, Take, length};

pub(crate) const FILTER_SET: u16 = 0x8170;
pub(crate) const EVALUATED: u16 = 0x8171;

/// The fewest bytes of a version, and those of a run of matches.
const VERSION_LEN: usize = 12;
const RUN_LEN: usize = 8;

/// Sets the filter of a group that has a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilterSet {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Group name.
    pub group: String,
    /// Oldest first, each with the time from which it applies.
    pub versions: Vec<(Micros, String)>,
}

impl FilterSet {
    /// The arguments are the fields of the same names.
    pub fn new(tenant: Tenant, queue: &str, group: &str, versions: Vec<(Micros, String)>) -> Self {
        Self { tenant, queue: queue.to_owned(), group: group.to_owned(), versions }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_tenant(self.tenant);
        out.put_text(&self.queue);
        out.put_text(&self.group);
        out.put_u32(length(self.versions.len()));
        for (since, filter) in &self.versions {
            out.put_i64(since.0);
            out.put_text(filter);
        }
    }

    pub(crate) fn decode(body: &mut Take<'_>) -> Result<Self, DecodeError> {
        let (tenant, queue, group) = (body.tenant()?, body.text("queue")?, body.text("group")?);
        let versions = body.list("filters", VERSION_LEN, |body| {
            Ok((Micros(body.i64("time")?), body.text("filter")?.to_owned()))
        })?;
        Ok(Self::new(tenant, queue, group, versions))
    }
}

/// Records which messages of a range match the filter of a group. Repeating it changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evaluated {
    /// The partition.
    pub id: PartitionId,
    /// The group's number in its queue. Numbers are never reused, so a late result cannot reach a new group of the same name.
    pub group: u32,
    /// The offsets that were evaluated.
    pub offsets: Range<Offset>,
    /// Those of them that match, ascending. Each ends less than 2^32 offsets after the first offset.
    pub matches: Vec<Range<Offset>>,
}

impl Evaluated {
    /// The arguments are the fields of the same names.
    pub fn new(
        id: PartitionId,
        group: u32,
        offsets: Range<Offset>,
        matches: Vec<Range<Offset>>,
    ) -> Self {
        Self { id, group, offsets, matches }
    }

    /// The number of matching messages.
    pub fn match_count(&self) -> u64 {
        self.matches.iter().map(|run| run.end.0 - run.start.0).sum()
    }

    /// Its encoded size, roughly.
    pub fn bytes(&self) -> usize {
        40 + RUN_LEN * self.matches.len()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let distance =
            |from: Offset, to: Offset| length(usize::try_from(to.0 - from.0).unwrap_or(usize::MAX));
        out.put_u64(self.id.0);
        out.put_u32(self.group);
        out.put_u64(self.offsets.start.0);
        out.put_u64(self.offsets.end.0);
        out.put_u32(length(self.matches.len()));
        for run in &self.matches {
            out.put_u32(distance(self.offsets.start, run.start));
            out.put_u32(distance(run.start, run.end));
        }
    }

    pub(crate) fn decode(body: &mut Take<'_>) -> Result<Self, DecodeError> {
        let (id, group) = (PartitionId(body.u64("partition id")?), body.u32("group number")?);
        let offsets = Offset(body.u64("first offset")?)..Offset(body.u64("end offset")?);
        let matches = body.list("matches", RUN_LEN, |body| {
            let first = offsets.start.0.saturating_add(body.u32("distance")?.into());
            Ok(Offset(first)..Offset(first.saturating_add(body.u32("count")?.into())))
        })?;
        Ok(Self { id, group, offsets, matches })
    }
}

#[cfg(test)]
mod tests {
    use crate::ExtensionEffect;

    use super::*;

    #[test]
    fn both_effects_are_read_back_and_no_prefix_is() {
        let set = FilterSet::new(Tenant::DEFAULT, "q", "g", vec![(Micros(5), "[]".to_owned())]);
        let matches = vec![Offset(11)..Offset(13), Offset(19)..Offset(20)];
        let evaluated = Evaluated::new(PartitionId(2), 3, Offset(10)..Offset(20), matches);
        for effect in
            [ExtensionEffect::FilterSet(set.into()), ExtensionEffect::Evaluated(evaluated.into())]
        {
            let mut bytes = Vec::new();
            effect.encode(&mut bytes);
            let decode = |bytes| ExtensionEffect::decode(effect.kind(), &mut Take::new(bytes));
            assert_eq!(decode(&bytes).as_ref(), Ok(&effect));
            assert!((0..bytes.len()).all(|end| decode(&bytes[..end]).is_err()));
        }
    }
}
