//! An actix actor as the handler of a supervised consumer.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use actix::{Actor, Addr, AsyncContext, Context, Handler, Message};
use actix_rt::task::JoinHandle;
use futures_util::FutureExt;
use tokio::sync::oneshot;

use super::{HandlerResult, Output, Record, RecordHandler};
use crate::Codec;
use crate::task::panic_text;

impl<K, V> Message for Record<K, V> {
    type Result = HandlerResult<Output>;
}

/// The actor had ended before it was given the record, so the error policy does not apply. Holds
/// the message of its panic, if any.
#[derive(Debug)]
pub(super) struct ActorEnded(Option<String>);

impl fmt::Display for ActorEnded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(text) => write!(f, "the actor panicked: {text}"),
            None => f.write_str("the actor has stopped"),
        }
    }
}

impl std::error::Error for ActorEnded {}

/// A running actor, which is dropped with this value.
pub(super) struct ActorHandler<A: Actor> {
    address: Addr<A>,
    ready: oneshot::Receiver<()>,
    task: JoinHandle<Option<String>>,
}

impl<A: Actor<Context = Context<A>>> ActorHandler<A> {
    pub(super) fn start(actor: A) -> Self {
        let (sender, ready) = oneshot::channel();
        let mut context = Context::<A>::new();
        // A context runs this after `Actor::started` and the futures that it waits for.
        context.spawn(actix::fut::wrap_future::<_, A>(async move { _ = sender.send(()) }));
        let mut future = context.into_future(actor);
        let address = future.address();
        let task = actix_rt::spawn(async move {
            let result = AssertUnwindSafe(&mut future).catch_unwind().await;
            // Dropping the future calls `Actor::stopped`. During unwinding, a second panic there
            // would abort the process.
            _ = catch_unwind(AssertUnwindSafe(|| drop(future)));
            result.err().map(|panic| panic_text(&*panic))
        });
        Self { address, ready, task }
    }

    /// Ends the actor, and returns the message of its panic, if any. Call it at most once.
    async fn end(&mut self) -> Option<String> {
        self.task.abort();
        (&mut self.task).await.ok().flatten()
    }
}

impl<K: Codec, V: Codec, A> RecordHandler<K, V> for ActorHandler<A>
where
    A: Actor<Context = Context<A>> + Handler<Record<K, V>>,
{
    async fn started(&mut self) -> HandlerResult {
        match (&mut self.ready).await {
            Ok(()) => Ok(()),
            Err(_) => Err(ActorEnded(self.end().await).into()),
        }
    }

    async fn handle(&mut self, record: Record<K, V>, output: &mut Output) -> HandlerResult {
        if self.task.is_finished() {
            return Err(ActorEnded(self.end().await).into());
        }
        let Ok(result) = ottla_runtime::ask(&self.address, record).await else {
            // Pass the actor's end on as a panic, so that the worker reports it and builds another.
            let panic = self.end().await;
            let text = panic.unwrap_or_else(|| "the actor stopped without a reply".to_owned());
            resume_unwind(Box::new(text));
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
