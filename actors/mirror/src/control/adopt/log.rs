//! Reads a partition of either cluster, as a consumer.

use std::collections::BTreeMap;

use futures_util::future::try_join3;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    FetchRequest, FetchResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
};
use ottla_client::admin::{OffsetSpec, ResourceKind};
use ottla_client::{Admin, ClientError, IsolationLevel, Route};
use ottla_log::mirror::HEADER_ONLY_TAG;
use ottla_metadata::ApiError;
use ottla_metadata::mirror::AbortedTransaction;
use ottla_wire::base::{LeaderEpoch, Offset, TopicPartition};
use ottla_wire::codec::text;
use ottla_wire::record::BatchHeader;

use crate::machine::history::{Bounds, Log};
use crate::refusal;

/// The last version of Fetch with topic names.
const FETCH_BY_NAME: i16 = 12;
/// How long a fetch waits for records that must come from the bucket.
const FETCH_WAIT_MS: i32 = 3_000;

/// The effective settings of a topic.
pub(super) type Settings = BTreeMap<String, String>;

/// One of the two clusters.
#[derive(Clone, Copy)]
pub(super) struct Side<'a> {
    pub(super) admin: &'a Admin,
    /// What messages call it.
    pub(super) name: &'static str,
}

impl<'a> Side<'a> {
    pub(super) async fn settings(self, topic: &str) -> Result<Settings, ApiError> {
        let failed =
            |why: String| refusal(format!("its settings in {} cannot be read: {why}", self.name));
        let names = [topic.to_owned()];
        let results = self.admin.describe_configs(ResourceKind::Topic, &names, false).await;
        let entries = results.map_err(|it| failed(it.to_string()))?.pop().transpose();
        let entries = entries.map_err(|it| failed(it.to_string()))?.unwrap_or_default();
        Ok(entries.into_iter().filter_map(|it| Some((it.name, it.value?))).collect())
    }

    /// Finds the bounds of the partitions of `topic`, whose current leader `epochs` are given.
    pub(super) async fn open(
        self,
        topic: &str,
        epochs: &[LeaderEpoch],
    ) -> Result<Vec<OpenLog<'a>>, ApiError> {
        let partitions = || (0..).take(epochs.len()).map(|index| TopicPartition::new(topic, index));
        let list = async |spec: OffsetSpec, isolation| {
            let wanted: BTreeMap<_, _> = partitions().map(|at| (at, spec)).collect();
            let mut listed = self.admin.offsets_with(&wanted, isolation).await?;
            let offsets = partitions().map(|at| {
                let found = listed.remove(&at).ok_or(ClientError::NotKnown)??;
                Ok(found.ok_or(ClientError::NotKnown)?.offset)
            });
            offsets.collect::<Result<Vec<Offset>, ClientError>>()
        };
        let all = try_join3(
            list(OffsetSpec::Earliest, IsolationLevel::ReadUncommitted),
            list(OffsetSpec::Latest, IsolationLevel::ReadCommitted),
            list(OffsetSpec::Latest, IsolationLevel::ReadUncommitted),
        );
        let (starts, stable, ends) = all.await.map_err(|error| {
            refusal(format!("its offsets in {} cannot be read: {error}", self.name))
        })?;
        let logs = partitions().enumerate().map(|(index, at)| {
            let bounds = Bounds {
                start: starts[index],
                stable: stable[index],
                end: ends[index],
                epoch: epochs[index],
            };
            OpenLog { side: self, at, bounds }
        });
        Ok(logs.collect())
    }
}

/// A partition with its bounds at one time.
pub(super) struct OpenLog<'a> {
    side: Side<'a>,
    pub(super) at: TopicPartition,
    pub(super) bounds: Bounds,
}

