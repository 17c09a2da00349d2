//! Tests of metrics and health checks, as a scraper sees them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use actix::System;
use ottla_client::{
    Admin, ClientConfig, Consumer, ConsumerConfig, NewRecord, Producer, ProducerConfig, Route,
    TopicPartition, messages,
};
use ottla_wire::base::Offset;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;

/// Sends `request` verbatim. Returns the status and body of the response.
async fn send(address: SocketAddr, request: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).await.expect("connected");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("answered");
    let (head, body) = response.split_once("\r\n\r\n").expect("a head");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.expect("a status"), body.to_owned())
}

async fn get(engine: &Engine, path: &str) -> (u16, String) {
    let address = engine.metrics_address().expect("served");
    send(address, &format!("GET {path} HTTP/1.1\r\nHost: test\r\n\r\n")).await
}

/// The samples of a metrics page, keyed by name and labels as written.
struct Page(BTreeMap<String, f64>);

impl Page {
    async fn of(engine: &Engine) -> Self {
        let (status, text) = get(engine, "/metrics").await;
        assert_eq!(status, 200, "{text}");
        Self::parse(&text)
    }

    /// Parses the text format, and panics on anything that Prometheus would reject.
    fn parse(text: &str) -> Self {
        let (mut values, mut families) = (BTreeMap::new(), BTreeSet::new());
        let mut family = (String::new(), String::new());
        assert!(text.ends_with('\n'));
        for line in text.lines() {
            if let Some(help) = line.strip_prefix("# HELP ") {
                let (name, words) = help.split_once(' ').expect("a help text");
                assert!(words.ends_with('.'), "{line}");
                assert!(families.insert(name.to_owned()), "{name} comes twice");
                continue;
            }
            if let Some(kind) = line.strip_prefix("# TYPE ") {
                let (name, kind) = kind.split_once(' ').expect("a type");
                assert!(families.contains(name), "{name} has no help text");
                family = (name.to_owned(), kind.to_owned());
                continue;
            }
            let (key, value) = line.rsplit_once(' ').expect("a value");
            let name = key.split('{').next().unwrap_or_default();
            let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '_';
            assert!(name.chars().all(is_plain), "{line}");
            let suffix = name.strip_prefix(&*family.0).unwrap_or_else(|| panic!("{line}"));
            let suffixes: &[&str] = match &*family.1 {
                "histogram" => &["_bucket", "_sum", "_count"],
                _ => &[""],
            };
            assert!(suffixes.contains(&suffix), "{line}");
            assert_eq!(family.1 == "counter", name.ends_with("_total"), "{line}");
            if let Some(labels) = key.strip_prefix(name).filter(|labels| !labels.is_empty()) {
                let labels = labels.strip_prefix('{').and_then(|it| it.strip_suffix("\"}"));
                for label in labels.expect("labels").split("\",") {
                    let (name, value) = label.split_once("=\"").expect("a label");
                    assert!(name.chars().all(is_plain) && !value.contains('"'), "{line}");
                }
            }
            let value = value.parse().expect("a number");
            assert!(values.insert(key.to_owned(), value).is_none(), "{key} comes twice");
        }
        Self(values)
    }

    fn value(&self, key: &str) -> f64 {
        *self.0.get(key).unwrap_or_else(|| panic!("{key} is not in {:#?}", self.0))
    }
}

fn watched() -> EngineBuilder {
    Engine::ephemeral().config("ottla.metrics.listener", "127.0.0.1:0")
}

