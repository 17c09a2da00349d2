//! Measures the cost of a metrics scrape on a broker with many partitions, each with one record
//! that a group has not consumed: the page size, and the time from the request to the last byte.
//!
//! ```text
//! cargo run --release -p ottla-broker -F measurements --example scrape -- TOPICS PARTITIONS
//! ```

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{CreateTopicsRequest, GroupId, OffsetCommitRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use ottla_broker::broker::Broker;
use ottla_client::{Admin, ClientConfig, NewRecord, Producer, ProducerConfig, Route, messages};
use ottla_config::Settings;
use ottla_log::storage::ScratchDisk;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// The number of scrapes; the median is reported.
const PAGES: usize = 21;

fn main() -> Outcome {
    let mut numbers = std::env::args().skip(1).map(|word| word.parse::<i32>());
    let topics = numbers.next().transpose()?.unwrap_or(100);
    let partitions = numbers.next().transpose()?.unwrap_or(100);
    actix_rt::System::new().block_on(measure(topics, partitions))
}

fn name(topic: i32) -> StrBytes {
    StrBytes::from_string(format!("a-topic-of-usual-length-{topic:04}"))
}

async fn measure(topics: i32, partitions: i32) -> Outcome {
    let dir = tempfile::tempdir()?;
    let data = dir.path().display().to_string();
    let settings = Settings::with([
        ("log.dirs", data.as_str()),
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("ottla.metrics.listener", "127.0.0.1:0"),
    ])?;
    let broker = Broker::start(Arc::new(settings), Arc::new(ScratchDisk)).await?;
    let address = broker.listeners().first().ok_or("no listener")?.bound.to_string();
    let admin = Admin::start(ClientConfig::new(&address))?;
    let producer = Producer::start(ProducerConfig::new(&address))?;
    for topic in 0..topics {
        let wanted = CreatableTopic::default()
            .with_name(TopicName(name(topic)))
            .with_num_partitions(partitions)
            .with_replication_factor(1);
        let request = CreateTopicsRequest::default().with_topics(vec![wanted]);
        broker.node().controller.create_topics(request).await?;
        let mut deliveries = Vec::new();
        for partition in 0..partitions {
            let record = NewRecord::new(name(topic).as_str(), "a");
            let record = NewRecord { partition: Some(partition), ..record };
            deliveries.push(producer.send(record).await?);
        }
        for delivery in deliveries {
            delivery.await?;
        }
        commit(&admin, topic, partitions).await?;
    }
    let metrics = broker.metrics_address().ok_or("no metrics")?;
    let mut pages = Vec::new();
    for _ in 0..PAGES {
        let begun = Instant::now();
        let bytes = scrape(metrics).await?;
        pages.push((begun.elapsed(), bytes));
    }
    let first = pages.first().map_or(Duration::ZERO, |(took, _)| *took);
    pages.sort_unstable();
    let (median, bytes) = pages.get(PAGES / 2).copied().unwrap_or_default();
    println!("{topics} topics with {partitions} partitions: {bytes} bytes in {median:.1?}");
    println!("the first page took {first:.1?}");
    broker.discard().await;
    Ok(())
}

/// Commits offset 0 for one group per topic, so that each group has consumed nothing.
async fn commit(admin: &Admin, topic: i32, partitions: i32) -> Outcome {
    let offsets = (0..partitions).map(|index| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(index)
            .with_committed_offset(0)
            .with_committed_metadata(Some(StrBytes::default()))
    });
    let offsets = OffsetCommitRequestTopic::default()
        .with_name(TopicName(name(topic)))
        .with_partitions(offsets.collect());
    let group = name(topic);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(group.clone()))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![offsets]);
    let route = Route::Coordinator(group.to_string());
    let answer: messages::OffsetCommitResponse = admin.ask(route, request).await?;
    let mut each = answer.topics.iter().flat_map(|topic| &topic.partitions);
    match each.find(|partition| partition.error_code != 0) {
        Some(refused) => Err(format!("offset commit rejected: {refused:?}").into()),
        None => Ok(()),
    }
}

/// Scrapes the metrics page and returns its length in bytes.
async fn scrape(address: SocketAddr) -> Outcome<usize> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n").await?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await?;
    let end = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n").ok_or("no HTTP header")?;
    Ok(answer.len() - end - 4)
}
