//! Connects the share coordinator's state machine to the coordinator runtime.

use std::sync::{Arc, OnceLock};

use ottla_coordinator::runtime::RuntimeSettings;
use ottla_coordinator::share_state::{Effect, Prune, ShareCoordinator, ShareKey, TopicsDeleted};
use ottla_metadata::SHARE_GROUP_STATE;
use ottla_runtime::ReplyPort;
use ottla_wire::base::{LeaderEpoch, TopicPartition};
use ottla_wire::record::Compression;

use crate::coordinator::{CoordinatorHost, Instance, LogSettings, Service};
use crate::partition::Partitions;
use crate::partition::messages::PruneLog;
use crate::storage::replies::DeleteRecordsReply;

/// How long a prune waits for the followers. It is repeated if it fails.
const PRUNE_TIMEOUT_MS: u32 = 5_000;

/// Carries out [`Effect::Remind`].
pub(super) type Reminder = Box<dyn Fn(&ShareKey) + Send + Sync>;

/// What all share coordinators of a broker share.
#[derive(Clone)]
pub(super) struct ShareService {
    pub(super) partitions: Arc<Partitions>,
    pub(super) remind: Arc<OnceLock<Reminder>>,
}

impl Service for ShareService {
    type Machine = ShareCoordinator;

    const TOPIC: &'static str = SHARE_GROUP_STATE;
    const NAME: &'static str = "share state";

    fn log_settings(&self, host: &CoordinatorHost) -> LogSettings {
        let settings = &host.settings;
        let codec = u8::try_from(settings.share_coordinator_state_topic_compression_codec);
        LogSettings {
            load_buffer_bytes: settings.share_coordinator_load_buffer_size,
            commit_timeout_ms: settings.share_coordinator_write_timeout_ms.unsigned_abs(),
            compression: Compression::from_id(codec.unwrap_or(0)).unwrap_or(Compression::None),
            append_max_bytes: RuntimeSettings::default().append_max_bytes,
        }
    }

    fn machine(&self, host: &CoordinatorHost, _: i32, _: LeaderEpoch) -> ShareCoordinator {
        let image = Arc::clone(&host.image);
        ShareCoordinator::new(Arc::new(move |id| {
            let count = image.load().topic_by_id(id).map_or(0, |topic| topic.partitions.len());
            i32::try_from(count).unwrap_or(i32::MAX)
        }))
    }

    fn execute(&self, effect: Effect, from: &Instance<Self>) {
        let prune = match effect {
            Effect::Prune(prune) => prune,
            Effect::Remind(key) => return self.remind.get().map_or((), |remind| remind(&key)),
        };
        let (Prune { before, if_synced }, epoch, instance) = (prune, from.epoch(), from.clone());
        let reply = ReplyPort::new(move |log_start: DeleteRecordsReply| {
            if log_start.is_ok_and(|start| start >= before) {
                instance.notify(prune);
            }
        });
        let message = PruneLog { epoch, before, if_synced, timeout_ms: PRUNE_TIMEOUT_MS, reply };
        self.partitions.send(&TopicPartition::new(SHARE_GROUP_STATE, from.index()), message);
    }

    fn image_after_load(&self, host: &CoordinatorHost) -> Option<TopicsDeleted> {
        host.knows_all_topics().then_some(TopicsDeleted)
    }
}
