//! The replica manager: applies each metadata image to this broker.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use futures_util::future::join_all;
use ottla_config::Settings;
use ottla_log::storage::Disk;
use ottla_metadata::{DirectoryAssignment, ImageDelta, MetadataImage, ResourceType};
use ottla_runtime::{ExitNotice, ReplyPort, Supervisor, log_levels, run_later};
use ottla_wire::base::{BrokerId, Bug, Offset};
use uuid::Uuid;

use super::assignments::{Assignments, FetcherStarted, Fetchers, Updates};
use super::layout::MAX_THREADS_WITHOUT_SPREAD;
use super::log_reports::LogReporter;
use super::merge::Merger;
use super::placement::{LostDirs, Placement, has_log};
use super::plan::{Hosted, Plan, Planner};
use super::reconcile::reconcile_logs;
use super::relocate::{self, RelocationHandles};
use crate::changes::log_setting_notices;
use crate::controller::{ApplyImage, ControllerHandle, ImageApplied, settings_under};
use crate::coordinator::CoordinatorHost;
use crate::group::GroupsHandle;
use crate::mirror::{MirrorFetchers, MirrorHandles};
use crate::partition::Partitions;
use crate::request_time::RequestTime;
use crate::share_state::Persister;
use crate::storage::{Storage, StorageDir};
use crate::topic_recovery::RecoveryHost;
use crate::transaction::TransactionsHandle;

/// How many partitions are started before the core serves its other actors. That also lets worker
/// threads open the first logs meanwhile.
const STARTS_PER_TURN: usize = 128;

/// How often the number of replica fetchers is adapted to the load.
const LOAD_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The parts of a broker that the replica manager uses, or hands to the actors that it starts.
#[derive(Clone)]
pub(crate) struct ReplicaHandles {
    pub(crate) broker_id: BrokerId,
    pub(crate) incarnation_id: Uuid,
    /// The static settings.
    pub(crate) settings: Arc<Settings>,
    /// The effective settings, which the manager replaces when the image changes them.
    pub(crate) dynamic: Arc<ArcSwap<Settings>>,
    pub(crate) image: Arc<ArcSwap<MetadataImage>>,
    pub(crate) supervisor: Supervisor,
    pub(crate) controller: ControllerHandle,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) groups: GroupsHandle,
    pub(crate) transactions: TransactionsHandle,
    pub(crate) persister: Persister,
    pub(crate) fetchers: Arc<Fetchers>,
    pub(crate) mirror_fetchers: Arc<MirrorFetchers>,
    pub(crate) request_time: Arc<RequestTime>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) mirror_control: ottla_mirror::ControlHandle,
    pub(crate) recovery: RecoveryHost,
    pub(crate) lost_dirs: Arc<LostDirs>,
    pub(crate) disk: Arc<dyn Disk>,
    /// The directory that holds the metadata log.
    pub(crate) metadata_dir: PathBuf,
}

impl ReplicaHandles {
    /// The subset that a move between log directories uses.
    fn relocation(&self) -> RelocationHandles {
        RelocationHandles {
            broker_id: self.broker_id,
            dynamic: Arc::clone(&self.dynamic),
            settings: Arc::clone(&self.settings),
            image: Arc::clone(&self.image),
            partitions: Arc::clone(&self.partitions),
            storage: Arc::clone(&self.storage),
            controller: self.controller.clone(),
            supervisor: self.supervisor.clone(),
        }
    }

    /// Starts and stops coordinators according to the partitions' current leaderships.
    fn update_coordinators(&self, image: &MetadataImage, delta: Option<&ImageDelta>) {
        let host = self.coordinator_host();
        self.groups.on_image(&host, image, delta);
        self.transactions.on_image(&host, image, delta);
        self.persister.on_image(&host, image, delta);
        self.mirror_control.on_image(image);
    }

    fn update_mirror_fetchers(&self) {
        let handles = MirrorHandles {
            broker_id: self.broker_id,
            image: Arc::clone(&self.image),
            partitions: Arc::clone(&self.partitions),
            controller: self.controller.clone(),
        };
        self.mirror_fetchers.on_image(&handles, &self.supervisor);
    }

