//! A worker: one thread and one member of the application's group. It feeds its task actors with
//! batches, commits their results, and supervises them.
//!
//! Each round applies the group's changes (`slots`), reads changelogs (`restore`), gives each task
//! a time slice (`process`), commits (`commit`), reads the watermarks of other tasks (`snapshots`),
//! and keeps memory and disks in bounds (`upkeep`).
//! Lookups that may take long are polled once a round, so that they hold up no other task.

mod commit;
mod process;
mod restore;
mod slots;
mod snapshots;
mod supervision;
mod timing;
mod upkeep;
mod validation;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use commit::Writer;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::error::ResponseError;
use ottla_client::task::{StopSignal, TableReader};
use ottla_client::{
    Consumer, ConsumerError, Error, FetchError, Identity, IsolationLevel, ResetPolicy, TaskState,
};
use ottla_runtime::monotonic_ms;
use ottla_streams_core::fault::Fault;
use ottla_streams_core::task::Globals;
use slots::Slot;
use snapshots::Snapshots;
pub(crate) use supervision::supervise;
use timing::CommitSchedule;
use tokio::sync::Notify;
use upkeep::Upkeep;

use crate::disk::{Disk, StateDir};
use crate::error::Failure;
use crate::group::{Assignment, Listener, Member};
use crate::instance::{Instance, WorkerView};
use crate::setup::Setup;
use crate::task::Unit;
use crate::topology::Budget;
use crate::{StreamsError, TaskPhase};

/// The longest pause between rounds, which is the precision of wall-clock timers.
const TICK_MS: u64 = 100;

/// The time between commits and between snapshots while records wait for them.
const WAITING_TICK_MS: u64 = 10;

/// The decompressed bytes that a task gets from one partition at a time.
const CHUNK_BYTES: usize = 128 << 10;

/// Requests that a worker does not wait for.
type Lookup<T> = LocalBoxFuture<'static, Result<T, Error>>;

/// Returns the result of a lookup that has finished, and clears it.
fn finished<T>(lookup: &mut Option<Lookup<T>>, waker: &Waker) -> Option<Result<T, Error>> {
    let Poll::Ready(result) = lookup.as_mut()?.as_mut().poll(&mut Context::from_waker(waker))
    else {
        return None;
    };
    *lookup = None;
    Some(result)
}

/// Ends the pause between rounds.
#[derive(Default)]
struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

struct Worker {
    instance: Arc<Instance>,
    index: usize,
    setup: Arc<Setup>,
    budget: Budget,
    member: Arc<Member>,
    consumer: Rc<Consumer>,
    changelogs: TableReader,
    /// `None` after a failure. The next one fences it, and so settles its transaction.
    writer: Option<Writer>,
    transactional_id: String,
    /// The generation in which `assignment` was made. Only it may commit for these tasks.
    identity: Option<Identity>,
    assignment: Assignment,
    slots: BTreeMap<Unit, Slot>,
    globals: Globals,
    disk: Option<Arc<Disk>>,
    damage: Rc<RefCell<Option<Box<Fault>>>>,
    wakeup: Arc<Wakeup>,
    waker: Waker,
    schedule: CommitSchedule,
    snapshots: Snapshots,
    /// The rollbacks since the last commit.
    failures: u32,
    upkeep: Upkeep,
}

impl Worker {
    async fn start(
        instance: &Arc<Instance>,
        index: usize,
        directory: Option<&StateDir>,
        transactional_id: &str,
    ) -> Result<Self, Failure> {
        let Instance { client, plan, config, .. } = &**instance;
        let (setup, budget) = (instance.board.lock().setup.clone(), config.budget());
        let disk = match directory {
            Some(directory) => Some(directory.open(index, budget.block_cache).await?),
            None => None,
        };
        let mut config = client.consumer_config(Some(&plan.application));
        (config.auto_commit, config.client.auto_create_topics) = (None, false);
        let fetching = &mut config.fetching;
        (fetching.isolation, fetching.reset) =
            (IsolationLevel::ReadCommitted, ResetPolicy::Earliest);
        (fetching.max_bytes, fetching.buffer_bytes) = (budget.fetched as i32, budget.fetched);
        // A partition that is resumed waits for the fetch in progress.
        fetching.max_wait_ms = fetching.max_wait_ms.min(TICK_MS as i32);
        let changelogs = TableReader::start_with(client, fetching.clone()).await?;
        if let Some(group) = &mut config.group {
            // A static member takes its predecessor's place without waiting for its session to end.
            let name = group.instance_id.take().or_else(|| directory.map(|it| it.instance.clone()));
            group.instance_id = name.map(|name| format!("{name}-{index}"));
        }
        let member = Arc::new(Member::new(instance.clone(), &setup));
        let assignor = member.clone();
        let start = move || async move { Ok(Consumer::start_with_assignor(config, assignor)?) };
        let wakeup = Arc::<Wakeup>::default();
        Ok(Self {
            instance: instance.clone(),
            index,
            setup,
            budget,
            member,
            consumer: Rc::new(client.run(start).await?),
            changelogs,
            writer: None,
            transactional_id: transactional_id.to_owned(),
            identity: None,
            assignment: Assignment::default(),
            slots: BTreeMap::new(),
            globals: vec![None; plan.stores.len()],
            disk,
            damage: Rc::default(),
            waker: wakeup.clone().into(),
            wakeup,
            schedule: CommitSchedule::default(),
            snapshots: Snapshots::default(),
            failures: 0,
            upkeep: Upkeep::default(),
        })
    }

