//! The actor that reports failed and full log directories to the controller.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::{ArcSwap, ArcSwapOption};
use ottla_cluster::lifecycle::Fault;
use ottla_config::Settings;
use ottla_log::storage::LogEnv;
use ottla_metadata::MetadataImage;
use ottla_runtime::{
    Child, ExitNotice, FatalError, LastResort, Route, Supervisor, blocking, run_later, tell,
};
use ottla_wire::base::BrokerId;
use uuid::Uuid;

use crate::controller::cluster::NodeStatus;
use crate::controller::{BrokerRequest, CONTROL_CORE, ControllerHandle};
use crate::storage::{OfflineWatch, Storage, StorageDir};

/// How often a broker in a cluster checks for full directories, and a failed report is repeated.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How often a broker in a cluster measures its free space.
const PRESSURE_INTERVAL: Duration = Duration::from_secs(1);

/// What the [`LogDirActor`] uses.
pub(super) struct LogDirHandles {
    pub(super) broker_id: BrokerId,
    pub(super) incarnation: Uuid,
    pub(super) image: Arc<ArcSwap<MetadataImage>>,
    /// The settings in effect.
    pub(super) dynamic: Arc<ArcSwap<Settings>>,
    /// `log.dirs`, including those that could not be opened.
    pub(super) configured: Vec<PathBuf>,
    pub(super) metadata_dir: PathBuf,
    /// The disk and the health of that directory, which need not be a log directory.
    pub(super) metadata_env: LogEnv,
    pub(super) storage: Arc<Storage>,
    pub(super) controller: ControllerHandle,
    /// `None` for a standalone broker, which has nobody to hand its partitions to.
    pub(super) status: Option<Arc<NodeStatus>>,
    pub(super) fatal_error: FatalError,
}

pub(super) fn start(handles: LogDirHandles, supervisor: &Supervisor) {
    let current: Arc<ArcSwapOption<Addr<LogDirActor>>> = Arc::default();
    let (storage, published) = (Arc::clone(&handles.storage), Arc::clone(&current));
    let handles = Arc::new(handles);
    let factory = move |_: &mut Context<LogDirActor>, exit_notice| LogDirActor {
        handles: Arc::clone(&handles),
        reported: 0,
        is_reporting: false,
        _exit_notice: exit_notice,
    };
    let child = Child::new("directories", CONTROL_CORE, LastResort::KeepTrying, factory);
    let publish = move |route: Route<LogDirActor>| published.store(Some(route.addr));
    supervisor.start(child.publish(publish));
    let watch: OfflineWatch = Arc::new(move |_| {
        if let Some(actor) = &*current.load() {
            tell(actor, LogDirOffline);
        }
    });
    storage.watch(&watch);
}

/// Sent by a log directory to the log directory actor: it has gone offline. There is no reply.
#[derive(Message)]
#[rtype(result = "()")]
struct LogDirOffline;

/// The actor that watches the log directories.
///
/// Runs on the control core under the supervisor and never blocks. It acts on the current state of
/// the directories, so a restart misses nothing.
struct LogDirActor {
    handles: Arc<LogDirHandles>,
    /// How many offline directories the controller knows of. None comes back without a restart.
    reported: usize,
    is_reporting: bool,
    _exit_notice: ExitNotice,
}

impl LogDirActor {
    fn report_failures(&mut self, ctx: &mut Context<Self>) {
        let handles = Arc::clone(&self.handles);
        let dirs = handles.storage.dirs();
        let usable: Vec<_> =
            dirs.iter().filter(|dir| dir.is_online()).map(|dir| dir.id()).collect();
        let offline = dirs.len() - usable.len();
        if offline == self.reported {
            return;
        }
        if usable.is_empty() {
            let all: Vec<_> = handles.configured.iter().map(|dir| absolute(dir)).collect();
            let reason = format!("all log directories have failed: {}", all.join(", "));
            return handles.fatal_error.report(&reason);
        }
        if handles.metadata_home().is_some_and(|home| !home.is_online()) {
            let dir = absolute(&handles.metadata_dir);
            let reason = format!("the log directory that holds the metadata log has failed: {dir}");
            return handles.fatal_error.report(&reason);
        }
        if handles.fatal_error.reason().is_some() || std::mem::replace(&mut self.is_reporting, true)
        {
            return;
        }
        let report =
            async move { handles.controller.log_dirs_failed(handles.broker_id, usable).await };
        ctx.spawn(report.into_actor(self).map(move |result, actor, ctx| {
            match result {
                Ok(()) => actor.reported = offline,
                Err(error) => tracing::debug!(%error, "cannot report a log directory failure yet"),
            }
            let pause = if result.is_ok() { Duration::ZERO } else { CHECK_INTERVAL };
            run_later(ctx, pause, |actor, ctx| {
                actor.is_reporting = false;
                actor.report_failures(ctx);
            });
        }));
    }