#[test]
fn the_numbers_are_those_of_the_topics_and_groups() {
    System::new().block_on(async {
        let engine = watched().start().await.expect("started");
        engine.admin().create_topic(NewTopic::new("t").partitions(2)).await.expect("created");
        let topic = engine.topic("t");
        for _ in 0..4 {
            let batch: Batch = ["a", "b", "c"].into_iter().collect();
            topic.partition(1).append(batch).await.expect("appended");
        }
        topic.partition(0).append(Batch::value("a")).await.expect("appended");
        let offsets = BTreeMap::from([(0, Offset(1)), (1, Offset(5))]);
        engine.group("g").commit("t", &offsets).await.expect("committed");
        engine.clock().advance(Duration::from_secs(100)).await.expect("runs");

        let page = Page::of(&engine).await;
        let records = "kafka_server_brokertopicmetrics_messagesin_total";
        assert_eq!(page.value(&format!("{records}{{topic=\"t\"}}")), 13.0);
        // The total over all topics also counts the two committed offsets, which are records in
        // `__consumer_offsets`.
        assert_eq!(page.value(records), 15.0);
        assert_eq!(page.value("ottla_topic_records{topic=\"t\"}"), 13.0);
        assert!(page.value("ottla_topic_log_bytes{topic=\"t\"}") > 0.0);
        let offset = "kafka_topic_partition_current_offset{topic=\"t\",partition=\"1\"}";
        assert_eq!(page.value(offset), 12.0);

        let sum = "kafka_consumergroup_lag_sum{consumergroup=\"g\",topic=\"t\"}";
        assert_eq!(page.value(sum), 7.0);
        let lag = |partition: i32| {
            let labels = "consumergroup=\"g\",topic=\"t\"";
            format!("kafka_consumergroup_lag{{{labels},partition=\"{partition}\"}}")
        };
        assert_eq!((page.value(&lag(0)), page.value(&lag(1))), (0.0, 7.0));
        let age = page.value("kafka_consumergroup_group_max_lag_seconds{group=\"g\"}");
        assert!((100.0..200.0).contains(&age), "{age}");
        assert_eq!(page.value("kafka_brokers"), 1.0);
        assert_eq!(page.value("ottla_ready"), 1.0);
        assert_eq!(page.value("ottla_actors{kind=\"partition\"}"), 3.0);
        assert_eq!(page.value("kafka_log_logmanager_offlinelogdirectorycount"), 0.0);

        // A deleted topic has no metrics.
        engine.admin().delete_topic("t").await.expect("deleted");
        let page = Page::of(&engine).await;
        assert!(!page.0.keys().any(|key| key.contains("topic=\"t\"") && !key.contains("group")));
        engine.stop().await;
    });
}

#[test]
fn requests_connections_and_reads_are_counted() {
    System::new().block_on(async {
        let engine = watched().start().await.expect("started");
        engine.topic("t").append(Batch::value("a")).await.expect("appended");
        let address = engine.listeners()[0].bound.to_string();
        let admin = Admin::start(ClientConfig::new(&address)).expect("started");
        let offsets = BTreeMap::from([(0, Offset(0))]);
        engine.group("other").commit("t", &offsets).await.expect("committed");
        // Deleting a group that does not exist produces an error for the metrics to count.
        let request = messages::DeleteGroupsRequest::default()
            .with_groups_names(vec![messages::GroupId("g".into())]);
        admin.ask(Route::Any, request).await.expect("answered");
        let consumer = Consumer::start(ConsumerConfig::new(&address)).expect("started");
        let partition = TopicPartition::new("t", 0);
        consumer.assign(std::slice::from_ref(&partition));
        consumer.seek(&partition, Offset(0)).expect("sought");
        let polled = consumer.poll(Duration::from_secs(20)).await.expect("polled");
        assert_eq!(polled.len(), 1);

        let page = Page::of(&engine).await;
        let sent = page.value("kafka_server_brokertopicmetrics_bytesout_total{topic=\"t\"}");
        assert!(sent > 61.0, "{sent}");
        let requests = "kafka_network_requestmetrics_requests_total{request=\"DeleteGroups\"}";
        assert_eq!(page.value(requests), 1.0);
        assert_eq!(page.value("ottla_request_seconds_count{request=\"DeleteGroups\"}"), 1.0);
        let error = "request=\"DeleteGroups\",error=\"GROUP_ID_NOT_FOUND\"";
        let errors = format!("kafka_network_requestmetrics_errors_total{{{error}}}");
        assert_eq!(page.value(&errors), 1.0);
        let connections =
            "kafka_server_socketservermetrics_connection_count{listener=\"PLAINTEXT\"}";
        assert!(page.value(connections) >= 2.0);
        engine.stop().await;
    });
}

#[test]
fn health_checks_answer_with_one_line_and_the_server_has_limits() {
    System::new().block_on(async {
        let engine = watched().without_listener().start().await.expect("started");
        assert_eq!(get(&engine, "/healthz").await, (200, "alive\n".to_owned()));
        assert_eq!(get(&engine, "/readyz?verbose").await, (200, "ready\n".to_owned()));
        assert_eq!(get(&engine, "/other").await.0, 404);
        let address = engine.metrics_address().expect("served");
        assert_eq!(send(address, "POST /metrics HTTP/1.1\r\nHost: test\r\n\r\n").await.0, 405);
        let long = format!("GET /healthz HTTP/1.1\r\nLong: {}\r\n\r\n", "a".repeat(8 << 20));
        let mut stream = TcpStream::connect(address).await.expect("connected");
        // The request is rejected before its end, so the write may fail.
        _ = stream.write_all(long.as_bytes()).await;
        let mut response = Vec::new();
        _ = stream.read_to_end(&mut response).await;
        assert!(!response.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&response));
        assert_eq!(get(&engine, "/healthz").await.0, 200);
        engine.stop().await;
        TcpStream::connect(address).await.expect_err("closed");
    });
}

