//! One group membership of a supervised consumer: it fills the window, runs the workers, commits,
//! and hands partitions over.

use std::collections::BTreeMap;
use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use kafka_protocol::error::ResponseError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::committer::{Commit, Committer};
use super::status::{Backlog, Status};
use super::window::{Admission, Finished, Window};
use super::worker::{TIME_SLICE_MS, Work, Worker, WorkerFactory};
use crate::consumer::{Offsets, Rebalance, RebalanceListener};
use crate::task::{self, Backoff, StopSignal, TransactionalId, catch_panic};
use crate::{
    ClientError, Consumer, ConsumerError, ConsumerRecord, Error, FetchError, Offset, Partitions,
    ResetPolicy, TaskState, TopicPartition,
};

/// The default time between commits.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// How long a drain starts records that lie before finished ones.
const GAP_TIMEOUT: Duration = Duration::from_secs(5);
/// How often an idle session checks whether transaction markers have moved its positions.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);

type PendingCommit = LocalBoxFuture<'static, Result<(Committer, Offsets), Error>>;

/// Runs one session after another, until the consumer is stopped or fails.
pub(super) async fn supervise(status: Arc<Status>, workers: WorkerFactory, stop: StopSignal) {
    let options = &status.options;
    let generated =
        options.is_exactly_once.then(|| TransactionalId::new(&options.client, &options.group));
    let id =
        options.transactional_id.as_deref().or(generated.as_ref().map(TransactionalId::as_str));
    let attempt = async || {
        if options.is_queue {
            return super::queue::run(&status, &workers, &stop).await;
        }
        let mut config = options.settings.consumer_of(Some(&options.group));
        config.client.auto_create_topics = false;
        let (protocol, assignor) = (options.settings.protocol.clone(), options.assignor.clone());
        let start = move || async move { Ok(Consumer::start_with(config, protocol, assignor)?) };
        let consumer = Arc::new(options.client.run(start).await?);
        let session = Session::new(&status, &consumer, &workers, id.unwrap_or_default(), &stop);
        let result = catch_panic(session.run()).await.flatten();
        consumer.shut_down().await;
        result
    };
    let report = |error: &Error| note_restart(&status, error.clone(), "restarting the consumer");
    let outcome = task::supervise(&stop, Backoff::default(), attempt, report).await;
    if let Err(error) = &outcome {
        tracing::error!(group = options.group, %error, "the consumer has failed");
    }
    status.outcome.send_replace(Some(outcome));
}

fn note_restart(status: &Status, error: Error, reaction: &str) {
    status.report(error, reaction);
    let mut progress = status.progress.lock();
    progress.restarts += 1;
    progress.state = TaskState::Retrying;
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Assigned,
    Revoked,
    Lost,
}

/// Passes each change to the session. The rebalance continues when the session drops the sender.
struct Listener(mpsc::Sender<(Change, oneshot::Sender<()>)>);

impl Listener {
    fn pass(&self, change: Change) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            let (done, handled) = oneshot::channel();
            if self.0.send((change, done)).await.is_ok() {
                _ = handled.await;
            }
        })
    }
}

impl RebalanceListener for Listener {
    fn assigned<'a>(&'a mut self, _: &'a Rebalance, _: &'a Partitions) -> LocalBoxFuture<'a, ()> {
        self.pass(Change::Assigned)
    }

    fn revoked<'a>(&'a mut self, _: &'a Rebalance, _: &'a Partitions) -> LocalBoxFuture<'a, ()> {
        self.pass(Change::Revoked)
    }

    fn lost<'a>(&'a mut self, _: &'a Rebalance, _: &'a Partitions) -> LocalBoxFuture<'a, ()> {
        self.pass(Change::Lost)
    }
}

struct Session<'a> {
    status: &'a Arc<Status>,
    consumer: &'a Arc<Consumer>,
    factory: &'a WorkerFactory,
    transactional_id: &'a str,
    stop: &'a StopSignal,
    work: Rc<Work>,
    idle: Vec<Box<dyn Worker>>,
    running: FuturesUnordered<LocalBoxFuture<'static, Box<dyn Worker>>>,
    /// `None` during a commit and after a failed one.
    committer: Option<Committer>,
    commit: Option<PendingCommit>,
    /// When the last commit began; `None` if the next one is due at once.
    last_commit: Option<Instant>,
    /// What this session has committed since it last rewound.
    committed: BTreeMap<TopicPartition, Offset>,
    /// The tag of the topic that everything since the last rewind was read from.
    topic_tag: Option<String>,
    failed_commits: u32,
    /// Whether the start positions must be committed before any record is handled. A reset policy
    /// that depends on the time would otherwise skip the input of a failed first commit.
    must_commit_start: bool,
    /// A partition whose next records have been deleted.
    gap: Option<i32>,
}

