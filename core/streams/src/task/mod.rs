//! The state machine of a task: it runs one sub-topology on one partition of its inputs.
//!
//! ```text
//! restore ─► start ─► run ─► prepare ─► commit ─► run …
//!    ▲                 └────────┴─► rollback
//!    └─────────────────────────────────┘
//! ```
//!
//! Nothing leaves a task before `prepare`, so a transaction is open only while it is written, and
//! never while user code runs.

mod calls;
mod context;
mod input;
mod output;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

pub(crate) use calls::{Call, Continuation};
use calls::{Calls, Origin};
pub(crate) use context::Context;
use context::failed_input;
use futures_util::future::LocalBoxFuture;
pub use input::Input;
use ottla_wire::base::Offset;
use ottla_wire::record::{BatchBuilder, RecordCursor};
pub(crate) use output::AddedHeader;
use output::{Batches, Output};

use crate::assignment::TaskId;
use crate::encoding::Stamped;
use crate::fault::{FailedRecord, Fault, Flow};
use crate::plan::{Plan, StoreSpec, Timed};
use crate::store::{Register, Store, keys, versions};
use crate::time::{
    Lineage, NO_TIME, Route, Snapshot, TableBarrier, TableHistory, Target, Watermark, Watermarks,
};

/// What a task must know about a topic that it writes.
#[derive(Clone, Copy, Debug)]
pub struct TopicLimits {
    /// The partition count.
    pub partitions: i32,
    /// The most bytes in the key, value and headers of a record.
    pub max_record_bytes: usize,
}

/// The runtime's timer.
pub type Sleep = fn(Duration) -> LocalBoxFuture<'static, ()>;

/// The settings of all tasks.
#[derive(Clone, Debug)]
pub struct Settings {
    /// By the plan's sinks.
    pub sinks: Vec<TopicLimits>,
    /// By the plan's stores.
    pub changelogs: Vec<TopicLimits>,
    /// Maps a key and a partition count to a partition.
    pub partitioner: fn(&[u8], i32) -> i32,
    /// Without it, async calls have no timeout and no backoff.
    pub sleep: Option<Sleep>,
    /// Whether a failed record is handed out by `prepare` instead of stopping the task.
    pub skips_failures: bool,
    /// How far ahead of the wall clock a timestamp may be and still advance event time.
    pub max_clock_skew_ms: i64,
    /// After how long without a record a partition is idle, and may follow the wall clock.
    pub idle_timeout_ms: Option<i64>,
}

/// Counts of a task's records since it was assigned. Work that is repeated counts again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Input records.
    pub processed: u64,
    /// Records for output and repartition topics.
    pub emitted: u64,
    /// Records that came too late for all their windows, or for their window of a join.
    pub late: u64,
    /// Records that a stateful step dropped for their null key.
    pub null_keys: u64,
    /// Records whose timestamp was too far ahead to advance event time.
    pub future_timestamps: u64,
    /// Records that the error policy was applied to.
    pub failed: u64,
    /// Input offsets that were deleted before they were read, if the application skips those.
    pub expired: u64,
}

/// A batch for a sink or a changelog.
#[derive(Debug)]
pub struct OutputBatch {
    /// The index into the plan's sinks or stores.
    pub target: usize,
    /// The partition.
    pub partition: i32,
    /// The records.
    pub batch: BatchBuilder,
}

/// A task's part of a transaction.
#[derive(Debug, Default)]
pub struct Prepared {
    /// The results.
    pub output: Vec<OutputBatch>,
    /// The changes of the stores.
    pub changelogs: Vec<OutputBatch>,
    /// The position in each input.
    pub positions: Vec<Offset>,
    /// The metadata to commit with each position.
    pub metadata: Vec<String>,
    /// The records that were skipped.
    pub failures: Vec<FailedRecord>,
}

/// The global stores of one thread, by the plan's index.
pub type Globals = Vec<Option<Rc<RefCell<Store>>>>;

struct TimedStep {
    gate: usize,
    store: usize,
    step: Arc<dyn Timed>,
}

