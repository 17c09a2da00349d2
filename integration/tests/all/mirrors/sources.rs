//! One scenario for each kind of source: compaction, aborted transactions, kills on both sides.

use ottla_integration::cluster::free_ports;
use ottla_integration::old_kafka::{ApacheZooKeeper, OldBroker, OldKafka};
use ottla_integration::tools::{Java, Python};
use ottla_integration::{ClientProgram, KafkaProcess, OttlaCluster, binary};
use serde_json::json;

use super::{Site, clients, options};

struct Source {
    /// The address for the test's own clients.
    site: Site,
    /// The options with which the mirror connects.
    from: String,
    nodes: usize,
}

impl Source {
    fn single(address: String) -> Self {
        Self { from: format!("--from {address}"), site: Site(address), nodes: 1 }
    }
}

/// Mirrors a source under load. `crash` kills and restarts its node with the given index.
fn copy_through_kills(source: &Source, mut crash: impl FnMut(usize)) {
    let python = Python::fetch();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let program = python.program("mirrored.py");
    let mut load = ClientProgram::start("load", program, &source.site.0, dir.path());
    load.call(&json!({"do": "start", "replicas": source.nodes}));
    let mut cluster = OttlaCluster::start(3, &options().set("min.insync.replicas", 2));
    let copy = Site(cluster.bootstrap());
    copy.wait_for("cluster status", "healthy");
    let from = &source.from;
    // On a busy machine, the first TLS handshake of a JVM can outlast the mirror's timeout.
    copy.wait_for(&format!("mirror create old {from} --dry-run"), "To copy: 3 topics");
    println!("{}", copy.succeed(&format!("mirror create old {from} --replication-factor 3")));
    for (index, id) in (1..=3).enumerate() {
        load.call(&json!({"do": "progress"}));
        cluster.node(id).kill();
        if index < source.nodes {
            crash(index);
        }
        load.call(&json!({"do": "progress"}));
        cluster.start_again(&[id]);
        cluster.wait_for_isr("ledger", 3);
    }
    println!("{}", copy.succeed(&format!("mirror verify old {from}")));
    load.call(&json!({"do": "stop"}));
    copy.succeed("mirror promote old --timeout 2m");
    load.call(&json!({"do": "compare", "copy": copy.0}));
    copy.feed("produce ledger", "written here\n");
    assert_eq!(copy.json(&format!("mirror verify old {from}"))["partitions"], 9);
    copy.succeed("replica-verification --once --topic plain|ledger|latest");
}

#[test]
#[ignore = "gate"]
fn ottla_is_copied_through_kills() {
    let mut broker = options().start();
    copy_through_kills(&Source::single(broker.bootstrap()), |_| broker.crash());
}

#[test]
#[ignore = "full"]
fn kafka_2_is_copied_through_kills() {
    let kafka = OldKafka::v2_3();
    let zookeeper = ApacheZooKeeper::start(&kafka);
    let properties = "log.cleaner.backoff.ms=500\nzookeeper.session.timeout.ms=6000";
    let mut broker = OldBroker::start(&kafka, 1, &zookeeper.address(), properties);
    copy_through_kills(&Source::single(broker.bootstrap()), |_| broker.crash(&kafka));
}

#[test]
#[ignore = "full"]
fn three_kafka_nodes_with_sasl_ssl_are_copied_and_their_clients_move() {
    let java = Java::fetch();
    let stores = binary::workspace_dir().join("actors/tls/fixtures").display().to_string();
    let ports = free_ports(3);
    let listeners = Vec::from_iter(ports.iter().map(|it| format!("SASL_SSL://127.0.0.1:{it}")));
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule required";
    let jaas = format!("{module};");
    let keystore = format!("{stores}/server.jks");
    let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL";
    let properties = [
        ("listener.security.protocol.map", protocols),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
        ("listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config", jaas.as_str()),
        ("ssl.keystore.location", keystore.as_str()),
        ("ssl.keystore.password", "store-secret"),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
        ("min.insync.replicas", "2"),
        ("default.replication.factor", "3"),
        ("offsets.topic.num.partitions", "3"),
        ("offsets.topic.replication.factor", "3"),
        ("transaction.state.log.num.partitions", "3"),
        ("transaction.state.log.replication.factor", "3"),
        ("group.initial.rebalance.delay.ms", "0"),
        ("log.cleaner.backoff.ms", "500"),
    ];
    let mut nodes = KafkaProcess::cluster(java, &listeners, &properties);
    let site = Site(Vec::from_iter(nodes.iter().map(KafkaProcess::bootstrap)).join(","));
    site.succeed("configs --alter --user reader --add-config SCRAM-SHA-512=[password=secret]");
    let allow = "acls --add --allow-principal User:reader --operation";
    site.succeed(&format!("{allow} Read --operation DescribeConfigs --topic *"));
    site.succeed(&format!("{allow} Describe --group *"));
    let file = tempfile::NamedTempFile::new().unwrap();
    let settings = format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config={module} username=\"reader\" password=\"secret\";\n\
         ssl.truststore.location={stores}/trust.jks\nssl.truststore.password=store-secret\n"
    );
    std::fs::write(&file, settings).unwrap();
    let addresses = listeners.join(",").replace("SASL_SSL://", "");
    let from = format!("--from {addresses} --from-config {}", file.path().display());
    let source = Source { site, from, nodes: 3 };
    copy_through_kills(&source, |index| nodes[index].crash());
    clients::move_consumers(&source.site, &source.from, || nodes[0].restart());
    clients::move_streams_application(java, &source.site, &source.from);
}

#[test]
#[ignore = "gate"]
fn a_source_broker_that_returns_at_another_address_is_found() {
    let mut cluster = OttlaCluster::start_single(&options());
    cluster.join(&options(), false);
    let broker = options().start();
    let [source, copy] = [cluster.node(1).bootstrap(), broker.bootstrap()].map(Site);
    source.succeed("topics --create --topic orders --replica-assignment 1,2");
    copy.mirror(&source);
    copy.wait_for("mirror promote old --dry-run", "Nothing prevents");

    let moved = cluster.node(2);
    let listener = format!("PLAINTEXT://127.0.0.2:{}", moved.port());
    moved.set("listeners", &listener);
    moved.set("advertised.listeners", &listener);
    moved.restart();
    copy.wait_for("mirror promote old --dry-run", "Nothing prevents");
}
