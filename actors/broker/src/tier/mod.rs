//! Tiered storage (KIP-405): topics whose older records are only in the bucket.
//!
//! The backup's uploader copies the records. Once they are safe, the leader's [`manager`] raises
//! the partition's tiered range in the metadata, which lets every replica delete its segments. The
//! [`reader`] serves consumers below the local log start offset. Nothing here writes to the bucket.

mod lookup;
mod manager;
mod reader;

use std::sync::Arc;

use arc_swap::ArcSwap;
use ottla_bucket::Catalog;
use ottla_config::{Layer, Settings};
use ottla_metadata::MetadataImage;
use ottla_remote::{Bucket, BucketError, Identity};
use ottla_runtime::{Supervisor, machine_memory};
use ottla_wire::base::BrokerId;

use crate::controller::ControllerHandle;
use crate::expiry::QueueFinder;
use crate::partition::Partitions;

/// What the actors of tiered storage use.
pub(crate) struct TierHandles {
    pub(crate) broker_id: BrokerId,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) settings: Arc<ArcSwap<Settings>>,
    pub(crate) image: Arc<ArcSwap<MetadataImage>>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) controller: ControllerHandle,
    pub(crate) bucket: Bucket,
    pub(crate) queues: QueueFinder,
}

impl TierHandles {
    async fn refresh_catalog(&self) -> Result<Arc<Catalog>, BucketError> {
        let identity = Identity::new(&self.cluster_id, &self.image.load(), &self.settings.load());
        self.bucket.refresh(&identity).await
    }
}

/// Starts the actors, if the broker has a bucket and so `handles`.
pub(crate) fn start(handles: Option<TierHandles>, image: &MetadataImage, supervisor: &Supervisor) {
    if let Some(handles) = handles.map(Arc::new) {
        reader::start(Arc::clone(&handles), supervisor);
        manager::start(handles, supervisor);
    } else if image.has_tiered_logs() {
        tracing::error!(
            "the cluster has tiered topics, but ottla.remote.url is not set: this broker can \
             neither read their older records nor apply their retention"
        );
    }
}

/// The value of a broker setting whose numbers are never negative.
pub(crate) fn setting(settings: &Settings, key: &str) -> u64 {
    let value = settings.get(key).and_then(|text| text.trim().parse().ok());
    value.expect("the settings of tiered storage are validated numbers with defaults")
}

/// The most memory that a setting in bytes allows. Unless it is set, that is its default or a
/// sixteenth of the machine's memory, up to 1 GiB.
pub(crate) fn memory_setting(settings: &Settings, key: &str) -> u64 {
    let bytes = setting(settings, key);
    match settings.layer(key) {
        Layer::Default => {
            bytes.max(machine_memory().map_or(0, |memory| (memory as u64 / 16).min(1 << 30)))
        }
        _ => bytes,
    }
}
