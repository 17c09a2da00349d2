//! Transactions and conditional appends of Ottla's own client, in both transaction versions. The
//! transactions also run against Apache Kafka if `OTTLA_TEST_BROKER` selects it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ApiKey;
use ottla_client::admin::{Admin, NewTopic};
use ottla_client::{
    AppendAtError, ByteStream, ClientConfig, ClientError, Consumer, ConsumerConfig, IsolationLevel,
    MembershipConfig, NewRecord, Offset, Producer, ProducerConfig, ResetPolicy, Tcp,
    TopicPartition, TransactionCause, TransactionConfig, TransactionError, TransactionalProducer,
    Transport,
};
use ottla_integration::Broker;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const TIMEOUT: Duration = Duration::from_secs(120);

/// A broker with the topics `in` and `out`, and the transaction version to use.
struct Setup {
    bootstrap: String,
    version: i16,
}

fn with_broker(versions: &[i16], test: impl AsyncFn(&Setup)) {
    for version in versions {
        let broker = Broker::start(&[
            ("group.initial.rebalance.delay.ms", "0"),
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.num.partitions", "1"),
        ]);
        let setup = Setup { bootstrap: broker.bootstrap(), version: *version };
        actix::System::new().block_on(async {
            let admin = Admin::start(ClientConfig::new(&setup.bootstrap)).expect("an address");
            let topics = [NewTopic::new("in", 1), NewTopic::new("out", 1)];
            admin.create_topics(&topics, false).await.expect("created");
            tokio::time::timeout(TIMEOUT, test(&setup)).await.expect("the test ends in time");
        });
    }
}

impl Setup {
    async fn producer(&self) -> TransactionalProducer {
        self.producer_over(Arc::new(Tcp)).await
    }

    async fn producer_over(&self, transport: Arc<dyn Transport>) -> TransactionalProducer {
        let (mut config, mut transactions) =
            (ProducerConfig::new(&self.bootstrap), TransactionConfig::new("id"));
        config.client.transport = transport;
        config.batching.retry_backoff_ms = 1;
        transactions.max_version = self.version;
        TransactionalProducer::start(config, transactions).await.expect("started")
    }

    fn consumer(&self, group: Option<&str>) -> Consumer {
        let mut config = ConsumerConfig::new(&self.bootstrap);
        config.fetching.reset = ResetPolicy::Earliest;
        config.fetching.isolation = IsolationLevel::ReadCommitted;
        config.group = group.map(MembershipConfig::new);
        config.max_poll_records = 2;
        Consumer::start(config).expect("an address")
    }

    /// All committed values of `out` up to one that is written now. Also checks that the position
    /// then reaches the end, which is a marker.
    async fn output(&self, producer: &mut TransactionalProducer) -> Vec<String> {
        write(producer, "end").await;
        producer.commit().await.expect("committed");
        let (consumer, partition) = (self.consumer(None), TopicPartition::new("out", 0));
        consumer.assign(std::slice::from_ref(&partition));
        let mut values = Vec::new();
        let last = loop {
            let record = consumer.next().await.expect("a record");
            match String::from_utf8(record.value.unwrap_or_default().into()).expect("text") {
                value if value == "end" => break record.offset,
                value => values.push(value),
            }
        };
        while consumer.position(&partition).await.expect("assigned") < last.plus(2) {
            assert!(consumer.poll(Duration::from_millis(10)).await.expect("polled").is_empty());
        }
        assert_eq!(consumer.lag(&partition), Some(0));
        values
    }
}

/// Begins a transaction with one record in the log.
async fn write(producer: &mut TransactionalProducer, value: &str) {
    producer.begin().await.expect("begun");
    let sent = producer.send(NewRecord::new("out", value.to_owned())).await.expect("accepted");
    sent.await.expect("written");
}

#[test]
fn only_committed_transactions_are_read() {
    with_broker(&[1, 2], async |setup| {
        let mut producer = setup.producer().await;
        let early = producer.send(NewRecord::new("out", "outside")).await;
        assert!(matches!(early, Err(TransactionError::InvalidState(_))));
        write(&mut producer, "committed").await;
        producer.commit().await.unwrap();
        write(&mut producer, "aborted").await;
        drop(producer.send(NewRecord::new("out", "unsent")).await.unwrap());
        producer.abort().await.unwrap();

        write(&mut producer, "beside a failure").await;
        drop(producer.send(NewRecord::new("out", vec![0; 2 << 20])).await.unwrap());
        let error = producer.commit().await.unwrap_err();
        assert!(
            matches!(error, TransactionError::Abortable(TransactionCause::Record(_))),
            "{error}"
        );

        write(&mut producer, "fenced").await;
        let mut successor = setup.producer().await;
        let error = producer.commit().await.unwrap_err();
        assert_eq!(error, TransactionError::Fatal(TransactionCause::Fenced));
        assert!(producer.begin().await.unwrap_err().is_fenced());
        assert_eq!(setup.output(&mut successor).await, ["committed"]);
    });
}

