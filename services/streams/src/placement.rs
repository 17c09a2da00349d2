//! Detects joined topics whose producers use different partitioners, such as Java's murmur2 and
//! librdkafka's CRC32. Their partition counts agree, yet most joins would find nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ottla_client::admin::OffsetSpec;
use ottla_client::machine::partition_for_key;
use ottla_client::task::TableReader;
use ottla_client::{Client, Error};
use ottla_streams_core::plan::Plan;
use tokio::time::Instant;

use crate::StreamsError;
use crate::setup::Setup;

/// The number of offsets sampled at the end of each partition.
const SAMPLE: i64 = 100;

/// This many keys do not all follow murmur2 by chance.
const CONCLUSIVE: usize = 32;

/// The partition of each sampled key.
type Sample = BTreeMap<Bytes, i32>;

/// Compares the newest keys of joined topics, unless the application has read them all before.
pub(crate) async fn check(client: &Client, plan: &Plan, setup: &Setup) -> Result<(), StreamsError> {
    for (index, &count) in setup.tasks.iter().enumerate() {
        let (part, inputs) = (&plan.subtopologies[index], Vec::from_iter(plan.inputs(index)));
        if !part.has_join || inputs.len() < 2 || count < 2 {
            continue;
        }
        let read =
            client.admin().await?.group_offsets(&plan.application).await.map_err(Error::from)?;
        if inputs.iter().all(|source| read.keys().any(|it| *it.topic == *source.topic)) {
            continue;
        }
        let mut samples = Vec::new();
        for source in inputs {
            let keys = sample(client, setup, &source.topic).await?;
            let conforms = keys.iter().all(|(key, at)| partition_for_key(key, count) == *at);
            let is_murmur2 = source.repartition.is_some() || conforms && keys.len() >= CONCLUSIVE;
            samples.push((&source.topic, keys, is_murmur2));
        }
        let pairs = samples.iter().flat_map(|a| samples.iter().map(move |b| (a, b)));
        for ((a, keys, _), (b, others, is_murmur2)) in pairs {
            for (key, at) in keys {
                let expected = is_murmur2.then(|| partition_for_key(key, count));
                if let Some(other) = others.get(key).copied().or(expected).filter(|it| it != at) {
                    return Err(StreamsError::Conflict(format!(
                        "{a} and {b} are not co-partitioned: a key in partition {at} of the first \
                         belongs to partition {other} of the second; give their producers the same \
                         partitioner (in librdkafka, murmur2_random), or call repartition on both"
                    )));
                }
            }
        }
    }
    Ok(())
}

async fn sample(client: &Client, setup: &Setup, topic: &str) -> Result<Sample, Error> {
    let (partitions, mut reader) = (setup.partitions(topic), TableReader::start(client).await?);
    let starts = client.offsets(&partitions, OffsetSpec::Earliest).await?;
    let mut ends = reader.consumer().end_offsets(&partitions).await?;
    ends.retain(|partition, end| starts.get(partition) < Some(end));
    for (partition, end) in &ends {
        reader.add(partition.clone(), starts.get(partition).copied().max(Some(end.plus(-SAMPLE))));
    }
    let (mut keys, deadline) = (Sample::new(), Instant::now() + Duration::from_secs(5));
    while !ends.is_empty() && Instant::now() < deadline {
        for record in reader.poll(Duration::from_millis(100)).await? {
            if ends.get(&record.topic_partition()) > Some(&record.offset) {
                keys.extend(record.key.map(|key| (Bytes::copy_from_slice(&key), record.partition)));
            }
        }
        ends.retain(|partition, end| reader.position(partition) < Some(*end));
    }
    Ok(keys)
}
