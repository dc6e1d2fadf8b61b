//! Exports and imports.

use queen_model::OptionChanges;
use queen_record::ids::{Tenant, Uuid};
use queen_transfer::Item;

use crate::{Selection, WantedFilter};

/// Prepares a queue for an import, unless the import has begun before.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ImportStart {
    /// The queue to import into, and the scope of the export.
    pub selection: Selection,
    /// The ID of the export.
    pub export: Uuid,
    /// Those of a queue that the import creates. With `None`, no group is created either.
    pub options: Option<OptionChanges>,
    /// Whether they also replace those of a queue that exists.
    pub replaces_options: bool,
    /// Whether the exported queue was encrypted. The import is then refused unless this one is.
    pub was_encrypted: bool,
    /// Each group's name, whether it conflates, and its filter. Those that exist stay as they are.
    pub groups: Vec<(String, bool, Option<WantedFilter>)>,
    /// Whether the position of an earlier import is forgotten.
    pub restarts: bool,
}

impl ImportStart {
    /// One without options and groups.
    pub fn new(selection: Selection, export: Uuid) -> Self {
        Self {
            selection,
            export,
            options: None,
            replaces_options: false,
            was_encrypted: false,
            groups: Vec::new(),
            restarts: false,
        }
    }
}

/// Some items of an export. They are stored in one entry together with the importer's position.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ImportBatch {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// The ID of the export.
    pub export: Uuid,
    /// The position that the import must have, and the one after this batch. Only the importer knows what they mean.
    pub positions: (String, String),
    /// In order.
    pub items: Vec<Item>,
    /// Whether a group gets consumed messages again where it cannot be moved past them.
    pub redelivers: bool,
}

impl ImportBatch {
    /// The arguments are the fields of the same names.
    pub fn new(
        (tenant, queue): (Tenant, String),
        export: Uuid,
        positions: (String, String),
        items: Vec<Item>,
    ) -> Self {
        Self { tenant, queue, export, positions, items, redelivers: false }
    }
}

/// The result of a step of an import.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Imported {
    /// The import has this position now. It is empty at the start.
    At(String),
    /// The import has begun, and the options of the export were not applied.
    BegunWithoutOptions,
    /// The import has not begun, or its queue was deleted since.
    NotBegun,
    /// Nothing was stored, because this group would have skipped messages that this partition already has.
    Busy {
        /// Partition name.
        partition: String,
        /// Group name.
        group: String,
    },
}
