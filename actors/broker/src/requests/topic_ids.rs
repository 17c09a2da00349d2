//! The topic ids of the requests about committed offsets, for coordinators that use names.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::TopicName;
use ottla_metadata::MetadataImage;
use ottla_metadata::acl::Resource;
use ottla_wire::codec::ApiKey;
use uuid::Uuid;

use super::Request;

/// Precedes an unknown id that stands in for a name. No topic's name has this character.
const UNKNOWN: char = '#';

/// Translates a request and its response with one image, so that a topic that is created again
/// meanwhile is not taken for its predecessor.
pub(super) struct TopicIds {
    pub(super) image: Arc<MetadataImage>,
    pub(super) is_by_id: bool,
}

impl TopicIds {
    pub(super) fn of(request: &Request) -> Self {
        let since = if request.header.api_key == ApiKey::TxnOffsetCommit { 6 } else { 10 };
        Self { image: request.node.image.load_full(), is_by_id: request.header.version >= since }
    }

    /// Sets the name of each topic from its id.
    pub(super) fn resolve<'a>(&self, topics: impl Iterator<Item = (&'a mut TopicName, Uuid)>) {
        for (name, id) in topics.filter(|_| self.is_by_id) {
            name.0 = match self.image.topic_by_id(id) {
                Some(topic) => topic.name.to_string().into(),
                None => format!("{UNKNOWN}{id}").into(),
            };
        }
    }

    /// Whether a resolved name stands for an unknown id.
    pub(super) fn is_unknown(&self, name: &str) -> bool {
        self.is_by_id && name.starts_with(UNKNOWN)
    }

    /// Fails for a resolved name whose id is unknown, or whose topic the client may not use.
    pub(super) fn check(&self, request: &Request, name: &str) -> Result<(), ResponseError> {
        if self.is_unknown(name) {
            return Err(ResponseError::UnknownTopicId);
        }
        request.authorize(Resource::topic(name))
    }

    /// The id for a resolved name.
    pub(super) fn id_of(&self, name: &str) -> Option<Uuid> {
        match name.strip_prefix(UNKNOWN) {
            Some(id) => Uuid::try_parse(id).ok(),
            None => self.image.topic(name).map(|topic| topic.id),
        }
    }
}
