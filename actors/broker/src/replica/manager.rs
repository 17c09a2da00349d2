//! The actor that carries images out.

use std::sync::Arc;

use actix::prelude::*;
use arc_swap::ArcSwap;
use ottla_config::Settings;
use ottla_metadata::{DirectoryAssignment, ImageDelta, MetadataImage, ResourceType};
use ottla_runtime::{ExitNotice, ReplyPort, log_levels};
use ottla_wire::base::{BrokerId, Offset};
use parking_lot::Mutex;

use super::dirs::{LostDirs, Placement};
use super::fetcher::Fetchers;
use super::log_reports::LogReporter;
use super::plan::{Hosted, Plan, Planner};
use super::relocate::{self, RelocationHandles};
use crate::controller::{ApplyImage, Carried, settings_under};
use crate::group::{CoordinatorHost, GroupsHandle};
use crate::partition::Partitions;
use crate::storage::Storage;

/// The parts of a broker that the replica manager uses.
#[derive(Clone)]
pub(crate) struct ReplicaHandles {
    pub(crate) broker_id: BrokerId,
    pub(crate) incarnation_id: uuid::Uuid,
    /// The static settings.
    pub(crate) settings: Arc<Settings>,
    /// The effective settings, which the manager replaces when the image changes them.
    pub(crate) dynamic: Arc<ArcSwap<Settings>>,
    pub(crate) image: Arc<ArcSwap<MetadataImage>>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) lost_dirs: Arc<LostDirs>,
    pub(crate) groups: GroupsHandle,
    pub(crate) coordinators: CoordinatorHost,
    pub(crate) relocation: RelocationHandles,
}

/// Starts, changes and stops this broker's partitions as the metadata says.
///
/// Lives on the control core, owned by the guardian. It carries out one image at a time: its
/// mailbox rests until logs are open and directories out of the way. Rebuilt after a panic, it
/// compares the next image with what is running.
pub(crate) struct ReplicaManager {
    handles: ReplicaHandles,
    /// Whether an image was carried out: only then does a delta say all that changed.
    current: bool,
    /// Whether a leadership was withheld because this process had not registered.
    has_withheld: bool,
    reporter: LogReporter,
    fetchers: Arc<Mutex<Fetchers>>,
    _exit_notice: ExitNotice,
}

impl ReplicaManager {
    /// A manager that takes over the `fetchers` that its previous incarnation started.
    pub(crate) fn new(
        handles: ReplicaHandles,
        fetchers: Arc<Mutex<Fetchers>>,
        exit_notice: ExitNotice,
    ) -> Self {
        let reporter = LogReporter::new(&handles);
        Self {
            handles,
            has_withheld: false,
            reporter,
            current: false,
            fetchers,
            _exit_notice: exit_notice,
        }
    }

    /// Puts dynamic settings of brokers in force.
    fn reconfigure(&self, image: &MetadataImage, delta: Option<&ImageDelta>) {
        let changed = |delta: &ImageDelta| {
            delta.changed_configs.iter().any(|resource| resource.kind == ResourceType::Broker)
        };
        if delta.is_none_or(changed) {
            let settings = settings_under(&self.handles.settings, image, self.handles.broker_id);
            let before = self.handles.dynamic.load();
            if let Some(levels) = log_levels()
                && before.ottla_log_level != settings.ottla_log_level
            {
                levels.follow(&settings.ottla_log_level);
            }
            self.handles.dynamic.store(Arc::new(settings));
        }
    }

    fn plan(&mut self, image: &MetadataImage, delta: Option<&ImageDelta>) -> Plan {
        let settings = self.handles.dynamic.load();
        let planner = Planner { broker: self.handles.broker_id, image, settings: &settings };
        match delta.filter(|_| self.current) {
            Some(delta) => planner.changes(delta),
            None => planner.everything(&self.handles.partitions.list()),
        }
    }
}

