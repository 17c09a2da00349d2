//! Transactions end although the actors on their path fail, and keep to the batch size limit.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_config::Settings;
use ottla_coordinator::transaction::{
    AddMode, AddPartitions, EndTransaction, InitProducer, Producer, TransactionVersion,
};
use ottla_log::storage::RealDisk;
use ottla_runtime::ReplyPort;
use ottla_runtime::fault::{self, FaultKind, Moment};
use ottla_wire::base::TopicPartition;
use tempfile::TempDir;

use super::Broker;
use crate::node::Node;

const TIMEOUT: Duration = Duration::from_secs(60);

async fn start(dir: &TempDir, more: &[(&'static str, &'static str)]) -> Broker {
    let pairs = [
        ("log.dirs", dir.path().to_str().unwrap()),
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("ottla.cores", "1"),
        ("transaction.state.log.num.partitions", "1"),
    ];
    let settings = Arc::new(Settings::with(pairs.into_iter().chain(more.iter().copied())).unwrap());
    let broker = Broker::start(settings, Arc::new(RealDisk)).await.unwrap();
    let topics = vec!["t".into(), ottla_metadata::TRANSACTION_STATE.into()];
    broker.node().controller.auto_create(topics).await.unwrap();
    broker
}

/// Repeats `attempt` until it returns a value.
async fn until<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let repeated = async {
        loop {
            match attempt().await {
                Some(value) => return value,
                None => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    };
    tokio::time::timeout(TIMEOUT, repeated).await.expect(what)
}

async fn init(node: &Node, id: &str) -> Result<Producer, ResponseError> {
    let init = InitProducer { transactional_id: id.into(), timeout_ms: 600_000, current: None };
    node.transactions.init(init).await
}

async fn add(node: &Node, producer: Producer) -> Option<()> {
    let add = AddPartitions {
        transactional_id: "tx".into(),
        producer,
        partitions: vec![TopicPartition::new("t", 0)],
        mode: AddMode::Add(TransactionVersion::V2),
    };
    let (reply, added) = ReplyPort::oneshot();
    node.transactions.add_for_write(add, |results| reply.send(results[0].ok()));
    added.await
}

#[actix::test]
async fn markers_are_written_whichever_actor_fails() {
    let dir = TempDir::new().unwrap();
    let broker = start(&dir, &[]).await;
    let (node, partition) = (broker.node(), TopicPartition::new("t", 0));
    let mut producer = init(node, "tx").await.unwrap();
    let children = node.supervisor.children();
    let faults =
        [FaultKind::Panic(Moment::Before), FaultKind::Panic(Moment::After), FaultKind::Vanish];
    for actor in ["marker sender", "transactions 0", "partition t-0", "partition __transaction"] {
        let name = children.iter().find(|name| name.starts_with(actor)).expect(actor);
        for kind in faults {
            until("the partition is added", async || add(node, producer).await).await;
            let end_offset = || node.partitions.high_watermark(&partition);
            let before = until("the log is open", async || end_offset()).await;
            fault::inject(name, kind);
            let (transactional_id, version) = ("tx".into(), TransactionVersion::V2);
            let end = EndTransaction { transactional_id, producer, commit: true, version };
            producer =
                until("a commit", async || node.transactions.end(end.clone(), None).await.ok())
                    .await;
            until("the marker", async || end_offset().filter(|end| *end > before)).await;
            until("the fault", async || (!fault::is_armed(name)).then_some(())).await;
        }
    }
    let view = || Some(node.transactions.view()).filter(|view| (view.ids, view.open) == (1, 0));
    let view = until("the completion", async || view()).await;
    assert_eq!((view.aborted, view.pending_markers), (0, 0));
    broker.stop().await;
}

#[actix::test]
async fn concurrent_writes_are_split_at_a_low_batch_size_limit() {
    let dir = TempDir::new().unwrap();
    let broker = start(&dir, &[("message.max.bytes", "1000")]).await;
    let ids: Vec<String> = (0..200).map(|n| format!("tx-{n}")).collect();
    let results = futures_util::future::join_all(ids.iter().map(|id| init(broker.node(), id)));
    assert_eq!(results.await.iter().find(|result| result.is_err()), None);
    broker.stop().await;
}