#[test]
fn a_broker_that_lost_its_cluster_lives_and_is_not_ready() {
    System::new().block_on(async {
        let cluster = Engine::ephemeral_cluster(3)
            .config("ottla.metrics.listener", "127.0.0.1:0")
            .config("default.replication.factor", 1)
            .config("min.insync.replicas", 1);
        let mut cluster = cluster.start().await.expect("started");
        let engine = |id| cluster.engine(id).expect("runs");
        let topic = NewTopic::new("t").partitions(6);
        engine(1).admin().create_topic(topic).await.expect("created");
        // A group's coordinator also reports its lag for partitions that other brokers lead.
        let producer = ProducerConfig::new(&cluster.bootstrap());
        let producer = Producer::start(producer).expect("started");
        for partition in 0..6 {
            let partition = Some(partition);
            let record = NewRecord { partition, ..NewRecord::new("t", "a") };
            let delivery = producer.send(record).await.expect("taken");
            delivery.await.expect("written");
        }
        let offsets = (0..6).map(|partition| (partition, Offset(0))).collect();
        let mut committed = false;
        for id in 1..=3 {
            committed |= engine(id).group("g").commit("t", &offsets).await.is_ok();
        }
        assert!(committed);
        let mut lag = 0.0;
        let mut ages = 0;
        for id in 1..=3 {
            let page = Page::of(engine(id)).await;
            assert_eq!(page.value("ottla_ready"), 1.0);
            let sum = "kafka_consumergroup_lag_sum{consumergroup=\"g\",topic=\"t\"}";
            lag += page.0.get(sum).copied().unwrap_or(0.0);
            let age = "kafka_consumergroup_group_lag_seconds";
            ages += page.0.keys().filter(|key| key.starts_with(age)).count();
        }
        assert_eq!((lag, ages), (6.0, 6));

        cluster.kill(2).await;
        cluster.kill(3).await;
        let engine = cluster.engine(1).expect("runs");
        let response = loop {
            let response = get(engine, "/readyz").await;
            if response.0 != 200 {
                break response;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        };
        assert_eq!(response.0, 503);
        assert!(response.1.starts_with("not ready: ") && response.1.lines().count() == 1);
        assert_eq!(get(engine, "/healthz").await.0, 200);
        cluster.stop().await;
    });
}

/// The metric names in a text, such as dashboard queries or the manual.
fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !(c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_'));
    let ours = |word: &&str| {
        let families = ["kafka_", "ottla_", "process_"];
        families.iter().any(|family| word.starts_with(family)) && *word != "kafka_exporter"
    };
    words.filter(ours).collect()
}

#[test]
fn the_dashboard_and_the_manual_name_existing_metrics() {
    System::new().block_on(async {
        let bucket = tempfile::tempdir().expect("a directory");
        let builder = watched()
            .config("ottla.remote.url", format!("file://{}", bucket.path().display()))
            .config("remote.log.manager.task.interval.ms", 100)
            .config("ottla.backup.enable", true);
        let engine = builder.start().await.expect("started");
        let topic = engine.topic("t").acks(Acks::Leader);
        topic.append(Batch::value("a")).await.expect("appended");
        topic.partition(0).read(Offset(0)).await.expect("read");
        let offsets = BTreeMap::from([(0, Offset(0))]);
        engine.group("g").commit("t", &offsets).await.expect("committed");
        let address = engine.listeners()[0].bound.to_string();
        let admin = Admin::start(ClientConfig::new(&address)).expect("started");
        let jobs =
            engine.client().topic::<String, String>("jobs").create(1).await.expect("created");
        let worker = jobs.consume("workers").queue().for_each(async |_, _| Ok(()));
        let _worker = worker.await.expect("started");
        let tiering = messages::create_topics_request::CreatableTopicConfig::default()
            .with_name("remote.storage.enable".into())
            .with_value(Some("true".into()));
        let tiered = messages::create_topics_request::CreatableTopic::default()
            .with_name(messages::TopicName("tiered".into()))
            .with_num_partitions(1)
            .with_replication_factor(1)
            .with_configs(vec![tiering]);
        let request = messages::CreateTopicsRequest::default().with_topics(vec![tiered]);
        let created = admin.ask(Route::Any, request).await.expect("answered");
        assert_eq!(created.topics[0].error_code, 0);
        let unknown = vec![messages::GroupId("unknown".into())];
        let request = messages::DeleteGroupsRequest::default().with_groups_names(unknown);
        admin.ask(Route::Any, request).await.expect("answered");
        let stream = TcpStream::connect(&address).await.expect("connected");
        drop(stream);
        let text = loop {
            let (_, text) = get(&engine, "/metrics").await;
            if text.contains("ottla_connections_closed_total{reason=\"peer\"}")
                && text.contains("ottla_queue_depth{")
                && text.contains("ottla_tiered_local_bytes{")
                && text.contains("ottla_backup_point_age_seconds")
            {
                break text;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        };
        let lines = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        let mut there: BTreeSet<_> = lines.filter_map(|line| line.split(' ').next()).collect();

        // These appear only when something is wrong.
        there.extend([
            "ottla_actor_failure_time_seconds",
            "ottla_consumergroup_lag_unknown_partitions",
            "ottla_partition_trouble",
            "ottla_problems",
        ]);
        // These need several brokers or log directories.
        there.extend([
            "ottla_balancer_alerts",
            "ottla_balancer_moves",
            "ottla_placement_violations",
        ]);
        if cfg!(any(not(target_os = "linux"), ottla_posix)) {
            there.extend([
                "kafka_server_kafkaserver_linux_disk_read_bytes",
                "kafka_server_kafkaserver_linux_disk_write_bytes",
                "process_resident_memory_bytes",
                "process_start_time_seconds",
                "process_threads",
            ]);
        }
        // These need a second cluster.
        there.extend([
            "ottla_mirror_failing_partitions",
            "ottla_mirror_fetched_bytes_total",
            "ottla_mirror_group_offsets_age_seconds",
            "ottla_mirror_lag_records",
            "ottla_mirror_lag_seconds",
            "ottla_mirror_problems",
            "ottla_mirror_stopped_topics",
        ]);

        let mut board = names(include_str!("../../docs/grafana-ottla.json"));
        board.extend(names(include_str!("../../docs/prometheus-ottla.yml")));
        // This engine runs no connector. The test of the alerts scrapes a broker that does.
        board.retain(|name| !name.starts_with("ottla_connector_"));
        let asked: BTreeSet<_> =
            board.iter().map(|name| name.strip_suffix("_bucket").unwrap_or(name)).collect();
        assert!(asked.len() > 30, "{asked:?}");
        assert_eq!(asked.difference(&there).collect::<Vec<_>>(), Vec::<&&str>::new());

        let manual = include_str!("../../docs/reference/metrics.md");
        let rows: String = manual.lines().filter(|line| line.starts_with("| `")).collect();
        assert_eq!(names(&rows), there);
        engine.stop().await;
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs several loopback addresses")]
fn a_broker_that_waits_for_its_cluster_is_not_ready() {
    System::new().block_on(async {
        // The voters' addresses must be configured before any of them listens, so the ports are
        // fixed. To avoid conflicts, the loopback address is derived from the process id.
        let [_, _, high, low] = std::process::id().to_be_bytes();
        let host = format!("127.77.{high}.{low}");
        let starting = Engine::ephemeral()
            .config("node.id", 1)
            .config("process.roles", "broker,controller")
            .config("controller.quorum.voters", format!("1@{host}:9093,2@{host}:9094"))
            .config("controller.listener.names", "CONTROLLER")
            .config("listeners", format!("PLAINTEXT://{host}:9092,CONTROLLER://{host}:9093"))
            .config("ottla.metrics.listener", format!("{host}:9404"))
            .start();
        let starting = actix::spawn(starting);
        let address: SocketAddr = format!("{host}:9404").parse().expect("an address");
        let deadline = Instant::now() + Duration::from_secs(60);
        while let Err(error) = TcpStream::connect(address).await {
            assert!(Instant::now() < deadline, "cannot connect to {address}: {error}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let ask = async |path: &str| {
            send(address, &format!("GET {path} HTTP/1.1\r\nHost: test\r\n\r\n")).await
        };
        let waits = "not ready: waiting for controller 2\n";
        loop {
            let response = ask("/readyz").await;
            if response == (503, waits.to_owned()) {
                break;
            }
            assert!(Instant::now() < deadline, "unexpected response: {response:?}");
            assert!(!starting.is_finished());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(ask("/healthz").await, (200, "alive\n".to_owned()));
        assert!(ask("/metrics").await.1.contains("\nottla_ready 0\n"));
        starting.abort();
        // Aborting the engine's startup also removes its temporary directory.
        assert!(starting.await.is_err());
    });
}
