//! Measures what a push would add, and asks the caps.

use queen_model::{PartitionTraits, Refusal};
use queen_record::ids::Tenant;

use super::{Omissions, Place, PushContext, PushPart};
use crate::caps::{Addition, Earlier};

impl PushContext<'_> {
    /// Checks that the caps allow the items that are not `omitted`, after the `earlier` parts of their transaction.
    ///
    /// # Errors
    /// The code is `backlog_full` or `quota_exceeded`.
    pub fn check_caps(
        &mut self,
        part: &PushPart,
        omitted: &Omissions,
        earlier: &mut Earlier,
    ) -> Result<(), Refusal> {
        if self.overlay.caps.is_empty() {
            return Ok(());
        }
        self.check_caps_in(self.known_place(part), part, omitted, Some(earlier))
    }

    pub(super) fn check_caps_in(
        &mut self,
        place: Place,
        part: &PushPart,
        omitted: &Omissions,
        earlier: Option<&mut Earlier>,
    ) -> Result<(), Refusal> {
        let (mut messages, mut bytes, mut start) = (0, 0, 0);
        for (at, item) in part.items.iter().enumerate() {
            let len = item.end - std::mem::replace(&mut start, item.end);
            if item.leader.is_none() && omitted.get(at).is_none() {
                (messages, bytes) = (messages + 1, bytes + u64::from(len));
            }
        }
        if messages == 0 {
            return Ok(());
        }
        let addition = self.addition_of(place, part, (messages, bytes));
        self.overlay.caps.check(self.state, &addition, earlier)
    }

    /// Checks that the tenant's quota allows a dead letter of so many bytes, which may have to create its partition.
    ///
    /// # Errors
    /// The code is `quota_exceeded`.
    pub fn check_letter(
        &mut self,
        (tenant, queue, partition): (Tenant, &str, &str),
        (bytes, may_create): (u64, bool),
        earlier: &mut Earlier,
    ) -> Result<(), Refusal> {
        let mut addition =
            self.addition(self.place_of(tenant, queue, partition), (tenant, partition), (0, bytes));
        addition.is_new_partition &= may_create;
        self.overlay.caps.check(self.state, &addition, Some(earlier))
    }

    /// Checks that the tenant's quota allows an empty partition, unless it exists.
    ///
    /// # Errors
    /// The code is `quota_exceeded`.
    pub fn check_partition(
        &mut self,
        (tenant, queue, partition): (Tenant, &str, &str),
        earlier: &mut Earlier,
    ) -> Result<(), Refusal> {
        let place = self.place_of(tenant, queue, partition);
        let addition =
            Addition { queue: None, bytes: 0, ..self.addition(place, (tenant, partition), (0, 0)) };
        if addition.is_new_partition {
            self.overlay.caps.check(self.state, &addition, Some(earlier))
        } else {
            Ok(())
        }
    }

    /// Checks that the caps allow so many more messages, whose frames have at most so many bytes.
    ///
    /// # Errors
    ///
    /// The refusal of the cap or quota that has no room.
    pub fn check_room(
        &mut self,
        (tenant, queue, partition): (Tenant, &str, &str),
        size: (u64, u64),
    ) -> Result<(), Refusal> {
        if self.overlay.caps.is_empty() {
            return Ok(());
        }
        let addition =
            self.addition(self.place_of(tenant, queue, partition), (tenant, partition), size);
        self.overlay.caps.check(self.state, &addition, None)
    }

    /// For so many messages of a part, whose frames have so many bytes.
    pub(super) fn addition_of<'p>(
        &self,
        place: Place,
        part: &'p PushPart,
        size: (u64, u64),
    ) -> Addition<'p> {
        let addition = self.addition(place, (part.tenant, &part.partition), size);
        Addition { traits: addition.traits.with(part.traits), ..addition }
    }

    fn addition<'p>(
        &self,
        (queue, id): Place,
        (tenant, partition): (Tenant, &'p str),
        (messages, frame_bytes): (u64, u64),
    ) -> Addition<'p> {
        // As `Append::retained` counts them.
        let bytes = 40 + 16 * messages + frame_bytes;
        let (queue, is_new_partition) = (queue.map(|view| view.id), id.is_none());
        let row = id.and_then(|id| self.state.partition(id));
        let traits = row.map_or_else(PartitionTraits::default, queen_state::Partition::traits);
        Addition { tenant, queue, partition, id, traits, is_new_partition, messages, bytes }
    }
}
