//! Delivers records to share groups: one actor per share partition, on the partition's leader.
//!
//! An actor starts with the first request for its share partition, and stops when it is idle or the
//! leader moves. A fetch leaves a [`Claim`] on one shared demand with each of its partitions,
//! which serve their claims in order. The decisions are in `ottla_coordinator::share_partition`.

mod chunk;
mod delivery;
mod demand;
mod excerpt;
mod handle;
mod handlers;
mod letters;
mod load;
mod memory;
mod messages;
mod outcomes;
mod source;
mod storing;

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use actix::{Actor, ActorContext, Addr, AsyncContext, Context};
use delivery::Reader;
pub(crate) use demand::{Claim, Delivery, DemandHandle, DemandParameters};
pub(crate) use handle::Shares;
use handle::live_brokers;
use kafka_protocol::error::ResponseError;
use letters::Letters;
use memory::MemoryShare;
pub(crate) use messages::Acknowledge;
use messages::{Completed, Event, Inspect};
use ottla_config::{Settings, ShareConfig, honours_delays, max_expired_bytes, topic_config};
use ottla_coordinator::share_partition::{Rules, SharePartition, Slot};
use ottla_coordinator::share_state::ShareKey;
use ottla_log::partition::{Isolation, ReadView};
use ottla_metadata::MetadataImage;
use ottla_runtime::{DeadlineDriver, ExitNotice, ExitReason, ReplyPort, is_simulated, now, tell};
use ottla_wire::base::{LeaderEpoch, Offset, Tick, TopicPartition};
use outcomes::Outcomes;
use source::{Selection, Source};
use storing::Store;

use crate::access::DEAD_LETTER_OWNER;

/// How often an actor looks at its leadership, its settings and the wall clock without a request.
const TICK_MS: u64 = 1_000;
/// The same while nothing is under way: a request, a record or a new leader wakes the actor anyway.
const QUIET_TICK_MS: u64 = 30_000;
/// The pause before a failed load or write is repeated.
const RETRY_MS: u64 = 200;
/// How long an actor keeps its state without requests.
const IDLE_MS: u64 = 5 * 60_000;
/// The same for what is not stored: suspect records, whose workers may restart slowly, and drops.
const LONG_IDLE_MS: u64 = 24 * 3_600_000;
/// The shortest time between two similar warnings of one share partition.
const WARNING_INTERVAL_MS: u64 = 60_000;

/// The error on which clients refresh their metadata and try again.
const NOT_LEADER: ResponseError = ResponseError::NotLeaderOrFollower;

/// The leader's side of one share partition.
///
/// Runs on the core of its partition, owned by [`Shares`] through the supervisor. Blocks only to
/// read batch headers that are in memory. A restart loads the stored state, and so ends all locks.
pub(crate) struct SharePartitionActor {
    env: Env,
    queue: Option<Queue>,
    /// Whether to load without a request, so that a new group's start offset is fixed at once.
    needs_state: bool,
    is_loading: bool,
    load_at_ms: u64,
    /// The fetches that wait, oldest first.
    claims: VecDeque<Claim>,
    inspections: Vec<Inspect>,
    /// When a member last used the share partition.
    used_ms: u64,
    inspected_ms: u64,
    outcomes: Outcomes,
    /// What the settings were derived from.
    configured_by: Option<(Arc<MetadataImage>, Arc<Settings>)>,
    deadlines: DeadlineDriver,
    exit_notice: ExitNotice,
}

/// What the parts of the actor work with.
struct Env {
    shares: Shares,
    key: ShareKey,
    source: Source,
    config: ShareConfig,
    slot: Slot,
    /// `ottla.share.memory.bytes`
    memory_budget: usize,
    /// The topic's retention, unless it has none or waits for queues.
    max_age_ms: Option<i64>,
    /// From the same image as `config`, so that it answers for exactly those settings.
    dead_letter_owner: Option<String>,
    /// The latest offset at the first attempt of the current load.
    latest: Arc<OnceLock<Offset>>,
    own: Arc<Addr<SharePartitionActor>>,
    /// Rises when the state is dropped, so that the results of its work are ignored.
    generation: u64,
}

/// The state from one load.
struct Queue {
    machine: SharePartition,
    reader: Reader,
    store: Store,
    letters: Letters,
    memory: MemoryShare,
}

impl Queue {
    fn account_memory(&mut self, env: &Env) {
        let bytes = self.machine.memory_bytes();
        self.machine.rules.max_bytes = self.memory.update(bytes, env.memory_budget);
    }

    /// Whether nothing is locked, cached, or waiting to be repeated.
    fn is_quiet(&self, now: Tick) -> bool {
        let Self { machine, reader, store, .. } = self;
        machine.is_at_rest() && reader.is_quiet(now) && store.is_clean() && !store.is_in_doubt()
    }
}

