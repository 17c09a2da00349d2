//! The binary's memory allocator.
#![expect(unsafe_code, reason = "mimalloc's options have only a C interface")]

use std::ffi::{c_int, c_long};

use rustix::process::{Resource, getrlimit};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `mi_option_arena_reserve`, the size of a new arena in KiB, which the Rust bindings lack.
const ARENA_RESERVE: c_int = 23;
/// Up to this limit, the first arena of 128 MiB is a large part of the heap. That matters because
/// pages outside an arena are not reused once their thread has ended.
const SMALL_LIMIT_BYTES: u64 = 512 << 20;

unsafe extern "C" {
    fn mi_option_set(option: c_int, value: c_long);
}

/// Under a small `ulimit -d`, keeps the allocator to its first arena. Must precede other threads.
///
/// An arena is never unmapped, so it counts against that limit even when it is empty. After one
/// peak, arenas would leave no room for a thread's stack or a large buffer.
pub(crate) fn adapt_to_data_limit() {
    if getrlimit(Resource::Data).current.is_some_and(|limit| limit <= SMALL_LIMIT_BYTES) {
        // The first allocation creates the first arena.
        drop(std::hint::black_box(Box::new(0_u8)));
        // SAFETY: no other thread reads the option, and mimalloc takes 0 to mean no further arenas.
        unsafe { mi_option_set(ARENA_RESERVE, 0) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    unsafe extern "C" {
        safe fn mi_option_get(option: c_int) -> c_long;
    }

    #[test]
    fn the_option_number_is_that_of_the_arena_size() {
        assert_eq!(mi_option_get(ARENA_RESERVE), 1 << 20);
    }
}
