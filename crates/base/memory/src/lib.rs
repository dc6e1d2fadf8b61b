//! The allocators of the process, and how much they have handed out.
//!
//! What one thread allocates here another one frees, all the time: those that serve, and the core. The allocator of the C library
//! takes a lock for that, so Rust code has one without; C code, which is LMDB's pages and the compression, keeps the C library's.
#![expect(unsafe_code, reason = "allocators")]

mod c;
mod counts;
mod requests;

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_void;

use mimalloc::MiMalloc;

pub use c::{bound, trim};
pub use requests::{RELEASE_POLL, receive, release_if_requested, request_release};

/// The allocator of a program: `#[global_allocator] static ALLOCATOR: Allocator = Allocator;`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Allocator;

/// Every block of mimalloc has this alignment. Its functions that take an alignment are slower, and
/// pad most large blocks.
const NATURAL_ALIGNMENT: usize = size_of::<usize>();

// These are mimalloc's declarations.
unsafe extern "C" {
    fn mi_malloc(size: usize) -> *mut c_void;
    fn mi_collect(force: bool);
}

// SAFETY: every call goes to an allocator that keeps the contract, with what the caller gave, and so does what it returns.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let block = if layout.align() <= NATURAL_ALIGNMENT {
            // SAFETY: any size is valid, and `MiMalloc` frees and resizes all blocks alike.
            unsafe { mi_malloc(layout.size()).cast() }
        } else {
            // SAFETY: as the caller promised.
            unsafe { MiMalloc.alloc(layout) }
        };
        counts::taken(block, layout.size());
        block
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as the caller promised.
        let block = unsafe { MiMalloc.alloc_zeroed(layout) };
        counts::taken(block, layout.size());
        block
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        counts::freed(layout.size());
        // SAFETY: as the caller promised.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as the caller promised.
        let moved = unsafe { MiMalloc.realloc(block, layout, size) };
        if !moved.is_null() {
            counts::resized(layout.size(), size);
        }
        moved
    }
}

/// Returns freed memory of both allocators to the system now. An idle process would otherwise keep it. Takes milliseconds.
pub fn release() {
    // SAFETY: it may be called on any thread, and moves nothing that is in use.
    unsafe { mi_collect(true) };
    trim();
}

/// What both allocators have handed out and not got back, in bytes, in a process whose allocator is [`Allocator`].
pub fn in_use_bytes() -> u64 {
    counts::in_use() + c::in_use()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    /// Whatever else the process does meanwhile is small beside it.
    const BYTES: usize = 64 << 20;

    fn grew_by(before: u64, wanted: usize) -> bool {
        in_use_bytes().abs_diff(before + wanted as u64) < (BYTES / 4) as u64
    }

    #[test]
    fn every_block_has_its_alignment() {
        for align in [1, 8, 16, 64] {
            let layouts = (1..3000).map(|size| Layout::from_size_align(size, align).unwrap());
            // SAFETY: no size is zero.
            let blocks: Vec<_> = layouts.map(|it| (unsafe { ALLOCATOR.alloc(it) }, it)).collect();
            for (block, layout) in blocks {
                assert!(!block.is_null() && block.addr().is_multiple_of(align), "{layout:?}");
                // SAFETY: it was allocated with this layout.
                unsafe { ALLOCATOR.dealloc(block, layout) };
            }
        }
    }

    #[test]
    fn what_is_handed_out_is_counted_until_it_is_freed() {
        let before = in_use_bytes();
        let mut held = vec![0_u8; BYTES];
        assert!(grew_by(before, BYTES));
        held.reserve_exact(BYTES);
        assert!(grew_by(before, 2 * BYTES));
        held.shrink_to(0);
        assert!(grew_by(before, BYTES));
        // Freed by another thread than the one that took it.
        std::thread::spawn(move || drop(held)).join().unwrap();
        assert!(grew_by(before, 0));
    }
}
