//! Sealing, opening and filling the filters read and write in small pieces, however long a file is.

use std::path::Path;
use std::sync::atomic::Ordering;

use queen_io::Disk;
use queen_qlog::{DurablePoint, Options, Rewrite};
use queen_record::ids::{LogId, Micros};

use crate::common::watched::Watched;
use crate::common::{DIR, Model, commit, open, options, reopen};

const PIECE_MAX: usize = 128 * 1024;

#[test]
fn no_piece_is_long() {
    let disk = Watched::default();
    let (sim, longest) = (&disk.sim, || disk.counts.longest.swap(0, Ordering::SeqCst));
    let settings = Options { prealloc_kb: 0, ..options(DIR, 600_000) };
    let mut model = Model::default();
    let qlog = open(&disk, settings.clone());
    // One full file, and a record in the next.
    for group in 0..200 {
        let targets: Vec<(u64, u64)> = (0..25).map(|p| (10_000, (p * 7 + group) % 400)).collect();
        commit(&qlog, &[model.entry(&targets, 1, 60, &[])]);
        if qlog.stats().rolls == 1 {
            break;
        }
    }
    assert_eq!(qlog.stats().rolls, 1);
    longest();
    while qlog.background().unwrap() {}
    let sealing = longest();
    assert!(sealing > 0 && sealing <= PIECE_MAX, "sealing: {sealing}");
    let side = |ext: &str| Path::new(DIR).join(format!("q10000/r00000001.{ext}"));
    let files = ["qidx", "qhsh"].map(|ext| sim.contents(&side(ext)).unwrap());
    assert!(files.iter().all(|file| file.len() > PIECE_MAX), "the file is too small to tell");
    drop(qlog);
    let qlog = open(&disk, settings.clone());
    qlog.hashes_since(Micros(0), &mut |_, _, _, _, _| {}).unwrap();
    let opening = longest();
    assert!(opening > 0 && opening <= PIECE_MAX, "opening: {opening}");
    drop(qlog);
    sim.remove_file(&side("qhsh")).unwrap();
    drop(reopen(&disk, settings, &DurablePoint::default()).unwrap());
    let rebuilding = longest();
    assert!(rebuilding > 0 && rebuilding <= PIECE_MAX, "rebuilding: {rebuilding}");
    assert!(files == ["qidx", "qhsh"].map(|ext| sim.contents(&side(ext)).unwrap()));
}

#[test]
fn side_files_and_rewrites_leave_few_dirty_pages() {
    const DIRTY_MAX: u64 = 2 << 20;
    let disk = Watched::default();
    let most_dirty = || disk.counts.most_dirty.swap(0, Ordering::SeqCst);
    let mut model = Model::default();
    let qlog = open(&disk, Options { prealloc_kb: 0, ..options(DIR, 6 << 20) });
    let targets: Vec<(u64, u64)> = (0..1000).map(|partition| (10_000, partition)).collect();
    while qlog.stats().rolls == 0 {
        commit(&qlog, &[model.entry(&targets, 1, 20, &[])]);
    }
    most_dirty();
    while qlog.background().unwrap() {}
    let sealing = most_dirty();

    qlog.point_written(&qlog.durable_point(model.last()));
    qlog.set_floor(model.last());
    let done =
        crate::common::rewrite(&qlog, LogId(10_000), 1, &mut |record| record.partition.0 > 0)
            .unwrap();
    let rewriting = most_dirty();

    let index = disk.sim.contents(&Path::new(DIR).join("q10000/r00000001.qidx")).unwrap();
    assert!(index.len() as u64 > DIRTY_MAX, "the index is too small to tell");
    assert!(matches!(done, Rewrite::Planned(len) if len > DIRTY_MAX), "{done:?}");
    assert!(sealing.max(rewriting) <= DIRTY_MAX, "sealing: {sealing}, rewriting: {rewriting}");
}
