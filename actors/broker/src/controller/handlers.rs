//! What the controller does with each message.

use actix::prelude::*;

use super::ControllerActor;
use super::events::{Change, log_removed_settings};
use super::messages::{ControllerRequest, Next};
use super::submission::Submission;

impl Handler<ControllerRequest> for ControllerActor {
    type Result = ();

    fn handle(&mut self, request: ControllerRequest, ctx: &mut Context<Self>) {
        match request {
            ControllerRequest::Decide(command, reply) => {
                self.admit(Submission::new(command, Some(reply)), ctx);
            }
            ControllerRequest::CatchUp(reply) => self.catch_up(reply, ctx),
            ControllerRequest::Shutdown(reply) => self.shut_down(reply, ctx),
        }
    }
}

impl StreamHandler<Next> for ControllerActor {
    fn handle(&mut self, next: Next, ctx: &mut Context<Self>) {
        self.pipeline.arrived(&next.0.image);
        self.register_if_fenced(&next.0.image, ctx);
        let Next(committed) = next;
        if let Some(cluster) = &self.cluster {
            cluster
                .contacts
                .update(|it, now_ms| it.on_image(now_ms, &self.images.latest, &committed.image));
        }
        log_removed_settings(&self.images.latest, &committed.image);
        if let Some(delta) = committed.delta.as_ref().filter(|_| self.cluster.is_some()) {
            let leads = self.quorum_leader() == Some(self.context.origin.broker);
            let change = Change { before: &self.images.latest, after: &committed.image, delta };
            change.log(leads, &self.event_counts);
            super::shared_address::warn(change, self.context.origin.broker, leads);
        }
        self.publish_image(committed.image, committed.delta, ctx);
    }

    fn finished(&mut self, ctx: &mut Context<Self>) {
        self.on_quorum_stopped(ctx);
    }
}
