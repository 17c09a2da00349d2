//! A per-thread flag that says whether the thread may block. The runtime sets it on its worker
//! threads, and storage code reads it to choose between waiting out a resource shortage and failing
//! at once.

use std::cell::Cell;

thread_local! {
    static MAY_BLOCK: Cell<bool> = const { Cell::new(false) };
}

/// Marks the current thread as one that may block.
pub fn allow_blocking() {
    MAY_BLOCK.set(true);
}

/// Whether the current thread may block.
#[must_use]
pub fn may_block() -> bool {
    MAY_BLOCK.get()
}

/// Runs `work` with `may_block` returning false, so that a resource shortage fails at once. Used
/// for operations on a partition log that would otherwise wait forever for file descriptors held by
/// that same log.
pub fn without_blocking<T>(work: impl FnOnce() -> T) -> T {
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            MAY_BLOCK.set(self.0);
        }
    }
    let _restore = Restore(MAY_BLOCK.replace(false));
    work()
}
