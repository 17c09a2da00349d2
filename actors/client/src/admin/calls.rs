//! Retry loops for admin calls.

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::Request;
use ottla_wire::base::{BrokerId, TopicName, TopicPartition};
use ottla_wire::codec::{WireError, decode_response};
use tokio::time::Instant;

use crate::cluster::{Cluster, Route};
use crate::connection::AnyRequest;
use crate::error::ClientError;

/// The number of attempts for a request that fails because its topic is unknown. The topic may have
/// just been created, so a retry can succeed.
const UNKNOWN_TOPIC_ATTEMPTS: u32 = 3;

/// A response whose type only the caller knows.
pub(super) type AnyResponse = Box<dyn Any + Send>;

/// Decodes a response in a version, and returns it with its top-level error code.
type Decode = Box<dyn Fn(Bytes, i16) -> Result<(AnyResponse, i16), WireError> + Send>;

/// A call without the types of its messages, so that the retries are compiled only once.
pub(super) struct AnyCall {
    key: i16,
    first_version: i16,
    last_version: i16,
    build: Box<dyn Fn(i16) -> Box<dyn AnyRequest> + Send>,
    decode: Decode,
}

/// The highest version in which an admin client sends a request.
fn last_version(key: i16) -> i16 {
    match ApiKey::try_from(key) {
        // The next versions have topic ids, and would drop the names that callers set.
        Ok(ApiKey::OffsetCommit | ApiKey::OffsetFetch) => 9,
        Ok(ApiKey::TxnOffsetCommit) => 5,
        // In version 5, Ottla 0.4.0 ignores the tagged fields that ask for reports and scrubs.
        Ok(ApiKey::DescribeLogDirs) => 4,
        _ => i16::MAX,
    }
}

impl AnyCall {
    pub(super) fn new<R>(
        versions: RangeInclusive<i16>,
        build: impl Fn(i16) -> R + Send + 'static,
        code: impl Fn(&R::Response) -> i16 + Send + 'static,
    ) -> Self
    where
        R: Request + 'static,
        R::Response: Send,
    {
        Self {
            key: R::KEY,
            first_version: R::VERSIONS.min.max(*versions.start()),
            last_version: R::VERSIONS.max.min(*versions.end()).min(last_version(R::KEY)),
            build: Box::new(move |version| Box::new(build(version))),
            decode: Box::new(move |mut body, version| {
                let response = decode_response::<R>(&mut body, version)?;
                let code = code(&response);
                Ok((Box::new(response) as AnyResponse, code))
            }),
        }
    }

    async fn attempt(
        &self,
        cluster: &Cluster,
        route: &Route,
    ) -> Result<(AnyResponse, i16), ClientError> {
        let connection = cluster.connection(route).await?;
        let version = connection.version_of(self.key, self.first_version, self.last_version)?;
        let request = (self.build)(version);
        let timeout = cluster.config().request_timeout;
        let body = connection.call_undecoded(version, &*request, timeout).await?;
        Ok((self.decode)(body, version)?)
    }
}

/// Retries a request until it succeeds or fails with a non-retriable error. `last` holds the error
/// to report on timeout: the connect error, if the last attempt failed with one.
pub(super) async fn call_with_retries(
    cluster: &Cluster,
    route: &Route,
    call: &AnyCall,
    last: &RefCell<ClientError>,
) -> Result<AnyResponse, ClientError> {
    loop {
        let response = call.attempt(cluster, route).await;
        let retriable = match &response {
            Ok((_, code)) => {
                ResponseError::try_from_code(*code).is_some_and(|error| error.is_retriable())
            }
            // The bootstrap address may be wrong, so report the error instead of retrying.
            Err(ClientError::Connect { .. }) if *route == Route::Any => false,
            Err(error) => cluster.should_retry(error),
        };
        if !retriable {
            return response.map(|(response, _)| response);
        }
        let is_unreachable =
            matches!(response, Err(ClientError::Connect { .. } | ClientError::TimedOut));
        last.replace(match response {
            Err(error @ ClientError::Connect { .. }) => error,
            _ => ClientError::TimedOut,
        });
        cluster.invalidate(route);
        if is_unreachable && matches!(route, Route::Broker(_)) {
            // The broker may be back at another address. The next attempt repeats a failed refresh.
            drop(cluster.refresh(Some(&[]), false).await);
        }
        tokio::time::sleep(cluster.config().retry_backoff).await;
    }
}

/// The per-partition results of a call that was sent to several leaders.
pub(super) type Fanned<T> = BTreeMap<TopicPartition, Result<T, ClientError>>;

/// A request about partitions that must be sent to their leaders.
pub(super) struct LeaderCall<B, F> {
    /// The lowest and highest version that can express the request.
    pub(super) versions: (i16, i16),
    /// Builds the request for the given partitions.
    pub(super) build: B,
    /// Extracts each partition's result from a response.
    pub(super) read: F,
}

