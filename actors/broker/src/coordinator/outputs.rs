//! Executes the outputs of a coordinator's runtime.

use std::sync::Arc;

use actix::Context;
use ottla_coordinator::runtime::Output;
use ottla_runtime::{ReplyPort, now, tell};

use super::messages::{Appended, Loaded};
use super::{CoordinatorActor, Service};

impl<S: Service> CoordinatorActor<S> {
    pub(super) fn run(&mut self, ctx: &mut Context<Self>) {
        let mut out = std::mem::take(&mut self.out);
        while !out.is_empty() {
            for output in out.drain(..) {
                self.execute(output);
            }
            // The end of a load and a reload produce further outputs.
            std::mem::swap(&mut out, &mut self.out);
        }
        self.out = out;
        self.deadlines.arm(ctx, self.runtime.next_deadline(), Self::on_deadline);
    }

    fn execute(&mut self, output: Output<S::Machine>) {
        match output {
            Output::Reply(waiter, response) => {
                if let Some(port) = self.waiters.remove(&waiter) {
                    port.send(Some(response));
                }
            }
            // The call gets an error response when its reply port is dropped.
            Output::Reject(waiter) => drop(self.waiters.remove(&waiter)),
            Output::Effect(effect) => self.service.execute(effect, &self.instance),
            Output::Read(from) => {
                let own = Arc::clone(&self.instance.actor);
                self.log.read(from, ReplyPort::new(move |read| tell(&own, Loaded(read))));
            }
            Output::Loaded => {
                if let Some(image) = self.service.image_after_load(&self.host) {
                    self.runtime.on_image(now(), image, &mut self.out);
                }
            }
            Output::Append(append) => {
                let (own, id) = (Arc::clone(&self.instance.actor), append.id);
                self.log.append(append, move |result| tell(&own, Appended { id, result }));
            }
            Output::Reload => self.reload(),
        }
    }

    fn on_deadline(&mut self, ctx: &mut Context<Self>) {
        self.deadlines.fired();
        let now = now();
        self.report_refusals(now);
        self.runtime.on_time(now, &mut self.out);
        self.run(ctx);
    }
}
