//! Counts work that is in flight, so that others can wait for its end.
//!
//! Work counts until its guard is dropped, so a panic or a lost message cannot leave the count too
//! high.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

/// A count of unfinished work. Its clones share the count.
#[derive(Clone, Debug, Default)]
pub struct InFlight(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    count: AtomicUsize,
    emptied: Notify,
}

/// One piece of work, which is in flight until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct InFlightGuard(Arc<Shared>);

impl InFlight {
    /// Counts one more piece of work.
    pub fn begin(&self) -> InFlightGuard {
        self.0.count.fetch_add(1, Ordering::SeqCst);
        InFlightGuard(Arc::clone(&self.0))
    }

    /// Counts a piece of work that must be the only one; `None` if another is in flight.
    pub fn begin_alone(&self) -> Option<InFlightGuard> {
        self.0.count.compare_exchange(0, 1, Ordering::SeqCst, Ordering::SeqCst).ok()?;
        Some(InFlightGuard(Arc::clone(&self.0)))
    }

    /// Whether no work is in flight.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.count.load(Ordering::SeqCst) == 0
    }

    /// Waits until no work is in flight.
    pub async fn wait_until_empty(&self) {
        loop {
            let mut emptied = pin!(self.0.emptied.notified());
            emptied.as_mut().enable();
            if self.is_empty() {
                return;
            }
            emptied.await;
        }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        if self.0.count.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.emptied.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn work_ends_also_if_its_task_panics() {
        let work = InFlight::default();
        let first = work.begin_alone().expect("nothing is in flight");
        assert!(work.begin_alone().is_none());
        let second = work.begin();
        drop(first);
        assert!(work.wait_until_empty().now_or_never().is_none());
        tokio::spawn(async move {
            let _second = second;
            panic!("the task fails");
        });
        work.wait_until_empty().await;
        assert!(work.begin_alone().is_some());
    }
}
