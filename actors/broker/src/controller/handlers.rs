//! What the controller does with each message.

use actix::prelude::*;

use super::ControllerActor;
use super::events::Change;
use super::messages::{Command, Next};

impl Handler<Command> for ControllerActor {
    type Result = ();

    fn handle(&mut self, command: Command, ctx: &mut Context<Self>) {
        self.admit(command, ctx);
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
                .update(|it, now_ms| it.on_image(now_ms, &self.last_image, &committed.image));
        }
        if let Some(delta) = committed.delta.as_ref().filter(|_| self.cluster.is_some()) {
            let leader = self.consensus.as_ref().and_then(|consensus| consensus.leader());
            let leads = leader == Some(self.context.broker);
            let change = Change { before: &self.last_image, after: &committed.image, delta };
            change.log(leads, &self.event_counts);
            super::shared_address::warn(change, self.context.broker, leads);
        }
        self.apply_image(committed.image, committed.delta, ctx);
    }

    fn finished(&mut self, ctx: &mut Context<Self>) {
        self.on_quorum_stopped(ctx);
    }
}
