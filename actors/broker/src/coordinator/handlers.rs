//! A coordinator's message handlers: each translates its message, calls the runtime and executes
//! the outputs.

use actix::{ActorContext, Context, Handler};
use kafka_protocol::error::ResponseError;
use ottla_coordinator::runtime::Waiter;
use ottla_runtime::{ExitReason, now};

use super::messages::{Appended, Call, ImageChanged, Inspect, Loaded, Notify, Resign};
use super::{CoordinatorActor, Service};

impl<S: Service> Handler<Call<S>> for CoordinatorActor<S> {
    type Result = ();

    fn handle(&mut self, call: Call<S>, ctx: &mut Context<Self>) {
        let now = now();
        self.report_refusals(now);
        // Another broker may already have acknowledged newer state. A coordinator that is loading
        // takes the call, because its partition may just be starting to lead.
        if self.runtime.loaded().is_some() && !self.log.is_led() {
            call.reply.send(None);
            return self.run(ctx);
        }
        self.last_waiter += 1;
        let waiter = Waiter(self.last_waiter);
        self.waiters.insert(waiter, call.reply);
        self.runtime.on_request(now, call.request, waiter, &mut self.out);
        self.run(ctx);
    }
}

impl<S: Service> Handler<Loaded> for CoordinatorActor<S> {
    type Result = ();

    fn handle(&mut self, Loaded(read): Loaded, ctx: &mut Context<Self>) {
        // The load must not complete, and answer the calls that wait for it, without the lead.
        let read = read.and_then(|chunk| match self.log.is_led() {
            true => Ok(chunk),
            false => Err(ResponseError::NotCoordinator),
        });
        self.runtime.on_read(now(), read, &mut self.out);
        self.run(ctx);
    }
}

impl<S: Service> Handler<Appended> for CoordinatorActor<S> {
    type Result = ();

    fn handle(&mut self, Appended { id, result }: Appended, ctx: &mut Context<Self>) {
        self.runtime.on_appended(now(), id, result, &mut self.out);
        self.run(ctx);
    }
}

impl<S: Service> Handler<Notify<S>> for CoordinatorActor<S> {
    type Result = ();

    fn handle(&mut self, Notify { to, event }: Notify<S>, ctx: &mut Context<Self>) {
        if to.is_current() {
            self.runtime.on_event(now(), event, &mut self.out);
            self.run(ctx);
        }
    }
}

impl<S: Service> Handler<ImageChanged<S>> for CoordinatorActor<S> {
    type Result = ();

    fn handle(&mut self, ImageChanged(image): ImageChanged<S>, ctx: &mut Context<Self>) {
        self.runtime.on_image(now(), image, &mut self.out);
        self.run(ctx);
    }
}

impl<S: Service> Handler<Inspect<S>> for CoordinatorActor<S> {
    type Result = ();

    fn handle(&mut self, Inspect(inspect): Inspect<S>, _: &mut Context<Self>) {
        if let Some(machine) = self.runtime.loaded() {
            inspect(machine);
        }
    }
}

impl<S: Service> Handler<Resign> for CoordinatorActor<S> {
    type Result = ();

    fn handle(&mut self, _: Resign, ctx: &mut Context<Self>) {
        self.instance.retire();
        self.exit_notice.set_reason(ExitReason::LeadershipLost);
        // Pending calls get an error response when their reply ports are dropped.
        ctx.stop();
    }
}
