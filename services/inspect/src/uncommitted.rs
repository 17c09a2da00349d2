//! Looks up offsets in partitions whose last records are not committed, for lack of replicas.
//!
//! A new leader tells clients no latest offset before those records are committed (KIP-207). When
//! all disks fill, the leaders change and the ISRs shrink, so that lasts until a trim frees space.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_client::{Admin, ClientError, Route};
use ottla_metadata::reports::{HealthRequest, ReportedLog};
use ottla_wire::base::{BrokerId, Offset, TopicPartition};
use ottla_wire::codec::text;
use tokio::time::timeout;

use crate::problems;
use crate::space::LOOKUP_TIMEOUT;

/// The replica id with which a lookup covers the uncommitted records too.
const DEBUGGING_REPLICA: i32 = -2;

/// The under-replicated partitions of one topic whose leaders have uncommitted records.
#[derive(Debug, Default)]
pub struct UncommittedTails(BTreeMap<i32, Tail>);

#[derive(Debug)]
struct Tail {
    leader: BrokerId,
    high_watermark: Offset,
}

impl UncommittedTails {
    /// Asks the leaders. The partitions of one that does not tell are left out.
    pub async fn find(admin: &Admin, topic: &str) -> Self {
        let mut topics = admin.list_topics().await.unwrap_or_default().into_iter();
        let found = topics.find(|it| it.name.as_ref().is_some_and(|it| it.as_str() == topic));
        let mut by_leader = BTreeMap::<i32, Vec<i32>>::new();
        for it in found.iter().flat_map(|it| &it.partitions) {
            if it.leader_id.0 >= 0 && it.isr_nodes.len() < it.replica_nodes.len() {
                by_leader.entry(it.leader_id.0).or_default().push(it.partition_index);
            }
        }
        let pages = by_leader
            .iter()
            .flat_map(|(id, all)| all.chunks(HealthRequest::MAX_PARTITIONS).map(|it| (*id, it)));
        let each = pages.map(|(id, page)| async move {
            let names = page.iter().map(|index| (topic.to_owned(), *index));
            let request = HealthRequest::Logs(names.collect());
            let response = timeout(LOOKUP_TIMEOUT, problems::ask(admin, id, &request)).await;
            let logs: Vec<Option<ReportedLog>> = response.ok()?.ok()??;
            Some(Vec::from_iter(page.iter().zip(logs).filter_map(|(index, log)| {
                let extent = log?.extent;
                let tail = Tail { leader: BrokerId(id), high_watermark: extent.high_watermark };
                (extent.high_watermark < extent.end).then_some((*index, tail))
            })))
        });
        Self(join_all(each).await.into_iter().flatten().flatten().collect())
    }

    /// The end of the committed records, if `partition` is one of these.
    pub fn high_watermark(&self, partition: i32) -> Option<Offset> {
        self.0.get(&partition).map(|it| it.high_watermark)
    }

    /// The offset of the first record at or after `timestamp`, whether or not it is committed.
    ///
    /// # Errors
    /// The lookup fails, or the partition is not one of these.
    pub async fn first_since(
        &self,
        admin: &Admin,
        at: &TopicPartition,
        timestamp: i64,
    ) -> Result<Option<Offset>, ClientError> {
        let leader = self.0.get(&at.partition).ok_or(ClientError::NotKnown)?.leader;
        let partition = ListOffsetsPartition::default()
            .with_partition_index(at.partition)
            .with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default()
            .with_name(text(&at.topic).into())
            .with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(DEBUGGING_REPLICA.into())
            .with_topics(vec![topic]);
        let response = admin.ask(Route::Broker(leader), request).await?;
        let found = response.topics.first().and_then(|it| it.partitions.first());
        let found = found.ok_or(ClientError::NotKnown)?;
        ClientError::check(found.error_code)?;
        Ok((found.offset >= 0).then_some(Offset(found.offset)))
    }
}
