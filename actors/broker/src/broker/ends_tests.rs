//! Kills every supervised actor in every way, once and repeatedly: the broker must keep running or
//! report a fatal error, and no call may hang.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest};
use kafka_protocol::protocol::StrBytes;
use ottla_config::Settings;
use ottla_coordinator::group::{Caller, ClientLibrary, OFFSETS_TOPIC, Request};
use ottla_log::storage::{AppendOrigin, RealDisk};
use ottla_runtime::fault::{self, FaultKind, Moment};
use ottla_runtime::{ActorName, ReplyPort, new_id, now};
use ottla_wire::base::{LeaderEpoch, Offset, TopicPartition};
use ottla_wire::record::{BatchBuilder, Compression};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use uuid::Uuid;

use super::Broker;
use crate::node::Node;
use crate::partition::messages::Append;

const FAULTS: [FaultKind; 3] =
    [FaultKind::Panic(Moment::Before), FaultKind::Panic(Moment::After), FaultKind::Vanish];

/// Longer than any response takes here, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The broker's actors by name prefix, and what still works when one fails permanently.
const ACTORS: [(&str, Remaining); 13] = [
    ("controller", Remaining::Nothing),
    ("replica manager", Remaining::Nothing),
    // A failed storage actor is fatal here because the test broker has only one log directory.
    ("storage", Remaining::Nothing),
    ("partition t-0", Remaining::AllBut("t")),
    ("partition __consumer_offsets-0", Remaining::All),
    ("groups 0", Remaining::All),
    ("journal", Remaining::All),
    ("expiry", Remaining::All),
    ("cleaner", Remaining::All),
    ("scrubber", Remaining::All),
    ("repairer", Remaining::All),
    ("host", Remaining::All),
    ("acceptor", Remaining::All),
];

/// What still works after an actor exceeded its restart limit.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Remaining {
    /// Nothing: the broker reports a fatal error.
    Nothing,
    /// Everything but this topic, whose clients get an error.
    AllBut(&'static str),
    /// Everything that this test checks.
    All,
}

async fn open(dir: &TempDir) -> Broker {
    let pairs = [
        ("log.dirs", dir.path().to_str().unwrap()),
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("ottla.cores", "1"),
        ("log.cleaner.backoff.ms", "20"),
        ("ottla.scrub.interval.ms", "20"),
        ("offsets.topic.num.partitions", "1"),
    ];
    let settings = Arc::new(Settings::with(pairs).unwrap());
    Broker::start(settings, Arc::new(RealDisk)).await.unwrap()
}

async fn start(dir: &TempDir) -> Broker {
    let broker = open(dir).await;
    create(broker.node(), "t").await.unwrap();
    broker.node().controller.auto_create(vec![OFFSETS_TOPIC.into()]).await.unwrap();
    broker
}

async fn in_time<T>(what: &str, call: impl Future<Output = T>) -> T {
    let answered = tokio::time::timeout(TIMEOUT, call).await;
    answered.unwrap_or_else(|_| panic!("{what} got no response"))
}

async fn create(node: &Node, name: &str) -> Result<(), ResponseError> {
    let topic = CreatableTopic::default()
        .with_name(StrBytes::from_string(name.to_owned()).into())
        .with_num_partitions(1)
        .with_replication_factor(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    let response = in_time("CreateTopics", node.controller.create_topics(request)).await;
    let response = response.map_err(|error| error.code())?;
    ResponseError::try_from_code(response.topics[0].error_code).map_or(Ok(()), Err)
}

async fn append(node: &Node, topic: &str) -> Result<(), ResponseError> {
    let mut batch = BatchBuilder::new();
    batch.push(now().wall_ms, None, Some(b"v"), &[]);
    let records = batch.build(Offset(0), LeaderEpoch::NONE, Compression::None).into();
    let (reply, answer) = ReplyPort::oneshot();
    let origin = AppendOrigin::Client;
    let message = Append {
        records,
        acks: -1,
        timeout_ms: 1_000,
        origin,
        conditions: Default::default(),
        reply,
    };
    node.partitions.send(&TopicPartition::new(topic, 0), message);
    in_time("an append", answer).await.map(|_| ()).map_err(|refused| refused.code)
}

/// Sends ApiVersions v0 over a new connection.
async fn greet(broker: &Broker) -> std::io::Result<()> {
    let hello = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff];
    let mut stream = TcpStream::connect(broker.listeners()[0].bound).await?;
    stream.write_all(&hello).await?;
    in_time("ApiVersions", stream.read_exact(&mut [0; 8])).await.map(|_| ())
}

