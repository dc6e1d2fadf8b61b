//! Sealing, opening and filling the filters read and write in small pieces, however long a file is.

use std::path::Path;
use std::sync::atomic::Ordering;

use queen_io::Disk;
use queen_qlog::{DurablePoint, Options};
use queen_record::ids::Micros;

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
