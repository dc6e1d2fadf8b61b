//! Copies of the store: they start empty, are verified, and never cost the store anything.

use std::fs;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use queen_io::{SimDisk, Space};
use queen_space::{Account, Marks};
use queen_state::Keyspace;

use super::{Place, load};
use crate::{Change, Checkpoint, CopyError, LmdbStore};

fn put(store: &mut LmdbStore, keys: impl Iterator<Item = u64>, value: Option<&[u8]>) {
    let change = |key: u64| Change {
        keyspace: Keyspace::Kv,
        // Random order.
        key: key.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes().to_vec(),
        value: value.map(<[u8]>::to_vec),
    };
    store.write(&mut keys.map(change)).unwrap();
}

fn account(available: u64) -> Account {
    let disk = SimDisk::new();
    disk.set_space(Space { used: 0, available, files_percent: 0 });
    Account::new(Arc::new(disk), "/".into(), Marks::default())
}

#[test]
fn a_copy_ignores_the_file_that_an_earlier_one_has_left() {
    let place = Place::new();
    let mut store = place.open();
    put(&mut store, 0..50, Some(b"value"));
    let first = place.root.path().join("first");
    store.copy_image(&first).unwrap();
    put(&mut store, 0..10, None);
    let leave_file = || {
        fs::create_dir(place.directory().join("new")).unwrap();
        fs::copy(&first, place.directory().join("new/data.mdb")).unwrap();
    };
    leave_file();
    let second = place.root.path().join("second");
    store.copy_image(&second).unwrap();
    assert_eq!(Place::with_file(&fs::read(second).unwrap()).open().verify().unwrap(), 40);
    leave_file();
    assert!(store.rewrite(u64::MAX).unwrap());
    drop(store);
    assert_eq!(place.open().verify().unwrap(), 40);
}

#[test]
fn a_copy_that_does_not_verify_replaces_nothing() {
    let place = Place::new();
    let mut store = place.open();
    put(&mut store, 0..50, Some(b"a value to damage"));
    let rows = load(&mut store).unwrap().0;
    store.on_commit = Some(Box::new(|path| {
        let bytes = fs::read(path)?;
        let at = bytes.windows(6).position(|it| it == b"damage").unwrap();
        fs::OpenOptions::new().write(true).open(path)?.write_all_at(b"D", at as u64)
    }));
    let error = store.rewrite_within(&account(1 << 30)).unwrap_err();
    assert!(matches!(error, CopyError::Dropped(_)), "{error}");
    assert!(!place.directory().join("new").exists());
    store.on_commit = None;
    assert_eq!(load(&mut store).unwrap().0, rows);
    store.rewrite_within(&account(1 << 30)).unwrap();
    put(&mut store, 50..60, Some(b"later"));
    assert_eq!(store.verify().unwrap(), 60);
}

#[test]
fn a_copy_fills_its_pages_and_stays_within_its_claim() {
    let place = Place::new();
    let mut store = place.open();
    put(&mut store, 0..1000, Some(&[7; 1500]));
    let error = store.rewrite_within(&account(2 << 20)).unwrap_err();
    let CopyError::NoRoom(no_room) = error else { panic!("{error}") };
    assert!(!place.directory().join("new").exists());
    assert!(no_room.wanted < 1000 * 2048 * 3 / 2, "{no_room}");
    // A larger volume has larger reserves.
    store.rewrite_within(&account(no_room.wanted * 9 / 8)).unwrap();
    let rows_per_page = (store.page_len - 16) / 1540;
    let pages = place.bytes().len() / store.page_len;
    assert!(pages <= 1000 / rows_per_page + 40, "{pages} pages");
}

#[test]
fn deleted_rows_that_are_still_in_the_delta_count_towards_a_compaction() {
    let place = Place::new();
    let mut store = place.open();
    let value = vec![7; 100_000];
    put(&mut store, 0..20, Some(&value));
    store.tuning.dense_bytes = 0;
    store.tuning.slice_bytes = value.len();
    put(&mut store, 20..30, Some(&value));
    put(&mut store, 0..30, None);
    // Neither the table nor the delta reaches this alone.
    store.tuning.compact_bytes.1 = 2_700_000;
    let account = account(1 << 30);
    assert_eq!(store.compact_within(&account, false).unwrap(), 0);
    while store.merge().unwrap().more {}
    assert!(store.compact_within(&account, false).unwrap() > 2_700_000);
}
