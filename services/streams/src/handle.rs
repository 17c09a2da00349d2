//! The handle of a running instance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_client::admin::OffsetSpec;
use ottla_client::task::{self, TaskHandle};
use ottla_client::{Client, Codec, Error, TaskState, TopicPartition};
use ottla_runtime::{monotonic_ms, new_id};
use ottla_streams_core::plan::Plan;
use ottla_streams_core::time::DEFAULT_IDLE_TIMEOUT_MS;
use parking_lot::Mutex;

use crate::disk::StateDir;
use crate::instance::{Board, Instance, WorkerView};
use crate::setup::Setup;
use crate::task::Unit;
use crate::topology::Config;
use crate::{
    Owner, Queryable, StreamsError, TableView, TaskStatus, WindowView, WindowedTable, snapshot,
    worker,
};

/// A running worker that has not finished a round for this long is stuck.
const STUCK_MS: u64 = 30_000;

/// A running instance of an application. Clones share it, and dropping the last one stops it.
#[derive(Clone)]
#[must_use = "dropping the handle stops the application"]
pub struct Streams {
    instance: Arc<Instance>,
    workers: Arc<[TaskHandle]>,
}

impl Streams {
    pub(crate) async fn start(
        client: &Client,
        plan: Arc<Plan>,
        config: Config,
    ) -> Result<Self, StreamsError> {
        let directory = match &config.state_dir {
            Some(root) => Some(StateDir::lock(root.join(&plan.application), config.threads).await?),
            None => None,
        };
        let setup = Arc::new(Setup::run(client, &plan, &config).await?);
        let workers = (0..config.threads).map(|_| WorkerView::default()).collect();
        let board = Board {
            setup,
            workers,
            owners: BTreeMap::new(),
            last_error: None,
            fatal: None,
            is_stop_requested: false,
        };
        let instance = Arc::new(Instance {
            id: directory.as_ref().map_or_else(|| new_id().to_string(), |it| it.instance.clone()),
            client: client.clone(),
            plan,
            config,
            board: Mutex::new(board),
            published: Default::default(),
            committing: Default::default(),
        });
        let workers = (0..instance.config.threads).map(|index| {
            let (instance, directory) = (instance.clone(), directory.clone());
            let name = format!("streams-{index}");
            task::spawn(client, &name, move |stop| {
                worker::supervise(instance, index, directory, stop)
            })
        });
        Ok(Self { workers: workers.collect::<Result<_, Error>>()?, instance })
    }

    /// Queries a table, a global table or a processor's store.
    pub fn table<K: Codec, V: Codec>(&self, table: &impl Queryable<K, V>) -> TableView<K, V> {
        TableView::new(self.instance.clone(), table.store_name())
    }

    /// Queries a windowed aggregate.
    pub fn windows<K: Codec, V, A: Codec>(
        &self,
        table: &WindowedTable<K, V, A>,
    ) -> WindowView<K, A> {
        WindowView::new(self.instance.clone(), table)
    }

    /// What the instance is doing. It is `Starting` until all its tasks are restored.
    #[must_use]
    pub fn state(&self) -> TaskState {
        let (board, now) = (self.instance.board.lock(), monotonic_ms());
        if board.fatal.is_some() {
            return TaskState::Failed;
        }
        let mut states = board.workers.iter().map(|worker| match worker.state {
            TaskState::Running if now > worker.seen_ms + STUCK_MS => TaskState::Stuck,
            state => state,
        });
        states.find(|state| *state != TaskState::Running).unwrap_or(TaskState::Running)
    }

    /// The error that stopped the instance, or else the last one from which it recovered.
    #[must_use]
    pub fn last_error(&self) -> Option<StreamsError> {
        let board = self.instance.board.lock();
        board.fatal.clone().or_else(|| board.last_error.clone())
    }

    /// The metrics of this instance's tasks.
    #[must_use]
    pub fn tasks(&self) -> Vec<TaskStatus> {
        let board = self.instance.board.lock();
        let all = board.workers.iter().flat_map(|worker| &worker.tasks);
        let tasks = all.filter(|(unit, _)| matches!(unit, Unit::Task(_)));
        let mut tasks: Vec<_> = tasks.map(|(_, (_, status))| status.clone()).collect();
        tasks.sort_by_key(|status| status.id);
        tasks
    }