/// One sub-topology on one partition.
pub struct Task {
    plan: Arc<Plan>,
    cx: Context,
    /// The inputs; empty unless the task is started.
    pub inputs: Vec<Input>,
    /// How much state an input may cause ahead of the watermark before it pauses, in bytes.
    pub max_lead_bytes: usize,
    timed: Vec<TimedStep>,
    barrier: Option<TableBarrier>,
    histories: Vec<TableHistory>,
    /// Whether an input may have to wait for other partitions.
    may_wait: bool,
    joins_table: bool,
    /// Whether other tasks wait for offsets or for a table's time that it may not have committed.
    must_commit: bool,
    calls: Calls,
    /// Whether a window, a timer or an async call was consumed without its result.
    is_broken: bool,
}

impl Task {
    /// Creates a task with empty stores in memory.
    #[must_use]
    pub fn new(plan: Arc<Plan>, settings: Arc<Settings>, id: TaskId, globals: Globals) -> Self {
        let own_stores = plan.subtopologies[id.subtopology].stores.clone();
        let timed = plan.time.gates.iter().enumerate().filter_map(|(gate, spec)| {
            let Target::Store(store) = spec.target else { return None };
            let step = plan.stores[store].timed.clone().filter(|_| own_stores.contains(&store))?;
            Some(TimedStep { gate, store, step })
        });
        let timed = timed.collect();
        let stores = settings.changelogs.iter().map(|it| Store::in_memory(it.max_record_bytes));
        let cx = Context {
            id,
            plan: Arc::clone(&plan),
            stores: stores.collect(),
            settings,
            own_stores,
            globals,
            output: Output::default(),
            staged_calls: Vec::new(),
            accepted_calls: 0,
            failures: Vec::new(),
            watermarks: Watermarks::new(&plan, id.partition, 0, &[], &[]),
            lineage: Lineage { route: Route::from_source(0), partition_time: NO_TIME },
            counters: Counters::default(),
            wall_ms: 0,
            key: Vec::new(),
            value: Vec::new(),
        };
        let calls = Calls::new(&plan.async_steps);
        let nodes = &plan.subtopologies[id.subtopology].nodes;
        let joins_table = plan.time.lookups.iter().any(|it| nodes.contains(&it.stream));
        Self {
            plan,
            cx,
            inputs: Vec::new(),
            max_lead_bytes: usize::MAX,
            timed,
            barrier: None,
            histories: Vec::new(),
            may_wait: false,
            joins_table,
            must_commit: false,
            calls,
            is_broken: false,
        }
    }

    /// The store with this index in the plan.
    pub fn store(&mut self, store: usize) -> &mut Store {
        &mut self.cx.stores[store]
    }

    /// Starts processing, once the stores are restored.
    pub fn start(&mut self, wall_ms: i64, mut inputs: Vec<Input>) {
        let Self { plan, cx, .. } = self;
        cx.watermarks = Watermarks::new(plan, cx.id.partition, wall_ms, &inputs, &cx.stores);
        let by_payload = plan.time.orders_by_payload(plan, cx.id.subtopology);
        for input in &mut inputs {
            let source = input.source;
            input.extractor = plan.sources[source].extractor.clone().filter(|_| by_payload);
            input.is_needed = plan.time.depends_on(source);
        }
        self.barrier = plan.time.barriers[cx.id.subtopology].clone();
        self.barrier.iter().for_each(|barrier| barrier.start(&mut inputs));
        self.histories.clone_from(&plan.time.histories);
        self.histories.retain(|history| cx.own_stores.contains(&history.store));
        self.may_wait =
            inputs.iter().any(|it| it.limit.is_some() || cx.watermarks.is_aligned(it.source));
        self.must_commit = inputs.iter().any(|input| plan.time.is_tracked(input.source));
        (self.inputs, self.cx.wall_ms) = (inputs, wall_ms);
    }

    /// Makes the task commit its positions even if it processes nothing.
    pub fn request_commit(&mut self) {
        self.must_commit = true;
    }