/// Sends a call to the leaders of `partitions` concurrently, and retries retriable errors until
/// `default.api.timeout.ms` expires.
pub(super) async fn by_leader<R, T, B, F>(
    cluster: &Cluster,
    partitions: Vec<TopicPartition>,
    call: LeaderCall<B, F>,
) -> Fanned<T>
where
    R: Request,
    B: Fn(&[TopicPartition]) -> R,
    F: Fn(R::Response) -> Vec<(TopicPartition, Result<T, ResponseError>)>,
{
    let deadline = Instant::now() + cluster.config().api_timeout;
    let mut done = Fanned::new();
    let mut left: BTreeMap<TopicPartition, ClientError> =
        partitions.into_iter().map(|partition| (partition, ClientError::TimedOut)).collect();
    let mut round = 0;
    while !left.is_empty() {
        round += 1;
        let tries = attempt(cluster, left.keys().cloned().collect(), &call);
        let Ok(results) = tokio::time::timeout_at(deadline, tries).await else { break };
        for (partition, result) in results {
            let retry = match &result {
                Err(ClientError::Refused(ResponseError::UnknownTopicOrPartition)) => {
                    round < UNKNOWN_TOPIC_ATTEMPTS
                }
                Err(error) => error.is_retriable(),
                Ok(_) => false,
            };
            match result {
                Err(error) if retry => {
                    cluster.invalidate(&Route::Leader(partition.clone()));
                    left.insert(partition, error);
                }
                result => {
                    left.remove(&partition);
                    done.insert(partition, result);
                }
            }
        }
        if left.is_empty() {
            break;
        }
        let wake = Instant::now() + cluster.config().retry_backoff;
        if wake >= deadline {
            break;
        }
        tokio::time::sleep_until(wake).await;
    }
    done.extend(left.into_iter().map(|(partition, error)| (partition, Err(error))));
    done
}

/// Sends one request to each leader of `partitions`, without retries. Returns a result for every
/// partition.
async fn attempt<R, T, B, F>(
    cluster: &Cluster,
    partitions: Vec<TopicPartition>,
    call: &LeaderCall<B, F>,
) -> Fanned<T>
where
    R: Request,
    B: Fn(&[TopicPartition]) -> R,
    F: Fn(R::Response) -> Vec<(TopicPartition, Result<T, ResponseError>)>,
{
    let mut results = Fanned::new();
    let leaders = match leaders(cluster, &partitions, &mut results).await {
        Ok(leaders) => leaders,
        Err(error) => {
            let all = partitions.into_iter().map(|partition| (partition, Err(error.clone())));
            return all.collect();
        }
    };
    let requests = leaders.into_iter().map(|(broker, partitions)| async move {
        let response = call_leader(cluster, broker, &partitions, call).await;
        (partitions, response)
    });
    for (partitions, response) in join_all(requests).await {
        match response {
            Ok(response) => {
                let mut found: BTreeMap<_, _> = (call.read)(response).into_iter().collect();
                for partition in partitions {
                    let missing = Err(ResponseError::UnknownServerError);
                    let result = found.remove(&partition).unwrap_or(missing);
                    results.insert(partition, result.map_err(ClientError::Refused));
                }
            }
            Err(error) => {
                let all = partitions.into_iter().map(|partition| (partition, Err(error.clone())));
                results.extend(all);
            }
        }
    }
    results
}

async fn call_leader<R, T, B, F>(
    cluster: &Cluster,
    broker: BrokerId,
    partitions: &[TopicPartition],
    call: &LeaderCall<B, F>,
) -> Result<R::Response, ClientError>
where
    R: Request,
    B: Fn(&[TopicPartition]) -> R,
    F: Fn(R::Response) -> Vec<(TopicPartition, Result<T, ResponseError>)>,
{
    let connection = cluster.connection(&Route::Broker(broker)).await?;
    let (first, last) = call.versions;
    let version = connection.version_within::<R>(first, last)?;
    let request = (call.build)(partitions);
    connection.call(version, &request, cluster.config().request_timeout).await
}

/// Groups the partitions by leader. Partitions without a leader get an error in `results`.
async fn leaders<T>(
    cluster: &Cluster,
    partitions: &[TopicPartition],
    results: &mut Fanned<T>,
) -> Result<BTreeMap<BrokerId, Vec<TopicPartition>>, ClientError> {
    let mut unknown: Vec<TopicName> = Vec::new();
    for partition in partitions {
        let known = cluster.metadata().leader(partition).is_some();
        // The partitions are sorted, so those of one topic are adjacent.
        if !known && unknown.last() != Some(&partition.topic) {
            unknown.push(TopicName::clone(&partition.topic));
        }
    }
    let mut failed = BTreeMap::new();
    if !unknown.is_empty() {
        failed = cluster.refresh(Some(&unknown), false).await?.into_iter().collect();
    }
    let mut leaders: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
    for partition in partitions {
        if let Some(leader) = cluster.metadata().leader(partition) {
            leaders.entry(leader).or_default().push(partition.clone());
            continue;
        }
        let reported =
            failed.get(&partition.topic).and_then(|code| ResponseError::try_from_code(*code));
        let known = cluster.metadata().partition(partition).is_some();
        let error = reported.unwrap_or(if known {
            ResponseError::LeaderNotAvailable
        } else {
            ResponseError::UnknownTopicOrPartition
        });
        results.insert(partition.clone(), Err(ClientError::Refused(error)));
    }
    Ok(leaders)
}

/// Groups the partitions by topic, as requests require.
pub(super) fn group_by_topic(
    partitions: &[TopicPartition],
) -> BTreeMap<&str, Vec<&TopicPartition>> {
    let mut topics: BTreeMap<&str, Vec<&TopicPartition>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(&partition.topic).or_default().push(partition);
    }
    topics
}