impl<'a> Session<'a> {
    fn new(
        status: &'a Arc<Status>,
        consumer: &'a Arc<Consumer>,
        factory: &'a WorkerFactory,
        transactional_id: &'a str,
        stop: &'a StopSignal,
    ) -> Self {
        Self {
            status,
            consumer,
            factory,
            transactional_id,
            stop,
            work: Work::new(Arc::clone(status)),
            idle: Vec::new(),
            running: FuturesUnordered::new(),
            committer: None,
            commit: None,
            last_commit: None,
            committed: BTreeMap::new(),
            topic_tag: None,
            failed_commits: 0,
            must_commit_start: false,
            gap: None,
        }
    }

    async fn run(mut self) -> Result<(), Error> {
        let (consumer, stop, work) = (self.consumer, self.stop, Rc::clone(&self.work));
        self.start_committer().await?;
        let settings = &self.status.options.settings;
        let never_resets = settings.consumer.fetching.reset == ResetPolicy::None;
        let stops_at_gaps = !settings.skips_deleted_records && !never_resets;
        if stops_at_gaps || never_resets {
            consumer.stop_at_gaps();
        }
        let (listener, mut changes) = mpsc::channel(1);
        consumer.subscribe_with(&[&self.status.options.topic], Listener(listener))?;
        let mut yielded = Instant::now();
        while !stop.is_requested() && work.failure.borrow().is_none() {
            if !self.is_same_topic(consumer.topic_tag()) {
                self.rebalance(Change::Assigned).await?;
            }
            // The records before a gap are deleted too, so those in memory are handled first.
            if self
                .gap
                .is_some_and(|it| !work.window.borrow().unfinished_partitions().contains(&it))
            {
                self.check_gaps().await?;
            }
            self.dispatch();
            let wait = self.commit_if_due();
            let room = if self.must_commit_start { 0 } else { work.window.borrow().room() };
            tokio::select! {
                biased;
                () = stop.requested() => {}
                Some((change, _done)) = changes.recv() => self.rebalance(change).await?,
                result = completion(&mut self.commit) => {
                    if let Err(error) = self.on_committed(result) {
                        self.recover(error).await?;
                    }
                }
                () = work.commit_now.notified() => self.last_commit = None,
                records = consumer.poll_at_most(room) => match records {
                    Ok((records, tag)) => match self.is_same_topic(tag) {
                        true => self.accept(records),
                        false => self.rebalance(Change::Assigned).await?,
                    },
                    Err(ConsumerError::Fetch(FetchError::OffsetOutOfRange { partition, .. }))
                        if stops_at_gaps => self.gap = Some(partition.partition),
                    Err(error) => _ = work.failure.replace(Some(error.into())),
                },
                Some(worker) = self.running.next() => self.idle.push(worker),
                () = sleep(wait) => {}
            }
            // Handlers that never wait would starve the timers and other tasks of this thread.
            if yielded.elapsed() >= Duration::from_millis(TIME_SLICE_MS) {
                tokio::task::yield_now().await;
                yielded = Instant::now();
            }
        }
        let drained = self.drain().await;
        work.failure.take().map_or(drained, Err)
    }

    /// Commits, and fails if the group has missed records. Otherwise it reads on from its offsets.
    async fn check_gaps(&mut self) -> Result<(), Error> {
        self.rebalance(Change::Revoked).await?;
        let options = &self.status.options;
        let partitions = options.client.partitions(&options.topic).await?;
        self.consumer.check_gaps(&options.client, partitions).await
    }

    /// Starts a committer, unless the consumer is stopped first.
    async fn start_committer(&mut self) -> Result<(), Error> {
        if self.stop.is_requested() {
            return Ok(());
        }
        let (status, id) = (Arc::clone(self.status), self.transactional_id.to_owned());
        let started = self.status.options.client.run(move || Committer::start(status, id));
        tokio::select! {
            biased;
            committer = started => self.committer = Some(committer?),
            () = self.stop.requested() => {}
        }
        Ok(())
    }

