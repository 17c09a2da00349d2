//! The group coordinator's message handlers: each translates its message, calls the state machine
//! and applies the outputs.

use actix::{ActorContext, Context, Handler};
use ottla_coordinator::group::{AppendFailure, Call, Outputs, Waiter};
use ottla_runtime::{ExitReason, now};

use super::GroupCoordinatorActor;
use super::messages::{
    Appended, GroupCall, Loaded, ReconcileOffsets, Resign, ScanGroups, TopicsDeleted,
};

impl Handler<GroupCall> for GroupCoordinatorActor {
    type Result = ();

    fn handle(&mut self, msg: GroupCall, ctx: &mut Context<Self>) {
        self.last_waiter += 1;
        let waiter = Waiter(self.last_waiter);
        self.waiters.insert(waiter, msg.reply);
        let call = Call { caller: msg.caller, request: msg.request, waiter };
        let mut out = Outputs::new();
        self.machine.on_call(now(), call, &mut out);
        self.run(ctx, out);
    }
}

impl Handler<Loaded> for GroupCoordinatorActor {
    type Result = ();

    fn handle(&mut self, loaded: Loaded, ctx: &mut Context<Self>) {
        match loaded.result {
            Ok(part) => self.on_chunk(ctx, loaded.from, &part),
            Err(error) => self.on_unreadable(ctx, loaded.from, error),
        }
    }
}

impl Handler<Appended> for GroupCoordinatorActor {
    type Result = ();

    fn handle(&mut self, appended: Appended, ctx: &mut Context<Self>) {
        let result = appended.result.map(|done| (done.base, appended.records));
        let mut out = Outputs::new();
        self.machine.on_appended(now(), result.map_err(AppendFailure), &mut out);
        self.run(ctx, out);
    }
}

impl Handler<TopicsDeleted> for GroupCoordinatorActor {
    type Result = ();

    fn handle(&mut self, TopicsDeleted(topics): TopicsDeleted, ctx: &mut Context<Self>) {
        let mut out = Outputs::new();
        self.machine.on_topics_deleted(now(), &topics, &mut out);
        self.run(ctx, out);
    }
}

impl Handler<ReconcileOffsets> for GroupCoordinatorActor {
    type Result = ();

    fn handle(&mut self, _: ReconcileOffsets, ctx: &mut Context<Self>) {
        self.reconcile_offsets(ctx);
    }
}

impl GroupCoordinatorActor {
    /// Deletes the offsets of topics that are not in the newest image, which is never older than
    /// the one that a commit was validated against.
    pub(super) fn reconcile_offsets(&mut self, ctx: &mut Context<Self>) {
        let Some(image) = self.image.as_ref().map(|image| image.load_full()) else { return };
        let mut out = Outputs::new();
        self.machine.reconcile_topics(now(), |id| image.topic_by_id(id).is_some(), &mut out);
        self.run(ctx, out);
    }
}

/// The maximum number of groups and offsets visited for one `ScanGroups` reply.
const SCAN_PAGE_SIZE: usize = 1_000;

impl Handler<ScanGroups> for GroupCoordinatorActor {
    type Result = ();

    fn handle(&mut self, ScanGroups { after, reply }: ScanGroups, _: &mut Context<Self>) {
        reply.send(Some(self.machine.scan_groups(after.as_ref(), SCAN_PAGE_SIZE)));
    }
}

impl Handler<Resign> for GroupCoordinatorActor {
    type Result = ();

    fn handle(&mut self, _: Resign, ctx: &mut Context<Self>) {
        self.exit_notice.set_reason(ExitReason::LeadershipLost);
        // Pending calls get an error response when their reply ports are dropped.
        ctx.stop();
    }
}
