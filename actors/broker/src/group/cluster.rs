//! The broker's newest metadata image, as group coordinators read it.

use std::sync::Arc;

use arc_swap::ArcSwap;
use ottla_config::{Settings, group_list, group_number};
use ottla_coordinator::group::{Cluster, Topic};
use ottla_metadata::{MetadataImage, TopicImage};
use ottla_wire::base::{Offset, TopicId, TopicName, TopicPartition};
use parking_lot::Mutex;

use super::log_starts::LogStarts;

pub(super) struct LiveCluster {
    pub(super) image: Arc<ArcSwap<MetadataImage>>,
    /// The effective settings, including the dynamic ones.
    pub(super) settings: Arc<ArcSwap<Settings>>,
    pub(super) topic_names: Arc<Mutex<TopicNames>>,
    pub(super) log_starts: Arc<LogStarts>,
}

/// The sorted names of all topics, which the groups of a broker share.
#[derive(Default)]
pub(super) struct TopicNames {
    /// The offset of the image that they were last compared with.
    offset: Option<Offset>,
    names: Arc<[TopicName]>,
}

impl Cluster for LiveCluster {
    fn version(&self) -> i64 {
        self.image.load().offset().0
    }

    fn topic(&self, name: &str) -> Option<Topic> {
        let image = self.image.load();
        image.topic(name).filter(|it| !image.is_being_recovered(it.id)).map(summary)
    }

    fn topic_by_id(&self, id: TopicId) -> Option<Topic> {
        self.image.load().topic_by_id(id).map(summary)
    }

    fn topic_names(&self) -> Arc<[TopicName]> {
        let mut known = self.topic_names.lock();
        let image = self.image.load();
        let is_current = known.offset.replace(image.offset()) == Some(image.offset())
            || known.names.len() == image.topic_count()
                && known.names.iter().all(|name| image.topic(name).is_some());
        if !is_current {
            let mut names: Vec<_> = image.topics().map(|topic| Arc::clone(&topic.name)).collect();
            names.sort_unstable();
            known.names = names.into();
        }
        Arc::clone(&known.names)
    }

    fn setting(&self, group: &str, name: &str) -> Option<i64> {
        group_number(&self.settings.load(), &self.image.load().group_config(group), name)
    }

    fn list_setting(&self, group: &str, name: &str) -> Vec<String> {
        group_list(&self.settings.load(), &self.image.load().group_config(group), name)
    }

    fn is_within_log(&self, topic: &str, partition: i32, offset: i64) -> bool {
        self.image.load().topic(topic).is_some_and(|topic| {
            let partition = TopicPartition::new(Arc::clone(&topic.name), partition);
            self.log_starts.is_within_log(topic.id, partition, Offset(offset))
        })
    }
}

fn summary(topic: &Arc<TopicImage>) -> Topic {
    let partitions = topic.partitions.len().try_into().unwrap_or(i32::MAX);
    Topic { id: topic.id, name: Arc::clone(&topic.name), partitions }
}