    /// Whether `tag` is that of the topic read so far. If not, the topic was deleted and created
    /// again, and its partitions count as newly assigned.
    fn is_same_topic(&mut self, tag: Option<String>) -> bool {
        tag.is_none_or(|tag| *self.topic_tag.get_or_insert_with(|| tag.clone()) == tag)
    }

    fn accept(&mut self, records: Vec<ConsumerRecord>) {
        for run in records.chunk_by(|a, b| a.partition == b.partition) {
            let (first, last) = (&run[0], &run[run.len() - 1]);
            let partition = first.topic_partition();
            let end = last.offset.0 + 1 + self.consumer.lag(&partition).unwrap_or(0);
            if let Some(backlog) = self.status.progress.lock().partitions.get_mut(&partition) {
                backlog.committed.get_or_insert(first.offset);
                backlog.end = backlog.end.max(end);
            }
        }
        self.work.window.borrow_mut().push(records);
    }

    /// Gives a record to each worker that has none.
    fn dispatch(&mut self) {
        while self.running.len() < self.status.options.concurrency {
            let Some(job) = self.work.window.borrow_mut().take() else { return };
            let new = || (self.factory)(Rc::clone(&self.work), self.running.len());
            self.running.push(self.idle.pop().unwrap_or_else(new).run(job));
        }
    }

    /// Starts a commit if one is due, and returns when to check again.
    fn commit_if_due(&mut self) -> Duration {
        let interval = self.status.options.commit_interval.unwrap_or(COMMIT_INTERVAL);
        let left = self.last_commit.and_then(|at| interval.checked_sub(at.elapsed()));
        let is_urgent = self.must_commit_start || self.work.window.borrow().needs_commit();
        if let Some(left) = left.filter(|left| !left.is_zero() && !is_urgent) {
            return left;
        }
        self.start_commit();
        if self.must_commit_start {
            Duration::from_millis(TIME_SLICE_MS)
        } else if self.running.is_empty() {
            IDLE_INTERVAL
        } else {
            interval.max(Duration::from_millis(TIME_SLICE_MS))
        }
    }

    /// Commits what has finished, unless a commit is in flight or nothing is new.
    fn start_commit(&mut self) {
        if self.work.window.borrow().is_waiting() {
            return;
        }
        let Some(mut committer) = self.committer.take() else { return };
        // Read before the positions, so that they never belong to an earlier generation.
        let member = self.consumer.group_metadata();
        let fetched = self.consumer.positions();
        let is_same_topic = self.is_same_topic(self.consumer.topic_tag());
        let options = &self.status.options;
        let mut window = self.work.window.borrow_mut();
        let Finished { positions, output } = window.take_finished();
        let named = |index| TopicPartition::new(&*options.topic, index);
        let mut offsets: Offsets =
            positions.into_iter().map(|(index, at)| (named(index), at.into())).collect();
        if member.is_some() && is_same_topic {
            // A partition without unfinished records is done up to its position, which may lie
            // beyond transaction markers.
            let unfinished = window.unfinished_partitions();
            let done = fetched.into_iter().filter(|(partition, at)| {
                !unfinished.contains(&partition.partition)
                    && self.committed.get(partition) != Some(&at.offset)
            });
            offsets.extend(done.map(|(partition, at)| (partition, at.into())));
        }
        if offsets.is_empty() {
            self.committer = Some(committer);
            return;
        }
        for (partition, at) in &mut offsets {
            at.metadata = self.topic_tag.clone().unwrap_or_default();
            at.accept_dropped_jobs(self.consumer.accepted_end(partition));
        }
        self.last_commit = Some(Instant::now());
        self.work.is_writing.set(!output.is_empty());
        let (status, consumer) = (Arc::clone(self.status), Arc::clone(self.consumer));
        let commit = options.client.run(move || async move {
            let member = member.ok_or(ClientError::Refused(ResponseError::UnknownMemberId))?;
            let commit = Commit { member, offsets: offsets.clone(), output };
            committer.commit(&status, &consumer, commit).await?;
            Ok((committer, offsets))
        });
        self.commit = Some(commit.boxed_local());
    }

