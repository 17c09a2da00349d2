//! Requests made of many small elements.

use std::{fmt, io};

use bytes::BytesMut;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use kafka_protocol::messages::{RequestHeader, TopicName};
use kafka_protocol::protocol::{Encodable, Request, StrBytes};
use ottla_wire::base::TopicId;
use ottla_wire::codec::ApiKey;

use super::{groups, topics, transactions};
use crate::raw::RawClient;

/// The kind of elements in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// The same topic, group or broker, repeated.
    Repeated,
    /// One topic with the same partition repeated.
    Partition,
    /// Distinct names that do not exist.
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

/// A topic, group or broker as named in a request.
#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) id: TopicId,
    /// How many times the request lists partition 0 of this topic.
    pub(super) partitions: usize,
}

impl Topic {
    pub(super) fn text(&self) -> StrBytes {
        StrBytes::from_string(self.name.clone())
    }

    pub(super) fn topic(&self) -> TopicName {
        self.text().into()
    }

    /// Repeats `one`, the entry for partition 0, once per listed partition.
    pub(super) fn each<T: Clone>(&self, one: T) -> Vec<T> {
        vec![one; self.partitions]
    }
}

/// The elements that a request lists.
#[derive(Debug)]
pub(super) struct Elements(pub(super) Vec<Topic>);

impl Elements {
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

/// A request type whose size grows with the elements that it lists.
pub(super) struct Shape {
    pub(super) key: ApiKey,
    /// Encodes the frame, without its length prefix.
    pub(super) frame: fn(i16, &Elements) -> Vec<u8>,
    pub(super) partitions: bool,
    /// The first version that can list multiple elements.
    pub(super) since: i16,
    /// The maximum response bytes per additional request byte.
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

/// The default bound on response bytes per additional request byte.
const BOUND: f64 = 20.0;

const fn names(key: ApiKey, frame: fn(i16, &Elements) -> Vec<u8>) -> Shape {
    Shape { key, frame, partitions: false, since: 0, bound: BOUND }
}

const fn partitions(key: ApiKey, frame: fn(i16, &Elements) -> Vec<u8>) -> Shape {
    Shape { partitions: true, ..names(key, frame) }
}

const fn since(since: i16, shape: Shape) -> Shape {
    Shape { since, ..shape }
}

const fn up_to(bound: f64, shape: Shape) -> Shape {
    Shape { bound, ..shape }
}

/// Every request that can list multiple elements. DescribeConfigs for groups has a higher response
/// size bound, because it returns all settings in effect even for a group without overrides.
pub(super) static SHAPES: &[Shape] = &[
    partitions(ApiKey::Produce, topics::produce),
    // A higher response size bound, because each invalid record gets an error message in the
    // response.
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
    // A higher response size bound, because the response includes the settings of each topic that
    // could be created.
    up_to(400.0, names(ApiKey::CreateTopics, topics::create_topics)),
    names(ApiKey::DeleteTopics, topics::delete_topics),
    partitions(ApiKey::DeleteRecords, topics::delete_records),
    partitions(ApiKey::OffsetForLeaderEpoch, topics::epoch_ends),
    partitions(ApiKey::AddPartitionsToTxn, transactions::add_partitions),
    names(ApiKey::DescribeConfigs, topics::describe_brokers),
    up_to(400.0, names(ApiKey::DescribeConfigs, topics::describe_groups)),
    names(ApiKey::AlterConfigs, topics::alter_configs),
    partitions(ApiKey::DescribeLogDirs, topics::log_dirs),
    names(ApiKey::CreatePartitions, topics::create_partitions),
    names(ApiKey::DeleteGroups, groups::delete),
    names(ApiKey::IncrementalAlterConfigs, topics::change_configs),
    partitions(ApiKey::OffsetDelete, groups::offset_delete),
    partitions(ApiKey::DescribeProducers, topics::producers),
    names(ApiKey::DescribeTransactions, transactions::describe),
    names(ApiKey::ListTransactions, transactions::list),
    since(1, names(ApiKey::ListConfigResources, topics::config_resources)),
    names(ApiKey::DescribeTopicPartitions, topics::describe_topics),
];

/// Encodes a complete request, without the length prefix.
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

/// Creates a topic with one partition and returns its id.
pub(super) fn create(client: &mut RawClient, name: &str) -> io::Result<TopicId> {
    let topic = CreatableTopic::default()
        .with_name(StrBytes::from_string(name.to_owned()).into())
        .with_num_partitions(1)
        .with_replication_factor(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
    let created = client.call(7, &request)?.topics.into_iter().next();
    created.map(|topic| topic.topic_id).ok_or_else(|| io::ErrorKind::InvalidData.into())
}
