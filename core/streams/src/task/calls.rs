//! The calls of a task's async steps. They run concurrently and finish in the order of their
//! records.

use std::collections::VecDeque;
use std::task::Poll;

use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesOrdered;
use ottla_wire::record::RecordCursor;

use super::Context;
use super::context::failed_input;
use crate::fault::{FailedRecord, Fault, Flow};

/// Passes the result of a call to the following steps.
pub(crate) type Continuation = Box<dyn FnOnce(&mut Context) -> Flow>;

/// What caused a call, for headers and for the error policy.
#[derive(Clone)]
pub(super) enum Origin {
    Input { source: usize, record: RecordCursor },
    Due(Box<FailedRecord>),
}

pub(crate) struct Call {
    future: LocalBoxFuture<'static, Continuation>,
    pub(super) origin: Option<Origin>,
}

impl Call {
    pub(crate) fn new(future: impl Future<Output = Continuation> + 'static) -> Self {
        Self { future: Box::pin(future), origin: None }
    }
}

#[derive(Default)]
struct Step {
    concurrency: usize,
    /// The calls beyond the concurrency. No step before this one runs while it is full, so they
    /// stem from one record.
    waiting: VecDeque<LocalBoxFuture<'static, Continuation>>,
    running: FuturesOrdered<LocalBoxFuture<'static, Continuation>>,
    origins: VecDeque<Origin>,
}

impl Step {
    fn is_full(&self) -> bool {
        self.origins.len() >= self.concurrency
    }
}

pub(super) struct Calls(Vec<Step>);

impl Calls {
    pub(super) fn new(concurrency: &[usize]) -> Self {
        Self(
            concurrency
                .iter()
                .map(|&concurrency| Step { concurrency, ..Step::default() })
                .collect(),
        )
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|step| step.origins.is_empty())
    }

    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.0.iter().any(Step::is_full)
    }

    /// Takes over the staged calls. `origin` is for those that have none.
    #[inline]
    pub(super) fn accept(&mut self, cx: &mut Context, origin: impl Fn() -> Option<Origin>) {
        if cx.staged_calls.is_empty() {
            return;
        }
        for (step, call) in cx.staged_calls.drain(..) {
            let origin = call.origin.or_else(&origin).expect("every call has a cause");
            self.0[step].origins.push_back(origin);
            self.0[step].waiting.push_back(call.future);
        }
    }

    /// Polls the calls, and continues after one that is ready. Returns whether there was one.
    #[inline]
    pub(super) fn poll(&mut self, cx: &mut Context, waker: &std::task::Waker) -> Flow<bool> {
        // Later steps come first, and a full one holds back those before it.
        for step in self.0.iter_mut().rev() {
            while step.running.len() < step.concurrency
                && let Some(future) = step.waiting.pop_front()
            {
                step.running.push_back(future);
            }
            let polled = step.running.poll_next_unpin(&mut std::task::Context::from_waker(waker));
            if let Poll::Ready(Some(continuation)) = polled {
                let origin = step.origins.pop_front().expect("each call has an origin");
                resume(cx, &origin, continuation)?;
                self.accept(cx, || Some(origin.clone()));
                return Ok(true);
            }
            if step.is_full() {
                break;
            }
        }
        Ok(false)
    }
}

fn resume(cx: &mut Context, origin: &Origin, continuation: Continuation) -> Flow {
    match origin {
        Origin::Due(record) => cx.atomically(None, |_| (**record).clone(), continuation),
        Origin::Input { source, record } => {
            let record = record.peek().map_err(Fault::fatal)?;
            let origin =
                |plan: &crate::plan::Plan| failed_input(&plan.sources[*source].topic, &record);
            cx.atomically(Some(&record), origin, continuation)
        }
    }
}
