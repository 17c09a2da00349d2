//! Cluster metadata that a test can change.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_wire::base::{TopicId, TopicName};

use crate::group::{Cluster, Topic};

#[derive(Default)]
pub(crate) struct FakeCluster(Mutex<Metadata>);

#[derive(Default)]
struct Metadata {
    version: u32,
    topics: BTreeMap<TopicName, Topic>,
    settings: BTreeMap<String, i64>,
    lists: BTreeMap<String, Vec<String>>,
    log_starts: BTreeMap<String, i64>,
}

impl FakeCluster {
    fn change(&self) -> MutexGuard<'_, Metadata> {
        let mut metadata = self.0.lock().unwrap();
        metadata.version += 1;
        metadata
    }

    /// Creates or resizes a topic.
    pub(crate) fn set_topic(&self, name: &str, partitions: i32) -> TopicId {
        let mut metadata = self.change();
        let fresh = TopicId::from_u128(metadata.version.into());
        let id = metadata.topics.get(name).map_or(fresh, |topic| topic.id);
        metadata.topics.insert(name.into(), Topic { id, name: name.into(), partitions });
        id
    }

    pub(crate) fn remove_topic(&self, name: &str) {
        self.change().topics.remove(name);
    }

    /// Sets the log start offset of all partitions of a topic.
    pub(crate) fn set_log_start(&self, topic: &str, offset: i64) {
        self.change().log_starts.insert(topic.to_owned(), offset);
    }

    /// Like [`Self::set`], for a list.
    pub(crate) fn set_list(&self, name: &str, items: &[&str]) {
        self.change().lists.insert(name.to_owned(), items.iter().map(|&it| it.into()).collect());
    }

    /// Changes a setting of all groups.
    pub(crate) fn set(&self, name: &str, value: i64) {
        self.change().settings.insert(name.to_owned(), value);
    }
}

impl Cluster for FakeCluster {
    fn version(&self) -> i64 {
        self.0.lock().unwrap().version.into()
    }

    fn topic(&self, name: &str) -> Option<Topic> {
        self.0.lock().unwrap().topics.get(name).cloned()
    }

    fn topic_by_id(&self, id: TopicId) -> Option<Topic> {
        self.0.lock().unwrap().topics.values().find(|topic| topic.id == id).cloned()
    }

    fn topic_names(&self) -> Arc<[TopicName]> {
        self.0.lock().unwrap().topics.keys().cloned().collect()
    }

    fn setting(&self, _: &str, name: &str) -> Option<i64> {
        self.0.lock().unwrap().settings.get(name).copied()
    }

    fn list_setting(&self, _: &str, name: &str) -> Vec<String> {
        self.0.lock().unwrap().lists.get(name).cloned().unwrap_or_default()
    }

    fn is_within_log(&self, topic: &str, _: i32, offset: i64) -> bool {
        self.0.lock().unwrap().log_starts.get(topic).is_some_and(|start| offset >= *start)
    }
}