/// Sends one request of each kind, so that every actor is polled. Returns true if all succeeded,
/// except for an append to the topic `but`, which must be rejected.
async fn works(broker: &Broker, but: Option<&str>) -> bool {
    let node = broker.node();
    let name = format!("n{}", new_id().simple());
    let appended = append(node, "t").await;
    let expected = if but == Some("t") { Err(ResponseError::UnknownServerError) } else { Ok(()) };
    let created = create(node, &name).await;
    let to_new = append(node, &name).await;
    let to_groups = append(node, OFFSETS_TOPIC).await;
    for index in node.groups.indexes() {
        let (reply, answer) = ReplyPort::<Option<bool>>::oneshot();
        let (client_id, client_host) = ("test".into(), "/127.0.0.1".into());
        let caller = Caller {
            client_id,
            client_host,
            version: 4,
            fresh_id: Uuid::nil(),
            engine: None,
            library: ClientLibrary::Ottla,
        };
        let request = Request::list(&[], &[]);
        node.groups.call_index(index, caller, request, move |_| reply.send(Some(true)));
        in_time("ListGroups", answer).await;
    }
    let greeted = greet(broker).await;
    // The coordinators only have to respond: the group tests check what their clients see.
    _ = to_groups;
    appended == expected && created.is_ok() && to_new.is_ok() && greeted.is_ok()
}

async fn until_works(broker: &Broker, but: Option<&str>, after: &str) {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while !works(broker, but).await {
        assert!(tokio::time::Instant::now() < deadline, "nothing works after {after}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Injects a fault into an actor and waits until it has triggered.
async fn end(broker: &Broker, name: &ActorName, way: FaultKind) {
    fault::inject(name, way);
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while fault::is_armed(name) {
        assert!(tokio::time::Instant::now() < deadline, "{name} is never polled");
        broker.node().storage.damaged().wake();
        works(broker, None).await;
    }
}

#[actix::test]
async fn every_actor_has_its_stated_reaction() {
    let dir = TempDir::new().unwrap();
    let broker = start(&dir).await;
    until_works(&broker, None, "the start").await;
    let children = broker.node().supervisor.children();
    let stated = |name: &ActorName| {
        // No request reaches `directories`; `hang_tests.rs` makes it fail in a cluster.
        name.starts_with("partition ")
            || &**name == "directories"
            || ACTORS.iter().any(|(actor, _)| name.starts_with(actor))
    };
    for name in &children {
        assert!(stated(name), "add to ACTORS what happens to the broker without {name}");
    }
    for (actor, _) in ACTORS {
        let name = children.iter().find(|name| name.starts_with(actor)).expect(actor);
        for way in FAULTS {
            end(&broker, name, way).await;
            until_works(&broker, None, &format!("{name}: {way:?}")).await;
        }
    }
    assert_eq!(broker.node().supervisor.fatal_error().reason(), None);
    broker.stop().await;
}

#[actix::test]
async fn an_actor_that_cannot_be_kept_leaves_no_call_waiting() {
    let ways = [FaultKind::Panic(Moment::Before), FaultKind::Vanish];
    let cases = ACTORS.into_iter().flat_map(|case| ways.map(|way| (case, way)));
    // Run the cases concurrently, because some spend time in backoff.
    let cases = cases.map(|((actor, left), way)| fail_permanently(actor, left, way));
    futures_util::future::join_all(cases).await;
}

async fn fail_permanently(actor: &str, left: Remaining, way: FaultKind) {
    let dir = TempDir::new().unwrap();
    let broker = start(&dir).await;
    let node = Arc::clone(broker.node());
    let children = node.supervisor.children();
    let name = children.iter().find(|name| name.starts_with(actor)).expect(actor);
    // Exceed the supervisor's limit of restarts per minute.
    for _ in 0..6 {
        if node.supervisor.fatal_error().reason().is_none() {
            end(&broker, name, way).await;
        }
    }
    match left {
        Remaining::Nothing => {
            let why = in_time("the wait for the fatal error", broker.fatal_error()).await;
            assert!(!why.is_empty());
            let refused = create(&node, "late").await;
            assert!(refused.is_err_and(|code| !code.is_retriable()), "{name}: {refused:?}");
        }
        Remaining::AllBut(topic) => until_works(&broker, Some(topic), name).await,
        Remaining::All => until_works(&broker, None, name).await,
    }
    assert_eq!(
        node.supervisor.fatal_error().reason().is_some(),
        left == Remaining::Nothing,
        "{name}"
    );
    // The errors advise a restart or, for a partition, also the deletion of its topic.
    if let (Remaining::AllBut(topic), FaultKind::Vanish) = (left, way) {
        let names = vec![StrBytes::from_static_str(topic).into()];
        let request = DeleteTopicsRequest::default().with_topic_names(names);
        in_time("DeleteTopics", node.controller.delete_topics(request)).await.unwrap();
        create(&node, topic).await.unwrap();
        until_works(&broker, None, "the deletion").await;
    }
    drop(node);
    in_time("the stop", broker.stop()).await;
    if left != Remaining::All {
        let restarted = open(&dir).await;
        until_works(&restarted, None, &format!("the restart for {name}")).await;
        in_time("the second stop", restarted.stop()).await;
    }
}
