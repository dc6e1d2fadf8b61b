//! Stores from systems with other page sizes.

use super::*;

/// Makes LMDB create a store as it does on a system with this page size, by giving it two empty meta pages to start from.
fn create(place: &Place, page_len: u32) {
    let store = place.open();
    let making = place.directory().join(MAKING);
    fs::create_dir(&making).unwrap();
    drop(Env::open(&making, EnvOptions { map_bytes: 1 << 20, tables_max: TABLES_MAX }).unwrap());
    let native = fs::read(making.join("data.mdb")).unwrap();
    let pages = native.chunks(native.len() / 2).flat_map(|page| {
        let mut page = page.to_vec();
        page.resize(page_len as usize, 0);
        page[40..44].copy_from_slice(&page_len.to_le_bytes());
        page
    });
    fs::write(making.join("data.mdb"), pages.collect::<Vec<_>>()).unwrap();
    store.make().unwrap();
}

#[test]
fn a_store_with_any_page_size_is_read_and_written() {
    for page_len in [4096, 8192, 16_384, 32_768] {
        let (place, mut model) = (Place::new(), Model::new());
        create(&place, page_len);
        for seed in 0..6 {
            let mut store = place.open_eager();
            assert_eq!(load(&mut store).unwrap().0, model);
            store.write(&mut random_changes(&mut model, seed, 300).into_iter()).unwrap();
        }
        assert_eq!(verify(&place.bytes()).unwrap(), model);
        assert_eq!(place.bytes()[40..44], page_len.to_le_bytes());
    }
}