    /// Works until the instance stops, or until a rollback is not enough.
    async fn run(&mut self, stop: &StopSignal) -> Result<(), Failure> {
        self.advertise_state();
        let topics = Vec::from_iter(self.instance.plan.sources.iter().map(|it| it.topic.as_str()));
        self.consumer.read_in_batches(self.waker.clone());
        self.changelogs.consumer().read_in_batches(self.waker.clone());
        let Instance { client, config, .. } = &*self.instance;
        if !config.skips_deleted_input && !client.skips_deleted_records() {
            self.consumer.stop_at_gaps();
        }
        self.consumer.subscribe_with(&topics, Listener(self.member.clone()))?;
        loop {
            let is_stopping = stop.is_requested() || self.instance.board.lock().fatal.is_some();
            match self.round(is_stopping).await {
                Ok(()) => {}
                Err(Failure::Rollback(error)) => self.roll_back(error, stop).await?,
                Err(failure) => return Err(failure),
            }
            self.publish();
            let has_work = self.slots.values().any(Slot::has_uncommitted_work);
            if is_stopping && !has_work {
                return self.checkpoint_all().await;
            }
            let commit_in = self.schedule.next_ms.checked_sub(monotonic_ms()).filter(|_| has_work);
            let tick_ms = if self.is_waiting() { WAITING_TICK_MS } else { TICK_MS };
            let pause = Duration::from_millis(commit_in.unwrap_or(tick_ms).clamp(1, tick_ms));
            _ = tokio::time::timeout(pause, self.wakeup.0.notified()).await;
        }
    }

    async fn round(&mut self, is_stopping: bool) -> Result<(), Failure> {
        self.damage.take().map_or(Ok(()), Err)?;
        match self.consumer.take_error() {
            Err(ConsumerError::Group(ResponseError::FencedInstanceId)) => {
                let reason = "another instance has the same id; if its state directory is a copy \
                              of this one, delete the file named instance in one of them";
                return Err(StreamsError::State(reason.to_owned()).into());
            }
            Err(error @ ConsumerError::Fetch(FetchError::OffsetOutOfRange { .. })) => {
                self.commit(true).await?;
                let Instance { client, plan, .. } = &*self.instance;
                let inputs = plan.sources.iter().flat_map(|it| self.setup.partitions(&it.topic));
                self.consumer.check_gaps(client, inputs.collect()).await?;
                // The group is ahead, as when another instance has purged a repartition topic.
                return Err(Failure::Rollback(error.into()));
            }
            result => result?,
        }
        if self.writer.is_none() && !is_stopping {
            self.writer = Some(Writer::start(&self.instance, &self.transactional_id).await?);
        }
        self.apply_group_changes().await?;
        if !is_stopping {
            self.restore().await?;
        }
        match self.process(is_stopping).await {
            // Commit what precedes the failed record, so that the next start begins with it.
            Err(failure @ Failure::Fatal(_)) => {
                if let Err(error) = self.commit(true).await {
                    tracing::warn!(?error, "cannot commit the work before a failed record");
                }
                return Err(failure);
            }
            result => result?,
        }
        self.commit(is_stopping).await?;
        self.poll_snapshot();
        self.keep_up().await
    }

    fn publish(&self) {
        let tasks = self.slots.iter().map(|(unit, it)| (*unit, (it.actor.clone(), it.status())));
        let is_restoring = self.slots.values().any(|slot| slot.phase == TaskPhase::Restoring);
        let state = match self.identity.is_none() || self.writer.is_none() || is_restoring {
            true if self.failures > 0 => TaskState::Retrying,
            true => TaskState::Starting,
            false => TaskState::Running,
        };
        let view = WorkerView { state, seen_ms: monotonic_ms(), tasks: tasks.collect() };
        self.instance.board.lock().workers[self.index] = view;
        self.instance.published.notify_waiters();
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.slots.values_mut().for_each(|slot| slot.log(&self.instance.plan.application));
        // The actors stop with their last addresses.
        self.instance.board.lock().workers[self.index].tasks.clear();
    }
}
