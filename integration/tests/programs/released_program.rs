//! A program as users of the first release wrote it. It goes on compiling and working as it stands:
//! what it builds field by field and matches without a rest may not grow. New features are tested
//! elsewhere.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Context, Handler};
use ottla::client::{
    Admin, ClientConfig, ClientError, Consumer, ConsumerConfig, ConsumerError, ConsumerRecord,
    FetchError, MembershipConfig, NewRecord, ProduceError, Producer, ProducerConfig,
    RecordMetadata, ResetPolicy, Route, SeekTo, Tcp, TopicPartition,
};
use ottla::{
    Acks, Appended, Batch, CommittedOffset, Compression, Delivery, Engine, ErrorCode, Header,
    NewTopic, Offset, Read, ReadOptions, Record, Settings, StartAt, StartError, SubscriptionEnd,
    TimedOffset,
};

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// Hands on what it is given.
struct Sink(tokio::sync::mpsc::UnboundedSender<Record>);

impl Actor for Sink {
    type Context = Context<Self>;
}

impl Handler<Delivery> for Sink {
    type Result = ();

    fn handle(&mut self, delivery: Delivery, _: &mut Context<Self>) {
        let Delivery { topic, partition, records, next_offset, high_watermark } = delivery;
        assert_eq!((&*topic, partition), ("orders", 0));
        assert!(next_offset <= high_watermark);
        for record in records {
            self.0.send(record).expect("the test reads on");
        }
    }
}

#[test]
fn the_engine_inside_a_program() {
    actix::System::new().block_on(async { inside().await.expect("the program works") });
}

async fn inside() -> Outcome {
    let settings = [("num.partitions", "1"), ("log.retention.hours", "24")];
    assert_eq!(Settings::with(settings)?.get("num.partitions"), Some("1"));
    let engine = Engine::ephemeral().config("num.partitions", 1).without_listener().start().await?;
    let new = NewTopic::new("orders").partitions(1).config("retention.ms", "86400000");
    engine.admin().create_topic(new).await?;
    let again =
        engine.admin().create_topic(NewTopic::new("orders")).await.expect_err("it is there");
    assert_eq!(again.code(), ErrorCode::TopicAlreadyExists);

    let orders = engine.topic("orders");
    let mut batch = Batch::keyed("table 4", "one espresso").compressed(Compression::Zstd);
    batch.push_at(1_000, None, Some(b"tea"), &[("trace", Some(b"7"))]);
    let Appended { partition, first_offset, last_offset, log_append_time } =
        orders.append(batch).await?;
    assert_eq!((partition, first_offset, last_offset), (0, Offset(0), Offset(1)));
    assert_eq!(log_append_time, None);

    let options = ReadOptions { max_bytes: 1 << 20, wait: Duration::from_secs(5), min_bytes: 1 };
    let Read { records, next_offset, high_watermark, log_start } =
        orders.partition(0).read_with(Offset(0), options).await?;
    assert_eq!((next_offset, high_watermark, log_start), (Offset(2), Offset(2), Offset(0)));
    let Record { offset, timestamp, key, value, headers } = &records[1];
    assert_eq!((*offset, *timestamp, key.as_deref()), (Offset(1), 1_000, None));
    assert_eq!(value.as_deref(), Some(&b"tea"[..]));
    let Header { key, value } = &headers[0];
    assert_eq!((&**key, value.as_deref()), (&b"trace"[..], Some(&b"7"[..])));
    let at: Option<TimedOffset> = orders.partition(0).at_or_after(500).await?;
    assert!(at.is_some_and(|TimedOffset { offset, timestamp }| offset.0 <= 1 && timestamp >= 500));

    let (sender, mut received) = tokio::sync::mpsc::unbounded_channel();
    let start = StartAt::Offsets(BTreeMap::from([(0, Offset(1))]));
    let subscription = orders.subscribe(Sink(sender).start().recipient(), start).await?;
    assert_eq!(received.recv().await.map(|record| record.offset), Some(Offset(1)));
    drop(subscription);

    let bar = engine.group("bar");
    bar.commit("orders", &BTreeMap::from([(0, Offset(1))])).await?;
    let committed = bar.committed("orders").await?;
    let CommittedOffset { offset, metadata } = &committed[&0];
    assert_eq!((*offset, &**metadata), (Offset(1), ""));
    engine.stop().await;
    Ok(())
}

#[test]
fn the_client_over_tcp() {
    actix::System::new().block_on(async { over_tcp().await.expect("the program works") });
}

