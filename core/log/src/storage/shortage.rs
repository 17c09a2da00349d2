//! Retries with backoff while the process is out of file descriptors or memory.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_wire::base::{Backoff, may_block};
use rustix::io::Errno;

use super::ErrorClass;

const BACKOFF: Backoff = Backoff::from_millis(2, 250);
/// The total time a thread keeps retrying one file operation. That is long enough for the
/// components that cache open files to notice the shortage and close some.
const MAX_TOTAL_WAIT: Duration = Duration::from_secs(10);

/// The number of calls that hit a resource shortage.
static SHORTAGES: AtomicU64 = AtomicU64::new(0);

/// Whether opening a file failed on the per-process or system-wide descriptor limit. No other call
/// returns these errors.
pub(super) fn is_out_of_descriptors(error: &io::Error) -> bool {
    let number = error.raw_os_error().map(Errno::from_raw_os_error);
    matches!(number, Some(Errno::MFILE | Errno::NFILE))
}

/// How many times opening a file failed for lack of descriptors or memory. When this grows,
/// components that cache open files should close some.
#[must_use]
pub fn shortages() -> u64 {
    SHORTAGES.load(Ordering::Relaxed)
}

/// Makes a call, and retries it with backoff on a resource shortage if this thread may block.
#[expect(clippy::disallowed_methods, reason = "only threads that may block sleep here")]
pub(super) fn retry_on_shortage<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut failures = 0;
    let mut waited = Duration::ZERO;
    loop {
        let error = match call() {
            Err(error) if ErrorClass::of(&error) == ErrorClass::Shortage => error,
            other => return other,
        };
        SHORTAGES.fetch_add(1, Ordering::Relaxed);
        if !may_block() || waited >= MAX_TOTAL_WAIT {
            return Err(error);
        }
        failures += 1;
        let pause = BACKOFF.delay(failures);
        std::thread::sleep(pause);
        waited += pause;
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::{allow_blocking, without_blocking};

    use super::*;

    fn after(failures: u32) -> io::Result<u32> {
        let mut calls = 0;
        retry_on_shortage(|| {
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
                let damaged = retry_on_shortage(|| {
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
