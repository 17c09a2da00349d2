//! The cases for consumer, share and streams groups. They run in order, so a group that one case
//! joins is there for the next to describe.

use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::*;
use kafka_protocol::messages::{
    describe_share_group_offsets_request as offsets, share_acknowledge_request as acknowledge,
    share_fetch_request as fetch, streams_group_heartbeat_request as streams,
};

use super::cases::{CLUSTER_ACTION, Case, DESCRIBE_T, READ_T, case, find_coordinator, one, text};

const MEMBER: &str = "3VyL9RVY_8vlAHBxkI6VJA";
const READ_QUEUE: (&str, i16) = ("Read Group queue", 30);
const DESCRIBE_QUEUE: (&str, i16) = ("Describe Group queue", 30);

pub(super) fn all(t: &MetadataResponseTopic) -> Vec<Case> {
    let description = case(&[("Read Group app", 30)], |_| {
        StreamsGroupTopologyDescriptionUpdateRequest::default().with_group_id(text("app"))
    });
    let areas = [share_offsets(), membership(), queues(t), share_state(t)];
    areas.into_iter().flatten().chain([description]).collect()
}

/// A join and a description for each type of group.
pub(super) fn membership() -> Vec<Case> {
    vec![
        case(&[("Read Group modern", 30), DESCRIBE_T], |_| {
            ConsumerGroupHeartbeatRequest::default()
                .with_group_id(text("modern"))
                .with_member_id(text(MEMBER))
                .with_rebalance_timeout_ms(9_000)
                .with_subscribed_topic_names(Some(vec![text("t")]))
                .with_topic_partitions(Some(Vec::new()))
        }),
        case(&[("Describe Group modern", 30), (DESCRIBE_T.0, 0)], |_| {
            ConsumerGroupDescribeRequest::default().with_group_ids(vec![text("modern")])
        }),
        case(&[READ_QUEUE, DESCRIBE_T], |_| {
            ShareGroupHeartbeatRequest::default()
                .with_group_id(text("queue"))
                .with_member_id(text(MEMBER))
                .with_subscribed_topic_names(Some(vec![text("t")]))
        }),
        case(&[DESCRIBE_QUEUE, (DESCRIBE_T.0, 0)], |_| {
            ShareGroupDescribeRequest::default().with_group_ids(vec![text("queue")])
        }),
        case(&[("Read Group app", 30), DESCRIBE_T], |_| {
            let part = streams::Subtopology::default().with_subtopology_id(text("0"));
            let subtopologies = vec![part.with_source_topics(vec![text("t")])];
            StreamsGroupHeartbeatRequest::default()
                .with_group_id(text("app"))
                .with_member_id(text(MEMBER))
                .with_process_id(Some(text(MEMBER)))
                .with_rebalance_timeout_ms(9_000)
                .with_topology(Some(streams::Topology::default().with_subtopologies(subtopologies)))
                .with_active_tasks(Some(Vec::new()))
                .with_standby_tasks(Some(Vec::new()))
                .with_warmup_tasks(Some(Vec::new()))
        }),
        case(&[("Describe Group app", 30), (DESCRIBE_T.0, 0)], |_| {
            StreamsGroupDescribeRequest::default().with_group_ids(vec![text("app")])
        }),
    ]
}

fn queues(t: &MetadataResponseTopic) -> Vec<Case> {
    let id = t.topic_id;
    let open = move |_: i16| {
        let topic = fetch::FetchTopic::default().with_topic_id(id).with_partitions(one());
        ShareFetchRequest::default()
            .with_group_id(Some(text("queue")))
            .with_member_id(Some(text(MEMBER)))
            .with_max_records(1)
            .with_batch_size(1)
            .with_topics(vec![topic])
    };
    let mut accept = case(&[READ_QUEUE, READ_T], move |_| {
        let batch = acknowledge::AcknowledgementBatch::default().with_acknowledge_types(vec![1]);
        let partition =
            acknowledge::AcknowledgePartition::default().with_acknowledgement_batches(vec![batch]);
        let topic = acknowledge::AcknowledgeTopic::default().with_topic_id(id);
        ShareAcknowledgeRequest::default()
            .with_group_id(Some(text("queue")))
            .with_member_id(Some(text(MEMBER)))
            .with_share_session_epoch(1)
            .with_topics(vec![topic.with_partitions(vec![partition])])
    });
    let in_session = accept.send;
    accept.send = Box::new(move |client, version| {
        client.call(version, &open(version)).unwrap();
        in_session(client, version)
    });
    vec![case(&[READ_QUEUE, READ_T], open), accept]
}

fn share_offsets() -> Vec<Case> {
    use alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic as Altered;
    use delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic as Deleted;
    vec![
        case(&[READ_QUEUE, READ_T], |_| {
            let topic = Altered::default().with_topic_name(text("t")).with_partitions(one());
            let request = AlterShareGroupOffsetsRequest::default().with_group_id(text("queue"));
            request.with_topics(vec![topic])
        }),
        case(&[DESCRIBE_QUEUE, DESCRIBE_T], |_| {
            let topic = offsets::DescribeShareGroupOffsetsRequestTopic::default();
            let topics = vec![topic.with_topic_name(text("t")).with_partitions(one())];
            let group = offsets::DescribeShareGroupOffsetsRequestGroup::default();
            let group = group.with_group_id(text("queue")).with_topics(Some(topics));
            DescribeShareGroupOffsetsRequest::default().with_groups(vec![group])
        }),
        case(&[("Delete Group queue", 30), READ_T], |_| {
            let request = DeleteShareGroupOffsetsRequest::default().with_group_id(text("queue"));
            request.with_topics(vec![Deleted::default().with_topic_name(text("t"))])
        }),
    ]
}

fn share_state(t: &MetadataResponseTopic) -> Vec<Case> {
    let id = t.topic_id;
    macro_rules! state {
        ($request:ident) => {
            case(&[CLUSTER_ACTION], move |_| {
                let mut request = $request::default().with_group_id(text("s")).with_topics(one());
                request.topics[0].topic_id = id;
                request.topics[0].partitions = one();
                request
            })
        };
    }
    vec![
        case(&[CLUSTER_ACTION], find_coordinator(2, "s:3VyL9RVY_8vlAHBxkI6VJA:0")).only(6..=99),
        state!(InitializeShareGroupStateRequest),
        state!(ReadShareGroupStateRequest),
        state!(WriteShareGroupStateRequest),
        state!(ReadShareGroupStateSummaryRequest),
        state!(DeleteShareGroupStateRequest),
    ]
}
