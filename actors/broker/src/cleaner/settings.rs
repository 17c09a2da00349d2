//! What the current settings and metadata allow the cleaner to do.

use ottla_config::Settings;
use ottla_log::compaction::{Limits, SchedulerRules};
use ottla_runtime::random;
use ottla_wire::base::TopicPartition;

use super::CleanerHandles;

/// The shortest interval between surveys; a backoff of 0 would keep a core busy.
const MIN_BACKOFF_MS: u64 = 10;
/// Replaces a load factor that is not positive.
const DEFAULT_LOAD_FACTOR: f64 = 0.9;
/// The smallest read; a smaller buffer would only cost system calls.
const MIN_CHUNK_BYTES: usize = 512;

impl CleanerHandles {
    /// Why no pass may run.
    pub(crate) fn pause_reason(&self) -> Option<&'static str> {
        let settings = self.settings.load();
        if !settings.log_cleaner_enable {
            Some("log.cleaner.enable is false")
        } else if settings.log_cleaner_threads <= 0 {
            Some("log.cleaner.threads is 0")
        } else {
            None
        }
    }

    pub(super) fn scheduler_rules(&self) -> SchedulerRules {
        let settings = self.settings.load();
        let backoff_ms = u64::try_from(settings.log_cleaner_backoff_ms).unwrap_or(0);
        SchedulerRules {
            threads: if self.pause_reason().is_some() { 0 } else { threads(&settings) },
            backoff_ms: backoff_ms.max(MIN_BACKOFF_MS),
        }
    }

    /// Whether expired tombstones and markers may be removed. A replica outside the ISR may not
    /// have copied them yet, and would then have to copy the whole log again.
    pub(super) fn may_expire(&self, partition: &TopicPartition) -> bool {
        let image = self.image.load();
        let state = image.partition(&partition.topic, partition.partition);
        state.is_some_and(|state| state.replicas.iter().all(|id| state.isr.contains(id)))
    }

    pub(super) fn limits(&self, partition: &TopicPartition) -> Limits {
        let settings = self.settings.load();
        let share = |bytes: i64| usize::try_from(bytes).unwrap_or(0) / threads(&settings);
        let load_factor = settings.log_cleaner_io_buffer_load_factor;
        let mut buffer_bytes = share(settings.log_cleaner_dedupe_buffer_size);
        if settings.layer("log.cleaner.dedupe.buffer.size") == ottla_config::Layer::Default {
            buffer_bytes = ottla_runtime::fit_memory_limit(buffer_bytes, 8 * threads(&settings));
        }
        Limits {
            // The last quarter is for the map's growth and for the buffers.
            map_bytes: buffer_bytes / 4 * 3,
            load_factor: if load_factor > 0.0 { load_factor } else { DEFAULT_LOAD_FACTOR },
            // One half is read, the other written.
            chunk_bytes: (share(settings.log_cleaner_io_buffer_size.into()) / 2)
                .max(MIN_CHUNK_BYTES),
            hash_seed: [random(), random()],
            may_expire: self.may_expire(partition),
        }
    }
}

fn threads(settings: &Settings) -> usize {
    usize::try_from(settings.log_cleaner_threads).unwrap_or(0).max(1)
}