impl Env {
    /// A port through which work reports to the actor, also if that work is dropped.
    fn port(&self) -> ReplyPort<Option<Event>> {
        let (own, generation) = (Arc::clone(&self.own), self.generation);
        ReplyPort::new(move |event| tell(&own, Completed { generation, event }))
    }

    fn spawn(&self, work: impl Future<Output = Event> + 'static) -> tokio::task::JoinHandle<()> {
        let port = self.port();
        ottla_runtime::spawn(async move { port.send(Some(work.await)) })
    }

    fn rules(&self) -> Rules {
        let config = &self.config;
        Rules {
            lock_ms: config.lock_duration_ms.unsigned_abs().into(),
            allows_renewal: config.renew_enable,
            delivery_limit: config.delivery_count_limit.try_into().unwrap_or(i16::MAX),
            max_locks: config.max_record_locks.into(),
            backoff_ms: config.backoff_ms.into(),
            backoff_max_ms: config.backoff_max_ms.into(),
            max_delayed: config.max_delayed_records.try_into().unwrap_or(0),
            max_age_ms: self.max_age_ms,
            has_dead_letters: config.dead_letter_topic.is_some(),
            max_bytes: self.memory_budget,
            slot: self.slot,
        }
    }

    fn warn(&self, what: std::fmt::Arguments<'_>) {
        tracing::warn!(group = &*self.key.group, partition = %self.source.partition, "{what}");
    }
}

impl SharePartitionActor {
    fn new(
        shares: Shares,
        key: ShareKey,
        partition: TopicPartition,
        ctx: &Context<Self>,
        exit_notice: ExitNotice,
    ) -> Self {
        let source = Source {
            partitions: Arc::clone(&shares.host().partitions),
            topic_id: key.topic_id,
            partition,
            epoch: LeaderEpoch::NONE,
            selection: Selection::PLAIN,
        };
        let (own, config) = (Arc::new(ctx.address()), ShareConfig::default());
        let (dead_letter_owner, latest) = Default::default();
        Self {
            env: Env {
                shares,
                key,
                source,
                config,
                slot: Slot::default(),
                memory_budget: 0,
                max_age_ms: None,
                dead_letter_owner,
                latest,
                own,
                generation: 0,
            },
            queue: None,
            needs_state: true,
            is_loading: false,
            load_at_ms: 0,
            claims: VecDeque::new(),
            inspections: Vec::new(),
            used_ms: now().monotonic_ms,
            inspected_ms: 0,
            outcomes: Outcomes::default(),
            configured_by: None,
            deadlines: DeadlineDriver::new(),
            exit_notice,
        }
    }

    /// Catches up with the leadership and the settings. `None` unless this broker may serve.
    fn refresh(&mut self) -> Option<ReadView> {
        let is_led = self.env.shares.leads(&self.env.key, &self.env.source.partition);
        let view = self.env.source.view().filter(|view| is_led && view.is_leader)?;
        let before = std::mem::replace(&mut self.env.source.epoch, view.epoch);
        // A shrinking ISR starts the next epoch under the same leader, which keeps its locks. After
        // a larger step another broker may have led.
        if !(0..=1).contains(&(view.epoch.0 - before.0)) {
            self.unload();
        }
        self.configure();
        Some(view)
    }

    fn configure(&mut self) {
        let host = self.env.shares.host();
        let (image, settings) = (host.image.load(), host.settings.load());
        let known = self.configured_by.as_ref();
        if known.is_some_and(|it| Arc::ptr_eq(&it.0, &image) && Arc::ptr_eq(&it.1, &settings)) {
            return;
        }
        self.configured_by = Some((Arc::clone(&image), Arc::clone(&settings)));
        let overrides = image.group_config(&self.env.key.group);
        self.env.config = ShareConfig::of(&settings, &overrides);
        self.env.dead_letter_owner = overrides.get(DEAD_LETTER_OWNER).cloned();
        self.env.memory_budget = crate::budgets::queues(&settings);
        self.env.slot = Slot {
            index: live_brokers(&image).filter(|id| *id < host.broker_id).count(),
            count: live_brokers(&image).count(),
        };
        let topic_overrides = image.topic_config(&self.env.source.partition.topic);
        let topic = topic_config(&settings, &topic_overrides);
        let waits = max_expired_bytes(&settings, &topic_overrides, &topic).is_some();
        let expires = topic.cleanup_policy.delete && topic.retention_ms >= 0 && !waits;
        self.env.max_age_ms = expires.then_some(topic.retention_ms);
        let selection = Selection {
            isolation: Isolation::from_wire(self.env.config.read_committed.into()),
            by_key: self.env.config.order_by_key,
            by_time: honours_delays(&overrides, &topic_overrides),
        };
        if std::mem::replace(&mut self.env.source.selection, selection) != selection {
            self.unload();
        }
        if let Some(queue) = &mut self.queue {
            queue.machine.rules = self.env.rules();
        }
    }

