//! An actor handles all its messages, however its last address goes.
#![expect(clippy::disallowed_methods, reason = "the subject is actix's own mailbox")]

use actix::{Addr, Handler, Message};
use tokio::sync::oneshot;

use super::*;
use crate::start_here;

const MESSAGES: usize = 2000;
/// The actor waits once, with several batches of messages before and after.
const WAIT_AFTER: usize = 900;

struct Counter {
    handled: usize,
    total: Option<oneshot::Sender<usize>>,
}

impl Actor for Counter {
    type Context = Context<Self>;

    fn stopped(&mut self, _: &mut Context<Self>) {
        self.total.take().expect("it stops once").send(self.handled).expect("the test waits");
    }
}

/// May carry the actor's last address, which is then dropped during a poll.
#[derive(Message)]
#[rtype(result = "()")]
struct Count(Option<Addr<Counter>>);

impl Handler<Count> for Counter {
    type Result = ();

    fn handle(&mut self, message: Count, context: &mut Context<Self>) {
        drop(message.0);
        self.handled += 1;
        if self.handled == WAIT_AFTER {
            context.wait(actix::fut::ready(()));
        }
    }
}

#[test]
fn an_actor_without_an_address_handles_its_whole_mailbox_and_then_stops() {
    for address_in_message in [None, Some(0), Some(300), Some(MESSAGES - 1)] {
        let handled = actix::System::new().block_on(async {
            let (sender, total) = oneshot::channel();
            let addr = start_here("counter", Counter { handled: 0, total: Some(sender) });
            for index in 0..MESSAGES {
                addr.do_send(Count((address_in_message == Some(index)).then(|| addr.clone())));
            }
            drop(addr);
            total.await
        });
        assert_eq!(handled, Ok(MESSAGES), "address in message {address_in_message:?}");
    }
}
