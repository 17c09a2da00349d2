//! The supervisor: starts actors and handles their exits.
//!
//! Each [`ExitReason`] maps to a [`Reaction`]: ignore, restart, or fail permanently. What a
//! permanent failure should lead to differs between actors, so each actor must be started with a
//! [`LastResort`] that says so.
//!
//! A restarted actor is built anew by its factory, and has a new address that is published with a
//! higher `Generation`. actix's own `Supervisor` is not used: it restarts an actor that stopped but
//! not one that panicked, and it would keep the actor's half-updated state.

use std::any::Any;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::{Actor, Addr, Context};
use parking_lot::Mutex;

use super::actor_stats::{ActorFailure, ActorStats, Kind, KindView, Stopwatch};
use super::clock::monotonic_ms;
use super::migration;
use super::named::{self, ActorName, Named};
use super::registry::Wanted;
use super::scheduler::Scheduler;
use super::{
    Activity, Cores, ExitNotice, ExitReason, FatalError, Generation, Reaction, RestartDecision,
    RestartPolicy, Restarts, Route,
};

type Factory<A> = Box<dyn Fn(&mut Context<A>, ExitNotice) -> A + Send + Sync>;
type Publish<A> = Box<dyn Fn(Route<A>) + Send + Sync>;
type SpawnMigrating = fn(Named, usize, Arc<Scheduler>);
/// Builds an actor on its thread.
type Build = Box<dyn FnOnce(ActorName, Option<Stopwatch>, ExitNotice) -> Named + Send>;

/// What happens when an actor cannot be kept running, because its log failed or it exceeded the
/// restart limit.
pub enum LastResort {
    /// Keep restarting at the maximum backoff. For stateless actors, which can do no harm and may
    /// recover later.
    KeepTrying,
    /// Take whatever the actor serves offline. The function is called once with the last exit
    /// reason; after that, requests that need the actor must get a permanent error, not a retriable
    /// one.
    Offline(Box<dyn Fn(ExitReason) + Send + Sync>),
    /// The actor is essential: report a fatal error, so that the broker stops and is restarted.
    StopBroker,
}

impl LastResort {
    /// Creates [`LastResort::Offline`] with the callback that marks the component offline.
    pub fn offline(offline: impl Fn(ExitReason) + Send + Sync + 'static) -> Self {
        Self::Offline(Box::new(offline))
    }
}

/// The specification of one supervised actor.
pub struct Child<A: Actor<Context = Context<A>>> {
    settings: ChildSettings,
    callbacks: Callbacks<A>,
}

struct Callbacks<A: Actor<Context = Context<A>>> {
    factory: Factory<A>,
    publish: Publish<A>,
}

struct ChildSettings {
    name: ActorName,
    core: usize,
    mailbox: usize,
    last_resort: LastResort,
    /// Set if the actor follows its core to other threads.
    spawn_migrating: Option<SpawnMigrating>,
}

impl<A: Actor<Context = Context<A>>> Child<A> {
    /// Describes an actor called `name` that runs on `core`; `factory` runs there at every start.
    pub fn new(
        name: impl Into<ActorName>,
        core: usize,
        last_resort: LastResort,
        factory: impl Fn(&mut Context<A>, ExitNotice) -> A + Send + Sync + 'static,
    ) -> Self {
        Self {
            settings: ChildSettings {
                name: name.into(),
                core,
                mailbox: DEFAULT_MAILBOX,
                last_resort,
                spawn_migrating: None,
            },
            callbacks: Callbacks { factory: Box::new(factory), publish: Box::new(|_| {}) },
        }
    }

    /// Lets the actor run on whichever thread [runs its core](Cores::thread_of). Migrating actors
    /// of one core never run at the same time.
    ///
    /// The actor may spawn only this crate's timers into its context. Otherwise it is restarted
    /// instead of moved.
    ///
    /// # Safety
    /// The actor must suspend itself only through [`pause_until`](super::pause_until), whose future
    /// is `Send`. Clippy rejects the other ways.
    #[must_use]
    #[expect(unsafe_code, reason = "passes the caller's promise on")]
    pub unsafe fn migrating(mut self) -> Self
    where
        A: Send,
    {
        // SAFETY: `A` is `Send`, and the caller of this function has promised the rest.
        let spawn = |actor, core, scheduler| unsafe { migration::spawn(actor, core, scheduler) };
        self.settings.spawn_migrating = Some(spawn);
        self
    }

    /// Sets the mailbox capacity; the default is 1,024 messages.
    #[must_use]
    pub fn mailbox(mut self, capacity: usize) -> Self {
        self.settings.mailbox = capacity;
        self
    }