impl OpenLog<'_> {
    pub(super) fn error(&self, error: impl std::fmt::Display) -> ApiError {
        refusal(format!("{} cannot be read in {}: {error}", self.at, self.side.name))
    }

    /// Fetches about `max_bytes`, or only a header. Below the last stable offset, the response has
    /// the aborted transactions.
    pub(super) async fn fetch(
        &self,
        offset: Offset,
        max_bytes: Option<i32>,
    ) -> Result<PartitionData, ApiError> {
        if !(self.bounds.start..self.bounds.end).contains(&offset) {
            return Ok(PartitionData::default());
        }
        let mut partition = FetchPartition::default()
            .with_partition(self.at.partition)
            .with_fetch_offset(offset.0)
            .with_partition_max_bytes(max_bytes.unwrap_or(1));
        if max_bytes.is_none() {
            partition.unknown_tagged_fields.insert(HEADER_ONLY_TAG.into(), Default::default());
        }
        let topic = FetchTopic::default().with_topic(text(&self.at.topic).into());
        let request = FetchRequest::default()
            .with_isolation_level((offset < self.bounds.stable).into())
            .with_min_bytes(1)
            .with_max_wait_ms(FETCH_WAIT_MS)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        // A quota or a download from the bucket can leave a response empty, which is no gap.
        let code = |response: &FetchResponse| {
            let data = response.responses.iter().flat_map(|it| &it.partitions).next();
            let has_records = |it: &PartitionData| it.records.iter().any(|it| !it.is_empty());
            let data = data.filter(|it| it.error_code != 0 || has_records(it));
            data.map_or(ResponseError::RequestTimedOut.code(), |it| it.error_code)
        };
        let route = Route::Leader(self.at.clone());
        let call =
            self.side.admin.request_with(route, FETCH_BY_NAME, move |_| request.clone(), code);
        let response = call.await.map_err(|error| self.error(error))?;
        ClientError::check(code(&response)).map_err(|error| self.error(error))?;
        Ok(response.responses.into_iter().flat_map(|it| it.partitions).next().unwrap_or_default())
    }
}

impl Log for OpenLog<'_> {
    fn bounds(&self) -> Bounds {
        self.bounds
    }

    async fn batch_from(&self, offset: Offset) -> Result<Option<BatchHeader>, ApiError> {
        let records = self.fetch(offset, None).await?.records.filter(|it| !it.is_empty());
        records.map(|it| BatchHeader::parse_any(&it)).transpose().map_err(|error| self.error(error))
    }

    async fn aborted_across(&self, offset: Offset) -> Result<Vec<AbortedTransaction>, ApiError> {
        let all = self.fetch(offset, None).await?.aborted_transactions.unwrap_or_default();
        let earlier = all.into_iter().filter(|it| it.first_offset < offset.0);
        let aborted = earlier.map(|it| AbortedTransaction {
            partition: self.at.partition,
            producer_id: it.producer_id.0,
            first_offset: it.first_offset,
        });
        Ok(aborted.collect())
    }

    async fn epoch_end(
        &self,
        epoch: LeaderEpoch,
    ) -> Result<Option<(LeaderEpoch, Offset)>, ApiError> {
        if epoch.0 < 0 {
            return Ok(None);
        }
        let partition = OffsetForLeaderPartition::default()
            .with_partition(self.at.partition)
            .with_leader_epoch(epoch.0);
        let topic = OffsetForLeaderTopic::default().with_topic(text(&self.at.topic).into());
        let request = OffsetForLeaderEpochRequest::default()
            .with_replica_id((-1).into())
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        let code = |response: &OffsetForLeaderEpochResponse| {
            response
                .topics
                .iter()
                .flat_map(|it| &it.partitions)
                .next()
                .map_or(0, |it| it.error_code)
        };
        let route = Route::Leader(self.at.clone());
        let call = self.side.admin.request_with(route, i16::MAX, move |_| request.clone(), code);
        let response = call.await.map_err(|error| self.error(error))?;
        ClientError::check(code(&response)).map_err(|error| self.error(error))?;
        let found = response.topics.iter().flat_map(|it| &it.partitions).next();
        let known = found.filter(|it| it.leader_epoch >= 0 && it.end_offset >= 0);
        Ok(known.map(|it| (LeaderEpoch(it.leader_epoch), Offset(it.end_offset))))
    }
}
