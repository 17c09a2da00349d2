//! One share group membership of a queue worker. It acquires a record only for an idle handler, and
//! acknowledges each record on its own. The share consumer renews the locks on the client's thread,
//! so a handler that blocks does not lose them.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::error::ResponseError;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::committer::write;
use super::status::Status;
use super::window::Admission;
use super::worker::{Work, Worker, WorkerFactory};
use crate::task::{StopSignal, catch_panic};
use crate::{
    AcknowledgeType, ClientError, ConsumerError, Error, ErrorPolicy, NewRecord, ProduceError,
    Producer, ShareConsumer, ShareRecord, TaskState,
};

/// How often the status takes over the assignment and the results of acknowledgements.
const STATUS_INTERVAL: Duration = Duration::from_millis(100);

/// Works until the consumer is stopped or fails.
pub(super) async fn run(
    status: &Arc<Status>,
    factory: &WorkerFactory,
    stop: &StopSignal,
) -> Result<(), Error> {
    let options = &status.options;
    let mut config = options.settings.share_consumer_of(&options.group);
    config.client.auto_create_topics = false;
    (config.record_limit, config.renew_locks) = (true, true);
    config.max_poll_interval = Duration::MAX;
    let producing = options.settings.producer.clone();
    let start =
        move || async move { Ok((ShareConsumer::start(config)?, Producer::start(producing)?)) };
    let (consumer, producer) = options.client.run(start).await?;
    consumer.subscribe(&[&options.topic]);
    let session = Session { consumer, producer, work: Work::new(Arc::clone(status)) };
    let result = catch_panic(session.run(factory, stop)).await;
    let confirmed: Result<(), _> = session.consumer.shut_down().await.into_values().collect();
    session.work.failure.take().map_or(result, Err)?;
    Ok(confirmed?)
}

struct Session {
    consumer: ShareConsumer,
    producer: Producer,
    work: Rc<Work>,
}

impl Session {
    async fn run(&self, factory: &WorkerFactory, stop: &StopSignal) {
        let options = &self.work.status.options;
        let (mut idle, mut running) = (Vec::new(), FuturesUnordered::new());
        let mut ticks = interval(STATUS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !stop.is_requested() && self.work.failure.borrow().is_none() {
            tokio::select! {
                biased;
                () = stop.requested() => {}
                // Before the handlers, so that acknowledgements leave even if the next one blocks.
                polled = self.consumer.poll_at_most(options.concurrency - running.len()) => {
                    for record in polled.map_err(|error| self.on_error(error)).unwrap_or_default() {
                        let new = || factory(Rc::clone(&self.work), running.len());
                        running.push(self.handle(idle.pop().unwrap_or_else(new), record));
                    }
                    self.note_running();
                }
                _ = ticks.tick() => self.update_status(),
                Some(worker) = running.next() => idle.push(worker),
            }
        }
        self.work.window.borrow_mut().admission = Admission::None;
        self.work.changed.notify_waiters();
        let finished = async {
            self.consumer.stop_fetching();
            while running.next().await.is_some() {
                self.consumer.stop_fetching();
            }
        };
        if timeout(options.stuck_after, finished).await.is_err() {
            let (group, calls) = (&options.group, running.len());
            tracing::warn!(group, calls, "cancelling stuck handlers; their records are released");
        }
    }

    /// Handles a record, writes its output, and only then acknowledges it.
    async fn handle(&self, mut worker: Box<dyn Worker>, record: ShareRecord) -> Box<dyn Worker> {
        let (verdict, output) = worker.deliver(&record).await;
        let is_letter = self.is_dead_letter(&output);
        let written = match is_letter {
            true => self.write_dead_letter(output).await,
            false => write(&self.producer, output).await,
        };
        match written {
            Ok(()) => self.consumer.acknowledge(&record, verdict),
            Err(error) => {
                self.work.failure.borrow_mut().get_or_insert(error);
                // A release could be the record's last. The close returns it without counting.
                if !is_letter {
                    self.consumer.acknowledge(&record, AcknowledgeType::Release);
                }
            }
        }
        worker
    }

    fn is_dead_letter(&self, output: &[NewRecord]) -> bool {
        let options = &self.work.status.options;
        let of_queue = options.own_dead_letters.as_ref().map(|it| &it.policy);
        match (options.policy.as_ref().or(of_queue), output) {
            (Some(ErrorPolicy::DeadLetter(topic)), [letter]) => letter.topic == *topic,
            _ => false,
        }
    }

    /// Keeps the record locked while the dead-letter topic is full, until the session ends.
    async fn write_dead_letter(&self, letter: Vec<NewRecord>) -> Result<(), Error> {
        const FULL: ProduceError = ProduceError::Refused(ResponseError::PolicyViolation);
        let mut failures = 0_u32;
        loop {
            match write(&self.producer, letter.clone()).await {
                Err(error @ Error::Send { cause: FULL, .. })
                    if self.work.window.borrow().admission != Admission::None =>
                {
                    self.work.status.report(error, "waiting for room in the dead-letter topic");
                    failures = failures.saturating_add(1);
                    let pause = self.work.status.options.backoff.delay(failures);
                    _ = timeout(pause, self.work.changed.notified()).await;
                }
                result => return result,
            }
        }
    }

    /// Ends the session, unless the share consumer recovers on its own and keeps its locks.
    fn on_error(&self, error: ConsumerError) {
        let status = &self.work.status;
        let is_dead = error == ClientError::Closed.into();
        let error = Error::from(error);
        if error.is_retriable() && !is_dead {
            return status.report(error, "retrying a request");
        }
        self.work.failure.borrow_mut().get_or_insert(error);
    }

    fn note_running(&self) {
        let status = &self.work.status;
        if status.progress.lock().state != TaskState::Running {
            self.update_status();
        }
    }

    fn update_status(&self) {
        let status = &self.work.status;
        for error in self.consumer.take_results().into_values().filter_map(Result::err) {
            status.report(error.into(), "an acknowledgement or a renewal has failed");
        }
        let (has_started, assigned) = (self.consumer.has_started(), self.consumer.assignment());
        let mut progress = status.progress.lock();
        progress.partitions.retain(|partition, _| assigned.contains(partition));
        assigned.into_iter().for_each(|it| _ = progress.partitions.entry(it).or_default());
        if has_started {
            progress.state = TaskState::Running;
            status.joined.notify_one();
        }
    }
}
