//! Tests of who counts as a node of a cluster that has an authorizer.

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{CreateAclsRequest, EnvelopeRequest, FetchRequest, MetadataRequest};
use ottla_config::AuthorizerSettings;
use ottla_integration::cluster::OttlaCluster;
use ottla_integration::ottla::OttlaOptions;
use ottla_integration::raw::RawClient;
use ottla_integration::wait::wait_for;

use super::cases::text;
use super::{STRANGER, WAIT, append, create, creation, with_authorizer};
use crate::cluster::stall_tolerant;
use crate::cluster_faults::{command_output, wait_for_line};
use crate::monitoring::run;

/// The client ids with which brokers connect to each other.
const BROKER_IDS: [&str; 4] = ["ottla-replica-0-1", "ottla-broker", "ottla-metrics", "engine"];

/// Restarts the nodes one by one with a changed setting, and writes to all replicas after each.
fn roll(cluster: &mut OttlaCluster, key: &str, value: &str) {
    for id in 1..=3 {
        cluster.node(id).set(key, value);
        cluster.node(id).restart();
        cluster.wait_for_isr("t", 3);
        write_to_all_replicas(cluster);
    }
}

fn write_to_all_replicas(cluster: &mut OttlaCluster) {
    let ports = [1, 2, 3].map(|id| cluster.node(id).port());
    wait_for("a write to reach all replicas", WAIT, || {
        ports.into_iter().find(|port| append(&mut RawClient::connect(*port).unwrap(), "t") == 0)
    });
}

fn start_with_topic(options: OttlaOptions) -> OttlaCluster {
    let cluster = OttlaCluster::start(3, &stall_tolerant(options).set("min.insync.replicas", 3));
    let create = "topics --create --topic t --partitions 1 --replication-factor 3";
    wait_for("the topic", WAIT, || {
        command_output(&format!("{create} --if-not-exists"), &cluster.bootstrap());
        command_output("topics --list", &cluster.bootstrap())
            .lines()
            .find(|it| *it == "t")
            .map(drop)
    });
    cluster
}

/// Follows the manual, and the advice of the refused start.
#[test]
#[ignore = "gate"]
fn a_plaintext_cluster_gets_an_authorizer_and_a_client_id_makes_no_node() {
    const CLASS: &str = "authorizer.class.name";
    let mut cluster = start_with_topic(OttlaOptions::default());
    let (node, dir) = (cluster.node(3), tempfile::tempdir().unwrap());
    node.stop();
    let options = node.options().clone().data_dir(node.data_dir());
    let mut refused = options.set(CLASS, AuthorizerSettings::CLASS_NAME).spawn(dir.path());
    assert!(!refused.wait_for_exit(WAIT).success());
    assert!(refused.output().contains("add User:ANONYMOUS to super.users"), "{}", refused.output());
    cluster.start_again(&[3]);

    (1..=3).for_each(|id| cluster.node(id).set("super.users", "User:ANONYMOUS"));
    roll(&mut cluster, CLASS, AuthorizerSettings::CLASS_NAME);
    wait_for_line("can act as a node", || cluster.node(1).log());
    let rights =
        ["ClusterAction Cluster kafka-cluster", "Alter Cluster kafka-cluster", "Write Topic t"];
    let acls = rights.map(|right| creation(right, "127.0.0.1"));
    for id in 1..=3 {
        // A node responds once it has the ACLs itself.
        create(&mut RawClient::connect(cluster.node(id).port()).unwrap(), acls.to_vec());
    }
    roll(&mut cluster, "super.users", "");

    let topic = FetchTopic::default().with_topic(text("t"));
    let topics = vec![topic.with_partitions(vec![FetchPartition::default()])];
    let as_replica = FetchRequest::default().with_replica_id(2.into()).with_topics(topics);
    for id in 1..=3 {
        let node = cluster.node(id);
        for client_id in BROKER_IDS {
            let client = RawClient::connect_from(STRANGER, node.port()).unwrap();
            let mut client = client.with_client_id(client_id);
            let fetched = client.call(12, &as_replica).unwrap();
            assert_eq!(fetched.responses[0].partitions[0].error_code, 29, "{client_id}");
            assert_eq!(append(&mut client, "t"), 29, "{client_id}");
            let listed = client.call(12, &MetadataRequest::default().with_topics(None)).unwrap();
            assert_eq!(listed.topics, [], "{client_id}");
        }
        let port = node.options().get("listeners").unwrap().rsplit_once(':').unwrap().1;
        let mut client = RawClient::connect_from(STRANGER, port.parse().unwrap()).unwrap();
        assert_eq!(client.call(0, &EnvelopeRequest::default()).unwrap().error_code, 31);
    }

    for change in ["--add --deny-principal User:*", "--remove --force"] {
        let command = format!("acls {change} --cluster --ignore last-administrator");
        let output = command_output(&command, &cluster.bootstrap());
        assert!(output.contains("would shut out the nodes"), "{change}: {output}");
    }
    write_to_all_replicas(&mut cluster);
}

