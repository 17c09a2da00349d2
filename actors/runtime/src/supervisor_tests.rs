//! Tests of the supervisor's reaction to every exit reason.

use std::future::Future;
use std::sync::atomic::AtomicU64;

use actix::{AsyncContext, Handler, Message};

use super::*;
use crate::{Clock, Registry, Reply, ReplyPort, ask, fault, offer, tell};

#[derive(Message)]
#[rtype(result = "u64")]
struct Count;

#[derive(Message)]
#[rtype(result = "()")]
struct Panic;

#[derive(Message)]
#[rtype(result = "()")]
struct End(ExitReason);

#[derive(Message)]
#[rtype(result = "()")]
struct Never(ReplyPort<Got>);

#[derive(Debug, PartialEq)]
enum Got {
    Lost,
}

impl Reply for Got {
    fn no_response() -> Self {
        Self::Lost
    }
}

struct Counter {
    count: u64,
    parked: Vec<ReplyPort<Got>>,
    exit_notice: ExitNotice,
}

impl Actor for Counter {
    type Context = Context<Self>;
}

impl Handler<Count> for Counter {
    type Result = u64;

    fn handle(&mut self, _: Count, _: &mut Self::Context) -> u64 {
        self.count += 1;
        self.count
    }
}

impl Handler<Panic> for Counter {
    type Result = ();

    fn handle(&mut self, _: Panic, _: &mut Self::Context) {
        panic!("injected panic");
    }
}

impl Handler<End> for Counter {
    type Result = ();

    fn handle(&mut self, End(reason): End, ctx: &mut Self::Context) {
        self.exit_notice.set_reason(reason);
        ctx.run_later(Duration::ZERO, |_, ctx| actix::ActorContext::stop(ctx));
    }
}

impl Handler<Never> for Counter {
    type Result = ();

    fn handle(&mut self, Never(port): Never, _: &mut Self::Context) {
        self.parked.push(port);
    }
}

struct SupervisedCounter {
    supervisor: Supervisor,
    routes: Arc<Mutex<Vec<Route<Counter>>>>,
    offline: Arc<Mutex<Vec<ExitReason>>>,
    built: Arc<AtomicU64>,
}

impl SupervisedCounter {
    /// Starts a `Counter` actor. Its factory panics on the nth call if `fails(n)` is true.
    fn start(core: usize, supervisor: &Supervisor, fails: fn(u64) -> bool) -> Self {
        let routes = Arc::new(Mutex::new(Vec::new()));
        let offline = Arc::new(Mutex::new(Vec::new()));
        let built = Arc::new(AtomicU64::new(0));
        let (published, told, counted) =
            (Arc::clone(&routes), Arc::clone(&offline), Arc::clone(&built));
        let given_up = LastResort::offline(move |reason| told.lock().push(reason));
        let name = format!("counter {}", unique_id());
        let child = Child::new(name, core, given_up, move |_, exit_notice| {
            let build = counted.fetch_add(1, Ordering::SeqCst) + 1;
            assert!(!fails(build), "build {build} fails");
            Counter { count: 0, parked: Vec::new(), exit_notice }
        });
        supervisor.start(child.publish(move |route| published.lock().push(route)));
        Self { supervisor: supervisor.clone(), routes, offline, built }
    }

    fn latest(&self) -> (Arc<Addr<Counter>>, Generation) {
        let routes = self.routes.lock();
        let route = routes.last().unwrap();
        (Arc::clone(&route.addr), route.generation)
    }