    /// Drops the state. Acknowledgements that are not confirmed yet fail.
    fn unload(&mut self) {
        self.env.generation += 1;
        (self.queue, self.is_loading) = (None, false);
    }

    fn fail_requests(&mut self, error: ResponseError) {
        self.claims.drain(..).for_each(|claim| claim.fail(error));
        self.inspections.clear();
    }

    /// Does all that can be done now. Every handler ends here.
    fn run(&mut self, ctx: &mut Context<Self>) {
        let now = now();
        let (mut tick_ms, mut due_ms) = (TICK_MS, None);
        match self.refresh() {
            Some(view) => {
                due_ms = self.work(now, &view);
                if due_ms.is_none() && self.queue.as_ref().is_some_and(|it| it.is_quiet(now)) {
                    tick_ms = QUIET_TICK_MS;
                }
            }
            None => self.fail_requests(NOT_LEADER),
        }
        self.outcomes.log_if_due(now, &self.env.key.group, &self.env.source.partition);
        let wake_ms = ((now.monotonic_ms / tick_ms + 1) * tick_ms).min(due_ms.unwrap_or(u64::MAX));
        self.deadlines.arm(ctx, Some(wake_ms), Self::on_deadline);
    }

    /// Returns the next deadline.
    fn work(&mut self, now: Tick, view: &ReadView) -> Option<u64> {
        let Some(queue) = &mut self.queue else {
            demand::pass(&mut self.claims);
            return self.load(now);
        };
        let env = &self.env;
        self.needs_state &= queue.store.is_in_doubt();
        queue.account_memory(env);
        queue.machine.on_time(now);
        queue.machine.on_log_start(now, view.earliest);
        queue.check_epoch(env, now, !self.claims.is_empty());
        queue.serve(env, now, view, &mut self.claims);
        queue.write_letters(env, now);
        let write_ms = queue.write(env, now);
        queue.report(env, now, view, &self.outcomes, &mut self.inspections);
        if is_simulated() {
            queue.machine.validate();
        }
        let hurry_ms = queue.hurry(now, &mut self.claims);
        let retry_ms = queue.retry_ms(env, now, view).filter(|_| !self.claims.is_empty());
        [write_ms, hurry_ms, retry_ms, queue.machine.next_deadline(now)].into_iter().flatten().min()
    }

    fn is_needed(&self) -> bool {
        self.needs_state || !self.claims.is_empty() || !self.inspections.is_empty()
    }

    fn load(&mut self, now: Tick) -> Option<u64> {
        if self.is_loading || !self.is_needed() {
            return None;
        }
        if now.monotonic_ms < self.load_at_ms {
            return Some(self.load_at_ms);
        }
        self.is_loading = true;
        let loader = load::Loader::new(&self.env);
        self.env.spawn(async move { Event::Loaded(loader.load().await) });
        None
    }

    /// Drops a large state that no member uses. Returns whether the actor may stop.
    fn unload_if_idle(&mut self, now_ms: u64) -> bool {
        if self.is_needed() || self.is_loading {
            return false;
        }
        let unused_ms = now_ms.saturating_sub(self.used_ms);
        if let Some(Queue { machine, store, .. }) = &self.queue {
            if unused_ms < IDLE_MS
                || !machine.is_at_rest()
                || !store.is_clean()
                || unused_ms < LONG_IDLE_MS && machine.has_suspects()
            {
                return false;
            }
            if machine.scanned_bytes() > memory::SMALL_BYTES {
                self.unload();
            }
        }
        let keep_ms = if self.outcomes.dropped_at_ms > 0 { LONG_IDLE_MS } else { IDLE_MS };
        let has_figures = self.queue.is_some() || self.outcomes.exits.total() > 0;
        !has_figures || now_ms >= self.used_ms.max(self.inspected_ms) + keep_ms
    }

    fn on_deadline(&mut self, ctx: &mut Context<Self>) {
        self.deadlines.fired();
        self.claims.retain(Claim::is_open);
        let is_idle = self.unload_if_idle(now().monotonic_ms);
        let is_led = self.env.shares.leads(&self.env.key, &self.env.source.partition);
        if is_led && !is_idle {
            return self.run(ctx);
        }
        self.env.shares.forget(&self.env.key);
        self.fail_requests(NOT_LEADER);
        let reason = if is_led { ExitReason::Requested } else { ExitReason::LeadershipLost };
        self.exit_notice.set_reason(reason);
        ctx.stop();
    }
}

impl Actor for SharePartitionActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.run(ctx);
    }

    fn stopped(&mut self, _: &mut Context<Self>) {
        self.outcomes.log(&self.env.key.group, &self.env.source.partition);
    }
}