    fn coordinator_host(&self) -> CoordinatorHost {
        CoordinatorHost {
            broker_id: self.broker_id,
            settings: Arc::clone(&self.settings),
            dynamic: Arc::clone(&self.dynamic),
            image: Arc::clone(&self.image),
            partitions: Arc::clone(&self.partitions),
            supervisor: self.supervisor.clone(),
            cluster: self.controller.cluster().cloned(),
        }
    }
}

/// Starts, updates and stops this broker's partitions, fetchers and group coordinators.
///
/// Runs on the control core, owned by the supervisor. It applies one image at a time: its mailbox
/// is paused until logs are open and deleted directories renamed. After a panic it compares the
/// newest image with what is running.
pub(crate) struct ReplicaManager {
    handles: Arc<ReplicaHandles>,
    /// The last image applied.
    applied: Option<Arc<MetadataImage>>,
    /// Whether the next delta describes all that has changed since then.
    accepts_delta: bool,
    /// Whether changes may have been missed, so that obsolete logs and offsets may remain.
    must_reconcile: bool,
    /// Whether a leadership or a directory assignment may have been withheld because this process
    /// had not registered.
    has_withheld: bool,
    reporter: LogReporter,
    merger: Rc<Merger>,
    assignments: Assignments,
    _exit_notice: ExitNotice,
}

impl ReplicaManager {
    pub(crate) fn new(handles: ReplicaHandles, exit_notice: ExitNotice) -> Self {
        let handles = Arc::new(handles);
        Self {
            reporter: LogReporter::new(&handles),
            merger: Merger::new(Arc::clone(&handles)),
            assignments: Assignments::new(&handles),
            handles,
            applied: None,
            accepts_delta: false,
            must_reconcile: false,
            has_withheld: false,
            _exit_notice: exit_notice,
        }
    }

    fn apply(&mut self, message: ApplyImage, ctx: &mut Context<Self>) {
        let ApplyImage { image, delta, done } = message;
        // After a restart of this actor or of the controller, an image may arrive after a newer
        // one. Applying it would remove the partitions created in between.
        if self.applied.as_ref().is_some_and(|applied| image.offset() < applied.offset()) {
            self.accepts_delta = false;
            return done.send(Some(ImageApplied::default()));
        }
        let dirs = |it: &MetadataImage| Some(it.broker(self.handles.broker_id)?.log_dirs.len());
        // The failed directory may hold replicas that the metadata does not place there yet.
        let has_failed_dir = dirs(&image) < self.applied.as_deref().and_then(dirs);
        self.applied = Some(Arc::clone(&image));
        let is_registered = self.reporter.is_registered_in(&image);
        if is_registered && (std::mem::take(&mut self.has_withheld) || has_failed_dir) {
            self.accepts_delta = false;
        }
        let accepts_delta = std::mem::replace(&mut self.accepts_delta, true);
        let delta = delta.filter(|_| accepts_delta);
        self.reconfigure(&image, delta.as_ref());
        let mut plan = self.plan(&image, delta.as_ref());
        if !is_registered {
            let may_merge = self.handles.storage.may_have_pending();
            self.has_withheld |= may_merge || plan.has_replicated();
            plan.withhold_leadership(self.handles.broker_id, may_merge);
            // If the metadata was restored from a backup, the logs are newer than this image.
            plan.close.append(&mut plan.delete);
        }
        let may_owe_reports = plan.has_leaderless()
            || plan.lacks_log_bound(&image)
            || delta
                .as_ref()
                .is_none_or(|it| it.features_changed || !it.changed_brokers.is_empty());
        let reports = self.reporter.on_image(&image, may_owe_reports);
        let merges = is_registered.then(|| self.merger.on_image(&image)).flatten();
        // Only an image with this process's registration is known to be newer than the disks.
        self.must_reconcile |= plan.is_complete || !plan.close.is_empty();
        let reconciles = is_registered && std::mem::take(&mut self.must_reconcile);
        let updates = self.assignments.apply(&self.handles, &image, &plan);
        let handles = Arc::clone(&self.handles);
        let applied = async move {
            let directories = execute(&handles, plan, updates, is_registered).await;
            debug_assert!(
                !(is_registered && has_failed_dir)
                    || reports_failed_replicas(&handles, &image, &directories),
                "the controller takes a replica in a failed directory for online"
            );
            if reconciles {
                reconcile_logs(&handles, &image).await;
                handles.groups.reconcile_offsets(&handles.coordinator_host());
            }
            relocate::resume(&handles.relocation(), &image);
            handles.update_coordinators(&image, delta.as_ref());
            // An older image may show a topic as mirrored that has been promoted and written to.
            if is_registered {
                handles.update_mirror_fetchers();
                handles.recovery.on_image(&image, &handles.supervisor);
            }
            done.send(Some(ImageApplied { directories }));
        };
        #[expect(clippy::disallowed_methods, reason = "this actor never migrates")]
        ctx.wait(applied.into_actor(self));
        if let Some(reports) = reports {
            ctx.spawn(reports.into_actor(self));
        }
        if let Some(merges) = merges {
            ctx.spawn(merges.into_actor(self));
        }
    }

