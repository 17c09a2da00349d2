//! An actix actor as the handler of a supervised consumer.

use std::panic::resume_unwind;

use actix::{Actor, Addr, Context, Handler, Message};
use actix_rt::task::JoinHandle;

use super::{HandlerResult, Output, Record, RecordHandler};
use crate::Codec;

impl<K, V> Message for Record<K, V> {
    type Result = HandlerResult<Output>;
}

/// A running actor, which is dropped with this value.
pub(super) struct ActorHandler<A: Actor> {
    address: Addr<A>,
    task: JoinHandle<()>,
}

impl<A: Actor<Context = Context<A>>> ActorHandler<A> {
    pub(super) fn start(actor: A) -> Self {
        let future = Context::new().into_future(actor);
        Self { address: future.address(), task: actix_rt::spawn(future) }
    }
}

impl<K: Codec, V: Codec, A> RecordHandler<K, V> for ActorHandler<A>
where
    A: Actor<Context = Context<A>> + Handler<Record<K, V>>,
{
    async fn handle(&mut self, record: Record<K, V>, output: &mut Output) -> HandlerResult {
        let Ok(result) = ottla_runtime::ask(&self.address, record).await else {
            // Pass the actor's end on as a panic, so that the worker reports it and builds another.
            self.task.abort();
            let panic = (&mut self.task).await.err().and_then(|end| end.try_into_panic().ok());
            resume_unwind(panic.unwrap_or_else(|| Box::new("the actor stopped without a reply")));
        };
        *output = result?;
        Ok(())
    }
}

impl<A: Actor> Drop for ActorHandler<A> {
    fn drop(&mut self) {
        self.task.abort();
    }
}