    async fn until_generation(&self, generation: u64) -> Arc<Addr<Counter>> {
        loop {
            let (addr, latest) = self.latest();
            if latest == Generation(generation) {
                return addr;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    async fn until_offline(&self) -> Vec<ExitReason> {
        loop {
            let told = self.offline.lock().clone();
            if !told.is_empty() {
                return told;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

/// Returns a unique number, to keep the actor names of different tests apart.
fn unique_id() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// Runs `test` twice: with actors on their own threads, and on the test's thread.
fn run<F: Future<Output = ()>>(test: impl Fn(Supervisor) -> F) {
    actix::System::new().block_on(async {
        let threads = Cores::start(2, false).unwrap();
        let guest = Cores::on_current_arbiter(Clock::system(), || {}).unwrap();
        for cores in [threads, guest].map(Arc::new) {
            let policy = RestartPolicy { max_backoff_ms: 20, ..RestartPolicy::default() };
            let within = Duration::from_secs(20);
            let supervisor = Supervisor::new(Arc::clone(&cores), policy);
            let done = tokio::time::timeout(within, test(supervisor)).await;
            cores.stop().await;
            assert!(done.is_ok(), "the test took too long");
        }
    });
}

#[test]
fn a_panicked_actor_restarts_without_affecting_siblings() {
    run(|supervisor| async move {
        let healthy = SupervisedCounter::start(0, &supervisor, |_| false);
        let doomed = SupervisedCounter::start(0, &supervisor, |_| false);
        let (healthy_addr, _) = healthy.latest();
        let (addr, _) = doomed.latest();
        assert_eq!(ask(&addr, Count).await.unwrap(), 1);
        let (port, answer) = ReplyPort::oneshot();
        tell(&addr, Never(port));
        assert_eq!(ask(&healthy_addr, Count).await.unwrap(), 1);
        tell(&addr, Panic);
        assert_eq!(answer.await, Got::Lost);
        let fresh = doomed.until_generation(2).await;
        assert_eq!(ask(&fresh, Count).await.unwrap(), 1);
        assert!(matches!(offer(&addr, Count), Err(crate::OfferError::Closed(_))));
        assert_eq!(ask(&healthy_addr, Count).await.unwrap(), 2);
        assert_eq!(healthy.built.load(Ordering::SeqCst), 1);
    });
}

#[test]
fn repeated_panics_fail_the_actor_but_not_the_process() {
    run(|supervisor| async move {
        let healthy = SupervisedCounter::start(1, &supervisor, |_| false);
        let doomed = SupervisedCounter::start(1, &supervisor, |build| build > 1);
        tell(&doomed.latest().0, Panic);
        assert_eq!(doomed.until_offline().await, [ExitReason::Panicked]);
        // The first start plus the five restarts that the limit allows.
        assert_eq!(doomed.built.load(Ordering::SeqCst), 6);
        assert_eq!(ask(&healthy.latest().0, Count).await.unwrap(), 1);
    });
}

const ALL: [ExitReason; 6] = [
    ExitReason::Requested,
    ExitReason::LeadershipLost,
    ExitReason::DiskFailed,
    ExitReason::Panicked,
    ExitReason::UpstreamGone,
    ExitReason::Unexplained,
];

#[test]
fn each_way_to_end_has_its_reaction() {
    run(|supervisor| async move {
        for reason in ALL {
            let child = SupervisedCounter::start(0, &supervisor, |_| false);
            let (addr, _) = child.latest();
            match reason {
                ExitReason::Panicked => tell(&addr, Panic),
                other => tell(&addr, End(other)),
            }
            match reason.reaction() {
                Reaction::Ignore => until(|| !addr.connected()).await,
                Reaction::Restart => _ = child.until_generation(2).await,
                Reaction::FailPermanently => assert_eq!(child.until_offline().await, [reason]),
            }
            let rebuilt = u64::from(reason.reaction() == Reaction::Restart);
            until(|| child.built.load(Ordering::SeqCst) == 1 + rebuilt).await;
            let given_up = usize::from(reason.reaction() == Reaction::FailPermanently);
            assert_eq!(child.offline.lock().len(), given_up, "{reason}");
        }
    });
}

#[test]
fn every_exit_reason_counts_towards_the_restart_limit() {
    run(|supervisor| async move {
        for reason in ALL.into_iter().filter(|it| it.reaction() == Reaction::Restart) {
            let child = SupervisedCounter::start(0, &supervisor, |_| false);
            while child.offline.lock().is_empty() {
                match reason {
                    ExitReason::Panicked => tell(&child.latest().0, Panic),
                    other => tell(&child.latest().0, End(other)),
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            assert_eq!(*child.offline.lock(), [reason]);
            assert_eq!(child.built.load(Ordering::SeqCst), 6);
        }
    });
}

#[test]
fn an_actor_the_broker_is_nothing_without_ends_it() {
    run(|supervisor| async move {
        let child = Child::new("vital", 0, LastResort::StopBroker, |_, exit_notice| Counter {
            count: 0,
            parked: Vec::new(),
            exit_notice,
        });
        let addr = supervisor.start(child);
        assert_eq!(supervisor.fatal_error().reason(), None);
        tell(&addr, End(ExitReason::DiskFailed));
        let why = supervisor.fatal_error().wait().await;
        assert!(why.contains("vital") && why.contains("its log failed"), "{why}");
        supervisor.fatal_error().report("another reason");
        assert_eq!(supervisor.fatal_error().reason(), Some(why), "the first reason stays");
    });
}

#[test]
fn a_stateless_actor_always_restarts() {
    run(|supervisor| async move {
        let built = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&built);
        let child = Child::new("stubborn", 0, LastResort::KeepTrying, move |_, exit_notice| {
            // Fail more often than the restart limit allows, then recover.
            assert!(counted.fetch_add(1, Ordering::SeqCst) >= 8, "not yet");
            Counter { count: 0, parked: Vec::new(), exit_notice }
        });
        let latest = Arc::new(Mutex::new(None));
        let published = Arc::clone(&latest);
        supervisor.start(child.publish(move |route| *published.lock() = Some(route.addr)));
        until(|| built.load(Ordering::SeqCst) == 9).await;
        let addr = latest.lock().clone().unwrap();
        assert_eq!(ask(&addr, Count).await.unwrap(), 1);
    });
}

#[test]
fn an_actor_without_a_route_is_not_restarted() {
    run(|supervisor| async move {
        let routes: Arc<Registry<u32, Counter>> = Arc::default();
        let built = Arc::new(AtomicU64::new(0));
        let (published, counted) = (Arc::clone(&routes), Arc::clone(&built));
        let child = Child::new("ghost", 0, LastResort::KeepTrying, move |_, exit_notice| {
            counted.fetch_add(1, Ordering::SeqCst);
            Counter { count: 0, parked: Vec::new(), exit_notice }
        });
        let addr = supervisor.start(child.publish(move |route| published.publish(7, route)));
        assert_eq!(ask(&addr, Count).await.unwrap(), 1);
        tell(&addr, Panic);
        // Remove the actor from the registry while the supervisor waits to restart it.
        until(|| !addr.connected()).await;
        assert!(routes.remove(&7).is_some());
        tokio::time::sleep(Duration::from_millis(60)).await;
        assert!(routes.is_empty());
        assert!(built.load(Ordering::SeqCst) <= 2);
    });
}

async fn until(mut holds: impl FnMut() -> bool) {
    while !holds() {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[test]
fn a_closed_guardian_starts_nothing_again() {
    run(|supervisor| async move {
        let child = SupervisedCounter::start(0, &supervisor, |_| false);
        child.supervisor.close();
        let (addr, _) = child.latest();
        tell(&addr, Panic);
        while addr.connected() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        // Wait longer than the initial backoff.
        tokio::time::sleep(Duration::from_millis(60)).await;
        assert_eq!(child.built.load(Ordering::SeqCst), 1);
    });
}

#[test]
fn an_injected_fault_hits_the_named_actor_once() {
    run(|supervisor| async move {
        for moment in [fault::Moment::Before, fault::Moment::After] {
            let name = format!("faulty {moment:?}");
            let built = Arc::new(AtomicU64::new(0));
            let counted = Arc::clone(&built);
            let child =
                Child::new(name.clone(), 0, LastResort::KeepTrying, move |_, exit_notice| {
                    counted.fetch_add(1, Ordering::SeqCst);
                    Counter { count: 0, parked: Vec::new(), exit_notice }
                });
            let addr = supervisor.start(child);
            assert_eq!(ask(&addr, Count).await.unwrap(), 1);
            fault::panic_next(&name, moment);
            // The actor may still answer in a poll that began before the fault was injected, so ask
            // until it has panicked.
            while ask(&addr, Count).await.is_ok() {}
            while built.load(Ordering::SeqCst) < 2 {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
    });
}

#[test]
fn a_probe_makes_an_injected_fault_hit_an_idle_actor() {
    run(|supervisor| async move {
        let sibling = SupervisedCounter::start(0, &supervisor, |_| false);
        let chosen = SupervisedCounter::start(0, &supervisor, |_| false);
        assert_eq!(ask(&chosen.latest().0, Count).await.unwrap(), 1);
        let activity = supervisor.activities().pop().unwrap();
        assert_eq!(activity.kind(), "counter");
        fault::inject(&activity.name, fault::FaultKind::Panic(fault::Moment::Before));
        activity.probe();
        chosen.until_generation(2).await;
        assert_eq!(sibling.built.load(Ordering::SeqCst), 1);
    });
}
