//! Nodes that log in to each other.

use ottla_integration::cluster::free_ports;
use ottla_integration::wait::wait_for;
use ottla_integration::{ChildProcess, OttlaCluster, OttlaOptions, ZooKeeperProcess, binary};

use super::provider::{Provider, module};
use super::{AUTHORIZER, Home, LIMIT, LOG_LOGINS, PLAIN, RENEWED, SCRAM, SECRET, login};

const MECHANISM: &str = "SCRAM-SHA-256";

/// A node with `mechanism` and the login module `jaas` on all listeners.
fn node(mechanism: &str, jaas: &str) -> OttlaOptions {
    let key = |name| format!("listener.name.{name}.{mechanism}.sasl.jaas.config").to_lowercase();
    OttlaOptions::default()
        .set("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", mechanism)
        .set("sasl.mechanism.controller.protocol", mechanism)
        .set("sasl.mechanism.inter.broker.protocol", mechanism)
        .set(&key("controller"), jaas)
        .set(&key("plaintext"), jaas)
        .set("ottla.cores", 1)
}

fn scram_node(user: &str, password: &str) -> OttlaOptions {
    node(MECHANISM, &format!("{SCRAM} username=\"{user}\" password=\"{password}\";"))
}

/// Adds an authorizer with one super user.
fn guarded(node: OttlaOptions, super_user: &str) -> OttlaOptions {
    node.set("authorizer.class.name", AUTHORIZER).set("super.users", format!("User:{super_user}"))
}

/// Writes records that all of `replicas` must acknowledge.
#[track_caller]
fn assert_replicates(home: &Home, client: &str, replicas: u32) {
    let create = format!(
        "topics --create --if-not-exists --topic t --replication-factor {replicas} --config \
         min.insync.replicas={replicas} {client}"
    );
    wait_for("all brokers", LIMIT, || home.ottla(&create).ok());
    let produce = "producer-perf-test --topic t --num-records 10 --record-size 1 --throughput -1";
    home.ottla(&format!("{produce} {client}")).expect("produced");
    let offsets = format!("get-offsets --topic t {client}");
    wait_for("the records", LIMIT, || home.ottla(&offsets).ok()?.find("t:0:10"));
}

