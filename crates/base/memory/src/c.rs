//! The allocator of the C library. Only glibc's can be tuned and asked; elsewhere these functions do nothing.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
use glibc as platform;
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
use portable as platform;

/// Fixes the size from which the C library takes an allocation from the system by itself and gives it back when it is
/// freed. Left alone it raises that size with every large allocation that is freed, and keeps such memory from then on.
/// To be called once, at the start of the process.
pub fn bound() {
    platform::bound();
}

/// Hands what C code has freed back to the system: the C library keeps it otherwise. Takes milliseconds, so it is for threads
/// that nobody waits for, after they let go of much.
pub fn trim() {
    platform::trim();
}

/// What C code holds, in bytes; 0 where the library does not say.
pub(crate) fn in_use() -> u64 {
    platform::in_use()
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
mod portable {
    pub(super) fn bound() {}

    pub(super) fn trim() {}

    pub(super) fn in_use() -> u64 {
        0
    }
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod glibc {
    use std::sync::LazyLock;

    use libc::{M_MMAP_THRESHOLD, M_TRIM_THRESHOLD, RTLD_DEFAULT, c_int, c_void};

    /// The C library's own first value.
    const LARGE_BYTES: c_int = 128 * 1024;

    type Mallinfo2 = unsafe extern "C" fn() -> libc::mallinfo2;

    /// Looked up at run time, because glibc has it only since 2.33.
    static MALLINFO2: LazyLock<Option<Mallinfo2>> = LazyLock::new(|| {
        // SAFETY: the name ends with NUL.
        let address = unsafe { libc::dlsym(RTLD_DEFAULT, c"mallinfo2".as_ptr()) };
        // SAFETY: the address is null, or that of a function with this signature.
        unsafe { std::mem::transmute::<*mut c_void, Option<Mallinfo2>>(address) }
    });

    pub(super) fn bound() {
        // SAFETY: mallopt takes two numbers and may be called at any time.
        unsafe {
            libc::mallopt(M_MMAP_THRESHOLD, LARGE_BYTES);
            libc::mallopt(M_TRIM_THRESHOLD, LARGE_BYTES);
        }
    }

    pub(super) fn trim() {
        // SAFETY: malloc_trim may be called at any time; it moves nothing that is in use.
        unsafe { libc::malloc_trim(0) };
    }

    pub(super) fn in_use() -> u64 {
        let Some(mallinfo2) = *MALLINFO2 else { return in_use_by_mallinfo() };
        // SAFETY: mallinfo2 takes nothing and may be called at any time.
        let info = unsafe { mallinfo2() };
        (info.uordblks + info.hblkhd) as u64
    }

    /// Each of the two counts wraps at 4 GiB.
    fn in_use_by_mallinfo() -> u64 {
        // SAFETY: mallinfo takes nothing and may be called at any time.
        let info = unsafe { libc::mallinfo() };
        u64::from(info.uordblks.cast_unsigned()) + u64::from(info.hblkhd.cast_unsigned())
    }

    #[cfg(test)]
    mod tests {
        use std::alloc::{GlobalAlloc, Layout, System};

        use super::*;

        #[test]
        fn both_functions_count_a_block_of_the_c_library() {
            let layout = Layout::new::<[u8; 4 << 20]>();
            // SAFETY: the size is not zero.
            let block = std::hint::black_box(unsafe { System.alloc(layout) });
            let counts = [in_use(), in_use_by_mallinfo()];
            // SAFETY: the block was allocated with this layout.
            unsafe { System.dealloc(block, layout) };
            assert!(counts.iter().all(|count| (4 << 20..8 << 20).contains(count)), "{counts:?}");
        }
    }
}