    /// Takes up to `steps` steps, and returns whether more may be ready. With `drains`, it only
    /// finishes async calls. `waker` is woken when one of them makes progress.
    pub fn run(&mut self, wall_ms: i64, steps: usize, drains: bool, waker: &Waker) -> Flow<bool> {
        self.cx.wall_ms = wall_ms;
        for _ in 0..steps {
            if self.calls.poll(&mut self.cx, waker).inspect_err(|_| self.is_broken = true)? {
                continue;
            }
            if drains || self.calls.is_full() || !(self.advance()? || self.process()?) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    #[inline]
    fn advance(&mut self) -> Flow<bool> {
        for TimedStep { gate, store, step } in &self.timed {
            let store = &self.cx.stores[*store];
            if step.next_due(store) <= store.register(Register::TIME)
                || step.next_due_by_clock(store) <= self.cx.wall_ms
            {
                self.cx.lineage = Lineage::result_of(*gate);
                step.advance(&mut self.cx).inspect_err(|_| self.is_broken = true)?;
                self.calls.accept(&mut self.cx, || None);
                return Ok(true);
            }
        }
        let Context { watermarks, stores, .. } = &mut self.cx;
        for history in &self.histories {
            if versions::expire(&mut stores[history.store])? {
                return Ok(true);
            }
        }
        Ok(watermarks.may_advance
            && self.calls.is_empty()
            && watermarks.advance(&self.inputs, stores))
    }

    #[inline]
    fn process(&mut self) -> Flow<bool> {
        let mut tables = self.histories.iter();
        if tables.any(|it| it.is_ahead(&self.inputs, &self.cx.stores, self.max_lead_bytes)) {
            return Ok(false);
        }
        let input = if self.may_wait {
            let ahead = self.inputs.iter_mut().filter(|input| input.is_ahead);
            ahead.for_each(|input| self.cx.watermarks.align(input));
            input::choose_ready(&mut self.inputs, self.cx.horizon(), self.joins_table)
        } else {
            input::choose(&mut self.inputs, self.cx.horizon())
        };
        let Some(input) = input else { return Ok(false) };
        let (source, batch) = (&self.plan.sources[input.source], &input.batches[0]);
        let record = batch.peek().map_err(|error| {
            let (topic, partition, offset) = (&source.topic, self.cx.id.partition, input.position);
            Fault::fatal(format_args!("{topic}-{partition} is corrupt at offset {offset}: {error}"))
        })?;
        let carried = source.repartition.as_ref().and_then(|_| output::partition_time(&record));
        let route = Route::from_source(input.source);
        self.cx.lineage = Lineage { route, partition_time: carried.unwrap_or(NO_TIME) };
        self.cx.atomically(
            Some(&record),
            |_| failed_input(&source.topic, &record),
            |cx| source.readers.iter().try_for_each(|read| read(cx, &record)),
        )?;
        let origin = || Some(Origin::Input { source: input.source, record: batch.clone() });
        self.calls.accept(&mut self.cx, origin);
        self.cx.counters.processed += 1;
        let size = record.size;
        input.advance(record.offset, size);
        if self.may_wait {
            self.cx.watermarks.use_lead(input, size, self.max_lead_bytes);
        }
        Ok(true)
    }

    /// Takes in the progress of the other tasks.
    pub fn on_snapshot(&mut self, snapshot: Arc<Snapshot>) {
        if let Some(barrier) = &mut self.barrier {
            barrier.on_snapshot(&snapshot, self.cx.id.partition, &mut self.inputs);
        }
        let Context { id, watermarks, settings, stores, wall_ms, .. } = &mut self.cx;
        for history in &mut self.histories {
            let store = &mut stores[history.store];
            let before = store.register(Register::TIME);
            history.on_snapshot(&snapshot, id.partition, *wall_ms, store);
            self.must_commit |= store.register(Register::TIME) != before;
        }
        watermarks.on_snapshot(snapshot, &self.inputs, *wall_ms, settings.idle_timeout_ms);
    }

    /// Stops one step from waiting for its slower inputs. Returns whether any was waiting.
    pub(crate) fn skip_idle_timeout(&mut self) -> bool {
        self.cx.watermarks.skip_idle_timeout(&mut self.cx.stores)
    }

    /// Its watermark, unless no step here or downstream depends on time.
    #[must_use]
    pub fn watermark(&self) -> Option<Watermark> {
        self.cx.watermarks.status()
    }

    /// Whether other tasks need it to commit, even if it has processed nothing.
    #[must_use]
    pub fn has_unpublished_progress(&self) -> bool {
        self.must_commit || self.cx.watermarks.has_changed(&self.cx.stores)
    }

    /// Whether every record before the positions has had all its effects.
    #[must_use]
    pub fn can_commit(&self) -> bool {
        self.calls.is_empty() && !self.is_broken
    }

    /// Hands out the work since the last commit, if there is any.
    pub fn prepare(&mut self) -> Flow<Option<Prepared>> {
        assert!(self.can_commit(), "a commit would skip records in flight");
        let cx = &mut self.cx;
        let mut prepared = Prepared::default();
        for (target, partitions) in std::mem::take(&mut cx.output).batches.into_iter().enumerate() {
            for (partition, Batches(batches)) in (0..).zip(partitions) {
                let batches = batches.into_iter();
                prepared.output.extend(batches.map(|batch| OutputBatch {
                    target,
                    partition,
                    batch,
                }));
            }
        }
        cx.counters.emitted += prepared.output.iter().map(|it| it.batch.len() as u64).sum::<u64>();
        for &target in &cx.own_stores {
            let (mut batches, topic) = (Batches::default(), &cx.settings.changelogs[target]);
            for (key, value) in cx.stores[target].changes()? {
                let size = key.len() + value.map_or(0, <[u8]>::len);
                batches.open(size, topic).push(cx.wall_ms, Some(key), value, &[]);
            }
            let (batches, partition) = (batches.0.into_iter(), cx.id.partition);
            prepared.changelogs.extend(batches.map(|batch| OutputBatch {
                target,
                partition,
                batch,
            }));
        }
        prepared.failures = std::mem::take(&mut cx.failures);
        prepared.positions = self.inputs.iter().map(Input::position).collect();
        let metadata = |input: usize| {
            let tables = self.histories.iter().filter(|it| it.source == self.inputs[input].source);
            let mut words = cx.watermarks.reports(input, &cx.stores);
            words.extend(tables.map(|it| it.report(&cx.stores[it.store])));
            words.join(" ")
        };
        prepared.metadata = (0..self.inputs.len()).map(metadata).collect();
        let has_moved = self.inputs.iter().any(|input| input.position != input.committed);
        let count = prepared.output.len() + prepared.changelogs.len() + prepared.failures.len();
        Ok((has_moved || count > 0 || self.has_unpublished_progress()).then_some(prepared))
    }

    /// Notes that what `prepare` handed out is committed.
    pub fn commit(&mut self) {
        self.cx.stores.iter_mut().for_each(Store::commit);
        self.cx.watermarks.commit(&self.cx.stores);
        self.must_commit = false;
        self.inputs.iter_mut().for_each(|input| input.committed = input.position);
    }

    /// Discards all work since the last commit, and stops processing.
    pub fn rollback(&mut self) {
        self.cx.stores.iter_mut().for_each(Store::rollback);
        self.cx.output = Output::default();
        self.cx.failures.clear();
        self.cx.staged_calls.clear();
        self.calls = Calls::new(&self.plan.async_steps);
        self.inputs.clear();
        self.histories.clear();
        self.is_broken = false;
    }

    /// An estimate of the bytes that wait for the commit.
    #[must_use]
    pub fn uncommitted_bytes(&self) -> usize {
        self.cx.output.bytes + self.cx.stores.iter().map(Store::uncommitted_bytes).sum::<usize>()
    }

    /// An estimate of the memory of the task's stores, in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.cx.stores.iter().map(Store::memory).sum()
    }

    /// The counts of records.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.cx.counters
    }
}

/// Applies a committed batch of a store's topic.
pub fn restore(spec: &StoreSpec, store: &mut Store, mut batch: RecordCursor) -> Flow {
    while !batch.is_empty() {
        let corrupt = |error| Fault::fatal(format_args!("{} is corrupt: {error}", spec.topic));
        let record = batch.peek().map_err(corrupt)?;
        match record.key {
            Some(key) if spec.is_global => {
                let row =
                    Stamped { timestamp: record.timestamp, is_closed: false, bytes: record.value };
                let row = record.value.map(|_| row.to_vec());
                // The only error is an overlong key, and a lookup of that key reports it.
                _ = store.restore(&keys::row(key), row.as_deref());
            }
            Some(key @ [1..=u8::MAX, ..]) => store.restore(key, record.value)?,
            _ if spec.is_global => {}
            _ => return Err(Fault::malformed()),
        }
        batch.advance(record.size);
    }
    Ok(())
}