    /// Sets the callback that publishes the address, at every start and before the factory runs.
    #[must_use]
    pub fn publish(mut self, publish: impl Fn(Route<A>) + Send + Sync + 'static) -> Self {
        self.callbacks.publish = Box::new(publish);
        self
    }
}

/// The default mailbox capacity. The memory budget is what limits the data messages in flight, so a
/// mailbox only needs to be large enough for them.
const DEFAULT_MAILBOX: usize = 1_024;

/// Starts actors and restarts them after failures.
#[derive(Clone)]
pub struct Supervisor(Arc<Shared>);

struct Shared {
    cores: Arc<Cores>,
    policy: RestartPolicy,
    closing: AtomicBool,
    fatal_error: FatalError,
    stats: ActorStats,
    children: Mutex<Vec<Weak<Activity>>>,
}

impl Supervisor {
    /// Creates a supervisor for actors on `cores`.
    #[must_use]
    pub fn new(cores: Arc<Cores>, policy: RestartPolicy) -> Self {
        Self(Arc::new(Shared {
            cores,
            policy,
            closing: AtomicBool::new(false),
            fatal_error: FatalError::default(),
            stats: ActorStats::default(),
            children: Mutex::default(),
        }))
    }

    /// Starts a child and supervises it until it stops on request, fails permanently, or has its
    /// route removed from a [`Registry`](super::Registry).
    pub fn start<A: Actor<Context = Context<A>>>(&self, child: Child<A>) -> Arc<Addr<A>> {
        let addr = self.supervise(child.settings, Arc::new(child.callbacks));
        addr.downcast().expect("the address of this type of actor")
    }

    /// Adds an actor to the tree, and returns the counters of its kind.
    pub(super) fn list(&self, activity: &Arc<Activity>) -> Arc<Kind> {
        let mut children = self.0.children.lock();
        if children.len() == children.capacity() {
            children.retain(|it| it.strong_count() > 0);
            // Leave room for as many actors again, so that pruning dead ones takes amortized
            // constant time per started actor.
            let living = children.len();
            children.reserve(living);
        }
        children.push(Arc::downgrade(activity));
        drop(children);
        self.0.stats.kind(&activity.name)
    }

    fn supervise(&self, child: ChildSettings, actor: Arc<dyn AnyActor>) -> AnyAddr {
        let activity = Arc::new(Activity::new(Arc::clone(&child.name), child.core, child.mailbox));
        let supervised = Supervised {
            kind: self.list(&activity),
            supervisor: Arc::clone(&self.0),
            child,
            actor,
            activity,
            restarts: Mutex::default(),
            wanted: Wanted::default(),
        };
        start(&Arc::new(supervised), Generation(1))
    }

    /// Disables all further restarts.
    pub fn close(&self) {
        self.0.closing.store(true, Ordering::Release);
    }

    /// The cores on which actors are started.
    #[must_use]
    pub fn cores(&self) -> &Arc<Cores> {
        &self.0.cores
    }

    /// The names of the actors that are still supervised.
    #[must_use]
    pub fn children(&self) -> Vec<ActorName> {
        self.activities().iter().map(|it| Arc::clone(&it.name)).collect()
    }

