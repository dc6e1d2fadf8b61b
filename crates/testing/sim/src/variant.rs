//! The layouts in which the workload is run.

use queen_io::SimDisk;
use queen_record::layout::Shards;
use queen_sim_env::lmdb;

use crate::grouped;
use crate::node::{Setup, new_disk};
use crate::workload::{self, Run, overlap};

/// One way to lay a node out.
#[derive(Clone, Copy, Debug)]
pub struct Variant {
    /// Its name on the command line.
    pub name: &'static str,
    /// The layout.
    pub setup: Setup,
    /// Whether entries are written in groups.
    pub grouped: bool,
}

const PLAIN: Setup =
    Setup { segment_bytes: 2048, lanes: 1, shards: Shards::None, prealloc_kb: 0, precreate: true };

/// The layouts of the main script.
pub const VARIANTS: [Variant; 7] = [
    Variant { name: "plain", setup: PLAIN, grouped: false },
    Variant {
        name: "bare",
        setup: Setup { precreate: false, segment_bytes: 1024, ..PLAIN },
        grouped: false,
    },
    Variant {
        name: "zeros",
        setup: Setup { prealloc_kb: 2, segment_bytes: 4096, ..PLAIN },
        grouped: false,
    },
    Variant { name: "shards", setup: Setup { shards: Shards::Count(2), ..PLAIN }, grouped: false },
    Variant { name: "lanes", setup: Setup { lanes: 2, ..PLAIN }, grouped: false },
    Variant { name: "grouped", setup: Setup { segment_bytes: 1024, ..PLAIN }, grouped: true },
    Variant {
        name: "grouped-bare",
        setup: Setup { precreate: false, segment_bytes: 256, ..PLAIN },
        grouped: true,
    },
];

/// A busy node, which writes on its log thread.
const OVERLAP: Variant = Variant { name: "overlap", setup: PLAIN, grouped: false };
/// The same with the LMDB store, its delta and its merges.
pub(crate) const LMDB: Variant = Variant { name: "lmdb", ..OVERLAP };

/// The whole node, with its service and its background jobs, under an operator's work.
const NODE: Variant = Variant { name: "node", ..OVERLAP };

impl Variant {
    /// Every variant.
    pub fn all() -> impl DoubleEndedIterator<Item = Self> {
        VARIANTS.into_iter().chain([OVERLAP, LMDB, NODE])
    }

    /// Whether its calls can be made to fail. `simulate --alone` fails those of a node on LMDB.
    pub fn takes_faults(&self) -> bool {
        !self.grouped && ![LMDB.name, NODE.name].contains(&self.name)
    }

    /// Runs the script of a variant that is not grouped on a new disk.
    pub(crate) fn script(&self, disk: &SimDisk, seed: u64) -> Result<Run, String> {
        if self.name == NODE.name {
            return Ok(crate::cluster::record(disk, &self.setup, seed));
        }
        if self.name == LMDB.name {
            lmdb::install(disk)?;
        }
        let is_busy = [OVERLAP.name, LMDB.name].contains(&self.name);
        (if is_busy { overlap::run } else { workload::run })(disk, &self.setup, seed)
    }

    /// The variant of this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|variant| variant.name == name)
    }

    /// Runs the workload on an empty disk; `prepare` arms it first.
    ///
    /// # Errors
    /// Why the node does not start, or what the uncrashed run got wrong.
    pub fn run(&self, seed: u64, prepare: &dyn Fn(&SimDisk)) -> Result<(SimDisk, Run), String> {
        let disk = new_disk();
        if !self.grouped {
            prepare(&disk);
            let run = self.script(&disk, seed)?;
            return Ok((disk, run));
        }
        let plain = workload::run(&disk, &self.setup, seed)?;
        if let Some(reason) = plain.stopped {
            return Err(reason);
        }
        let disk = new_disk();
        prepare(&disk);
        let run = grouped::run(&disk, &self.setup, plain, seed)?;
        Ok((disk, run))
    }
}
