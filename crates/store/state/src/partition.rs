//! Partition rows.
//!
//! A million idle partitions must fit a small machine, so a row is one flat struct: a name of up to 24 bytes and
//! the first cursor are inline, and what only retention sets is boxed.

use std::num::NonZeroU32;

use compact_str::CompactString;
pub use queen_internal_tables::QueueNumber;
use queen_model::PartitionCreate;
use queen_model::PartitionTraits;
use queen_record::ids::{Micros, Offset, Uuid};

use crate::KindNumber;
use crate::cursor::{Cursor, GroupNumber};

/// What retention moved; absent while nothing was removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    /// Messages below are gone for readers.
    pub log_start: u64,
    /// Below, the payloads may be reclaimed.
    pub txns_start: u64,
    /// Below, the hashes are gone.
    pub rows_start: u64,
    /// When the oldest retained message was appended; `None` when there is none, or when nobody said.
    pub oldest: Option<Micros>,
}

/// One partition.
#[derive(Clone, Debug, PartialEq)]
pub struct Partition {
    /// Its queue.
    pub queue: QueueNumber,
    /// Its traits in the lowest byte, and the number of its kind above them.
    pub(crate) traits_and_kind: u32,
    pub(crate) name: CompactString,
    /// Its UUID.
    pub uuid: Uuid,
    /// Offset of the newest message, -1 while there is none.
    pub last_offset: i64,
    /// When its first message was appended; when it was made while it never had one.
    pub created: Micros,
    /// When the newest message was appended; `created - 1` while there is none.
    pub last_created: Micros,
    /// Bytes of the retained appends.
    pub retained_bytes: i64,
    /// Marks that retention moved.
    pub marks: Option<Box<Marks>>,
    /// The cursor that was made first.
    pub cursor: Option<Cursor>,
    /// The other cursors, by group. Each is stored as a row of its own.
    pub(crate) other_cursors: Box<[Cursor]>,
}

const _: () = assert!(size_of::<Partition>() <= 168, "the budget is 300 bytes per idle partition");

impl Partition {
    /// The empty row that this effect creates.
    pub fn new(queue: QueueNumber, create: &PartitionCreate) -> Self {
        Self {
            queue,
            traits_and_kind: 0,
            name: create.partition.as_str().into(),
            uuid: create.uuid,
            last_offset: -1,
            created: create.created,
            // The first append may carry the creation time.
            last_created: Micros(create.created.0 - 1),
            retained_bytes: 0,
            marks: None,
            cursor: None,
            other_cursors: Box::default(),
        }
    }

    /// What enqueues have made of it.
    #[inline]
    pub fn traits(&self) -> PartitionTraits {
        let [byte, ..] = self.traits_and_kind.to_le_bytes();
        PartitionTraits::from_known_byte(byte)
    }

    /// Whether it is a line.
    #[inline]
    pub fn is_line(&self) -> bool {
        self.traits().is_line()
    }

    /// The kind of its jobs. Only a line has one, unless its queue had no room for the name.
    pub fn kind(&self) -> Option<KindNumber> {
        NonZeroU32::new(self.traits_and_kind >> 8).map(KindNumber)
    }

    /// Takes on the traits of new messages.
    pub(crate) fn add_traits(&mut self, newer: PartitionTraits) {
        let traits = PartitionTraits { sets_level: false, ..self.traits().with(newer) };
        self.traits_and_kind = self.traits_and_kind & !0xff | u32::from(traits.to_byte());
    }

    pub(crate) fn set_kind(&mut self, kind: KindNumber) {
        self.traits_and_kind = self.traits_and_kind & 0xff | kind.0.get() << 8;
    }

    /// Oldest offset that readers may see.
    pub fn log_start(&self) -> Offset {
        Offset(self.marks.as_ref().map_or(0, |marks| marks.log_start))
    }

    /// Payloads below this offset may be reclaimed. Never above `log_start`.
    pub fn txns_start(&self) -> Offset {
        Offset(self.marks.as_ref().map_or(0, |marks| marks.txns_start))
    }

    /// Records below this offset may be reclaimed whole: deduplication no longer needs their hashes and IDs. Below cluster
    /// version 9 it equals `txns_start`.
    pub fn hashes_start(&self) -> Offset {
        Offset(self.marks.as_ref().map_or(0, |marks| marks.txns_start.min(marks.rows_start)))
    }

    /// All its cursors, the first one first.
    pub(crate) fn cursors(&self) -> impl Iterator<Item = &Cursor> {
        self.cursor.iter().chain(&self.other_cursors)
    }

    /// The cursor of a group.
    #[inline]
    pub(crate) fn cursor_of(&self, group: GroupNumber) -> Option<&Cursor> {
        self.cursor.as_ref().filter(|it| it.group == group).or_else(|| self.other_cursor(group))
    }

    /// Takes up to `bytes` off the retained bytes, and returns how many that were.
    pub(crate) fn free(&mut self, bytes: u64) -> i64 {
        let freed = i64::try_from(bytes).unwrap_or(i64::MAX).min(self.retained_bytes);
        self.retained_bytes -= freed;
        freed
    }

    fn place_of(&self, group: GroupNumber) -> Result<usize, usize> {
        self.other_cursors.binary_search_by_key(&group, |cursor| cursor.group)
    }

    pub(crate) fn other_cursor(&self, group: GroupNumber) -> Option<&Cursor> {
        self.other_cursors.get(self.place_of(group).ok()?)
    }

    pub(crate) fn other_cursor_mut(&mut self, group: GroupNumber) -> Option<&mut Cursor> {
        let place = self.place_of(group).ok()?;
        self.other_cursors.get_mut(place)
    }

    /// Returns the cursor that it replaces.
    pub(crate) fn put_other_cursor(&mut self, cursor: Cursor) -> Option<Cursor> {
        match self.place_of(cursor.group) {
            Ok(place) => {
                self.other_cursors.get_mut(place).map(|old| std::mem::replace(old, cursor))
            }
            Err(place) => {
                let mut all = std::mem::take(&mut self.other_cursors).into_vec();
                all.reserve_exact(1);
                all.insert(place, cursor);
                self.other_cursors = all.into();
                None
            }
        }
    }

    pub(crate) fn remove_other_cursor(&mut self, group: GroupNumber) {
        // A new allocation packs the survivors together. Shrinking in place would leave holes too small to return to the system.
        let mut kept = Vec::with_capacity(self.other_cursors.len().saturating_sub(1));
        kept.extend(
            std::mem::take(&mut self.other_cursors)
                .into_iter()
                .filter(|cursor| cursor.group != group),
        );
        self.other_cursors = kept.into();
    }

    /// The offset that the next message gets.
    pub fn next_offset(&self) -> Offset {
        Offset(u64::try_from(self.last_offset + 1).unwrap_or(0))
    }

    /// Retained messages.
    pub fn retained_count(&self) -> u64 {
        self.next_offset().0.saturating_sub(self.log_start().0)
    }
}