#[test]
fn a_dropped_producer_aborts_its_transaction() {
    with_broker(&[1, 2], async |setup| {
        let mut producer = setup.producer().await;
        write(&mut producer, "dropped").await;
        drop(producer);
        // Another id, whose start does not abort it; the timeout would take a minute.
        let config = ProducerConfig::new(&setup.bootstrap);
        let other = TransactionalProducer::start(config, TransactionConfig::new("other"));
        let mut other = other.await.unwrap();
        let output = tokio::time::timeout(Duration::from_secs(45), setup.output(&mut other));
        assert_eq!(output.await.unwrap(), [""; 0]);
    });
}

#[test]
fn a_pipeline_writes_each_result_once_despite_aborts_and_lost_responses() {
    with_broker(&[1, 2], async |setup| {
        let numbers: Vec<_> = (0..20).map(|number| number.to_string()).collect();
        let source = Producer::start(ProducerConfig::new(&setup.bootstrap)).unwrap();
        for number in &numbers {
            drop(source.send(NewRecord::new("in", number.clone())).await.unwrap());
        }
        source.close(TIMEOUT).await;

        let (consumer, input) = (setup.consumer(Some("g")), TopicPartition::new("in", 0));
        consumer.subscribe(&["in"]).unwrap();
        let mut producer = setup.producer_over(Arc::new(LosesResponses::default())).await;
        for round in 0.. {
            let mut polled = consumer.poll_for_transaction(TIMEOUT).await.unwrap();
            let end = polled.offsets.offsets[&input].offset;
            producer.begin().await.unwrap();
            for record in polled.records {
                drop(producer.send(NewRecord::new("out", record.value.unwrap())).await.unwrap());
            }
            if round == 3 {
                // As if the group had rebalanced since the poll.
                polled.offsets.member.as_mut().unwrap().generation += 1;
                let cause = ClientError::Refused(ResponseError::IllegalGeneration).into();
                let sent = producer.send_offsets(polled.offsets).await;
                assert_eq!(sent, Err(TransactionError::Abortable(cause)));
            } else {
                producer.send_offsets(polled.offsets).await.unwrap();
            }
            if round % 3 == 0 {
                producer.abort().await.unwrap();
                consumer.seek_to_committed().unwrap();
                continue;
            }
            producer.commit().await.unwrap();
            if end == Offset(20) {
                break;
            }
        }
        assert_eq!(setup.output(&mut producer).await, numbers);
        let committed = consumer.committed(std::slice::from_ref(&input)).await.unwrap();
        assert_eq!(committed[&input].offset, Offset(20));
    });
}

#[test]
fn a_conditional_append_is_written_once_at_its_offset_or_names_the_end() {
    with_broker(&[2], async |setup| {
        let mut config = ProducerConfig::new(&setup.bootstrap);
        config.client.transport = Arc::new(LosesResponses::default());
        config.batching.retry_backoff_ms = 1;
        let (producer, partition) =
            (Producer::start(config).unwrap(), TopicPartition::new("out", 0));
        let batch = || vec![NewRecord::new("", "a"), NewRecord::new("", "b")];
        for next in (0..10).map(|round| Offset(2 * round)) {
            let late = producer.append_at(&partition, next.plus(1), batch()).await;
            assert!(
                matches!(late, Err(AppendAtError::Mismatch { end, .. }) if end == next),
                "{late:?}"
            );
            assert_eq!(producer.append_at(&partition, next, batch()).await.unwrap().offset, next);
        }
    });
}

/// A transport that closes the connection in place of every fifth response to a write.
#[derive(Default)]
struct LosesResponses(Arc<AtomicU32>);

impl Transport for LosesResponses {
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let (client, relayed) = tokio::io::duplex(1 << 16);
            let broker = Tcp.connect(host, port).await?;
            actix_rt::spawn(relay(Box::new(relayed), broker, Arc::clone(&self.0)));
            Ok(Box::new(client) as Box<dyn ByteStream>)
        })
    }
}

async fn relay(
    mut client: Box<dyn ByteStream>,
    mut broker: Box<dyn ByteStream>,
    writes: Arc<AtomicU32>,
) -> io::Result<()> {
    use ApiKey as K;
    loop {
        let request = read_frame(&mut client).await?;
        broker.write_all(&request).await?;
        let response = read_frame(&mut broker).await?;
        let key = K::try_from(i16::from_be_bytes([request[4], request[5]])).expect("an API key");
        let is_write = matches!(
            key,
            K::Produce
                | K::InitProducerId
                | K::AddPartitionsToTxn
                | K::AddOffsetsToTxn
                | K::TxnOffsetCommit
                | K::EndTxn
        );
        if is_write && writes.fetch_add(1, Ordering::Relaxed) % 5 == 4 {
            return Ok(());
        }
        client.write_all(&response).await?;
    }
}

/// Reads a frame with its length.
async fn read_frame(stream: &mut Box<dyn ByteStream>) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await?;
    let mut frame = length.to_be_bytes().to_vec();
    frame.resize(4 + length as usize, 0);
    stream.read_exact(&mut frame[4..]).await?;
    Ok(frame)
}
