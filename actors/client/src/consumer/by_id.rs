//! Version 10 of OffsetCommit and OffsetFetch, which has topic ids instead of names, so that an
//! offset in a deleted topic does not count for a new topic of that name. `kafka-protocol` has only
//! the responses of this version.

use std::collections::BTreeMap;

use kafka_protocol::messages::{
    GroupId, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use kafka_protocol::protocol::{HeaderVersion, Message, Request, StrBytes, VersionRange};
use ottla_wire::base::{TopicId, TopicName};

pub(super) const VERSION: i16 = 10;

pub(super) type TopicIds = BTreeMap<TopicName, TopicId>;

ottla_wire::flexible_structs! {
    pub(super) struct CommitById {
        group_id: GroupId;
        member_epoch: i32;
        member_id: StrBytes;
        instance_id: Option<StrBytes>;
        topics: Vec<CommitTopic>;
    }

    pub(super) struct CommitTopic {
        id: TopicId;
        partitions: Vec<CommitPartition>;
    }

    pub(super) struct CommitPartition {
        index: i32;
        offset: i64;
        leader_epoch: i32;
        metadata: Option<StrBytes>;
    }

    pub(super) struct FetchById {
        groups: Vec<FetchGroup>;
        require_stable: bool;
    }

    pub(super) struct FetchGroup {
        group_id: GroupId;
        member_id: Option<StrBytes>;
        member_epoch: i32 = -1;
        topics: Vec<FetchTopic>;
    }

    pub(super) struct FetchTopic {
        id: TopicId;
        partitions: Vec<i32>;
    }
}

macro_rules! request {
    ($request:ty, $named:ty, $response:ty) => {
        impl Message for $request {
            const VERSIONS: VersionRange = VersionRange { min: VERSION, max: VERSION };
            const DEPRECATED_VERSIONS: Option<VersionRange> = None;
        }

        impl HeaderVersion for $request {
            fn header_version(version: i16) -> i16 {
                <$named>::header_version(version)
            }
        }

        impl Request for $request {
            const KEY: i16 = <$named>::KEY;
            type Response = $response;
        }
    };
}

request!(CommitById, OffsetCommitRequest, OffsetCommitResponse);
request!(FetchById, OffsetFetchRequest, OffsetFetchResponse);

impl CommitById {
    /// Converts a request, unless the id of one of its topics is unknown.
    pub(super) fn of(named: &OffsetCommitRequest, ids: &TopicIds) -> Option<Self> {
        let topics = named.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|it| CommitPartition {
                index: it.partition_index,
                offset: it.committed_offset,
                leader_epoch: it.committed_leader_epoch,
                metadata: it.committed_metadata.clone(),
            });
            Some(CommitTopic {
                id: *ids.get(topic.name.as_str())?,
                partitions: partitions.collect(),
            })
        });
        Some(Self {
            group_id: named.group_id.clone(),
            member_epoch: named.generation_id_or_member_epoch,
            member_id: named.member_id.clone(),
            instance_id: named.group_instance_id.clone(),
            topics: topics.collect::<Option<_>>()?,
        })
    }
}

impl FetchById {
    /// Converts a request for one group, unless the id of one of its topics is unknown.
    pub(super) fn of(named: &OffsetFetchRequest, ids: &TopicIds) -> Option<Self> {
        let group = named.groups.first()?;
        let topics = group.topics.iter().flatten().map(|topic| {
            let partitions = topic.partition_indexes.clone();
            Some(FetchTopic { id: *ids.get(topic.name.as_str())?, partitions })
        });
        let group = FetchGroup::default()
            .with_group_id(group.group_id.clone())
            .with_topics(topics.collect::<Option<_>>()?);
        Some(Self { groups: vec![group], require_stable: named.require_stable })
    }
}