#[test]
#[ignore = "gate"]
fn formatted_nodes_use_scram_and_admit_no_user_as_a_node() {
    let home = Home::new();
    let nodes = [1, 2, 3].map(|id| {
        home.format(id, &id.to_string(), "one");
        guarded(scram_node("node", SECRET), "admin")
            .set("connections.max.reauth.ms", 5_000)
            .env("RUST_LOG", LOG_LOGINS)
            .data_dir(home.path(&id.to_string()))
    });
    let mut cluster = OttlaCluster::start_each(&nodes);
    let admin = home.client("admin", &cluster.bootstrap(), &login(MECHANISM, "admin", SECRET));
    let alter = |change: &str| home.ottla(&format!("configs --alter {change} {admin}"));
    let add = format!("--user bob --add-config {MECHANISM}=[password={SECRET}]");
    wait_for("the first user", LIMIT, || alter(&add).ok());
    assert_replicates(&home, &admin, 3);
    let refusal = alter(&format!("--user node --delete-config {MECHANISM}")).unwrap_err();
    assert!(refusal.contains("would keep its access"), "{refusal}");
    let refusal = home.ottla(&format!("users add node --consume t {admin}")).unwrap_err();
    assert!(refusal.contains("exists already"), "{refusal}");
    assert!(!home.0.path().join("node.conf").exists());
    wait_for("the removal of its ACLs", LIMIT, || {
        home.ottla(&format!("acls --list {admin}")).ok().filter(|it| !it.contains("User:node"))
    });
    alter(&format!("--user node --add-config {MECHANISM}=[password={SECRET}]")).unwrap();

    let voters = cluster.node(1).options().get("controller.quorum.voters").unwrap().to_owned();
    let mut logs = || (1..=3).map(|id| cluster.node(id).log()).collect::<String>();
    for (stranger, logged) in [
        (scram_node("node", "guess"), "wrong password for user \"node\""),
        (scram_node("bob", SECRET), "access denied: User:bob"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let stranger = stranger
            .set("node.id", 4)
            .set("process.roles", "broker")
            .set("controller.listener.names", "CONTROLLER")
            .set("controller.quorum.voters", &voters)
            .spawn(dir.path());
        wait_for(logged, LIMIT, || logs().find(logged));
        let brokers = home.ottla(&format!("broker-api-versions {admin}")).unwrap();
        assert!(brokers.contains("(id: 1") && !brokers.contains("(id: 4"), "{brokers}");
        assert!(!stranger.output().contains("started and serves"));
    }
    wait_for("a re-authentication", LIMIT, || logs().find(RENEWED));
    assert!(!logs().contains(SECRET));
}

#[test]
#[ignore = "gate"]
fn a_new_password_of_the_nodes_user_closes_only_the_connections_of_clients() {
    let home = Home::new();
    let nodes = [1, 2].map(|id| {
        home.format(id, &id.to_string(), "one");
        scram_node("admin", SECRET).data_dir(home.path(&id.to_string()))
    });
    let mut cluster = OttlaCluster::start_each(&nodes);
    let admin = home.client("admin", &cluster.bootstrap(), &login(MECHANISM, "admin", SECRET));
    assert_replicates(&home, &admin, 2);
    let mut command = std::process::Command::new(binary::ottla());
    command.args(format!("consume t {admin}").split(' ')).current_dir(home.0.path()).env_clear();
    let reader = ChildProcess::start("reader", &mut command, &home.0.path().join("read")).unwrap();
    wait_for("a record", LIMIT, || reader.output().lines().find(|it| it.len() == 1).map(drop));

    let change = format!("configs --alter --user admin --add-config {MECHANISM}=[password=other]");
    home.ottla(&format!("{change} {admin}")).unwrap();
    wait_for("the end of the client's connection", LIMIT, || {
        (1..=2).find(|id| cluster.node(*id).log().contains("changed or deleted"))
    });
    let admin = home.client("admin", &cluster.bootstrap(), &login(MECHANISM, "admin", "other"));
    let produce = "producer-perf-test --topic t --num-records 10 --record-size 1 --throughput -1";
    home.ottla(&format!("{produce} {admin}")).unwrap();
    let offsets = format!("get-offsets --topic t {admin}");
    wait_for("the records", LIMIT, || home.ottla(&offsets).ok()?.find("t:0:20"));
}

#[test]
fn nodes_use_plain() {
    let users = format!("user_node=\"{SECRET}\" user_admin=\"{SECRET}\"");
    let jaas = format!("{PLAIN} username=\"node\" password=\"{SECRET}\" {users};");
    let cluster = OttlaCluster::start_by_addresses(2, &guarded(node("PLAIN", &jaas), "admin"));
    let home = Home::new();
    let admin = home.client("admin", &cluster.bootstrap(), &login("PLAIN", "admin", SECRET));
    assert_replicates(&home, &admin, 2);
}

#[test]
fn nodes_use_tokens() {
    let (home, provider) = (Home::new(), Provider::start(None));
    let node = node("OAUTHBEARER", &module(&format!("clientId=app clientSecret={SECRET}")));
    let node = node.set("sasl.oauthbearer.token.endpoint.url", provider.url("token"));
    let cluster = OttlaCluster::start(2, &guarded(provider.trusted_by(node), "app"));
    let client = home.client("client", &cluster.bootstrap(), &provider.settings(SECRET, ""));
    assert_replicates(&home, &client, 2);
}

#[test]
fn brokers_that_meet_in_zookeeper_use_scram_without_a_format_step() {
    let (home, zookeeper) = (Home::new(), ZooKeeperProcess::start());
    let broker = |id: u32| {
        OttlaOptions::default()
            .set("listeners", format!("SASL_PLAINTEXT://127.0.0.1:{}", free_ports(1)[0]))
            .set("security.inter.broker.protocol", "SASL_PLAINTEXT")
            .set("sasl.enabled.mechanisms", MECHANISM)
            .set("sasl.mechanism.inter.broker.protocol", MECHANISM)
            .set("ottla.jaas.file", home.path("jaas.conf"))
            .set("zookeeper.connect", zookeeper.address())
            .set("broker.id", id)
    };
    home.write(
        "jaas.conf",
        &format!("KafkaServer {{ {SCRAM} username=node password={SECRET}; }};"),
    );
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let brokers = [broker(0), broker(1)];
    let _running = [0, 1].map(|at| brokers[at].spawn(dirs[at].path()));
    let address = brokers[0].get("listeners").unwrap().trim_start_matches("SASL_PLAINTEXT://");
    assert_replicates(&home, &home.client("node", address, &login(MECHANISM, "node", SECRET)), 2);
}
