//! A worker runs one handler at a time. It takes records from the window, retries them, applies the
//! error policy, and rebuilds the handler after a panic.

use std::cell::{Cell, RefCell};
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::LocalBoxFuture;
use ottla_runtime::monotonic_ms;
use ottla_wire::base::HashMap;
use tokio::sync::Notify;

use super::actor::ActorEnded;
use super::status::{Activity, Status};
use super::window::{Admission, Job, Window};
use super::{BoxError, Output, Permanent, Record, RecordHandler};
use crate::app::topic::is_fatal;
use crate::task::{catch_panic, dead_letter};
use crate::{
    AcknowledgeType, Codec, ConsumerRecord, Error, ErrorPolicy, NewRecord, ProduceError,
    ShareRecord,
};

/// How long a worker takes further records before it lets the session fetch and commit.
pub(super) const TIME_SLICE_MS: u64 = 5;
/// The most records between two reads of the clock, which cost more than a simple handler.
const CLOCK_STRIDE: u32 = 32;

/// What a session and its workers share.
pub(super) struct Work {
    pub(super) status: Arc<Status>,
    pub(super) window: RefCell<Window>,
    /// The error that stops the consumer.
    pub(super) failure: RefCell<Option<Error>>,
    /// Whether output has left the window and is not committed yet.
    pub(super) is_writing: Cell<bool>,
    /// Asks the session to commit at once.
    pub(super) commit_now: Notify,
    /// Notified after each commit, and when the session begins to drain.
    pub(super) changed: Notify,
}

/// A worker, whatever its handler's type.
pub(super) trait Worker {
    /// Handles `job` and, for one time slice, the records after it.
    fn run(self: Box<Self>, job: Job) -> LocalBoxFuture<'static, Box<dyn Worker>>;

    /// Handles a record of a queue.
    fn deliver<'a>(&'a mut self, record: &'a ShareRecord) -> LocalBoxFuture<'a, Verdict>;
}

/// How a queue acknowledges a record, and what to write before that.
pub(super) type Verdict = (AcknowledgeType, Vec<NewRecord>);

/// Creates the worker with a given index.
pub(super) type WorkerFactory = Rc<dyn Fn(Rc<Work>, usize) -> Box<dyn Worker>>;

pub(super) fn factory<K: Codec, V: Codec, H: RecordHandler<K, V>>(
    handlers: impl Fn() -> H + 'static,
) -> WorkerFactory {
    let handlers: Rc<dyn Fn() -> H> = Rc::new(handlers);
    // The reference is weak, so that the handlers end with the last worker, as at a rebalance.
    let shared = RefCell::new(Weak::new());
    Rc::new(move |work, index| {
        let idle_handlers: Rc<IdleHandlers<H>> = shared.borrow().upgrade().unwrap_or_default();
        shared.replace(Rc::downgrade(&idle_handlers));
        let factory = Rc::clone(&handlers);
        Box::new(TypedWorker {
            work,
            index,
            factory,
            handler: None,
            idle_handlers,
            resumed: None,
            types: PhantomData::<(K, V)>,
        })
    })
}

/// The handlers that own keys and have no record now, by index; `None` for a discarded one.
type IdleHandlers<H> = RefCell<HashMap<usize, Option<H>>>;

struct TypedWorker<K, V, H> {
    work: Rc<Work>,
    index: usize,
    factory: Rc<dyn Fn() -> H>,
    handler: Option<H>,
    idle_handlers: Rc<IdleHandlers<H>>,
    /// The index of the current handler, if it has had records before.
    resumed: Option<usize>,
    types: PhantomData<(K, V)>,
}