fn client(bootstrap: String) -> ClientConfig {
    ClientConfig {
        bootstrap: vec![bootstrap],
        client_id: "released".to_owned(),
        request_timeout: Duration::from_secs(30),
        connect_timeout: Duration::from_secs(10),
        reconnect_backoff: Duration::from_millis(50),
        reconnect_backoff_max: Duration::from_secs(1),
        retry_backoff: Duration::from_millis(100),
        metadata_max_age: Duration::from_secs(300),
        auto_create_topics: true,
        api_timeout: Duration::from_secs(60),
        transport: Arc::new(Tcp),
    }
}

async fn over_tcp() -> Outcome {
    let engine = Engine::ephemeral().start().await?;
    let bootstrap = engine.listeners()[0].bound.to_string();
    let mut config = ProducerConfig::new(&bootstrap);
    config.client = client(bootstrap.clone());
    config.acks = ottla::client::Acks::All;
    let producer = Producer::start(config)?;
    let record = NewRecord {
        topic: "orders".to_owned(),
        partition: Some(0),
        timestamp: Some(7),
        key: None,
        value: Some("one espresso".into()),
        headers: Vec::new(),
    };
    let RecordMetadata { partition, offset, timestamp } = producer.send(record).await?.await?;
    assert_eq!((offset, timestamp), (Offset(0), 7));
    producer.close(Duration::from_secs(5)).await;

    let mut config = ConsumerConfig::new(&bootstrap);
    config.fetching.reset = ResetPolicy::Earliest;
    config.group = Some(MembershipConfig::new("bar"));
    config.auto_commit = None;
    let consumer = Consumer::start(config)?;
    consumer.assign(&[partition]);
    let ConsumerRecord { topic, offset, value, .. } = consumer.next().await?;
    assert_eq!(
        (&*topic, offset, value.as_deref()),
        ("orders", Offset(0), Some(&b"one espresso"[..]))
    );
    consumer.close().await;
    let admin = Admin::start(client(bootstrap))?;
    admin.close().await;
    engine.stop().await;
    Ok(())
}

/// Matches as a program may that wants to know of every case: none is left to a rest.
#[test]
fn every_case_is_known() {
    let start = |error: StartError| match error {
        StartError::Setting(_) | StartError::TemporaryDirectory(_) | StartError::Cores(_) => 1,
        StartError::OneCore { asked: _ } | StartError::LogDir(_) | StartError::Controller(_) => 2,
        StartError::Interrupted => 3,
        StartError::UnknownHost { .. } | StartError::Listen { .. } => 4,
    };
    assert_eq!(start(StartError::Interrupted), 3);
    let client = |error: ClientError| match error {
        ClientError::Connect { .. } | ClientError::NoAddress | ClientError::NotKnown => 1,
        ClientError::Disconnected | ClientError::TimedOut | ClientError::Unsupported { .. } => 2,
        ClientError::Wire(_) | ClientError::Refused(_) | ClientError::Closed => 3,
    };
    let consumer = |error: ConsumerError| match error {
        ConsumerError::Fetch(
            FetchError::NoOffset(_)
            | FetchError::OffsetOutOfRange { .. }
            | FetchError::Truncated { .. }
            | FetchError::Broken { .. }
            | FetchError::Refused { .. },
        ) => 1,
        ConsumerError::Topic { .. } | ConsumerError::NotAssigned(_) => 2,
        ConsumerError::Group(_) | ConsumerError::NoGroup => 3,
        ConsumerError::Client(error) => client(error),
    };
    assert_eq!(consumer(ConsumerError::Client(ClientError::TimedOut)), 2);
    let produce = |error: ProduceError| match error {
        ProduceError::TooLarge { .. } | ProduceError::UnknownPartition => 1,
        ProduceError::BufferFull | ProduceError::TimedOut(_) => 2,
        ProduceError::Refused(_) | ProduceError::Closed => 3,
    };
    assert_eq!(produce(ProduceError::Closed), 3);
    let end = |end: SubscriptionEnd| match end {
        SubscriptionEnd::SubscriberGone => 1,
        SubscriptionEnd::Failed(_) => 2,
    };
    assert_eq!(end(SubscriptionEnd::SubscriberGone), 1);
    let route = |route: Route| match route {
        Route::Any | Route::Controller | Route::Broker(_) => 1,
        Route::Leader(TopicPartition { .. }) | Route::Coordinator(_) => 2,
    };
    assert_eq!(route(Route::Any), 1);
    let seek = |to: SeekTo| match to {
        SeekTo::Beginning | SeekTo::End | SeekTo::Timestamp(_) => 1,
    };
    assert_eq!(seek(SeekTo::End), 1);
    let acks = |acks: Acks| match acks {
        Acks::None | Acks::Leader | Acks::All => 1,
    };
    assert_eq!(acks(Acks::All), 1);
}
