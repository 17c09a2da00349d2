//! The data path of mirrors: one `MirrorFetcher` per mirror copies the partitions that this broker
//! leads from the source cluster.
//!
//! `fetcher.rs` runs the state machine of `ottla_log::mirror`, against the source (`source.rs`) and
//! this broker (`local.rs`). `truncate.rs` prepares the logs of adopted topics.

mod fetcher;
mod local;
mod source;
mod truncate;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use actix::Addr;
use arc_swap::{ArcSwap, ArcSwapOption};
use fetcher::{MirrorFetcher, MirrorsChanged};
use ottla_client::Transport;
use ottla_log::mirror::MirrorMachine;
use ottla_metadata::MetadataImage;
use ottla_metadata::mirror::{Mirror, MirrorState, PartitionProgress, TopicState};
use ottla_runtime::{Child, LastResort, Supervisor, now, tell};
use ottla_wire::base::BrokerId;
use parking_lot::Mutex;
pub(crate) use truncate::truncate_adopted;
use uuid::Uuid;

use crate::controller::ControllerHandle;
use crate::partition::Partitions;

/// The parts of a broker that a mirror fetcher uses.
#[derive(Clone)]
pub(crate) struct MirrorHandles {
    pub(crate) broker_id: BrokerId,
    pub(crate) image: Arc<ArcSwap<MetadataImage>>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) controller: ControllerHandle,
}

/// What a fetcher shares with the rest of the broker.
struct Shared {
    /// The mirror as it was when the fetcher started. Its name and its ids never change.
    mirror: Arc<Mirror>,
    /// Only the fetcher changes the machine. Others read its progress.
    machine: Mutex<MirrorMachine>,
    address: ArcSwapOption<Addr<MirrorFetcher>>,
}

impl Shared {
    /// The mirror, for as long as it needs a fetcher.
    fn find<'a>(&self, image: &'a MetadataImage) -> Option<&'a Arc<Mirror>> {
        let mirror = image.mirror(&self.mirror.name)?;
        (mirror.id == self.mirror.id && mirror.state != MirrorState::Promoted).then_some(mirror)
    }
}

/// The work of one mirror on this broker.
#[derive(Debug)]
pub(crate) struct MirrorReport {
    pub(crate) name: String,
    pub(crate) fetched_bytes: u64,
    pub(crate) stopped_topics: i64,
    pub(crate) partitions: Vec<PartitionProgress>,
}

/// The mirror fetchers of a broker.
#[derive(Default)]
pub(crate) struct MirrorFetchers {
    transport: OnceLock<Arc<dyn Transport>>,
    running: Mutex<BTreeMap<Uuid, Arc<Shared>>>,
}

impl MirrorFetchers {
    /// Sets the network over which sources are reached. Call it before the first image is applied.
    pub(crate) fn set_transport(&self, transport: Arc<dyn Transport>) {
        self.transport.get_or_init(|| transport);
    }

    /// Starts, updates and stops the fetchers, after the partitions have been updated.
    pub(crate) fn on_image(&self, handles: &MirrorHandles, supervisor: &Supervisor) {
        let image = handles.image.load();
        let mut running = self.running.lock();
        running.retain(|_, shared| {
            if let Some(address) = &*shared.address.load() {
                tell(address, MirrorsChanged);
            }
            shared.find(&image).is_some()
        });
        let Some(transport) = self.transport.get() else { return };
        for mirror in image.mirrors().filter(|it| it.state != MirrorState::Promoted) {
            running.entry(mirror.id).or_insert_with(|| {
                start(Arc::clone(mirror), handles.clone(), Arc::clone(transport), supervisor)
            });
        }
    }

    /// The progress of the partitions of `mirror` that this broker leads.
    pub(crate) fn progress(&self, mirror: &str) -> Vec<PartitionProgress> {
        let shared = self.running.lock().values().find(|it| it.mirror.name == mirror).cloned();
        shared.map(|it| it.machine.lock().progress(now())).unwrap_or_default()
    }

    /// The reports of all mirrors.
    pub(crate) fn reports(&self, image: &MetadataImage) -> Vec<MirrorReport> {
        let report = |shared: &Arc<Shared>| {
            let machine = shared.machine.lock();
            let topics = image.topics_of_mirror(&shared.mirror.name);
            MirrorReport {
                stopped_topics: topics.map(|it| i64::from(it.state == TopicState::Stopped)).sum(),
                name: shared.mirror.name.clone(),
                fetched_bytes: machine.fetched_bytes(),
                partitions: machine.progress(now()),
            }
        };
        self.running.lock().values().map(report).collect()
    }
}

fn start(
    mirror: Arc<Mirror>,
    handles: MirrorHandles,
    transport: Arc<dyn Transport>,
    supervisor: &Supervisor,
) -> Arc<Shared> {
    let name = format!("fetcher of mirror {}", mirror.name);
    let address = ArcSwapOption::empty();
    let shared = Arc::new(Shared { mirror, machine: Mutex::default(), address });
    let own = Arc::clone(&shared);
    // The first core also runs the controller, which should not wait for decryption.
    let core = supervisor.cores().count() - 1;
    supervisor.start(Child::new(name, core, LastResort::KeepTrying, move |_, exit_notice| {
        MirrorFetcher::new(Arc::clone(&own), handles.clone(), Arc::clone(&transport), exit_notice)
    }));
    shared
}