impl<K: Codec, V: Codec, H: RecordHandler<K, V>> Worker for TypedWorker<K, V, H> {
    fn run(mut self: Box<Self>, mut job: Job) -> LocalBoxFuture<'static, Box<dyn Worker>> {
        Box::pin(async move {
            let (until, mut handled) = (monotonic_ms() + TIME_SLICE_MS, 0_u32);
            loop {
                if let Some(index) = job.handler {
                    let known = self.idle_handlers.borrow_mut().remove(&index);
                    self.resumed = known.is_some().then_some(index);
                    self.handler = known.flatten();
                }
                let Some((_, output)) = self.process(&job.record, 1).await else { break };
                if let Some(index) = job.handler {
                    self.idle_handlers.borrow_mut().insert(index, self.handler.take());
                }
                self.activity().is_retrying.store(false, Relaxed);
                let mut window = self.work.window.borrow_mut();
                window.finish(&job, output);
                handled += 1;
                let is_due = handled.is_power_of_two() || handled.is_multiple_of(CLOCK_STRIDE);
                if is_due && monotonic_ms() >= until {
                    break;
                }
                let Some(next) = window.take() else { break };
                job = next;
            }
            self as Box<dyn Worker>
        })
    }

    fn deliver<'a>(&'a mut self, record: &'a ShareRecord) -> LocalBoxFuture<'a, Verdict> {
        Box::pin(async move {
            let verdict = self.process(record, record.delivery_count).await;
            self.activity().is_retrying.store(false, Relaxed);
            verdict.unwrap_or((AcknowledgeType::Release, Vec::new()))
        })
    }
}

impl<K: Codec, V: Codec, H: RecordHandler<K, V>> TypedWorker<K, V, H> {
    /// Returns `None` to leave the record unfinished.
    async fn process(&mut self, raw: &ConsumerRecord, delivery_count: u16) -> Option<Verdict> {
        let (mut attempts, mut undelivered) = (0_u32, 0_u32);
        loop {
            attempts = attempts.saturating_add(1);
            if self.handler.is_none() {
                self.handler = Some(Box::pin(self.start_handler(raw)).await?);
            }
            let record = match Record::decode(raw, delivery_count) {
                Ok(record) => record,
                Err(cause) => return self.work.give_up(raw, cause, attempts),
            };
            let (handler, mut output) = (self.handler.as_mut()?, Output::new());
            self.work.status.workers[self.index].begin(raw);
            let result = catch_panic(async { handler.handle(record, &mut output).await }).await;
            let result = match result {
                // The handler's state assumes output that cannot be written.
                Ok(Ok(())) => self.work.check(&output).inspect_err(|_| self.discard_handler()),
                Ok(failed) => failed,
                Err(panic) => {
                    self.discard_handler();
                    Err(panic.into())
                }
            };
            self.activity().end(result.is_ok());
            let Err(cause) = result else { return Some((AcknowledgeType::Accept, output.0)) };
            match cause.downcast::<Permanent>() {
                Ok(permanent) => return self.work.give_up(raw, permanent.0, attempts),
                Err(cause) if is_fatal(&cause) => return self.work.give_up(raw, cause, attempts),
                Err(cause) if cause.is::<ActorEnded>() => {
                    self.discard_handler();
                    attempts -= 1;
                    undelivered = undelivered.saturating_add(1);
                    Box::pin(self.back_off(raw, cause, undelivered)).await?;
                }
                Err(cause) if attempts > self.work.status.options.retries() => {
                    let status = &self.work.status;
                    let own = status.options.own_dead_letters.as_ref();
                    let is_last = own.is_some_and(|it| delivery_count >= it.last_delivery);
                    if status.options.leaves_failures_to_queue() && !is_last {
                        status.report(Error::of_record(raw, cause), "releasing a record");
                        return None;
                    }
                    return self.work.give_up(raw, cause, attempts);
                }
                Err(cause) => Box::pin(self.back_off(raw, cause, attempts)).await?,
            }
        }
    }

    /// Builds a handler. A failure is not the record's fault, so the error policy does not apply.
    async fn start_handler(&self, next: &ConsumerRecord) -> Option<H> {
        if self.work.status.options.concurrency == 1 || self.resumed.is_some() {
            self.work.output_committed(self.resumed).await?;
        }
        let mut failures = 0_u32;
        loop {
            self.activity().begin(next);
            let started = catch_panic(async {
                let mut handler = (self.factory)();
                handler.started().await.map(|()| handler)
            });
            let started = started.await.unwrap_or_else(|panic| Err(panic.into()));
            self.activity().end(false);
            let cause = match started {
                Ok(handler) => return Some(handler),
                Err(cause) => format!("cannot start the handler: {cause}"),
            };
            failures = failures.saturating_add(1);
            self.back_off(next, cause.into(), failures).await?;
        }
    }

