//! Fetches the log start offsets that the group coordinators of this broker have asked for.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId as WireId, ListOffsetsRequest};
use ottla_wire::base::{BrokerId, Offset, TopicId, TopicName, TopicPartition};
use ottla_wire::codec::text;

use super::coordinators::{Coordinators, TIMEOUT};
use crate::share_state::PersisterHost;

/// The ListOffsets timestamp that requests the log start offset.
const EARLIEST: i64 = -2;

type Wanted = BTreeMap<TopicPartition, TopicId>;

/// A partition whose leader does not answer keeps its last known start.
pub(super) async fn refresh(coordinators: &Coordinators) {
    let (host, log_starts) = (coordinators.host(), coordinators.groups.log_starts());
    let wanted = log_starts.take_wanted();
    if wanted.is_empty() {
        return;
    }
    let image = host.image.load_full();
    let mut by_leader = BTreeMap::<BrokerId, Wanted>::new();
    for (partition, id) in wanted {
        let state = image.partition(&partition.topic, partition.partition);
        if let Some(state) = state.filter(|it| it.has_leader()) {
            by_leader.entry(state.leader).or_default().insert(partition, id);
        }
    }
    let asked = by_leader.iter().map(async |(leader, wanted)| match *leader == host.broker_id {
        true => read_local(host, wanted),
        false => ask_leader(host, *leader, wanted).await,
    });
    let starts = join_all(asked).await.into_iter().flatten().collect();
    log_starts.update(starts, |id| image.topic_by_id(id).is_some());
}

fn read_local(host: &PersisterHost, wanted: &Wanted) -> Vec<((TopicId, i32), Offset)> {
    let starts = wanted.iter().filter_map(|(partition, id)| {
        let view = host.partitions.with_tail(*id, partition, |tail| tail.view())??;
        Some(((*id, partition.partition), view.earliest))
    });
    starts.collect()
}

async fn ask_leader(
    host: &PersisterHost,
    leader: BrokerId,
    wanted: &Wanted,
) -> Vec<((TopicId, i32), Offset)> {
    let mut topics = BTreeMap::<&TopicName, Vec<_>>::new();
    for TopicPartition { topic, partition } in wanted.keys() {
        let query = ListOffsetsPartition::default().with_partition_index(*partition);
        topics.entry(topic).or_default().push(query.with_timestamp(EARLIEST));
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        ListOffsetsTopic::default().with_name(text(name).into()).with_partitions(partitions)
    });
    let request =
        ListOffsetsRequest::default().with_replica_id(WireId(-1)).with_topics(topics.collect());
    let Ok(response) = host.brokers.call(leader, 4..=7, request, TIMEOUT).await else {
        return Vec::new();
    };
    let mut starts = Vec::new();
    for topic in &response.topics {
        for found in topic.partitions.iter().filter(|it| it.error_code == 0) {
            let id = wanted.get(&TopicPartition::new(topic.name.as_str(), found.partition_index));
            starts.extend(id.map(|id| ((*id, found.partition_index), Offset(found.offset))));
        }
    }
    starts
}
