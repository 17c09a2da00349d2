//! Requests made of many small elements.

use std::{fmt, io};

use bytes::BytesMut;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use kafka_protocol::messages::{ApiKey, RequestHeader, TopicName};
use kafka_protocol::protocol::{Encodable, Request, StrBytes};
use ottla_wire::base::TopicId;

use super::{groups, topics};
use crate::raw::RawClient;

/// What the elements of a request are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// The same topic, group or broker again and again.
    Repeated,
    /// One topic, and in it the same partition again and again.
    Partition,
    /// Names that nobody knows, each another one.
    Unknown,
}

impl fmt::Display for Form {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Repeated => "repeated",
            Self::Partition => "partition",
            Self::Unknown => "unknown",
        })
    }
}

/// A topic as a request names it, or a group, or a broker.
#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) id: TopicId,
    /// How often its first partition is named.
    pub(super) partitions: usize,
}

impl Topic {
    pub(super) fn text(&self) -> StrBytes {
        StrBytes::from_string(self.name.clone())
    }

    pub(super) fn topic(&self) -> TopicName {
        self.text().into()
    }

    /// As many times what `one` makes for partition 0.
    pub(super) fn each<T: Clone>(&self, one: T) -> Vec<T> {
        vec![one; self.partitions]
    }
}

/// What a request names.
#[derive(Debug)]
pub(super) struct Asked(pub(super) Vec<Topic>);

impl Asked {
    pub(super) fn of(form: Form, elements: usize, known: &Topic) -> Self {
        Self(match form {
            Form::Repeated => vec![known.clone(); elements],
            Form::Partition => vec![Topic { partitions: elements, ..known.clone() }],
            Form::Unknown => (0..elements).map(unknown).collect(),
        })
    }

    pub(super) fn map<T>(&self, one: impl FnMut(&Topic) -> T) -> Vec<T> {
        self.0.iter().map(one).collect()
    }

    pub(super) fn texts(&self) -> Vec<StrBytes> {
        self.map(Topic::text)
    }
}

fn unknown(number: usize) -> Topic {
    Topic {
        name: format!("{number:06}"),
        id: TopicId::from_u128(number as u128 + 1),
        partitions: 1,
    }
}

/// A request that grows with what it names.
pub(super) struct Shape {
    pub(super) key: ApiKey,
    /// The frame, without its length.
    pub(super) frame: fn(i16, &Asked) -> Vec<u8>,
    pub(super) partitions: bool,
    /// The first version that can name many.
    pub(super) since: i16,
    /// The most bytes of answer that a further byte may bring.
    pub(super) bound: f64,
}

impl Shape {
    pub(super) fn forms(&self, version: i16) -> Vec<Form> {
        if version < self.since {
            return Vec::new();
        }
        let partition = self.partitions.then_some(Form::Partition);
        [Form::Repeated, Form::Unknown].into_iter().chain(partition).collect()
    }
}

/// No byte brings more than this, where nothing else is said.
const BOUND: f64 = 20.0;

const fn names(key: ApiKey, frame: fn(i16, &Asked) -> Vec<u8>) -> Shape {
    Shape { key, frame, partitions: false, since: 0, bound: BOUND }
}

const fn partitions(key: ApiKey, frame: fn(i16, &Asked) -> Vec<u8>) -> Shape {
    Shape { partitions: true, ..names(key, frame) }
}

const fn since(since: i16, shape: Shape) -> Shape {
    Shape { since, ..shape }
}

const fn up_to(bound: f64, shape: Shape) -> Shape {
    Shape { bound, ..shape }
}

/// Every request that names more than one thing. A group that nobody has given settings is
/// described with all that hold for it.
pub(super) static SHAPES: &[Shape] = &[
    partitions(ApiKey::Produce, topics::produce),
    // a record at fault is told of in a sentence
    up_to(150.0, partitions(ApiKey::Produce, topics::produce_late)),
    partitions(ApiKey::Fetch, topics::fetch),
    partitions(ApiKey::ListOffsets, topics::list_offsets),
    names(ApiKey::Metadata, topics::metadata),
    partitions(ApiKey::OffsetCommit, groups::offset_commit),
    partitions(ApiKey::OffsetFetch, groups::offset_fetch),
    since(4, names(ApiKey::FindCoordinator, groups::find_coordinator)),
    names(ApiKey::JoinGroup, groups::join),
    since(3, names(ApiKey::LeaveGroup, groups::leave)),
    names(ApiKey::SyncGroup, groups::sync),
    names(ApiKey::DescribeGroups, groups::describe),
    since(4, names(ApiKey::ListGroups, groups::list)),
    // a topic that could be created is answered with its settings
    up_to(400.0, names(ApiKey::CreateTopics, topics::create_topics)),
    names(ApiKey::DeleteTopics, topics::delete_topics),
    partitions(ApiKey::DeleteRecords, topics::delete_records),
    partitions(ApiKey::OffsetForLeaderEpoch, topics::epoch_ends),
    names(ApiKey::DescribeConfigs, topics::describe_brokers),
    up_to(400.0, names(ApiKey::DescribeConfigs, topics::describe_groups)),
    names(ApiKey::AlterConfigs, topics::alter_configs),
    partitions(ApiKey::DescribeLogDirs, topics::log_dirs),
    names(ApiKey::CreatePartitions, topics::create_partitions),
    names(ApiKey::DeleteGroups, groups::delete),
    names(ApiKey::IncrementalAlterConfigs, topics::change_configs),
    partitions(ApiKey::OffsetDelete, groups::offset_delete),
    partitions(ApiKey::DescribeProducers, topics::producers),
    since(1, names(ApiKey::ListConfigResources, topics::config_resources)),
    names(ApiKey::DescribeTopicPartitions, topics::describe_topics),
];

/// A whole request, without the length in front.
pub(super) fn frame<R: Request>(version: i16, request: &R) -> Vec<u8> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_client_id(Some(StrBytes::from_static_str("costs")));
    let mut out = BytesMut::new();
    let header = header.encode(&mut out, R::header_version(version));
    header.and_then(|()| request.encode(&mut out, version)).expect("a request of this version");
    out.to_vec()
}

/// Creates a topic with one partition; its id.
pub(super) fn create(client: &mut RawClient, name: &str) -> io::Result<TopicId> {
    let topic = CreatableTopic::default()
        .with_name(StrBytes::from_string(name.to_owned()).into())
        .with_num_partitions(1)
        .with_replication_factor(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
    let created = client.ask(7, &request)?.topics.into_iter().next();
    created.map(|topic| topic.topic_id).ok_or_else(|| io::ErrorKind::InvalidData.into())
}
