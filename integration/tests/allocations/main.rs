//! Tests that count allocations. They need a global allocator, and so an executable of their own.
#![expect(unsafe_code, reason = "GlobalAlloc is an unsafe trait")]

mod produce_allocations;
mod producer_memory;
mod reserved_memory;

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

// The counters are per thread, so that tests that run in parallel do not disturb each other.
thread_local! {
    /// The number of allocations.
    static CALLS: Cell<usize> = const { Cell::new(0) };
    /// The bytes allocated and not yet freed.
    static HELD: Cell<usize> = const { Cell::new(0) };
    /// The maximum of `HELD`.
    static PEAK: Cell<usize> = const { Cell::new(0) };
}

struct Counting;

// SAFETY: every call goes to the system allocator unchanged, and the counters own no memory.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let held = HELD.get().saturating_add(layout.size());
        CALLS.set(CALLS.get() + 1);
        HELD.set(held);
        PEAK.set(PEAK.get().max(held));
        // SAFETY: the caller guarantees a valid layout.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        HELD.set(HELD.get().saturating_sub(layout.size()));
        // SAFETY: the caller guarantees that the pointer was allocated with this layout.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;
