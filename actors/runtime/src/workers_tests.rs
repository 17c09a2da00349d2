//! Tests that work runs exactly once, on as few threads as needed, and is awaited at shutdown.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Barrier, mpsc};

use super::*;

/// Waits until `holds` is true of the pool's state.
fn wait_for(workers: &Workers, holds: impl Fn(&State) -> bool) {
    while !holds(&workers.shared.lock()) {
        std::thread::yield_now();
    }
}

#[test]
fn sequential_jobs_reuse_one_thread() {
    let workers = Workers::default();
    let (sender, done) = mpsc::channel();
    for turn in 0..100 {
        let sender = sender.clone();
        workers.run(move || sender.send((turn, std::thread::current().id())).unwrap());
        assert_eq!(done.recv().unwrap().0, turn);
        wait_for(&workers, |state| state.waiting == 1);
    }
    wait_for(&workers, |state| state.threads == 1);
}

#[test]
fn sequential_jobs_leave_the_other_threads_of_a_burst_idle() {
    const BURST: usize = 8;
    let mut workers = Workers::default();
    workers.rules.idle = Duration::from_secs(3600);
    let barrier = Arc::new(Barrier::new(BURST + 1));
    for _ in 0..BURST {
        let barrier = Arc::clone(&barrier);
        workers.run(move || _ = barrier.wait());
    }
    barrier.wait();
    let (sender, done) = mpsc::channel();
    let mut threads = Vec::new();
    for _ in 0..100 {
        wait_for(&workers, |state| state.waiting == state.threads);
        let sender = sender.clone();
        workers.run(move || sender.send(std::thread::current().id()).unwrap());
        threads.push(done.recv().unwrap());
    }
    threads.dedup();
    // A spurious wake-up may change the order of the idle workers.
    assert!(threads.len() < BURST, "{threads:?}");
}

#[test]
fn concurrent_jobs_run_in_parallel_up_to_a_bound() {
    let max_threads = 5;
    let workers = Workers {
        shared: Arc::default(),
        rules: PoolConfig { idle: IDLE_TIMEOUT, max_threads, keep: true, spawn_thread },
    };
    let (open, gate) = mpsc::channel::<()>();
    let (gate, running) = (Arc::new(Mutex::new(gate)), Arc::new(AtomicUsize::new(0)));
    for _ in 0..max_threads + 10 {
        let (gate, running) = (Arc::clone(&gate), Arc::clone(&running));
        workers.run(move || {
            running.fetch_add(1, Ordering::Relaxed);
            _ = gate.lock().map(|gate| gate.recv());
        });
    }
    while running.load(Ordering::Relaxed) < max_threads {
        std::thread::yield_now();
    }
    wait_for(&workers, |state| state.threads == max_threads && state.queue.len() == 10);
    drop(open);
    drop(workers);
    assert_eq!(running.load(Ordering::Relaxed), max_threads + 10);
}

#[test]
fn shutdown_drains_the_queue() {
    let done = Arc::new(AtomicUsize::new(0));
    let workers = Workers::default();
    for _ in 0..1_000 {
        let done = Arc::clone(&done);
        workers.run(move || _ = done.fetch_add(1, Ordering::Relaxed));
    }
    drop(workers);
    assert_eq!(done.load(Ordering::Relaxed), 1_000);
}

#[test]
fn a_panic_fails_only_its_job() {
    let workers = Workers::default();
    let (sender, done) = mpsc::channel();
    workers.run(|| panic!("on purpose"));
    workers.run(move || sender.send(()).unwrap());
    done.recv().unwrap();
    wait_for(&workers, |state| state.waiting == state.threads && state.queue.is_empty());
}

#[test]
fn helpers_with_nothing_to_do_end_but_for_one_of_a_core() {
    for keep in [true, false] {
        let rules = PoolConfig {
            idle: Duration::from_millis(1),
            max_threads: MAX_WORKERS,
            keep,
            spawn_thread,
        };
        let workers = Workers { shared: Arc::default(), rules };
        let left = usize::from(keep);
        for _ in 0..3 {
            let (sender, done) = mpsc::channel();
            let (open, gate) = mpsc::channel::<()>();
            workers.run(move || _ = gate.recv());
            workers.run(move || sender.send(()).unwrap());
            done.recv().unwrap();
            drop(open);
            wait_for(&workers, |state| state.threads == left && state.waiting == left);
        }
    }
}

/// The number of threads that [`scarce`] may still spawn.
static LEFT: AtomicUsize = AtomicUsize::new(0);

fn scarce(work: Work) -> io::Result<()> {
    let less = |left: usize| left.checked_sub(1);
    match LEFT.try_update(Ordering::Relaxed, Ordering::Relaxed, less) {
        Ok(_) => spawn_thread(work),
        Err(_) => Err(io::ErrorKind::WouldBlock.into()),
    }
}

#[test]
fn work_waits_for_a_thread_and_is_done_at_the_latest_at_the_end() {
    let rules = PoolConfig {
        idle: IDLE_TIMEOUT,
        max_threads: MAX_WORKERS,
        keep: true,
        spawn_thread: scarce,
    };
    let workers = || Workers { shared: Arc::default(), rules };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let workers = workers();
        let (sender, mut done) = tokio::sync::mpsc::unbounded_channel();
        for turn in 0..3 {
            let sender = sender.clone();
            workers.run(move || sender.send(turn).unwrap());
        }
        assert!(workers.shared.lock().reviving);
        LEFT.store(1, Ordering::Relaxed);
        for turn in 0..3 {
            assert_eq!(done.recv().await, Some(turn));
        }
        // No further thread can be spawned, and none is needed.
        workers.run(move || sender.send(3).unwrap());
        assert_eq!(done.recv().await, Some(3));
    });
    let (sender, done) = mpsc::channel();
    let short = workers();
    short.run(move || sender.send(()).unwrap());
    drop(short);
    done.recv().unwrap();
}

#[test]
fn detached_workers_finish_their_jobs() {
    let workers = Workers::default();
    let (open, gate) = mpsc::channel::<()>();
    let (sender, done) = mpsc::channel();
    workers.run(move || _ = gate.recv());
    workers.run(move || sender.send(()).unwrap());
    workers.detach();
    let shared = Arc::clone(&workers.shared);
    drop(workers);
    drop(open);
    done.recv().unwrap();
    while shared.lock().threads > 0 {
        std::thread::yield_now();
    }
}
