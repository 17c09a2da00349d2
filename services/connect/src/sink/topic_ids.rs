//! The names under which a sink stores offsets. They hold the topic's id, because an offset of a
//! deleted topic, or of another cluster, would skip records of the topic that now has its name.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::protocol::StrBytes;
use ottla_client::{Client, ClientError, Route};

use super::Offsets;
use crate::{Error, Result};

#[derive(Default)]
pub(crate) struct TopicIds(BTreeMap<String, String>);

impl TopicIds {
    pub(crate) async fn look_up(client: &Client, topics: BTreeSet<String>) -> Result<Self> {
        let topic = |name| {
            MetadataRequestTopic::default().with_name(Some(StrBytes::from_string(name).into()))
        };
        let request = MetadataRequest::default()
            .with_topics(Some(topics.into_iter().map(topic).collect()))
            .with_allow_auto_topic_creation(false);
        let response = client.admin().await?.ask(Route::Any, request).await;
        let mut names = BTreeMap::new();
        for topic in response.map_err(Error::of_client)?.topics {
            let name = topic.name.unwrap_or_default().to_string();
            ClientError::check(topic.error_code)
                .map_err(|it| Error::of_client(it).within(&name))?;
            names.insert(name.clone(), format!("{name}@{}", topic.topic_id));
        }
        Ok(Self(names))
    }

    pub(crate) fn key(&self, topic: &str, partition: i32) -> (String, i32) {
        (self.0.get(topic).map_or(topic, String::as_str).to_owned(), partition)
    }

    pub(crate) fn qualify(&self, offsets: &Offsets) -> Offsets {
        offsets.iter().map(|((topic, index), at)| (self.key(topic, *index), *at)).collect()
    }
}
