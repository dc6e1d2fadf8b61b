//! Exports and imports.

use std::collections::BTreeSet;

use queen_model::OptionChanges;
use queen_record::ids::{Tenant, Uuid};
use queen_transfer::Item;

use crate::{Selection, WantedFilter};

/// A request for a page of an export.
#[derive(Clone, Debug)]
pub struct ExportRequest {
    /// The partitions to export.
    pub selection: Selection,
    /// The cursor at the end of the previous page.
    pub cursor: Option<String>,
}

impl ExportRequest {
    /// The arguments are the fields of the same names.
    pub fn new(selection: Selection, cursor: Option<String>) -> Self {
        Self { selection, cursor }
    }
}

/// A page of an export.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportPage {
    /// JSON Lines. The last one has the cursor of the next page.
    pub lines: Vec<u8>,
    /// The partitions whose export ends at an open transaction.
    pub incomplete: Vec<String>,
}

/// Prepares a queue for an import, unless the import has begun before.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent options of a request")]
pub struct ImportStart {
    /// The queue to import into, and the scope of the export.
    pub selection: Selection,
    /// The ID of the export.
    pub export: Uuid,
    /// Those of a queue that the import creates. With `None`, no group is created either.
    pub options: Option<OptionChanges>,
    /// Whether they also replace those of a queue that exists.
    pub replaces_options: bool,
    /// The groups that it must never create, because the export hides their filters.
    pub hidden_groups: Vec<String>,
    /// Whether the exported queue was encrypted. The import is then refused unless this one is.
    pub was_encrypted: bool,
    /// Each group's name, whether it conflates, and its filter. Those that exist stay as they are.
    pub groups: Vec<(String, bool, Option<WantedFilter>)>,
    /// Whether the position of an earlier import is forgotten.
    pub restarts: bool,
    /// Each group without a subscription, and the partitions in which it starts at the oldest
    /// message unless it has a position there.
    pub positions: Vec<(String, Vec<String>)>,
    /// Whether success is answered with [`Imported::Report`].
    pub reports: bool,
}

impl ImportStart {
    /// One without options and groups.
    pub fn new(selection: Selection, export: Uuid) -> Self {
        Self {
            selection,
            export,
            options: None,
            replaces_options: false,
            hidden_groups: Vec::new(),
            was_encrypted: false,
            groups: Vec::new(),
            restarts: false,
            positions: Vec::new(),
            reports: false,
        }
    }
}

/// Some items of an export. They are stored in one entry together with the importer's position.
#[derive(Clone, Debug)]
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
    /// Whether success is answered with [`Imported::Report`].
    pub reports: bool,
}

impl ImportBatch {
    /// The arguments are the fields of the same names.
    pub fn new(
        (tenant, queue): (Tenant, String),
        export: Uuid,
        positions: (String, String),
        items: Vec<Item>,
    ) -> Self {
        Self { tenant, queue, export, positions, items, redelivers: false, reports: false }
    }
}

/// The result of a step of an import.
#[derive(Clone, Debug, PartialEq, Eq)]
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
    /// In place of [`Imported::At`] and [`Imported::BegunWithoutOptions`], if the request asks.
    Report(Box<ImportReport>),
}

/// What a step of an import has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportReport {
    /// As in [`Imported::At`].
    pub position: String,
    /// Whether it has begun the import, and the options of the export were not applied.
    pub lacks_options: bool,
    /// Whether it has begun the import in a queue that had partitions or groups.
    pub was_in_use: bool,
    /// The groups that it has created.
    pub created_groups: BTreeSet<String>,
    /// The groups that the export names, and that the queue neither has nor gets.
    pub skipped_groups: BTreeSet<String>,
    /// The dead letters that the queue had already.
    pub known_letters: u64,
}

impl Imported {
    /// The result for a request with this value of `reports`.
    pub fn of(report: ImportReport, reports: bool) -> Self {
        match report {
            _ if reports => Self::Report(Box::new(report)),
            ImportReport { lacks_options: true, .. } => Self::BegunWithoutOptions,
            ImportReport { position, .. } => Self::At(position),
        }
    }
}
