//! The allocators of the process, and how much they have handed out.
//!
//! What one thread allocates here another one frees, all the time: those that serve, and the core. The allocator of the C library
//! takes a lock for that, so Rust code has one without; C code, which is LMDB's pages and the compression, keeps the C library's.
#![expect(unsafe_code, reason = "allocators")]

mod c;
mod counts;
mod requests;

use std::alloc::{GlobalAlloc, Layout};

use mimalloc::MiMalloc;

pub use c::{bound, trim};
pub use requests::{RELEASE_POLL, receive, release_if_requested, request_release};

/// The allocator of a program: `#[global_allocator] static ALLOCATOR: Allocator = Allocator;`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Allocator;

// SAFETY: every call goes to an allocator that keeps the contract, with what the caller gave, and so does what it returns.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as the caller promised.
        let block = unsafe { MiMalloc.alloc(layout) };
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
    unsafe extern "C" {
        fn mi_collect(force: bool);
    }
    // SAFETY: this is mimalloc's declaration. It may be called on any thread, and moves nothing that is in use.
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