#[test]
#[ignore = "gate"]
fn where_all_is_open_by_default_a_brokers_client_id_does_not_lift_an_acl() {
    let options = with_authorizer().set("allow.everyone.if.no.acl.found", true);
    let mut cluster = start_with_topic(options.set("super.users", "User:ANONYMOUS"));
    let bootstrap = cluster.bootstrap();
    wait_for("the ACL", WAIT, || {
        let add = "acls --add --allow-principal User:* --allow-host 127.0.0.1 --producer --topic t";
        command_output(add, &bootstrap).contains("Adding ACLs").then_some(())
    });
    roll(&mut cluster, "super.users", "");
    assert_stranger_is_no_node(&mut cluster);
    // The first ACL on the cluster would end the default that admits the nodes.
    let add = "acls --add --allow-principal User:admin --operation Alter --cluster";
    assert!(command_output(add, &bootstrap).contains("would shut out the nodes"));

    let grant = "acls --add --allow-principal User:ANONYMOUS --operation All --cluster";
    let grant = format!("{grant} --allow-host {STRANGER}");
    for id in 1..=3 {
        let refusal = command_output(&grant, &cluster.node(id).bootstrap());
        assert!(refusal.contains("from their hosts 127.0.0.1,"), "{refusal}");
    }
    let hosts = ["127.0.0.1", &STRANGER.to_string()];
    let acls = hosts.map(|host| creation("All Cluster kafka-cluster", host));
    for id in 1..=3 {
        create(&mut RawClient::connect(cluster.node(id).port()).unwrap(), acls.to_vec());
    }
    assert_stranger_is_no_node(&mut cluster);
    let deny = "acls --add --deny-principal User:* --deny-host 127.0.0.1 --cluster";
    assert!(command_output(deny, &bootstrap).contains("would shut out the nodes"));
    write_to_all_replicas(&mut cluster);
}

/// Asserts that ClusterAction and a broker's client id give no access to a topic.
fn assert_stranger_is_no_node(cluster: &mut OttlaCluster) {
    for (id, client_id) in (1..=3).flat_map(|id| BROKER_IDS.map(|it| (id, it))) {
        let client = RawClient::connect_from(STRANGER, cluster.node(id).port()).unwrap();
        let mut client = client.with_client_id(client_id);
        assert_eq!(append(&mut client, "t"), 29);
        let listed = client.call(12, &MetadataRequest::default().with_topics(None)).unwrap();
        assert_eq!(listed.topics, [], "{client_id}");
    }
}

#[test]
#[ignore = "gate"]
fn no_node_runs_with_acls_unless_it_has_a_setting_for_the_authorizer() {
    const CLASS: &str = "authorizer.class.name";
    let (anonymous, dir) = ("User:ANONYMOUS", tempfile::tempdir().unwrap());
    let mut cluster = OttlaCluster::start_single(&with_authorizer().set("super.users", anonymous));
    cluster.join(&OttlaOptions::default(), false);
    let mut admin = RawClient::connect(cluster.node(1).port()).unwrap();
    let acls = vec![creation("Read Topic t", "127.0.0.9")];
    let response = admin.call(3, &CreateAclsRequest::default().with_creations(acls.clone()));
    let message = response.unwrap().results[0].error_message.clone().unwrap_or_default();
    assert!(message.contains("node 2 would not enforce ACLs"), "{message}");
    let address = cluster.node(1).bootstrap();
    let mirror = run(&format!("mirror create m --acls --from {address}"), &address, "");
    assert!(mirror.err.contains("node 2 would not enforce ACLs"), "{mirror:?}");

    cluster.node(2).stop();
    create(&mut admin, acls);
    let options = cluster.node(2).options().clone().data_dir(cluster.node(2).data_dir());
    // The first start learns of the ACL from the cluster, and the second has it on its disk.
    for _ in 0..2 {
        let mut refused = options.spawn(dir.path());
        assert!(!refused.wait_for_exit(WAIT).success());
        assert!(refused.output().contains("the cluster has ACLs"), "{}", refused.output());
    }
    cluster.node(2).set(CLASS, "");
    cluster.start_again(&[2]);
}
