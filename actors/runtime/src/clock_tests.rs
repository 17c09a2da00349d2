//! Tests of virtual clocks and of sleeping on them.

use std::sync::atomic::AtomicUsize;

use super::*;

const WEEK: Duration = Duration::from_secs(7 * 24 * 3_600);

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    tokio::task::LocalSet::new().block_on(&runtime, test);
}

#[test]
fn a_paused_clock_moves_only_when_advanced() {
    run(async {
        let clock = Clock::still();
        let before = clock.now();
        tokio::time::sleep(Duration::from_millis(5)).await;
        assert_eq!(clock.now(), before);
        clock.advance(WEEK).await;
        assert_eq!(clock.now(), before.plus_ms(604_800_000));
        assert_eq!(clock.monotonic_ms(), clock.now().monotonic_ms);
        // A huge advance saturates.
        clock.advance(Duration::MAX).await;
        assert_eq!(clock.now().wall_ms, i64::MAX);
    });
}

#[test]
fn a_running_clock_continues_after_an_advance() {
    run(async {
        let clock = Clock::flowing();
        clock.advance(WEEK).await;
        let ahead = clock.monotonic_ms() - system_monotonic_ms();
        assert!((604_799_000..=604_800_000).contains(&ahead), "{ahead}");
        let before = clock.monotonic_ms();
        clock.sleep(Duration::from_millis(20)).await;
        assert!(clock.monotonic_ms() >= before + 20);
    });
}

#[test]
fn sleepers_wake_at_their_deadline() {
    run(async {
        let clock = Clock::still();
        let woken = Arc::new(AtomicUsize::new(0));
        for seconds in [1, 2, 10] {
            let (clock, woken) = (clock.clone(), Arc::clone(&woken));
            tokio::task::spawn_local(async move {
                clock.sleep(Duration::from_secs(seconds)).await;
                woken.fetch_add(1, Ordering::Relaxed);
            });
        }
        let after = async |ms: u64| {
            clock.advance(Duration::from_millis(ms)).await;
            // Let the tasks that were woken on this thread run first.
            for _ in 0..4 {
                tokio::task::yield_now().await;
            }
            woken.load(Ordering::Relaxed)
        };
        assert_eq!(after(0).await, 0);
        assert_eq!(after(999).await, 0);
        assert_eq!(after(1).await, 1);
        assert_eq!(after(1_000).await, 2);
        assert_eq!(after(3_600_000).await, 3);
        assert!(clock.0.unwrap().sleepers.lock().waiting.is_empty());
    });
}

#[test]
fn a_timeout_ends_on_completion_or_at_its_deadline() {
    run(async {
        let clock = Clock::still();
        assert_eq!(clock.timeout(WEEK, async { 7 }).await, Some(7));
        let waiting = clock.clone();
        let waiting = tokio::task::spawn_local(async move {
            waiting.timeout(WEEK, std::future::pending::<()>()).await
        });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        clock.advance(WEEK).await;
        assert_eq!(waiting.await.unwrap(), None);
        assert!(clock.0.unwrap().sleepers.lock().waiting.is_empty());
    });
}

#[test]
fn each_thread_has_the_clock_it_entered() {
    let clock = Clock::still();
    let other = move || {
        clock.enter();
        let Clock(Some(held)) = &clock else { panic!("a virtual clock") };
        held.advance(604_800_000);
        assert_eq!((now(), monotonic_ms()), (clock.now(), clock.monotonic_ms()));
        assert!(Clock::here().can_advance());
    };
    std::thread::scope(|threads| threads.spawn(other).join()).unwrap();
    assert!(!Clock::here().can_advance());
    assert!(now().wall_ms < system_now().wall_ms + 1_000);
}
