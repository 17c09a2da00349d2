//! Tests of memory permits: taking, waiting and waking.

use std::future::Future;
use std::pin::pin;
use std::sync::atomic::AtomicUsize;
use std::task::Wake;

use super::*;

#[derive(Default)]
struct Woken(AtomicUsize);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

#[test]
fn half_the_budget_is_shared_and_one_holder_gets_a_quarter() {
    let budget = MemoryBudget::new(8 << 20);
    let mut permit = budget.permit();
    permit.hold(3 << 20);
    assert!(budget.has_capacity(0) && !budget.has_capacity(3 << 20) && budget.is_tight());
    permit.hold(5 << 20);
    assert!(!budget.has_capacity(0));
    assert!(budget.try_take(1).is_none());
    drop(permit);
    assert!(budget.has_capacity(3 << 20) && !budget.is_tight());
    assert_eq!(budget.used(), 0);
}

#[test]
fn a_permit_grows_only_into_free_memory() {
    let budget = MemoryBudget::new(1_000);
    let mut permit = budget.try_take(300).unwrap();
    assert!(permit.try_grow(500) && permit.try_grow(100) && !permit.try_grow(501));
    assert_eq!((permit.bytes(), budget.used()), (500, 500));
}

#[test]
fn idle_holders_leave_memory_that_needs_no_queueing() {
    let budget = MemoryBudget::new(1_000);
    let idle = std::iter::from_fn(|| budget.try_take(100).filter(MemoryPermit::may_idle));
    let idle: Vec<_> = idle.collect();
    assert_eq!(idle.len(), 3);
    assert!(budget.try_take(200).is_some());
}

#[test]
fn a_release_wakes_a_waiter() {
    let budget = MemoryBudget::new(1_000);
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(Arc::clone(&woken));
    let cx = &mut Context::from_waker(&waker);
    let mut all = budget.permit();
    all.hold(900);
    let Poll::Ready(first) = pin!(budget.take(Purpose::Response, 600)).poll(cx) else {
        panic!("one large grant is always available");
    };
    assert!(first.has_grant());
    let mut second = Box::pin(budget.take(Purpose::Response, 600));
    assert!(second.as_mut().poll(cx).is_pending() && second.as_mut().poll(cx).is_pending());
    // A request frame gets memory although a response is waiting: each has its own quarter of the
    // budget.
    let Poll::Ready(request) = pin!(budget.take(Purpose::Request, 600)).poll(cx) else {
        panic!("responses used the reserve for requests");
    };
    assert_eq!((budget.waiting(), woken.0.load(Ordering::SeqCst)), (1, 0));
    drop(first);
    assert_eq!(woken.0.load(Ordering::SeqCst), 1);
    assert!(second.as_mut().poll(cx).is_ready());
    drop((second, request, all));
    assert_eq!((budget.waiting(), budget.used()), (0, 0));
}

#[test]
fn released_shared_memory_is_granted_to_waiters() {
    let budget = MemoryBudget::new(1_000);
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(Arc::clone(&woken));
    let cx = &mut Context::from_waker(&waker);
    let mut all = budget.permit();
    all.hold(900);
    let mut large = budget.request_grant(Purpose::Request, 200);
    let mut next = budget.request_grant(Purpose::Request, 200);
    assert!(large.poll_granted(cx).is_ready() && next.poll_granted(cx).is_pending());
    all.hold(0);
    assert!(next.poll_granted(cx).is_ready());
    // Dropping a pending grant removes it from the queue.
    all.hold(900);
    let waits = budget.request_grant(Purpose::Request, 200);
    assert_eq!(budget.waiting(), 1);
    drop(waits);
    assert_eq!(budget.waiting(), 0);
}

#[test]
fn the_warning_is_rate_limited() {
    let budget = MemoryBudget::new(1);
    let said = [0, 1, 59_000, 60_001, 60_002].map(|now| budget.should_warn(now));
    assert_eq!(said, [true, false, false, true, false]);
}

#[test]
fn small_permits_of_many_threads_fill_half_the_budget_and_no_more() {
    let budget = MemoryBudget::new(8 << 20);
    let take_on = |core: usize| {
        let outer = crate::cores::mark_core(Some(core));
        let permit = budget.try_take(777);
        crate::cores::mark_core(outer);
        permit
    };
    let permits: Vec<_> = (0..10_000).map_while(take_on).collect();
    assert_eq!(budget.used(), 777 * permits.len() as u64);
    assert!((budget.limit() * 49 / 100..=budget.limit() / 2).contains(&budget.used()));
    drop(permits);
    assert_eq!((budget.used(), budget.pool.used.load(Ordering::Relaxed)), (0, 0));
}
