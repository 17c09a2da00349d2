//! Nodes that log in to each other.

use ottla_integration::wait::wait_for;
use ottla_integration::{OttlaCluster, OttlaOptions};

use super::{Home, LIMIT, SCRAM, SECRET, login};

const MECHANISM: &str = "SCRAM-SHA-256";

/// SCRAM on the controller and the inter-broker listener, with logins that must be renewed.
fn node(password: &str) -> OttlaOptions {
    let jaas = format!("{SCRAM} username=\"node\" password=\"{password}\";");
    OttlaOptions::default()
        .set("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", MECHANISM)
        .set("sasl.mechanism.controller.protocol", MECHANISM)
        .set("sasl.mechanism.inter.broker.protocol", MECHANISM)
        .set("listener.name.controller.scram-sha-256.sasl.jaas.config", &jaas)
        .set("listener.name.plaintext.scram-sha-256.sasl.jaas.config", &jaas)
        .set("connections.max.reauth.ms", 3_000)
}

#[test]
fn nodes_form_a_cluster_over_scram_without_a_format_step() {
    let home = Home::new();
    let mut cluster = OttlaCluster::start_by_addresses(3, &node(SECRET));
    let admin = home.client("admin", &cluster.bootstrap(), &login(MECHANISM, "node", SECRET));
    let add = format!("--user bob --add-config {MECHANISM}=[password={SECRET}]");
    wait_for("the metadata level", LIMIT, || {
        home.ottla(&format!("configs --alter {add} {admin}")).ok()
    });
    let create = "topics --create --topic t --replication-factor 3 --config min.insync.replicas=3";
    home.ottla(&format!("{create} {admin}")).unwrap();
    let bob = home.client("bob", &cluster.bootstrap(), &login(MECHANISM, "bob", SECRET));
    let produce = "producer-perf-test --topic t --num-records 400 --record-size 1 --throughput 100";
    home.ottla(&format!("{produce} {bob}")).unwrap();
    assert!(home.ottla(&format!("get-offsets --topic t {bob}")).unwrap().contains("t:0:400"));
    for id in 1..=3 {
        let log = cluster.node(id).log();
        assert!(!log.contains(SECRET) && !log.contains("has expired"), "{log}");
    }

    // A node with another password stays out, and both sides say why.
    let dir = tempfile::tempdir().unwrap();
    let controllers = cluster.node(1).options().get("controller.quorum.bootstrap.servers");
    let stranger = node("guess")
        .set("node.id", 4)
        .set("process.roles", "broker")
        .set("controller.listener.names", "CONTROLLER")
        .set("controller.quorum.bootstrap.servers", controllers.unwrap())
        .spawn(dir.path());
    wait_for("the rejection", LIMIT, || {
        let is_logged = (1..=3).any(|id| cluster.node(id).log().contains("wrong password"));
        (is_logged && stranger.output().contains("rejected the login")).then_some(())
    });
}
