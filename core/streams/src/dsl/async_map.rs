//! The async map: concurrent calls whose results keep the order of their records.

use std::fmt::Display;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use ottla_wire::base::Backoff;

use super::Stream;
use crate::fault::{Fault, Flow, guarded};
use crate::task::{Call, Continuation, Sleep};

const BACKOFF: Backoff = Backoff::from_millis(100, 6_400);

/// The limits of [`Stream::map_async`]. A number converts to it, as the concurrency.
#[derive(Clone, Copy, Debug)]
pub struct AsyncLimits {
    concurrency: usize,
    retries: u32,
    timeout: Duration,
}

impl AsyncLimits {
    /// Allows this many calls at a time in each task, with no retry and a timeout of 30 s.
    #[must_use]
    pub fn new(concurrency: usize) -> Self {
        Self { concurrency, retries: 0, timeout: Duration::from_secs(30) }
    }

    /// Repeats a failed call this often, after a backoff that doubles from 100 ms to 6.4 s.
    #[must_use]
    pub fn retries(self, retries: u32) -> Self {
        Self { retries, ..self }
    }

    /// Fails an attempt that takes longer.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    async fn call<T, E: Display>(
        self,
        sleep: Option<Sleep>,
        attempt: impl AsyncFn() -> Result<T, E>,
    ) -> Flow<T> {
        let mut failures = 0;
        loop {
            let (mut call, mut timeout) = (pin!(attempt()), sleep.map(|it| it(self.timeout)));
            let result = std::future::poll_fn(|cx| match guarded(|| Ok(call.as_mut().poll(cx)))? {
                Poll::Pending
                    if timeout.as_mut().is_some_and(|it| it.as_mut().poll(cx).is_ready()) =>
                {
                    let limit = format!("no result within {:?}", self.timeout);
                    Poll::Ready(Err(Fault::record("map_async", limit)))
                }
                polled => polled.map_err(|error| Fault::record("map_async", error)),
            });
            let result = result.await;
            if result.is_ok() || failures == self.retries {
                return result;
            }
            failures += 1;
            if let Some(sleep) = sleep {
                sleep(BACKOFF.delay(failures)).await;
            }
        }
    }
}

impl From<usize> for AsyncLimits {
    fn from(concurrency: usize) -> Self {
        Self::new(concurrency)
    }
}

impl<K: Clone + 'static, V: Clone + 'static> Stream<K, V> {
    /// Replaces each value by the result of an async call. Calls overlap, and their results keep
    /// the order of the input. A call that still fails after its retries follows the error policy.
    ///
    /// A commit waits for the calls in flight. Uncommitted calls are repeated after a failure.
    pub fn map_async<V2: 'static, E: Display, F: Future<Output = Result<V2, E>>>(
        &self,
        limits: impl Into<AsyncLimits>,
        map: impl Fn(K, V) -> F + Send + Sync + 'static,
    ) -> Stream<K, V2> {
        let (limits, map) = (limits.into(), Arc::new(map));
        if limits.concurrency == 0 {
            self.step.refuse("map_async needs a concurrency of at least 1".to_owned());
        }
        let index = {
            let steps = &mut self.step.graph.edit().async_steps;
            steps.push(limits.concurrency);
            steps.len() - 1
        };
        self.pipe(self.step.then("map_async"), move |cx, key, value, time, out| {
            let (key, value, out, map) = (key.clone(), value.clone(), out.clone(), map.clone());
            let sleep = cx.settings.sleep;
            let lineage = cx.lineage;
            let call = Call::new(async move {
                let attempt = async || map(key.clone(), value.clone()).await;
                let result = limits.call(sleep, attempt).await;
                let next: Continuation = Box::new(move |cx| {
                    cx.with_lineage(lineage, |cx| out.emit(cx, &key, &result?, time))
                });
                next
            });
            cx.staged_calls.push((index, call));
            Ok(())
        })
    }
}