    /// The instances that run tasks, as of the last rebalance.
    #[must_use]
    pub fn instances(&self) -> Vec<Owner> {
        Vec::from_iter(BTreeSet::from_iter(self.instance.board.lock().owners.values().cloned()))
    }

    /// Waits until the application, on all its instances, has committed the results of all input
    /// that exists now. If a partition without records holds results back, that includes the wait
    /// until it is idle, unless `idle_timeout` is longer than 10 s.
    ///
    /// # Errors
    /// This instance has stopped, or the cluster cannot be reached.
    pub async fn caught_up(&self) -> Result<(), StreamsError> {
        let setup = self.instance.board.lock().setup.clone();
        self.await_results(&setup).await?;
        if self.await_idle_partitions(&setup).await? {
            self.await_results(&setup).await?;
        }
        drop(self.instance.committing.write().await);
        Ok(())
    }

    /// Returns whether watermarks may have advanced. Without this wait, a program that stops once
    /// it has caught up would never close a window while one partition is empty.
    async fn await_idle_partitions(&self, setup: &Setup) -> Result<bool, StreamsError> {
        let plan = &self.instance.plan;
        let is_timeout_long = setup.settings.idle_timeout_ms > Some(DEFAULT_IDLE_TIMEOUT_MS);
        if !plan.time.needs_snapshots() || is_timeout_long {
            return Ok(false);
        }
        let read = || snapshot::read(&self.instance, setup, BTreeSet::new());
        let first = read().await?;
        while read().await?.awaits_idle_partition(plan, &first) {
            self.instance.check_running()?;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(true)
    }

    async fn await_results(&self, setup: &Setup) -> Result<(), StreamsError> {
        let plan = &self.instance.plan;
        let mut topics: Vec<&String> = plan.sources.iter().map(|source| &source.topic).collect();
        // Each pass follows the records through one more of the application's own topics.
        for _ in 0..=topics.iter().filter(|topic| plan.sinks.contains(topic)).count() {
            let partitions = Vec::from_iter(topics.iter().flat_map(|it| setup.partitions(it)));
            self.await_commits(&partitions).await?;
            self.await_watermarks(setup).await?;
            topics.retain(|topic| plan.sinks.contains(topic));
        }
        Ok(())
    }

    /// Waits until the current watermarks have crossed the repartition topics.
    async fn await_watermarks(&self, setup: &Setup) -> Result<(), StreamsError> {
        let plan = &self.instance.plan;
        if !plan.time.needs_snapshots() {
            return Ok(());
        }
        let read = || snapshot::read(&self.instance, setup, BTreeSet::new());
        let first = read().await?;
        while !read().await?.has_delivered(plan, &first) {
            self.instance.check_running()?;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    async fn await_commits(&self, partitions: &[TopicPartition]) -> Result<(), StreamsError> {
        let Instance { client, plan, .. } = &*self.instance;
        let mut ends = client.offsets(partitions, OffsetSpec::Latest).await?;
        let mut reached = client.offsets(partitions, OffsetSpec::Earliest).await?;
        loop {
            self.instance.check_running()?;
            ends.retain(|partition, end| reached.get(partition) < Some(end));
            if ends.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
            let committed = client.admin().await?.group_offsets(&plan.application).await;
            reached = committed.map_err(Error::from)?;
        }
    }

    /// Commits, saves the local state, and leaves the group. It gives up on a cluster that does not
    /// respond within 30 s; uncommitted work is then repeated by the next owner.
    ///
    /// # Errors
    /// As [`stopped`](Self::stopped).
    pub async fn stop(&self) -> Result<(), StreamsError> {
        self.instance.board.lock().is_stop_requested = true;
        self.workers.iter().for_each(TaskHandle::stop);
        self.stopped().await
    }

    /// Waits until the instance has stopped.
    ///
    /// # Errors
    /// It has stopped because of this error.
    pub async fn stopped(&self) -> Result<(), StreamsError> {
        for worker in self.workers.iter() {
            worker.finished().await;
        }
        self.instance.board.lock().fatal.clone().map_or(Ok(()), Err)
    }
}

impl std::fmt::Debug for Streams {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Streams")
            .field(&self.instance.plan.application)
            .field(&self.state())
            .finish()
    }
}