    fn on_committed(&mut self, result: Result<(Committer, Offsets), Error>) -> Result<(), Error> {
        self.commit = None;
        self.work.is_writing.set(false);
        let (committer, offsets) = result?;
        self.committer = Some(committer);
        self.work.changed.notify_waiters();
        let mut has_advanced = self.must_commit_start;
        for (partition, at) in offsets {
            if let Some(backlog) = self.status.progress.lock().partitions.get_mut(&partition) {
                has_advanced |= backlog.committed.replace(at.offset) != Some(at.offset);
            }
            self.committed.insert(partition, at.offset);
        }
        // A rewind commits the old offsets again, which does not show that output can be written.
        let has_lag = |it: &Backlog| it.committed.is_some_and(|offset| offset.0 < it.end);
        let is_behind = self.status.progress.lock().partitions.values().any(has_lag);
        if has_advanced || !is_behind {
            self.failed_commits = 0;
            self.note_running();
        }
        Ok(())
    }

    fn note_running(&mut self) {
        let mut progress = self.status.progress.lock();
        self.must_commit_start = self.must_commit_start
            && progress.partitions.keys().any(|it| !self.committed.contains_key(it));
        if !self.must_commit_start {
            progress.state = TaskState::Running;
            self.status.joined.notify_one();
        }
    }

    async fn finish_commit(&mut self) -> Result<(), Error> {
        let Some(commit) = self.commit.take() else { return Ok(()) };
        self.on_committed(commit.await)
    }

    /// Lets the running handlers finish, so that none is cancelled halfway unless it is stuck.
    async fn finish_handlers(&mut self, admission: Admission) {
        self.work.window.borrow_mut().admission = admission;
        self.work.changed.notify_waiters();
        let (started, limit) = (Instant::now(), self.status.options.stuck_after);
        let finished = async {
            self.dispatch();
            while let Some(worker) = self.running.next().await {
                self.idle.push(worker);
                if started.elapsed() >= GAP_TIMEOUT {
                    self.work.window.borrow_mut().admission = Admission::None;
                }
                self.dispatch();
            }
        };
        if timeout(limit, finished).await.is_err() {
            let (group, calls) = (&self.status.options.group, self.running.len());
            tracing::warn!(group, calls, "cancelling stuck handlers; their records are read again");
        }
        self.running.clear();
        self.idle.clear();
    }

    /// Finishes and commits the work that has begun.
    async fn drain(&mut self) -> Result<(), Error> {
        self.finish_handlers(Admission::Gaps).await;
        self.finish_commit().await?;
        self.start_commit();
        self.finish_commit().await
    }

    /// Discards everything uncommitted, to read it again.
    fn rewind(&mut self) -> Result<(), Error> {
        assert!(self.running.is_empty() && self.commit.is_none(), "work is in flight");
        let options = &self.status.options;
        self.work.window.replace(Window::new(options.concurrency, options.has_key_affinity));
        self.committed.clear();
        (self.topic_tag, self.gap) = (None, None);
        Ok(self.consumer.seek_to_committed()?)
    }

    /// Continues after a failed commit, without leaving the group.
    async fn recover(&mut self, error: Error) -> Result<(), Error> {
        self.finish_handlers(Admission::None).await;
        if !error.is_retriable() {
            return Err(error);
        }
        note_restart(self.status, error, "a commit has failed; reading its records again");
        self.failed_commits = self.failed_commits.saturating_add(1);
        _ = timeout(Backoff::default().delay(self.failed_commits), self.stop.requested()).await;
        self.start_committer().await?;
        self.rewind()
    }

    async fn rebalance(&mut self, change: Change) -> Result<(), Error> {
        let settled = if change == Change::Lost {
            self.finish_handlers(Admission::None).await;
            self.finish_commit().await
        } else {
            self.drain().await
        };
        match settled {
            Ok(()) => self.rewind()?,
            Err(error) => self.recover(error).await?,
        }
        if change == Change::Assigned {
            let owned = self.consumer.assignment().into_iter().map(|it| (it, Backlog::default()));
            self.status.progress.lock().partitions = owned.collect();
            let reset = self.status.options.settings.consumer.fetching.reset;
            self.must_commit_start = reset != ResetPolicy::Earliest;
            self.note_running();
        }
        Ok(())
    }
}

/// Waits for the commit in flight, or forever if there is none.
async fn completion(commit: &mut Option<PendingCommit>) -> Result<(Committer, Offsets), Error> {
    match commit {
        Some(commit) => commit.await,
        None => pending().await,
    }
}
