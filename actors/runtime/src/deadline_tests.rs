//! Tests of deadlines that expire during a stall.

use std::time::Duration;

use actix::{Actor, Context, Handler, Message};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{DeadlineDriver, timeout_with_grace};
use crate::{monotonic_ms, tell};

/// An actor that reports whether a heartbeat arrived before its deadline.
struct Judge {
    driver: DeadlineDriver,
    heard: bool,
    verdict: Option<oneshot::Sender<bool>>,
}

impl Actor for Judge {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.driver.arm(ctx, Some(monotonic_ms() + 20), |judge, _| {
            judge.driver.fired();
            if let Some(verdict) = judge.verdict.take() {
                verdict.send(judge.heard).expect("the test waits");
            }
        });
    }
}

/// A heartbeat that the test sends to the `Judge` actor. There is no reply.
#[derive(Message)]
#[rtype(result = "()")]
struct Heartbeat;

impl Handler<Heartbeat> for Judge {
    type Result = ();

    fn handle(&mut self, _: Heartbeat, _: &mut Context<Self>) {
        self.heard = true;
    }
}

/// Stalls this thread, so that nothing else runs on it.
fn stall(duration: Duration) {
    let begun = Instant::now();
    while begun.elapsed() < duration {
        std::hint::spin_loop();
    }
}

#[test]
fn pending_responses_are_polled_before_a_timeout_fires() {
    actix_rt::System::new().block_on(async {
        let (verdict, told) = oneshot::channel();
        let driver = DeadlineDriver::with_grace();
        let judge = Judge { driver, heard: false, verdict: Some(verdict) }.start();
        // Let the actor arm its timer.
        tokio::task::yield_now().await;
        tokio::task::yield_now().await;
        stall(Duration::from_millis(600));
        // The deadline passed during the stall. Sleep so that the actor's timer fires before the
        // heartbeat is sent: only the grace period lets the heartbeat count.
        tokio::time::sleep(Duration::from_millis(1)).await;
        tell(&judge, Heartbeat);
        assert_eq!(told.await, Ok(true));
    });
}

#[test]
fn a_response_received_during_a_pause_is_accepted() {
    actix_rt::System::new().block_on(async {
        let (answer, asked) = oneshot::channel();
        actix_rt::spawn(async move {
            stall(Duration::from_millis(600));
            tokio::time::sleep(Duration::from_millis(1)).await;
            answer.send(7).expect("somebody waits");
        });
        assert_eq!(timeout_with_grace(Duration::from_millis(20), asked).await, Some(Ok(7)));
        let never = std::future::pending::<()>();
        assert_eq!(timeout_with_grace(Duration::from_millis(1), never).await, None);
    });
}