    /// What the supervised actors are doing, in the order of their first starts.
    #[must_use]
    pub fn activities(&self) -> Vec<Arc<Activity>> {
        self.0.children.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Enables poll time measurement for actors that are started afterwards.
    pub fn measure(&self) {
        self.0.stats.measure();
    }

    /// Returns the statistics per actor kind, and the most recent failures.
    pub fn view(&self) -> (Vec<KindView>, Vec<ActorFailure>) {
        self.0.stats.view()
    }

    /// The broker's fatal error state.
    #[must_use]
    pub fn fatal_error(&self) -> &FatalError {
        &self.0.fatal_error
    }
}

type AnyAddr = Arc<dyn Any + Send + Sync>;

/// The only step of a start that depends on the type of the actor. The others are compiled once.
trait AnyActor: Send + Sync {
    /// Creates a mailbox and publishes its address.
    fn prepare(self: Arc<Self>, of: &Supervised, generation: Generation) -> (AnyAddr, Build);
}

impl<A: Actor<Context = Context<A>>> AnyActor for Callbacks<A> {
    fn prepare(self: Arc<Self>, of: &Supervised, generation: Generation) -> (AnyAddr, Build) {
        let (addr, receiver) = named::mailbox::<A>(of.child.mailbox);
        let addr = Arc::new(addr);
        let wanted = of.wanted.clone();
        (self.publish)(Route { addr: Arc::clone(&addr), generation, core: of.child.core, wanted });
        let build: Build = Box::new(move |name, stopwatch, exit_notice| {
            named::build(name, stopwatch, receiver, |it| (self.factory)(it, exit_notice))
        });
        (addr, build)
    }
}

/// A supervised child and its restart history.
struct Supervised {
    supervisor: Arc<Shared>,
    kind: Arc<Kind>,
    child: ChildSettings,
    actor: Arc<dyn AnyActor>,
    activity: Arc<Activity>,
    restarts: Mutex<Restarts>,
    wanted: Wanted,
}

impl Supervised {
    /// Whether the actor should still run.
    fn is_wanted(&self) -> bool {
        self.wanted.get() && !self.supervisor.closing.load(Ordering::Acquire)
    }
}

fn start(supervised: &Arc<Supervised>, generation: Generation) -> AnyAddr {
    let child = &supervised.child;
    let (addr, build) = Arc::clone(&supervised.actor).prepare(supervised, generation);
    if !supervised.wanted.get() {
        // The actor was removed from its `Registry` concurrently: return a dead address without
        // starting the actor.
        return addr;
    }
    supervised.kind.started();
    let watched = Arc::clone(supervised);
    let exit_notice = ExitNotice::new(move |reason| {
        watched.kind.ended();
        watched.activity.set_waker(None);
        on_exit(&watched, generation, reason);
    });
    let watched = Arc::clone(supervised);
    let cores = &supervised.supervisor.cores;
    let migration = child.spawn_migrating.zip(cores.scheduler().cloned());
    let thread = if migration.is_some() { cores.thread_of(child.core) } else { child.core };
    cores.run_on(thread, move || {
        let child = &watched.child;
        let name = Arc::clone(&child.name);
        let stopwatch = watched.supervisor.stats.stopwatch(&name, &watched.kind);
        let mut actor = build(name, stopwatch, exit_notice);
        actor.activity = Some(Arc::clone(&watched.activity));
        match migration {
            Some((spawn, scheduler)) => spawn(actor, child.core, scheduler),
            None => actor.spawn(),
        }
    });
    addr
}

fn on_exit(supervised: &Arc<Supervised>, generation: Generation, reason: ExitReason) {
    let name = &*supervised.child.name;
    match reason.reaction() {
        Reaction::Ignore => tracing::debug!(actor = name, %reason, "actor stopped"),
        // The exit is expected: what the actor serves is being stopped or deleted, or its core is
        // shutting down.
        _ if !supervised.is_wanted() && reason != ExitReason::Panicked => {
            tracing::debug!(actor = name, %reason, "actor stopped with its component");
        }
        _ if !supervised.is_wanted() => {
            tracing::error!(actor = name, "actor panicked while it was being stopped");
        }
        Reaction::Restart => {
            supervised.supervisor.stats.record_failure(&supervised.child.name, reason);
            let verdict = supervised
                .restarts
                .lock()
                .on_failure(monotonic_ms(), &supervised.supervisor.policy);
            match verdict {
                RestartDecision::RestartAfter(pause_ms) => {
                    restart(supervised, generation, reason, pause_ms)
                }
                RestartDecision::FailPermanently => {
                    apply_last_resort(supervised, generation, reason)
                }
            }
        }
        Reaction::FailPermanently => {
            supervised.supervisor.stats.record_failure(&supervised.child.name, reason);
            apply_last_resort(supervised, generation, reason);
        }
    }
}

fn restart(
    supervised: &Arc<Supervised>,
    generation: Generation,
    reason: ExitReason,
    pause_ms: u64,
) {
    let actor = &*supervised.child.name;
    tracing::error!(actor, %reason, pause_ms, "actor failed, restarting it");
    let again = Arc::clone(supervised);
    supervised.supervisor.cores.run_on(supervised.child.core, move || {
        super::spawn(async move {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            if again.is_wanted() {
                again.kind.restarted();
                again.activity.restarted();
                start(&again, Generation(generation.0 + 1));
            }
        });
    });
}

fn apply_last_resort(supervised: &Arc<Supervised>, generation: Generation, reason: ExitReason) {
    let name = &*supervised.child.name;
    match &supervised.child.last_resort {
        LastResort::KeepTrying => {
            restart(supervised, generation, reason, supervised.supervisor.policy.max_backoff_ms);
        }
        LastResort::Offline(offline) => {
            supervised.kind.failed_permanently();
            tracing::error!(actor = name, %reason, "actor failed permanently and is offline");
            offline(reason);
        }
        LastResort::StopBroker => {
            supervised
                .supervisor
                .fatal_error
                .report(&format!("{name} failed permanently: {reason}"));
        }
    }
}

#[cfg(test)]
#[path = "supervisor_tests.rs"]
mod tests;