    fn check_space(&mut self, ctx: &mut Context<Self>) {
        let handles = Arc::clone(&self.handles);
        let Some(status) = handles.status.clone() else { return };
        let check = async move { handles.resign_in_full_dirs(&status).await };
        ctx.spawn(check.into_actor(self).map(|(), _, ctx| {
            run_later(ctx, CHECK_INTERVAL, Self::check_space);
        }));
    }

    /// Runs apart from `check_space`, which must go on while these requests wait for a quorum.
    fn check_pressure(&mut self, ctx: &mut Context<Self>) {
        let handles = Arc::clone(&self.handles);
        let check = async move {
            handles.cancel_copies().await;
            handles.report_pressure().await;
        };
        ctx.spawn(check.into_actor(self).map(|(), _, ctx| {
            run_later(ctx, PRESSURE_INTERVAL, Self::check_pressure);
        }));
    }
}

impl LogDirHandles {
    /// Tells the controller if the room for new partitions on this broker has changed.
    async fn report_pressure(&self) {
        let own = self.image.load().broker(self.broker_id).cloned();
        let Some(own) = own.filter(|it| it.is_active() && it.has_broker_role()) else { return };
        let reported = own.disk_pressure();
        let settings = self.dynamic.load_full();
        let storage = Arc::clone(&self.storage);
        let measured = blocking(move || storage.pressure(&settings.cordoned_log_dirs, reported));
        if let Some(pressure) = measured.await.ok().filter(|it| *it != reported) {
            let request =
                BrokerRequest::ReportDiskPressure { incarnation: self.incarnation, pressure };
            self.controller.try_request(request).await;
        }
    }

    /// Cancels the reassignments whose unfinished copies hold space that producers need.
    async fn cancel_copies(&self) {
        let dirs = self.storage.dirs().iter();
        let copies: Vec<_> = dirs.flat_map(|dir| dir.take_copies_to_cancel()).collect();
        if copies.is_empty()
            || !self.controller.try_request(BrokerRequest::CancelCopies(copies.clone())).await
        {
            return;
        }
        let image = self.image.load();
        for partition in copies {
            let state = image.partition(&partition.topic, partition.partition);
            if state.is_some_and(|it| !it.replicas.contains(&self.broker_id)) {
                tracing::warn!(%partition, "disk full: cancelled the reassignment to this broker");
            }
        }
    }

    /// The log directory that holds the metadata log, if one does.
    fn metadata_home(&self) -> Option<&Arc<StorageDir>> {
        self.storage.dirs().iter().find(|dir| dir.log_dir().path() == self.metadata_dir.as_path())
    }

    /// Lets other brokers lead the partitions in directories that reject writes.
    async fn resign_in_full_dirs(&self, status: &NodeStatus) {
        let (mut full, mut low) = (Vec::new(), Vec::new());
        for dir in self.storage.dirs().iter().filter(|it| it.log_dir().health().is_rejecting()) {
            // A directory that is only low on space still accepts the broker's own writes.
            let list = if dir.log_dir().health().is_full() { &mut full } else { &mut low };
            list.push(dir.id());
        }
        let is_writable = !self.metadata_env.health.is_full() && full.is_empty()
            || self.can_write_metadata().await;
        let is_new = status.update(|it| it.on_fault(Fault::MetadataUnwritable, !is_writable));
        if is_new && !is_writable {
            tracing::warn!(
                "cannot write metadata: this broker has fenced itself, and other brokers lead \
                 its partitions until it can write again"
            );
        }
        // A resignation may take effect although this broker cannot apply the metadata that says
        // so. Its coordinators stay silent, and it repeats the request, until it knows the outcome.
        let dirs = self.storage.dirs();
        dirs.iter().filter(|dir| full.contains(&dir.id())).for_each(|dir| dir.set_resigning(true));
        let full: Vec<_> =
            dirs.iter().filter(|dir| dir.is_resigning()).map(|dir| dir.id()).collect();
        if is_writable
            && !(full.is_empty() && low.is_empty())
            && self.controller.try_request(BrokerRequest::ResignInDirs { full, low }).await
        {
            dirs.iter().for_each(|dir| dir.set_resigning(false));
        }
    }

    async fn can_write_metadata(&self) -> bool {
        let env = self.metadata_env.clone();
        blocking(move || env.health.probe_write(&*env.disk)).await.unwrap_or(false)
    }
}

fn absolute(dir: &Path) -> String {
    std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()).display().to_string()
}

impl Actor for LogDirActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.report_failures(ctx);
        self.check_space(ctx);
        if self.handles.status.is_some() {
            self.check_pressure(ctx);
        }
    }
}

impl Handler<LogDirOffline> for LogDirActor {
    type Result = ();

    fn handle(&mut self, LogDirOffline: LogDirOffline, ctx: &mut Context<Self>) {
        self.report_failures(ctx);
    }
}