impl Actor for ReplicaManager {
    type Context = Context<Self>;

    /// A manager that was rebuilt does not know what the one before it had carried out.
    fn started(&mut self, ctx: &mut Self::Context) {
        let image = self.handles.image.load_full();
        if image.offset() > Offset::ZERO {
            let (done, _) = ReplyPort::oneshot();
            self.apply(ApplyImage { image, delta: None, done }, ctx);
        }
    }
}

impl Handler<ApplyImage> for ReplicaManager {
    type Result = ();

    fn handle(&mut self, message: ApplyImage, ctx: &mut Context<Self>) {
        self.apply(message, ctx);
    }
}

impl ReplicaManager {
    fn apply(&mut self, message: ApplyImage, ctx: &mut Context<Self>) {
        let ApplyImage { image, delta, done } = message;
        self.reconfigure(&image, delta.as_ref());
        let is_registered = self.reporter.is_registered_in(&image);
        if is_registered && std::mem::take(&mut self.has_withheld) {
            self.current = false;
        }
        let mut plan = self.plan(&image, delta.as_ref());
        if !is_registered {
            self.has_withheld |= plan.withhold_leadership(self.handles.broker_id);
        }
        let may_owe_reports = plan.has_leaderless()
            || delta.as_ref().is_none_or(|it| {
                it.features_changed || it.changed_brokers.contains(&self.handles.broker_id)
            });
        let reports = self.reporter.on_image(&image, may_owe_reports);
        let delta = delta.filter(|_| self.current);
        self.current = true;
        // a partition refuses until it is there, and is asked again
        {
            let mut fetchers = self.fetchers.lock();
            plan.delete.iter().for_each(|partition| fetchers.remove(partition));
            for hosted in &plan.host {
                fetchers.update(&hosted.spec);
            }
        }
        let handles = self.handles.clone();
        let carried = async move {
            let directories = carry_out(&handles, plan).await;
            relocate::go_on(&handles.relocation, &image);
            handles.groups.on_image(&handles.coordinators, &image, delta.as_ref());
            done.send(Some(Carried { directories }));
        };
        ctx.wait(carried.into_actor(self));
        if let Some(reports) = reports {
            ctx.spawn(reports.into_actor(self));
        }
    }
}

/// Deletes, then starts; returns the directories chosen for replicas that had none, or another.
async fn carry_out(handles: &ReplicaHandles, plan: Plan) -> Vec<DirectoryAssignment> {
    let stopping: Vec<_> =
        plan.delete.iter().map(|partition| handles.partitions.stop(partition, true)).collect();
    futures_util::future::join_all(stopping).await;
    let mut placement =
        Placement::new(&handles.storage, handles.partitions.relocations(), &handles.lost_dirs);
    let mut chosen = Vec::new();
    let mut starting = Vec::new();
    for Hosted { spec, directory } in plan.host {
        if handles.partitions.spec(&spec.partition).is_some() {
            handles.partitions.update(spec);
            continue;
        }
        let partition = spec.partition.clone();
        let Some(dir) = placement.of(&partition, directory) else {
            tracing::error!(%partition, "cannot start the replica: its log directory is offline");
            continue;
        };
        let choice = DirectoryAssignment {
            topic_id: spec.topic_id,
            partition: partition.partition,
            directory: dir.id(),
        };
        let choice = Some(choice).filter(|_| dir.id() != directory);
        let opened = handles.partitions.start(spec, &dir);
        starting.push(async move { (partition, choice, opened.await) });
    }
    for (partition, choice, opened) in futures_util::future::join_all(starting).await {
        match opened {
            Ok(_) => chosen.extend(choice),
            // what is not on disk must not be missed there at the next start
            Err(refusal) => {
                tracing::error!(%partition, ?refusal, "cannot start the partition");
            }
        }
    }
    chosen
}

#[cfg(test)]
#[path = "manager_tests.rs"]
mod tests;
