//! Source offsets in their compacted topic, in Connect's format: the key is the connector's name
//! and a source partition, and the value is the offset, all as JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_client::task::TableReader;
use ottla_client::{
    Client, ClientError, NewRecord, ProducerConfig, TopicPartition, TransactionCause,
    TransactionConfig, TransactionalProducer,
};
use serde_json::{Value as Json, json};
use tokio::time::Instant;

use crate::task::Storage;
use crate::{Error, Result};

pub(crate) const TIMEOUT: &str = "producer.override.transaction.timeout.ms";

/// Offsets by the JSON text of their partitions.
pub(crate) type SourceOffsets = BTreeMap<String, Json>;

pub(super) fn transactional_id(storage: &Storage, connector: &str) -> String {
    format!("{}-{connector}-0", storage.group)
}

/// Takes over a connector's transactional id. Without a timeout it asks for Kafka's default
/// maximum, and for less where that is lowered.
pub(crate) async fn fence(
    producer: ProducerConfig,
    storage: &Storage,
    connector: &str,
    timeout_ms: Option<u64>,
) -> Result<TransactionalProducer> {
    let mut config = TransactionConfig::new(transactional_id(storage, connector));
    config.timeout = Duration::from_millis(timeout_ms.unwrap_or(900_000));
    let too_long =
        TransactionCause::from(ClientError::Refused(ResponseError::InvalidTransactionTimeout));
    loop {
        let may_lower = timeout_ms.is_none() && config.timeout.as_secs() > 1;
        match TransactionalProducer::start(producer.clone(), config.clone()).await {
            Err(error) if may_lower && error.cause() == Some(&too_long) => config.timeout /= 2,
            Err(it) => {
                return Err(Error::of_client(it).within(format!("transactional id {}", config.id)));
            }
            Ok(producer) => return Ok(producer),
        }
    }
}

/// The record that stores an offset, or deletes it if that is null.
pub(crate) fn record(
    storage: &Storage,
    connector: &str,
    partition: &str,
    offset: &Json,
) -> NewRecord {
    NewRecord {
        topic: storage.offsets.clone(),
        key: Some(format!("[{},{partition}]", json!(connector)).into()),
        value: (!offset.is_null()).then(|| offset.to_string().into()),
        ..NewRecord::default()
    }
}

/// Reads a connector's committed offsets.
pub(crate) async fn read(
    client: &Client,
    storage: &Storage,
    connector: &str,
) -> Result<SourceOffsets> {
    let topic = storage.offsets.as_str();
    let count = client.partition_count(topic).await?;
    let partitions = Vec::from_iter((0..count).map(|index| TopicPartition::new(topic, index)));
    let mut reader = TableReader::start(client).await?;
    let ends = reader.high_watermarks(&partitions).await?;
    partitions.into_iter().for_each(|partition| reader.add(partition, None));
    let (mut latest, limit) = (BTreeMap::new(), client.config().api_timeout);
    while ends.iter().any(|(partition, end)| reader.position(partition) < Some(*end)) {
        let started = Instant::now();
        for record in reader.poll(limit).await.map_err(Error::retriable)? {
            let key = serde_json::from_slice::<(String, Json)>(&record.key.unwrap_or_default());
            if let Some((_, partition)) = key.ok().filter(|(name, _)| name == connector) {
                latest.insert(partition.to_string(), record.value.as_deref().map(<[u8]>::to_vec));
            }
        }
        if started.elapsed() >= limit {
            let reason = "it has an open transaction, or no leader";
            return Err(Error::retriable(format!("cannot read {topic} to its end: {reason}")));
        }
    }
    let parse = |(partition, value): (String, Vec<u8>)| match serde_json::from_slice(&value) {
        Ok(offset) => Ok((partition, offset)),
        Err(error) => Err(Error::fatal(format!("the offset of {partition} in {topic}: {error}"))),
    };
    latest
        .into_iter()
        .filter_map(|(partition, value)| Some((partition, value?)))
        .map(parse)
        .collect()
}
