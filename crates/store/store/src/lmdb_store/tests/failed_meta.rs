//! The file that LMDB leaves when the write of a meta page fails. `failing_store.rs` in the broker's tests makes LMDB leave it.

use super::*;

/// `after`, with the last page and the commit number of `before` in both meta pages.
fn interrupted(before: &[u8], after: &[u8]) -> Vec<u8> {
    let mut bytes = after.to_vec();
    for numbers in [136..152, 4096 + 136..4096 + 152] {
        bytes[numbers.clone()].copy_from_slice(&before[numbers]);
    }
    bytes
}

#[test]
fn an_interrupted_commit_is_completed() {
    for pair in history(12, 10).windows(2) {
        let ((before, _), (after, model)) = (&pair[0], &pair[1]);
        let bytes = interrupted(before, after);
        assert!(bytes != *after && verify(&bytes).unwrap() == *model);
        let place = Place::with_file(&bytes);
        assert!(load(&mut place.open()).unwrap().0 == *model);
        assert!(place.bytes() == *after);
    }
}

#[test]
fn no_flipped_bit_beside_an_interrupted_commit_brings_an_older_checkpoint_back() {
    for pair in history(5, 10).windows(2) {
        let bytes = interrupted(&pair[0].0, &pair[1].0);
        for bit in (0..160 * 8).chain(4096 * 8..(4096 + 160) * 8) {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            check_damaged(&flipped, &pair[1].1, &format!("bit {bit}"));
        }
    }
}
