//! What `ottla produce` and `ottla cat` ask about their topic before they write to it.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::{Admin, ClientConfig, ClientError, Compression, ProducerConfig, Strategy};
use ottla_inspect::Reader;
use ottla_inspect::records::{Destination, KeyCache, Placer, TargetSettings};
use tokio::time::{Instant, sleep};

use crate::kit::Stop;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A topic, and a connection to its cluster.
pub(crate) struct Target {
    pub(crate) topic: String,
    pub(crate) config: ProducerConfig,
    pub(crate) admin: Admin,
    /// Those of all topics that the user can see.
    pub(crate) partition_counts: BTreeMap<String, usize>,
    cache: KeyCache,
}

impl Target {
    /// Waits for the cluster as long as the producer would.
    pub(crate) async fn connect(config: &ProducerConfig, topic: &str) -> Result<Self, ClientError> {
        let api_timeout = Duration::from_millis(config.batching.max_block_ms.max(1000));
        let admin = Admin::start(ClientConfig { api_timeout, ..config.client.clone() })?;
        let started = Instant::now();
        let topics = loop {
            match admin.list_topics().await {
                Err(ClientError::Connect { .. }) if started.elapsed() < api_timeout => {
                    sleep(RETRY_INTERVAL).await;
                }
                listed => break listed?,
            }
        };
        let counts = topics.into_iter().filter_map(|it| Some((it.name?, it.partitions.len())));
        let partition_counts = counts.map(|(name, count)| (name.to_string(), count)).collect();
        let cache = KeyCache::default();
        Ok(Self { topic: topic.to_owned(), config: config.clone(), admin, partition_counts, cache })
    }

    /// A placer that follows `partitioner`, if one is named.
    pub(crate) fn placer(&self, partitioner: Option<&str>) -> Result<Placer, Stop> {
        let mut placer = Placer::new(Reader::new(self.admin.clone()), self.cache.clone());
        placer.creates_topics = self.config.client.auto_create_topics;
        let batching = &self.config.batching;
        // Naming the producer's own partitioner leaves the choice to its settings.
        let has_own = batching.ignore_keys || batching.strategy != Strategy::Sticky;
        if let Some(name) = partitioner.or(has_own.then_some("murmur2")) {
            placer.use_partitioner(name)?;
        }
        Ok(placer)
    }

    /// The limits of the producer and the topic, without the `ignored` obstacles.
    pub(crate) async fn destination(&self, ignored: &[&str]) -> Destination {
        let settings = TargetSettings::find(&self.admin, &self.topic).await;
        let mut destination = Destination::new(&self.topic, &settings, ignored);
        let batching = &self.config.batching;
        destination.max_record_bytes = batching.max_request_size;
        destination.max_batch_bytes.take_if(|_| !matches!(batching.compression, Compression::None));
        let count = self.partition_counts.get(&self.topic);
        destination.partition_count = count.and_then(|it| i32::try_from(*it).ok());
        destination
    }
}
