//! `queen export --backup`: unpacks a backup, starts its state without a node, and reads it as a node would.

use std::path::Path;
use std::sync::Arc;

use parking_lot::RwLock;
use queen_broker::api::{CallError, Selection};
use queen_broker::cipher::{Vault, VaultCounters};
use queen_broker::prepare::{ClockIds, MintIds};
use queen_broker::{LeaderClock, PageLimits};
use queen_cli::Export;
use queen_cli::backup::said;
use queen_cli::interrupt::OnSignal;
use queen_config::Environment;
use queen_groups::layout;
use queen_io::{Disk, RealDisk, ScratchDisk, SystemClock};
use queen_lookup::Reader;
use queen_qlog::Damage;
use queen_record::ids::{Micros, Tenant, Uuid};
use queen_terminal::failure::Failure;
use queen_views::{ExportSource, Storage, Views};

use crate::examine::doctor;
use crate::{groups, restore};

/// A start without a node keeps every dead letter in memory.
struct InMemory;

impl Storage for InMemory {
    fn letter_rows(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, CallError> {
        Ok(vec![None; keys.len()])
    }

    fn report_damage(&self, damage: Damage) -> CallError {
        CallError::Internal(damage.to_string())
    }
}

/// Exports from the backup at `from`.
///
/// # Errors
/// The backup is damaged or lacks the queue, or the output cannot be written.
pub fn run(
    args: &Export,
    (from, tenant): (&Path, Option<&str>),
    environment: &Environment,
) -> Result<(), Failure> {
    let tenant = tenant.map_or(Some(Tenant::DEFAULT), |id| Uuid::parse(id).map(Tenant));
    let ((queue, _), tenant) =
        (args.scope(), tenant.ok_or_else(|| Failure::said("--tenant is not a UUID"))?);
    // The directory is dropped first, so a signal during its removal still finds the guard.
    let (_on_signal, unpacked) = OnSignal::remove(|| {
        let created = tempfile::Builder::new().prefix("queen-export-").tempdir();
        let directory = created.map_err(said(&std::env::temp_dir(), "cannot be written"))?;
        Ok((directory.path().to_owned(), directory))
    })?;
    // One level down, so that unpacking cannot create it again once a signal has removed it.
    let root = &unpacked.path().join("data");
    RealDisk.create_dir(root).map_err(said(root, "cannot be created"))?;
    let missing = || Failure::said(format!("the backup has no queue {queue} of tenant {tenant}"));
    // The settings first: a wrong one costs no copy.
    doctor::target(root, environment)?;
    restore::unpack(from, root)?;
    let disk: Arc<dyn Disk> = Arc::new(ScratchDisk::new(Arc::new(RealDisk), root));
    for group in 0..groups::count(root)? {
        let target = doctor::target(&layout::group_dir(root, group), environment)?;
        let opened = queen_doctor::start(&disk, &target)
            .map_err(|error| Failure::said(format!("the backup cannot be opened: {error}")))?;
        let Some(row) = opened.state.queue(tenant, queue) else { continue };
        let separator = opened.state.own_limits(row, "").and_then(|it| it.separator.clone());
        let selection =
            Selection::new(tenant, queue.to_owned(), args.resolve(separator.as_deref())?);
        let clock = Arc::new(LeaderClock::new(Arc::new(SystemClock::new())));
        let id = ClockIds::new(clock.clone(), Micros(0)).mint(1).pop().unwrap_or_default();
        let noop = metrics::Counter::noop;
        let reader = Reader::new(
            opened.qlog,
            Arc::new(Vault::new(
                target.key.as_ref(),
                VaultCounters { sealed: noop(), opened: noop(), failed: noop() },
            )),
        );
        let views = Views::new(
            Arc::new(RwLock::new(opened.state)),
            reader,
            clock,
            Box::new(InMemory),
            PageLimits::default(),
        );
        return args.write(|cursor| {
            let source = ExportSource::Backup;
            let page = queen_views::export(&views, source, &selection, id, cursor.as_deref());
            let page = page.map_err(|error| Failure::said(error.to_string()))?;
            page.map(|page| page.lines).ok_or_else(missing)
        });
    }
    Err(missing())
}
