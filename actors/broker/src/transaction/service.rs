//! Connects the transaction state machine to the coordinator runtime.

use std::sync::Arc;

use arc_swap::ArcSwap;
use ottla_config::Settings;
use ottla_coordinator::runtime::RuntimeSettings;
use ottla_coordinator::transaction::{
    Markers, TransactionCoordinator, TransactionSettings, TransactionStats,
};
use ottla_metadata::{ConfigResource, MetadataImage, TRANSACTION_STATE};
use ottla_runtime::tell;
use ottla_wire::base::LeaderEpoch;
use ottla_wire::record::{BatchHeader, Compression};

use super::TransactionHost;
use super::backlog::Backlog;
use super::markers::{SendMarkers, SenderAddr};
use crate::coordinator::{CoordinatorHost, Instance, LogSettings, Service};

/// How long a write to the transaction topic may take before the coordinator reloads. It covers the
/// time in which a dead follower is removed from the ISR.
const COMMIT_TIMEOUT_MS: u32 = 10_000;

/// What all transaction coordinators of a broker share.
#[derive(Clone)]
pub(super) struct TransactionService {
    pub(super) stats: Arc<TransactionStats>,
    pub(super) backlog: Arc<Backlog>,
    pub(super) sender: SenderAddr,
    dynamic: Arc<ArcSwap<Settings>>,
}

impl TransactionService {
    pub(super) fn new(host: &TransactionHost) -> Self {
        Self {
            stats: Arc::default(),
            backlog: Arc::default(),
            sender: Arc::default(),
            dynamic: Arc::clone(&host.dynamic),
        }
    }

    /// The effective `max.message.bytes` of the transaction topic.
    pub(super) fn max_batch_bytes(&self, image: &MetadataImage) -> usize {
        let own = image.setting(&ConfigResource::topic(TRANSACTION_STATE), "max.message.bytes");
        usize::try_from(own.unwrap_or(self.dynamic.load().message_max_bytes)).unwrap_or(0)
    }
}

impl Service for TransactionService {
    type Machine = TransactionCoordinator;

    const TOPIC: &'static str = TRANSACTION_STATE;
    const NAME: &'static str = "transactions";

    fn log_settings(&self, host: &CoordinatorHost) -> LogSettings {
        LogSettings {
            load_buffer_bytes: host.settings.transaction_state_log_load_buffer_size,
            commit_timeout_ms: COMMIT_TIMEOUT_MS,
            compression: Compression::None,
            append_max_bytes: RuntimeSettings::default()
                .append_max_bytes
                .min(self.max_batch_bytes(&host.image.load()).saturating_sub(BatchHeader::SIZE)),
        }
    }

    fn machine(&self, host: &CoordinatorHost, _: i32, _: LeaderEpoch) -> TransactionCoordinator {
        let (settings, image) = (&host.settings, host.image.load());
        let millis = |value: i32| u64::from(value.unsigned_abs());
        let partitions = image.topic(TRANSACTION_STATE).map_or(1, |it| it.partitions.len().max(1));
        let memory = crate::budgets::transactional_ids(settings);
        let settings = TransactionSettings {
            max_timeout_ms: settings.transaction_max_timeout_ms,
            id_expiration_ms: millis(settings.transactional_id_expiration_ms),
            expiration_check_interval_ms: millis(
                settings.transaction_remove_expired_transaction_cleanup_interval_ms,
            ),
            id_memory_bytes: memory / partitions,
            max_batch_bytes: self.max_batch_bytes(&image),
            min_unrotated_producer_id: image.min_unrotated_producer_id(),
            min_producer_id: image.min_producer_id(),
            first_id_after_restore: image.timeline().first_producer_id,
            has_legacy_loss: image.has_legacy_loss(),
        };
        TransactionCoordinator::new(settings, Arc::clone(&self.stats))
    }

    fn execute(&self, markers: Markers, from: &Instance<Self>) {
        // If the sender is restarting, dropping the order makes the coordinator repeat it.
        let order = self.backlog.add(markers, from.clone());
        if let Some(sender) = &*self.sender.load() {
            tell(sender, SendMarkers(order));
        }
    }
}