    fn discard_handler(&mut self) {
        self.work.status.progress.lock().restarts += 1;
        // The destructor of a broken handler may panic too; the first failure is the one to report.
        _ = catch_unwind(AssertUnwindSafe(|| drop(self.handler.take())));
    }

    /// Waits before a retry. Returns `None` if the session begins to drain.
    async fn back_off(
        &self,
        record: &ConsumerRecord,
        cause: BoxError,
        failures: u32,
    ) -> Option<()> {
        let Work { status, changed, .. } = &*self.work;
        status.report(Error::of_record(record, cause), "retrying a record");
        self.activity().is_retrying.store(true, Relaxed);
        let draining = async {
            while !self.work.is_draining() {
                changed.notified().await;
            }
        };
        // A backoff of zero must still let the session run.
        tokio::task::yield_now().await;
        tokio::time::timeout(status.options.backoff.delay(failures), draining).await.err().map(drop)
    }
}

impl<K, V, H> TypedWorker<K, V, H> {
    fn activity(&self) -> &Activity {
        &self.work.status.workers[self.index]
    }
}

impl<K, V, H> Drop for TypedWorker<K, V, H> {
    fn drop(&mut self) {
        self.activity().end(false);
        self.activity().is_retrying.store(false, Relaxed);
    }
}

impl Work {
    pub(super) fn new(status: Arc<Status>) -> Rc<Self> {
        Rc::new(Self {
            window: RefCell::new(Window::new(
                status.options.concurrency,
                status.options.has_key_affinity,
            )),
            status,
            failure: RefCell::new(None),
            is_writing: Cell::new(false),
            commit_now: Notify::new(),
            changed: Notify::new(),
        })
    }

    fn is_draining(&self) -> bool {
        self.window.borrow().admission != Admission::All
    }

    /// Waits until a handler's output is committed. Returns `None` if the session begins to drain.
    async fn output_committed(&self, handler: Option<usize>) -> Option<()> {
        while self.is_writing.get()
            || !self.window.borrow().finished().output.is_empty()
            || handler.is_some_and(|handler| self.window.borrow().holds_output_of(handler))
        {
            if self.is_draining() {
                return None;
            }
            self.commit_now.notify_one();
            self.changed.notified().await;
        }
        Some(())
    }

    /// Rejects oversized output here, where the input that caused it is known.
    #[inline]
    fn check(&self, output: &Output) -> Result<(), BoxError> {
        let limit = self.status.options.settings.producer.batching.max_request_size;
        let Some(large) = output.0.iter().find(|it| it.weight() > limit) else { return Ok(()) };
        let cause = ProduceError::TooLarge { size: large.weight(), limit };
        Err(Permanent::error(Error::send(large.topic.clone(), cause)))
    }

    /// Applies the error policy. Returns `None` if the consumer stops.
    fn give_up(
        &self,
        record: &ConsumerRecord,
        mut cause: BoxError,
        attempts: u32,
    ) -> Option<Verdict> {
        let options = &self.status.options;
        let of_queue = options.own_dead_letters.as_ref().map(|it| &it.policy);
        let passed = match options.policy.as_ref().or(of_queue) {
            _ if is_fatal(&cause) => None,
            None if options.is_queue => Some((Vec::new(), "rejecting a record")),
            None | Some(ErrorPolicy::Stop) => None,
            Some(ErrorPolicy::Skip) => Some((Vec::new(), "skipping a record")),
            Some(ErrorPolicy::DeadLetter(topic)) => {
                let letter =
                    dead_letter(topic, &options.group, record, &cause.to_string(), attempts);
                let output = Output(vec![letter]);
                match self.check(&output) {
                    Ok(()) => Some((output.0, "sending a record to the dead-letter topic")),
                    Err(error) => {
                        cause = format!("{cause}; {error}").into();
                        None
                    }
                }
            }
        };
        let error = Error::of_record(record, cause);
        let Some((output, reaction)) = passed else {
            self.failure.borrow_mut().get_or_insert(error);
            return None;
        };
        self.status.report(error, reaction);
        self.status.progress.lock().failed += 1;
        // A record with a dead letter from here needs none from the broker.
        let kind =
            if output.is_empty() { AcknowledgeType::Reject } else { AcknowledgeType::Accept };
        Some((kind, output))
    }
}
