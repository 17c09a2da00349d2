//! Tests of actors that change threads while they run.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::{Actor, Addr, AsyncContext, Context, Handler, Message};
use tokio::sync::oneshot;

use super::*;
use crate::{Child, ExitNotice, LastResort, RestartPolicy, Supervisor, ask, run_later, tell};

struct Counter {
    next: u32,
    /// Set while any actor of the core is in a handler.
    is_core_busy: Arc<AtomicBool>,
    _exit_notice: ExitNotice,
}

impl Actor for Counter {
    type Context = Context<Self>;
}

/// Must carry the next number. The reply is the thread.
#[derive(Message)]
#[rtype(result = "Option<usize>")]
struct Count(u32);

impl Handler<Count> for Counter {
    type Result = Option<usize>;

    fn handle(&mut self, Count(number): Count, _: &mut Context<Self>) -> Option<usize> {
        assert!(!self.is_core_busy.swap(true, Ordering::SeqCst));
        assert_eq!(number, self.next);
        self.next += 1;
        self.is_core_busy.store(false, Ordering::SeqCst);
        Cores::here()
    }
}

/// Asks for the thread on which a timer fires.
#[derive(Message)]
#[rtype(result = "()")]
struct Later(oneshot::Sender<Option<usize>>);

impl Handler<Later> for Counter {
    type Result = ();

    fn handle(&mut self, Later(reply): Later, ctx: &mut Context<Self>) {
        run_later(ctx, Duration::from_millis(500), |_, _| _ = reply.send(Cores::here()));
    }
}

/// Spawns a future that is not `Send`, and reports the thread on which that is dropped.
#[derive(Message)]
#[rtype(result = "()")]
struct SpawnLocal(Option<oneshot::Sender<Option<usize>>>);

impl Drop for SpawnLocal {
    fn drop(&mut self) {
        _ = self.0.take().unwrap().send(Cores::here());
    }
}

impl Handler<SpawnLocal> for Counter {
    type Result = ();

    fn handle(&mut self, message: SpawnLocal, ctx: &mut Context<Self>) {
        let local = std::rc::Rc::new(message);
        ctx.run_later(Duration::from_secs(3_600), |_, _| drop(local));
    }
}

/// Runs `test` with two counters on the second of two cores.
fn with_counters(test: impl AsyncFnOnce(&Cores, [Arc<Addr<Counter>>; 2])) {
    actix_rt::System::new().block_on(async {
        let cores = Arc::new(Cores::start(2, false).unwrap());
        let supervisor = Supervisor::new(Arc::clone(&cores), RestartPolicy::default());
        let busy = Arc::new(AtomicBool::new(false));
        let counters = [Arc::clone(&busy), busy].map(|busy| {
            let child = Child::new("counter", 1, LastResort::StopBroker, move |_, notice| {
                Counter { next: 0, is_core_busy: Arc::clone(&busy), _exit_notice: notice }
            });
            // SAFETY: the actor's only future is a timer with a `Send` closure.
            supervisor.start(unsafe { child.migrating() })
        });
        test(&cores, counters).await;
        supervisor.close();
        cores.stop().await;
    });
}

#[test]
fn an_actor_follows_its_core_with_its_state_and_timer() {
    with_counters(async |cores, [counter, _]| {
        let (reply, fired) = oneshot::channel();
        tell(&counter, Later(reply));
        let mut numbers = 0..;
        let mut ask_for_thread = async |threads| {
            cores.pack_down_to(threads);
            // A poll in progress would still take the next message.
            cores.call_on(0, || ()).await.and(cores.call_on(1, || ()).await).unwrap();
            ask(&counter, Count(numbers.next().unwrap())).await.unwrap()
        };
        assert_eq!(ask_for_thread(2).await, Some(1));
        assert_eq!(ask_for_thread(1).await, Some(0));
        assert!(fired.await.unwrap().is_some());
        assert_eq!(ask_for_thread(2).await, Some(1));
    });
}

#[test]
fn an_actor_with_a_thread_bound_future_ends_instead_of_moving() {
    with_counters(async |cores, [counter, _]| {
        let pack = async |threads| {
            cores.pack_down_to(threads);
            cores.call_on(0, || ()).await.and(cores.call_on(1, || ()).await).unwrap();
        };
        let (reply, dropped) = oneshot::channel();
        pack(2).await;
        ask(&counter, SpawnLocal(Some(reply))).await.unwrap();
        pack(1).await;
        tell(&counter, Count(0));
        assert_eq!(dropped.await.unwrap(), Some(1));
    });
}

#[test]
fn constant_migration_loses_and_reorders_no_message() {
    const MESSAGES: u32 = 20_000;
    with_counters(async |cores, counters| {
        for number in 0..MESSAGES {
            cores.pack_down_to(1 + (number as usize / 7) % 2);
            for counter in &counters {
                if number % 100 == 0 {
                    ask(counter, Count(number)).await.unwrap();
                } else {
                    tell(counter, Count(number));
                }
            }
        }
        for counter in &counters {
            ask(counter, Count(MESSAGES)).await.unwrap();
        }
    });
}

#[test]
fn a_saturated_thread_activates_another() {
    with_counters(async |cores, _| {
        cores.pack_down_to(1);
        let scheduler = Arc::clone(cores.scheduler().unwrap());
        // On a busy machine the thread may never get most of a CPU, and then rightly stays alone.
        let saturate = move || {
            while scheduler.active() == 1 && scheduler.cpu_time() < Duration::from_millis(300) {
                scheduler.sample(0);
            }
            (scheduler.active(), scheduler.cpu_time())
        };
        let began = tokio::time::Instant::now();
        let (active, cpu) = cores.call_on(0, saturate).await.unwrap();
        assert!(active == 2 || cpu.div_duration_f64(began.elapsed()) < 0.8, "{cpu:?}");
    });
}