    /// Like the mailbox, this timer is paused while an image is applied, so that fetchers receive
    /// their changes in order.
    fn follow_load(&mut self, ctx: &mut Context<Self>) {
        run_later(ctx, LOAD_CHECK_INTERVAL, Self::follow_load);
        self.assignments.follow_load(&self.handles).send(&self.handles);
    }

    /// Applies the dynamic broker settings.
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
        match delta {
            Some(delta) => log_setting_notices(image, delta.changed_configs.iter().cloned()),
            None => log_setting_notices(image, image.configured_resources()),
        }
    }

    fn plan(&self, image: &MetadataImage, delta: Option<&ImageDelta>) -> Plan {
        let (settings, partitions) = (self.handles.dynamic.load(), &self.handles.partitions);
        let (broker, is_durable) = (self.handles.broker_id, self.handles.disk.is_durable());
        let planner = Planner { broker, image, settings: &settings, is_durable };
        match delta {
            Some(delta) => planner.changes(delta),
            None => {
                planner.everything(partitions.list().iter().filter_map(|it| partitions.spec(it)))
            }
        }
    }
}

impl Actor for ReplicaManager {
    type Context = Context<Self>;

    /// A restarted manager does not know how far its predecessor got.
    fn started(&mut self, ctx: &mut Self::Context) {
        self.handles.fetchers.set_manager(ctx.address());
        if self.handles.supervisor.cores().count() > MAX_THREADS_WITHOUT_SPREAD {
            run_later(ctx, LOAD_CHECK_INTERVAL, Self::follow_load);
        }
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

impl Handler<FetcherStarted> for ReplicaManager {
    type Result = ();

    fn handle(&mut self, FetcherStarted(id): FetcherStarted, _: &mut Context<Self>) {
        self.assignments.all_of(id).send(&self.handles);
    }
}

/// Stops partitions, then starts and updates the others. Returns the log directories of the
/// replicas that the metadata does not place there.
///
/// A process that has not registered may be a duplicate of a running broker. So it does not claim
/// a replicated partition for a log that it has only just created, and a registered process
/// corrects whatever another one has recorded.
async fn execute(
    handles: &ReplicaHandles,
    plan: Plan,
    updates: Updates,
    is_registered: bool,
) -> Vec<DirectoryAssignment> {
    let partitions = &handles.partitions;
    let deleting = plan.delete.iter().map(|partition| partitions.stop(partition, true));
    let closing = plan.close.iter().map(|partition| partitions.stop(partition, false));
    join_all(deleting.chain(closing)).await;
    // A manager that has panicked may have left stops or a reconciliation running.
    partitions.await_removals().await;
    let mut chosen = Vec::new();
    let mut unplaced = host(handles, plan.host, updates, is_registered, &mut chosen).await;
    // Each round follows the failure of a directory, and none comes back without a restart.
    while !unplaced.is_empty() {
        unplaced = host(handles, unplaced, Updates::default(), is_registered, &mut chosen).await;
    }
    chosen
}

/// Starts or updates `replicas`, and adds the directories to record to `chosen`. Returns the new
/// replicas that need another directory, because theirs has failed before it had their log.
async fn host(
    handles: &ReplicaHandles,
    replicas: Vec<Hosted>,
    updates: Updates,
    is_registered: bool,
    chosen: &mut Vec<DirectoryAssignment>,
) -> Vec<Hosted> {
    let partitions = &handles.partitions;
    let cordoned = handles.dynamic.load().cordoned_log_dirs.clone();
    let mut placement =
        Placement::new(&handles.storage, partitions.relocations(), &handles.lost_dirs, &cordoned);
    let mut starting = Vec::new();
    for Hosted { spec, directory } in replicas {
        let (partition, topic_id) = (spec.partition.clone(), spec.topic_id);
        let index = partition.partition;
        let assignment = |actual: Uuid| {
            let assignment = DirectoryAssignment { topic_id, partition: index, directory: actual };
            (actual != directory).then_some(assignment)
        };
        if let Some(dir) = partitions.dir(&partition) {
            let is_due = || must_record(&dir, directory, has_log(&dir, &partition) == Some(true));
            chosen.extend(assignment(dir.id()).filter(|_| is_registered && is_due()));
            partitions.update(spec);
            continue;
        }
        let Some(dir) = placement.choose(&partition, directory) else {
            tracing::error!(%partition, "cannot start the replica: its log directory is offline");
            continue;
        };
        let may_claim = is_registered
            || !spec.leadership.is_replicated()
            || handles.storage.dir_at_startup(&partition).is_some();
        let choice = assignment(dir.id()).filter(|_| may_claim);
        handles.storage.sync_removals(&partition, dir.id()).await;
        let opened = partitions.start(spec, &dir);
        starting.push(async move { (partition, directory, dir, choice, opened.await) });
        if starting.len().is_multiple_of(STARTS_PER_TURN) {
            tokio::task::yield_now().await;
        }
    }
    // The partitions must know their new leaders first, or they would reject their fetchers.
    updates.send(handles);
    let mut unplaced = Vec::new();
    for (partition, directory, dir, choice, opened) in join_all(starting).await {
        if let Err(refusal) = opened {
            // Any part of the log in the failed directory would be a second copy at the next start.
            let may_go_elsewhere = !dir.is_online()
                && directory != dir.id()
                && handles.storage.dir_at_startup(&partition).is_none()
                && has_log(&dir, &partition) == Some(false)
                && !Bug::LeaderWithoutLog.is_planted();
            if let Some(spec) = partitions.spec(&partition).filter(|_| may_go_elsewhere) {
                tracing::warn!(%partition, "placing the new replica again: its directory failed");
                partitions.stop(&partition, false).await;
                unplaced.push(Hosted { spec: Arc::unwrap_or_clone(spec), directory });
                continue;
            }
            tracing::error!(%partition, ?refusal, "cannot start the partition");
        }
        chosen.extend(choice.filter(|_| must_record(&dir, directory, opened.is_ok())));
    }
    unplaced
}

/// Whether the metadata must place a replica in `dir`, where it runs, instead of in `assigned`.
///
/// The controller takes an unassigned replica for online, so a failed directory is always recorded.
/// A working one is recorded only with the log, or the next start would report that as missing.
fn must_record(dir: &StorageDir, assigned: Uuid, has_log: bool) -> bool {
    has_log || assigned.is_nil() && !dir.is_online() && !Bug::LeaderWithoutLog.is_planted()
}

/// Whether each replica in a directory that `image` knows to have failed has a directory in `image`
/// or in `chosen`.
fn reports_failed_replicas(
    handles: &ReplicaHandles,
    image: &MetadataImage,
    chosen: &[DirectoryAssignment],
) -> bool {
    let (id, partitions) = (handles.broker_id, &handles.partitions);
    let has_failed = |dir: Uuid| image.broker(id).is_some_and(|it| !it.log_dirs.contains(&dir));
    partitions.list().iter().all(|it| {
        let replica = (partitions.topic_id(it), it.partition);
        !partitions.dir(it).is_some_and(|dir| !dir.is_online() && has_failed(dir.id()))
            || image
                .partition(&it.topic, it.partition)
                .is_none_or(|it| !it.directory_of(id).is_nil())
            || chosen.iter().any(|it| (Some(it.topic_id), it.partition) == replica)
    })
}

#[cfg(test)]
#[path = "manager_tests.rs"]
mod tests;
