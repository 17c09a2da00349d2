//! Waiting until descriptors and memory can be had again.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_wire::base::may_block;
use rustix::io::Errno;

use super::Trouble;

/// The first pause; doubled up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);
/// How long a thread waits for one file, in all. Whoever may free descriptors has looked several
/// times by then.
const LONGEST: Duration = Duration::from_secs(10);

/// Calls that met a shortage.
static SHORTAGES: AtomicU64 = AtomicU64::new(0);

/// Whether a file could not be opened because this process, or the system, has as many open as it
/// may. No other call says that.
pub(super) fn no_descriptor(error: &io::Error) -> bool {
    let number = error.raw_os_error().map(Errno::from_raw_os_error);
    matches!(number, Some(Errno::MFILE | Errno::NFILE))
}

/// How often a file could not be opened for want of descriptors or memory. If that has grown,
/// whoever keeps files open for later should close some.
#[must_use]
pub fn shortages() -> u64 {
    SHORTAGES.load(Ordering::Relaxed)
}

/// Makes a call, again after a pause if there is a shortage and this thread may wait.
#[expect(clippy::disallowed_methods, reason = "only threads that may block come here to wait")]
pub(super) fn patiently<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut pause = FIRST_PAUSE;
    let mut waited = Duration::ZERO;
    loop {
        let error = match call() {
            Err(error) if Trouble::of(&error) == Trouble::Shortage => error,
            other => return other,
        };
        SHORTAGES.fetch_add(1, Ordering::Relaxed);
        if !may_block() || waited >= LONGEST {
            return Err(error);
        }
        std::thread::sleep(pause);
        waited += pause;
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::{allow_blocking, without_blocking};

    use super::*;

    fn after(failures: u32) -> io::Result<u32> {
        let mut calls = 0;
        patiently(|| {
            calls += 1;
            if calls <= failures { Err(io::ErrorKind::OutOfMemory.into()) } else { Ok(calls) }
        })
    }

    #[test]
    fn only_a_thread_that_may_block_waits() {
        assert_eq!(after(0).unwrap(), 1);
        assert!(after(1).is_err());
        std::thread::scope(|scope| {
            scope.spawn(|| {
                allow_blocking();
                assert_eq!(after(3).unwrap(), 4);
                let mut calls = 0;
                let damaged = patiently(|| {
                    calls += 1;
                    Err::<(), _>(io::Error::other("a bad sector"))
                });
                assert!(damaged.is_err() && calls == 1);
                assert!(without_blocking(|| after(1)).is_err());
                assert_eq!(after(1).unwrap(), 2);
            });
        });
        assert!(shortages() >= 4);
    }
}
