//! The mirror fetcher actor: runs a `MirrorMachine` against the source and the local partitions.

use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;
use futures_util::future::join_all;
use ottla_client::Transport;
use ottla_log::mirror::{Assignment, MirrorMachine, MirrorOutput, StopReason};
use ottla_metadata::mirror::{MirrorChange, SourceEpoch};
use ottla_runtime::{DeadlineDriver, ExitNotice, ExitReason, now};
use ottla_wire::base::TopicId;

use super::source::Source;
use super::{MirrorHandles, Shared, local};

/// Sent by the replica manager to a mirror fetcher: an image has been applied to the partitions.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct MirrorsChanged;

/// Copies the partitions of one mirror that this broker leads.
///
/// Runs on the last core, owned by the supervisor; never blocks. It receives one message per image,
/// and stops with its mirror. After a panic it resumes from the ends of the logs.
pub(super) struct MirrorFetcher {
    shared: Arc<Shared>,
    handles: MirrorHandles,
    source: Rc<Source>,
    out: Vec<MirrorOutput>,
    /// The topics whose stop has been requested and not answered.
    stopping: Vec<TopicId>,
    /// Whether a failure has been logged and has not ended.
    is_failing: bool,
    deadlines: DeadlineDriver,
    exit_notice: ExitNotice,
}

impl MirrorFetcher {
    pub(super) fn new(
        shared: Arc<Shared>,
        handles: MirrorHandles,
        transport: Arc<dyn Transport>,
        exit_notice: ExitNotice,
    ) -> Self {
        *shared.machine.lock() = MirrorMachine::new(shared.mirror.source_cluster_id.clone());
        Self {
            source: Source::new(Arc::clone(&shared.mirror), transport),
            shared,
            handles,
            out: Vec::new(),
            stopping: Vec::new(),
            is_failing: false,
            deadlines: DeadlineDriver::new(),
            exit_notice,
        }
    }

    /// Executes the outputs of the last input and of the machine's next step.
    fn run(&mut self, ctx: &mut Context<Self>) {
        let mut machine = self.shared.machine.lock();
        machine.poll(now(), &mut self.out);
        let deadline = machine.next_deadline();
        let mirror = &self.shared.mirror.name;
        let error = machine.first_error(now());
        match (error, std::mem::replace(&mut self.is_failing, error.is_some())) {
            (Some((partition, error)), false) => {
                tracing::warn!(mirror, %partition, error, "the mirror cannot copy a partition");
            }
            (None, true) => tracing::info!(mirror, "the mirror has no failing partition any more"),
            _ => {}
        }
        drop(machine);
        for output in std::mem::take(&mut self.out) {
            self.execute(output, ctx);
        }
        self.deadlines.arm(ctx, deadline, |fetcher, ctx| {
            fetcher.deadlines.fired();
            fetcher.run(ctx);
        });
    }

    fn execute(&mut self, output: MirrorOutput, ctx: &mut Context<Self>) {
        let source = Rc::clone(&self.source);
        match output {
            MirrorOutput::Metadata(request) => {
                let known = self.shared.machine.lock().brokers().cloned().collect();
                let work = async move { source.metadata(known, &request).await };
                self.spawn(ctx, work, |machine, response, _| machine.on_metadata(now(), response));
            }
            MirrorOutput::Fetch(broker, request) => {
                let id = broker.id;
                let work = async move { source.fetch(&broker, *request).await };
                self.spawn(ctx, work, move |machine, response, out| match response {
                    Ok(response) => machine.on_fetched(now(), id, &response, out),
                    Err(why) => machine.on_failure(now(), id, &why),
                });
            }
            MirrorOutput::ListOffsets(broker, request) => {
                let id = broker.id;
                let work = async move { source.list_offsets(&broker, &request).await };
                self.spawn(ctx, work, move |machine, response, out| match response {
                    Ok(response) => machine.on_listed(now(), id, &response, out),
                    Err(why) => machine.on_failure(now(), id, &why),
                });
            }
            MirrorOutput::Apply { source: broker, commands } => {
                let work = join_all(commands.into_iter().map(|command| {
                    let handles = self.handles.clone();
                    async move { (command.ticket, local::apply(&handles, command).await) }
                }));
                self.spawn(ctx, work, move |machine, results, _| {
                    machine.on_applied(now(), broker, results);
                });
            }
            MirrorOutput::DeleteRecords(assignment, before) => {
                local::delete_records(&self.handles.partitions, &assignment, before);
            }
            MirrorOutput::RaiseEpochs(epochs) => {
                let epochs = epochs.into_iter().map(|(it, epoch)| SourceEpoch {
                    topic_id: it.topic_id,
                    partition: it.partition.partition,
                    epoch,
                });
                let change = self.change(MirrorChange::RaiseEpochs(epochs.collect()));
                ctx.spawn(change.into_actor(self));
            }
            MirrorOutput::Stop(it, reason) => self.stop_topic(&it, reason, ctx),
        }
    }

    /// Runs `work`, and passes its result to the machine.
    fn spawn<T: 'static>(
        &self,
        ctx: &mut Context<Self>,
        work: impl Future<Output = T> + 'static,
        report: impl FnOnce(&mut MirrorMachine, T, &mut Vec<MirrorOutput>) + 'static,
    ) {
        ctx.spawn(work.into_actor(self).map(|result, fetcher, ctx| {
            report(&mut fetcher.shared.machine.lock(), result, &mut fetcher.out);
            fetcher.run(ctx);
        }));
    }

    fn stop_topic(&mut self, assignment: &Assignment, reason: StopReason, ctx: &mut Context<Self>) {
        let topic_id = assignment.topic_id;
        if self.stopping.contains(&topic_id) {
            return;
        }
        self.stopping.push(topic_id);
        let topic = &assignment.partition.topic;
        let reason = format!("partition {}: {reason}", assignment.partition.partition);
        tracing::warn!(mirror = self.shared.mirror.name, %topic, reason, "mirroring stopped");
        let change = self.change(MirrorChange::StopTopic { topic_id, reason }).into_actor(self);
        ctx.spawn(change.map(move |(), fetcher, _| fetcher.stopping.retain(|it| *it != topic_id)));
    }

    /// Asks the controller once. The machine asks again for as long as the change is missing.
    fn change(&self, change: MirrorChange) -> impl Future<Output = ()> + use<> {
        let controller = self.handles.controller.clone();
        async move {
            if let Err(error) = controller.change_mirror(change).await {
                tracing::debug!(?error, "a mirror fetcher's request to the controller failed");
            }
        }
    }
}

impl Actor for MirrorFetcher {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.shared.address.store(Some(Arc::new(ctx.address())));
        Handler::handle(self, MirrorsChanged, ctx);
    }
}

impl Handler<MirrorsChanged> for MirrorFetcher {
    type Result = ();

    fn handle(&mut self, _: MirrorsChanged, ctx: &mut Context<Self>) {
        let image = self.handles.image.load_full();
        let Some(mirror) = self.shared.find(&image) else {
            self.exit_notice.set_reason(ExitReason::Requested);
            return ctx.stop();
        };
        let assignments = local::assignments(&self.handles, &image, mirror);
        let mut machine = self.shared.machine.lock();
        if let Some(source) = self.source.replacement(mirror) {
            self.source = source;
        }
        machine.set_rate(local::throttle_share(&image, mirror));
        machine.assign(assignments);
        drop(machine);
        self.run(ctx);
    }
}
