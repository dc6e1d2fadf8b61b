//! How many bytes Rust code holds.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A count in cache lines of its own. It goes round: where more is freed than taken it is below zero.
#[repr(align(128))]
struct Place(AtomicUsize);

/// What the first threads took less what they freed, each in its place. They live as long as the process.
static OWN: [Place; 64] = [const { Place(AtomicUsize::new(0)) }; 64];

/// The same of all others, which share places.
static SHARED: [Place; 64] = [const { Place(AtomicUsize::new(0)) }; 64];

static THREADS: AtomicUsize = AtomicUsize::new(0);

#[derive(Clone, Copy)]
enum Of {
    /// One thread, which writes without waiting for others.
    One(&'static Place),
    Many(&'static Place),
}

thread_local! {
    /// This thread's place. It has no destructor, so it may be used as long as the thread allocates.
    static PLACE: Cell<Option<Of>> = const { Cell::new(None) };
}

/// Counts a block of `size` bytes, if there is one.
pub(crate) fn taken(block: *mut u8, size: usize) {
    if !block.is_null() {
        add(size);
    }
}

pub(crate) fn freed(size: usize) {
    add(size.wrapping_neg());
}

pub(crate) fn resized(before: usize, after: usize) {
    add(after.wrapping_sub(before));
}

pub(crate) fn in_use() -> u64 {
    let held = OWN.iter().chain(&SHARED).map(|place| place.0.load(Ordering::Relaxed));
    let sum = held.fold(0, usize::wrapping_add);
    // What is freed by a thread that was looked at late may be counted before it was taken.
    sum.cast_signed().max(0).unsigned_abs() as u64
}

fn add(bytes: usize) {
    match PLACE.get().or_else(take_place) {
        Some(Of::One(Place(held))) => {
            let before = held.load(Ordering::Relaxed);
            held.store(before.wrapping_add(bytes), Ordering::Relaxed);
        }
        Some(Of::Many(Place(held))) => {
            held.fetch_add(bytes, Ordering::Relaxed);
        }
        None => {}
    }
}

#[cold]
fn take_place() -> Option<Of> {
    let number = THREADS.fetch_add(1, Ordering::Relaxed);
    let shared = || SHARED.get(number % SHARED.len()).map(Of::Many);
    let place = OWN.get(number).map(Of::One).or_else(shared);
    PLACE.set(place);
    place
}
