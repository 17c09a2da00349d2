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
fn half_of_the_memory_is_common_and_who_has_much_stops_at_a_quarter() {
    let credits = Credits::new(8 << 20);
    let mut permit = credits.permit();
    permit.hold(3 << 20);
    assert!(credits.has_room(0) && !credits.has_room(3 << 20) && credits.is_tight());
    permit.hold(5 << 20);
    assert!(!credits.has_room(0));
    assert!(credits.try_take(1).is_none());
    drop(permit);
    assert!(credits.has_room(3 << 20) && !credits.is_tight());
    assert_eq!(credits.used(), 0);
}

#[test]
fn who_waits_is_woken_when_another_is_done() {
    let credits = Credits::new(1_000);
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(Arc::clone(&woken));
    let cx = &mut Context::from_waker(&waker);
    let mut all = credits.permit();
    all.hold(900);
    let Poll::Ready(first) = pin!(credits.take(Purpose::Answer, 600)).poll(cx) else {
        panic!("one large grant is always available");
    };
    assert!(first.is_rationed());
    let mut second = Box::pin(credits.take(Purpose::Answer, 600));
    assert!(second.as_mut().poll(cx).is_pending() && second.as_mut().poll(cx).is_pending());
    // Responses cannot use the reserve for requests.
    let Poll::Ready(request) = pin!(credits.take(Purpose::Request, 600)).poll(cx) else {
        panic!("responses used the reserve for requests");
    };
    assert_eq!((credits.waiting(), woken.0.load(Ordering::SeqCst)), (1, 0));
    drop(first);
    assert_eq!(woken.0.load(Ordering::SeqCst), 1);
    assert!(second.as_mut().poll(cx).is_ready());
    drop((second, request, all));
    assert_eq!((credits.waiting(), credits.used()), (0, 0));
}

#[test]
fn common_memory_that_is_free_again_goes_to_who_waits() {
    let credits = Credits::new(1_000);
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(Arc::clone(&woken));
    let cx = &mut Context::from_waker(&waker);
    let mut all = credits.permit();
    all.hold(900);
    let mut large = credits.ask(Purpose::Request, 200);
    let mut next = credits.ask(Purpose::Request, 200);
    assert!(large.poll_given(cx).is_ready() && next.poll_given(cx).is_pending());
    all.hold(0);
    assert!(next.poll_given(cx).is_ready());
    // Dropping a pending grant removes it from the queue.
    all.hold(900);
    let waits = credits.ask(Purpose::Request, 200);
    assert_eq!(credits.waiting(), 1);
    drop(waits);
    assert_eq!(credits.waiting(), 0);
}

#[test]
fn it_is_said_once_in_a_while() {
    let credits = Credits::new(1);
    let said = [0, 1, 59_000, 60_001, 60_002].map(|now| credits.may_say(now));
    assert_eq!(said, [true, false, false, true, false]);
}
